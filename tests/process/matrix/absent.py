"""Jobs from which one hospital is absent, and what each command then says. The aggregator decides; nobody trains."""

import json
import shutil
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

import pytest
from tests.unit.cli.recorded_runs import recorded_run, scan_of, write_scans
from tests.unit.cli.report.shown_findings import assert_same_findings, shown
from tests.unit.cli.runs import result as made_up_result
from tests.unit.server.aggregator_bench import update_arrived
from tests.unit.server.journaled_runs import Run, dice

from fedward_cli import runs as opened
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.local.evaluation import evaluation_job
from fedward_cli.local.overlap import overlap_with_ancestors
from fedward_cli.models.summary import describe
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.observation.progress import of_status
from fedward_cli.records import RESULT, Network, read_result
from fedward_cli.report import write_report
from fedward_cli.report.content import Report
from fedward_cli.report.findings import findings_of
from fedward_cli.terminal.summary import problems, scores
from fedward_protocol.files import write_file
from fedward_protocol.kept_models import MODEL, PLAN, KeptFile, Receipt
from fedward_protocol.label_check.evidence import Estimate, Evidence
from fedward_protocol.label_check.verdicts import WARNINGS
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.connections import Connections
from fedward_server.messages import History, instruction_for, job_status
from fedward_server.state import Phase

ABSENT = "south"
CASES = {"east": 100, "north": 200, ABSENT: 400}
ROUNDS = 12


@dataclass(frozen=True)
class Absence:
    """The rounds in which the hospital trains, and whether the final model should have it."""

    rounds: range
    is_fitted: bool
    returns_at_the_end: bool = False


ABSENCES = {
    "never comes": Absence(range(0), is_fitted=False),
    "leaves early": Absence(range(1, 4), is_fitted=False),
    "leaves early, but tests": Absence(range(1, 4), is_fitted=False, returns_at_the_end=True),
    "leaves late": Absence(range(1, 11), is_fitted=True),
    "misses the last round": Absence(range(1, ROUNDS), is_fitted=True, returns_at_the_end=True),
}


@dataclass(frozen=True)
class Job:
    absence: Absence
    folder: Folder
    data: dict
    simulated: Run

    @property
    def status(self):
        return job_status(self.simulated.state, Connections(tuple(CASES), 0), self.simulated.now)


def finished_job(out, absence):
    """Return a job whose early model disagrees with the sound labels of the absent hospital."""
    data = {
        site: write_scans(out / site, {f"{site}{n}": scan_of(10 * place + n) for n in range(3)})
        for place, site in enumerate(CASES)
    }
    folder = recorded_run(out / "run", data, data={"test_fraction": 0.2})
    plan = folder.read_plan()
    rounds = plan.rounds.model_copy(update={"count": ROUNDS, "quorum": 2})
    evaluation = plan.evaluation.model_copy(update={"metric": "dice", "every": 3})
    plan = plan.model_copy(update={"rounds": rounds, "evaluation": evaluation})
    write_file(folder.plan, plan.canonical())
    job = Job(absence, folder, data, _simulate(plan, absence))

    history = History()
    observations = [each for event in job.simulated.history for each in history.add(event)]
    sites_and_folders = folder.attempt.read_bytes()
    ending = Ending("Completed", datetime.now(UTC))
    write_ended_job(folder, 1, None, ending, [pb.Observation(status=job.status), *observations], None)
    write_file(folder.attempt, sites_and_folders)
    write_file(folder.model, b"")
    return job


def _simulate(plan, absence):
    run = Run(plan)
    for _ in range(3 * ROUNDS):
        is_training = run.state.phase is not Phase.EVALUATING
        is_present = max(1, run.state.round) in absence.rounds if is_training else absence.returns_at_the_end
        run.away = {} if is_present else {ABSENT: 0.0}
        for site in CASES.keys() - run.away.keys():
            _answer(run, site)
        run.perform("pass", plan.rounds.deadline_s + 1)
        if run.state.is_over:
            return run
    raise AssertionError("the job has not ended")


def _answer(run, site):
    state, told = run.state, instruction_for(run.state, site)
    if state.sites[site].cases is None:
        cases = events.Cases(training=CASES[site], validation=2, skipped=0)
        run.record(events.SiteJoined(at=run.now, site=site, cases=cases, software="test"))
    model = told.train.model if told.HasField("train") else told.evaluate.model
    metrics = dice(0.5 + model.round / 100)
    if told.HasField("train"):
        # The absent hospital misses the later check, which would have cleared it.
        is_early = site == ABSENT or model.round < ROUNDS // 2
        checked = Evidence(is_complete=not is_early, agreement=Estimate(0.2 if site == ABSENT else 0.8, 0.02))
        scores = metrics if told.train.evaluate else {}
        update = update_arrived(site, scores, at=run.now, round=state.round, samples=CASES[site])
        summaries = pb.Summaries(label_check=checked.message()).SerializeToString()
        report = update.report.model_copy(update={"summaries": summaries})
        run.record(update.model_copy(update={"report": report}))
    elif told.evaluate.test:
        test = pb.Evaluation(round=model.round, model_digest=model.digest, metrics={"dice": {"sum": 1.4, "count": 2}})
        run.record(events.SiteTested(at=run.now, site=site, round=state.round, evaluation=test.SerializeToString()))
    elif told.HasField("evaluate"):
        facts = {"at": run.now, "site": site, "round": state.round, "model_round": model.round}
        run.record(events.SiteEvaluated(metrics=metrics, seconds=1, **facts))


