"""What a report concludes when hospitals, subgroups or runs differ only in who or what was scored."""

import re
from statistics import fmean

import numpy as np
import pytest
from scipy import stats
from sklearn.metrics import recall_score
from tests.unit.cli.report.scored_runs import MODEL, classified, ended, predictions, read_csv, texts
from tests.unit.node.conftest import hub, make_site, model, site
from tests.unit.node.drawn_lines import CLEAR, DICE, ILL, MARKED, scored
from tests.unit.node.scoring import grouped, new_job, released, trainers_evaluation

from fedward_cli.records import RESULT, read_result, write_record
from fedward_cli.report import write_report
from fedward_cli.report.comparison import RunComparison
from fedward_node.trainer.evaluations import gains, presence_gains
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.scores.summaries import Summaries

__all__ = ["hub", "make_site", "model", "site"]

CLINIC = ILL * 3 + [MARKED, CLEAR] * 5
SCREENING = ILL + [MARKED, CLEAR] * 15


async def reported(site, out, by_site, *, min_cases=5, alone=None, groups=None):
    """Write the report of a job whose sites have these test scores, and return its scores by site and metric."""
    tests = {}
    for name, scores in by_site.items():
        new_job(site, classifies=False, regions={region: (region,) for region in scores.single.drawn})
        changes = {"subgroups": groups and {"group": groups}, "train_alone": bool(alone) or None}
        site.plan = site.plan.model_copy(update={"evaluation": site.plan.evaluation.model_copy(update=changes)})
        sent = trainers_evaluation(site, scores, MODEL, test=True)
        if alone:
            found = gains(scores.single, alone.single, sent.metrics, min_cases)
            by_presence = presence_gains(scores.single, alone.single)
            sent.summaries.MergeFrom(Summaries(gains=found, presence=by_presence).message())
        left = await released(site, sent, min_cases=min_cases, evaluation=EvaluationLimits(subgroups=("group",)))
        tests[name] = {"metrics": dict(left.metrics), "summaries": left.summaries}
    sections = site.plan.model_dump(include={"model", "data", "evaluation"}, by_alias=True)
    result = ended(out, {}, tests, **sections)
    return {(each.site, each.metric): each for each in result.scores if not each.label and each.statistic != "gain"}


@pytest.mark.parametrize("min_cases", [0, 5])
async def test_equal_hospitals_are_equal_whatever_their_prevalence(site, tmp_path, min_cases):
    sites = {"clinic": scored(tumour=CLINIC), "screening": scored(tumour=SCREENING)}
    scores = await reported(site, tmp_path / "out", sites, min_cases=min_cases)

    assert scores["screening", "dice"].value == pytest.approx(DICE * 6 / 21), "the stored Dice keeps its meaning"
    surface = scored(tumour=ILL).single.values["surface_dice"]
    assert scores["", "surface_dice_present"].value == pytest.approx(fmean(surface))
    summary, *pages = texts(tmp_path / "out")
    assert summary.startswith(f"Test Dice {DICE:.3f}")
    for text in pages:
        assert f"ranges from {DICE:.3f}" in text
        assert "beyond chance, is 0 %" in text
        assert "mixed HD95" not in text
        assert "20 of 40 patients without tumour marked" in text


async def test_without_min_cases_a_marked_healthy_patient_adds_no_distance(site, tmp_path):
    alone = await reported(site, tmp_path / "ill", {"north": scored(tumour=ILL)}, min_cases=0)
    mixed = await reported(site, tmp_path / "mixed", {"north": scored(tumour=SCREENING)}, min_cases=0)
    for measure in ("hd95", "surface_dice", "precision"):
        assert mixed["", f"{measure}_present"].value == pytest.approx(alone["", measure].value)
    assert f"HD95 in mm {alone['', 'hd95'].value:.2f}" in texts(tmp_path / "mixed")[2]


async def test_a_mixed_dice_is_named_so_and_ranks_nobody(site, tmp_path):
    sites = {
        "clinic": scored(tumour=ILL * 3 + [MARKED] * 6, patients=list("abcdef") * 4),
        "screening": scored(tumour=ILL + [MARKED] * 18, patients=list("abcdef") * 4),
    }
    await reported(site, tmp_path / "out", sites, min_cases=5)

    summary, *pages = texts(tmp_path / "out")
    assert summary.startswith(f"Test mixed Dice {DICE / 2:.3f}")
    assert not any("ranges from" in text or "I²" in text for text in pages)


