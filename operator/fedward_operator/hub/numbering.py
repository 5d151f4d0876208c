"""Compare how the sites number labels, channels and classes, for a bundle or a program that reads the files itself.

The hub takes the numbers from the shared statistics, and the command line from the sites' folders. Neither knows
whether a program will call `federation.cases()`, so its plan carries the clash to the client, which does.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import permutations
from typing import TypeVar

from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES, Capabilities, Capability
from fedward_operator.hub.planning import FieldError, UnresolvableError
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan
from fedward_protocol.text import listed

_OR_BY_NAME = "use a built-in task or federation.cases(), or set model.convertsNumbers if the code converts them"
_LONGEST_CLASH = 1000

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


def compare_numberings(plan: Plan, sites: Mapping[str, Numbering]) -> Iterator[Finding]:
    """Yield the differences that concern code which reads the files itself. A number with two meanings is an error."""
    if plan.model.is_built_in:
        return
    yield from _channels({site: each.channels for site, each in sites.items()})
    if not plan.data.is_unlabelled:
        yield from _labels({site: each.labels for site, each in sites.items()})
        yield from _cells({site: each.cells for site, each in sites.items()})
        yield from _folders({site: each.folders for site, each in sites.items()})


def clash_for_client(plan: Plan, differences: Iterable[Finding], capabilities: Capabilities = ALL_CAPABILITIES) -> str:
    """Return the `numberingClash` of a new plan, whose job does not declare that it converts the numbers.

    Raises:
        UnresolvableError: the numbers clash, and no client would stop the job. A bundle always reads the files itself,
            and a site of the last release does not check what a program calls.
    """
    clash = ". ".join(f"{each.text} [{each.code}]" for each in differences if each.severity == "error")
    if not clash:
        return ""
    if plan.model.bundle:
        raise UnresolvableError(FieldError(("spec", "model", "bundle"), clash))
    if capabilities.is_ruled_out(Capability.NUMBERING_CLASH):
        text = (
            f"{clash}. Set that field also if the program calls federation.cases(), which cannot be checked, because "
            f"{capabilities.obstacle_to(Capability.NUMBERING_CLASH)}"
        )
        raise UnresolvableError(FieldError(("spec", "model", "script"), text))
    return clash[:_LONGEST_CLASH]


def _mismatch(code: Code, sites: tuple[str, ...], cause: str, remedy: str, *, is_fatal: bool) -> Finding:
    """Return a difference between the numberings. It is an error if it would mix the names up."""
    return Finding(
        code=code,
        severity="error" if is_fatal else "warning",
        sites=sites,
        message=f"{cause}, which misleads code that reads the files itself",
        remedy=f"{remedy}, {_OR_BY_NAME}",
    )


def _channels(by_site: Mapping[str, Mapping[str, int]]) -> Iterator[Finding]:
    names, sites = _differing(by_site)
    if names:
        cause = f"the sites give the channels {listed(names)} different numbers"
        remedy = "store the channels in the same order at all sites"
        yield _mismatch(Code.CHANNEL_ORDER_DIFFERS, sites, cause, remedy, is_fatal=True)


def _labels(by_site: Mapping[str, _Stored[str]]) -> Iterator[Finding]:
    names, sites = _differing(by_site)
    if not names:
        return
    # Code that only tells a label from 0 is right as long as no value has two meanings.
    clash = _find_clash(by_site)
    cause = clash or f"the sites declare different values for {listed(names)}"
    remedy = "give each label the same value in the masks of all sites"
    yield _mismatch(Code.LABEL_VALUES_DIFFER, sites, cause, remedy, is_fatal=bool(clash))


def _cells(by_site: Mapping[str, _Stored[tuple[str, str]]]) -> Iterator[Finding]:
    keys, sites = _differing(by_site)
    if keys:
        names = sorted({name for _, name in keys})
        cause = f"the sites' tables write the classes {listed(names)} differently"
        # Code may well accept both "yes" and 1, so only a cell with two meanings is fatal.
        has_clash = False
        for column in {column for column, _ in keys}:
            of_column = {site: _cells_of(own, column) for site, own in by_site.items()}
            has_clash |= bool(_find_clash(of_column))
        remedy = "write each class alike at all sites"
        yield _mismatch(Code.CLASS_ORDER_DIFFERS, sites, cause, remedy, is_fatal=has_clash)


def _cells_of(cells: _Stored[tuple[str, str]], column: str) -> _Stored[str]:
    return {name: texts for (own, name), texts in cells.items() if own == column}


def _folders(by_site: Mapping[str, Mapping[tuple[str, str], int]]) -> Iterator[Finding]:
    keys, sites = _differing(by_site)
    if keys:
        cause = f"the sites' folders number the classes {listed(sorted({name for _, name in keys}))} differently"
        remedy = "give all sites the same folders"
        yield _mismatch(Code.CLASS_ORDER_DIFFERS, sites, cause, remedy, is_fatal=True)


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
