"""Every name that the manual of the last release shows still exists. Other tests show that it behaves as before."""

import dataclasses
import inspect
import json
import math
import re
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import NamedTuple

import pytest
import yaml
from hack.manual_names import LIST, metrics_on, shown_names
from hack.releases import ROOT, VERSIONS
from typer.main import get_command

from fedward_cli.main import app


class Break(NamedTuple):
    """A deliberate break.

    Attributes:
        name: What the changelog's upgrade steps name in backticks.
        gain: What users gain from it.
        removed: The entries of `manual_names.yaml` that no longer hold.
    """

    name: str
    gain: str
    removed: tuple[str, ...]


BREAKS: tuple[Break, ...] = ()
"""The deliberate breaks since the last release. Empty this after each release."""

RELEASED = yaml.load(LIST.read_bytes(), yaml.CSafeLoader)


def has_python(entry):
    module, path, arguments = re.fullmatch(r"([\w.]+):([\w.]+)(?:\((.*)\))?", entry).groups()
    try:
        found = import_module(module)
    except ModuleNotFoundError:
        return False
    *owners, name = path.split(".")
    for owner in owners:
        found = getattr(found, owner, None)
    if arguments is None:
        return hasattr(found, name) or (inspect.isclass(found) and name in attributes_of(found))
    if not hasattr(found, name):
        return False
    released = inspect.signature(eval(f"lambda {arguments}: None", {"nan": math.nan}))
    parameters = inspect.signature(getattr(found, name)).parameters.values()
    return accepts_calls_of(released, inspect.Signature([each for each in parameters if each.name != "self"]))


def attributes_of(kind):
    """Return the attributes that only the instances of a class have."""
    declared = {name for base in kind.__mro__ for name in inspect.get_annotations(base)}
    if dataclasses.is_dataclass(kind):
        return declared
    return declared | set(re.findall(r"self\.(\w+)", inspect.getsource(kind)))


def accepts_calls_of(released, today):
    """Return whether each call that fitted a released signature gives today's parameters the same values."""
    positions = list(today.parameters)
    for position, before in enumerate(released.parameters.values()):
        now = today.parameters.get(before.name)
        if now is None:
            return False
        if before.kind is not before.KEYWORD_ONLY and (now.kind, positions.index(now.name)) != (before.kind, position):
            return False
        if before.default is not before.empty and repr(now.default) != repr(before.default):  # nan is unequal to itself
            return False
    added = [each for each in today.parameters.values() if each.name not in released.parameters]
    return all(each.default is not each.empty for each in added)


def is_program(module):
    try:
        spec = find_spec(module)
    except ModuleNotFoundError:
        return False
    if spec and spec.submodule_search_locations:
        return find_spec(f"{module}.__main__") is not None
    return spec is not None and '__name__ == "__main__"' in spec.loader.get_source(module)


@cache
def commands():
    def walk(command, path):
        yield path
        for parameter in command.params:
            yield from (f"{path} {option}" for option in (*parameter.opts, *parameter.secondary_opts))
        for name, child in getattr(command, "commands", {}).items():
            yield from walk(child, f"{path} {name}")

    return set(walk(get_command(app), "fedward"))


def schema_paths(schema, path, definitions):
    """Yield the paths and choices of a JSON schema. `path.*` stands for an object that takes any key."""
    yield path
    yield from (f"{path}={value}" for value in schema.get("enum", ()))
    for name, child in schema.get("properties", {}).items():
        yield from schema_paths(child, f"{path}.{name}", definitions)
    referenced = definitions.get(schema.get("$ref", "").rpartition("/")[2])
    for child in (referenced, schema.get("items"), schema.get("additionalProperties"), *schema.get("allOf", ())):
        if isinstance(child, dict):
            yield from schema_paths(child, path, definitions)
    if schema.get("type") == "object" and "properties" not in schema:
        yield f"{path}.*"


@cache
def fields():
    found = set()
    for path in ROOT.glob("charts/common/files/crds/*.yaml"):
        without_templates = re.sub(r"(?m)^.*\{\{.*\n", "", path.read_text("utf-8"))
        spec = yaml.load(without_templates, yaml.CSafeLoader)["spec"]
        for version in spec.get("versions", ()):  # admission policies have none
            found.update(schema_paths(version["schema"]["openAPIV3Schema"], spec["names"]["kind"], {}))
    return found


