"""Code that only a string names. Neither ruff nor mypy notices when it is renamed or deleted."""

import ast
import functools
import inspect
import json
import re
import tomllib
from collections import defaultdict
from datetime import datetime
from importlib import import_module
from pathlib import Path

import jinja2
import pytest
from jinja2 import nodes
from jinja2.runtime import LoopContext
from tests.releases import ROOT
from tests.unit.imaging.segmentation.factories import a_plan

from fedward_cli.folders.monai_bundle import bundle_files
from fedward_protocol.networks.table import NETWORKS
from fedward_protocol.plan import Model, Network
from fedward_protocol.tasks import SEGMENTATION, TASKS

TEMPLATES = ROOT / "cli/fedward_cli/report/template"
SEGMENTERS = {name: row for name, row in NETWORKS.items() if row.task is SEGMENTATION}
EXTRAS = {"fitWindows": True, "robustScaling": True, "largestComponent": ["liver"], "componentShare": 0.1}
"""Each of these settings adds a module of Fedward to a bundle."""


@functools.cache
def sources():
    """Return the text of each module of the product, by the name with which it is imported."""
    found = {}
    for path in ROOT.glob("[!.]*/fedward*/**/*.py"):
        parts = path.relative_to(ROOT).with_suffix("").parts[1:]
        found[".".join(parts).removesuffix(".__init__")] = path.read_text(encoding="utf-8")
    return found


def defined_in(text):
    """Return the names at the top level of a module, without importing it."""
    names = set()
    for node in ast.parse(text).body:
        match node:
            case ast.FunctionDef(name) | ast.ClassDef(name):
                names.add(name)
            case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
                names.add(name)
            case ast.ImportFrom(names=aliases):
                names.update(alias.asname or alias.name for alias in aliases)
            case ast.With(body=body):
                names.update(defined_in("\n".join(map(ast.unparse, body))))
    return names


def bundle_of(row):
    network = Network(name=row.name, pretrained=row.weights.name if row.weights else None)
    plan = a_plan(patch=[32, 32, 1], **EXTRAS)
    return bundle_files(plan.model_copy(update={"model": Model(network=network)}))


def calls_in(files):
    """Return each target of a bundle's configuration with its arguments."""
    calls = []

    def collect(entries):
        if "_target_" in entries:
            calls.append((entries.pop("_target_"), entries))
        return entries

    json.loads(files["configs/inference.json"], object_hook=collect)
    return calls


def targets_in(files):
    return {target for target, _ in calls_in(files)}


def is_own(target):
    return "." in target and not target.startswith("monai.")


@pytest.mark.parametrize("row", SEGMENTERS.values(), ids=SEGMENTERS)
def test_a_bundle_defines_its_own_targets(row):
    files = bundle_of(row)
    own = [target.split(".") for target in targets_in(files) if is_own(target)]

    assert {module for module, _ in own} >= {"components", "extreme_values", "fitted_windows"}
    assert [name for module, name in own if name not in defined_in(files[f"{module}.py"])] == []


@pytest.mark.torch
@pytest.mark.parametrize("row", SEGMENTERS.values(), ids=SEGMENTERS)
def test_a_bundles_own_targets_take_the_arguments_that_it_names(row):
    for target, arguments in calls_in(bundle_of(row)):
        if is_own(target):
            file, name = target.split(".")
            namesakes = (each for each in sources() if each.endswith(f".{file}"))
            (module,) = (each for each in namesakes if name in defined_in(sources()[each]))
            inspect.signature(getattr(import_module(module), name)).bind(**arguments)


@pytest.mark.torch
def test_monai_has_the_other_targets_of_a_bundle():
    packages = [import_module(f"monai.{name}") for name in ("data", "engines", "inferers", "transforms")]
    packages.append(import_module("monai.networks.nets"))
    plans = [a_plan(largestComponent=["liver"]), a_plan(patch=[32, 32])]
    bundles = [*map(bundle_files, plans), *map(bundle_of, SEGMENTERS.values())]
    targets = {target.removeprefix("monai.networks.nets.") for files in bundles for target in targets_in(files)}
    plain = {target for target in targets if "." not in target}

    assert {"SliceInferer", "SlidingWindowInferer", "UNet"} <= plain
    assert [name for name in plain if not any(hasattr(package, name) for package in packages)] == []


def test_the_modules_in_the_tables_of_networks_and_tasks_have_what_is_taken_from_them():
    taken = [(f"fedward_cli.prediction.{task.name}", "predict") for task in TASKS.values()]
    taken += [(task.program, "write_examples") for task in TASKS.values()]
    taken += [(task.untrained, "untrained_model") for task in TASKS.values() if task.untrained]
    taken += [(row.module, row.name) for row in SEGMENTERS.values() if not row.is_in_monai]
    taken += [(row.module, row.whole_backbone.class_name) for row in NETWORKS.values() if row.whole_backbone]

    assert [(module, name) for module, name in taken if name not in defined_in(sources()[module])] == []


