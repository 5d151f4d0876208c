"""The statistics and warnings that result from reading the datasets of a local run's sites."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from fedward_autoconfig.inputs.channels import are_shared
from fedward_cli.records.preparation import common_statement, sites_of
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.split_sizes import SplitSizes
from fedward_protocol.datasets.statistics import Statistics, TargetStatistics
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.text import listed


def of_site(
    site: str, findings: Iterable[SiteFinding], *, are_skipped: bool = False, small_groups: Sequence[str] = ()
) -> Iterator[SiteFinding]:
    """Add the site and the number of cases to a dataset's findings, for a run's report.

    A finding whose code is among `small_groups` gets no number, because that would describe too few patients.
    """
    for each in findings:
        count = 0 if each.code in small_groups else len(each.cases)
        yield each.changed(sites=(site,), count=count, are_skipped=are_skipped)


def by_cause(findings: Iterable[SiteFinding]) -> list[SiteFinding]:
    """Merge the findings that ask for the same action into one, with all of their sites and cases."""
    groups: dict[tuple[object, str], list[SiteFinding]] = {}
    for each in findings:
        groups.setdefault((each.finding.cause, each.hint), []).append(each)
    merged = []
    for (_, hint), group in groups.items():
        shared = [each.finding for each in group]
        sites = sites_of(shared)
        # Sites can give their cases the same names.
        cases = dict.fromkeys(
            f"{case} at {listed(each.finding.sites)}" if len(each.finding.sites) < len(sites) else case
            for each in group
            for case in each.cases
        )
        finding = shared[0].changed(sites=sites, message=common_statement(shared), count=len(cases))
        merged.append(SiteFinding(finding, tuple(cases), hint))
    return merged


def with_details(found: SiteFinding) -> str:
    """Format a finding for the terminal, which alone shows its cases and its hint."""
    finding = found.finding
    text = f"{listed(finding.sites)}: " if finding.sites else ""
    text += f"{finding.code}: {finding.message}"
    if finding.count:
        effect = "skipped" if finding.are_skipped else "affected"
        text += f"; {finding.count} case{'' if finding.count == 1 else 's'} {effect}"
    if found.cases:
        text += f" ({listed(found.cases, 3)})"
    return "\n    ".join(filter(None, (text, found.remedy, *found.hint.splitlines())))


def in_full(findings: Iterable[SiteFinding]) -> Iterator[str]:
    """Yield one warning with its remedy for each cause that needs action."""
    for each in by_cause(each for each in findings if each.finding.needs_action):
        yield each.finding.line(with_details(each))


@dataclass(slots=True)
class SiteData:
    """The statistics and warnings from reading the data of a local run's sites.

    `statistics` leaves out the sites without usable data. Test cases are counted in `usable`, but not in `statistics`.
    """

    statistics: dict[str, Statistics] = field(default_factory=dict)
    findings: list[SiteFinding] = field(default_factory=list)
    usable: dict[str, tuple[int, int]] = field(default_factory=dict)
    """The numbers of usable cases and of patients, by site."""
    inventory: list[str] = field(default_factory=list)
    """A line for each site on how its files were understood."""
    declares_patients: dict[str, bool] = field(default_factory=dict)
    """Whether a site declares the patient of every case, by site."""
    near_copies: list[set[tuple[str, str]]] = field(default_factory=list)
    """The groups of near-duplicates, with the site and the name of each case. They are never stored."""
    refusals: list[SiteFinding] = field(default_factory=list)
    """One finding for each site whose dataset could not be opened."""
    splits: dict[str, SplitSizes] = field(default_factory=dict)
    """The number of patients in each split, also at the sites that are too small for statistics."""
    fitted_cases: dict[str, int] = field(default_factory=dict)
    """The cases of all splits at each site with `data.fitSplit`, whose test need not have the job's fraction."""
    with_small_class: dict[str, frozenset[str]] = field(default_factory=dict)
    """The held-out splits of each site in which a class has fewer than `minCases` patients."""
    unnamed_findings: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """The findings of a column of lists that are too rare to be named, by site. They are never stored."""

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
            # The rounded counts need no longer add up.
            fully_named = tuple(target.name for target in site.targets if site.names_all_classes(target))
            whole[name] = site.model_copy(update={**counts, "targets": targets, "fully_named_targets": fully_named})
        return whole

    def targets(self) -> list[str]:
        """Return the names of all sites' classification targets. Each label of a multi-label column is one target."""
        names = {class_name(each.name): each.name for site in self.statistics.values() for each in site.targets}
        return list(names.values())

    def unsolved(self, channels: Sequence[str] = ()) -> list[SiteFinding]:
        """Return the data warnings that still apply to a job that reads only these channels."""
        solved = (Code.CHANNELS_DIFFER,) if are_shared(channels, self.statistics.values()) else ()
        return [each for each in self.findings if each.code not in solved]


def _scaled(target: TargetStatistics, factor: float) -> TargetStatistics:
    """Multiply the count of each class by `factor`. A withheld count stays unknown."""
    classes = []
    for counted in target.classes:
        cases = None if counted.cases is None else round(counted.cases * factor)
        classes.append(counted.model_copy(update={"cases": cases}))
    return target.model_copy(update={"classes": tuple(classes)})
