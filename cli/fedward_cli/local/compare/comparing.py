"""`fedward compare`: prepare the sites, train what is missing, and write the results."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from importlib.util import find_spec
from pathlib import Path

from fedward_cli.data.copies import check_copies
from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import OWNER_ONLY, output_folder
from fedward_cli.folders.run import COMPARED_FEATURES, Folder, locked_comparison
from fedward_cli.installation import install_command
from fedward_cli.jobs.automatic import configure_job, has_begun
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.loading import changed_job
from fedward_cli.jobs.new_job import is_bundle
from fedward_cli.jobs.overrides import Override
from fedward_cli.jobs.site_data import survey_sites
from fedward_cli.local.ancestry import with_forgotten_sites
from fedward_cli.local.compare.folds import FoldedDesign, jobs_of_folds, with_first_fold
from fedward_cli.local.compare.further_changes import further_changes
from fedward_cli.local.compare.page import write_comparison
from fedward_cli.local.compare.run_warnings import warnings_of_runs
from fedward_cli.local.compare.sequence import Outcome, RunJob, train_all
from fedward_cli.local.compare.simulated_sites import with_simulated_sites
from fedward_cli.local.compare.trainings import Design, Training, run_folder_of, with_seed
from fedward_cli.local.compare.variants import FEDERATED, Variant, reference_of
from fedward_cli.local.data_review import review_findings
from fedward_cli.local.request import Request
from fedward_cli.records import Result, read_data_check
from fedward_cli.report.paired.scores import PairedScores
from fedward_cli.terminal.view import RecordingView, View
from fedward_protocol.findings import Finding

DEFAULT_OUT = Path("runs/comparison")
TEST_FRACTION = 0.2
"""The share of each site's patients that is tested, if the job has neither a test fraction nor an external site."""


@dataclass(frozen=True, slots=True)
class Compared:
    """The end of a comparison.

    `page` is None if no training has completed. `changes` names what the rows differ in besides their own fields.
    `closing_warnings` are the `warnings` for a terminal, where some of them were printed before training.
    """

    outcome: Outcome
    paired: PairedScores
    page: Path | None
    warnings: tuple[str, ...] = ()
    changes: tuple[str, ...] = ()
    closing_warnings: tuple[str, ...] = ()


def compare(
    request: Request,
    variants: Sequence[Variant],
    out: Path,
    run: RunJob,
    new_view: Callable[[], View],
    *,
    seeds: int = 1,
    simulated_sites: int | None = None,
    folds: int | None = None,
) -> Compared:
    """Train each variant of the requested job with each seed, and write the table, the figures and the page.

    Args:
        out: the comparison's folder. Runs that it holds already are resumed or reused.
        run: runs one training.
        new_view: returns a view for the progress of one training.
        simulated_sites: the number of sites into which the request's one dataset is divided.
        folds: the number of folds of a cross-validation, for each of which everything is trained.

    Raises:
        InputError: the job or a variant is invalid, or another comparison uses the folder. Nothing was trained.
            Or a patient has opted out of the dataset from which the sites were copied; no training begins after that.
    """
    if seeds < 1:
        raise InputError("--seeds is the number of seeds, and must be at least 1")
    if folds is not None:
        request = with_first_fold(request, folds)
    if Folder(out).plan.exists():
        raise InputError(f"{out}: is the folder of a single run; choose another --out")
    if find_spec("matplotlib") is None:
        raise InputError(f"the figures of a comparison need matplotlib; install it with: {install_command('node')}")
    printed: list[Finding] = []
    view = RecordingView(new_view(), printed)
    say = view.say
    if simulated_sites is None:
        _check_sites(request)
    with output_folder(out), locked_comparison(out):
        if simulated_sites is not None:
            request = with_simulated_sites(request, simulated_sites, out, say)
        has_own_policies = not request.folders().training
        job = _with_test_patients(_job_for_all(request, variants), say)
        folders = job.data_folders().values()
        check_copies(folders)
        jobs = jobs_of_folds(job, folds) if folds else {}

        @cache
        def federated(fold: int | None) -> JobFile:
            return _configured(jobs[fold] if fold else job, out, say, fold)

        def design_of(fold: int | None) -> Design:
            own = jobs[fold] if fold else job
            return Design(
                own,
                out,
                lambda: federated(fold).plan(),
                has_own_policies=has_own_policies,
                variants=variants,
                fold=fold,
            )

        design: Design | FoldedDesign = (
            FoldedDesign({each: design_of(each) for each in jobs}) if folds else design_of(None)
        )
        _check_last_fold(federated, folds)
        for variant in variants:
            design.check(variant)
        trainings = design.trainings(variants, seeds)
        baselines = {each.variant.name for each in trainings if each.variant.kind != FEDERATED}
        # A federated training checks the sites itself.
        first = trainings[0]
        checked = _review_sites(federated(first.fold), out, view) if first.variant.name in baselines else None
        with _sharing_features(run, out.resolve() / COMPARED_FEATURES) as run_sharing:
            outcome = train_all(design, trainings, run_sharing, lambda: RecordingView(new_view(), printed))
        check_copies(folders)  # each run checks too, but only when it begins
        paired = PairedScores(outcome.completed, reference_of([each.variant for each in trainings]))
        # A cause may name a patient, and the page must not.
        failures = dict.fromkeys(outcome.failures, "It failed. See the command's output for the cause.")
        failures |= dict.fromkeys(_unfinished(trainings, outcome), "It has not finished yet.")
        warnings = tuple(warnings_of_runs(paired.trainings, job.data_folders(), baselines, checked))
        changes = tuple(further_changes([each.variant for each in trainings], paired.runs))
        page = write_comparison(out, paired, failures, warnings, changes) if outcome.completed else None
        closing = tuple(warnings_of_runs(paired.trainings, job.data_folders(), baselines, checked, printed))
        return Compared(outcome, paired, page, warnings, changes, closing)