def test_a_string_that_is_a_modules_name_names_one_that_exists():
    named = {name for text in sources().values() for name in re.findall(r'"(fedward_\w+(?:\.\w+)+)"', text)}
    modules = {name for name in named if name.partition(".")[0] in sources()}  # the others are files

    assert "fedward_import.importing.conversion" in modules
    assert modules - sources().keys() == set()


def test_each_module_that_a_process_or_an_image_starts_is_a_program():
    texts = [*sources().values(), *(path.read_text() for path in ROOT.glob("*/Dockerfile"))]
    started = {name for text in texts for name in re.findall(r'-m(?:", "| )(fedward[\w.]*\w)', text)}

    def is_program(name):
        return f"{name}.__main__" in sources() or 'if __name__ == "__main__":' in sources().get(name, "")

    assert {"fedward_server.models", "fedward_cli.tracking", "fedward_operator"} <= started
    assert [name for name in started if not is_program(name)] == []


def test_each_installed_command_names_a_function_that_exists():
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["scripts"]
    named = [target.split(":") for target in scripts.values()]

    assert [(module, name) for module, name in named if name not in defined_in(sources()[module])] == []


def test_python_text_imports_only_what_exists():
    """Such text runs in another process, as the check of a GPU does, or becomes a file of a bundle."""
    modules_by_file = defaultdict(list)
    for module in sources():
        modules_by_file[module.rpartition(".")[2]].append(module)
    imports = []
    for text in sources().values():
        strings = re.findall(r'(?ms)^\w+ = ("""|\'\'\'|")(.*?)\1', text)
        for _, string in strings:
            imports += re.findall(r"(?m)^ *from ([\w.]+) import ([\w, ]+)", string)
    missing = []
    checked = set()
    for module, names in imports:
        # In a bundle, a module has only its file's name.
        own = [module] if module.startswith("fedward") else modules_by_file.get(module, [])
        if own:
            checked.add(module)
            defined = set().union(*(defined_in(sources()[each]) for each in own))
            missing += [f"{module}.{name}" for name in names.split(", ") if name not in defined]

    assert {"fedward_imaging.gpu_check", "bundle_parts"} <= checked
    assert missing == []


@functools.cache
def templates():
    return {path.name: jinja2.Environment().parse(path.read_text(encoding="utf-8")) for path in TEMPLATES.iterdir()}


def in_templates(kind):
    return [node for template in templates().values() for node in template.find_all(kind)]


def test_each_template_and_macro_that_is_named_exists():
    rendered = r'(?:render\(|write_private_page\([^,]+,)\s*"([\w.-]+)"'
    named = {name for text in sources().values() for name in re.findall(rendered, text)}
    uses = in_templates((nodes.Extends, nodes.Include, nodes.Import, nodes.FromImport))
    named |= {use.template.value for use in uses if isinstance(use.template, nodes.Const)}
    imported = {(use.template.value, name) for use in in_templates(nodes.FromImport) for name in use.names}
    macros = {(file, macro.name) for file, tree in templates().items() for macro in tree.find_all(nodes.Macro)}

    assert {"report.html", "page.css"} <= named
    assert named - templates().keys() == set()
    assert imported - macros == set()


def test_templates_use_only_the_filters_and_the_functions_that_they_are_given():
    rendering = sources()["fedward_cli.report.rendering"]
    filters = {*jinja2.Environment().filters, *re.findall(r'filters\["(\w+)"\]', rendering)}
    modules = dict(re.findall(r'globals\["(\w+)"\] = (\w+)', rendering))
    defined = {name: defined_in(sources()[f"fedward_cli.report.{module}"]) for name, module in modules.items()}
    attributes = [node for node in in_templates(nodes.Getattr) if isinstance(node.node, nodes.Name)]
    used = {(node.node.name, node.attr) for node in attributes if node.node.name in modules}

    assert {name for name, _ in used} == modules.keys()
    assert [(name, attribute) for name, attribute in used if attribute not in defined[name]] == []
    assert {node.name for node in in_templates(nodes.Filter)} - filters == set()


def test_each_attribute_that_a_template_reads_is_defined():
    """A template's values have no types, so this finds a property that is gone, but not one of another class."""
    definition = re.compile(r"^ *(?:def |self\.)?(\w+)(?:\(|: | = )", re.MULTILINE)
    defined = {name for text in sources().values() for name in definition.findall(text)}
    for kind in (str, dict, list, datetime, Path, LoopContext):
        defined.update(dir(kind))
    defined.update(node.name for node in in_templates(nodes.Macro))
    defined.update(node.key for node in in_templates(nodes.Keyword))  # of `namespace` and `dict`
    read = {node.attr for node in in_templates(nodes.Getattr)}

    assert len(read) > 100
    assert read - defined == set()
