"""The spelling by which channels of different datasets are matched, and which of them are CT."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection

_CHANNELS = {"t1ce": "t1c", "t1gd": "t1c", "t1": "t1n", "t1w": "t1n", "t2": "t2w", "flair": "t2f"}
_CT_WORD = re.compile(r"(c|ce|nc|ne|ld|hr|md|d)?ct(a|pa|ca|ac|res|scan)?|hu|hounsfield")
# These may stand beside "CT" in the name of a channel that holds no Hounsfield units.
_OTHER_WORD = re.compile(r"pet|suv|spect|mri?|mask|seg|dose|cbf|cbv|mtt|tmax|micro|cone")


def channel_name(name: str) -> str:
    """Return one spelling for a channel's name: T1ce, t1gd and t1c are the same."""
    name = name.strip().lower()
    return _CHANNELS.get(name, name)


def is_ct(channel: str) -> bool:
    """Return whether a channel's name stands for Hounsfield units, such as CT, CTA, NCCT, ct_1 or "CT (venous)"."""
    name = unicodedata.normalize("NFKC", channel).lower()
    words = re.findall(r"[^\W\d_]+", name)
    if name == "ct1" or any(map(_OTHER_WORD.fullmatch, words)):  # cT1 is MRI with contrast
        return False
    letters = "".join(words)
    return "computedtomography" in letters or any(map(_CT_WORD.fullmatch, [letters, *words]))


def may_be_missing(absent: Collection[str], own: Collection[str], wanted: Collection[str]) -> bool:
    """Return whether a dataset simply lacks the `absent` channels, rather than having them under other names.

    That is so if its `own` channels are a proper subset of the `wanted` ones. The result is False if an absent channel
    is a colour or has a generic name such as "image" or "channel_1", which does not identify a sequence.
    """
    is_unnamed = any(re.fullmatch(r"red|green|blue|.*_\d+|image", name) for name in absent)
    return not is_unnamed and set(own) < set(wanted)