@contextmanager
def _sharing_features(run: RunJob, folder: Path) -> Iterator[RunJob]:
    """Let linear heads share their features in `folder`. It is deleted at the end, unless a run is to be resumed."""
    folder.mkdir(OWNER_ONLY, exist_ok=True)
    is_stopped = False

    def run_sharing(job: JobFile, out: Path, view: View) -> Result:
        nonlocal is_stopped
        result = run(replace(job, shared_features=folder), out, view)
        is_stopped = result.state == "Stopped"
        return result

    try:
        yield run_sharing
    finally:
        if not is_stopped:
            shutil.rmtree(folder, ignore_errors=True)


def _check_last_fold(federated: Callable[[int], JobFile], folds: int | None) -> None:
    """Refuse a cross-validation with more folds than patients before anything trains. Its last fold is then empty."""
    if not folds:
        return
    job = federated(folds)
    # Configuring a job has already surveyed its sites.
    if job.site_data is None and job.plan().model.is_built_in:
        survey_sites(job, View().say)


def _review_sites(job: JobFile, out: Path, view: View) -> tuple[Finding, ...] | None:
    """Show and return the warnings about the data of the user's sites; None if the job reads its data itself."""
    plan = job.plan()
    if not plan.model.is_built_in:
        return None
    review_findings(out, job, plan, job.site_data or survey_sites(job, view.say), view)
    return read_data_check(out).warnings


def _unfinished(trainings: Sequence[Training], outcome: Outcome) -> list[str]:
    ended = {*map(str, outcome.completed), *outcome.failures}
    return [str(each) for each in trainings if str(each) not in ended]


def _check_sites(request: Request) -> None:
    source = request.program
    if source and source.is_dir() and not is_bundle(source) and not request.arguments:
        raise InputError(
            f"{source}: is not a folder of sites. To divide one dataset into simulated hospitals, add --sites NUMBER; "
            "for real hospitals, give --site NAME=DIR for each"
        )


def _job_for_all(request: Request, variants: Sequence[Variant]) -> JobFile:
    """Return the requested job, without an optional test site if that could not score one of the variants."""
    job = request.job()
    specs = (changed_job(job, each.overrides, {}).job.spec for each in variants)
    if request.has_optional_test and any(spec.model.local for spec in specs):
        return request.job_without_optional_test()
    return job


def _with_test_patients(job: JobFile, say: Callable[[str], None]) -> JobFile:
    spec = job.job.spec
    if spec.data.test_share or spec.evaluation.external_sites:
        return job
    if spec.model.bundle:
        raise InputError(
            "a comparison needs test patients, but a bundle splits its cases itself and holds none out; "
            "test it with evaluation.externalSites instead (--external-site NAME=DIR)"
        )
    say(f"holding out {TEST_FRACTION:.0%} of the patients at each site without its own test set (--test-fraction)")
    return changed_job(job, [Override("data.testFraction", TEST_FRACTION, "the default --test-fraction")], {})


def _configured(job: JobFile, out: Path, say: Callable[[str], None], fold: int | None) -> JobFile:
    """Return the configured federated job, with the choices of its first run if that has begun."""
    seed = job.job.spec.seed
    first = changed_job(job, with_seed(job, seed), {})
    if not Folder(folder := run_folder_of(out, FEDERATED, seed, fold)).plan.exists():
        say("reading each site's list of patients")
    configured = configure_job(first, View().say, folder)  # each training repeats its messages
    if has_begun(folder):
        return configured.resuming(BegunRun.read(Folder(folder)))
    # The baselines are not checked, and may be trained first.
    with_forgotten_sites(configured).check_substitutes(configured.plan())
    return configured
