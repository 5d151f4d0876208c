"""Run the trainings of a comparison one after another, and show their progress and the time that is left."""

from __future__ import annotations

import resource
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import fmean

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.attempts import OtherRunError
from fedward_cli.local.compare.folds import FoldedDesign
from fedward_cli.local.compare.trainings import Design, Training
from fedward_cli.local.compare.variants import FEDERATED
from fedward_cli.local.missing_tests import lacks_tests
from fedward_cli.observation.progress import Progress, SiteProgress
from fedward_cli.records import Duration, Record, Result, parse, read_result, write_record
from fedward_cli.report.findings import findings_of
from fedward_cli.report.paired.scores import Trained
from fedward_cli.report.wording import plural
from fedward_cli.runs import Run
from fedward_cli.terminal.remaining import RemainingTime, in_words
from fedward_cli.terminal.view import View
from fedward_protocol.findings import Finding
from fedward_protocol.label_check.verdicts import WARNINGS
from fedward_protocol.reasons import RefusedError

RunJob = Callable[[JobFile, Path, View], Result]
"""Runs or resumes a job in a folder, and closes the view."""


class _Cost(Record):
    """The time that all attempts of a training have taken."""

    seconds: Duration = 0.0
    cpu_seconds: Duration = 0.0


@dataclass(slots=True)
class Outcome:
    """How the trainings have ended.

    Attributes:
        completed: the trainings that have a model.
        failures: why a training has none, by the training's name and seed.
        is_stopped: whether the user has interrupted them.
    """

    completed: list[Trained] = field(default_factory=list)
    failures: dict[str, str] = field(default_factory=dict)
    is_stopped: bool = False


def train_all(
    design: Design | FoldedDesign, trainings: Sequence[Training], run: RunJob, new_view: Callable[[], View]
) -> Outcome:
    """Run the trainings that have not completed before. One that fails does not stop the others.

    Raises:
        InputError: a completed run does not fit its variant any more. Nothing was trained.
    """
    outcome = Outcome()
    missing = [each for each in trainings if not _has_completed(each, design.rounds_of(each.variant))]
    results = {each.folder: _timed(design, each, run, View()) for each in trainings if each not in missing}
    outcome.is_stopped = any(result.state == "Stopped" for result in results.values())
    durations = [_cost(each).seconds for each in trainings if each not in missing and _cost(each).seconds]
    said: set[str] = set()
    say = new_view().say
    say(_announcement(len(trainings), len(missing), durations))
    for number, training in enumerate(missing, 1):
        if outcome.is_stopped:
            break
        later = len(missing) - number
        left = f"; {in_words(fmean(durations) * (later + 1))} in total" if durations else ""
        say(f"training {number} of {len(missing)}: {training}{left}")
        is_baseline = training.variant.kind != FEDERATED
        view = _TrainingView(new_view(), said, later=0 if durations else later, is_baseline=is_baseline)
        try:
            result = _timed(design, training, run, view)
        except (InputError, RefusedError) as error:
            outcome.failures[str(training)] = str(error)
        else:
            outcome.is_stopped = result.state == "Stopped"
            results[training.folder] = result
            if result.state == "Completed":
                durations.append(_cost(training).seconds)
            elif not outcome.is_stopped:
                outcome.failures[str(training)] = _failure(Run(training.folder, result))
        if str(training) in outcome.failures:
            say(f"{training} has failed; the cause follows at the end")
    for training in trainings:
        if training.folder in results and results[training.folder].state == "Completed":
            variant, cpu_seconds = training.variant, _cost(training).cpu_seconds or None
            trained = Trained(
                training.folder, results[training.folder], variant.name, variant.title, cpu_seconds, training.fold
            )
            outcome.completed.append(trained)
    return outcome


def _announcement(total: int, missing: int, durations: Sequence[float]) -> str:
    if not missing:
        return f"the comparison has {plural(total, 'training run')}, with nothing left to run"
    done = f", of which {total - missing} completed before" if missing < total else ""
    estimate = "" if durations or missing == 1 else "; a time estimate follows after the first rounds"
    return f"the comparison has {plural(total, 'training run')}{done}{estimate}"


