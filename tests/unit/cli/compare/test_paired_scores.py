"""The rows, differences and figures of a comparison, against MONAI, scikit-learn and SciPy."""

import csv
import json
import shutil
from dataclasses import replace
from types import SimpleNamespace
from xml.etree import ElementTree

import numpy as np
import pytest
from scipy import stats
from sklearn.metrics import accuracy_score, recall_score, roc_auc_score
from tests.unit.cli import runs
from tests.unit.cli.report.graded_runs import draw, plan_of
from tests.unit.imaging.segmentation.factories import a_plan, constant_network, two_organs, write_dataset

import fedward
from fedward.scores import CaseScores
from fedward_cli.folders.run import Folder
from fedward_cli.records import BASELINES, Baselines, ComparedScore, SiteResult, read_baselines, write_record
from fedward_cli.records.result import Classification, Segmentation
from fedward_cli.report.paired.common_cases import on_common_cases
from fedward_cli.report.paired.scores import PairedScores, Trained
from fedward_cli.report.paired.tables import difference_text, summary_lines, tables_of, value_text, write_scores
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.classifier import scored_classes
from fedward_protocol.plan import Plan
from fedward_protocol.wire import federation_pb2 as pb

NAN = float("nan")


def trained(parent, variant, scores, plan=None, seed=0, metric="dice", **fields):
    """Store the scores of a local run with the site north, as its trainer does: of its test, if it has one."""
    plan = plan or a_plan()
    result = runs.result(("north",), seed=seed, metric=metric, **fields)
    folder = Folder(parent / f"{variant}-{seed}")
    folder.make()
    runs.write(folder.out, result, runs.records(("north",), rounds=1))
    folder.plan.write_bytes(plan.canonical())
    folder.attempt.write_text(json.dumps({"attempt": 1, "data": {"north": str(parent / "data")}}))
    evaluated = SimpleNamespace(scores=scores, metrics=fedward.Scores(scores), evaluate_s=0)
    model = pb.ModelRef(digest=bytes.fromhex(result.model.digest))
    Evaluations(folder.trainer("north"), plan).summarise(
        model, evaluated, is_test=plan.only_tests or bool(plan.data.test_share)
    )
    return Trained(folder.out, result, variant)


def evaluated_at_north(parent, variant, dice, **facts):
    """Store an evaluation of a given model at north, and record these facts about that site."""
    fields = a_plan().model_dump(by_alias=True)
    fields["sites"] = fields["evaluation"]["externalSites"] = ["north"]
    fields["model"]["initial"] = "ab" * 32
    fields["rounds"]["count"] = 0
    site = SiteResult(name="north", is_external=True, **facts)
    return trained(parent, variant, of_cases(dice=dice), Plan.model_validate(fields), sites=(site,))


def of_cases(drawn=None, **values):
    names = [f"case{number}" for number in range(len(next(iter(values.values()))))]
    return CaseScores(names, names, values, drawn=drawn)


def segmented(regions, truth, predicted, patients):
    """Score masks (cases, regions, X, Y, Z) with the built-in task's functions."""
    from tests.unit.imaging.segmentation.mask_scores import score

    from fedward_imaging.segmentation.excess import Excess

    rows = []
    for masks in zip(truth, predicted, strict=True):
        excess = Excess()
        for pair in zip(*masks, strict=True):
            excess.add(*pair)
        rows.append(score(regions, *masks, (1, 1, 1)) | excess.shares())
    values = {name: [row.get(name, NAN) for row in rows] for name in set().union(*rows)}
    drawn = dict(zip(regions, truth.any(axis=(2, 3, 4)).T.tolist(), strict=True))
    return replace(of_cases(drawn, **values), patients=list(map(str, patients)))


def by_patient(values, patients):
    known = ~np.isnan(values)
    return np.array([values[known & (patients == each)].mean() for each in np.unique(patients[known])])


