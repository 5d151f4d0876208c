"""Normalise the spelling of label names, so that the same label is recognised in different datasets."""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache

ALL_REGIONS_UNDRAWN = (
    "every region of the job has a label that the dataset declares as undrawn. If a drawn label includes the undrawn "
    'one, give it both values in dataset.json, such as "labels": {"liver": [1, 2], "tumour": 2}; otherwise leave this '
    "site out of the job"
)
_LABELS = {
    "peritumoural oedema": "oedema",
    "non enhancing tumour": "core",
    "necrosis": "core",
    "enhancing tumour": "enhancing",
}


@lru_cache(maxsize=4096)
def label_name(name: str) -> str:
    """Return a label's name as it is compared: "Enhancing_Tumor" and "enhancing tumour" are the same."""
    name = re.sub(r"[-_\s]+", " ", unicodedata.normalize("NFC", name)).strip().lower()
    name = re.sub(r"\btumor", "tumour", re.sub(r"\bedema", "oedema", name))
    return _LABELS.get(name, name)
