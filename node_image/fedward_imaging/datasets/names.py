"""One spelling for the names of channels, segments and cases."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterable, Sequence

from fedward_imaging.io.formats import NIFTI, ending_of, without_ending
from fedward_protocol.datasets.channels import channel_name, is_ct
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.plan import Data, Plan
from fedward_protocol.plan.scaling import normalization_of
from fedward_protocol.reasons import Reason, RefusedError

UNNAMED_CHANNEL = "image"
FOREGROUND = "foreground"
COLOURS = ("red", "green", "blue")


def plain_channel(name: str) -> str:
    """Return the normalised name of a channel, which is its key in `Case.images`.

    Synonyms such as T1ce and t1gd get one name. Letter case, Unicode variants and a final full stop are ignored.
    """
    return channel_name(unicodedata.normalize("NFKC", name).strip().rstrip(".") or name)


def colour_index(channel: str) -> int | None:
    """Return the position in an image of a channel that is named after a colour, such as "green" or "g"."""
    return next((index for index, name in enumerate(COLOURS) if channel in (name, name[0])), None)


def distinct_channels(names: Iterable[str]) -> tuple[str, ...]:
    """Normalise channel names, and append the position to a repeated name: CT, CT gives ct, ct_1."""
    channels: list[str] = []
    for position, name in enumerate(map(plain_channel, names)):
        while name in channels:
            name = f"{name}_{position}"
        channels.append(name)
    return tuple(channels)


def wanted_channels(data: Data) -> tuple[str, ...]:
    """Return the normalised names of the job's channels.

    Raises:
        RefusedError: MODALITY_MISSING if a channel is named twice.
    """
    channels = tuple(map(channel_name, data.modalities))
    if len(set(channels)) < len(channels):
        remedy = f"for a dataset that repeats the name, write {', '.join(distinct_channels(channels))}"
        raise RefusedError(Reason.MODALITY_MISSING, "data.modalities names the same modality twice", remedy)
    return channels


def ct_channels(plan: Plan) -> tuple[str, ...]:
    """Return the channels that a job reads as CT: by their name, or by the window of a channel without a name."""
    found = []
    for name, scaling in zip(wanted_channels(plan.data), normalization_of(plan), strict=False):
        is_of_eight_bits = (scaling.lower, scaling.upper) == (0, 255)
        # A window that begins below 0 or ends below bone suits neither MRI nor radiographs.
        is_of_ct = scaling.method == "window" and not is_of_eight_bits and (scaling.lower < 0 or scaling.upper < 850)
        if is_ct(name) or (name == UNNAMED_CHANNEL and is_of_ct):
            found.append(name)
    return tuple(found)


def missing_channels(absent: Iterable[str], own: Sequence[str], offered: Iterable[str]) -> RefusedError:
    """Return the error for a job that needs the `absent` channels, which a dataset lacks.

    The remedy lists the dataset's `own` channels, and then the other `offered` ones, such as a 2D image's colours.
    """
    others = ", ".join(name for name in offered if name not in own)
    detail = f"data.modalities names {', '.join(absent)}"
    remedy = f"the dataset has {', '.join(own)}"
    return RefusedError(Reason.MODALITY_MISSING, detail, f"{remedy}, or {others}" if others else remedy)


def normal_name(name: str) -> str:
    """Normalise a case's name for comparison: in Unicode's NFC form, and without a NIfTI ending."""
    return stem_of(name) if ending_of(name) in NIFTI else unicodedata.normalize("NFC", name)


def stem_of(name: str) -> str:
    """Return an image file's name or path as it is compared, without its ending."""
    return without_ending(unicodedata.normalize("NFC", name))


class CaseNames:
    """Finds the case that a name in a list refers to, even if that name has a file ending or nnU-Net's _0000."""

    def __init__(self, names: Iterable[str]) -> None:
        self.names = frozenset(map(normal_name, names))

    def resolve(self, listed: str) -> str:
        """Return the normalised name of the case that `listed` refers to, or `listed` itself if there is none."""
        stem = stem_of(listed.strip())
        spellings = (normal_name(listed), stem, stem.removesuffix("_0000"), f"{stem}_0000")
        return next((name for name in spellings if name in self.names), listed)


def is_default_segment_name(name: str) -> bool:
    """Return whether a segment has the name that 3D Slicer or MITK gave it, such as Segment_1 or Label 2."""
    return re.fullmatch(r"(segment|label)? ?\d+", label_name(name)) is not None


def matched_names(own: Collection[str], wanted: Collection[str], unnamed: str) -> dict[str, str]:
    """Map the `own` name to the `wanted` one, if each has one name and exactly one of the two is `unnamed`."""
    is_match = len(own) == len(wanted) == 1 and (unnamed in own) != (unnamed in wanted)
    return dict(zip(own, wanted, strict=True)) if is_match else {}