async def test_without_min_cases_subgroups_have_the_dice_of_the_ill_and_the_rate_of_the_healthy(site, tmp_path):
    groups = ["old"] * len(CLINIC) + ["young"] * len(SCREENING)
    scores = grouped(scored(tumour=CLINIC + SCREENING), group=groups)
    await reported(site, tmp_path / "out", {"north": scores}, groups=("old", "young"), min_cases=0)

    rows = read_csv(tmp_path / "out/tables/subgroups.csv")
    assert {row["metric"]: float(row["value"]) for row in rows} == pytest.approx(
        {"dice_present": DICE, "false_alarms": 0.5}
    )
    assert [float(row["difference"]) for row in rows if row["reference"]] == pytest.approx([0, 0], abs=1e-6)


async def test_under_min_cases_a_subgroup_releases_only_the_mixed_dice_which_gets_no_difference(site, tmp_path):
    groups = ["old"] * len(CLINIC) + ["young"] * len(SCREENING)
    scores = grouped(scored(tumour=CLINIC + SCREENING), group=groups)
    await reported(site, tmp_path / "out", {"north": scores}, min_cases=5, groups=("old", "young"))

    assert {each["name"] for each in site.audit.of("evaluation")[0]["subgroups"]} == {"dice"}
    assert [row["difference"] for row in read_csv(tmp_path / "out/tables/subgroups.csv")] == ["", ""]
    assert "subgroup patients sites mixed Dice" in texts(tmp_path / "out")[2]


async def test_without_min_cases_training_alone_is_compared_in_the_ill_and_in_the_healthy(site, tmp_path):
    shorter = [(10, marked - 1) for _, marked in ILL]
    alone = scored(tumour=shorter + [CLEAR] * 30)
    await reported(site, tmp_path / "out", {"north": scored(tumour=SCREENING)}, alone=alone, min_cases=0)

    own, other = ([2 * min(case) / sum(case) for case in cases] for cases in (ILL, shorter))
    rows = {row["metric"]: row for row in read_csv(tmp_path / "out/tables/scores.csv") if row["alone"] and row["site"]}
    assert float(rows["dice_present"]["alone"]) == pytest.approx(fmean(other))
    interval = stats.ttest_rel(own, other).confidence_interval()
    assert float(rows["dice_present"]["high"]) == pytest.approx(interval.high, abs=1e-4)
    assert re.search(r"alone: Dice \+0\.\d+ .*; false-positive rate \+0\.500 .*, worse", texts(tmp_path / "out")[0])


async def test_under_min_cases_no_gain_by_presence_leaves(site, tmp_path):
    alone = scored(tumour=ILL + [CLEAR] * 30)
    await reported(site, tmp_path / "out", {"north": scored(tumour=SCREENING)}, alone=alone, min_cases=5)
    assert "presence" not in site.audit.of("evaluation")[0]
    assert "alone: mixed Dice -" in texts(tmp_path / "out")[0]


async def test_runs_are_compared_on_their_common_labels(site, tmp_path):
    await reported(site, tmp_path / "first", {"north": scored(tumour=ILL)})
    await reported(site, tmp_path / "second", {"north": scored(tumour=ILL, marker=[(5, 5)] * 6)})

    comparison = RunComparison([tmp_path / "first", tmp_path / "second"])

    rows = {name: values for _, name, *values in comparison.scores().rows}
    assert all("of tumour" in name for name in rows)
    assert [value[:5] for value in rows["Dice of tumour"]] == [f"{DICE:.3f}"] * 2


@pytest.mark.parametrize("is_given", [False, True])
def test_without_a_positive_class_each_class_has_its_sensitivity(tmp_path, is_given):
    labels, probabilities = predictions(30, 50, -0.7)
    test = classified(labels, probabilities)
    data = {"dataset": "scans", "targets": [{"name": "dx", "classes": ["mel", "nv"]}], "testFraction": 0.2}
    result = ended(tmp_path, {}, {"north": test}, model={"task": "classification", "network": {}}, data=data)
    (target,) = result.classification.targets
    rule = result.classification.model_copy(
        update={"targets": (target.model_copy(update={"is_order_given": is_given}),)}
    )
    write_record(tmp_path / RESULT, result.model_copy(update={"classification": rule}))
    write_report(tmp_path)

    assert read_result(tmp_path).classification.targets[0].has_positive_class == is_given
    names = ("specificity", "sensitivity") if is_given else ("sensitivity for mel", "sensitivity for nv")
    for text in texts(tmp_path):
        for name, recall in zip(names, recall_score(labels, np.greater(probabilities, 0.5), average=None), strict=True):
            assert f"{name} {recall:.3f}" in text
        assert ("the positive class is nv" in text) == is_given
    assert ("0.8 are of the class nv" in (tmp_path / "report.html").read_text()) != is_given
