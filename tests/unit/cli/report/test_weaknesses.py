"""What the summary, the report and the model card state about a poor model."""

import re

import numpy as np
import pytest
from tests.unit.cli import runs
from tests.unit.cli.report.summaries import achievements
from tests.unit.node.factories import make_plan

from fedward_cli.folders.run import Folder
from fedward_cli.local.plan import shown_plan
from fedward_cli.records import MODEL_CARD, RESULT, Mean, Score, write_record
from fedward_cli.records.result import Segmentation
from fedward_cli.report.content import Report
from fedward_cli.report.page import write_report
from fedward_cli.runs import Run
from fedward_cli.terminal.summary import problems
from fedward_imaging.segmentation.excess import Excess
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.plan import Model, Network, Training

GOOD = {"dice": 0.8, "dice_liver": 0.9, "dice_cyst": 0.7, "too_large": 0.1, "too_many_pieces": 0.2}
FINDINGS = {
    "dice_cyst": (0.05, "The model largely fails to detect cyst (mixed Dice 0.050) in the validation cases."),
    "too_large": (0.5, "In the validation cases, 50 % of the structures are predicted over 2 times as large"),
    "too_many_pieces": (0.75, "In the validation cases, 75 % of the structures are predicted in far more pieces"),
}


def texts(folder, values, **changes):
    metrics = {name: Mean(sum=6 * value, count=6) for name, value in values.items()}
    sites = runs.site_results(runs.SITES, 6, metrics=metrics)
    result = runs.result(sites=sites, metric="dice", segmentation=Segmentation(regions=("liver", "cyst")))
    result = result.model_copy(update=changes)
    write_record(folder / RESULT, result)
    report = write_report(folder).read_text("utf-8")
    return (
        "\n".join([*achievements(result, folder), *problems(Report.of(Run(folder, result)))]),
        report,
        (folder / MODEL_CARD).read_text("utf-8"),
    )


@pytest.mark.parametrize("poor", [None, *FINDINGS])
def test_each_weakness_is_named_where_it_applies_and_only_there(poor, tmp_path):
    values = GOOD | ({poor: FINDINGS[poor][0]} if poor else {})
    for text in texts(tmp_path, values):
        assert [name for name, (_, sentence) in FINDINGS.items() if sentence in text] == ([poor] if poor else [])
        assert ("--effort full" in text) == bool(poor)
        assert "too_large" not in text
        assert "largestComponent" not in text


def scores(split, poor):
    metric, label = ("dice", "cyst") if poor == "dice_cyst" else (poor, "")
    values = {("dice", ""): 0.8, (metric, label): FINDINGS[poor][0]}
    return tuple(
        Score(split=split, site=site, metric=metric, label=label, value=value)
        for site in ("", runs.SITES[0])
        for (metric, label), value in values.items()
    )


@pytest.mark.parametrize("poor", FINDINGS)
@pytest.mark.parametrize(("split", "rounds"), [("external", 6), ("validation", 0), ("test", 6)])
def test_only_the_validation_of_a_training_leads_to_advice_on_tuning(split, rounds, poor, tmp_path):
    for text in texts(tmp_path, GOOD, scores=scores(split, poor), rounds_planned=rounds):
        assert FINDINGS[poor][1].replace("validation", split) in text
        assert "add rounds" not in text


@pytest.mark.parametrize("poor", FINDINGS)
@pytest.mark.parametrize("patients", [2, 3])
def test_a_weakness_needs_three_patients(patients, poor, tmp_path):
    counted = tuple(score.model_copy(update={"patients": patients}) for score in scores("validation", poor))
    summary, *_ = texts(tmp_path, GOOD, scores=counted)
    assert (FINDINGS[poor][1] in summary) == (patients == 3)


@pytest.mark.parametrize("other", ["external", "test"])
def test_another_split_does_not_hide_the_advice_from_the_validation(other, tmp_path):
    for text in texts(tmp_path, GOOD, scores=scores(other, "dice_cyst") + scores("validation", "dice_cyst")):
        assert f"(mixed Dice 0.050) in the {other} cases" in text
        assert FINDINGS["dice_cyst"][1] in text
        assert text.count("add rounds") == 1


