"""Read the source of a training program without running it."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Mapping
from contextlib import suppress

from fedward_protocol.plan import Script

_FRAMEWORKS = ("fedward.lightning", "fedward.transformers")
"""The modules that submit for a program. They pass no ε."""


def parse_source(text: str) -> ast.Module:
    """Parse the text of a Python file, which may begin with a byte order mark."""
    return ast.parse(text.removeprefix("\ufeff"))


def syntax_nodes(script: Script) -> Iterator[ast.AST]:
    """Yield the AST nodes of all Python files of a training program, each node before its children."""
    for key, text in script.files.items():
        if key.endswith(".py"):
            with suppress(SyntaxError, ValueError):  # reported when the program starts
                yield from ast.walk(parse_source(text))


def may_report_epsilon(script: Script) -> bool:
    """Return whether a program may pass an ε to `task.submit()`. Only its visible calls can rule that out."""
    nodes = list(syntax_nodes(script))
    uses = [node for node in nodes if isinstance(node, ast.Attribute) and node.attr == "submit"]
    calls = (node for node in nodes if isinstance(node, ast.Call))
    # The keyword None stands for `**arguments`.
    without = {call.func for call in calls if all(each.arg not in ("epsilon", None) for each in call.keywords)}
    shows_its_submissions = bool(uses) or any(map(_names_framework, nodes))
    return not (shows_its_submissions and without.issuperset(uses))


def _names_framework(node: ast.AST) -> bool:
    match node:
        case ast.Attribute(value=ast.Name(id=package), attr=module):
            return f"{package}.{module}" in _FRAMEWORKS
        case ast.Import(names=names):
            return any(each.name in _FRAMEWORKS for each in names)
        case ast.ImportFrom(module=source, names=names):
            return source in _FRAMEWORKS or any(f"{source}.{each.name}" in _FRAMEWORKS for each in names)
    return False


def asks_for_cases(files: Mapping[str, str]) -> bool:
    """Return whether a program calls `cases()` on what `connect` returns, or on something named `federation`."""
    federations = {"federation"}
    receivers = set()
    for node in syntax_nodes(Script(files=dict(files))):
        match node:
            case ast.Assign(targets=[target], value=ast.Call(func=function)) if _last_name(function) == "connect":
                federations.add(_last_name(target))
            case ast.Call(func=ast.Attribute(value=receiver, attr="cases"), args=[]):
                receivers.add(_last_name(receiver))
    return not federations.isdisjoint(receivers)


def _last_name(node: ast.AST) -> str:
    return ast.unparse(node).rpartition(".")[2]
