"""Count the series and contoured structures in DICOM files, and derive default import rules from these counts."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from fedward_imaging.datasets import COLOURS
from fedward_import.dicom.photographs import PHOTOGRAPHS
from fedward_import.dicom.stacks import choices
from fedward_import.importing.cases import drawn_series, plan_study
from fedward_import.importing.catalogue import Study
from fedward_import.importing.report import ImportReport
from fedward_import.importing.rules import Rules, SeriesRule, literal, modality_name
from fedward_import.importing.vocabulary import as_label, is_anatomical, words_of
from fedward_protocol.datasets.labels import label_name


@dataclass(slots=True)
class Kind:
    """A summary of the series in a DICOM export that have the same modality and series description.

    Attributes:
        series: the number of these series.
        drawn: how many of them have contours in a SEG or RTSTRUCT.
        volumes: the echoes, time points and so on that an import rule can select.
        conditions: the values that occur for an import rule's other conditions, such as `view`.
        photographs: how many of them are photographs, of which `in_colour` are not greyscale.
    """

    series: int = 0
    drawn: int = 0
    volumes: dict[str, list[Any]] = field(default_factory=dict)
    conditions: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    photographs: int = 0
    in_colour: int = 0


@dataclass(slots=True)
class Inventory:
    """What a DICOM export holds: its series by modality and description, and how many studies have each structure."""

    kinds: dict[tuple[str, str], Kind] = field(default_factory=dict)
    structures: Counter[str] = field(default_factory=Counter)

    def leading_modalities(self) -> list[str]:
        """Return the modality that has the most series with contours; several if they tie.

        Between modalities with equally many, ultrasound and then photographs come last, and otherwise the number of all
        series decides.
        """
        counts: dict[str, tuple[int, int]] = {}
        for (modality, _), kind in sorted(self.kinds.items()):
            drawn, series = counts.get(modality, (0, 0))
            counts[modality] = (drawn + kind.drawn, series + kind.series)
        others = {modality for (modality, _), kind in self.kinds.items() if kind.photographs < kind.series}
        # Each ultrasound image and photograph counts as a series, so their number means nothing.
        ranks = {
            modality: (drawn, modality in others, modality != "US", series)
            for modality, (drawn, series) in counts.items()
        }
        return [modality for modality, rank in ranks.items() if rank == max(ranks.values())]

    def has_colour_photographs(self, modality: str) -> bool:
        """Return whether a modality has only photographs, and some in colour.

        Their share does not matter, because a single angiography has dozens of greyscale images.
        """
        kinds = [kind for (own, _), kind in self.kinds.items() if own == modality]
        return all(kind.photographs == kind.series for kind in kinds) and any(kind.in_colour for kind in kinds)


def take_inventory(studies: Iterable[Study], *, with_volumes: bool = False, use_captures: bool = False) -> Inventory:
    """Count the studies' series by modality and description, and the studies that have each contoured structure.

    With `with_volumes`, also list the echoes, time points and so on that an import rule can select. With
    `use_captures`, also count the secondary captures that may be screenshots.
    """
    inventory = Inventory()
    for study in studies:
        drawn = {series.key for drawing in study.drawings for series in drawn_series(drawing, study)[0]}
        inventory.structures.update(sorted({name for drawing in study.drawings for name in drawing.names}))
        for series in (each for each in study.series if each.is_scan or (use_captures and each.may_be_screenshot)):
            kind = inventory.kinds.setdefault((modality_name(series.info.modality), series.info.description), Kind())
            kind.series += 1
            kind.drawn += series.key in drawn
            kind.photographs += series.is_photograph
            kind.in_colour += series.is_photograph and not series.headers[0].format.is_grey
            kind.conditions["view"].add(series.info.view)
            kind.conditions["content"].add(series.info.content)
            if with_volumes:
                kind.volumes |= choices(series)
    return inventory


def with_channel(rules: Rules, modality: str, *, in_colour: bool = False) -> Rules:
    """Return the import rules with one channel, or with red, green and blue, for every series of this modality."""
    is_known = modality in PHOTOGRAPHS or re.fullmatch("[A-Z]{2}|PET|XRAY", modality)
    names = COLOURS if in_colour else [modality if is_known else "image"]
    return rules.model_copy(update={"channels": dict.fromkeys(names, SeriesRule(modality=(literal(modality),)))})


def with_labels(rules: Rules, studies: Iterable[Study], neutral_name: Callable[[str], str]) -> Rules:
    """Return the rules with a label for each structure that occurs in more than half of the cases with contours.

    Args:
        rules: the import's rules, which must already have channels.
        studies: the studies of the export.
        neutral_name: names a label whose own name may identify somebody.
    """
    spellings = defaultdict(set)
    holders: Counter[str] = Counter()
    harmless = set()
    drawn = 0
    for case in (case for study in studies if study.drawings for case in plan_study(study, rules, ImportReport())):
        info = case.first.series.info
        keys = {name: label_name(as_label(name)) for name in case.placed or case.structures if not rules.omits(name)}
        holders.update(set(keys.values()))
        drawn += bool(case.structures)
        for name, key in keys.items():
            spellings[key].add(name)
            # White in GTV_White is a known term, but also this patient's name.
            words = [word for word in words_of(name) if len(word) > 2]
            if len(words) == 1 or set(words).isdisjoint(words_of(info.patient_name)):
                harmless.add(key)
    labels = {}
    for key, names in sorted(spellings.items()):
        if 2 * holders[key] > drawn and key != "background":
            label = as_label(min(names))
            label = label if key in harmless and is_anatomical(label) else neutral_name(key)
            labels[label] = tuple(map(literal, sorted(names)))
    return rules.model_copy(update={"labels": labels or None})