@pytest.mark.parametrize("poor", ["too_large", "too_many_pieces"])
def test_an_excess_in_two_splits_is_described_once(poor, tmp_path):
    for text in texts(tmp_path, GOOD, scores=scores("test", poor) + scores("validation", poor)):
        assert text.count("of the structures are predicted") == 1
        assert set(re.findall(r"In the (\w+) cases, \d+ %", text)) == {"test", "validation"}


def write_plan(out, **training):
    changes = {"model": Model(network=Network()), "training": Training.model_validate(training)}
    plan = make_plan().model_copy(update=changes)
    Folder(out).make()
    Folder(out).plan.write_bytes(plan.canonical())
    return plan


@pytest.mark.parametrize(
    ("sizes", "has_crops"), [({}, True), ({"resize": True}, False), ({"resize": True, "pictureSize": [128, 128]}, True)]
)
def test_the_share_of_foreground_crops_is_named_only_if_pictures_are_cropped(sizes, has_crops, tmp_path):
    write_plan(tmp_path, patch=[64, 64], foregroundFraction=0.33, **sizes)
    for text in texts(tmp_path, GOOD | {"too_large": 0.5}):
        assert ("foregroundFraction" in text) == has_crops


@pytest.mark.parametrize(("steps", "method"), [(10, "window"), (None, "zscore")])
def test_card_and_plan_leave_out_epochs_and_windows_without_effect(steps, method, tmp_path):
    plan = write_plan(tmp_path, localSteps=steps, normalization=[{"method": method, "upper": 1234}] * 4)
    for text in (texts(tmp_path, GOOD)[2], str(shown_plan(plan))):
        assert method in text
        assert ("localEpochs" in text) == (steps is None)
        assert ("1234.0" in text) == (method == "window")


@pytest.mark.parametrize(
    ("dimensions", "traits", "unit"),
    [
        (3, ["", ""], "mm"),
        (2, ["DistancesInPixels"] * 2, "px"),
        (2, ["DistancesInMillimetres"] * 2, "mm"),
        (2, ["DistancesInPixels", "DistancesInMillimetres"], "mm or px"),
        (2, ["DistancesInPixels", ""], "mm or px"),
        (None, ["", ""], ""),
    ],
)
def test_a_distance_has_its_unit_unless_a_program_reports_it(dimensions, traits, unit, tmp_path):
    task = dimensions and Segmentation(regions=("liver", "cyst"), dimensions=dimensions)
    metrics = dict.fromkeys(["dice", "dice_cyst", "hd95", "hd95_cyst", "surface_dice"], Mean(sum=5, count=6))
    north = runs.site_results(("north",), 6, metrics=metrics, traits=(traits[0],))
    south = runs.site_results(("south",), 6, metrics=metrics, traits=(traits[1],))
    for text in texts(tmp_path, {}, segmentation=task, sites=(*north, *south))[1:]:
        assert set(re.findall(r"(?<!<b>)(?<!overall )HD95(?: in (mm or px|mm|px))?", text)) == {unit}
        assert (f"surface Dice at 1 {unit}" in text) == bool(unit)
        assert ("without a spacing" in text) == (unit == "mm or px")


def test_clinical_scores_are_shown_beside_the_others(tmp_path):
    values = GOOD | {"hd95": 3.0, "sensitivity": 0.611, "sensitivity_cyst": 0.522, "precision": 0.733}
    summary, report, card = texts(tmp_path, values)
    assert re.search(r"sensitivity +0.611.*\n +mixed precision +0.733", summary)
    assert "0.522" in report
    assert "| site | scored on | mixed Dice | penalised mixed HD95 in mm |" in card
    assert "| label | scored on | mixed Dice |\n" in card
    assert "| cyst | 0.522" in card


