"""A site's numbers of patients by split, class and subgroup, for the first table of a paper.

The plan names the classes and subgroups, and a message has only their positions. So no text of a site's tables leaves.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from pydantic import Field

from fedward_protocol.datasets.classes import class_name
from fedward_protocol.plan import Plan
from fedward_protocol.records import Record
from fedward_protocol.splits import USED_SPLITS, Split
from fedward_protocol.wire import federation_pb2 as pb

FINDING = "finding"
"""The one target of a segmentation. A patient has a finding if any of their masks has one of the job's regions."""
WITHOUT_FINDING, WITH_FINDING = "absent", "present"
LABEL = "label"
"""The characteristic of a segmentation with several regions. A patient counts in each region that a mask has."""


@dataclass(frozen=True, slots=True)
class Characteristic:
    """A target with its classes, or a column of `evaluation.subgroups` with its groups.

    Attributes:
        rows: The position of each of its `values` among those of all the job's characteristics.
        is_of_labels: Whether it is `LABEL`.
    """

    name: str
    values: tuple[str, ...]
    is_class: bool
    rows: range
    is_of_labels: bool = False


class PatientCounts(Record):
    """The patients of one split.

    Attributes:
        patients: Their number.
        by_row: The number with each class or in each subgroup, by `Characteristic.rows`. A withheld one is missing.
        unscored: By a subgroup's row, the fewest of its patients whom one of its scores leaves out, if any does.
            It goes only from the trainer to its gateway.
    """

    patients: int
    by_row: dict[int, int] = Field(default={})
    unscored: dict[int, int] = Field(default={}, exclude_if=lambda value: not value)


CountsBySplit = dict[Split, PatientCounts]


def characteristics_of(plan: Plan) -> list[Characteristic]:
    """Return the targets of a built-in task, its subgroup columns and its `LABEL`; nothing for any other job."""
    if not plan.model.is_built_in:
        return []
    classes = [(target.name, target.classes or ()) for target in plan.data.targets or ()]
    if not plan.data.has_classes:
        classes = [(FINDING, (WITHOUT_FINDING, WITH_FINDING))]
    # As subgroups, the classes would be counted twice, and under a weaker rule.
    targets = {class_name(target.name) for target in plan.data.targets or ()}
    columns = sorted((plan.evaluation.subgroups or {}).items())
    subgroups = [(column, groups) for column, groups in columns if class_name(column) not in targets]
    found: list[Characteristic] = []
    for name, values in (*classes, *subgroups):
        start = found[-1].rows.stop if found else 0
        found.append(Characteristic(name, values, len(found) < len(classes), range(start, start + len(values))))
    regions = plan.data.region_names
    if not plan.data.has_classes and len(regions) > 1:
        # These come last, because sites of release 0.13 number the other rows without them.
        rows = range(found[-1].rows.stop, found[-1].rows.stop + len(regions))
        found.append(Characteristic(LABEL, regions, is_class=True, rows=rows, is_of_labels=True))
    return found


def read_counts(messages: Mapping[str, pb.PatientCounts], plan: Plan) -> CountsBySplit:
    """Read the splits and rows that the plan has, and ignore all others. A split with impossible counts is left out."""
    characteristics = characteristics_of(plan)
    rows = [row for each in characteristics for row in each.rows]
    found = {}
    for split in USED_SPLITS:
        if rows and split in messages:
            message = messages[split]
            by_row = {row: message.by_row[row] for row in rows if row in message.by_row}
            unscored = {row: message.unscored[row] for row in rows if row in message.unscored}
            if all(_fewest_patients(each, by_row) <= message.patients for each in characteristics):
                found[split] = PatientCounts(patients=message.patients, by_row=by_row, unscored=unscored)
    return found


def _fewest_patients(characteristic: Characteristic, by_row: Mapping[int, int]) -> int:
    """Return how many patients these counts need. A patient can have several classes, but only one subgroup."""
    counts = [by_row.get(row, 0) for row in characteristic.rows]
    return max(counts, default=0) if characteristic.is_class else sum(counts)


def count_messages(counts: CountsBySplit) -> dict[str, pb.PatientCounts]:
    """Return the counts as protobuf messages."""
    return {split.value: pb.PatientCounts(**dict(each)) for split, each in counts.items()}
