"""Review, plan, model card and audit export give one account of what protects patients, and promise no more."""

import math
from dataclasses import replace

import pytest
import yaml
from tests.unit.cli.privacy.private_plans import FIVE, card_of, changed, head, loss_of
from tests.unit.cli.privacy.review_subjects import JOB, NOISE, script, subject
from tests.unit.operator.site.conftest import VOLUME, plan_for, policy, site_job

from fedward_cli.cluster.gateway import Spent
from fedward_cli.jobs.guarantees import guarantees, privacy_warnings
from fedward_cli.jobs.loading import load_job
from fedward_cli.study.pages import as_text
from fedward_cli.study.review import review
from fedward_node.gateway.audit_log.audit import AuditLog
from fedward_operator.api.policy_status import InspectedDataset
from fedward_protocol.privacy.loss import loss_of_updates

HELD_OUT = "Scores are sent without noise, so a specially crafted model can single out"


def segmentation(private):
    training = {"batchSize": 8, "localEpochs": 2, "differentialPrivacy": private}
    return changed(plan_for(), rounds={"count": 50}, training=training)


def test_chosen_weights_without_rounds_get_no_reassurance():
    plan = head({"targetEpsilon": 1}, rounds={"count": 0}, model={"initial": "a" * 64})
    found = review(subject(plan, policy(privacy={"minCases": 10})))
    assert found.warnings[0].startswith(HELD_OUT)
    assert any("supplied weights" in each for each in found.warnings)
    assert "nothing limits what can be learnt about a patient from its scores" in found.guarantee
    assert "ε =" not in found.guarantee + loss_of(found)


@pytest.mark.parametrize("noise", [None, {"epsilon": 3}])
def test_the_first_sentence_covers_scores_only_if_they_have_noise(noise):
    found = review(subject(head({"targetEpsilon": 8}, evaluation={"noise": noise, "metric": "auc", "every": 20})))
    bounded, unbounded = found.guarantee.split("nothing limits")
    # SciPy gives 19.1 and 6.7 for twice the μ of ε = 8 and 3, and 13.2 for 90 updates in place of 40.
    assert "each training case (ε = 8, δ = 1e-05; 19.1 for a changed diagnosis)" in bounded
    assert ("test case (ε = 3, δ = 1e-05; 6.71 " in bounded, "its scores" in unbounded) == (bool(noise), not noise)
    assert found.warnings[0].startswith(HELD_OUT) == (not noise)
    assert "13.2 if the hub repeats rounds" in loss_of(found)
    assert [each.how_often for each in found.leaving[:3:2]] == [
        "40 times, at most 90",
        "at most 2 times" if noise else "3 times, at most 6",
    ]
    short = " ".join(as_text(found, is_short=True).split())
    assert (found.guarantee in short, loss_of(found) in short) == (True, True)


@pytest.mark.parametrize(
    ("plan", "patients", "warning"),
    [
        (head({"targetEpsilon": 1, "delta": 0.9}), None, "at δ = 1e-05, ε is 22."),
        (head(privacy={"filters": [NOISE | {"multiplier": 3, "delta": 0.95}]}), None, "at δ = 1e-05, ε is 26."),
        (segmentation({"noiseMultiplier": 0.3}), None, "ε is not known"),
        pytest.param(segmentation({"noiseMultiplier": 0.3}), 100, "ε ≈ 506", marks=pytest.mark.torch),
    ],
)
def test_meaningless_noise_is_a_warning_and_never_a_protection(plan, patients, warning):
    inspected = InspectedDataset.model_construct(name="brats", complete=patients, patients=patients, inspected_at=None)
    found = review(subject(plan, inspected=inspected))
    assert warning in found.warnings[1]
    assert "nothing limits what can be learnt about a patient from its updates" in found.guarantee
    assert "which is no guarantee" in loss_of(found)
    assert "protects" not in found.leaving[0].protection


