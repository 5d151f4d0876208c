"""Compare how the sites number labels, channels and classes, for a bundle or a program that reads the files itself.

The hub takes the numbers from the shared statistics, and the command line from the sites' folders.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import permutations
from typing import TypeVar

from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan
from fedward_protocol.program_syntax import asks_for_cases, syntax_nodes
from fedward_protocol.text import listed

_OR_BY_NAME = "or use a built-in task or federation.cases()"

_Key = TypeVar("_Key", str, tuple[str, str])
_Stored = Mapping[_Key, frozenset[str]]


@dataclass(frozen=True, slots=True)
class Numbering:
    """What stands for each name in a site's files.

    Attributes:
        labels: the numbers or colours of each label in the masks.
        channels: the number of each channel.
        cells: the texts in a table, by column and class.
        folders: the position of each class's folder, by the way of ordering them and the class.
    """

    labels: Mapping[str, frozenset[str]] = field(default_factory=dict)
    channels: Mapping[str, int] = field(default_factory=dict)
    cells: Mapping[tuple[str, str], frozenset[str]] = field(default_factory=dict)
    folders: Mapping[tuple[str, str], int] = field(default_factory=dict)

    @classmethod
    def of_statistics(cls, site: Statistics) -> Numbering:
        """Return the numbers of which a site's statistics show that the files have them."""
        labels = {}
        if site.format != "masks" and not site.layers:  # masks of single labels are numbered only on reading
            labels = {label_name(each.name): frozenset({str(each.value)}) for each in site.labels}
        channels = {}
        if site.format in ("nnunet", "decathlon") and not site.incomplete_channels:
            channels = {each.name: position for position, each in enumerate(site.channels)}
        folders = {}
        for target in site.targets if site.format == "folders" else ():
            # A class that is withheld still has its folder.
            if sum(each.cases or 0 for each in target.classes) == site.cases:
                names = sorted(each.name for each in target.classes)
                folders = {("sorted", class_name(name)): position for position, name in enumerate(names)}
        return cls(labels, channels, folders=folders)


def reads_files_itself(plan: Plan) -> bool:
    """Return whether a job sees the numbers in the files, instead of cases that are matched by name."""
    script = plan.model.script
    return not (plan.model.is_built_in or (script and asks_for_cases(script.files)))


def compare_numberings(plan: Plan, sites: Mapping[str, Numbering]) -> Iterator[Finding]:
    """Yield the differences that concern a job. Where its code may convert the numbers, they are not fatal."""
    if not reads_files_itself(plan):
        return
    yield from _channels(plan, {site: each.channels for site, each in sites.items()})
    if not plan.data.is_unlabelled:
        yield from _labels(plan, {site: each.labels for site, each in sites.items()})
        yield from _cells(plan, {site: each.cells for site, each in sites.items()})
        yield from _folders(plan, {site: each.folders for site, each in sites.items()})


def _mismatch(code: Code, sites: tuple[str, ...], message: str, remedy: str, *, is_fatal: bool) -> Finding:
    """Return a difference between the numberings. It is an error if the job would evidently mix the names up."""
    return Finding(code=code, severity="error" if is_fatal else "warning", sites=sites, message=message, remedy=remedy)


def _channels(plan: Plan, by_site: Mapping[str, Mapping[str, int]]) -> Iterator[Finding]:
    names, sites = _differing(by_site)
    if names:
        message = f"the sites give the channels {listed(names)} different numbers, and this job reads the scans itself"
        remedy = f"store the channels in the same order at all sites, look them up in dataset.json, {_OR_BY_NAME}"
        yield _mismatch(Code.CHANNEL_ORDER_DIFFERS, sites, message, remedy, is_fatal=not _may_convert(plan, names))


def _labels(plan: Plan, by_site: Mapping[str, _Stored[str]]) -> Iterator[Finding]:
    names, sites = _differing(by_site)
    if not names:
        return
    cause = f"the sites declare different values for {listed(names)}"
    # Code that only tells a label from 0 is right as long as no value has two meanings.
    clash = _find_clash(by_site)
    message = f"{clash or cause}, and this job reads the masks itself"
    remedy = f"give each label the same value in the masks of all sites, {_OR_BY_NAME}"
    is_fatal = bool(clash) and not _may_convert(plan, names)
    yield _mismatch(Code.LABEL_VALUES_DIFFER, sites, message, remedy, is_fatal=is_fatal)