@pytest.mark.torch
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(
    ("regions", "of_version_0_7"), [("a", ()), ("abc", ()), ("a", ("shy", "eager")), ("abc", ("shy",))]
)
def test_rows_and_differences_are_those_of_monai_with_empty_masks(tmp_path, seed, regions, of_version_0_7):
    import torch
    from monai.metrics import compute_dice

    random = np.random.default_rng(seed)
    shape = (20, len(regions), 3, 3, 2)
    patients = random.integers(0, 14, 20)

    def masks(share):
        return (random.random(shape) < 0.4) & (random.random((*shape[:2], 1, 1, 1)) < share)

    truth = masks(0.5)
    truth[:6] = False  # healthy, also with several regions
    is_absent = ~truth.any(axis=(2, 3, 4))
    task = Segmentation(regions=tuple(regions))
    compared, dice, alarms = [], [], []
    for variant, share, number in (("shy", 0.4, 0), ("eager", 0.9, 0), ("eager", 0.7, 1)):
        predicted = masks(share)
        scores = segmented(regions, truth, predicted, patients)
        stored = replace(scores, drawn=None) if variant in of_version_0_7 else scores
        compared.append(trained(tmp_path, variant, stored, seed=number, segmentation=task))
        of_regions = compute_dice(torch.tensor(predicted), torch.tensor(truth), ignore_empty=True)
        dice.append(by_patient(of_regions.nanmean(1).numpy(), patients))
        is_alarm = (is_absent & predicted.any(axis=(2, 3, 4))).any(axis=1)
        alarms.append(by_patient(np.where(is_absent.all(axis=1), is_alarm, NAN), patients))

    paired = PairedScores(compared, "shy")

    assert paired.warnings == []
    for (shy, eager), expected in ((paired.scores, dice), ([each.secondary for each in paired.scores], alarms)):
        assert [shy.value, *eager.seeds.values()] == pytest.approx(np.mean(expected, axis=1), abs=1e-6)
        assert shy.patients == eager.patients == len(expected[0])
        assert eager.difference == pytest.approx(eager.value - shy.value)
        student = stats.ttest_rel(np.mean(expected[1:], axis=0), expected[0]).confidence_interval()
        low, high = np.clip(student, -1, 1)
        assert min(low - eager.low, eager.high - high) == pytest.approx(0, abs=1e-3)


@pytest.mark.torch
def test_the_built_in_task_records_what_is_drawn_whatever_it_predicts(tmp_path):
    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.validation import score_cases

    plan = a_plan(amp=False)
    cases = load_cases([write_dataset(tmp_path, two_organs() % 2)], plan, 1, tmp_path).training[:1]
    task = SimpleNamespace(stopped=False, progress=lambda *_, **__: None)
    for logit in (-1, 1):
        scores = score_cases(constant_network(logit, logit), cases, [("a", "a")], plan, task)
        assert scores.single.drawn == {"liver": [True], "spleen": [False]}


def compare(folder, first, second, metric="dice", **fields):
    both = {"first": first, "second": second}
    compared = [trained(folder, name, of_cases(**{metric: own}), metric=metric, **fields) for name, own in both.items()]
    return PairedScores(compared, "first")


@pytest.mark.parametrize(
    ("facts", "whom", "caution"),
    [
        ({"test_overlap": "not found"}, "held-out patients at sites that did not train", ""),
        ({"is_held_out_set": True}, "held-out patients", ""),
        ({"test_overlap": "unknown"}, "test patients", "could not be ruled out"),
        ({"test_overlap": "found"}, "test patients, some already seen by a model", "may be too high"),
        (
            {"test_overlap": "found", "is_held_out_set": True},
            "test patients, some already seen by a model",
            "may be too high",
        ),
    ],
)
def test_patients_whom_one_model_may_have_seen_are_not_called_held_out(tmp_path, facts, whom, caution):
    unseen = {"test_overlap": "not found"}
    compared = [
        evaluated_at_north(tmp_path, "first", [0.5, 0.6, 0.7, 0.8, 0.9], **unseen),
        evaluated_at_north(tmp_path, "second", [0.6, 0.8, 0.7, 0.9, 0.8], **facts),
    ]

    (tables,) = tables_of(PairedScores(compared, "first").scores, "patient")

    assert tables.heading == f"Dice on 5 {whom}"
    assert caution in tables.caution
    assert bool(tables.caution) == bool(caution)


def test_the_overlap_of_a_pooled_training_counts_although_it_tests_at_an_external_site(tmp_path):
    fields = a_plan().model_dump(by_alias=True)
    fields["data"]["testFraction"] = 0.2
    north = SiteResult(name="north", test_overlap="not found")
    pooled_test = SiteResult(name="test", is_external=True, test_overlap="found")
    run = trained(tmp_path, "pooled", of_cases(dice=[0.5] * 5), Plan.model_validate(fields), sites=(north, pooled_test))

    (tables,) = tables_of(PairedScores([run], "pooled").scores, "patient")

    assert tables.heading == "Dice on 5 test patients, some already seen by a model"