@cache
def values():
    found = set()
    for path in ROOT.glob("charts/*/values.schema.json"):
        schema = json.loads(path.read_bytes())
        found.update(schema_paths(schema, path.parent.name, schema.get("definitions", {})))
    return found


def has_value(entry):
    open_objects = tuple(each.removesuffix("*") for each in values() if each.endswith(".*"))
    return entry in values() or entry.startswith(open_objects)


@cache
def metrics():
    """Read today's page, which `test_generated_files.py` compares with the code."""
    return set(metrics_on((ROOT / "docs/reference/metrics.md").read_text("utf-8")))


@cache
def found_in(files, pattern):
    return {name for path in ROOT.glob(files) for name in re.findall(pattern, path.read_text("utf-8"))}


EXISTS = {
    "python": has_python,
    "programs": is_program,
    "commands": lambda entry: entry in commands(),
    "fields": lambda entry: entry in fields(),
    "values": has_value,
    "metrics": lambda entry: entry in metrics(),
    "alerts": lambda entry: entry in found_in("charts/*/rules/*.yaml", r"alert: (\w+)"),
    "variables": lambda entry: entry in found_in("*/fedward*/**/*.py", r'"(FEDWARD_\w+)"'),
}


def missing(names):
    return {entry for kind, entries in names.items() for entry in entries if not EXISTS[kind](entry)}


def unexplained(breaks, changelog):
    """Return the names of the breaks that lack a gain, or a step in the changelog's upgrade from the last release."""
    release = RELEASED["release"].rpartition(".")[0]
    steps = re.search(rf"(?ms)^### Upgrade from {re.escape(release)}$(.*?)(?=^###? |\Z)", changelog)
    return [each.name for each in breaks if not (each.gain and steps and f"`{each.name}`" in steps[1])]


def test_only_deliberate_breaks_remove_a_name_of_the_last_manual():
    assert missing(RELEASED["names"]) == {entry for each in BREAKS for entry in each.removed}


def test_each_break_has_a_gain_and_an_upgrade_step():
    assert not unexplained(BREAKS, (ROOT / "CHANGELOG.md").read_text("utf-8"))


def test_the_list_is_that_of_the_last_release():
    assert RELEASED["release"] == list(VERSIONS)[-1], "run `python -m hack.manual_names`"


def test_todays_manual_gives_a_list_for_the_next_release():
    names = shown_names(ROOT)
    assert not missing(names)
    # A page in another layout would silently guard little.
    assert [kind for kind, entries in RELEASED["names"].items() if len(names[kind]) < len(entries) / 2] == []


@pytest.mark.parametrize(
    ("kind", "entry"),
    [
        ("python", "fedward.absent:connect"),
        ("python", "fedward:absent"),
        ("python", "fedward:Task.absent"),
        ("python", "fedward:connect(network)"),
        ("python", "fedward:connect()"),
        ("python", "fedward:connect(model, training_cases=0)"),
        ("python", "fedward:connect(model, *, training_cases=1)"),
        ("python", "fedward:classification(labels, probabilities, *, cases, patients)"),
        ("programs", "fedward_node.absent"),
        ("programs", "fedward_protocol.text"),
        ("commands", "fedward run --absent"),
        ("fields", "FederatedJob.spec.model.task=absent"),
        ("values", "fedward-hub.operator.absent"),
        ("metrics", "fedward_gateway_absent_total"),
        ("alerts", "FedwardAbsent"),
        ("variables", "FEDWARD_ABSENT"),
    ],
)
def test_a_removed_name_or_a_changed_signature_is_found(kind, entry):
    assert missing({kind: [entry]}) == {entry}


def test_a_break_must_be_named_in_the_steps_from_the_last_release():
    release = RELEASED["release"].rpartition(".")[0]
    changelog = f"### Upgrade from {release}\n\n#### At a hospital\n\nReplace `--a` and `--b`.\n\n### Added\n\n`--c`"
    breaks = [Break("--a", "It is safer.", ()), Break("--b", "", ()), Break("--c", "It is safer.", ())]
    assert unexplained(breaks, changelog) == ["--b", "--c"]
