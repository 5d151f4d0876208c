"""What a hospital reads before it approves a job, and in its exported audit log."""

import csv
from dataclasses import replace
from html.parser import HTMLParser

import pytest
import yaml
from tests.unit.cli.privacy.review_subjects import JOB, NOISE, script, subject
from tests.unit.operator.site.conftest import VOLUME, plan_for, policy, site_job

from fedward_cli.cluster.gateway import Spent
from fedward_cli.errors import InputError
from fedward_cli.study.pages import as_html, as_text, write_code
from fedward_cli.study.review import review
from fedward_node.gateway.audit_log.audit import AuditLog
from fedward_operator.api.policy_status import InspectedDataset
from fedward_protocol.plan import DifferentialPrivacy, Evaluation, Model, Rounds, Script, SharedNoise, Study, Training

MARKUP = '<script>alert(1)</script><img src=x onerror="alert(2)">\x1b[2J\u202e'


def tags_of(page):
    found = set()
    parser = HTMLParser()
    parser.handle_starttag = lambda tag, _: found.add(tag)
    parser.feed(page)
    return found


def test_text_from_the_hub_is_never_markup_and_hides_nothing():
    study = Study(title=MARKUP, purpose=MARKUP, contact=MARKUP, ethics=MARKUP)
    model = Model(script=Script(entry=MARKUP, args=(MARKUP,), files={MARKUP: MARKUP}))
    found = review(subject(plan_for(study=study, model=model), approved_before=(site_job(),), objection=MARKUP))
    page = as_html([found])
    assert not tags_of(page) & {"script", "img"}
    for shown in (page, as_text(found), as_text(found, is_short=True)):
        assert "\x1b" not in shown
        assert "\u202e" not in shown
        assert "\\u202e" in shown
        assert "own statement" in shown


@pytest.mark.parametrize(
    ("rules", "is_listed"),
    [
        ({}, False),
        ({"export": {"crashPlace": True}}, True),
        ({"export": {"crashPlace": True}, "privacy": {"budget": {"epsilon": 8}}}, False),
        ({"export": {"crashPlace": True}, "privacy": {"patientBudget": {"epsilon": 8}}}, False),
    ],
)
def test_the_place_of_a_crash_is_listed_with_the_bits_that_it_can_carry(rules, is_listed):
    plan = plan_for().model_copy(update={"model": script(**{"net.py": "pass\n" * 299})})
    listed = [each for each in review(subject(plan, policy(**rules))).leaving if "crash" in each.facts]
    # Three times log2(20 types * 300 lines + 1)
    assert [("38 bits" in each.protection, each.how_often) for each in listed] == [
        (True, "at most 3 times")
    ] * is_listed


@pytest.mark.parametrize(("privacy", "is_listed"), [({"minCases": 5}, True), ({"budget": {"epsilon": 8}}, False)])
def test_the_statement_that_a_site_has_no_findings_is_listed_where_it_can_leave(privacy, is_listed):
    leaving = review(subject(plan_for(), policy(privacy=privacy))).leaving
    listed = [each.protection for each in leaving if "none of your masks has a finding" in each.what]
    assert ["each of your patients" in each and "5 training patients" in each for each in listed] == [True] * is_listed


def test_a_rounded_sum_is_listed_with_what_it_shows_of_one_patient():
    plan = plan_for()
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"test_fraction": 0.2})})
    leaving = review(subject(plan, policy(privacy={"minCases": 5}))).leaving
    (scores,) = (each for each in leaving if "rounded" in each.facts)
    assert "one unnamed patient" in scores.protection


def test_the_job_and_the_policy_together_protect_what_leaves():
    rules = policy(
        datasets=[{"name": "brats", "volume": VOLUME, "privacy": {"minCases": 10}}],
        privacy={"requiredFilters": [NOISE], "budget": {"epsilon": 8}, "evaluation": {"maxMetrics": 3}},
    ).for_dataset("brats")
    plan = plan_for(rounds=Rounds(count=30, quorum=1, deadline_s=60, grace_s=1))
    found = review(subject(plan, rules, spent=Spent(updates=5.0, patients=0)))
    update, _, scores, *_ = found.leaving
    assert ("noise of 10" in update.protection, update.how_often) == (True, "30 times, at most 70")
    assert ("up to 3 means" in scores.what, "10 or more patients" in scores.protection) == (True, True)
    # The table in docs/reference/privacy-methods.md rounds it to 4.9 for this noise and 30 rounds.
    assert dict(found.facts)["Privacy loss"].startswith("for the whole dataset ε = 4.87, δ = 1e-05 ")
    assert "minCases: 10, evaluation: {maxMetrics: 3," in dict(found.facts)["Your rules"]
    assert "3 of your budget of 8 is left" in dict(found.facts)["Privacy loss"]
    assert any("may not fit your budget;" in each for each in found.warnings)


