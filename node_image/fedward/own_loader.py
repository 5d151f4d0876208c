"""Apply what a hospital has declared to a script that calls neither `federation.cases()` nor `split()`.

Such a script opens its files by itself, so Fedward can only stop it, and count the patients for `minCases`.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

from fedward.declarations import Declarations, Declared
from fedward.job_file import Job
from fedward.splits import is_external
from fedward.withdrawals import check_no_opt_outs
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split


def check_own_loader(job: Job) -> dict[str, Any]:
    """Refuse the script if it may use a case that it must not. Return the fields of a `DatasetPatients` message.

    Raises:
        RefusedError: a patient may have opted out, a case is set aside, or only a list shows that it is held out.
    """
    sizes: Counter[tuple[Path, str]] = Counter()
    for root in job.folders:
        declarations = _declarations(root, job)
        check_no_opt_outs(declarations)
        for case in declarations.cases:
            _check_case(case, is_external=is_external(job))
        used = [case for case in declarations.cases if is_external(job) or case.split is not Split.TEST]
        sizes.update((root, case.patient) for case in used)
    most_cases = [cases for _, cases in sizes.most_common(job.min_cases)]
    return {"patients": len(sizes), "cases": sizes.total(), "most_cases": most_cases}


def _declarations(root: Path, job: Job) -> Declarations:
    # A program also runs without the libraries that read scans.
    with suppress(ModuleNotFoundError):
        if is_pool(root) or _has_images(root):
            from fedward_imaging.programs.declarations import read_declarations

            return read_declarations(root, Data.model_validate(job.plan["data"]))
    return Declarations(root)


def _has_images(root: Path) -> bool:
    """Return whether Fedward may find cases, without the slow imports that reading them takes."""
    from fedward_imaging.datasets import Snapshot

    try:
        return bool(Snapshot.take(root).images)
    except RefusedError:
        return False


def _check_case(case: Declared, *, is_external: bool) -> None:
    if case.refusal:
        raise case.refusal
    is_held_out = case.is_held_out or case.split is Split.VALIDATION
    if case.is_excluded:
        fault = "use cases that the hospital has excluded"
    elif is_held_out and not (is_external or case.is_in_split_folder):
        fault = "train on cases that the dataset's split holds out"
    else:
        return
    raise RefusedError(
        Reason.DATASET_UNREADABLE,
        f"the program opens its files by itself, so it may {fault}",
        "use federation.cases(), or pass the files to federation.split(), before the loop over the tasks",
    )
