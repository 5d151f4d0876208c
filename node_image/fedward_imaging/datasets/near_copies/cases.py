"""The near copies among the cases of one data set, or of several on one machine. All of this stays at the site."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from fedward_imaging.datasets.cases import Case, Checked, Notice, notice_about
from fedward_imaging.datasets.near_copies.search import Pair, find_near_copies, groups_of
from fedward_protocol.datasets.comparison import listed
from fedward_protocol.datasets.data_warnings import DataWarning, between_sites
from fedward_protocol.datasets.notices import NoticeCode

REMEDY = (
    "fedward data check --html shows the pairs. Remove the repeats, or declare each pair as one patient of one site."
)


@dataclass(frozen=True, slots=True)
class NearCopies:
    """The result of searching one data set.

    Attributes:
        cases: all cases of the folder.
        signatures: the signature of each case; empty if it is unusable or excluded.
        pairs: the near copies that count as different patients, by their positions in `cases`.
    """

    cases: Sequence[Case] = field(default=(), repr=False)
    signatures: Sequence[bytes] = field(default=(), repr=False)
    pairs: Sequence[Pair] = ()

    @classmethod
    def among(cls, checked: Sequence[Checked[Any]], patients: Sequence[str]) -> NearCopies:
        """Search the usable cases."""
        signatures = [each.signature if each.is_usable else b"" for each in checked]
        return cls([each.case for each in checked], signatures, find_near_copies(signatures, patients))

    def groups(self) -> list[set[int]]:
        """Return the positions of the cases in each group of near copies."""
        return groups_of((pair.first, pair.second) for pair in self.pairs)

    def notices(self) -> tuple[Notice, ...]:
        """Return the warning about near copies, if there are any."""
        names = [self.cases[position].name for group in self.groups() for position in sorted(group)]
        return notice_about(names, NoticeCode.NEAR_COPIES, "cases have nearly the same scan as another case", REMEDY)


class SiteCase(NamedTuple):
    """A case with the name of its site."""

    site: str
    case: Case

    @property
    def key(self) -> tuple[str, str]:
        """The names of the site and the case."""
        return self.site, self.case.name


def pairs_of_sites(sites: Mapping[str, NearCopies]) -> list[tuple[SiteCase, SiteCase]]:
    """Search for near copies between several data sets. Return those, and then the ones within each data set."""
    cases = {site: [SiteCase(site, case) for case in found.cases] for site, found in sites.items()}
    everyone = [each for own in cases.values() for each in own]
    signatures = [each for found in sites.values() for each in found.signatures]
    between = find_near_copies(signatures, [each.site for each in everyone])
    pairs = [(everyone[pair.first], everyone[pair.second]) for pair in between]
    for site, found in sites.items():
        pairs += [(cases[site][pair.first], cases[site][pair.second]) for pair in found.pairs]
    return pairs


def warnings_between_sites(pairs: Sequence[tuple[SiteCase, SiteCase]]) -> list[DataWarning]:
    """Return a warning if any of the pairs has its cases at two sites."""
    sites = sorted({each.site for first, second in pairs if first.site != second.site for each in (first, second)})
    message = f"nearly the same scans occur in several of the data sets {listed(sites)}"
    return [between_sites(NoticeCode.NEAR_COPIES, sites, message, REMEDY)] if sites else []
