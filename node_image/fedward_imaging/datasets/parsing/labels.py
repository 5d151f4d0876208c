"""Read and write the "labels" of dataset.json that are not plain numbers.

A label can be given as a colour, or as "any" if the masks give each object a number of its own.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from fedward_imaging.datasets.cases import IGNORE, Labels, Legend
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import Reason, RefusedError

ANY = "any"
BACKGROUND = "background"


def colour_text(colour: int) -> str:
    """Write 0xRRGGBB as in dataset.json."""
    return f"#{colour:06x}"


def read_declared(declared: Any) -> tuple[Any, Legend]:
    """Convert "labels" given as colours or "any" to numbers, and return them with the legend that decodes the masks.

    Any other form is returned as it is.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN.
    """
    if not isinstance(declared, dict) or all(name.strip().isdecimal() for name in declared):  # {"1": "spleen"}
        return declared, Legend()
    texts = {name: _texts(given) for name, given in declared.items()}
    names = [name for name in declared if label_name(name) != BACKGROUND]
    numbers = dict.fromkeys(declared, 0) | {name: number for number, name in enumerate(names, 1)}
    if [ANY] in texts.values():
        if len(names) != 1 or any(texts[name] != ["0"] for name in declared if name not in names):
            raise _invalid(f'can give "{ANY}" only to a single label on a background of 0', "list the values of each")
        return numbers, Legend(joins_objects=True)
    if any(text.startswith("#") for own in texts.values() for text in own):
        return numbers, Legend(colours=tuple(_colours(texts, numbers).items()))
    return declared, Legend()


def numbered(names: Iterable[str]) -> Labels:
    """Give the labels the values 1, 2, 3 and so on in alphabetical order, leaving out the background.

    Several spellings of one name count as one label, which keeps the first spelling.
    """
    spellings: dict[str, str] = {}
    for name in names:
        spellings.setdefault(label_name(name), IGNORE if label_name(name) == IGNORE else name)
    spellings.pop(BACKGROUND, None)
    return {name: frozenset({value}) for value, name in enumerate(sorted(spellings.values(), key=str.lower), 1)}


def declaration(labels: Labels, legend: Legend) -> dict[str, Any]:
    """Return the "labels" field of dataset.json for these labels; `legend` gives their colours in the masks, if any."""

    def stored(values: frozenset[int]) -> Any:
        colours = [colour_text(colour) for colour, value in legend.colours if value in values]
        shades: list[Any] = colours or sorted(values)
        return shades[0] if len(shades) == 1 else shades

    named = {name: ANY if legend.joins_objects else stored(values) for name, values in labels.items()}
    return {BACKGROUND: stored(frozenset({0})), **named}


def _texts(given: Any) -> list[str]:
    return [str(each).strip().lower() for each in (given if isinstance(given, list) else [given])]


def _colours(texts: dict[str, list[str]], numbers: dict[str, int]) -> dict[int, int]:
    colours: dict[int, int] = {}
    for name, own in texts.items():
        is_black = own == ["0"] and not numbers[name]
        if not is_black and not (own and all(re.fullmatch(r"#[0-9a-f]{6}", text) for text in own)):
            raise _invalid('must give all of its "labels" as numbers, or all as colours such as "#ff0000"')
        for text in own:
            if colours.setdefault(int(text.removeprefix("#"), 16), numbers[name]) != numbers[name]:
                raise _invalid(f'gives the colour {text} to two of its "labels"', "give each its own")
    if 0 not in colours.values():
        colours.setdefault(0, 0)
    return colours


def _invalid(detail: str, remedy: str = "") -> RefusedError:
    return RefusedError(Reason.DATASET_FORMAT_UNKNOWN, f"dataset.json {detail}", remedy)