@pytest.mark.parametrize(("parameters", "is_warned"), [(350_000, True), (900, False)])
def test_a_private_job_that_cannot_learn_gets_a_warning(parameters, is_warned):
    plan = plan_for(training=Training(differential_privacy=DifferentialPrivacy(target_epsilon=8)))
    inspected = InspectedDataset.model_construct(name="brats", complete=200, patients=200, inspected_at=None)
    found = review(subject(plan, inspected=inspected, parameters=parameters))
    assert any("learn little" in each for each in found.warnings) == is_warned


def test_with_shared_noise_the_hospital_reads_the_epsilon_of_its_own_part():
    private = DifferentialPrivacy(target_epsilon=3, shared_noise=SharedNoise())
    rounds = Rounds(count=30, quorum=13, deadline_s=60, grace_s=1)
    sites = ("north", *(f"site-{number}" for number in range(12)))
    found = review(subject(plan_for(sites=sites, rounds=rounds, training=Training(differential_privacy=private))))
    assert found.leaving[0].how_often == "at most 30 times"
    # As in the table of docs/reference/privacy-methods.md.
    assert "at most one other site colludes with the hub; if all do, ε = 13.1" in dict(found.facts)["Privacy loss"]
    assert any("adds 1/12 of the noise" in each for each in found.warnings)


def test_a_classifiers_noise_is_shown_as_an_epsilon_and_a_weak_one_gets_warnings():
    private = DifferentialPrivacy(noise_multiplier=1)
    rounds = Rounds(count=30, quorum=1, deadline_s=60, grace_s=1)
    plan = plan_for(rounds=rounds, training=Training(differential_privacy=private))
    plan = plan.model_copy(update={"model": Model(task="classification")})
    unlimited = review(subject(plan))
    limited = review(subject(plan, policy(privacy={"patientBudget": {"epsilon": 8, "delta": 1e-4}})))
    # dp-accounting gives 37.6 for 30 Gaussian releases with a multiplier of 1.
    assert "for each training case ε = 37.6" in dict(unlimited.facts)["Privacy loss"]
    assert ["repeats rounds" in dict(each.facts)["Privacy loss"] for each in (unlimited, limited)] == [True, False]
    assert any("without enough noise" in each for each in unlimited.warnings)
    assert any("cannot finish within your budget" in each for each in limited.warnings)


@pytest.mark.parametrize(
    ("classes", "min_cases", "splits"), [("abc", 1, ["validation"]), ("abc", 5, ["test"]), ("ab", 1, [])]
)
def test_the_review_says_with_which_scores_a_confusion_matrix_leaves(classes, min_cases, splits):
    plan = plan_for(
        model={"task": "classification", "network": {"name": "DINOv2"}},
        data={"dataset": "brats", "testFraction": 0.2, "targets": [{"name": "kind", "classes": list(classes)}]},
    )
    rules = policy(privacy={"minCases": min_cases}).for_dataset("brats")
    listed = [each.what for each in review(subject(plan, rules)).leaving if "taken for another" in each.what]
    assert [each.split()[3] for each in listed] == splits


def test_an_external_site_is_told_that_no_update_leaves():
    plan = plan_for(evaluation=Evaluation(external_sites=("north",)))
    facts = [fact for each in review(subject(plan)).leaving for fact in each.facts]
    assert ("digest" in facts, facts.count("metrics")) == (False, 1)


def test_no_more_leaves_an_external_site_if_all_others_are_external_too():
    def facts(external):
        plan = plan_for(evaluation=Evaluation(external_sites=external))
        plan = plan.model_copy(update={"rounds": plan.rounds.model_copy(update={"count": 0})})
        return {fact for each in review(subject(plan)).leaving for fact in each.facts}

    assert "metrics" in facts(plan_for().sites) <= facts(("north",))


def test_foreign_code_is_the_gravest_warning_and_is_written_out(tmp_path):
    assert not any("Custom code" in each for each in review(subject()).warnings)
    found = review(subject(plan_for(model=script(**{"nets.unet.py": "pass\n"}))))
    assert found.warnings[0].startswith("Custom code")
    write_code(found, tmp_path / "code")
    assert (tmp_path / "code").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "code/nets/unet.py").read_text() == "pass\n"
    with pytest.raises(InputError, match="leads out"):
        write_code(replace(found, code={"../escaped": ""}), tmp_path / "other")