def test_a_private_job_that_keeps_the_largest_component_releases_nothing_more():
    plain = segmentation({"targetEpsilon": 3})
    single = changed(plain, training={"largestComponent": ["wt"]})
    found, expected = review(subject(single)), review(subject(plain))
    assert (found.leaving, found.guarantee) == (expected.leaving, expected.guarantee)


@pytest.mark.parametrize(("private", "image"), [(None, None), ({"targetEpsilon": 3}, "registry.example.org/own:1")])
def test_the_review_names_a_vote_that_may_leave(private, image):
    plan = changed(segmentation(private), training={"largestComponent": ["wt"]})
    assert "a vote on post-processing" in review(subject(plan, image=image)).leaving[0].what


@pytest.mark.parametrize("private", [None, {"targetEpsilon": 3}])
def test_local_layers_without_noise_reach_the_hub_through_the_scores(private):
    noisy = {"privacy": {"filters": [NOISE]}, "evaluation": {"noise": {"epsilon": 3}}}
    found = review(subject(changed(segmentation(private), model={"local": ["conv_final.*"]}, **noisy)))
    assert ("local layers" in found.guarantee.split("nothing limits")[1]) == (private is None)


def test_the_page_names_the_regions_whose_noisy_test_scores_leave():
    plan = changed(segmentation(None), evaluation={"noise": {"epsilon": 3}}, data={"testFraction": 0.2})
    plan = changed(plan, data={"regions": {"liver": ["liver"], "tumour": ["tumour"]}})
    listed = [each.what for each in review(subject(plan)).leaving]
    assert "Scores on your test patients: counts and sums for dice, dice_liver, dice_tumour" in listed


def test_another_seed_exposes_other_patients_of_a_private_job_with_exact_scores():
    before = head({"targetEpsilon": 3})
    found = review(subject(changed(before, seed=5), approved_before=(site_job(before),)))
    assert "May protect less: seed" in dict(found.facts)["Differences"]


@pytest.mark.parametrize(("quorum", "summed"), [(3, "as few as 3 of the 5 sites"), (5, "all 5 sites")])
def test_a_masked_sum_is_shown_with_its_quorum_and_is_no_remedy_for_the_head(quorum, summed):
    found = review(subject(head(aggregation={"secure": True}, rounds={"quorum": quorum})))
    assert found.leaving[0].protection == f"with secure aggregation, the hub sees only a sum of {summed}"
    assert any("can approximate your update" in each for each in found.warnings) == (quorum < 5)
    assert any(
        "who was in the training set" in each and "only training.differentialPrivacy" in each for each in found.warnings
    )


@pytest.mark.parametrize("share", ["name", "statistics"])
def test_shared_statistics_are_listed_as_unprotected(share):
    rules = policy(datasets=[{"name": "brats", "volume": VOLUME, "share": share}])
    found = review(subject(head({"targetEpsilon": 1}), rules))
    is_listed = any(each.what.startswith("Statistics") for each in found.leaving)
    assert is_listed == ("daily statistics" in found.guarantee.split("nothing limits")[1]) == (share == "statistics")


def test_a_budget_that_updates_without_a_guarantee_have_spent_has_nothing_left():
    rules = policy(privacy={"patientBudget": {"epsilon": 8, "delta": 0.5}})
    found = review(subject(head({"targetEpsilon": 1}), rules, spent=Spent(updates=None, patients=math.inf)))
    assert loss_of(found).endswith("0 of your patients' budget of 8 is left")
    assert any("budget allows δ = 0.5" in each for each in found.warnings)


APPROVED = head(
    {"targetEpsilon": 3},
    aggregation={"secure": True},
    rounds={"quorum": 4},
    evaluation={"noise": {"epsilon": 3}, "every": 20},
    privacy={"filters": [{"name": "normClip", "maxNorm": 1}, NOISE]},
)
CLIP = APPROVED.privacy.filters[0].model_dump(by_alias=True)


