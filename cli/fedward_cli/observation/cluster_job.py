"""Write the results of a FederatedJob from its status, for `fedward report` and for the MLflow tracker alike."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.observation.outcome import Ending, write_ended_job
from fedward_cli.records import WARNINGS, Problem, Warnings, write_record
from fedward_operator import conditions, reasons
from fedward_operator.api.statuses import EndedJobDict
from fedward_operator.hub import cautions
from fedward_protocol.datasets.inspection import Problem as CaseProblem
from fedward_protocol.findings import SENTENCES, Finding
from fedward_protocol.manual import manual_command
from fedward_protocol.reasons import Reason, describe
from fedward_protocol.wire import federation_pb2 as pb

_REMEDY = (
    f"Look it up with `{manual_command('docs/reference/troubleshooting.md')}`. "
    "At the hospital, fedward data check shows the details."
)
_SENTENCES = {
    **SENTENCES,
    **{reason.value: describe(reason) for reason in Reason},
    CaseProblem.FOLDER_UNREADABLE.value: "a folder cannot be read",
}


def write_cluster_job(
    folder: Folder, status: EndedJobDict, history: Iterable[pb.Observation], model: Path | None
) -> Path:
    """Fill a folder that has the plan of an ended job like that of a local run, and return its report.

    Args:
        history: The aggregator's messages, the status first.
        model: The final model, if there is one.
    """
    current = status.get("conditions") or ()
    inspected = conditions.find(current, "DatasetsValid") or {}
    if records := status.get("dataWarnings"):
        warnings = (_warning(each["code"], each["sites"], each.get("count")) for each in records)
        write_record(folder.out / WARNINGS, Warnings(warnings=tuple(warnings)))
    elif inspected.get("reason") == reasons.WARNINGS_FOUND:
        message = f"the hospitals' data had warnings: {inspected.get('message', '')}"
        summary = Finding(code=reasons.WARNINGS_FOUND, sites=(), message=message, remedy=_REMEDY)
        write_record(folder.out / WARNINGS, Warnings(warnings=(summary,)))
    doubts = conditions.find(current, cautions.CONDITION)
    failure = Problem(reason=status.get("reason") or "Unknown", detail=status.get("message") or "")
    ending = Ending(
        state=status["state"],
        finished_at=conditions.read_time(status.get("completionTime")),
        failure=failure if status["state"] == "Failed" else None,
        problems=(Problem(reason=reasons.SETTINGS_DOUBTFUL, detail=doubts.get("message", "")),) if doubts else (),
    )
    started_at = conditions.read_time(status.get("startTime"))
    attempt = int(status.get("attempt") or 1)
    lists_classes = all(choice["field"] != "data.targets" for choice in status.get("choices", ()))
    return write_ended_job(folder, attempt, started_at, ending, history, model, status.get("image"), lists_classes)


def _warning(code: str, sites: Iterable[str], count: int | None = None) -> Finding:
    """Give a code its sentence, because the hub has no message. A site of another release can send unknown codes."""
    message = _SENTENCES.get(code, "the inspection of the data had a warning")
    if count is not None:
        message += f" (count: {count})"
    return Finding(code=code, sites=tuple(sites), message=message, remedy=_REMEDY)