def test_a_programs_false_alarms_get_a_column(tmp_path):
    paired = compare(tmp_path, [0.7, 0.8, 0.9, NAN, NAN], [0.9, 0.9, 0.9, 0, NAN])
    (tables,) = tables_of(paired.scores, "patient")
    columns = dict(zip(tables.overall.header, zip(*tables.overall.rows, strict=True), strict=True))
    assert [cell[:5] for cell in columns["Dice"]] == ["0.800", "0.900"]
    assert (columns["false-positive rate"], paired.warnings) == (("0 %", "50 %"), [])


def test_a_programs_own_count_of_false_alarms_is_not_shown_as_a_share(tmp_path):
    paired = compare(tmp_path, [1, 2, 3], [2, 2, 5], "false_alarms")
    assert [(each.value, each.secondary) for each in paired.scores] == [(2, None), (3, None)]


def test_a_program_that_skips_empty_labels_is_not_said_to_have_no_false_alarms(tmp_path):
    paired = compare(tmp_path, [0.7, 0, NAN], [0.9, 0, NAN])
    assert ([each.secondary for each in paired.scores], paired.warnings) == ([None, None], [])


@pytest.mark.parametrize(
    ("metric", "first", "second", "means"),
    [("hd95", [2, 4, 30], [3, 5, NAN], [3, 4]), ("dice", [0.8, 0, NAN], [0.6, 0, 0], [0.4, 0.3])],
)
def test_a_case_whose_label_cannot_be_inferred_is_treated_alike_and_reported(tmp_path, metric, first, second, means):
    paired = compare(tmp_path, first, second, metric)
    assert [each.value for each in paired.scores] == pytest.approx(means)
    assert ["1 case" in each for each in paired.warnings] == [True]


def test_healthy_patients_alone_are_compared_by_their_false_alarms(tmp_path):
    paired = compare(tmp_path, [NAN] * 4, [0, NAN, NAN, NAN], segmentation=Segmentation(regions=("a",)))
    assert (paired.scores, paired.is_complete) == ((), True)
    assert [(each.metric, each.value) for each in paired.healthy] == [("false_alarms", 0), ("false_alarms", 0.25)]
    (tables,) = tables_of(paired.shown, "patient")
    assert [row[1][:5] for row in tables.overall.rows] == ["0.000", "0.250"]

    write_scores(tmp_path / "scores.csv", paired.scores, paired.healthy)
    _, row = csv.DictReader((tmp_path / "scores-healthy.csv").read_text().splitlines())
    assert (row["metric"], row["value"], row["difference"], row["patients"]) == ("false_alarms", "0.25", "0.25", "4")

    write_scores(tmp_path / "scores.csv", ())
    assert not (tmp_path / "scores-healthy.csv").exists()


def test_the_csv_has_the_rows_of_version_0_7_and_begins_with_its_columns(tmp_path):
    paired = compare(tmp_path, [0.7, 0.8, 0.9, NAN, NAN], [0.9, 0.9, 0.9, 0, NAN])
    write_scores(tmp_path / "scores.csv", paired.scores)
    lines = (tmp_path / "scores.csv").read_text("utf-8-sig").splitlines()
    released = "variant,title,split,site,metric,value,reference,difference,low,high,patients,steps,cpu_seconds,seed_0"
    assert lines[0].startswith(released)
    columns = ("variant", "metric", "secondary_metric", "secondary_value", "secondary_patients")
    assert [[row[name] for name in columns] for row in csv.DictReader(lines)] == [
        ["first", "dice", "false_alarms", "0.0", "2"],
        ["second", "dice", "false_alarms", "0.5", "2"],
    ]


def test_a_region_that_a_site_does_not_draw_has_no_false_alarms(tmp_path):
    scores = of_cases({"a": [True], "b": [None]}, dice=[0.5], dice_a=[0.5])
    (row,) = PairedScores([trained(tmp_path, "one", scores, segmentation=Segmentation(regions=("a", "b")))], "").scores
    assert (row.value, row.secondary) == (0.5, None)