@pytest.mark.parametrize("image", [None, "example.org/trainer:1"])
def test_the_page_promises_nothing_that_depends_on_foreign_code(image):
    training = Training.model_validate({"differentialPrivacy": {"targetEpsilon": 1}})
    rules = policy(privacy={"minCases": 5})
    own = review(subject(plan_for(training=training), rules))
    model = {} if image else {"model": script()}
    foreign = review(subject(plan_for(training=training, **model), rules, image=image))
    promises = ("noise that protects each patient", "5 or more patients", "do not leave.", "Patients everyone in")
    doubts = ("can reveal that a patient took part", "your gateway cannot check that")
    for found, present, absent in ((own, promises, doubts), (foreign, doubts, promises)):
        shown = " ".join(as_text(found).split())
        assert [text for text in (*present, *absent) if text in shown] == list(present)
        assert found.stays in as_html([found])


def test_a_job_is_compared_with_the_closest_approved_one():
    close = plan_for(model=script(), seed=1)
    plan = plan_for(model=script(**{"train.py": "import os\n"}))
    found = review(subject(plan, approved_before=(site_job(), site_job(close))))
    assert dict(found.facts)["Differences"].endswith(
        "May protect less: the code file train.py has changed; seed: was 1, is 0"
    )


def test_a_file_is_reviewed_without_running_its_code(tmp_path, command):
    spec = {
        "study": {"title": "Liver lesions", "contact": "the study office"},
        "model": {"script": {"configMap": "code"}},
        "data": {"dataset": "liver"},
        "sites": {"names": ["north", "south"]},
        "rounds": {"count": 5},
    }
    code = f"import pathlib\npathlib.Path('{tmp_path}/started').touch()\n"
    documents = [
        {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "liver"}, "spec": spec},
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code"}, "data": {"train.py": code}},
    ]
    (tmp_path / "job.yaml").write_text(yaml.safe_dump_all(documents))
    shown = " ".join(command("review", tmp_path / "job.yaml", "--html", tmp_path / "job.html").out.split())
    for text in ("Liver lesions", "policy is not known", "at most one model's size", "lacks: purpose, ethics"):
        assert text in shown
    assert "pathlib.Path(" in (tmp_path / "job.html").read_text()
    assert not (tmp_path / "started").exists()


@pytest.mark.torch
def test_a_built_in_model_is_measured_without_the_code_in_the_reviewers_folder(tmp_path, command, monkeypatch):
    spec = {
        "model": {"network": {"name": "SegResNet"}},
        "data": {"dataset": "liver"},
        "sites": {"names": ["north"]},
        "rounds": {"count": 5},
    }
    job = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "liver"}, "spec": spec}
    (tmp_path / "job.yaml").write_text(yaml.safe_dump(job))
    (tmp_path / "numpy.py").write_text("raise SystemExit(1)")
    monkeypatch.chdir(tmp_path)
    assert " MB sent " in " ".join(command("review", "job.yaml").out.split())


def test_an_export_has_the_decisions_and_counts_a_repeated_update_once(tmp_path, command):
    with AuditLog(tmp_path / "log", {"site": "north"}) as log:
        log.append("approved", JOB | {"by": "ann", "study": {"title": MARKUP}})
        for number in (1, 1, 2):
            log.append("update", JOB | {"round": number, "digest": "a", "nbytes": 100, "metrics": {"dice": [1, 2]}})
        log.append("withdrawn", JOB | {"by": "bob", "reason": MARKUP})
        log.append("statistics", {"dataset": "liver", "shared": {"cases": 20}})
    command("audit", "export", "--from", tmp_path / "log", "--out", tmp_path / "out")

    def table(name):
        return list(csv.DictReader((tmp_path / "out" / name).read_text("utf-8-sig").splitlines()))

    totals = [
        sum(int(row[name]) for row in table("releases.csv")) for name in ("updates", "update_bytes", "statistics")
    ]
    assert totals == [2, 200, 1]
    assert [row["event"][:33] for row in table("events.csv")][::2] == [
        "Approved by ann.",
        "The approval was withdrawn by bob",
    ]
    assert not tags_of((tmp_path / "out/summary.html").read_text()) & {"script", "img"}
    command("audit", "verify", tmp_path / "out")


def test_an_export_notices_a_log_that_was_cut_or_changed(tmp_path, command):
    with AuditLog(tmp_path / "log") as log:
        log.append("approved", JOB | {"by": "ann"})
        log.append("declined", JOB | {"by": "bob"})
    export = ("audit", "export", "--from", tmp_path / "log", "--out")
    command(*export, tmp_path / "out")
    path = max((tmp_path / "log").glob("*.jsonl"))
    whole = path.read_text()

    path.write_text("".join(whole.splitlines(keepends=True)[:-1]))
    assert "cut off the end" in command(*export, tmp_path / "out", code=1).err
    assert (tmp_path / "out" / path.name).read_text() == whole

    path.write_text(whole.replace('"bob"', '"eve"'))
    command(*export, tmp_path / "new", code=1)
    page = (tmp_path / "new/summary.html").read_text()
    assert ("NOT intact" in page, "eve" in page.split("<body>")[1]) == (True, False)
