"""Compare the Python packages with those of a release, without importing them. CONTRIBUTING.md states the rule.

Usage: python -m hack.compatibility [VERSION]

The version defaults to the last release. A checkout that lacks its commit is an error only with FEDWARD_TEST_STRICT=1.
"""

import argparse
import gc
import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import griffe

from fedward_protocol.moved import RENAMED, successors
from hack import releases

Modules = Mapping[str, griffe.Module]
Member = griffe.Object | griffe.Alias

OFFERED = ("fedward", "fedward_cli.api", "fedward_cli.data.split", "fedward_protocol.plan")
"""The modules that the manual offers to programs. Their names cannot be in `ACCEPTED`, and their defaults must stay."""

ACCEPTED: dict[str, str] = {
    "fedward_cli.report.paired.continued.count_changed_labels": "PairedScores leaves out and counts changed cases",
}
"""The internal names that have changed since the last release, each with the reason why the old form cannot stay."""


@dataclass(frozen=True)
class Break:
    """A change that can stop a program; `name` is the released path of a module or of something at its top level."""

    name: str
    cause: str

    @property
    def is_offered(self) -> bool:
        return self.name in OFFERED or self.name.rpartition(".")[0] in OFFERED


def load(tree: Path) -> Modules:
    """Return every module of the packages in a source tree, by its name."""
    packages = sorted(path.parent for path in tree.glob("*/fedward*/__init__.py"))
    loader = griffe.GriffeLoader(search_paths=[each.parent for each in packages], allow_inspection=False)
    loaded = [loader.load(each.name, try_relative_path=False) for each in packages]
    return {module.path: module for package in loaded for module in _with_submodules(package)}


def _with_submodules(module: griffe.Module) -> Iterator[griffe.Module]:
    yield module
    for member in module.members.values():
        if _is_submodule(member):
            yield from _with_submodules(member)


def _is_submodule(member: Member) -> bool:
    return not member.is_alias and member.is_module


def find_breaks(released: Modules, current: Modules) -> Iterator[Break]:
    """Yield what has broken since a release, following the tables of moved modules and renamed names."""
    for path, module in released.items():
        places = successors(path) or (path,)
        if not all(place in current for place in places):
            yield Break(path, "Module was removed")
            continue
        for name, member in module.members.items():
            if member.is_public and not _is_submodule(member):
                yield from _compare(member, _find_successor(name, path, places, current))


def _find_successor(name: str, path: str, places: tuple[str, ...], current: Modules) -> Member | None:
    """Return what a program gets today if it imports a name from the released module `path`."""
    for place in reversed(places):
        if name in current[place].members:
            return current[place].members[name]
    for place in (path, *places):
        module, _, new_name = RENAMED.get(f"{place}.{name}", "").rpartition(".")
        if module in current:
            return current[module].members.get(new_name)
    return None


def _compare(released: Member, successor: Member | None) -> Iterator[Break]:
    # griffe pairs members by their names, so both get the same name in a module of their own.
    before, after = griffe.Module("before"), griffe.Module("after")
    before.members[released.name] = _resolved(released)
    if successor is not None:
        after.members[released.name] = _resolved(successor)
    for change in griffe.find_breaking_changes(before, after):
        if change.kind is griffe.BreakageKind.CLASS_REMOVED_BASE and _keeps_bases(change.obj, change.old_value):
            continue
        values = (change.old_value, change.new_value)
        parameter = next((f"({each.name})" for each in values if isinstance(each, griffe.Parameter)), "")
        found = Break(released.path, f"{change.kind.value}: {change.obj.name}{parameter}")
        if found.is_offered or change.kind is not griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT:
            yield found


def _keeps_bases(child: griffe.Class, released: Sequence[str | griffe.Expr]) -> bool:
    """Return whether a class still has its released bases.

    griffe compares only the paths of the direct bases, so it misses a base that has moved, or that is now inherited
    through another class.
    """
    modules = child.modules_collection
    inherited = {_definition(base, modules) for each in (child, *child.mro()) for base in each.bases}
    return all(_definition(base, modules) in inherited for base in released)


def _definition(base: str | griffe.Expr, modules: griffe.ModulesCollection) -> str:
    """Return the path at which a class is defined today. A class of another package keeps the given path."""
    path = base if isinstance(base, str) else base.canonical_path
    module, _, name = path.rpartition(".")
    for place in (module, *(successors(module) or ())):
        candidate = RENAMED.get(f"{place}.{name}", f"{place}.{name}")
        with suppress(KeyError, griffe.AliasResolutionError):
            return _resolved(modules[candidate]).canonical_path
    return path


def _resolved(member: Member) -> Member:
    """Return what an assignment such as `Report = CheckReport` names, or else the member itself."""
    if not member.is_alias and member.is_attribute and isinstance(member.value, griffe.ExprName):
        return member.parent.members.get(member.value.name, member)
    return member


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("version", nargs="?", choices=releases.VERSIONS, default=list(releases.VERSIONS)[-1])
    version = parser.parse_args().version
    try:
        tree = releases.unpacked(releases.VERSIONS[version])
    except releases.MissingReleaseError as error:
        print(f"compatibility: not checked; it {error}")  # noqa: T201
        return int(os.environ.get("FEDWARD_TEST_STRICT") == "1")
    gc.disable()  # loading frees little, and collecting would double its time
    breaks = [
        each for each in find_breaks(load(tree), load(releases.ROOT)) if each.is_offered or each.name not in ACCEPTED
    ]
    lines = [f"{each.name}: {each.cause}" for each in breaks]
    verdict = f"failed against {version}; see the rule in CONTRIBUTING.md" if breaks else "passed"
    print(*lines, f"compatibility: {verdict}", sep="\n")  # noqa: T201
    return int(bool(breaks))


if __name__ == "__main__":
    sys.exit(main())
