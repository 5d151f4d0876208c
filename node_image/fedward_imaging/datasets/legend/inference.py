"""Infer a dataset's labels from the values or colours ("shades") that occur in all of its label maps."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from itertools import product

from fedward_imaging.datasets.cases import Labels, Legend
from fedward_imaging.datasets.checking.census import is_near, without_near
from fedward_imaging.datasets.checking.shades import GREY, WHITES
from fedward_imaging.datasets.legend.summaries import Summary
from fedward_imaging.datasets.names import FOREGROUND
from fedward_imaging.datasets.parsing.labels import colour_text, declaration
from fedward_imaging.datasets.refusals import setting
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

"""The label of masks with one value, unless dataset.json names it."""

_ONE_LABEL: Labels = {FOREGROUND: frozenset({1})}
_WHITE = 255 * GREY
_PURE_COLOURS = tuple(int.from_bytes(bytes(channels)) for channels in product((0, 255), repeat=3))
_RECURRING = 0.25
_MIN_RECURRING = 3
"""A value that covers only a few pixels is still a label if at least this many masks have it.

These masks must also make up the share `_RECURRING` of all masks that are not empty.
"""
_MIN_OBJECTS = 4
_MANY_OBJECTS = 8
_MAX_CLASSES = 128
_NEARLY_ALL = 0.8

Summaries = Collection[Summary]


@dataclass(frozen=True, slots=True)
class Reading:
    """The labels that were inferred from the contents of a dataset's masks.

    `legend` maps the values or colours in the files to the labels' values, and `notices` warns of what was assumed.
    """

    labels: Labels
    legend: Legend = field(default_factory=Legend)
    notices: tuple[SiteFinding, ...] = ()

    @property
    def line(self) -> str:
        """The "labels" line that a user can put into dataset.json to declare these inferred labels."""
        return setting("labels", declaration(self.labels, self.legend))


def infer(summaries: Summaries) -> Reading:
    """Infer a dataset's labels from the values or colours that occur in its masks.

    Each value or colour becomes a label. If the values only number the objects in each mask, they form a single label.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if most files are no masks.
    """
    masks = [each for each in summaries if each.is_mask]
    if 2 * len(masks) < len(summaries):
        cause = "the masks have many values and no uniform areas"
        remedy = "export them with one value for each label, as PNG"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    pairs = palette_pairs(masks)
    indices_vary = len({colour for _, colour in pairs}) < len(pairs)
    if any(each.is_colour for each in masks) or (indices_vary and not _count_up(masks)):
        return infer_colours(masks)
    return _infer_numbers(masks)


def infer_colours(summaries: Summaries) -> Reading:
    """Infer a label for each colour that is drawn in a dataset's masks.

    If there are several, each is named after its colour, as in colour_ff0000, so that sites agree on the names even if
    they do not all use the same colours.
    """
    masks = [each.in_colour() for each in summaries if each.is_mask]
    colours = _drawn_shades(masks, _PURE_COLOURS)
    if _are_too_many(colours, masks):
        return _joined(len(colours))
    background = next((colour for colour in (0, _WHITE, *colours) if colour in colours), 0)
    values = {colour: value for value, colour in enumerate(sorted(set(colours) - {background}, reverse=True), 1)}
    legend = Legend(colours=((background, 0), *values.items()))
    if len(values) < 2 and background == 0:
        return Reading(_ONE_LABEL, legend if values else Legend())
    labels = {f"colour_{colour:06x}": frozenset({value}) for colour, value in values.items()}
    found = f"the colours {listed(map(colour_text, values))} on {colour_text(background)}"
    return _assumed(Reading(labels if len(labels) > 1 else _ONE_LABEL, legend), found)


def palette_pairs(summaries: Summaries) -> Counter[tuple[int, int]]:
    """Count the masks that use each pair of palette index and colour."""
    return Counter((index, each.palette[index]) for each in summaries for index in each.drawn & each.palette.keys())


def _infer_numbers(masks: Summaries) -> Reading:
    values = sorted(set(_drawn_shades(masks, (0, 255))) - {0})
    are_pictures = all(each.is_raster for each in masks)
    have_one_value = all(len(each.drawn.intersection(values)) <= 1 for each in masks)
    if are_pictures and have_one_value and set(values) <= {1, *WHITES}:
        return Reading(_ONE_LABEL)
    if len(values) < 2:
        return Reading({FOREGROUND: frozenset(values or {1})})
    count_up = _count_up(masks)
    # In volumes, vertebrae and ribs count up too, and are labels of their own.
    if _are_too_many(values, masks) or (count_up and are_pictures and len(values) >= _MANY_OBJECTS):
        return _joined(len(values))
    labels = {f"label_{value}": frozenset({value}) for value in values}
    reading = _assumed(Reading(labels), f"the values {listed(map(str, values))}")
    if not count_up:
        return reading
    message = "each mask is numbered from 1 up to a different maximum, so the values may be instance IDs"
    remedy = "If all objects are of the same kind, merge them into one label in dataset.json instead:"
    doubt = SiteFinding.of(Code.LABELS_ASSUMED, len(values), message, remedy, hint=_joined(len(values)).line)
    return Reading(labels, notices=(*reading.notices, doubt))


def _drawn_shades(masks: Summaries, pure: Collection[int]) -> list[int]:
    """Return the values or colours that were drawn on purpose, those that most masks have first.

    One counts if it covers a real area in any mask, or a few pixels in many masks. One that compression has shifted
    from a colour in `pure` is replaced by that colour.
    """
    holders = Counter(shade for each in masks for shade in dict.fromkeys((*each.areas, *each.specks)))
    areas = {shade for each in masks for shade in each.areas}
    labelled = sum(bool(each.drawn) for each in masks)
    fewest = min(max(_MIN_RECURRING, _RECURRING * labelled), labelled // 2 + 1)
    shades = [shade for shade, count in holders.most_common() if shade in areas or count >= fewest]
    exact = {shade for each in masks if not each.is_blurred for shade in (*each.areas, *each.specks)}
    blurred = [shade for shade in shades if shade not in exact]
    # JPEG turns #ff0000 into #fe0000, which would give the label another name than at a site with PNG.
    meant = [shade for shade in pure if is_near(shade, blurred)]
    return without_near([*meant, *blurred], kept=[shade for shade in shades if shade in exact])


def _count_up(masks: Summaries) -> bool:
    """Return whether the values seem to number objects: they run from 1 to a maximum that varies between masks."""
    drawn = [each.drawn for each in masks if each.drawn]
    lasts = Counter(max(values) for values in drawn)
    if len(lasts) < 3 or max(lasts) < _MIN_OBJECTS:
        return False
    complete = sum(len(values) > _NEARLY_ALL * max(values) for values in drawn)
    return complete >= _NEARLY_ALL * len(drawn) and lasts[max(lasts)] <= max(1, _RECURRING * len(drawn))


def _are_too_many(shades: Collection[int], masks: Summaries) -> bool:
    """Return whether the masks have too many distinct values or colours (`shades`) for each to be a label.

    Any number is accepted if the masks have nearly all of them on average, as the masks of an anatomical atlas do.
    """
    held = sum(len(each.drawn) for each in masks)
    return len(shades) > _MAX_CLASSES and held < _NEARLY_ALL * len(shades) * len(masks)


def _joined(count: int) -> Reading:
    reading = Reading(_ONE_LABEL, Legend(joins_objects=True))
    message = f"the masks have {count} values that look like instance IDs, so they are treated as one label"
    remedy = 'If they are different labels, name each under "labels" in dataset.json. Otherwise name the one label:'
    notice = SiteFinding.of(Code.LABELS_ASSUMED, count, message, remedy, hint=reading.line)
    return Reading(reading.labels, reading.legend, (notice,))


def _assumed(reading: Reading, found: str) -> Reading:
    message = f"the masks have {found}, and each is treated as a separate label"
    remedy = "Name them in dataset.json, so that they mean the same at every site:"
    notice = SiteFinding.of(Code.LABELS_ASSUMED, len(reading.labels), message, remedy, hint=reading.line)
    return Reading(reading.labels, reading.legend, (notice,))
