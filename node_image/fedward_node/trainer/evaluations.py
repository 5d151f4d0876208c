"""Keep the scores of single cases, and reduce them to the sums that may leave."""

from __future__ import annotations

import gzip
import logging
import math
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Mapping
from pathlib import Path

import numpy as np

from fedward.scores import CaseScores
from fedward_node.trainer.case_table import case_table
from fedward_node.trainer.decisions import decided
from fedward_node.trainer.group_sizes import described_patients, group_sizes
from fedward_node.trainer.held_out_labels import revised
from fedward_node.trainer.migrations import add_group_sizes, lacks_group_sizes
from fedward_node.trainer.program import Result
from fedward_node.trainer.subgroups import add_subgroups
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.label_check.findings import CaseFinding, Findings, findings_path, read_findings
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import ACCURACY, AUC, metric_name
from fedward_protocol.privacy.score_noise import noisy_metrics
from fedward_protocol.scores.clinical import FALSE_LESIONS, LESION_DEFINITION
from fedward_protocol.scores.estimates.means import Moments, difference_of_means, summarise
from fedward_protocol.scores.estimates.mistakes import with_mistakes
from fedward_protocol.scores.estimates.roc import auc_difference
from fedward_protocol.scores.marked_sizes import summarise_sizes
from fedward_protocol.scores.presence import gains_by_presence, summarise_by_presence
from fedward_protocol.scores.sized_regions import sized_regions
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

TABLE = "cases.csv"
"""The file name of the table of single cases, in the trainer's state folder."""

_log = logging.getLogger(__name__)


