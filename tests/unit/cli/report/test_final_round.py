"""A run warns if its final model is an earlier one because of a departure, or perhaps by chance."""

import pytest
from tests.unit.cli import runs

from fedward_cli.records import Mean, ModelRecord, Score
from fedward_cli.records.result import Network
from fedward_cli.records.rounds import RoundRecord
from fedward_cli.report.findings import findings_of
from fedward_cli.runs import Run
from fedward_protocol.model_sites import ModelSites

SITES = ("north", "south", "west")


def found(folder, code, result, records=()):
    return [each for each in findings_of(Run(runs.write(folder, result, records), result)) if each.code == code]


def records_of(later, last_round_of_south):
    """Return six rounds. Each site scores 0.5 up to the model of round 3, and then as in `later`."""
    records = []
    for number in range(1, 7):
        for site in SITES:
            if site != "south" or number <= last_round_of_south:
                metrics = {"dice": Mean(sum=0.5 if number <= 4 else later[site], count=1)}
                records.append(
                    RoundRecord(round=number, site=site, samples=9, evaluated_round=number - 1, metrics=metrics)
                )
    return records


@pytest.mark.parametrize(
    ("later", "last_round_of_south", "direction", "is_named"),
    [
        ({"north": 0.9, "west": 0.5}, 4, "maximize", True),
        ({"north": 0.9, "west": 0.4}, 4, "maximize", False),
        ({"north": 0.5, "west": 0.5}, 4, "maximize", False),
        ({"north": 0.9, "west": 0.9}, 4, "minimize", False),
        ({"north": 0.9, "west": 0.9, "south": 0.1}, 6, "maximize", False),
    ],
)
def test_a_better_model_that_lacks_a_site_is_named(tmp_path, later, last_round_of_south, direction, is_named):
    model = ModelRecord(round=3, digest="cd" * 32, sites=ModelSites(trained=SITES))
    result = runs.result(SITES, model=model, metric="dice", direction=direction)

    findings = found(tmp_path, "LaterModelPassedOver", result, records_of(later, last_round_of_south))

    assert [(each.sites, "round 5 scored better at north, but" in each.message) for each in findings] == [
        (("south",), True)
    ] * is_named


@pytest.mark.parametrize(("final_round", "last_round_of_south", "sites"), [(3, 3, [("south",)]), (6, 6, [])])
def test_rounds_that_a_departure_has_cost_are_named_if_no_score_chooses(
    tmp_path, final_round, last_round_of_south, sites
):
    model = ModelRecord(round=final_round, digest="cd" * 32, sites=ModelSites(trained=SITES))
    result = runs.result(SITES, model=model, metric="dice", rounds_done=6, network=Network(keeps_last_model=True))
    records = records_of(dict.fromkeys(SITES, 0.4), last_round_of_south)

    assert [each.sites for each in found(tmp_path, "LaterModelPassedOver", result, records)] == sites


@pytest.mark.parametrize(
    ("final_round", "positives", "negatives", "last_round_of_south", "is_named"),
    [(3, 3, 50, 6, True), (3, 50, 3, 6, True), (3, 5, 50, 6, False), (6, 3, 50, 6, False), (3, 3, 50, 3, False)],
)
def test_an_earlier_round_that_few_patients_have_chosen_is_named(
    tmp_path, final_round, positives, negatives, last_round_of_south, is_named
):
    scores = (
        Score(split="validation", metric="auc", value=0.9),
        Score(split="validation", metric="sensitivity", value=1, patients=positives),
        Score(split="validation", metric="specificity", value=1, patients=negatives),
    )
    model = ModelRecord(round=final_round, digest="cd" * 32, sites=ModelSites(trained=SITES))
    result = runs.result(SITES, model=model, metric="auc", scores=scores)

    findings = found(tmp_path, "ChoiceUncertain", result, records_of(dict.fromkeys(SITES, 0.4), last_round_of_south))

    assert ["only 3 validation patients" in each.message for each in findings] == [True] * is_named
    unchosen = result.model_copy(update={"network": Network(keeps_last_model=True)})
    assert not found(tmp_path / "last", "ChoiceUncertain", unchosen, records_of(dict.fromkeys(SITES, 0.4), 6))


@pytest.mark.parametrize("is_secure", [False, True])
def test_the_share_of_sites_without_findings_is_called_an_estimate_under_masking(tmp_path, is_secure):
    result = runs.result(SITES, network=Network(is_secure=is_secure))
    healthy = result.sites[0].model_copy(update={"traits": ("NoFindings",)})

    (note,) = found(tmp_path, "NoFindings", result.model_copy(update={"sites": (healthy, *result.sites[1:])}))

    assert ("at most" not in note.message) == ("estimated" in note.message) == is_secure
