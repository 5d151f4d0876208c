"""Match the classes of a dataset's cases to those of a job."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.tables.rows import Rows
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError


def spell_classes(cases: Sequence[Case], rows: Rows) -> tuple[list[Case], tuple[SiteFinding, ...]]:
    """Give each class the spelling that the job lists, or else its commonest spelling, and return warnings too.

    A class that the job does not list is treated as unknown.

    Raises:
        RefusedError: LABEL_MISSING or LABEL_CONVENTION if no case has a class of the job.
    """
    wanted = rows.targets
    explained = {name for each in rows.findings if each.code == Code.CLASS_UNKNOWN for name in each.cases}
    spellings = {target: _spellings(cases, target, classes) for target, classes in wanted.items()}
    notices: tuple[SiteFinding, ...] = ()
    for target, known in spellings.items():
        given = [case for case in cases if target in case.classes]
        foreign = [case.name for case in given if class_name(case.classes[target]) not in known]
        if given and len(foreign) == len(given):
            detail = f'no case has one of the job\'s classes of "{target}": {", ".join(wanted[target])}'
            remedy = (
                'use these names at every site, or map the cells of a table to them with "cellValues" in dataset.json'
            )
            raise RefusedError(Reason.LABEL_CONVENTION, detail, remedy)
        message = f'cases have a class of "{target}" that the job does not name, which counts as unknown'
        remedy = (
            'If it is another name for a class of the job, rename it, or map it with "cellValues" in dataset.json. '
            "To train on it, add it to data.targets."
        )
        notices += finding_about(foreign, Code.CLASS_NOT_IN_JOB, message, remedy)
    notices += finding_about(
        [case.name for case in cases if not case.classes and case.name not in explained],
        Code.CLASS_UNKNOWN,
        "scans have no class, and are left out",
        "If their classes are known, add them to the table, or move the scans into the folders of their classes.",
    )
    spelt = []
    for case in cases:
        names = {target: spellings[target].get(class_name(name)) for target, name in case.classes.items()}
        listed = {target: name for target, name in names.items() if name}
        spelt.append(replace(case, classes=listed, has_other_class=len(listed) < len(names)))
    if not any(case.classes for case in spelt):
        cause = f"no scan has a class of {', '.join(wanted)}"
        remedy = "fill in the column, or choose another target"
        if explained:
            cause += ", because a column selects among each patient's scans, and its cells fit none of their paths"
            remedy = 'correct that column, or set it to false under "selectingColumns" in dataset.json'
        raise RefusedError(Reason.LABEL_MISSING, cause, remedy)
    return spelt, notices


def _spellings(cases: Sequence[Case], target: str, classes: Sequence[str]) -> dict[str, str]:
    if classes:
        return {class_name(name): name for name in classes}
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for name in sorted(case.classes[target] for case in cases if target in case.classes):
        counts[class_name(name)][name] += 1
    return {key: count.most_common(1)[0][0] for key, count in counts.items()}