class Evaluations:
    """Stores the per-case scores of every model that the site evaluates, since any may become the final model."""

    def __init__(self, state: Path, plan: Plan) -> None:
        self._plan = plan
        self._table = state / TABLE
        self._findings = findings_path(state)
        # By job, not by plan: a run with added rounds may select a model of the earlier ones.
        self._scores = state / "scores" / metric_name(plan.job.uid)
        self._tests = state / plan.digest().hex()[:16] / "tests"

    def summarise(
        self,
        model: pb.ModelRef,
        result: Result,
        *,
        is_test: bool = False,
        thresholds: Mapping[str, float] | None = None,
        is_sample: bool = False,
    ) -> pb.Evaluation:
        """Store the per-case scores of a model, and return the summary of them to send to the gateway.

        `thresholds` are the probabilities from which a classifier's classes count as predicted, or a segmentation's
        smallest sizes. The per-case scores of a sample are not stored, because the final model is validated again on
        all patients.
        """
        evaluation = pb.Evaluation(
            round=model.round,
            model_digest=model.digest,
            metrics={name: pb.MeanMetric(sum=total, count=count) for name, (total, count) in result.metrics.items()},
            evaluate_seconds=result.evaluate_s,
            test=is_test,
            sample=is_sample,
        )
        if result.scores is not None:
            scores = decided(result.scores, self._plan, thresholds or {})
            _count_accuracy(evaluation, scores)
            if not is_sample:
                path = self._path(model.digest, "test" if is_test else "validation")
                write_file(path, gzip.compress(scores.to_json().encode(), compresslevel=1))
            if self._plan.evaluation.noise:
                cases = single_cases(scores, noisy_metrics(self._plan, is_test=is_test))
                evaluation.summaries.CopyFrom(pb.Summaries(cases=cases))
            else:
                moments = _moments(
                    scores.values, result.metrics, lambda name: summarise(scores.values[name], scores.patients)
                )
                targets = self._plan.data.targets
                histograms = with_mistakes(scores.histograms(), scores.predictions(), scores.patients, targets)
                drawn = scores.drawn or {}
                presence = summarise_by_presence(scores.values, drawn, scores.patients, scores.predicted)
                smallest = self._smallest_sizes(thresholds or {})
                wanted = sized_regions(self._plan)
                sizes = summarise_sizes(
                    scores.sizes or {}, drawn, scores.patients, smallest, scores.union_sizes, wanted
                )
                summaries = Summaries(moments, histograms, presence=presence, marked_sizes=sizes)
                evaluation.summaries.CopyFrom(summaries.message())
                evaluation.summaries.MergeFrom(pb.Summaries(group_sizes=group_sizes(scores)))
                if scores.drawn and FALSE_LESIONS in scores.values:
                    evaluation.summaries.lesion_definition = LESION_DEFINITION
                evaluation.summaries.unsuitable_scans.update(_patients_by_note(scores))
            if is_test:
                add_subgroups(evaluation, scores, self._plan)
        # It is repeated with each evaluation, because the hub drops an update that comes late.
        if findings := read_findings(self._findings, self._plan):
            evaluation.summaries.label_check.CopyFrom(findings.evidence.message())
        return evaluation

    def scores(self, model_digest: bytes, split: str) -> CaseScores | None:
        """Return a model's case scores in the split "validation" or "test", if the program reported any."""
        path = self._path(model_digest, split)
        return CaseScores.from_json(gzip.decompress(path.read_bytes())) if path.exists() else None

    def test(self, model_digest: bytes) -> pb.Evaluation | None:
        """Return the stored evaluation of a model on the test cases, or None if the model was not tested yet."""
        path = self._tests / f"{model_digest.hex()}.pb"
        if not path.exists():
            return None
        test = pb.Evaluation.FromString(path.read_bytes())
        if lacks_group_sizes(test.summaries) and (scores := self.scores(model_digest, "test")):
            add_group_sizes(test.summaries, scores)
        return test

    def store_test(self, evaluation: pb.Evaluation) -> None:
        """Store a model's evaluation on the test cases, so that the test is not run again."""
        write_file(self._tests / f"{evaluation.model_digest.hex()}.pb", evaluation.SerializeToString())

    def at_thresholds(self, validation: pb.Evaluation | None, thresholds: Mapping[str, float]) -> pb.Evaluation | None:
        """Return the validation metrics with a classifier's accuracy recomputed at the final decision thresholds.

        The result is not sent to the hub.
        """
        scores = self.scores(validation.model_digest, "validation") if validation is not None else None
        if validation is None or scores is None:
            return validation
        recounted = pb.Evaluation(metrics=validation.metrics)
        _count_accuracy(recounted, decided(scores, self._plan, thresholds))
        return recounted

    def write_table(
        self, model_digest: bytes, thresholds: Mapping[str, float] | None = None, *, is_fitted: bool = True
    ) -> Path | None:
        """Write the table with a row for each case, with the final model's scores and the label check's findings.

        The stored findings about held-out cases are first revised by those scores, if the model `is_fitted` to this
        site. Another model would contradict sound labels.
        Return its path. If there are neither scores nor findings, delete any earlier table and return None.
        """
        thresholds = thresholds or {}
        found = {split: self.scores(model_digest, split) for split in ("validation", "test")}
        splits = {split: decided(each, self._plan, thresholds) for split, each in found.items() if each and each.cases}
        findings = read_findings(self._findings, self._plan)
        if not splits and findings is None:
            self._table.unlink(missing_ok=True)
            return None
        if findings is not None and splits and is_fitted:
            of_scans = {split: each.of_scans for split, each in splits.items()}
            findings = revised(findings, of_scans, self._plan)
            write_file(self._findings, findings.model_dump_json(by_alias=True))
        checked = _dated(findings) if findings else ()
        write_file(self._table, case_table(splits, self._plan.evaluation, checked, self._smallest_sizes(thresholds)))
        return self._table

    def _smallest_sizes(self, chosen: Mapping[str, float]) -> dict[str, float]:
        return {**chosen, **(self._plan.data.smallest_sizes or {})}

    def _path(self, model_digest: bytes, split: str) -> Path:
        return self._scores / f"{model_digest.hex()}.{split}.json.gz"


def _patients_by_note(scores: CaseScores) -> dict[str, int]:
    """Return how many patients have a scan that may not suit the model, by cause."""
    patients = defaultdict(set)
    for patient, notes in zip(scores.patients, scores.notes or (), strict=False):
        for cause, _ in notes:
            patients[cause].add(patient)
    return {cause: len(affected) for cause, affected in patients.items()}


def _dated(findings: Findings) -> list[CaseFinding]:
    """Name the check's model in each note, because the scores beside it are those of the final model."""
    if findings.is_revised:  # the final model has judged the cases that have scores
        return list(findings.cases)
    source = f"Checked with the model of round {findings.round}"
    return [each.model_copy(update={"note": each.note and f"{source}: {each.note}"}) for each in findings.cases]