@pytest.mark.parametrize(
    ("change", "named", "is_reverse_safer"),
    [
        ({"privacy": {"filters": [CLIP, NOISE | {"multiplier": 1}]}}, "multiplier: was 10.0, is 1.0", True),
        ({"privacy": {"filters": [CLIP]}}, "gaussianNoise was removed", True),
        ({"privacy": {"filters": [NOISE, CLIP]}}, "the order of privacy.filters", False),
        ({"training": {"differentialPrivacy": {"targetEpsilon": 8}}}, "targetEpsilon: was 3.0, is 8.0", True),
        ({"training": {"differentialPrivacy": {"targetEpsilon": 3, "delta": 0.9}}}, "is 0.9", True),
        ({"training": {"differentialPrivacy": {"targetEpsilon": 3, "sharedNoise": {}}}}, "sharedNoise is new", True),
        ({"training": {"differentialPrivacy": None}}, "differentialPrivacy was removed", True),
        ({"evaluation": {"noise": None}}, "evaluation.noise was removed", True),
        ({"evaluation": {"every": 1}}, "evaluation.every: was 20, is 1", True),
        ({"aggregation": {"secure": False}}, "aggregation.secure", True),
        ({"rounds": {"quorum": 3}}, "rounds.quorum: was 4, is 3", True),
        ({"rounds": {"count": 400}}, "rounds.count: was 40, is 400", True),
        ({"model": {"initial": "a" * 64}}, "model.initial", False),
        ({"data": {"validationFraction": 0.8}}, "data.validationFraction", False),
        ({"sites": [*FIVE, "western-outpost"]}, "western-outpost", False),
    ],
)
def test_a_comparison_shows_every_weakening_however_much_else_differs(change, named, is_reverse_safer):
    def weakenings(before, now):
        found = review(subject(now, approved_before=(site_job(before),)))
        text = dict(found.facts)["Differences"].split("Others:")[0].partition("May protect less:")[2]
        assert any("may protect less" in each for each in found.warnings) == bool(text)
        return text

    harmless = {"amp": False, "batchSize": 3, "cacheRate": 0.5, "localEpochs": 7, "loss": "DiceCE", "proximal": 1}
    weaker = changed(changed(APPROVED, **change), seed=5, data={"splitSeed": 0}, training=harmless)
    assert named in weakenings(APPROVED, weaker)
    assert (weakenings(weaker, APPROVED) == "") == is_reverse_safer


def job_file(folder, plan):
    document = plan.model_dump(mode="json", by_alias=True, exclude_none=True)
    spec = {name: document[name] for name in ("data", "training", "aggregation")}
    spec |= {"model": {"network": document["model"]["network"]}, "sites": {"names": FIVE}, "rounds": {"count": 40}}
    job = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "job"}, "spec": spec}
    (folder / "job.yaml").write_text(yaml.safe_dump(job))
    return load_job(folder / "job.yaml")


@pytest.mark.parametrize(
    ("plan", "warning"),
    [
        (head(), "who was in the training set"),
        (head(aggregation={"secure": True}, rounds={"quorum": 5}), "who was in the training set"),
        (head({"targetEpsilon": 1, "delta": 0.9}), "rests on δ = 0.9"),
        (head({"targetEpsilon": 1}), HELD_OUT),
    ],
)
def test_a_researcher_reads_the_same_as_the_hospital(tmp_path, plan, warning):
    job = job_file(tmp_path, plan)
    found = review(replace(subject(job.plan()), policy=None))
    (summary,) = guarantees(job, job.plan())
    warnings = [each.message for each in privacy_warnings(job, job.plan(), None)]
    assert (summary["sites"], summary["summary"]) == (FIVE, found.guarantee)
    assert set(warnings) <= set(found.warnings)
    assert any(warning in each for each in warnings)


def test_the_model_card_says_what_its_epsilon_leaves_out(tmp_path):
    masked = {"aggregation": {"secure": True}, "rounds": {"quorum": 3}}
    card = card_of(tmp_path, head({"targetEpsilon": 8}, model={"initial": "a" * 64}, **masked))
    assert "each training patient, ε = 8, δ = 1e-05 (19.1 for a changed diagnosis)" in card
    assert "Nothing in this job protects the patients on whom those weights were trained" in card
    assert "a sum of as few as 3 of the 5 sites" in card
    assert "The scores have no privacy guarantee" in card