@pytest.mark.parametrize(("speck", "expected"), [(0, 0), (1, 0), (3, 1)])
def test_a_broken_vessel_is_scattered_only_if_much_lies_beside_it(speck, expected):
    vessel = np.zeros((200, 40, 1), bool)
    vessel[:, 10:16] = True
    prediction = vessel.copy()
    prediction[::5] = False
    for start in range(0, 200, 10):
        prediction[start : start + speck, 30 : 30 + speck] = True
    excess = Excess()
    excess.add(vessel, prediction)
    assert excess.shares()["too_many_pieces"] == expected


def test_excess_is_the_share_of_a_cases_labels_whose_prediction_is_too_large_or_scattered():
    label = np.zeros((40, 40, 1), bool)
    label[:10, :10] = True
    scattered, swollen = label.copy(), label.copy()
    scattered[20, ::4] = True
    swollen[:21, :10] = True
    excess = Excess()
    assert excess.shares() == {}

    for prediction in (label, scattered, swollen, swollen):
        excess.add(label, prediction)
    excess.add(np.zeros_like(label), swollen)

    assert excess.shares() == {"too_large": 0.5, "too_many_pieces": 0.25}


@pytest.mark.parametrize("poor", FINDINGS)
def test_a_weakness_without_an_overall_figure_is_still_named(poor, tmp_path):
    of_one_site = tuple(each for each in scores("validation", poor) if each.site)
    for text in texts(tmp_path, GOOD, scores=of_one_site):
        assert "--effort full" in text


def screening(folder, *rows, traits=(), **others):
    """Return the texts about an external test of one site. Each row is a metric, its value and its patients."""
    scored = tuple(
        Score(split="external", site=site, metric=metric, label=label, value=value, patients=count, cases=count)
        for site in ("", runs.SITES[0])
        for label in ("", "lesion")
        for metric, value, count in rows
    )
    sites = runs.site_results(runs.SITES, 6, traits=traits)
    changes = {"segmentation": Segmentation(regions=("lesion",)), "sites": sites, "has_derived_scores": True}
    return texts(folder, {}, scores=scored, **changes, **others)


def test_false_positives_are_counted_and_are_not_called_misses(tmp_path):
    rows = ("dice", 0.164, 36), ("dice_present", 0.983, 6), ("false_alarms", 30 / 44, 44)
    for text in screening(tmp_path, *rows):
        assert "0.983" in text
        assert "30 of 44 patients" in text
        assert "smallest size" in text
        assert "fails to detect" not in text


def test_false_positives_are_first_put_down_to_a_rule_that_can_cause_them(tmp_path):
    network = runs.result().network.model_copy(update={"aggregation": "FedAdam"})

    terminal, _, _ = screening(tmp_path, ("dice_present", 0.9, 6), ("false_alarms", 30 / 44, 44), network=network)

    assert terminal.index("steps of FedAdam") < terminal.index("ground truth has overlooked")


def test_misses_do_not_get_the_remedy_for_false_positives(tmp_path):
    for text in screening(tmp_path, ("dice", 0.1, 7), ("dice_present", 0.117, 6), ("false_alarms", 1 / 44, 44)):
        assert "fails to detect lesion (Dice 0.117" in text
        assert "smallest size" not in text


def test_healthy_controls_have_nothing_to_miss(tmp_path):
    summary, *pages = screening(tmp_path, ("dice", 0, 4), ("false_alarms", 0.1, 40))
    assert "false-positive rate 0.100" in summary
    for text in (summary, *pages):
        assert "fails to detect" not in text


def test_a_low_dice_whose_cause_is_withheld_is_not_blamed_on_misses(tmp_path):
    for text in screening(tmp_path, ("dice", 0.164, 36), traits=(Trait.MAY_WITHHOLD_SCORES,)):
        assert "0.164" in text
        assert "fails to detect" not in text


@pytest.mark.parametrize(("rule", "is_suspected"), [("FedAdam", True), ("NormClippedMean", True), ("FedAvg", False)])
def test_a_rule_that_sets_the_size_of_its_steps_is_suspected_of_a_poor_model(rule, is_suspected, tmp_path):
    network = runs.result().network.model_copy(update={"aggregation": rule})

    terminal, _, _ = texts(tmp_path, GOOD | {"dice_cyst": 0.05}, network=network)

    assert (f"steps of {rule}" in terminal) == is_suspected
