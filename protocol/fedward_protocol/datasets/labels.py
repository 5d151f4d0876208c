"""The spelling by which labels of different data sets are matched."""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache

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
