"""Read what the sites of a job share about its dataset."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from difflib import get_close_matches

from pydantic import TypeAdapter, ValidationError

from fedward_autoconfig.inputs.channels import are_shared
from fedward_autoconfig.inputs.silent_sites import STATE_SIZE
from fedward_operator import reasons
from fedward_operator.api.job.status import MOST_DATA_WARNINGS
from fedward_operator.api.site import PublishedDataset
from fedward_operator.api.typed_dicts import DataWarningInStatusDict
from fedward_operator.hub.cache import Heartbeat
from fedward_operator.pods import Problem
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.datasets.inspection import Problem as CaseProblem
from fedward_protocol.datasets.inspection import show_counts, unpack_statistics
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import SENTENCES, Code, Finding
from fedward_protocol.text import listed

_PUBLISHED = TypeAdapter(dict[str, PublishedDataset])
_KNOWN_CODES = frozenset((*SENTENCES, *CaseProblem))
_NOT_INSPECTED = "the dataset inspection has not produced statistics yet (see kubectl describe spol at the site)"
_UNREADABLE = "this hub cannot read the statistics, so upgrade the hub"


@dataclass(frozen=True, slots=True)
class SharedData:
    """What the sites have shared about one dataset: `statistics`, `warnings` and `min_cases`, each by site.

    The `silent` sites have chosen to share no statistics, and at most their number of cases. For any other site
    without statistics, `remedies` says how to get them.
    """

    statistics: dict[str, Statistics] = field(default_factory=dict)
    warnings: dict[str, Mapping[str, int]] = field(default_factory=dict)
    remedies: dict[str, str] = field(default_factory=dict)
    min_cases: dict[str, int] = field(default_factory=dict)
    silent: dict[str, int | None] = field(default_factory=dict)

    def missing(self) -> Problem | None:
        """Return which sites' statistics a job with `model.auto` waits for, with remedies; None if none are missing."""
        if not self.remedies:
            return None
        sites_by_remedy: dict[str, list[str]] = {}
        for site, remedy in self.remedies.items():
            sites_by_remedy.setdefault(remedy, []).append(site)
        texts = "; ".join(f"{', '.join(sites)}: {remedy}" for remedy, sites in sites_by_remedy.items())
        return Problem(reasons.STATISTICS_MISSING, f"model.auto is waiting for what these sites share. {texts}")

    def summary(self, *, targets: Collection[str] = (), channels: Sequence[str] = ()) -> str | None:
        """Return one line that lists how the sites' data differ, and how often each warning occurs at each site.

        Problems that the job's choice of `channels` solves are left out. The result is None if no
        site has shared statistics.
        """
        if not self.statistics:
            return None
        differences, counts = self._unsolved(targets, channels)
        texts = [f"{each.code} ({', '.join(each.sites)})" for each in differences]
        texts += [f"{site}: {show_counts(own)}" for site, own in counts.items() if own]
        return "; ".join(dict.fromkeys(texts))[:4096]

    def records(self, *, targets: Collection[str] = (), channels: Sequence[str] = ()) -> list[DataWarningInStatusDict]:
        """Return the warnings of `summary` for the job's status, with one record for each code.

        They have no messages, which would show a site's statistics to everyone who can read the job.
        """
        if not self.statistics:
            return []
        differences, counts = self._unsolved(targets, channels)
        sites: dict[str, set[str]] = defaultdict(set)
        totals: Counter[str] = Counter()
        for difference in differences:
            sites[difference.code].update(difference.sites)
        for site, own in counts.items():
            totals.update(own)
            for code in own:
                sites[code].add(site)
        records = []
        # A site that invents codes must not push those of other sites out of the list.
        for code in sorted(sites, key=lambda code: code not in _KNOWN_CODES)[:MOST_DATA_WARNINGS]:
            record = DataWarningInStatusDict(code=code, sites=sorted(sites[code]))
            if code in totals:
                record["count"] = totals[code]
            records.append(record)
        return records

    def _unsolved(
        self, targets: Collection[str], channels: Sequence[str]
    ) -> tuple[list[Finding], dict[str, dict[str, int]]]:
        """Return the differences between the sites that a job leaves unsolved, and each site's counts by code."""
        solved: set[str] = set()
        if are_shared(channels, self.statistics.values()):
            solved.add(Code.CHANNELS_DIFFER)
        differences = [each for each in compare_sites(self.statistics, targets) if each.code not in solved]
        counts = {
            site: {code: count for code, count in own.items() if code not in solved}
            for site, own in self.warnings.items()
        }
        return differences, counts


def shared_data(
    dataset: str, heartbeats: Mapping[str, Heartbeat | None], described: Collection[str] = ()
) -> SharedData:
    """Collect the statistics and warnings about a dataset from each site's last heartbeat to the hub.

    The job has `described` some sites in `model.auto.patients`, and so expects even an unlisted dataset there.
    """
    shared = SharedData()
    for site, heartbeat in heartbeats.items():
        if heartbeat is None:
            shared.remedies[site] = "connect the site"
            continue
        found = _published(dataset, heartbeat)
        if found is None and (dataset in heartbeat.offer.datasets or site in described):
            shared.silent[site] = (heartbeat.offer.cases or {}).get(dataset)
        elif found is None:
            shared.remedies[site] = _explain_unlisted(dataset, heartbeat.offer.datasets)
        elif isinstance(found, str):
            shared.remedies[site] = found
        elif (statistics := unpack_statistics(found.statistics)) is None:
            shared.remedies[site] = _UNREADABLE
        else:
            shared.statistics[site] = statistics
            shared.warnings[site] = found.warnings
            shared.min_cases[site] = found.min_cases
    return shared


def _explain_unlisted(dataset: str, offered: Sequence[str]) -> str:
    remedy = f'add the dataset "{dataset}" to the SitePolicy'
    if offered:
        closest_first = get_close_matches(dataset, offered, n=len(offered), cutoff=0)
        remedy = f"correct data.dataset to one of the offered datasets ({listed(closest_first)}), or {remedy}"
    return f"{remedy}. If it is there with share: none, {STATE_SIZE}"


def _published(dataset: str, heartbeat: Heartbeat) -> PublishedDataset | str | None:
    """Return the statistics that a site publishes for a dataset, or why they have not come; None if none will."""
    try:
        found = _PUBLISHED.validate_json(heartbeat.statistics or "{}").get(dataset)
    except ValidationError:
        return _UNREADABLE
    if found is None or found.statistics:
        return found
    if found.min_cases > 1:
        # The site shares no count below its minCases, so the hub cannot distinguish the two causes.
        return (
            f"either the dataset has fewer usable patients than its minCases of {found.min_cases}, and the site must "
            f"be removed from the job, or {_NOT_INSPECTED}"
        )
    return _NOT_INSPECTED
