"""Split a dataset by patient into simulated hospitals and a test set."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from fedward_cli.data.classes import Classes
from fedward_cli.data.copies import check_copies, mark_as_copy, take_snapshot
from fedward_cli.data.distribution import FIRST_SITES, Column, distribute
from fedward_cli.data.further_tables import uncopied_table_notices, write_further_tables
from fedward_cli.data.options import Progress, data_section, no_progress, wanted_targets
from fedward_cli.data.staging import check_empty, remove_remnants, staged
from fedward_cli.data.subset import read_source, write_subset
from fedward_cli.data.unlabelled_scans import deal_unlabelled_scans, find_unlabelled_scans
from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import output_folder
from fedward_cli.jobs.site_folders import OPTIONAL_TEST
from fedward_imaging.datasets import Case, CaseTable, Selection, at_site, explain, find_patient, normal_name
from fedward_imaging.datasets.opening import (
    CheckedDataset,
    Dataset,
    Reader,
    classes_beside,
    open_dataset,
    recorded_reader,
)
from fedward_imaging.datasets.views import read_column
from fedward_imaging.datasets.writing import find_scan_rows
from fedward_imaging.progress import phase
from fedward_imaging.survey.site import problems_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

_MAX_SITES = 10_000
_MIN_SKEW = 1e-6
_MAX_SKEW = 1e6
ANY_TEST_FRACTION = 0.2
"""Any test fraction selects all test cases that a dataset declares, and no others."""


@dataclass(frozen=True, slots=True)
class Part:
    """One dataset that `data split` has written.

    Attributes:
        folder: Where it is.
        cases: The names of its cases.
        patients: Its number of patients.
        classes: For each target, and for the column `by`, the number of cases with each value.
    """

    folder: Path
    cases: tuple[str, ...]
    patients: int
    classes: Mapping[str, Mapping[str, int]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class SplitResult:
    """What `split_dataset` wrote.

    Attributes:
        parts: The sites by name, then "test" if there is one.
        left_out: Why cases of the source cannot be used.
        notices: Warnings about the source, and about the classes of the parts.
        targets: The classification targets of the parts; empty for segmentation.
        declared_test_cases: The number of copied cases that the source declares as test cases.
        are_targets_certain: False if nobody has named a target, so that `targets` are the columns that could be one.
    """

    parts: dict[str, Part]
    left_out: list[SiteFinding]
    notices: list[SiteFinding]
    targets: tuple[str, ...] = ()
    declared_test_cases: int = 0
    are_targets_certain: bool = True


def split_dataset(
    source: Path,
    out: Path,
    *,
    sites: int | None = None,
    shares: Sequence[float] | None = None,
    by: str | None = None,
    skew: float | None = None,
    test: float = 0.0,
    seed: int = 0,
    targets: Sequence[str] = (),
    patient_pattern: str | None = None,
    layout: str = "auto",
    threads: int = 1,
    progress: Progress = no_progress,
) -> SplitResult:
    """Copy the cases that a job would use into one dataset for each site. After an error, none is left behind.

    Scans that only lack a mask or a class are copied too, and each site gets its own rows of every table.

    Args:
        source: The dataset, which is only read.
        out: A new or empty folder.
        sites: The number of sites. The default is the number of `shares`, or else four.
        shares: Relative numbers of patients; each site gets at least one.
        by: A column of the dataset's table. Each of its values becomes a site, unless `skew` is given.
        skew: The parameter α of a Dirichlet distribution that divides each class among the sites. The smaller it is,
            the more they differ. The classes are the values of `by`, or else those of the only target.
        test: The share of all patients for `out/test`. Their selection does not depend on the four arguments above.
            If the dataset declares test cases, these are the test set, whatever the share. With `by` and
            no share, they stay at their own sites if every site has some.
        seed: The same seed gives the same split on every machine.
        targets: The classification targets. If any are given, the cases with a class are copied, without masks.
        patient_pattern: A regular expression whose first group is the patient in a case's name.
        layout: The layout of the source folder, as in a job's `data.format`.
        threads: Number of cases read at a time.
        progress: Reports reading and copying.

    Raises:
        InputError: An argument or the dataset cannot be used.
    """
    data = data_section(layout, patient_pattern)
    _check_differences(by, skew, has_sizes=sites is not None or shares is not None)
    if sites is None:
        sites = len(shares or FIRST_SITES)
    _check_numbers(sites, shares, test)
    shares = shares or [1] * sites
    _check_folders(source, out)
    check_copies([source])
    remove_remnants(out)
    check_empty(out)
    snapshot = take_snapshot(source, out).model_copy(update={"is_random": by is None or skew is not None})
    try:
        dataset = _open_with_test_cases(source, Selection.for_check(data, targets=wanted_targets(targets)))
        folder = dataset.table
        classes, notices = _classes(folder)
        if patient_pattern and not any(find_patient(patient_pattern, normal_name(case.name)) for case in folder.cases):
            raise InputError(f"--patient-pattern matches no case; they have names such as {folder.cases[0].name!r}")
        # Without --target, every column of a table that could hold classes is a target, also that of the centre.
        own_targets = tuple(name for name in folder.targets if targets or skew or not _is_same(name, by))
        column = _column(folder, data, by, own_targets) if by or skew else None
        # Only the voxels show damaged cases, and copies that would put one patient at two sites.
        read: Reader[None] = recorded_reader(folder.channels, threads, progress=partial(progress, "reading"))
        checked = dataset.check(read)
        cases = _used_cases(source, checked)
        original = read_source(source, folder, classes)
        unlabelled = find_unlabelled_scans(checked)
        copied_tables = {*folder.case_tables, *(classes.tables if classes else ())}
        scans = [*dataset.declared(), *unlabelled]
        tables, faults = find_scan_rows(folder.snapshot, scans, copied_tables)
    except RefusedError as refused:
        raise InputError(f"{source}: {explain(refused)}") from None
    if classes and not folder.targets:
        classified = classes.add_to([*cases, *unlabelled])
        cases, unlabelled = classified[: len(cases)], classified[len(cases) :]
    groups = distribute(cases, shares, test=test, seed=seed, column=column, skew=skew, drawn_with=checked.drawn_with)
    drawn_test = 0.0 if any(case.split == Split.TEST for case in cases) else test
    dealt = deal_unlabelled_scans(unlabelled, groups, test=drawn_test, seed=seed, by=None if skew else column)
    total = len(cases) + sum(map(len, dealt.values()))
    are_targets_certain = bool(targets or folder.description.targets) or len(own_targets) == 1
    shown = {name: _target_column(folder, name) for name in own_targets if are_targets_certain}
    shown |= {column.name: column} if column else {}
    # A column that only repeats the names of cases would hide the warning about visits of one patient.
    knows_patients = bool(patient_pattern) or any(case.patient for case in folder.cases)
    parts = {}

    def count_copy() -> None:
        advance()
        progress("copying", total)

    with (
        output_folder(out),
        staged(out) as staging,
        phase("copying the cases", total) as advance,
    ):
        for name, group in groups.items():
            written = [case if knows_patients else replace(case, patient=None) for case in (*group, *dealt[name])]
            if classes:
                classes.write_table(written, Path(staging, name), with_split=name != Split.TEST)
            write_further_tables(tables, written, Path(staging, name))
            names = write_subset(
                original, written[: len(group)], written[len(group) :], Path(staging, name), count_copy
            )
            mark_as_copy(Path(staging, name), snapshot)
            if name == Split.TEST and not test:
                Path(staging, name, OPTIONAL_TEST).touch()
            counts = {title: _counts(each, group) for title, each in shown.items()}
            parts[name] = Part(out / name, names, len({case.patient for case in group}), counts)
    notices += uncopied_table_notices(faults)
    notices += dataset.opt_out_notices()
    notices += checked.notices()
    if classes and are_targets_certain and skew is None:  # a skew is meant to make classes rare at some sites
        notices += classes.notices(groups, own_targets)
    copied = {case.name for scans in dealt.values() for case in scans}
    notices += finding_about(
        sorted(copied),
        Code.FILES_UNUSED,
        "scans without a mask or a class are copied, but no job with labels uses them",
        'Label them. If a scan without a mask shows nothing, set "missingMasks": "empty" in dataset.json.',
    )
    left_out = problems_of([each for each in checked.read if each.case.name not in copied], folder.snapshot.unopened)
    tested = sum(case.split == Split.TEST for case in cases)
    return SplitResult(parts, left_out, notices, own_targets or folder.targets, tested, are_targets_certain)


def _open_with_test_cases(source: Path, selection: Selection) -> Dataset:
    """Open a dataset so that the test cases which it declares are used, and no others are drawn."""
    dataset = open_dataset(source, selection)
    if not any(each.split == Split.TEST and not each.exclusion for each in dataset.declared()):
        return dataset
    data = selection.data.model_copy(update={"test_fraction": ANY_TEST_FRACTION})
    return open_dataset(source, replace(selection, data=data))


def _is_same(name: str, other: str | None) -> bool:
    return other is not None and class_name(name) == class_name(other)


def _column(table: CaseTable, data: Data, by: str | None, targets: Sequence[str]) -> Column:
    """Return the column in which the sites are to differ: `by`, or else the only target."""
    if by is None:
        if len(targets) != 1:
            choice = f"one of {listed(targets)}" if targets else "a column of labels.csv"
            raise InputError(f"--skew needs one column of classes; add --by with {choice}")
        by = targets[0]
    if target := next((name for name in table.targets if _is_same(name, by)), None):
        return _target_column(table, target)
    values, _ = read_column(table, data, by)
    if not values:
        raise InputError(f'--by {by}: no table of the dataset has values in such a column; add "{by}" to labels.csv')
    spellings = {class_name(value): value for value in sorted(values.values(), reverse=True)}
    return Column(by, {case: spellings[class_name(value)] for case, value in values.items()})


def _target_column(table: CaseTable, target: str) -> Column:
    return Column(target, {case.name: case.classes[target] for case in table.cases if target in case.classes})


def _counts(column: Column, cases: Sequence[Case]) -> dict[str, int]:
    """Return how many of the cases have each value of the column, also of the values that none of them has."""
    counts = Counter(column.values.get(case.name) for case in cases)
    return {value: counts[value] for value in sorted(set(column.values.values()), key=class_name)}


def _classes(table: CaseTable) -> tuple[Classes | None, list[SiteFinding]]:
    """Return the classes to copy with the split dataset (None if there are none), and any warnings.

    A dataset that is split for segmentation may also have a table of classes. If that table gives no classes, it is
    copied like any other, and a warning says why.
    """
    if table.targets:
        return Classes(table), []
    try:
        classified = classes_beside(table.snapshot)
        return Classes(classified) if classified else None, []
    except RefusedError as refused:
        shown = at_site(refused)
        message = f"the table of labels gives no classes: {shown.cause}"
        return None, [SiteFinding.of(Code.FILES_UNUSED, 1, message, shown.remedy)]


def _check_differences(by: str | None, skew: float | None, *, has_sizes: bool) -> None:
    if by is not None and not by.strip():
        raise InputError("--by needs the name of a column of labels.csv, such as centre")
    if skew is not None and not _MIN_SKEW <= skew <= _MAX_SKEW:
        raise InputError("--skew must be above 0 and at most a million, such as 0.5; at 100 the sites hardly differ")
    if by and skew is None and has_sizes:
        raise InputError(f"--by {by} makes a site for each value; leave out --sites and --shares, or add --skew")


def _check_numbers(sites: int, shares: Sequence[float] | None, test: float) -> None:
    if not 1 <= sites <= _MAX_SITES:
        raise InputError(f"--sites must be at least 1 and at most {_MAX_SITES:,}")
    if shares is not None and len(shares) != sites:
        raise InputError(f"--shares has {len(shares)} numbers for {sites} sites; give one for each site")
    if shares is not None and not (min(shares) > 0 and math.isfinite(sum(shares))):
        raise InputError("--shares must be numbers above 0, such as 8,4,2,1")
    if not 0 <= test < 1:
        raise InputError("--test must be at least 0 and below 1, such as 0.2 for 20 % of the patients")


def _check_folders(source: Path, out: Path) -> None:
    if not source.is_dir():
        raise InputError(f"{source}: there is no such folder")
    if is_pool(source):
        raise InputError(f"{source}: is a pool, which holds no scans; divide the folder of one of its sites")
    if out.resolve().is_relative_to(source.resolve()):
        raise InputError(f"{out}: lies inside the dataset, which is never changed; choose another folder")


def _used_cases(source: Path, checked: CheckedDataset[None]) -> list[Case]:
    """Return the cases that a job would use, with their patient, and their split if the dataset declares it."""
    drawn = {row.files for row in checked.dataset.declared() if row.split is Split.UNDECIDED}
    drawn -= {
        each.case.files for each in checked.used if each.split == Split.TEST
    }  # a copy of a test case stands for it
    cases = [
        replace(each.case, patient=each.patient, split=Split.UNDECIDED if each.case.files in drawn else each.split)
        for each in checked.used
    ]
    if not cases:
        raise InputError(f"{source}: no case can be used; `fedward data check` shows why")
    return cases