def _count_accuracy(evaluation: pb.Evaluation, scores: CaseScores) -> None:
    if scores.decisions is not None:
        correct = [each for each in scores.values[ACCURACY] if not math.isnan(each)]
        evaluation.metrics[ACCURACY].CopyFrom(pb.MeanMetric(sum=sum(correct), count=len(correct)))


def single_cases(scores: CaseScores, metrics: Container[str]) -> pb.SingleCases:
    """Return the case scores without names, from which the gateway computes noisy scores."""
    numbers = {patient: number for number, patient in enumerate(dict.fromkeys(scores.patients))}
    cases = pb.SingleCases(patients=[numbers[patient] for patient in scores.patients])
    for name, values in scores.values.items():
        if metric_name(name) in metrics:
            cases.metrics[metric_name(name)].values.extend(values)
    for name, known in scores.predictions().items():
        for columns, values_of_known in ((cases.probabilities, known.scores), (cases.labels, known.is_positive)):
            column = np.full(len(scores.cases), np.nan)
            column[known.patients] = values_of_known
            columns[name].values.extend(column.tolist())
    return cases


def gain_summaries(federated: CaseScores, alone: CaseScores, metrics: Container[str], min_cases: int) -> pb.Summaries:
    """Return all gains of a test. Those of fewer than `min_cases` patients stand apart, and leave only in a sum."""
    large = gains(federated, alone, metrics, min_cases)
    small = {name: each for name, each in gains(federated, alone, metrics).items() if name not in large}
    summaries = Summaries(gains=large, presence=presence_gains(federated, alone)).message()
    summaries.small_gains.MergeFrom(Summaries(gains=small).message().gains)
    return summaries


def gains(federated: CaseScores, alone: CaseScores, metrics: Container[str], min_cases: int = 0) -> dict[str, Moments]:
    """Return the moments of each metric's score with `federated` minus that with `alone`; cases are matched by name."""
    positions = {case: position for position, case in enumerate(alone.cases)}
    if positions.keys() != set(federated.cases):
        _log.warning("the model trained alone was tested on other cases; give the cases the same names at each start")
        return {}
    order = [positions[case] for case in federated.cases]

    def gain(name: str) -> Moments:
        of_alone = [alone.values[name][position] for position in order]
        in_both = summarise(np.add(federated.values[name], of_alone), federated.patients).patients
        # The gateway sees only the federated model's counts, and a gain gives away the other model's mean.
        sizes = (in_both, described_patients(federated, name), described_patients(alone, name))
        if not in_both or any(is_small_group(size, min_cases) for size in sizes):
            return Moments()
        return difference_of_means(federated.values[name], of_alone, federated.patients)

    names = federated.values.keys() & alone.values.keys()
    if any(threshold is not None for threshold in (federated.thresholds or {}).values()):
        # The model trained alone has no threshold, so the difference would compare two decision rules.
        names.discard(ACCURACY)
    found = _moments(sorted(names), metrics, gain)
    if AUC in metrics and federated.probabilities and federated.labels and alone.probabilities:
        paired = [alone.probabilities[position] for position in order]
        if difference := auc_difference(federated.probabilities, paired, federated.labels, federated.patients):
            found[AUC] = difference
    return found


def presence_gains(federated: CaseScores, alone: CaseScores) -> dict[str, Moments]:
    """Return the gains of a segmentation in the Dice of the drawn regions and in the false-positive rate."""
    positions = {case: position for position, case in enumerate(alone.cases)}
    if not federated.drawn or positions.keys() != set(federated.cases):
        return {}
    paired = {name: [values[positions[case]] for case in federated.cases] for name, values in alone.values.items()}
    return gains_by_presence(federated.values, paired, federated.drawn, federated.patients)


def _moments(names: Iterable[str], metrics: Container[str], compute: Callable[[str], Moments]) -> dict[str, Moments]:
    found = {}
    for name in names:
        try:
            moments = compute(name)
            moments.check()
        except (ValueError, OverflowError):
            _log.warning("the metric %s gets no interval, because its values are too large", name)
            continue
        if moments.patients and metric_name(name) in metrics:
            found[metric_name(name)] = moments
    return found
