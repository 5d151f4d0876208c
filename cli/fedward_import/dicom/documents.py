"""Recognise reports and other objects that are neither scans nor drawings, from what a PACS lists about them."""

from __future__ import annotations

import re

from pydicom.uid import UID

_MODALITIES = frozenset(
    {"DOC", "SR", "PR", "KO", "REG", "FID", "RWV", "PLAN", "ASMT", "M3D", "CTPROTOCOL", "XAPROTOCOL"}
    | {"RTPLAN", "RTDOSE", "RTRECORD", "RTINTENT", "RTRAD"}
    | {"AU", "ECG", "EEG", "EMG", "EOG", "EPS", "HD", "RESP"}
)
_CLASSES = re.compile(
    r"\b(Encapsulated|SR|Report|Document|Log|Presentation State|Waveform|Video|Raw Data|Spectroscopy|Surface"
    r"|Registration|Fiducials|Value Mapping|Protocol|Plan|Dose|Record)\b"
)
"""Words in the standard's names for the classes of such objects."""
_SIEMENS_NON_IMAGE = "1.3.12.2.1107.5.9.1"


def is_document_series(modality: str) -> bool:
    """Return whether no series of this modality can be imported. An unknown or empty modality may be a scan's."""
    return modality.strip().upper() in _MODALITIES


def is_document(sop_class: str) -> bool:
    """Return whether no object with this SOP Class UID can be imported. An unknown or empty class may be a scan's."""
    return sop_class == _SIEMENS_NON_IMAGE or bool(_CLASSES.search(UID(sop_class).name))