def _cells(plan: Plan, by_site: Mapping[str, _Stored[tuple[str, str]]]) -> Iterator[Finding]:
    keys, sites = _differing(by_site)
    if keys:
        names = sorted({name for _, name in keys})
        message = f"the sites' tables write the classes {listed(names)} differently, and this job reads them itself"
        remedy = f"write each class alike at all sites, {_OR_BY_NAME}"
        # Code may well accept both "yes" and 1, so only a cell with two meanings is fatal.
        has_clash = False
        for column in {column for column, _ in keys}:
            of_column = {site: _cells_of(own, column) for site, own in by_site.items()}
            has_clash |= bool(_find_clash(of_column))
        is_fatal = has_clash and not _may_convert(plan, names)
        yield _mismatch(Code.CLASS_ORDER_DIFFERS, sites, message, remedy, is_fatal=is_fatal)


def _cells_of(cells: _Stored[tuple[str, str]], column: str) -> _Stored[str]:
    return {name: texts for (own, name), texts in cells.items() if own == column}


def _folders(plan: Plan, by_site: Mapping[str, Mapping[tuple[str, str], int]]) -> Iterator[Finding]:
    keys, sites = _differing(by_site)
    every_class = {name for own in by_site.values() for _, name in own}
    is_listed = any(target.classes for target in plan.data.targets or ()) or _names_all(plan, every_class)
    if keys and not is_listed:
        names = listed(sorted({name for _, name in keys}))
        message = f"the sites' folders number the classes {names} differently, and this job reads them itself"
        remedy = f"list all classes in the program, and number them by that list, {_OR_BY_NAME}"
        yield _mismatch(Code.CLASS_ORDER_DIFFERS, sites, message, remedy, is_fatal=not _is_hidden(plan))


def _differing(by_site: Mapping[str, Mapping[_Key, object]]) -> tuple[list[_Key], tuple[str, ...]]:
    """Return the keys whose value differs between two sites, and the sites that have such a key."""
    differing: set[_Key] = set()
    for own, other in permutations(by_site.values(), 2):
        differing.update(key for key in own.keys() & other.keys() if own[key] != other[key])
    sites = tuple(site for site, own in by_site.items() if own.keys() & differing)
    return sorted(differing), sites


def _find_clash(by_site: Mapping[str, _Stored[str]]) -> str:
    """Describe a value that stands for different labels at two sites; empty if there is none."""
    for (site, own), (other_site, other) in permutations(by_site.items(), 2):
        for name, rival in permutations(other, 2):
            if name in own and (taken := (own[name] - other[name]) & other[rival]):
                return f"the value {min(taken)} is {name} at {site}, but {rival} at {other_site}"
    return ""


def _may_convert(plan: Plan, names: Collection[str]) -> bool:
    """Return whether a program may look up each site's numbers. A bundle treats all sites alike."""
    script = plan.model.script
    if script is None:
        return False
    reads_description = any("dataset.json" in text for text in script.files.values())
    return _is_hidden(plan) or reads_description or _names_all(plan, names)


def _is_hidden(plan: Plan) -> bool:
    """Return whether the program is only in the trainer's image."""
    return plan.model.script is not None and not plan.model.script.files


def _names_all(plan: Plan, names: Collection[str]) -> bool:
    """Return whether each name is a string in the job's code, or a word in its arguments or its other files."""
    script, bundle = plan.model.script, plan.model.bundle
    strings = []
    texts = []
    if script:
        constants = (node.value for node in syntax_nodes(script) if isinstance(node, ast.Constant))
        strings = [value for value in constants if isinstance(value, str)]
        texts = [*script.args, *(text for key, text in script.files.items() if not key.endswith(".py"))]
    elif bundle:
        # Its metadata describe the outputs, but number nothing.
        texts = [text for key, text in bundle.files.items() if not key.endswith("metadata.json")]
    for text in texts:
        strings += re.split(r"""["',:=\[\]\n]|- """, text) + text.split()
    known = {spelling(each.strip()) for each in set(strings) for spelling in (class_name, label_name)}
    return known.issuperset(names)
