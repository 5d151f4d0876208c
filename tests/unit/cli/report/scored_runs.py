"""Write finished runs with given scores, and read their outputs."""

import csv

import numpy as np
from bench.scoring import histograms
from scipy.special import expit
from tests.unit.cli import runs
from tests.unit.cli.report.pages import Page
from tests.unit.cli.report.summaries import achievements
from tests.unit.protocol.job_tokens import job_token

from fedward_cli.folders.run import Folder
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.records import read_result
from fedward_cli.report.content import Report
from fedward_cli.runs import Run
from fedward_cli.terminal.summary import problems
from fedward_node.gateway.limits import egress
from fedward_node.gateway.scores import evaluations
from fedward_node.gateway.scores.noisy_scores import noisy_summary
from fedward_node.noise import Random
from fedward_protocol.classifier import given_thresholds
from fedward_protocol.plan import Plan
from fedward_protocol.scores.estimates.histograms import protect
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

MODEL = pb.ModelRef(round=1, digest=b"\1" * 32)


def released(evaluation, plan, site, min_cases):
    if plan.evaluation.noise:
        summary = noisy_summary(evaluation.summaries.cases, plan, 0.3, Random(bytes(32)), is_test=evaluation.test)
        return pb.Evaluation(model_digest=MODEL.digest, summaries=Summaries(noisy=summary).message())
    leaving = egress.evaluation(evaluation, min_cases, 64)
    evaluations.release(evaluation, leaving, job_token(site=site, min_cases=min_cases), plan)
    return leaving


def ended(out, validation, tests=None, digest=MODEL.digest, statuses=(), thresholds=None, **settings):
    """Write the folder of a job whose sites reported this, and return its result."""
    tests = tests or {}
    fields = {
        "job": {"name": "study", "namespace": "research", "uid": "00000000-0000-4000-8000-000000000000"},
        "federation": "fedward.test",
        "sites": sorted({*validation, *tests}),
        "rounds": {"count": 1, "quorum": 1, "deadlineS": 60, "graceS": 1},
        "model": {"script": {"files": {"train.py": "pass"}}},
        "data": {"dataset": "scans", "testFraction": 0.2 if tests else None},
    }
    folder = Folder(out)
    folder.make()
    plan = Plan.model_validate(fields | settings)
    folder.plan.write_bytes(plan.canonical())
    thresholds = thresholds or given_thresholds(plan.data)
    status = pb.JobStatus(state="Completed", best=MODEL, thresholds=thresholds, sites=statuses)
    history = [pb.Observation(status=status)]
    for site, report in validation.items():
        history.append(pb.Observation(site_round=pb.SiteRound(round=1, site=site, evaluated_round=1, report=report)))
    for site, report in tests.items():
        history.append(pb.Observation(site_test=pb.SiteTest(site=site, evaluation={"model_digest": digest, **report})))
    write_ended_job(folder, 1, runs.STARTED, Ending("Completed", runs.STARTED), history, None)
    return read_result(out)


def per_case(gains=None, **values):
    moments = {name: summarise(each) for name, each in values.items()}
    summaries = Summaries(moments, gains={} if gains is None else {"dice": summarise(gains)})
    metrics = {name: pb.MeanMetric(sum=each.sum, count=each.cases) for name, each in moments.items()}
    return {"metrics": metrics, "summaries": summaries.message()}


def classified(labels, scores, min_cases=1):
    released = {name: protect(each, min_cases) for name, each in histograms(scores, labels).items()}
    return {"summaries": Summaries(histograms=released).message()}


def predictions(positives, negatives, shift):
    labels = np.arange(positives + negatives) < positives
    return labels, expit(np.random.default_rng(positives).normal(size=len(labels)) + labels + shift)


def texts(out):
    """Return summary, report and model card."""
    summary = " ".join([*achievements(read_result(out), out), *problems(Report.of(Run.open(out)))])
    card = (out / "model-card.md").read_text().replace("|", " ")
    return " ".join(summary.split()), Page(out).text, " ".join(card.split())


def read_csv(path):
    return list(csv.DictReader(path.read_text("utf-8-sig").splitlines()))
