"""What a DICOM-SEG and an RT Structure Set of a prediction have in common: their patient, study, source and maker."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from pydicom import uid
from pydicom.dataset import Dataset

from fedward_import.dicom.attributes import Attributes
from fedward_import.dicom.headers import derived_uid
from fedward_import.dicom.series import Slice
from fedward_import.dicom.stacks import Stack

PURPOSE = "Automatic segmentation, not for diagnosis or treatment"

_COPIED = (
    *("PatientName", "PatientID", "PatientBirthDate", "PatientSex"),
    *("StudyDate", "StudyTime", "AccessionNumber", "ReferringPhysicianName"),
)
_COPIED_IF_SET = ("IssuerOfPatientID", "StudyDescription")
_IMAGE_CLASSES = {"CT": uid.CTImageStorage, "MR": uid.MRImageStorage, "PT": uid.PositronEmissionTomographyImageStorage}


@dataclass(frozen=True, slots=True)
class Algorithm:
    """What made a segmentation: the version of Fedward, and the weights' SHA-256 in hexadecimal."""

    version: str
    digest: str

    @property
    def name(self) -> str:
        """A short name for the model."""
        return f"Fedward model {self.digest[:12]}"


def item(**attributes: Any) -> Dataset:
    """Build a pydicom `Dataset` whose attributes are the keyword arguments, for example as an item of a sequence."""
    dataset = Dataset()
    for keyword, value in attributes.items():
        setattr(dataset, keyword, value)
    return dataset


def file_reference(each: Slice) -> Dataset:
    """Return a DICOM sequence item with the SOP class and SOP instance UIDs of the file that holds a slice."""
    header = each.header
    sop_class = header.sop_class or _IMAGE_CLASSES.get(header.info.modality, uid.SecondaryCaptureImageStorage)
    return item(ReferencedSOPClassUID=sop_class, ReferencedSOPInstanceUID=header.sop_uid)


def frame_reference(each: Slice) -> Dataset:
    """Return a DICOM sequence item that refers to a slice by its file's UIDs and, if needed, its frame number."""
    image = file_reference(each)
    if each.header.format.frames > 1:
        image.ReferencedFrameNumber = each.frame.index + 1
    return image


def files_by_series(slices: Iterable[Slice]) -> dict[str, list[Dataset]]:
    """Return, by SeriesInstanceUID, one DICOM sequence item with the UIDs of each file that holds some of `slices`."""
    files: dict[str, dict[str, Dataset]] = defaultdict(dict)
    for each in slices:
        files[each.header.info.series_uid][each.header.sop_uid] = file_reference(each)
    return {series: list(references.values()) for series, references in files.items()}


def frame_of_reference(stack: Stack) -> str:
    """Return a scan's FrameOfReferenceUID. If the scan has none, derive one from the UID of its series."""
    info = stack.series.info
    return info.frame_of_reference or derived_uid(f"frame {info.series_uid}".encode())


def study_of(source: Attributes, stack: Stack) -> dict[str, Any]:
    """Return the scan's patient and study attributes, with which a PACS stores a prediction in its study."""
    info = stack.series.info
    return {
        "SpecificCharacterSet": "ISO_IR 192",
        **{keyword: source.text(keyword) for keyword in (*_COPIED, *filter(source.text, _COPIED_IF_SET))},
        "StudyID": source.text("StudyID")[:16],
        "StudyInstanceUID": info.study_uid or derived_uid(f"study {info.series_uid}".encode()),
    }


def new_series(algorithm: Algorithm, event: str) -> dict[str, Any]:
    """Return the attributes of a new series with one file.

    `event` is the prefix of the date and time attributes that are set to now, such as "Content" for ContentDate.
    """
    now = datetime.now()
    return {
        "SOPInstanceUID": uid.generate_uid(None),
        "SeriesInstanceUID": uid.generate_uid(None),
        "InstanceNumber": 1,
        "SeriesDescription": "Automatic segmentation, for research only",
        **dict.fromkeys(("SeriesDate", f"{event}Date"), f"{now:%Y%m%d}"),
        **dict.fromkeys(("SeriesTime", f"{event}Time"), f"{now:%H%M%S}"),
        "Manufacturer": "Fedward",
        "ManufacturerModelName": "fedward predict",
        "DeviceSerialNumber": algorithm.digest,
        "SoftwareVersions": algorithm.version,
    }