def classifiers(folder, counts, threshold=None, classes=("round", "oval", "square"), **fields):
    target = {"name": "kind", "classes": classes[: len(counts)]}
    plan = plan_of(["north"], [target], data={"dataset": "scans", "targets": [target]})
    keys = [each.key for each in scored_classes(plan.data.targets)]
    rule = Classification(targets=[target | {"threshold": threshold}], labels={key: key for key in keys})
    compared, drawn = [], []
    for seed, variant in enumerate(("first", "second")):
        labels, probabilities = draw(np.random.default_rng(seed), counts, ())
        probabilities = probabilities[:, 1] if threshold else probabilities
        names = list(map(str, range(len(labels))))
        scores = fedward.classification(probabilities, labels, cases=names, patients=names, classes=keys)
        compared.append(trained(folder, variant, scores.single, plan, metric="auc", classification=rule, **fields))
        drawn.append((labels, probabilities))
    return PairedScores(compared, "first"), drawn


@pytest.mark.parametrize(("counts", "threshold"), [((9, 9, 9), None), ((20, 9), 0.2)])
def test_classifiers_have_the_accuracy_of_their_decision_rule_beside_the_auc(tmp_path, counts, threshold):
    paired, drawn = classifiers(tmp_path, counts, threshold)
    write_scores(tmp_path / "scores.csv", paired.scores)
    rows = list(csv.DictReader((tmp_path / "scores.csv").read_text("utf-8-sig").splitlines()))
    for score, row, (labels, probabilities) in zip(paired.scores, rows, drawn, strict=True):
        called = probabilities >= threshold if threshold else probabilities.argmax(axis=1)
        auc = roc_auc_score(labels, probabilities, multi_class="ovr")
        written = {row["metric"]: float(row["value"]), row["secondary_metric"]: float(row["secondary_value"])}
        assert written == pytest.approx({"auc": auc, "accuracy": accuracy_score(labels, called)})
        assert score.value_low < auc < score.value_high
        wilson = stats.binomtest(sum(called == labels), len(labels)).proportion_ci(method="wilson")
        assert (score.secondary.value_low, score.secondary.value_high) == pytest.approx(tuple(wilson))
    for run, (labels, probabilities) in zip(paired.runs, drawn, strict=True):
        called = probabilities >= threshold if threshold else probabilities.argmax(axis=1)
        again = {
            each.metric: each.value for each in on_common_cases(paired, run).scores if not (each.site or each.label)
        }
        assert again["auc"] == pytest.approx(roc_auc_score(labels, probabilities, multi_class="ovr"), abs=1e-3)
        assert again["accuracy"] == pytest.approx(accuracy_score(labels, called))
        assert again["sensitivity"] == pytest.approx(
            recall_score(labels, called, average="binary" if threshold else "macro")
        )


@pytest.mark.parametrize(("counts", "threshold"), [((19, 19, 19), None), ((30, 39), 0.6)])
def test_classifiers_are_paired_in_the_sensitivity_and_specificity_of_each_class(tmp_path, counts, threshold):
    paired, drawn = classifiers(tmp_path, counts, threshold)
    write_scores(tmp_path / "scores.csv", paired.scores)
    rows = csv.DictReader((tmp_path / "scores-decisions.csv").read_text("utf-8-sig").splitlines())
    written = {(row["label"], row["metric"]): row for row in rows if row["variant"] == "second"}
    classes = {"oval": 1} if threshold else {"round": 0, "oval": 1, "square": 2}
    assert len(written) == 2 * len(classes)

    labels = drawn[0][0]
    first, second = (each >= threshold if threshold else each.argmax(axis=1) for _, each in drawn)
    for (name, metric), row in written.items():
        truth, of_first, of_second = (each == classes[name] for each in (labels, first, second))
        side = metric == "sensitivity"
        assert float(row["value"]) == pytest.approx(recall_score(truth, of_second, pos_label=side))
        right = [(each == truth)[truth == side].astype(float) for each in (of_second, of_first)]
        assert int(row["patients"]) == len(right[0])
        assert float(row["difference"]) == pytest.approx(right[0].mean() - right[1].mean())
        # The interval is that of the paired t-test, extended towards the longer tail.
        student = stats.ttest_rel(*right).confidence_interval()
        extensions = (student.low - float(row["low"]), float(row["high"]) - student.high)
        assert min(extensions) == pytest.approx(0, abs=1e-3)


def test_two_classes_of_which_neither_is_positive_get_a_sensitivity_each(tmp_path):
    paired, drawn = classifiers(tmp_path, (30, 19), 0.6, classes=("oval", "round"))
    labels, probabilities = drawn[1]
    recalls = recall_score(labels, probabilities >= 0.6, average=None)
    found = {(each.metric, each.label): each.value for each in paired.scores[1].decisions}
    assert found == pytest.approx({("sensitivity", "oval"): recalls[0], ("sensitivity", "round"): recalls[1]})


