"""Count a site's classes, and decide which of them may be named outside it."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets import Case, CaseTable
from fedward_imaging.datasets.opening import with_common_patients
from fedward_protocol.datasets.classes import PRESENT, class_name
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.datasets.statistics import ClassStatistics, Statistics, TargetStatistics
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.text import listed

_PLAIN_TARGETS = re.compile("label|class|target|category|diagnosis|finding|grade|stage|subtype")
FEWEST_PATIENTS = 10
"""A class with fewer patients gets a warning, because validation then has at most two of them."""

Members = Sequence[tuple[Case, str]]
"""Cases with their patients."""


def shareable_targets(table: CaseTable) -> tuple[str, ...]:
    """Return the targets whose class names may be sent to the hub even before a job asks for them.

    These are the targets that dataset.json declares, or else those with a generic name such as "label" or "diagnosis".
    The values are not used to decide this, because identifiers can look like classes: a patient's name is repeated if
    the patient has many images, and a folder for each patient looks like one for each class.
    """
    if table.description.targets:
        return table.targets
    # Nobody has chosen a table that was only found for its columns to be shared.
    columns = {name: table.tables.listed_in.get(name, name) for name in table.targets if table.tables.is_chosen}
    return tuple(name for name, column in columns.items() if _PLAIN_TARGETS.fullmatch(class_name(column)))


def without_rare_findings(
    table: CaseTable, targets: Sequence[str], members: Members, min_cases: int
) -> tuple[str, ...]:
    """Return `targets` without the findings that too few patients have for their names to leave the site.

    A finding is a yes-or-no target that comes from a column with lists in its cells, such as "Effusion|Mass".
    """

    def may_be_named(target: str) -> bool:
        return _may_be_named(_by_class(target, members).get(PRESENT, []), min_cases)

    return tuple(target for target in targets if target not in table.tables.listed_in or may_be_named(target))


def classes_beside_masks(table: CaseTable, members: Members, min_cases: int) -> tuple[tuple[str, ...], Members]:
    """Return the targets to count for a dataset that has both masks and classes, and `members` with their classes.

    `table` is the dataset as read for classification, and `members` has its segmentation cases with their patients.
    """
    # The table may join cases that count as different patients for segmentation, and the reverse.
    joined = with_common_patients(
        [replace(case, patient=case.patient or case.name) for case in table.cases],
        [replace(case, patient=patient) for case, patient in members],
    )
    by_name = {case.name: (case, case.patient or case.name) for case in joined}
    classified = [by_name.get(case.name, (case, patient)) for case, patient in members]
    targets = shareable_targets(table) if min_cases else table.targets
    return without_rare_findings(table, targets, classified, min_cases), classified


def count_classes(targets: Sequence[str], members: Members, min_cases: int) -> tuple[TargetStatistics, ...]:
    """Count the cases in each class of each target, for the statistics of a site's dataset.

    Args:
        targets: the names of the targets to count.
        members: all cases that the statistics cover, each with its patient. Their total leaves the site too.
        min_cases: the fewest patients that a count may describe; 0 if the statistics stay at the site.
    """
    return tuple(_target(name, members, min_cases) for name in targets)


def with_fully_named_targets(statistics: Statistics, members: Members) -> Statistics:
    """Mark the targets whose counts leave out only cases without a class, so that the hub misses no class there.

    The counts already show that cases are left out. This adds one bit, whichever and however many classes are rare.
    """
    fully_named = []
    for target in statistics.targets:
        has_all = len(target.classes) == len(_by_class(target.name, members))
        if has_all and not statistics.names_all_classes(target):
            fully_named.append(target.name)
    return statistics.model_copy(update={"fully_named_targets": tuple(fully_named)})


def patients_by_class(targets: Sequence[str], members: Members) -> dict[tuple[str, str], int]:
    """Return the number of patients by target and class, both as `class_name` spells them. It must stay at the site."""
    return {
        (class_name(target), class_name(name)): _patients(group)
        for target in targets
        for name, group in _by_class(target, members).items()
    }


def class_notices(targets: Sequence[str], members: Members, min_cases: int) -> Iterator[SiteFinding]:
    """Warn about classes with very few patients.

    With `min_cases`, the warnings may leave the site, so they name only classes that have enough patients to be named.
    """
    for target in targets:
        groups = _by_class(target, members)
        withheld = [name for name, group in groups.items() if not _may_be_named(group, min_cases)]
        tiny = [name for name, group in groups.items() if _patients(group) < FEWEST_PATIENTS and name not in withheld]
        # They count classes and not cases, whose number the statistics may hide.
        if tiny:
            message = f'classes of "{target}" have fewer than {FEWEST_PATIENTS} patients: {listed(tiny)}'
            remedy = "Add patients or merge classes, unless other sites have more patients in these classes."
            yield SiteFinding.of(Code.CLASS_TINY, len(tiny), message, remedy, _cases_of(tiny, groups))
        if withheld:
            message = f'classes of "{target}" have so few patients that their names are not shared outside the site'
            remedy = "Check their spelling. A job may then have to list its classes in data.targets."
            yield SiteFinding.of(Code.LABEL_NAME_WITHHELD, len(withheld), message, remedy, _cases_of(withheld, groups))


def _cases_of(classes: Sequence[str], groups: Mapping[str, Members]) -> tuple[str, ...]:
    return tuple(case.name for name in classes for case, _ in groups[name])


def _by_class(target: str, members: Members) -> dict[str, list[tuple[Case, str]]]:
    groups = defaultdict(list)
    for case, patient in members:
        if target in case.classes:
            groups[case.classes[target]].append((case, patient))
    return {name: groups[name] for name in sorted(groups, key=class_name)}


def _patients(members: Members) -> int:
    return len({patient for _, patient in members})


def _may_be_named(members: Members, min_cases: int) -> bool:
    """Return whether a class has enough patients for its name to leave the site.

    A value that only one patient has may be an identifier or free text, whatever the policy allows.
    """
    return not min_cases or not is_small_group(_patients(members), max(min_cases, 2))


def _target(target: str, members: Members, min_cases: int) -> TargetStatistics:
    groups = {name: group for name, group in _by_class(target, members).items() if _may_be_named(group, min_cases)}
    counted = sorted(groups, key=lambda name: len(groups[name]))
    # The total minus the counts is the number of all other cases, which must not be a small group either.
    others = [(case, patient) for case, patient in members if case.classes.get(target) not in groups]
    if counted and is_small_group(_patients(others), min_cases):
        counted.pop(0)
    classes = [ClassStatistics(name=name, cases=len(groups[name]) if name in counted else None) for name in groups]
    return TargetStatistics(name=target, classes=tuple(classes))
