"""The first table of a paper: the patients by split, hospital, class and subgroup."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from fedward_cli.records import Result, SiteResult
from fedward_cli.records.patients import PatientCount, named_counts
from fedward_cli.report.csv_files import write_csv
from fedward_cli.report.scoreboard import SplitScores
from fedward_cli.report.study import SplitSize, column_name, split_sizes
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_cli.runs import Run
from fedward_node.gateway.scores.patient_counts import ReleasedCounts
from fedward_protocol.datasets.patient_counts import FINDING, LABEL, WITH_FINDING, WITHOUT_FINDING
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.scores.clinical import FALSE_LESIONS
from fedward_protocol.scores.marked_sizes import SCAN_SENSITIVITY
from fedward_protocol.scores.presence import DICE_PRESENT
from fedward_protocol.text import listed

_OTHER = "other or unknown"


class _Row(NamedTuple):
    """A class or a subgroup; all patients if `column` is empty."""

    column: str = ""
    value: str = ""
    is_class: bool = False

    @property
    def is_label(self) -> bool:
        """Whether a segmentation's row is that of one region."""
        return self.is_class and self.column == LABEL


_ALL = _Row()
_Counts = dict[_Row, int | None]
"""The patients of one split at one site. A number that the site has withheld is None."""
_BySplit = Mapping[str, Mapping[str, _Counts]]
"""The counts by split and site."""


@dataclass(frozen=True, slots=True)
class PatientTables:
    """The patients of a run.

    Attributes:
        overall: those of all hospitals together, with a column for each split.
        by_site: the same rows for each hospital; empty if there is only one.
        counts: a row for each known number, as `patients.csv` has it. With a secure sum, a row without a site
            counts all hospitals together.
    """

    overall: Table
    by_site: Table
    notes: Sequence[str]
    counts: Sequence[tuple[str, str, str, str, str, int]]


def write_patients(path: Path, tables: PatientTables | None) -> None:
    """Write the known numbers as CSV, or remove an earlier file if there are none."""
    if tables:
        write_csv(path, ("split", "site", "kind", "column", "value", "patients"), tables.counts)
    else:
        path.unlink(missing_ok=True)


def patient_tables(run: Run, board: list[SplitScores]) -> PatientTables | None:
    """Return the tables of a run's patients; None if nothing is known beyond the sizes of the splits.

    Where a site has sent no count, as those of release 0.12 do not, its scores may have it.
    """
    result = run.result
    released = {site.name: _released(run, site) for site in result.sites}
    by_split: dict[str, dict[str, _Counts]] = {}
    for split, sizes in split_sizes(result, board).items():
        by_split[split] = {site: _counts(result, site, split, size, released[site]) for site, size in sizes.items()}
    totals = {split: _total(result, split, sites) for split, sites in by_split.items()}
    everyone = [counts for sites in by_split.values() for counts in sites.values()]
    everyone += filter(None, totals.values())
    known = {row for counts in everyone for row, number in counts.items() if number is not None}
    if not (known - {_ALL} or any(released.values())):
        return None
    rows = list(dict.fromkeys(row for counts in sorted(everyone, key=len, reverse=True) for row in counts))
    rows = [row for row in rows if row.value != _OTHER or any(counts.get(row) for counts in everyone)]
    if result.regions and not any(row.is_label for row in known):
        rows = [row for row in rows if not row.is_label]

    terms = [column_name(split, result) for split in by_split]
    overall = []
    for row in rows:
        cells = [_cell(row, _parts(row, sites, totals[split], result)) for split, sites in by_split.items()]
        overall.append([_name(row, result), *cells])
    by_site = []
    for site in result.sites if len(result.sites) > 1 else ():
        for row in rows:
            cells = [_cell(row, [sites[site.name]]) if site.name in sites else "" for sites in by_split.values()]
            by_site.append([f"{site.name}, {_name(row, result)}", *cells])
    return PatientTables(
        overall=Table(["number (%)", *terms], overall),
        by_site=Table(["number (%)", *terms], by_site),
        notes=list(_notes(result, by_split, rows, released)),
        counts=[*_known_counts(by_split), *_known_counts(_overall_counts(by_split, totals, result))],
    )


