"""A rule that applies too little of the updates gets a warning, unless the job has rounds enough."""

import pytest
from tests.unit.cli import runs
from tests.unit.cli.report.graded_runs import GRADE, plan_of

from fedward_cli.folders.run import Folder
from fedward_cli.records.rounds import UpdateMeasure
from fedward_cli.report.findings import findings_of
from fedward_cli.runs import Run

CLIPPING = {"algorithm": "NormClippedMean", "maxNorm": 1}
ADAM = {"algorithm": "FedAdam"}  # moves 250,000 weights by up to 0.02 each, which is a length of 10


@pytest.mark.parametrize(
    ("rule", "norm", "rounds", "field"),
    [
        (CLIPPING, 10, 6, "maxNorm"),
        (CLIPPING, 10, 100, None),
        (CLIPPING, 1.5, 2, None),
        (ADAM, 100, 6, "serverLearningRate"),
        (ADAM, 10, 6, None),
        ({"algorithm": "FedAvg"}, 100, 6, None),
    ],
)
def test_short_steps_are_named_if_they_add_up_to_few_updates(tmp_path, rule, norm, rounds, field):
    records = [each.model_copy(update={"update": UpdateMeasure(norm=norm)}) for each in runs.records()]
    result = runs.result(rounds=rounds)
    plan = Folder(runs.write(tmp_path, result, records)).plan
    plan.parent.mkdir()
    plan.write_bytes(plan_of(runs.SITES, [GRADE], aggregation=rule).canonical())

    found = [each for each in findings_of(Run(tmp_path, result)) if each.code == "StepsShortened"]

    assert len(found) == bool(field)
    if field:
        assert f"aggregation.{field}" in found[0].remedy
        assert "10 %" in found[0].message
