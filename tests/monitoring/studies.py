"""Jobs under default policies. Invented scores of single patients pass the rules of the real trainer and gateway."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import numpy as np
from tests.monitoring.exporters import SITES, Hospital, Hub, Job
from tests.unit.operator.hub import factories
from tests.unit.server.aggregator_bench import update_arrived
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward.scores import CaseScores, classification
from fedward_node.gateway.limits import egress
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.evaluations import release
from fedward_node.gateway.scores.summands import Contribution
from fedward_node.trainer.evaluations import Evaluations
from fedward_node.trainer.program import Result
from fedward_protocol.scores.summed_test import layout_of_sum
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.messages import read_metrics, read_report, read_summaries

CLASSES = ["naevus", "keratosis", "carcinoma", "melanoma"]
SEGMENTATION = {"data": {"dataset": "open", "testFraction": 0.2, "regions": {"tumour": ["tumour"]}}}
CLASSIFIER = {
    "model": {"task": "classification", "network": {"name": "DINOv2", "pretrained": "facebook/dinov2-small"}},
    "data": {"dataset": "open", "testFraction": 0.2, "targets": [{"name": "diagnosis", "classes": CLASSES}]},
    "training": {"patch": [224, 224], "penalties": [0.1]},
    "evaluation": {"metric": "log_loss", "every": 20},
    "rounds": {"count": 22},
}


def segmented(dice: float, ill: int, marked: int = 0) -> CaseScores:
    """Return the scores of patients with a tumour, and of healthy ones in whom the model has `marked` one."""
    values = [dice] * ill + [0.0] * marked
    names = [f"p{number}" for number in range(len(values))]
    drawn = {"tumour": [True] * ill + [False] * marked}
    return CaseScores(names, names, {"dice": values, "dice_tumour": values}, drawn=drawn)


def classified(skill: float, *patients: int) -> CaseScores:
    """Return the scores of this many patients of each class."""
    labels = np.repeat(range(len(patients)), patients)
    logits = np.random.default_rng(patients).normal(size=(len(labels), len(CLASSES)))
    logits[range(len(labels)), labels] += skill
    probabilities = np.exp(logits) / np.exp(logits).sum(axis=1, keepdims=True)
    names = [f"p{number}" for number in range(len(labels))]
    losses = {"log_loss": -np.log(probabilities[range(len(labels)), labels])}
    return classification(probabilities, labels, cases=names, patients=names, classes=CLASSES, values=losses).single


def _by_site(*scores: CaseScores) -> dict[str, CaseScores]:
    return dict(zip(("east", "north", "south"), scores, strict=True))


_TUMOURS = _by_site(segmented(0.9, 10), segmented(0.8, 10), segmented(0.9, 10, marked=5))
_SKIN = _by_site(classified(3, 12, 10, 8, 2), classified(2, 14, 10, 8, 3), classified(0.5, 12, 12, 8, 1))
_FEW = _by_site(classified(2, 3, 1, 1, 1), classified(2, 2, 2, 1, 1), classified(2, 2, 1, 2, 1))
VALIDATIONS = {"tumours": _TUMOURS, "tumours-clear": _TUMOURS, "skin": _SKIN, "skin-clear": _SKIN, "skin-few": _FEW}
"""By job and site. No site has five melanomas. A job with "clear" in its name gets no sum of its tests."""
TESTS = VALIDATIONS | {"skin-few": _SKIN}


class Study(Job):
    """A job with secure aggregation, whose sites all have the policy of `hospital`."""

    take = SimulatedJob.take

    def __init__(self, hub: Hub, hospital: Hospital, folder: Path, name: str, **spec: object) -> None:
        super().__init__(hub, "studies", name, **{"rounds": {"count": 3}} | spec)
        assert self.plan.sums_tests, "the defaults"
        self.trainer = hospital.gateway.of(self.plan.job)
        self.trainer.score = self.plan.evaluation.metric
        self._token = hospital.admit(self.plan.job, "open").model_copy(
            update={"min_cases": hospital.policy.privacy.min_cases}
        )
        self._evaluations = Evaluations(folder / name, self.plan)

    def run_rounds(self, count: int, validations: Mapping[str, CaseScores]) -> None:
        for _ in range(count):
            for site in SITES:
                sent = pb.Evaluation()
                if self.plan.validates(self.state.round - 1):
                    sent = self._validation(site, validations[site])
                report = pb.UpdateReport(
                    metrics=sent.metrics, summaries=sent.summaries, train_loss=0.5, train_seconds=1
                )
                self.record(events.UpdateReady, site=site)
                update = update_arrived(site, at=self.now + 1, round=self.state.round)
                self.take(update.model_copy(update={"report": read_report(report)}))
            self.close()
        self.reconcile()

    def finish(
        self, validations: Mapping[str, CaseScores], tests: Mapping[str, CaseScores], *, is_summed: bool
    ) -> None:
        for site in SITES:
            sent = self._validation(site, validations[site])
            scores = {"metrics": read_metrics(sent.metrics), "summaries": read_summaries(sent.summaries)}
            self.record(events.SiteEvaluated, site=site, round=self.state.round, seconds=1, **scores)
        self.record(events.ModelSelected, missing=())
        forms = {site: self._release(scores, is_test=True) for site, scores in tests.items()}
        if is_summed:
            self.record(events.TestSumEnded, released=SITES, total=self._total(forms).SerializeToString())
        for site, (_, clear) in forms.items():
            sent = pb.Evaluation(test=True, is_summed=True) if is_summed else clear
            self.record(events.SiteTested, site=site, round=self.state.round, evaluation=sent.SerializeToString())
        self.record(events.JobCompleted, missing=())
        self.reconcile(aggregator=factories.aggregator(complete=True), pods=[])

    def _validation(self, site: str, scores: CaseScores) -> pb.Evaluation:
        _, sent = self._release(scores, is_test=False)
        if site == "north":
            self.trainer.show_evaluation(sent)
        return sent

    def _release(self, scores: CaseScores, *, is_test: bool) -> tuple[pb.Evaluation, pb.Evaluation]:
        """Return the trainer's message, and what may leave of it in the clear."""
        means = {name: (sum(values), len(values)) for name, values in scores.values.items()}
        model = pb.ModelRef(digest=bytes(32))
        given = self._evaluations.summarise(model, Result(0, means, scores=scores), is_test=is_test)
        clear = egress.evaluation(given, self._token.min_cases)
        release(given, clear, self._token, self.plan, len(scores.patients))
        return given, clear

    def _total(self, forms: Mapping[str, tuple[pb.Evaluation, pb.Evaluation]]) -> pb.TestTotal:
        """Add the sites' vectors, without the masks that would cancel."""
        allowance = Allowance.of_token(self._token, self.plan)
        parts = {
            site: Contribution(given.summaries, clear.summaries, {}, allowance, self.plan)
            for site, (given, clear) in forms.items()
        }
        aside = sum(part.aside(site, sorted(parts)) for site, part in parts.items())
        layout = layout_of_sum(self.plan)
        total = layout.decode(sum(layout.encode(part.summand(site, SITES, aside)) for site, part in parts.items()), {})
        total.members.extend(SITES)
        return total
