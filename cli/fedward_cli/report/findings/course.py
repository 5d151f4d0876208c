"""The findings about the course of a job: its failure, its problems, missed rounds and an incomplete model."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.records import Problem, Result
from fedward_cli.report.data import explain
from fedward_cli.report.findings.absence import absence_findings, is_due_to_absence
from fedward_cli.report.wording import sentence
from fedward_cli.runs import Run
from fedward_protocol.findings import Code, Finding, Mark
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import Layout
from fedward_protocol.unexchanged_tensors import UnexchangedTensors

_REMEDIES: dict[str, str] = {
    Code.DATA_CHANGED: "Earlier rounds used the old data. To train only on the current data, start a new run."
}


def course_findings(run: Run) -> Iterator[Finding]:
    """Yield the findings about a run's failure, problems, missed rounds, missing weights and local layers."""
    result = run.result
    if failure := result.failure:
        when = f" in round {failure.round}" if failure.round else ""
        message = sentence(f"the job failed{when}: {explain(failure.reason, failure.detail)}")
        yield Finding(code=failure.reason, severity="error", message=message, remedy=failure.remedy)
    yield from (_of_problem(each, result) for each in result.problems if not is_due_to_absence(each, result))
    yield from absence_findings(result)
    yield from _unexchanged_findings(run)
    if run.configuration and run.configuration.lacks_weights:
        yield Finding(
            code="TrainedWithoutWeights",
            message="The pretrained weights were not available, so the model is probably worse than it could be.",
            remedy="Allow their download or set FEDWARD_PRETRAINED, and train again with a new --out folder.",
        )
    if run.has_local_tensors:
        yield Finding(
            code="ModelIncomplete",
            severity="note",
            message="Each site was scored with its own local layers (model.local), which are not in the model file.",
            remedy="Export a site's complete model with fedward models get.",
        )


def _unexchanged_findings(run: Run) -> Iterator[Finding]:
    try:
        unexchanged = UnexchangedTensors.read(Layout.read(run.files.model))
    except (OSError, RefusedError):  # the run has no final model, or was passed on without it
        return
    for warning in unexchanged.warnings():
        yield warning.changed(message=sentence(warning.message), remedy=sentence(warning.remedy))


def _of_problem(problem: Problem, result: Result) -> Finding:
    # Even with right labels, a classifier is confidently wrong about some cases.
    is_usual = problem.reason == Code.LABELS_CONTRADICTED and result.decision_rule is not None
    return problem.finding.changed(
        severity="note" if is_usual or problem.reason in Mark.NOTE.codes else "warning",
        message=sentence(problem.finding.message or explain(problem.reason, "")),
        remedy=sentence(problem.remedy) or _REMEDIES.get(problem.reason, ""),
    )