def _timed(design: Design | FoldedDesign, training: Training, run: RunJob, view: View) -> Result:
    """Run a training, and add the time to its cost. A run that had completed is only checked against its job."""
    job = replace(design.job_to_run(training, view.say), is_baseline=training.variant.kind != FEDERATED)
    before = _progress_of(training)
    began, cpu_before = time.monotonic(), _cpu_seconds()
    try:
        result = run(job, training.folder, view)
    except OtherRunError as error:
        cause = f"{training.folder}: was trained with other settings or data than {training.variant.name} has now"
        remedy = "undo the change, give the variant a new name, or delete that folder to train it again"
        raise InputError(f"{cause}; {remedy}:", *error.messages[1:]) from error
    if _progress_of(training) != before:
        cost = _cost(training)
        seconds = cost.seconds + time.monotonic() - began
        cpu_seconds = cost.cpu_seconds + _cpu_seconds() - cpu_before
        write_record(_cost_file(training), _Cost(seconds=seconds, cpu_seconds=cpu_seconds))
    return result


def _cpu_seconds() -> float:
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(each.ru_utime + each.ru_stime for each in usages)


def _cost_file(training: Training) -> Path:
    return Folder(training.folder).run / "cost.json"


def _cost(training: Training) -> _Cost:
    path = _cost_file(training)
    with suppress(OSError, InputError):
        return parse(_Cost, path.read_bytes(), str(path))
    return _Cost()


def _progress_of(training: Training) -> tuple[str, int] | None:
    """Return the state of a training's run, and the number of its attempts; None if it has no readable result."""
    with suppress(OSError, InputError):
        result = read_result(training.folder)
        return result.state, result.attempt
    return None


def _has_completed(training: Training, rounds: int | None) -> bool:
    """Return whether a training's run has completed with all tests, and will not be continued with more `rounds`."""
    with suppress(OSError, InputError):
        result = read_result(training.folder)
        return result.state == "Completed" and result.rounds_planned >= (rounds or 0) and not lacks_tests(result)
    return False


def _failure(run: Run) -> str:
    errors = [str(each) for each in findings_of(run) if each.severity == "error"]
    return " ".join([*errors, f"The logs are in {run.folder / 'logs'}."])


class _TrainingView(View):
    """Shows one training's progress, without the messages that earlier trainings have printed.

    If `later` trainings follow, it estimates their time once, from the pace of this one. A baseline shows no
    warnings about data and labels, because it has only parts or pools of the user's sites.
    """

    def __init__(self, view: View, said: set[str], later: int, *, is_baseline: bool) -> None:
        self._is_baseline = is_baseline
        self._view = view
        self._said = said
        self._later = later
        self._began = time.monotonic()
        self._remaining = RemainingTime()
        self._own: set[str] = set()

    def show(self, progress: Progress) -> None:
        self._view.show(replace(progress, sites=tuple(map(self._without_known_verdict, progress.sites))))
        now = time.monotonic()
        left = self._remaining.update(progress, now)
        if self._later and left is not None:
            total = left + self._later * (now - self._began + left)
            self._view.say(f"{in_words(total)} in total, if each run takes as long as this one")
            self._later = 0

    def say(self, text: str) -> None:
        self._own.add(text)
        if text not in self._said:
            self._view.say(text)

    def say_about_data(self, text: str) -> None:
        if not self._is_baseline:
            self.say(text)

    def warn(self, finding: Finding, text: str = "") -> None:
        text = text or str(finding)
        self._own.add(text)
        if text not in self._said:
            self._view.warn(finding, text)

    def warn_about_data(self, finding: Finding, text: str = "") -> None:
        if not self._is_baseline:
            self.warn(finding, text)

    def _without_known_verdict(self, site: SiteProgress) -> SiteProgress:
        if site.label_code not in WARNINGS:
            return site
        verdict = f"{site.name}: {site.label_code}"
        if self._is_baseline or verdict in self._said:
            return replace(site, label_code="", label_message="")
        self._own.add(verdict)
        return site

    def close(self) -> None:
        self._said.update(self._own)
        self._view.close()
