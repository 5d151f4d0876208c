"""The secure sum of the training sites' tests, as `result.json` records it."""

from __future__ import annotations

from fedward_cli.records.patients import PatientCount
from fedward_cli.records.scores import Score
from fedward_protocol.records import Record


class SummedTest(Record):
    """The tests that left their sites only under masks.

    Attributes:
        sites: The sites that have sent nothing in the clear but rounded main scores.
        members: Those whose tests are in this job's total. The others belong to a sum that was lost, or to another job.
        patients: The members' patients together.
        decisions: The sensitivity and specificity of each class in the total alone, for the confusion matrix.
    """

    sites: tuple[str, ...]
    members: tuple[str, ...] = ()
    patients: tuple[PatientCount, ...] = ()
    decisions: tuple[Score, ...] = ()
