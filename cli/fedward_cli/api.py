"""Start and compare local runs, read their results and apply their models from Python, also in a notebook.

from fedward_cli import api

run = api.run("train.py", sites={"north": "data/north", "south": "data/south"}, rounds=5)
pandas.DataFrame(run.scores())
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Literal, TypeAlias, TypedDict, TypeVar

from fedward_cli import runs
from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.installation import require
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.overrides import Override
from fedward_cli.local.compare.page import PAGE
from fedward_cli.local.compare.run_warnings import bias_notes
from fedward_cli.local.compare.variants import choose_variants
from fedward_cli.local.evaluation import evaluation_job
from fedward_cli.local.numbering import run_folder
from fedward_cli.local.plan import notes
from fedward_cli.local.request import Request
from fedward_cli.prediction.results import PatientPrediction, PredictedClass, PredictedRegion, Prediction, Predictions
from fedward_cli.records import REPORT, RESULT, ComparedScore, Result, read_result, read_rounds, scores_of
from fedward_cli.report.content import Report
from fedward_cli.report.data import overall_curves
from fedward_cli.report.paired.tables import notes_on, summary_parts, tables_of
from fedward_cli.report.table import Table
from fedward_cli.terminal import summary
from fedward_cli.terminal.cautions import finding_line, findings
from fedward_cli.terminal.notebook import as_html
from fedward_cli.terminal.view import FewLines, Lines, RecordingView, View
from fedward_imaging.progress import ProgressLines, watched
from fedward_protocol.findings import comparison_warning

__all__ = [
    "ComparedScore",
    "Comparison",
    "ComparisonFailedError",
    "InputError",
    "Measurement",
    "PatientPrediction",
    "PredictedClass",
    "PredictedRegion",
    "Prediction",
    "PredictionFailedError",
    "Predictions",
    "Run",
    "RunFailedError",
    "compare",
    "evaluate",
    "open_run",
    "predict",
    "run",
]

PathLike: TypeAlias = str | os.PathLike[str]
_Outcome = TypeVar("_Outcome")


class Measurement(TypedDict):
    """A dictionary with a site's validation metric after `round` rounds."""

    round: int
    site: str
    metric: str
    value: float


@dataclass(frozen=True, slots=True)
class Run:
    """The results in a run's folder. Print it, or end a notebook cell with it, to see its scores.

    Attributes:
        folder: the run's output folder, which `--out` or the argument `out` names.
        result: the content of the run's `result.json` at the time when the run was opened.
    """

    folder: Path
    result: Result = field(repr=False)
    _has_printed_cautions: bool = field(default=False, repr=False, compare=False)

    @property
    def model(self) -> Path:
        """The final weights, a safetensors file."""
        return Folder(self.folder).model

    @property
    def report(self) -> Path:
        """The report, an HTML file."""
        return self.folder / REPORT

    def scores(self) -> list[dict[str, Any]]:
        """Return the final model's scores and 95% CIs, as rows with the fields of `records.Score`."""
        return [score.model_dump() for score in scores_of(self.result)]

    def history(self, *, overall: bool = False) -> list[Measurement]:
        """Return the validation metrics of all rounds and sites, as rows.

        With `evaluation.sampleFraction`, they cover the sites' samples, and only the metric that chooses the model.

        Args:
            overall: return the scores of all sites together instead, as in the report's curves. Their `site` is empty.
        """
        records = read_rounds(self.folder)
        if overall:
            return [
                Measurement(round=number, site="", metric=name, value=value)
                for name, curve in overall_curves(records).items()
                for number, value in curve.items()
            ]
        return [
            Measurement(round=record.evaluated_round, site=record.site, metric=name, value=mean.value)
            for record in records
            for name, mean in record.metrics.items()
            if mean.value is not None
        ]

    def _content(self) -> Report:
        return Report.of(runs.Run(self.folder, self.result))

    def __str__(self) -> str:
        return _as_text(summary.whole_summary(self._content()))

    def _repr_html_(self) -> str:
        content = self._content()
        printed = list(findings(content)) if self._has_printed_cautions else []
        return as_html(summary.whole_summary(content), printed)


