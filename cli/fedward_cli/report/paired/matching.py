"""Find the same case in several runs, wherever its dataset lay, and decide whether it has changed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import combinations
from pathlib import Path

from fedward_cli.folders.run_data import UsedData
from fedward_cli.report.paired.cases import CaseKey, ScoredCase

_Cases = Mapping[str, ScoredCase]
"""The cases that one run has scored of one dataset, by their names."""


def with_common_keys(runs: Sequence[Mapping[CaseKey, ScoredCase]]) -> list[dict[CaseKey, ScoredCase]]:
    """Return each run's cases, with the same key for a case in all runs even if its dataset has been moved."""
    known: dict[Path, _Cases] = {}
    matched = []
    for cases in runs:
        unmatched = dict(known)
        own: dict[CaseKey, ScoredCase] = {}
        for folder, of_dataset in _by_dataset(cases).items():
            common = _find_dataset(of_dataset, unmatched)
            if common is None:
                # The folder may have held another dataset in an earlier run.
                common = folder / str(len(known)) if folder in known else folder
                known[common] = of_dataset
            unmatched.pop(common, None)
            own |= {CaseKey(common, name): case for name, case in of_dataset.items()}
        matched.append(own)
    return matched


def has_changed(versions: Sequence[ScoredCase]) -> bool:
    """Return whether several runs have scored a case on different scans or labels, or may have."""
    linked = _with_linked_digests([case.data for case in versions])
    cases = [replace(case, data=data) for case, data in zip(versions, linked, strict=True)]
    return not all(_is_same_case(one, other) for one, other in combinations(cases, 2))


def _is_same_case(one: ScoredCase, other: ScoredCase) -> bool:
    if not one.data.digests.isdisjoint(other.data.digests):
        return True
    # Some file differs, which need not concern this case. A program may take its classes from any file.
    for name in one.predictions.keys() & other.predictions.keys():
        if one.predictions[name].is_positive != other.predictions[name].is_positive:
            return False
    if one.content and other.content:
        return one.content == other.content
    if one.member and other.member and one.member.case == other.member.case and one.member.image and other.member.image:
        # One run continues the other and has its key, so fingerprints of any form can be compared.
        return (one.member.image, one.member.label) == (other.member.image, other.member.label)
    return one.data.is_same_as(other.data)


def _with_linked_digests(used: Sequence[UsedData]) -> list[UsedData]:
    """Join the digests of runs that follow each other while their program adds files to the data folder."""
    chains: list[frozenset[str]] = []
    for data in used:
        touching = [chain for chain in chains if chain & data.digests]
        chains = [chain for chain in chains if chain not in touching]
        chains.append(data.digests.union(*touching))
    return [
        replace(data, digests=next((chain for chain in chains if chain & data.digests), data.digests)) for data in used
    ]


def _by_dataset(cases: Mapping[CaseKey, ScoredCase]) -> dict[Path, dict[str, ScoredCase]]:
    datasets: dict[Path, dict[str, ScoredCase]] = defaultdict(dict)
    for key, case in cases.items():
        datasets[key.data][key.case] = case
    return datasets


def _find_dataset(cases: _Cases, known: Mapping[Path, _Cases]) -> Path | None:
    """Return the known dataset with the same files, or else with some of the same cases, or else in the same folder."""
    own = next(iter(cases.values()))
    ranks = {}
    for common, others in known.items():
        other = next(iter(others.values()))
        has_same_files = not own.data.digests.isdisjoint(other.data.digests)
        shared = (name for name in cases.keys() & others.keys() if cases[name].content)
        shares_cases = any(cases[name].content == others[name].content for name in shared)
        signs = (has_same_files, shares_cases, own.data.folder == other.data.folder)
        if any(signs):
            ranks[common] = (*signs, own.site == other.site)
    return max(ranks, key=ranks.__getitem__, default=None)
