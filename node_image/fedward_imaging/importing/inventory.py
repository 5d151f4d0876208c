"""Count an export's kinds of series and its structures, and derive the rules that were not given."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from fedward_imaging.dicom.stacks import choices
from fedward_imaging.importing.cases import drawn_series, plan_study
from fedward_imaging.importing.catalogue import Study
from fedward_imaging.importing.report import ImportReport
from fedward_imaging.importing.rules import Rules, SeriesRule, literal, modality_name
from fedward_imaging.importing.vocabulary import as_label, is_anatomical, words_of
from fedward_protocol.datasets.labels import label_name


@dataclass(slots=True)
class Kind:
    """Counts of an export's series that share a modality and description.

    `drawn` counts those with contours. `volumes` has the echoes, time points and so on that a rule can select.

    Attributes:
        conditions: the values of further conditions of a rule, such as `view`.
    """

    series: int = 0
    drawn: int = 0
    volumes: dict[str, list[Any]] = field(default_factory=dict)
    conditions: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))


@dataclass(slots=True)
class Inventory:
    """The kinds of series by modality and description, and the number of studies with each structure."""

    kinds: dict[tuple[str, str], Kind] = field(default_factory=dict)
    structures: Counter[str] = field(default_factory=Counter)

    def leading_modalities(self) -> list[str]:
        """Return the modality with the most drawn series, then the most series; several if they are level."""
        counts: dict[str, tuple[int, int]] = {}
        for (modality, _), kind in sorted(self.kinds.items()):
            drawn, series = counts.get(modality, (0, 0))
            counts[modality] = (drawn + kind.drawn, series + kind.series)
        # Each ultrasound picture counts as a series, so their number means nothing.
        ranks = {modality: (drawn, modality != "US", series) for modality, (drawn, series) in counts.items()}
        return [modality for modality, rank in ranks.items() if rank == max(ranks.values())]


def take_inventory(studies: Iterable[Study], *, with_volumes: bool = False) -> Inventory:
    """Count series and structures."""
    inventory = Inventory()
    for study in studies:
        drawn = {series.key for drawing in study.drawings for series in drawn_series(drawing, study)[0]}
        inventory.structures.update(sorted({name for drawing in study.drawings for name in drawing.names}))
        for series in (each for each in study.series if each.is_scan):
            kind = inventory.kinds.setdefault((modality_name(series.info.modality), series.info.description), Kind())
            kind.series += 1
            kind.drawn += series.key in drawn
            kind.conditions["view"].add(series.info.view)
            kind.conditions["content"].add(series.info.content)
            if with_volumes:
                kind.volumes |= choices(series)
    return inventory


def with_channel(rules: Rules, modality: str) -> Rules:
    """Add one channel for all series of a modality."""
    name = modality if re.fullmatch("[A-Z]{2}|PET|XRAY", modality) else "image"
    return rules.model_copy(update={"channels": {name: SeriesRule(modality=(literal(modality),))}})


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