@dataclass(frozen=True, slots=True)
class Comparison:
    """The results of `compare`. Print it, or end a notebook cell with it, to see its table.

    Attributes:
        folder: the comparison's folder, which has the CSV tables and the SVG figures.
        scores: a score for each variant on all test patients, followed by those on each site's own.
        runs: the completed runs, by the name of their variant and their seed. A fold has a name such as
            `pooled-fold-2`.
        warnings: the warnings of these runs, and why a run or a case is missing from the scores.
        healthy: the false-positive rates of the splits and sites whose ground truth is empty in all cases.
        changes: sentences on what the variants differ in besides their own settings.
    """

    folder: Path
    scores: tuple[ComparedScore, ...] = field(repr=False)
    runs: Mapping[tuple[str, int], Run] = field(repr=False)
    warnings: tuple[str, ...] = ()
    healthy: tuple[ComparedScore, ...] = field(default=(), repr=False)
    changes: tuple[str, ...] = field(default=(), repr=False)
    _has_printed_cautions: bool = field(default=False, repr=False, compare=False)

    @property
    def report(self) -> Path:
        """The page with the table, the figures and the learning curves."""
        return self.folder / PAGE

    def __str__(self) -> str:
        return _as_text(self._summary())

    def _repr_html_(self) -> str:
        printed = list(self._cautions()) if self._has_printed_cautions else []
        return as_html(self._summary(), printed)

    def _cautions(self) -> Iterator[str]:
        yield from (comparison_warning(warning).line() for warning in self.warnings)
        yield from (f"note: {change}" for change in self.changes)

    def _summary(self) -> Iterator[str | Table]:
        counts_cases = any(run.result.counted == "case" for run in self.runs.values())
        yield from summary_parts(tables_of((*self.scores, *self.healthy), "case" if counts_cases else "patient"))
        yield from self._cautions()
        yield from map(finding_line, bias_notes(runs.Run(run.folder, run.result) for run in self.runs.values()))


class ComparisonFailedError(RuntimeError):
    """A training of a comparison has no score; `comparison` has the results of the others."""

    def __init__(self, comparison: Comparison, causes: Sequence[str]) -> None:
        super().__init__("\n".join(causes))
        self.comparison = comparison


class RunFailedError(RuntimeError):
    """A run has failed; `run` has its results so far."""

    def __init__(self, failed: Run) -> None:
        super().__init__("\n".join(summary.problems(failed._content())).removeprefix("error: "))
        self.run = failed


class PredictionFailedError(RuntimeError):
    """Some scans have no result; `predictions` has their causes, and the results of the others."""

    def __init__(self, predictions: Predictions) -> None:
        failed = [each for each in predictions.scans if each.failure]
        count = f"{len(failed)} of {len(predictions.scans)} scans failed"
        super().__init__(f"{count}; the first is {failed[0].scan}: {failed[0].failure}")
        self.predictions = predictions


def open_run(folder: PathLike) -> Run:
    """Read the folder of a local run, or one that `fedward report` has fetched.

    Raises:
        InputError: it contains no run, or is damaged.
    """
    path = Path(folder).expanduser().resolve()
    if not (path / RESULT).is_file():
        raise InputError(f"{folder}: has no {RESULT}; name the --out folder of a run")
    return Run(path, read_result(path))


