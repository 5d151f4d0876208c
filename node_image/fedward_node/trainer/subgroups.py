"""Add each test case's subgroups to a trainer's test results, so that the gateway can compute scores by subgroup.

The added data contain no names of cases or patients.
"""

from __future__ import annotations

import numpy as np

from fedward.scores import CaseScores
from fedward_protocol.plan import Plan
from fedward_protocol.scores.described import described_cases
from fedward_protocol.scores.presence import PAIRED, columns_by_presence
from fedward_protocol.scores.region_metrics import of_regions
from fedward_protocol.wire import federation_pb2 as pb


def add_subgroups(test: pb.Evaluation, scores: CaseScores, plan: Plan) -> None:
    """Add each case's subgroups to a test, and also the case scores if the job has no `evaluation.noise`."""
    wanted = plan.evaluation.subgroups
    if not (wanted and scores.subgroups and scores.cases):
        return
    added = pb.SingleCases() if plan.evaluation.noise else _exact_cases(scores, plan)
    for column in wanted.keys() & scores.subgroups.keys():
        positions: dict[str | None, int] = {value: position for position, value in enumerate(wanted[column])}
        added.subgroups[column].values.extend(positions.get(group, np.nan) for group in scores.subgroups[column])
    test.summaries.cases.MergeFrom(added)


def _exact_cases(scores: CaseScores, plan: Plan) -> pb.SingleCases:
    _, patients = np.unique(scores.patients, return_inverse=True)
    cases = pb.SingleCases(patients=patients.tolist())
    task = plan.model.built_in_task
    metrics = [task.default_metric, *of_regions(task.default_metric, plan)] if task else []
    for metric in scores.values.keys() & metrics:
        cases.metrics[metric].values.extend(scores.values[metric])
        is_described = described_cases(metric, scores.values[metric], scores.drawn)
        cases.described[metric].values.extend(is_described.astype(float).tolist())
    by_presence = columns_by_presence(scores.values, scores.drawn or {})
    for metric in by_presence.keys() & PAIRED:
        cases.metrics[metric].values.extend(by_presence[metric])
    for name, known in scores.predictions().items():
        _, ranks = np.unique(known.scores, return_inverse=True)
        parts = ((cases.labels, known.is_positive), (cases.decisions, known.is_predicted), (cases.ranks, ranks))
        for columns, values_of_known in parts:
            column = np.full(len(scores.cases), np.nan)
            column[known.patients] = values_of_known
            columns[name].values.extend(column.tolist())
    return cases