def _total(result: Result, split: str, sites: Mapping[str, _Counts]) -> _Counts:
    """Return the counts of a secure sum's members together; nothing unless all of them belong to the split."""
    total = result.summed_test
    if total is None or not set(total.members) <= sites.keys():
        return {}
    own = [each for each in total.patients if each.split == split]
    return {_Row(each.column, each.value, each.is_class): each.patients for each in own}


def _parts(row: _Row, sites: Mapping[str, _Counts], total: _Counts, result: Result) -> list[_Counts]:
    """Return the counts that add up to a row: those of the sites, or the total in place of its members."""
    if row not in total or _ALL not in total or result.summed_test is None:
        return list(sites.values())
    return [total, *(counts for site, counts in sites.items() if site not in result.summed_test.members)]


def _overall_counts(by_split: _BySplit, totals: Mapping[str, _Counts], result: Result) -> _BySplit:
    """Return the counts of all sites together, under no site's name, for each row that a total helps to complete."""
    overall: dict[str, _Counts] = {split: {} for split in totals}
    for split, total in totals.items():
        for row in total:
            numbers = [counts.get(row) for counts in _parts(row, by_split[split], total, result)]
            overall[split][row] = None if None in numbers else sum(filter(None, numbers))
    return {split: {"": counts} for split, counts in overall.items()}


def _released(run: Run, site: SiteResult) -> Sequence[PatientCount]:
    """Return a site's counts. A local run's folder also has those that secure aggregation hides from the hub."""
    # The total of a secure sum, minus these counts, would be another member's few patients.
    if run.plan is None or not run.plan.aggregation.is_secure or site.name in run.result.summed_sites:
        return site.patients
    try:
        counts = ReleasedCounts(run.files.gateway(site.name)).of_job(run.plan.job.uid)
    except PermissionError:  # only a run's owner can read a gateway's state
        return site.patients
    return named_counts(counts, run.plan) or site.patients


def _counts(result: Result, site: str, split: str, size: SplitSize, released: Sequence[PatientCount]) -> _Counts:
    own_split = "test" if split == "external" else split
    counts: _Counts = {_ALL: None}
    for each in released:
        if each.split == own_split:
            counts[_Row(each.column, each.value, each.is_class)] = each.patients
    if counts[_ALL] is None and not size.has_noise and not _may_omit_healthy(result, site, split):
        is_declared = site not in result.sites_with(Trait.PATIENTS_UNDECLARED)
        counts[_ALL] = size.patients if is_declared else size.cases
    for row, patients in _scored_classes(result, site, split, counts[_ALL]):
        if counts.get(row) is None:
            counts[row] = patients
    return _with_other_groups(counts)


def _may_omit_healthy(result: Result, site: str, split: str) -> bool:
    """Return whether a segmentation's test has no score that also counts the unmarked healthy patients."""
    if not result.regions or split not in ("test", "external"):
        return False
    return not any((score.site, score.split, score.metric) == (site, split, FALSE_LESIONS) for score in result.scores)


def _scored_classes(result: Result, site: str, split: str, total: int | None) -> Iterator[tuple[_Row, int]]:
    """Yield the patients of each class that a site's exact scores count."""
    scores = [each for each in result.scores if (each.site, each.split) == (site, split) and not each.has_noise]
    sizes = {(each.metric, each.label): each.patients for each in scores if each.patients and each.statistic != "gain"}
    yield from _scored_findings(sizes, result.regions, total)
    if not (rule := result.decision_rule):
        return
    names = rule.names_by_target()
    for target in rule.targets:
        for key, name in names.get(target.name, {}).items():
            label = key if len(rule.labels) > 1 else ""
            if len(target.classes) == 2 and (negative := sizes.get(("specificity", label))):
                yield _Row(target.name, target.classes[0], is_class=True), negative
            if positive := sizes.get(("sensitivity", label)):
                yield _Row(target.name, name, is_class=True), positive


def _scored_findings(
    sizes: Mapping[tuple[str, str], int], regions: Sequence[str], total: int | None
) -> Iterator[tuple[_Row, int]]:
    """Yield a segmentation's patients with a finding and with each label. `sizes` are those of its scores."""
    with_finding = sizes.get((DICE_PRESENT, ""))
    if len(regions) == 1:
        with_finding = with_finding or sizes.get((SCAN_SENSITIVITY, regions[0]))
    if with_finding:
        if total is not None:
            yield _Row(FINDING, WITHOUT_FINDING, is_class=True), total - with_finding
        yield _Row(FINDING, WITH_FINDING, is_class=True), with_finding
    for region in regions if len(regions) > 1 else ():
        if with_label := sizes.get((DICE_PRESENT, region)) or sizes.get((SCAN_SENSITIVITY, region)):
            yield _Row(LABEL, region, is_class=True), with_label


