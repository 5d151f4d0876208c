"""A test executes every command of the administrators' pages."""

import ast
import contextlib
import functools
import importlib
import re
import textwrap
from collections import defaultdict

import pytest
import yaml
from tests import tutorials

READERS = ("Administer", "Protect patients")
"""The tabs in mkdocs.yml whose tutorials and how-to guides are covered."""
SYMPTOMS = "how-to/symptoms.md"
"""This page repeats commands of the others, so it is enough that a test takes them from there."""
EXCEPTIONS = {
    ("how-to/one-server.md", "Prepare the server"): "downloads k3s, Helm and NVIDIA's device plugin",
    ("how-to/monitoring.md", "Get alerts by e-mail"): "takes the Prometheus Operator; another test runs the receiver",
    (SYMPTOMS, "Read the logs"): "takes real pods of a hub and a site with the manual's names",
}
"""The sections whose commands no test executes, and why."""
_GUIDE = re.compile(r"(tutorials|how-to)/.+\.md")
_READING = ("text", "yaml_blocks")
_TAKES_COMMANDS = re.compile(r"commands\(|import .*commands")
_PROGRAM = re.compile(r"(fedward|kubectl|helm|make|python3?|sudo|curl|docker|podman|skopeo|cosign|for|scripts/\S+) ")


def pages_below(entry):
    if isinstance(entry, str):
        return [entry]
    return [page for each in (entry.values() if isinstance(entry, dict) else entry) for page in pages_below(each)]


def pages():
    navigation = (tutorials.ROOT / "mkdocs.yml").read_text().partition("\nnav:")[2]
    tabs = {name: entry for each in yaml.safe_load(navigation) for name, entry in each.items()}
    return [page for page in pages_below([tabs[name] for name in READERS]) if _GUIDE.fullmatch(page)]


def sections_taken_in(source):
    """Yield each page and heading, if any, that a call names one after the other, unless it only reads them.

    With them comes the slice of their commands that follows as an argument; all of them if it is not a constant.
    """
    tree = ast.parse(source)
    constants = {ast.unparse(each.targets[0]): each.value for each in tree.body if isinstance(each, ast.Assign)}
    for each in tree.body:
        if isinstance(each, ast.Assign) and all(isinstance(side, ast.Tuple) for side in (each.targets[0], each.value)):
            constants |= dict(zip(map(ast.unparse, each.targets[0].elts), each.value.elts, strict=True))
    imports = [each for each in tree.body if isinstance(each, ast.ImportFrom) and each.module.startswith("tests.")]
    modules = {name.name: each.module for each in imports for name in each.names if name.name.isupper()}

    def value_of(node):
        name = ast.unparse(node)
        if name in modules:
            return getattr(importlib.import_module(modules[name]), name)
        node = constants.get(name, node)
        return node.value if isinstance(node, ast.Constant) else node

    for call in ast.walk(tree):
        if isinstance(call, ast.Call) and ast.unparse(call.func).rpartition(".")[2] not in _READING:
            arguments = list(map(value_of, unpacked_arguments(call, constants)))
            for number, each in enumerate(arguments):
                named = tuple(arguments[number : number + 2])
                if all(isinstance(part, str) for part in named) and _GUIDE.fullmatch(each):
                    for part in slices_of(next(iter(arguments[number + 2 :]), None)):
                        yield named, part


def unpacked_arguments(call, constants):
    """Yield a call's arguments, with the elements of a constant tuple in place of `*NAME`."""
    for argument in call.args:
        constant = constants.get(ast.unparse(argument.value)) if isinstance(argument, ast.Starred) else None
        if isinstance(constant, ast.Tuple):
            yield from constant.elts
        else:
            yield argument


def slices_of(node):
    if isinstance(node, ast.IfExp):
        return slices_of(node.body) + slices_of(node.orelse)
    if isinstance(node, ast.Call) and ast.unparse(node.func) == "slice":
        with contextlib.suppress(ValueError):
            return [slice(*map(ast.literal_eval, node.args))]
    return [slice(None)]


@functools.cache
def executed():
    """Collect the commands that tests take, by section. A section without a heading stands for its whole page."""
    sources = (path.read_text(encoding="utf-8") for path in (tutorials.ROOT / "tests").rglob("*.py"))
    taken = defaultdict(set)
    for source in filter(_TAKES_COMMANDS.search, sources):
        for section, part in sections_taken_in(source):
            taken[section].update(tutorials.commands(*section)[part])
    return dict(taken)


def not_executed(page, heading):
    """List a section's commands that no test takes: those after a prompt, in a block without one, and in sentences."""
    taken = executed().get((page,), set()) | executed().get((page, heading), set())
    if page == SYMPTOMS:
        taken = all_executed_commands()
    found = [each for each in tutorials.commands(page, heading) if each not in taken]
    section = tutorials.text(page, heading)
    fence = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
    for language, block in fence.findall(section):
        lines = textwrap.dedent(block).splitlines()
        if language != "yaml" and not any(line.startswith("$ ") for line in lines):
            found += [line for line in lines if language in ("sh", "bash") or _PROGRAM.match(line)]
    # A sentence often only names a command. One with a namespace or a file is meant to be typed.
    quoted = (" ".join(each.split()) for each in re.findall(r"`([^`]+)`", fence.sub("", section)))
    typed = [each for each in quoted if _PROGRAM.match(each) and re.search(" -[nf] ", each)]
    return found + [each for each in typed if each not in all_executed_commands()]


@functools.cache
def all_executed_commands():
    return {command.partition(" #")[0].strip() for taken in executed().values() for command in taken}


@pytest.mark.parametrize("page", pages())
def test_a_test_executes_every_command(page):
    headings = [each for each in tutorials.sections(tutorials.text(page)) if (page, each) not in EXCEPTIONS]
    left = {heading: found for heading in headings if (found := not_executed(page, heading))}
    assert left == {}, "put each after a `$ ` prompt, and run `tutorials.commands(page, heading)` in a test"


@pytest.mark.parametrize(("page", "heading"), EXCEPTIONS)
def test_an_exception_is_still_needed(page, heading):
    assert not_executed(page, heading)


@pytest.mark.parametrize("page", pages())
def test_no_procedure_sets_a_value_that_the_next_upgrade_would_drop(page):
    setting = [each for each in tutorials.commands(page) if each.startswith("helm ") and "--set" in each]
    assert setting == [], "put the values into a file"