def test_the_terminal_and_the_figure_show_the_paired_sensitivity_and_specificity(tmp_path):
    from fedward_cli.local.compare import figures

    paired, _ = classifiers(tmp_path, (30, 19), 0.2)
    (tables,) = tables_of(paired.scores, "patient")
    differences = [difference_text(each) for each in paired.scores[1].decisions]
    figure = set(ElementTree.fromstring(figures.draw_scores(paired, tables)).itertext())

    assert len(set(differences)) == 2
    assert set(differences) <= figure
    assert any(all(each in line for each in differences) for line in summary_lines([tables]))


def test_more_seeds_do_not_narrow_the_interval_of_an_auc(tmp_path):
    paired, _ = classifiers(tmp_path, (20, 9), 0.2)
    run = paired.runs[0]
    copy = shutil.copytree(run.folder, tmp_path / "copy")
    again = replace(run, folder=copy, result=run.result.model_copy(update={"seed": 1}))
    (one,), (two,) = (PairedScores(each, "first").scores for each in ([run], [run, again]))
    assert len(two.seeds) == 2
    assert (two.value_low, two.value_high) == pytest.approx((one.value_low, one.value_high))


def test_a_rare_class_is_named_instead_of_an_interval(tmp_path):
    paired, _ = classifiers(tmp_path, (9, 9, 1))
    (tables,) = tables_of(paired.scores, "patient")
    assert {(each.low, each.value_low) for each in paired.scores} == {(None, None)}
    assert ["square" in tables.caution, "oval" in tables.caution] == [True, False]


def test_a_wrong_difference_that_version_0_7_has_stored_is_corrected(tmp_path):
    def row(variant, value, **difference):
        common = {"split": "test", "metric": "dice", "seeds": {}, "patients": 9, "reference": "federated"}
        return ComparedScore(variant=variant, title=variant, value=value, **common, **difference)

    interval = {"difference": 0.065, "low": 0.055, "high": 0.076}
    stored = (row("federated", 0.935), row("pooled", 1, **interval), row("alone", 0.625, **interval))
    write_record(tmp_path / BASELINES, Baselines(scores=stored))

    *right, wrong = read_baselines(tmp_path).scores

    assert tuple(right) == stored[:2]
    assert (wrong.difference, wrong.low, wrong.high) == (pytest.approx(-0.31), None, None)


@pytest.mark.filterwarnings("error::UserWarning")
def test_the_figures_have_every_title_and_interval(tmp_path):
    from fedward_cli.local.compare import figures

    titles = ["_private", "联邦学习"]
    plain = compare(tmp_path, [0.7, 0.8, 0.9, NAN, NAN, NAN], [0.9, 0.8, 0.9, 0, 0, NAN])
    paired = PairedScores([replace(run, title=title) for run, title in zip(plain.runs, titles, strict=True)], "first")
    (tables,) = tables_of(paired.scores, "patient")

    drawn = (figures.draw_scores(paired, tables), figures.draw_curves(figures.curves_of(paired), "dice"))

    scores, curves = (set(ElementTree.fromstring(each).itertext()) for each in drawn)
    assert set(titles) <= scores & curves
    assert {"0.800 (0.552 to 1.000)", value_text(paired.scores[1].secondary)} <= scores


def test_patients_are_not_paired_with_scans_of_the_same_names(tmp_path):
    target = {"name": "kind", "classes": ["round", "oval"]}
    compared = []
    for variant, classifies_patients in (("patients", True), ("scans", False)):
        rule = Classification(targets=[target], classifies_patients=classifies_patients)
        scores = of_cases(accuracy=[1.0, 0.0, 1.0])
        compared.append(trained(tmp_path, variant, scores, metric="accuracy", classification=rule))

    paired = PairedScores(compared, "patients")

    assert [each.variant for each in paired.scores] == ["patients"]
    assert "data.classLevel" in paired.warnings[0]


@pytest.mark.parametrize("traits", [(), ("MayWithholdScores",)])
def test_a_test_with_one_class_is_named_as_the_cause_of_a_missing_auc(tmp_path, traits):
    paired, _ = classifiers(tmp_path, (9, 0), 0.2, sites=(SiteResult(name="north", traits=traits),))

    (warning,) = paired.warnings

    assert "same class" in warning
    assert ("minCases" in warning) == bool(traits)
    assert not paired.is_complete