def _warnings(findings):
    """Return the codes of the warnings about the absent hospital."""
    about = (each for each in findings if ABSENT in each.sites or ABSENT in each.message)
    return [each.code for each in about if each.severity == "warning"]


def warns_once_everywhere(job, _):
    out = job.folder.out
    codes = _warnings(assert_same_findings("\n".join(problems(Report.of(opened.Run.open(out)))), out))
    if job.absence.is_fitted:
        assert "RoundClosed" in codes
        assert not {"ModelNotFitted", *WARNINGS} & set(codes)
    else:
        assert codes == ["ModelNotFitted"]


def counts_the_models_cases_in_the_summary(job, _):
    text = "\n".join(scores(Report.of(opened.Run.open(job.folder.out))))
    assert "200 cases" in text
    is_listed = job.absence.is_fitted and job.absence.returns_at_the_end
    assert ("400 cases" in text) == is_listed


def keeps_every_validation_of_the_model(job, _):
    result = read_result(job.folder.out)
    validated = {score.site for score in result.scores if score.split == "validation"} - {""}
    assert validated == set(job.simulated.state.best_sites.scored) >= {"east", "north"}


def counts_the_models_cases_in_the_report(job, _):
    for page in ("report.html", "model-card.md"):
        text = (job.folder.out / page).read_text("utf-8")
        assert ("300 cases" in text, "700 cases" in text) == (not job.absence.is_fitted, job.absence.is_fitted)
    assert ("2 of 3 hospitals trained" in (job.folder.out / "report.html").read_text("utf-8")) != job.absence.is_fitted


def says_whom_the_model_has_seen(job, _):
    card = (job.folder.out / "model-card.md").read_text("utf-8")
    assert ("includes no update" in card) == (not job.absence.rounds)
    assert ("can still reveal" in card) == (bool(job.absence.rounds) and not job.absence.is_fitted)


def describes_a_run_of_an_earlier_release(job, out):
    """Such a run has no record of its model's sites, and can blame the absent hospital."""
    for name in ("metrics.jsonl", "rounds.jsonl"):
        write_file(out / name, (job.folder.out / name).read_bytes())
    stored = json.loads((job.folder.out / RESULT).read_text())
    sites = stored["model"].pop("sites")
    stored["sites"][-1]["labelCheck"] = {"reason": "DisagreementUnexplained", "detail": "Review the labels."}
    write_file(out / RESULT, json.dumps(stored))
    write_report(out)

    result = read_result(out)
    assert (list(result.model.sites.trained), result.model.sites.missing) == (sites["trained"], sites["missing"])
    assert ("DisagreementUnexplained" in _warnings(findings_of(opened.Run(out, result)))) == job.absence.is_fitted


def does_not_blame_the_labels(job, _):
    progress = of_status(job.simulated.plan, job.status)
    assert not {site.label_code for site in progress.sites} & set(WARNINGS)


def takes_the_hospital_as_external_only_if_it_never_trained(job, out):
    moved = shutil.copytree(job.data[ABSENT], out / "moved")
    evaluation = partial(evaluation_job, job.folder.out, [f"{ABSENT}={moved}"])
    if job.absence.rounds:
        with pytest.raises(InputError, match=f"trained on patients of {ABSENT}"):
            evaluation()
    else:
        assert evaluation().job.spec.evaluation.external_sites == (ABSENT,)


def recognises_its_patients_later(job, out):
    later = _later_run(job, out)
    assert bool(overlap_with_ancestors(later, later.read_plan()).seen) == bool(job.absence.rounds)


def names_it_in_a_later_card(job, out):
    later = _later_run(job, out)
    shown(later.out, made_up_result(network=Network(has_initial_weights=True, ancestors=later.read_plan().ancestors)))
    card = (later.out / "model-card.md").read_text("utf-8")
    assert f"at east, north, {ABSENT}" in card
    assert (f"not fitted to {ABSENT}" in card) != job.absence.is_fitted


def _later_run(job, out):
    """Return a run that tests the job's model on the absent hospital's scans under other names."""
    west = write_scans(out / "west", {f"west{n}": scan_of(20 + n) for n in range(3)})
    return recorded_run(out / "later", {"west": west}, parent=job.folder, external=["west"])


def warns_the_hospital(job, out):
    plan, finish = job.simulated.plan, instruction_for(job.simulated.state, ABSENT).finish
    write_file(out / PLAN, plan.canonical())
    model = KeptFile(sha256=finish.model.digest.hex(), nbytes=1, round=finish.model.round)
    sites = ModelSites.read(finish.sites, plan)
    receipt = Receipt.model_construct(job=plan.job, site=ABSENT, model=model, files={MODEL: model}, sites=sites)
    receipt = receipt.model_copy(update={"needs_local": False})
    assert any("not fitted" in line for line in describe(receipt, out)) != job.absence.is_fitted