@pytest.mark.parametrize(
    ("code", "image", "is_guaranteed"),
    [
        ({}, None, True),
        ({}, f"registry.example/own@sha256:{'a' * 64}", False),
        ({"model": script()}, None, False),
    ],
)
def test_the_model_card_states_an_epsilon_only_if_the_review_does(tmp_path, code, image, is_guaranteed):
    plan = head({"targetEpsilon": 8}, evaluation={"noise": {"epsilon": 4}}).model_copy(update=code)
    card = card_of(tmp_path, plan, image)
    assert ("custom code" not in review(subject(plan, image=image)).guarantee) == is_guaranteed
    assert ("ε = 8" in card, "ε = 4" in card) == (is_guaranteed, is_guaranteed)


def test_the_model_card_calls_no_large_delta_a_guarantee(tmp_path):
    card = card_of(tmp_path, head({"targetEpsilon": 1, "delta": 0.9}, evaluation={"noise": {"epsilon": 8}}))
    assert "None: ε = 1 rests on δ = 0.9" in card
    assert "Differential privacy of each" not in card
    assert "each validation or test patient ε = 8, δ = 1e-05" in card


def test_updates_that_each_protect_do_not_together():
    # The table in docs/reference/privacy-methods.md has 2.0 for one update with a multiplier of 4, and 73.6 for 300.
    together = loss_of_updates([(1.993, 1e-5)] * 300)
    assert (together.epsilon, together.is_meaningful) == (pytest.approx(73.6, abs=0.1), False)


@pytest.mark.parametrize(
    ("earlier", "delta", "total", "of_job"),
    [
        (False, 1e-5, "per patient ε = 8, δ = 1e-05", "reports: ε = 8, δ = 1e-05; 19.1 for a changed diagnosis"),
        (False, 0.9, "per patient no guarantee (ε = 8, δ = 0.9)", "no guarantee, because ε = 8 rests on δ = 0.9"),
        (True, 1e-5, "per patient no guarantee, because of earlier updates", "reports: ε = 8, δ = 1e-05"),
    ],
)
def test_an_export_rates_epsilon_like_the_review(tmp_path, command, earlier, delta, total, of_job):
    terms = {"most_updates": 90, "sites": 5, "quorum": 3, "initial": "a" * 64, "epsilon_of_change": 19.1}
    update = {"round": 1, "digest": "a", "nbytes": 100, "metrics": {"auc": [1, 2]}}
    private = {"reported_epsilon": 8, "reported_delta": delta, "reported_spent_epsilon": 8, "masked_with": ["south"]}
    with AuditLog(tmp_path / "log", {"site": "north"}) as log:
        if earlier:
            log.append("update", JOB | update | {"job_uid": "uid-0"})
        log.append("attend", JOB | {"terms": terms})
        log.append("update", JOB | update | private)
    command("audit", "export", "--from", tmp_path / "log", "--out", tmp_path / "out")
    page = (tmp_path / "out/summary.html").read_text()
    expected = (
        total,
        of_job,
        "1 sent, of at most 90",
        "as few as 3 of the 5",
        "scores left without noise",
        "supplied (aaa",
    )
    assert [each for each in expected if each not in page] == []


def test_an_export_counts_the_scores_that_left_after_the_last_update(tmp_path, command):
    update = {"round": 1, "digest": "a", "nbytes": 100, "reported_epsilon": 1, "reported_delta": 1e-5}
    scores = {"noisy": {"means": {}}, "scores_epsilon": 8, "scores_delta": 1e-5}
    with AuditLog(tmp_path / "log", {"site": "north"}) as log:
        log.append("update", JOB | update | {"reported_spent_epsilon": 1})
        log.append("evaluation", JOB | scores | {"reported_spent_epsilon": 8})
    command("audit", "export", "--from", tmp_path / "log", "--out", tmp_path / "out")
    assert "per patient ε = 8, δ = 1e-05" in (tmp_path / "out/summary.html").read_text()
