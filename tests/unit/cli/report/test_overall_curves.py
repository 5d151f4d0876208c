"""An overall learning curve has only points that cover the same sites."""

import pytest
from tests.unit.cli.tracked import closed, part

from fedward_cli.report.data import overall_curve
from fedward_cli.tracking.points import points_of_round

ROUNDS = range(1, 9)


def records_of(south):
    """Return a run's records, in which south takes part in only these rounds."""
    return [*(part(number, "north", 0.9) for number in ROUNDS), *(part(number, "south", 0.1) for number in south)]


@pytest.mark.parametrize(
    ("south", "models", "score"),
    [
        pytest.param([4, 5, 6, 7, 8], [3, 4, 5, 6, 7], 0.3, id="joins late"),
        pytest.param([1, 2, 3, 5, 6], [0, 1, 2, 4, 5], 0.3, id="misses a round and leaves late"),
        pytest.param([1, 2], [2, 3, 4, 5, 6, 7], 0.9, id="leaves early"),
    ],
)
def test_the_overall_curve_does_not_jump_when_a_site_is_absent(south, models, score):
    assert overall_curve(records_of(south), "dice") == pytest.approx(dict.fromkeys(models, score))


def test_a_withheld_score_leaves_no_overall_point():
    records = [*records_of(range(3, 9)), part(2, "south").model_copy(update={"metrics": {}})]
    assert min(overall_curve(records, "dice")) == 2


def test_the_curve_goes_on_when_a_site_of_healthy_patients_has_no_more_false_alarms():
    alarms = [part(number, "south", 0.0) for number in range(1, 7)]
    none = [part(number, "south").model_copy(update={"metrics": {}}) for number in (7, 8)]
    assert list(overall_curve([*records_of([]), *alarms, *none], "dice")) == list(range(8))


def test_a_tracker_gets_no_overall_score_that_lacks_a_site():
    south = [3, 4, 6, 7, 8]
    logged = {}
    for number in ROUNDS:
        ended = closed(number).model_copy(update={"missing": () if number in south else ("south",)})
        points = points_of_round(records_of(south), ended, "dice", len(ROUNDS))
        logged |= {point.step: point.value for point in points if point.key == "dice_over_cases"}
    assert logged == pytest.approx(dict.fromkeys([2, 3, 5, 6, 7], 0.3))
