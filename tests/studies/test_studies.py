"""Every study trains a model that the judge accepts, and every refusal has a remedy. See tests/README.md."""

import os
from dataclasses import replace
from pathlib import Path

import pytest
from tests.studies.factors import FACTORS, FIXED, REFUSED, Study, read_array, study_of
from tests.studies.judge import faults_of
from tests.studies.reference import differences, lacking_figures, unequal_test_figures
from tests.studies.running import runner_in

pytestmark = [pytest.mark.thorough, pytest.mark.torch, pytest.mark.linux]

STUDIES = dict.fromkeys([*map(Study, FACTORS["task"]), *FIXED, *read_array()])


def in_validation(metrics):
    return {f"validation {metric}" for metric in metrics.split()}


def in_both_splits(metrics):
    return {f"{split} {metric}" for split in ("validation", "test") for metric in metrics.split()}


LACKING = {
    Study("pictures"): in_both_splits("found_hd95 missed"),
    Study("ct", findings="three"): {
        *in_both_splits("dice dice_present hd95 hd95_present false_alarms was_poor was_doubted was_poor_and_doubted"),
        *("test precision", "test precision_present", "test surface_dice", "test surface_dice_present"),
        *in_both_splits("found_hd95 missed scan_auc scan_sensitivity scan_specificity"),
        *in_both_splits("patient_auc patient_sensitivity patient_specificity"),
        *("validation too_large", "validation too_many_pieces"),
    },
    Study("head"): set(),
    Study("head", hospitals="scarce"): {
        *in_both_splits("auc auc_within_sites accuracy log_loss sensitivity specificity ppv npv"),
        *("roc", "heterogeneity"),
    },
    Study("finetuned"): set(),
    Study("program"): set(),
    Study("head", protection="secure", findings="three"): {"test auc_within_sites"},
    Study("ct", protection="secure", findings="three"): {
        *in_validation("dice dice_present hd95 hd95_present found_hd95 missed false_alarms too_large too_many_pieces"),
        *in_validation("scan_auc scan_sensitivity scan_specificity was_poor was_doubted was_poor_and_doubted"),
        *in_validation("patient_auc patient_sensitivity patient_specificity"),
    },
}
"""The studies that are compared with their run under `--site`, each with the figures that only that run reports."""
MAY_LACK = {
    Study("pictures"): {"validation dice_present", "validation hd95_present"},
    Study("program"): {*in_both_splits("dice"), "heterogeneity"},
}
"""Further figures that leave or stay with the model's errors, which can differ between machines."""


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    kept = os.environ.get("FEDWARD_TEST_STUDIES")
    with runner_in(Path(kept).resolve() if kept else tmp_path_factory.mktemp("studies")) as runner:
        yield runner


@pytest.mark.parametrize("study", STUDIES, ids=str)
def test_a_study_gives_the_right_answer(runner, study):
    faults = faults_of(study, runner.run(study))

    assert not faults, "\n".join(faults)


# South cannot validate a classifier with its three findings, so `data.fitSplit` lets those patients train.
@pytest.mark.parametrize("study", [each for each in LACKING if not each.values >= {"head", "three"}], ids=str)
def test_default_policies_train_the_model_of_the_reference(runner, study):
    found = list(differences(study, *outputs_with_reference(runner, study)))

    assert not found, "\n".join(found)


@pytest.mark.parametrize("study", LACKING, ids=str)
def test_default_policies_keep_exactly_the_listed_figures_of_the_reference_back(runner, study):
    out, reference = outputs_with_reference(runner, study)

    assert lacking_figures(out, reference) - MAY_LACK.get(study, set()) == LACKING[study]


@pytest.mark.parametrize("study", [each for each in LACKING if each.protection == "secure"], ids=str)
def test_a_summed_test_has_the_counts_of_the_reference_and_the_means_of_its_cases(runner, study):
    found = list(unequal_test_figures(*outputs_with_reference(runner, study)))

    assert not found, "\n".join(found)


def outputs_with_reference(runner, study):
    reference = replace(study, protection="opensecure" if study.protection == "secure" else "open")
    folders = [runner.run(each) for each in (study, reference)]
    for folder in folders:
        assert (folder / "exit-code").read_text() == "0", (folder / "printed.txt").read_text()
    return [folder / "out" for folder in folders]


def test_a_hospital_with_fewer_patients_than_min_cases_is_refused(runner):
    folder = runner.run(Study("ct", hospitals="tiny"))

    assert (folder / "exit-code").read_text() != "0"
    assert "add patients, or remove west from the job" in " ".join((folder / "printed.txt").read_text().split())


@pytest.mark.parametrize("values", REFUSED, ids="-".join)
def test_a_refusal_names_its_remedy(runner, values):
    folder = runner.run(study_of(values))

    assert (folder / "exit-code").read_text() != "0"
    assert REFUSED[values] in " ".join((folder / "printed.txt").read_text().split())
