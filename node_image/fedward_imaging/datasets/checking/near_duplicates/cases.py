"""The near-duplicates among the cases of one dataset, or of several on one machine. All of this stays at the site."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

from fedward_imaging.datasets.cases import Case, Checked
from fedward_imaging.datasets.checking.cache.entries import key_of_all_cases, open_record
from fedward_imaging.datasets.checking.cache.versions import digest_of
from fedward_imaging.datasets.checking.near_duplicates.search import Pair, find_near_copies, groups_of
from fedward_protocol.datasets.seen_patients import inflates_score
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.splits import Split

_TOGETHER = "cases are near-duplicates of other cases, so they share a split, or only the held-out ones are used"
_DIVIDED = "cases are near-duplicates of other cases in another split, so the scores may be too high"
_ELSEWHERE = "cases are near-duplicates of other cases at another site"
REMEDY = "View the pairs with fedward data check --html. If a pair spans two splits or sites, remove one of its cases."


@dataclass(frozen=True, slots=True)
class NearCopies:
    """The result of searching one dataset.

    Attributes:
        cases: all cases of the folder. After `with_splits`, the `split` of each is the split of a new job.
        signatures: the signature of each case; empty if it is unusable or excluded.
        pairs: the near-duplicates that count as different patients, by their positions in `cases`.
        root: the folder of the dataset, whose record keeps the pairs.
    """

    cases: Sequence[Case] = field(default=(), repr=False)
    signatures: Sequence[bytes] = field(default=(), repr=False)
    pairs: Sequence[Pair] = ()
    root: Path | None = None

    @classmethod
    def among(cls, checked: Sequence[Checked[Any]], patients: Sequence[str], root: Path | None = None) -> NearCopies:
        """Search the usable cases."""
        signatures = [each.signature if each.is_usable else b"" for each in checked]
        return cls([each.case for each in checked], signatures, search_once(root, signatures, patients), root)

    def with_splits(self, splits: Sequence[Split]) -> NearCopies:
        """Return the result with each case's final split. A declared test case stays one in a job without a test."""
        pairs = zip(self.cases, splits, strict=True)
        return replace(
            self,
            cases=[
                case if case.split == Split.TEST and not split.is_used else replace(case, split=split)
                for case, split in pairs
            ],
        )

    def groups(self) -> list[set[int]]:
        """Return the positions of the cases in each group of near-duplicates."""
        return groups_of((pair.first, pair.second) for pair in self.pairs)

    def notices(self) -> tuple[SiteFinding, ...]:
        """Return a note about the near-duplicates, or a warning about those that make a score too high."""
        groups = [[self.cases[position] for position in sorted(group)] for group in self.groups()]
        divided = [group for group in groups if is_divided(group)]
        if divided:
            names = [case.name for group in divided for case in group]
            return finding_about(names, Code.NEAR_COPIES, _DIVIDED, REMEDY)
        names = [case.name for group in groups for case in group]
        notes = finding_about(names, Code.NEAR_COPIES, _TOGETHER, "View the pairs with fedward data check --html.")
        return tuple(note.changed(severity="note") for note in notes)


def is_divided(cases: Sequence[Case]) -> bool:
    """Return whether one of these near-duplicates is scored, while the model learns from another."""
    splits = {case.split for case in cases}
    return any(inflates_score(use, split) for use in splits for split in splits)


def search_once(root: Path | None, signatures: Sequence[bytes], owners: Sequence[str]) -> list[Pair]:
    """Return the result of `find_near_copies`, from the record of the dataset `root` if the arguments are the same."""
    inputs = digest_of([hashlib.sha256(each).hexdigest() for each in signatures], list(owners))
    with open_record(root) as record:
        return record.once(key_of_all_cases(inputs), list[Pair], lambda: find_near_copies(signatures, owners))


def resembling(
    root: Path | None, originals: Sequence[bytes], signatures: Sequence[bytes], owners: Sequence[str]
) -> list[int]:
    """Return the positions of the `signatures` that are near-duplicates of `originals`. Nothing else is recorded."""

    def search() -> list[int]:
        # All scans take part, because a copy is told from a stranger by how alike the dataset's scans usually are.
        wanted = range(len(signatures), len(signatures) + len(originals))
        pairs = find_near_copies([*signatures, *originals], [*owners, *[""] * len(originals)], wanted)
        groups = groups_of((pair.first, pair.second) for pair in pairs)
        return sorted(at for group in groups if max(group) >= len(signatures) for at in group if at < len(signatures))

    inputs = digest_of([hashlib.sha256(each).hexdigest() for each in (*signatures, *originals)], list(owners))
    with open_record(root) as record:
        return record.once(key_of_all_cases(inputs), list[int], search) if any(originals) else []


class SiteCase(NamedTuple):
    """A case with the name of its site."""

    site: str
    case: Case

    @property
    def key(self) -> tuple[str, str]:
        """The names of the site and the case."""
        return self.site, self.case.name


def pairs_of_sites(sites: Mapping[str, NearCopies]) -> list[tuple[SiteCase, SiteCase]]:
    """Search for near-duplicates between several datasets. Return those, and then the ones within each dataset."""
    cases = {site: [SiteCase(site, case) for case in found.cases] for site, found in sites.items()}
    everyone = [each for own in cases.values() for each in own]
    signatures = [each for found in sites.values() for each in found.signatures]
    root = next((found.root for found in sites.values()), None)
    between = search_once(root, signatures, [each.site for each in everyone])
    pairs = [(everyone[pair.first], everyone[pair.second]) for pair in between]
    for site, found in sites.items():
        pairs += [(cases[site][pair.first], cases[site][pair.second]) for pair in found.pairs]
    return pairs


def named_groups(pairs: Sequence[tuple[SiteCase, SiteCase]]) -> list[set[tuple[str, str]]]:
    """Return the groups that the pairs connect, with the site and the name of each case."""
    return groups_of((first.key, second.key) for first, second in pairs)


def notices_between_sites(site: str, pairs: Sequence[tuple[SiteCase, SiteCase]]) -> list[SiteFinding]:
    """Return the warning about those of a site's cases that have near-duplicates at other sites."""
    between = [pair for pair in pairs if pair[0].site != pair[1].site]
    names = {each.case.name for pair in between for each in pair if each.site == site}
    return list(finding_about(sorted(names), Code.NEAR_COPIES, _ELSEWHERE, REMEDY))