def _with_other_groups(counts: _Counts) -> _Counts:
    """Add the patients who are in none of a column's subgroups, after those."""
    columns: dict[tuple[str, bool], _Counts] = {}
    for row, number in counts.items():
        columns.setdefault((row.column, row.is_class), {})[row] = number
    found: _Counts = {}
    for (column, is_class), own in columns.items():
        found |= own
        if column and not is_class:
            total = counts[_ALL]
            is_known = total is not None and None not in own.values()
            other = (total or 0) - sum(filter(None, own.values())) if is_known else None
            found.setdefault(_Row(column, _OTHER), other)
    return found


def _cell(row: _Row, sites: Sequence[_Counts]) -> str:
    """Return the sum of some sites' counts, with its share if no site's count is missing."""
    known = [number for counts in sites if (number := counts.get(row)) is not None]
    if len(known) < len(sites):
        return Figure(f"at least {sum(known)}", "at least", value=sum(known)) if sum(known) else UNKNOWN
    totals = [total for counts in sites if (total := counts[_ALL])]
    if row == _ALL or len(totals) < len(sites):
        return Figure.of(str(sum(known)))
    percent = f"{sum(known) / sum(totals):.1%}"
    return Figure(f"{sum(known)} ({percent})", value=sum(known), percent=percent.removesuffix("%"))


def _name(row: _Row, result: Result) -> str:
    if result.regions and row.is_label:
        return f"{LABEL}: {result.label_name(row.value)}"
    return f"{result.counted}s" if row == _ALL else f"{row.column}: {row.value}"


def _known_counts(by_split: _BySplit) -> Iterator[tuple[str, str, str, str, str, int]]:
    for split, sites in by_split.items():
        for site, counts in sites.items():
            for row, number in counts.items():
                kind = "all" if row == _ALL else "class" if row.is_class else "subgroup"
                if number is not None and (number or row.value != _OTHER):
                    yield split, site, kind, row.column, row.value, number


def _notes(
    result: Result, by_split: _BySplit, rows: Sequence[_Row], released: Mapping[str, Sequence[PatientCount]]
) -> Iterator[str]:
    if result.decision_rule and result.counted == "patient" and not result.decision_rule.classifies_patients:
        yield "A patient counts in each class that one of their scans has."
    if result.regions and any(row.is_label for row in rows):
        yield f"A {result.counted} counts for each label that their ground truth has."
    if undeclared := result.sites_with(Trait.PATIENTS_UNDECLARED):
        yield f"Each case counts as a patient at {listed(undeclared)}, where no patients are declared."
    everyone = [counts for sites in by_split.values() for counts in sites.values()]
    if all(counts.get(row) is not None for counts in everyone for row in rows):
        return
    if result.summed_sites:
        yield (
            f"The numbers of training and test patients of {listed(result.summed_sites)} leave only in a secure sum, "
            "except for the size of each test. The sum has no classes of training patients, and no subgroups."
        )
    released = {site: counts for site, counts in released.items() if counts or site not in result.summed_sites}
    yield 'A dash is an unknown number, and "at least" leaves out the hospitals that have not sent theirs.'
    if silent := [site for site, counts in released.items() if not counts]:
        yield (
            f"The numbers of {listed(silent)} are only those of the scores. A hospital sends no others if its policy "
            "withholds them, in a job with noise or one that was planned for version 0.12, or if its patients differ "
            "by only a few from those of an earlier job."
        )
    if any(each.patients is None for counts in released.values() for each in counts):
        yield (
            "A hospital withholds the columns that its policy does not list, and numbers that would describe fewer "
            "patients than its minCases, also by subtraction."
        )
    is_secure = result.network is not None and result.network.is_secure
    unsummed = [counts for site, counts in by_split.get("training", {}).items() if site not in result.summed_sites]
    if is_secure and any(counts[_ALL] is None for counts in unsummed):
        yield "With secure aggregation, the numbers of training patients stay at the hospitals."
