"""The statistics and warnings that result from reading the datasets of a local run's sites."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from fedward_autoconfig.inputs.channels import are_shared
from fedward_cli.records import DataWarning
from fedward_cli.records.preparation import common_statement, sites_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.split_sizes import SplitSizes
from fedward_protocol.datasets.statistics import Statistics, TargetStatistics
from fedward_protocol.findings import SEE_CHECK, Code
from fedward_protocol.text import listed

if TYPE_CHECKING:
    from fedward_protocol.findings import SiteFinding


@dataclass(frozen=True, slots=True)
class DataFinding:
    """A warning about a site's data, with details that only the terminal shows.

    `cases` has the names of the affected cases. `hint` is extra advice, such as a setting to add, and may name the
    columns of the site's tables.
    """

    warning: DataWarning
    cases: tuple[str, ...] = ()
    hint: str = ""

    @property
    def remedy(self) -> str:
        """The warning's remedy, for places in which `hint` follows it."""
        return self.warning.remedy.removesuffix(SEE_CHECK) if self.hint else self.warning.remedy

    def as_fact(self) -> DataFinding:
        """Return this finding as one that needs no action."""
        return replace(self, warning=self.warning.model_copy(update={"needs_action": False}))

    def __str__(self) -> str:
        warning = self.warning
        cases = f" ({listed(self.cases, 3)})" if self.cases else ""
        remedy = "".join(f"\n    {line}" for line in (self.remedy, *self.hint.splitlines()) if line)
        where = f"{listed(warning.sites)}: " if warning.sites else ""
        return f"{where}{warning.code}: {warning.message}{cases}{remedy}"


def of_notices(
    site: str, notices: Sequence[SiteFinding], *, are_skipped: bool = False, small_groups: Sequence[str] = ()
) -> Iterator[DataFinding]:
    """Convert a site's notices, and keep what can name its patients apart from the warning that is passed on.

    A warning whose code is among `small_groups` gets no number of cases, because that would describe too few patients.
    """
    for notice in notices:
        count = 0 if notice.code in small_groups else len(notice.cases)
        message = _with_count(notice.message, count, are_skipped=are_skipped)
        warning = DataWarning(
            code=notice.code,
            sites=(site,),
            message=message,
            remedy=notice.finding.remedy,
            statement=notice.message,
            skipped=count if are_skipped else 0,
            affected=0 if are_skipped else count,
            alternatives=notice.finding.alternatives,
            needs_action=notice.finding.needs_action,
        )
        yield DataFinding(warning, notice.cases, notice.hint)


def _with_count(statement: str, count: int, *, are_skipped: bool) -> str:
    effect = "skipped" if are_skipped else "affected"
    return f"{statement}; {count} case{'' if count == 1 else 's'} {effect}" if count else statement


def by_cause(findings: Sequence[DataFinding]) -> list[DataFinding]:
    """Merge the findings that ask for the same action into one, with all of their sites and cases."""
    groups: dict[tuple[object, str], list[DataFinding]] = {}
    for each in findings:
        groups.setdefault((each.warning.cause, each.hint), []).append(each)
    merged = []
    for (_, hint), group in groups.items():
        warnings = [each.warning for each in group]
        code, remedy, needs_action = warnings[0].cause
        sites, message = sites_of(warnings), common_statement(warnings)
        skipped = sum(each.skipped for each in warnings)
        warning = DataWarning(
            code=code, sites=sites, message=message, remedy=remedy, skipped=skipped, needs_action=needs_action
        )
        # Sites can give their cases the same names.
        cases = (
            f"{case} at {listed(each.warning.sites)}" if len(each.warning.sites) < len(sites) else case
            for each in group
            for case in each.cases
        )
        merged.append(DataFinding(warning, tuple(dict.fromkeys(cases)), hint))
    return merged


def in_full(findings: Sequence[DataFinding]) -> Iterator[str]:
    """Yield one warning with its remedy for each cause that needs action."""
    for message in describe_causes([each for each in findings if each.warning.needs_action]):
        yield f"warning: {message}"


def describe_causes(findings: Sequence[DataFinding]) -> Iterator[str]:
    """Yield one message for each cause, with its sites, its cases and its remedy."""
    for each in by_cause(findings):
        message = _with_count(each.warning.message, len(each.cases), are_skipped=bool(each.warning.skipped))
        counted = each.warning.model_copy(update={"message": message})
        yield str(replace(each, warning=counted))


@dataclass(slots=True)
class SiteData:
    """The statistics and warnings from reading the data of a local run's sites.

    `statistics` leaves out the sites without usable data. Test cases are counted in `usable`, but not in `statistics`.
    """

    statistics: dict[str, Statistics] = field(default_factory=dict)
    findings: list[DataFinding] = field(default_factory=list)
    usable: dict[str, tuple[int, int]] = field(default_factory=dict)
    """The numbers of usable cases and of patients, by site."""
    inventory: list[str] = field(default_factory=list)
    """A line for each site on how its files were understood."""
    declares_patients: dict[str, bool] = field(default_factory=dict)
    """Whether a site declares the patient of every case, by site."""
    near_copies: list[set[tuple[str, str]]] = field(default_factory=list)
    """The groups of near-duplicates, with the site and the name of each case. They are never stored."""
    refusals: list[DataFinding] = field(default_factory=list)
    """One finding for each site whose dataset could not be opened."""
    splits: dict[str, SplitSizes] = field(default_factory=dict)
    """The number of patients in each split, also at the sites that are too small for statistics."""
    fitted_cases: dict[str, int] = field(default_factory=dict)
    """The cases of all splits at each site with `data.fitSplit`, whose test need not have the job's fraction."""
    with_small_class: dict[str, frozenset[str]] = field(default_factory=dict)
    """The held-out splits of each site in which a class has fewer than `minCases` patients."""

    def before_split(self, test_fraction: float | None) -> dict[str, Statistics]:
        """Return the statistics with counts that include the job's test cases and patients, as on a hub."""
        kept = 1 - (test_fraction or 0)
        whole = {}
        for name, site in self.statistics.items():
            if name in self.fitted_cases:
                counts = {"cases": self.fitted_cases[name], "patients": self.splits[name].patients}
            else:
                counts = {"cases": round(site.cases / kept), "patients": round(site.patients / kept)}
            # Otherwise the test cases would look like cases of a withheld class.
            targets = tuple(_scaled(target, counts["cases"] / max(1, site.cases)) for target in site.targets)
            whole[name] = site.model_copy(update={**counts, "targets": targets})
        return whole

    def targets(self) -> list[str]:
        """Return the names of all sites' classification targets. Each label of a multi-label column is one target."""
        names = {class_name(each.name): each.name for site in self.statistics.values() for each in site.targets}
        return list(names.values())

    def unsolved(self, channels: Sequence[str] = ()) -> list[DataFinding]:
        """Return the data warnings that still apply to a job that reads only these channels."""
        solved = (Code.CHANNELS_DIFFER,) if are_shared(channels, self.statistics.values()) else ()
        return [each for each in self.findings if each.warning.code not in solved]


def _scaled(target: TargetStatistics, factor: float) -> TargetStatistics:
    """Multiply the count of each class by `factor`. A withheld count stays unknown."""
    classes = []
    for counted in target.classes:
        cases = None if counted.cases is None else round(counted.cases * factor)
        classes.append(counted.model_copy(update={"cases": cases}))
    return target.model_copy(update={"classes": tuple(classes)})