def run(
    source: PathLike | None = None,
    *,
    sites: Mapping[str, PathLike] | PathLike | None = None,
    external_sites: Mapping[str, PathLike] | None = None,
    test_fraction: float | None = None,
    train_alone: bool = False,
    rounds: int | None = None,
    out: PathLike | None = None,
    settings: Mapping[str, object] | None = None,
    arguments: Sequence[str] = (),
    include: Sequence[str] = (),
    root: str | os.PathLike[str] | None = None,
    effort: Literal["quick", "full"] | None = None,
    targets: Sequence[str] = (),
    quiet: bool = False,
    lesion: str | None = None,
) -> Run:
    """Run a job on this machine like `fedward run`, and return when it has completed.

    Args:
        source: a training program, a job file or your own MONAI bundle; None for an automatic built-in task.
        sites: the data folder of each site, or one folder of sites such as `fedward data split` writes. Its `test`
            becomes a held-out test set. For a built-in task, that folder can also be the `source`.
        external_sites: the data folder of each site that does not train, and only scores the final model.
        test_fraction: share of each site's patients on which only the final model is scored.
        train_alone: whether each site also trains alone, and compares both models on its test patients.
        rounds: the number of rounds; a number higher than that of the run in `out` continues that run.
        out: the folder for the results; by default a numbered one in `runs`.
        settings: fields of the job's spec, such as `{"training.optimizer.lr": 1e-3}`.
        arguments: the command-line arguments of the training program.
        include: shell patterns of further files that are sent to the sites with the training program.
        root: the top folder of the training program's project, as for `--root`.
        effort: the compute budget of an automatically configured job.
        targets: the columns of `labels.csv` to classify by, as for `--target`; without any, the task segments.
        lesion: the label of the masks whose lesion is classified, as for `--lesion`.
        quiet: print nothing: no progress, scores or warnings.

    Raises:
        InputError: the job cannot start.
        RunFailedError: the job started, but did not complete.
        KeyboardInterrupt: after all processes have stopped; the same call resumes the run.
    """
    request = replace(
        _request(source, sites, external_sites, settings, arguments, include, targets, root),
        test_fraction=test_fraction,
        train_alone=train_alone,
        rounds=rounds,
        effort=effort,
        lesion=lesion,
    )
    chosen = None if out is None else Path(out).expanduser()
    return _run_job(request.job_to_run(chosen), chosen, quiet=quiet)


def evaluate(
    model: Run | PathLike,
    datasets: PathLike | Sequence[PathLike],
    *,
    out: PathLike | None = None,
    settings: Mapping[str, object] | None = None,
    quiet: bool = False,
    patients_of: Run | PathLike | None = None,
) -> Run:
    """Score a model of a built-in task, or a folder of masks, on labelled datasets, like `fedward evaluate`.

    The arguments that are not listed here are those of `run`.

    Args:
        model: a run, its folder, a bundle, or a folder of predicted masks.
        datasets: a dataset's folder, `NAME=DIR`, or a list of these.
        patients_of: the run on whose held-out patients the masks are scored.

    Raises:
        InputError: the evaluation cannot start.
        RunFailedError: the scoring failed.
    """
    paths = [datasets] if isinstance(datasets, str | os.PathLike) else list(datasets)
    if isinstance(datasets, Mapping) or not paths:
        raise InputError("datasets: takes a folder or a list of folders, such as ['data/east', 'west=scans']")
    overrides = _overrides(settings or {}, "settings")
    held_out_by = None if patients_of is None else _folder_of(patients_of)
    job = evaluation_job(_folder_of(model), [os.fspath(path) for path in paths], overrides, held_out_by)
    return _run_job(job, None if out is None else Path(out).expanduser(), quiet=quiet)


def _folder_of(given: Run | PathLike) -> Path:
    return given.folder if isinstance(given, Run) else Path(given).expanduser()


def _run_job(job: JobFile, out: Path | None, *, quiet: bool) -> Run:
    from fedward_cli.local.run import run_local

    view = RecordingView(View() if quiet else Lines(print))
    for note in notes(job):
        view.say(f"note: {note}")
    with run_folder(job, out, view.say) as folder:
        result = _in_thread(lambda stop: run_local(job, folder, view=view, report=True, stop=stop), view)
    finished = Run(folder.resolve(), result)
    if result.state != "Completed":
        raise RunFailedError(finished)
    content = Report.of(runs.Run(folder, result))
    for line in [*summary.headlines(content), *summary.problems(content, view.printed)]:
        view.say(line)
    return replace(finished, _has_printed_cautions=not quiet)


def _as_text(parts: Iterable[str | Table]) -> str:
    return "\n".join(summary.as_lines(parts)).strip()


