"""Write the results of a finished run, and a hospital's audit log, without training."""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
from scipy.special import softmax

import fedward
from fedward.scores import CaseScores
from fedward_cli.folders.run import Folder
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_node.gateway.audit_log.audit import NO_RECORD, read_records, write_record
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.subgroups import ExactSubgroups
from fedward_node.trainer.evaluations import Evaluations
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import MOST_SUBGROUPS
from fedward_protocol.wire import federation_pb2 as pb

_ROUNDS = 10
_STARTED = datetime(2026, 1, 1, tzinfo=UTC)
_VALIDATED = ("dice", "hd95")
_TESTED = (*_VALIDATED, "surface_dice", "sensitivity", "precision", "lesion_sensitivity", "false_lesions")


@dataclass(frozen=True, slots=True)
class Size:
    """A study's numbers of cases, sites, classes or labels, and subgroups."""

    cases: int
    sites: int = 3
    classes: int = 3
    subgroups: int = 4

    @property
    def site_names(self) -> list[str]:
        return [f"site-{number:02}" for number in range(self.sites)]

    @property
    def class_names(self) -> list[str]:
        return [f"class{number}" for number in range(self.classes)]

    @property
    def columns(self) -> dict[str, list[str]]:
        """The subgroups, in as few columns as a job allows."""
        names = [f"group{number}" for number in range(self.subgroups)]
        return {
            f"column{start}": names[start : start + MOST_SUBGROUPS] for start in range(0, len(names), MOST_SUBGROUPS)
        }


def write_results(out: Path, task: str, size: Size, seed: int) -> None:
    """Write a run whose sites have validated on `size.cases` patients in each round, and tested on as many."""
    random = np.random.default_rng(seed)
    plan = _plan(task, size, seed)
    folder = Folder(out)
    folder.make()
    folder.plan.write_bytes(plan.canonical())
    models = [pb.ModelRef(round=number, digest=random.bytes(32)) for number in range(1, _ROUNDS + 1)]
    history = [pb.Observation(status=pb.JobStatus(state="Completed", best=models[-1]))]

    def evaluate(site: str, model: pb.ModelRef, *, is_test: bool) -> pb.Evaluation:
        scores = _scores(task, size, site, random, is_test=is_test)
        result: Any = SimpleNamespace(metrics=dict(fedward.Scores(scores)), evaluate_s=1.0, scores=scores)
        return Evaluations(folder.trainer(site), plan).summarise(model, result, is_test=is_test)

    for model in models:
        for site in plan.sites:
            validation = evaluate(site, model, is_test=False)
            report = {"metrics": dict(validation.metrics), "summaries": validation.summaries}
            part = pb.SiteRound(round=model.round, site=site, evaluated_round=model.round, report=report)
            history.append(pb.Observation(site_round=part))
        history.append(pb.Observation(round_closed=pb.RoundClosed(round=model.round, sites=plan.sites)))
    for site in plan.sites:
        test = evaluate(site, models[-1], is_test=True)
        limits = EvaluationLimits(subgroups=tuple(size.columns))
        allowance = Allowance.of(plan, site, min_cases=1, required_filters=(), limits=limits, exports=())
        ExactSubgroups(folder.trainer(site)).add(test, test.summaries.cases, allowance, plan)
        test.summaries.ClearField("cases")
        history.append(pb.Observation(site_test=pb.SiteTest(site=site, evaluation=test)))
    write_ended_job(folder, 1, _STARTED, Ending("Completed", _STARTED), history, None)
    # Runs are paired only on the same folders of data.
    data = {site: str(out.with_name(site)) for site in plan.sites}
    folder.attempt.write_text(json.dumps({"attempt": 1, "data": data}))


def _plan(task: str, size: Size, seed: int) -> Plan:
    if task == "segmentation":
        model = {"network": {"name": "DynUNet"}}
        labels: dict[str, Any] = {"regions": {name: [name] for name in size.class_names}}
    else:
        model = {"task": task, "network": {"name": "MobileNetV3"}}
        labels = {"targets": [{"name": "diagnosis", "classes": size.class_names}]}
    return Plan.model_validate(
        {
            "job": {"name": "bench", "namespace": "bench", "uid": f"0123456789-{seed}"},
            "federation": "bench",
            "sites": size.site_names,
            "rounds": {"count": _ROUNDS, "quorum": 1, "deadlineS": 1, "graceS": 0},
            "model": model,
            "data": {"dataset": "site", "modalities": ["image"], "testFraction": 0.2, **labels},
            "evaluation": {"metric": "dice" if task == "segmentation" else "auc", "subgroups": size.columns},
            "sendsCountsAndSizes": True,
        }
    )


def _scores(task: str, size: Size, site: str, random: np.random.Generator, *, is_test: bool) -> CaseScores:
    count = size.cases // size.sites
    cases = [f"{site}-{is_test}-{number}" for number in range(count)]
    truth = np.random.default_rng(list(site.encode()))  # the same in every run
    if task == "segmentation":
        endings = ["", *(f"_{name}" for name in size.class_names)]
        metrics = [metric + ending for metric in (_TESTED if is_test else _VALIDATED) for ending in endings]
        single = fedward.per_case(
            {name: random.beta(8, 2, count) for name in metrics}, cases=cases, patients=cases
        ).single
        drawn = {name: (truth.random(count) < 0.8).tolist() for name in size.class_names}
        single = replace(
            single, drawn=drawn, sizes={name: (random.random(count) + drawn[name]).tolist() for name in drawn}
        )
    else:
        labels = truth.integers(0, size.classes, count)
        logits = random.normal(size=(count, size.classes)) + 2 * np.eye(size.classes)[labels]
        single = fedward.classification(
            softmax(logits, axis=1), labels, cases=cases, patients=cases, classes=size.class_names
        ).single
    groups = {column: truth.choice(names, count).tolist() for column, names in size.columns.items()}
    return replace(single, subgroups=groups if is_test else None)


def write_audit_log(out: Path, source: Path, jobs: int) -> None:
    """Write a log that repeats the one job of the log `source`, once a day."""
    genesis, *records = read_records(source)
    out.mkdir(parents=True)
    previous = NO_RECORD
    number = 0
    for job in range(jobs):
        day = _STARTED + timedelta(days=job)
        lines = []
        for record in records if job else [genesis, *records]:
            facts = record["facts"]
            if "job_uid" in facts:
                facts = facts | {"job_uid": f"job-{job}"}
            lines.append(write_record(number, day, record["event"], facts, previous))
            previous = hashlib.sha256(lines[-1]).hexdigest()
            number += 1
        (out / f"{day.date()}.jsonl").write_bytes(b"".join(lines))
