"""A site's numbers of patients, as `result.json` lists them."""

from __future__ import annotations

from fedward_cli.records.files import Count
from fedward_protocol.datasets.patient_counts import CountsBySplit, characteristics_of
from fedward_protocol.plan import Plan
from fedward_protocol.records import Record
from fedward_protocol.splits import Split


class PatientCount(Record):
    """The patients of one split who have a class or are in a subgroup, or else all of them.

    Attributes:
        split: "training", "validation" or "test".
        column: the target or the subgroup's column; empty for all patients.
        value: the class or the subgroup.
        is_class: whether `column` is a target.
        patients: their number; None if the site has withheld it.
    """

    split: Split
    column: str = ""
    value: str = ""
    is_class: bool = False
    patients: Count | None = None


def named_counts(counts: CountsBySplit, plan: Plan) -> tuple[PatientCount, ...]:
    """Return a site's counts with the plan's names, also those of the classes and subgroups that it has withheld."""
    found = []
    for split, own in counts.items():
        found.append(PatientCount(split=split, patients=own.patients))
        for each in sorted(characteristics_of(plan), key=lambda each: not each.is_class):
            for row, value in zip(each.rows, each.values, strict=True):
                patients = own.by_row.get(row)
                found.append(
                    PatientCount(split=split, column=each.name, value=value, is_class=each.is_class, patients=patients)
                )
    return tuple(found)