def compare(
    source: PathLike | None = None,
    *,
    sites: Mapping[str, PathLike] | PathLike | int | None = None,
    variants: Mapping[str, Mapping[str, object]] | None = None,
    variants_file: PathLike | None = None,
    only: Sequence[str] = (),
    seeds: int = 1,
    out: PathLike = "runs/comparison",
    external_sites: Mapping[str, PathLike] | None = None,
    test_fraction: float | None = None,
    rounds: int | None = None,
    settings: Mapping[str, object] | None = None,
    arguments: Sequence[str] = (),
    include: Sequence[str] = (),
    root: PathLike | None = None,
    effort: Literal["quick", "full"] | None = None,
    targets: Sequence[str] = (),
    quiet: bool = False,
    lesion: str | None = None,
    folds: int | None = None,
) -> Comparison:
    """Compare federated, pooled and other trainings on the same test patients, like `fedward compare`.

    The arguments that are not listed here are those of `run`, and apply to all variants.

    Args:
        source: as for `run`, or one dataset if `sites` is a number.
        sites: as for `run`, or the number of sites into which the dataset `source` is divided.
        variants: further federated trainings by name, such as `{"fedprox": {"training.proximal": 0.01}}`.
        variants_file: a YAML file whose variants replace `federated`, `pooled` and `alone`.
        only: the names of the variants to compare, in which * stands for any text; by default all.
        seeds: the number of seeds with which each variant is trained.
        out: the folder for the runs and the results. Only trainings that it lacks are run.
        folds: the number of folds of a cross-validation, which tests every patient once.

    Raises:
        InputError: the comparison cannot start.
        ComparisonFailedError: a training has no score. All others have run.
        KeyboardInterrupt: after all processes have stopped; the same call resumes the comparison.
    """
    # These load the libraries for images, which a caller of `open_run` or `predict` should not wait for.
    from fedward_cli.local.compare import comparing
    from fedward_cli.local.compare.trainings import with_fold
    from fedward_cli.local.run import run_training

    _check_lists(only=only)
    simulated, folders = (sites, None) if isinstance(sites, int) else (None, sites)
    request = replace(
        _request(source, folders, external_sites, settings, arguments, include, targets, root),
        test_fraction=test_fraction,
        rounds=rounds,
        effort=effort,
        lesion=lesion,
    )
    added = {name: _overrides(fields, f"variants[{name!r}]") for name, fields in (variants or {}).items()}
    chosen = choose_variants(None if variants_file is None else Path(variants_file).expanduser(), added, only)
    folder = Path(out).expanduser().resolve()

    def new_view() -> View:
        return View() if quiet else FewLines(print)

    def work(stop: threading.Event) -> comparing.Compared:
        train = partial(run_training, stop=stop)
        return comparing.compare(
            request, chosen, folder, train, new_view, seeds=seeds, simulated_sites=simulated, folds=folds
        )

    compared = _in_thread(work, new_view())
    outcome, paired = compared.outcome, compared.paired
    comparison = Comparison(
        folder=folder,
        scores=paired.scores,
        healthy=paired.healthy,
        runs={
            (with_fold(each.variant, each.fold), each.result.seed): Run(each.folder, each.result)
            for each in outcome.completed
        },
        warnings=(*compared.warnings, *paired.warnings, *notes_on(paired)),
        changes=compared.changes,
    )
    if outcome.failures or not paired.is_complete:
        causes = [f"{training}: {cause}" for training, cause in outcome.failures.items()]
        raise ComparisonFailedError(comparison, [*causes, *paired.warnings])
    for warning in (*compared.closing_warnings, *paired.warnings):
        new_view().say(comparison_warning(warning).line())
    for note in (*compared.changes, *notes_on(paired)):
        new_view().say(f"note: {note}")
    return replace(comparison, _has_printed_cautions=not quiet)


