"""Warnings about rounds in which no weight changed, and about a final model that was not trained."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.records import Problem
from fedward_cli.records.rounds import ROUND_VOID
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason
from fedward_protocol.text import listed
from fedward_protocol.wire import federation_pb2 as pb

REASON = "ModelUnchanged"
_LEFT_BEHIND = "ModuleLeftBehind"
_SHARED = "FilesShared"
_REPEATED = "WeightsRepeated"
_SHOWN_ROUNDS = 5
_NAN_REMEDY = (
    "an AUC is NaN at each site that lacks a class, so submit fedward.classification(), which pools all sites' cases; "
    "with Lightning or Transformers, return it from evaluate="
)


def of_federation(closed: Mapping[int, pb.RoundClosed]) -> Iterator[Problem]:
    """Yield warnings about the `closed` rounds that left the global model unchanged."""
    void = _void_rounds(closed)
    if void:
        message = f"{_name_rounds(void)} did not change the model, because secure aggregation had too few sound updates"
        remedy = "check the sites whose updates were refused"
        problem = Problem.of(Finding(code=ROUND_VOID, message=message, remedy=remedy), round=void[0])
        yield problem.model_copy(update={"count": len(void)})
    if rounds := sorted(number for number, each in closed.items() if each.is_unchanged and number not in void):
        remedy = "check that the program trains whenever task.trains is true, and that no filter removes everything"
        yield _problem(rounds, remedy, None)


def of_delivery(
    status: pb.JobStatus, metric: str, *, is_exact_head: bool = False, advice: str = ""
) -> Iterator[Problem]:
    """Yield a warning if no round improved `metric`, so that the final model has its initial weights.

    `is_exact_head` selects the remedy for a linear head that is fitted with L-BFGS. `advice` is what the task itself
    suggests for this job, and comes first.
    """
    if status.state == "Completed" and status.HasField("best") and status.best.round == 0 < status.latest.round:
        remedy = "check evaluation.direction and the learning rate, or add rounds"
        if is_exact_head:
            remedy = (
                "check the labels and any filters, try larger training.penalties, crop the images to the finding, "
                "or fine-tune (--effort full)"
            )
        if advice:
            remedy = f"{advice}; otherwise {remedy}"
        detail = f"no round improved {metric}, so the final model still has its initial weights"
        yield Problem.of(Finding(code=REASON, message=detail, remedy=remedy))


def likely_cause(plan: Plan) -> str:
    """Return the setting that can explain why no round has improved the model; empty if the plan has none."""
    if plan.privacy.filters:
        return "compare with a run without privacy.filters"
    if plan.model.initial:
        return "keep model.initial if its scores are good enough"
    return ""


def of_sites(folder: Folder, sites: Iterable[str], closed: Mapping[int, pb.RoundClosed]) -> Iterator[Problem]:
    """Yield warnings about the sites' training programs, from the marker files in their state folders.

    A program may have changed no weight, repeated its weights, ignored a setting, imported modules that the job lacks,
    or changed files that all local sites share.
    """
    # The tracker's image lacks these modules.
    from fedward import exchange
    from fedward.frameworks.notes import read_notes
    from fedward.submissions import REPEATED_REMEDY, Submissions

    changed = sorted(number for number, each in closed.items() if not each.is_unchanged)
    # The round after a void one starts from the same model, so a sound program can arrive at the same weights.
    retried = {number + 1 for number in _void_rounds(closed)}
    states = {site: folder.program(site) for site in sites}
    yield from _of_metrics([state / exchange.NOT_FINITE for state in states.values()])
    yield from _of_counts(states)
    for site, state in states.items():
        if rounds := [number for number in changed if (state / f"{exchange.UNCHANGED}{number}").exists()]:
            yield _problem(rounds, exchange.UNCHANGED_REMEDY, site)
        if rounds := [number for number in Submissions(state).repeated_rounds() if number not in retried]:
            statement = f"the program submitted the same weights as in an earlier round in {_name_rounds(rounds)}"
            yield Problem.of(
                Finding(code=_REPEATED, message=statement, remedy=REPEATED_REMEDY), site=site, round=rounds[0]
            )
        for note in read_notes(state):
            yield Problem.of(note, site=site)
        yield from _of_working_folder(state, site)


def _void_rounds(closed: Mapping[int, pb.RoundClosed]) -> list[int]:
    return sorted(number for number, each in closed.items() if each.is_unchanged and not each.sites)


def _of_metrics(files: Iterable[Path]) -> Iterator[Problem]:
    """Yield a warning about the metrics that all validating sites list in their `files` as not finite."""
    by_site = [set(file.read_text(encoding="utf-8").split()) for file in files if file.exists()]
    if not by_site:
        return
    names = set.intersection(*by_site)
    if names:
        statement = f"the program's {listed(sorted(names))} was NaN or infinite at every site, and is left out"
        yield Problem.of(Finding(code=Reason.BAD_METRICS, message=statement, remedy=_NAN_REMEDY))


def _of_counts(states: Mapping[str, Path]) -> Iterator[Problem]:
    """Yield a warning if a program's metrics have no number of cases, or else if that is too small at every site."""
    from fedward.exchange import TOO_FEW_CASES, UNCOUNTED

    uncounted = [state / UNCOUNTED for state in states.values() if (state / UNCOUNTED).exists()]
    if uncounted:
        statement = "a hospital would stop this program, because it does not say how many cases its metrics cover"
        remedy = uncounted[0].read_text(encoding="utf-8")
        yield Problem.of(Finding(code=Reason.METRICS_UNCOUNTED, message=statement, remedy=remedy))
    elif states and all((state / TOO_FEW_CASES).exists() for state in states.values()):
        statement = "every site has withheld its validation scores, because they may cover fewer patients than minCases"
        remedy = "validate on more patients; with cases() or split(), raise data.validationFraction"
        yield Problem.of(Finding(code=Reason.BAD_METRICS, message=statement, remedy=remedy))


def _of_working_folder(state: Path, site: str) -> Iterator[Problem]:
    from fedward.working_folder import LEFT_BEHIND, SHARED

    if (state / LEFT_BEHIND).exists():
        modules = listed((state / LEFT_BEHIND).read_text().split())
        statement = f"the program imported {modules}, which a hospital would not receive"
        yield Problem.of(Finding(code=_LEFT_BEHIND, message=statement, remedy="add --root . or --include"), site=site)
    if (state / SHARED).exists():
        names = listed((state / SHARED).read_text().splitlines())
        shared = Finding(
            code=_SHARED,
            message=f"the program ran in your working directory and changed {names} there, which all local sites share",
            remedy="add --root . to give each site a copy of the project",
        )
        yield Problem.of(shared, site=site)


def _problem(rounds: Sequence[int], remedy: str, site: str | None) -> Problem:
    detail = f"no weight changed in {_name_rounds(rounds)}"
    problem = Problem.of(Finding(code=REASON, message=detail, remedy=remedy), site=site, round=rounds[0])
    return problem.model_copy(update={"count": len(rounds)})


def _name_rounds(rounds: Sequence[int]) -> str:
    noun = "rounds" if len(rounds) > 1 else "round"
    return f"{noun} {listed(map(str, rounds), _SHOWN_ROUNDS)}"