def predict(
    model: Run | PathLike,
    inputs: PathLike | Sequence[PathLike],
    *,
    out: PathLike,
    labels: Mapping[str, int] | None = None,
    labels_from: PathLike | None = None,
    overwrite: bool = False,
    rules: PathLike | None = None,
    rtstruct: bool = False,
    quiet: bool = False,
    masks: PathLike | None = None,
    probabilities: bool = False,
) -> Predictions:
    """Apply a model of a built-in task to new scans like `fedward predict`, and write the same files.

    Unless you have imported torch, this predicts in a child process, which stays for later calls.

    Args:
        model: a run, its folder, or a bundle.
        inputs: a scan, a folder of scans or a DICOM export, or a list of these.
        out: the folder for the results.
        labels: the regions to write and their values, as for `--label`; a later one covers an earlier one.
        labels_from: a dataset whose label values to use.
        overwrite: whether to replace earlier results in `out`.
        rules: a file with the rules of `fedward data import` that choose the DICOM series.
        rtstruct: whether a DICOM scan also gets an RT Structure Set.
        masks: the folder with the scans' masks, for a classifier of lesions.
        quiet: print neither progress nor warnings; the result has the warnings too.
        probabilities: whether a segmentation also writes each region's probabilities, to `out/probabilities/CASE`.

    Raises:
        InputError: nothing can be predicted.
        PredictionFailedError: some scans failed, after all others have been written.
    """
    require("node", "api.predict")
    from fedward_cli.prediction.log import Log
    from fedward_cli.prediction.options import Options
    from fedward_cli.prediction.run import predict_with
    from fedward_cli.prediction.worker import predict_in_worker, stop_idle_worker

    paths = [inputs] if isinstance(inputs, str | os.PathLike) else list(inputs)
    if not paths:
        raise InputError("inputs: is empty; name a scan or a folder of scans")
    options = partial(
        Options,
        inputs=[Path(each).expanduser() for each in paths],
        out=Path(out).expanduser().absolute(),
        overwrite=overwrite,
        rules=None if rules is None else Path(rules).expanduser(),
        labels=[f"{region}={value}" for region, value in (labels or {}).items()],
        labels_from=None if labels_from is None else Path(labels_from).expanduser(),
        rtstruct=rtstruct,
        masks=None if masks is None else Path(masks).expanduser(),
        probabilities=probabilities,
    )
    if "torch" in sys.modules:
        # The caller's choice of a GPU holds, and the memory that its torch has cached there stays usable.
        from fedward_imaging.training.device import restoring_settings

        stop_idle_worker()
        with restoring_settings():
            predictions = predict_with(_folder_of(model), options(log=Log(quiet=quiet)))
    else:
        predictions = predict_in_worker(_folder_of(model), options, quiet=quiet)
    if any(each.failure for each in predictions.scans):
        raise PredictionFailedError(predictions)
    return predictions


def _request(
    source: PathLike | None,
    sites: Mapping[str, PathLike] | PathLike | None,
    external_sites: Mapping[str, PathLike] | None,
    settings: Mapping[str, object] | None,
    arguments: Sequence[str],
    include: Sequence[str],
    targets: Sequence[str],
    root: PathLike | None,
) -> Request:
    """Return a request with those arguments of `run` that have to be converted."""
    _check_lists(arguments=arguments, include=include, targets=targets)
    return Request(
        source=None if source is None else Path(source).expanduser(),
        sites=Path(sites) if isinstance(sites, str | os.PathLike) else dict(sites or {}),
        external_sites=dict(external_sites or {}),
        overrides=_overrides(settings or {}, "settings"),
        arguments=[str(each) for each in arguments],
        include=include,
        root=None if root is None else Path(root),
        targets=targets,
    )


def _overrides(settings: Mapping[str, object], origin: str) -> list[Override]:
    return [Override(name, value, f"{origin}[{name!r}]") for name, value in settings.items()]


def _check_lists(**lists: Sequence[str]) -> None:
    for name, value in lists.items():
        if isinstance(value, str):
            raise InputError(f"{name}: takes a list, such as {value.split()}")


def _in_thread(work: Callable[[threading.Event], _Outcome], view: View) -> _Outcome:
    """Run `work` in a thread, which leaves the caller's event loop and signal handlers alone.

    An interrupt sets the event that `work` receives, and waits until `work` has returned. `view` shows the
    progress of long phases.
    """
    stop = threading.Event()
    with watched(ProgressLines(view.say)), ThreadPoolExecutor(max_workers=1, thread_name_prefix="fedward") as pool:
        try:
            return pool.submit(work, stop).result()
        finally:
            stop.set()
