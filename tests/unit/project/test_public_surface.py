"""Whatever a release offered still exists: fields, chart values, commands, flags, metrics, wire, Python names."""

import ast
import functools
import importlib
import inspect
import json
import re
import subprocess
import sys

import pytest
import yaml
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from tests import releases
from tests.releases import RELEASES, ROOT, VERSIONS

from fedward_protocol.moved import RENAMED

OFFERED = {
    "0.3.0": {
        "fedward": {"Federation", "Job", "Scores", "Split", "Task", "classification", "connect", "job", "per_case"},
        "fedward_cli.api": {"InputError", "Measurement", "Run", "RunFailedError", "open_run", "run"},
        "fedward_cli.data.split": {"Part", "SplitResult", "split_dataset"},
        "fedward_protocol.plan": {"Plan"},
    },
    "0.4.0": {
        "fedward": {"Federation", "Job", "Scores", "Split", "Task", "classification", "connect", "job", "per_case"},
        "fedward_cli.api": {"InputError", "Measurement", "Run", "RunFailedError", "open_run", "run"},
        "fedward_cli.data.split": {"Part", "SplitResult", "split_dataset"},
        "fedward_protocol.plan": {"Plan"},
    },
    "0.5.0": {
        "fedward": {"Federation", "Job", "Scores", "Split", "Task", "classification", "connect", "job", "per_case"},
        "fedward_cli.api": {"InputError", "Measurement", "Run", "RunFailedError", "open_run", "run"},
        "fedward_cli.data.split": {"Part", "SplitResult", "split_dataset"},
        "fedward_protocol.plan": {"Plan"},
    },
    "0.6.0": {
        "fedward": {
            *("Case", "Federation", "Job", "Scan", "Scores", "Split", "Task"),
            *("classification", "connect", "job", "per_case"),
        },
        "fedward_cli.api": {"InputError", "Measurement", "Run", "RunFailedError", "open_run", "run"},
        "fedward_cli.data.split": {"Part", "SplitResult", "split_dataset"},
        "fedward_protocol.plan": {"Plan"},
    },
    "0.7.0": {
        "fedward": {
            *("Case", "Federation", "Job", "Scan", "Scores", "Split", "Task"),
            *("classification", "connect", "job", "per_case"),
        },
        "fedward_cli.api": {
            *("InputError", "Measurement", "Run", "RunFailedError", "open_run", "run"),
            *("ComparedScore", "Comparison", "ComparisonFailedError", "compare"),
            *("PredictedClass", "PredictedRegion", "Prediction", "PredictionFailedError", "Predictions", "predict"),
        },
        "fedward_cli.data.split": {"Part", "SplitResult", "split_dataset"},
        "fedward_protocol.plan": {"Plan"},
    },
}
"""The Python names of each release's manual, by module. Before 0.3.0, every public name was offered."""
OFFERED["0.8.0"] = OFFERED["0.7.0"]
OFFERED["0.9.0"] = OFFERED["0.8.0"] | {"fedward_cli.api": OFFERED["0.8.0"]["fedward_cli.api"] | {"evaluate"}}
OFFERED["0.10.0"] = OFFERED["0.9.0"]
OFFERED["0.11.0"] = OFFERED["0.10.0"] | {
    "fedward": OFFERED["0.10.0"]["fedward"] | {"job_length"},
    "fedward.lightning": {"fit"},
    "fedward.transformers": {"train"},
}
ENTRY_POINTS = ("fedward_node.trainer.__main__", "fedward_imaging.training.pretrained")
"""The modules that the manual runs with `python -m`."""
RENAMED_MESSAGES = {"Vitals": "Throughput"}
"""The name of a message is not sent."""

COMMANDS = """
import typer
from fedward_cli.main import app

def walk(command, path):
    print(path)
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    for each in command.params:
        for name in [f"argument {arguments.index(each)}"] if each in arguments else each.opts + each.secondary_opts:
            print(path, name)
    for name, child in getattr(command, "commands", {}).items():
        walk(child, f"{path} {name}")

walk(typer.main.get_command(app), "fedward")
"""


def schema_paths(schema, path, definitions):
    """Yield the path of each field and of each value of an enumeration."""
    yield path
    yield from (f"{path}={value}" for value in schema.get("enum", ()))
    for name, child in schema.get("properties", {}).items():
        yield from schema_paths(child, f"{path}.{name}", definitions)
    referenced = definitions.get(schema.get("$ref", "").rpartition("/")[2])
    for child in (referenced, schema.get("items"), schema.get("additionalProperties"), *schema.get("allOf", ())):
        if isinstance(child, dict):
            yield from schema_paths(child, path, definitions)
    if schema.get("type") == "object" and not {"properties", "additionalProperties"} & schema.keys():
        yield f"{path}.*"


def resource_fields(tree):
    for path in tree.glob("charts/*/*/crds/*.yaml"):
        manifest = yaml.load(re.sub(r"(?m)^.*\{\{.*\n", "", path.read_text()), yaml.CSafeLoader)
        for version in manifest["spec"].get("versions", ()):
            yield from schema_paths(version["schema"]["openAPIV3Schema"], f"{path.stem}/{version['name']}", {})


def chart_values(tree):
    for path in tree.glob("charts/*/values.schema.json"):
        schema = json.loads(path.read_text())
        yield from schema_paths(schema, path.parent.name, schema["definitions"])


def commands(tree):
    environment = None if tree == ROOT else releases.environment(tree.name)
    return subprocess.check_output([sys.executable, "-c", COMMANDS], env=environment, text=True).splitlines()


def metrics(tree):
    """Read the page of metrics, which each release generates from its code."""
    page = "".join(path.read_text() for path in tree.glob("docs/**/metrics.md"))
    for name, kind, labels in re.findall(r"^\| `(fedward_\w+)` \| (\w+) \| (.*?) ?\|", page, re.MULTILINE):
        yield name
        yield from (f"{name}.{each}" for each in (kind, *re.findall(r"`(\w+)`", labels)))


def todays_name(message):
    return ".".join(RENAMED_MESSAGES.get(part, part) for part in message.split("."))


def message_fields(messages, path):
    """Yield what a field is on the wire, where it has no name."""
    for message in messages:
        for field in message.field:
            kind = f"label {field.label}, type {field.type} {todays_name(field.type_name)}"
            yield f"{path}.{todays_name(message.name)} {field.number}: {kind}"
        yield from enum_values(message.enum_type, f"{path}.{message.name}")
        yield from message_fields(message.nested_type, f"{path}.{message.name}")


def enum_values(enums, path):
    return (f"{path}.{enum.name} {value.number}" for enum in enums for value in enum.value)


def wire(tree):
    """Read the descriptor in the generated module. One process cannot import two versions of it."""
    source = ast.parse((tree / "protocol/fedward_protocol/wire/federation_pb2.py").read_text())
    calls = (node for node in ast.walk(source) if isinstance(node, ast.Call))
    (call,) = (each for each in calls if ast.unparse(each.func).endswith(".AddSerializedFile"))
    file = FileDescriptorProto.FromString(ast.literal_eval(call.args[0]))
    yield from message_fields(file.message_type, file.package)
    yield from enum_values(file.enum_type, file.package)
    for service in file.service:
        for method in service.method:
            streams = (method.client_streaming, method.server_streaming)
            yield f"{file.package}.{service.name}/{method.name} {method.input_type} {method.output_type} {streams}"


@functools.cache
def todays(surface):
    return frozenset(surface(ROOT))


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("surface", [resource_fields, chart_values, commands, metrics, wire])
def test_nothing_of_a_release_is_missing(surface, release):
    released, current = set(surface(releases.unpacked(release))), todays(surface)
    assert len(released) > 30
    open_objects = tuple(path.removesuffix("*") for path in current if path.endswith(".*"))
    missing = {each for each in released - current if not each.startswith(open_objects) and not each.endswith(".*")}
    assert not missing, "\n".join(sorted(missing))


def defined_names(node):
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [node.name]
    if isinstance(node, ast.AnnAssign):
        return [ast.unparse(node.target)]
    if not isinstance(node, ast.Assign):
        return []
    if ast.unparse(node.targets[0]) == "__all__":
        return ast.literal_eval(node.value)
    names = [each for each in ast.walk(node.targets[0]) if isinstance(each, ast.Name)]
    return [each.id for each in names if isinstance(each.ctx, ast.Store)]


def broken_names(released, current, path):
    """Compare the source of a released module or class with today's object."""
    fields = {name for base in getattr(current, "__mro__", ()) for name in inspect.get_annotations(base)}
    for node in released.body:
        for name in defined_names(node):
            if (name.startswith("_") and name != "__init__") or name in fields:
                continue
            if not hasattr(current, name):
                yield f"{path}.{name} is missing"
            elif isinstance(node, ast.ClassDef):
                yield from broken_names(node, getattr(current, name), f"{path}.{name}")
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                function = getattr(current, name)
                function = getattr(function, "__func__", function)
                if inspect.isfunction(function) and not accepts(inspect.signature(function), node.args):
                    yield f"{path}.{name} has other arguments"


def accepts(signature, released):
    """Return whether the shortest and the longest call of a released function still bind to the same parameters."""
    positional = [each.arg for each in released.posonlyargs + released.args]
    keywords = {each.arg: default for each, default in zip(released.kwonlyargs, released.kw_defaults, strict=True)}
    required = {name: None for name, default in keywords.items() if default is None}
    try:
        signature.bind(*positional[: len(positional) - len(released.defaults)], **required)
        bound = signature.bind(*positional, **keywords)
    except TypeError:
        return False
    return all(name == value for name, value in bound.arguments.items() if isinstance(value, str))


@pytest.mark.torch
@pytest.mark.filterwarnings("ignore:.* has moved; import:DeprecationWarning")
@pytest.mark.parametrize("release", [VERSIONS["0.1.0"], VERSIONS["0.2.0"]])
def test_every_public_name_of_every_module_can_still_be_used(release):
    """Includes the `fedward` module. 91788e6 had no such module, and its internal ones are not restored."""
    tree = releases.unpacked(release)
    sources = [path for path in sorted(tree.glob("*/fedward*/**/*.py")) if path.stem != "__main__"]
    assert tree / "node_image/fedward/__init__.py" in sources
    broken = []
    for source in sources:
        name = ".".join(source.relative_to(tree).with_suffix("").parts[1:]).removesuffix(".__init__")
        try:
            module = importlib.import_module(name)
        except ImportError as error:
            broken.append(f"{name}: {error}")
        else:
            broken += broken_names(ast.parse(source.read_text()), module, name)
    assert not broken, "\n".join(broken)


@pytest.mark.torch
@pytest.mark.filterwarnings("ignore:.* has moved; import:DeprecationWarning")
@pytest.mark.parametrize("version", OFFERED)
def test_every_module_that_has_moved_since_a_release_can_still_be_imported(version):
    tree = releases.unpacked(VERSIONS[version])
    sources = [path.relative_to(tree) for path in tree.glob("*/fedward*/**/*.py")]
    assert sources
    for source in sources:
        if not (ROOT / source).exists():
            importlib.import_module(".".join(source.with_suffix("").parts[1:]).removesuffix(".__init__"))


def definition_of(tree, module, name):
    """Return the statement that defines a name in a release, following the imports that lead to it."""
    path = module.replace(".", "/")
    (source,) = [*tree.glob(f"*/{path}.py"), *tree.glob(f"*/{path}/__init__.py")]
    for node in ast.parse(source.read_text()).body:
        if isinstance(node, ast.ImportFrom) and name in [each.name for each in node.names]:
            return definition_of(tree, node.module, name)
        if isinstance(node, ast.FunctionDef | ast.ClassDef) and node.name == name:
            return node
    raise LookupError(f"{module} does not define {name}")


@pytest.mark.filterwarnings("ignore:.* has moved; import:DeprecationWarning")
@pytest.mark.parametrize(("version", "module"), [(version, each) for version in OFFERED for each in OFFERED[version]])
def test_every_name_of_a_releases_manual_can_still_be_used(version, module):
    tree = releases.unpacked(VERSIONS[version])
    definitions = [definition_of(tree, module, name) for name in sorted(OFFERED[version][module])]
    assert not list(broken_names(ast.Module(definitions, []), importlib.import_module(module), module))


@pytest.mark.parametrize("version", OFFERED)
def test_the_pinned_names_include_the_releases_reference(version):
    page = (releases.unpacked(VERSIONS[version]) / "docs/reference/python.md").read_text()
    _, *sections = re.split(r"(?m)^## ", page)
    documented = {each.split()[0]: set(re.findall(r"(?m)^### (\w+)$", each)) for each in sections}
    only_in_guides = ("fedward_cli.data.split", "fedward_protocol.plan")
    assert documented == {module: names for module, names in OFFERED[version].items() if module not in only_in_guides}


@pytest.mark.parametrize("module", ENTRY_POINTS)
def test_a_module_that_the_manual_runs_stays_where_it_is(module):
    (source,) = ROOT.glob(f"*/{module.replace('.', '/')}.py")
    assert source.stem == "__main__" or 'if __name__ == "__main__":' in source.read_text()


@pytest.mark.parametrize(
    ("statement", "released", "current"),
    [
        ("import fedward_cli.yaml_text as found", "fedward_cli.yaml_text", "fedward_cli.jobs.yaml_text"),
        ("from fedward_protocol import labels as found", "fedward_protocol.labels", "fedward_protocol.datasets.labels"),
        (
            "import fedward_protocol.configuration.draft as found",
            "fedward_protocol.configuration.draft",
            "fedward_autoconfig.spec.draft",
        ),
    ],
)
def test_a_moved_module_is_the_same_object_and_warns_where_it_is_imported(statement, released, current):
    code = f"{statement}\nimport {current} as today\nassert found is today"
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert ran.returncode == 0, ran.stderr
    assert f"<string>:1: DeprecationWarning: {released} has moved; import {current}\n" in ran.stderr


@pytest.mark.parametrize(
    ("package", "module", "name"),
    [
        ("fedward_cli.runs", "folder", "begin"),
        ("fedward_cli.runs", "outcome", "deliver"),
        ("fedward_cli.results", "pooling", "Pool"),
        ("fedward_protocol.configuration", "pool", "pool_sites"),
        ("fedward_autoconfig", "segmentation", "configure_segmentation"),
        ("fedward_cli.results", "records", "parse"),
        ("fedward_cli.results", "result", "read_result"),
        ("fedward_imaging.datasets", "columns", "has_role"),
        ("fedward_imaging.datasets", "tables", "read_table"),
    ],
)
def test_a_module_can_be_imported_from_a_package_whose_modules_went_to_different_places(package, module, name):
    code = f"from {package} import {module}\n{module}.{name}"
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert ran.returncode == 0, ran.stderr


@pytest.mark.torch
def test_every_renamed_name_is_the_same_object_and_warns():
    for old, new in RENAMED.items():
        with pytest.warns(DeprecationWarning, match=f"{old} has moved; import {new}"):
            found = named(old)
        assert found is named(new)


def named(path):
    module, _, name = path.rpartition(".")
    return getattr(importlib.import_module(module), name)


def test_a_module_with_renamed_names_warns_where_one_is_imported_and_lacks_other_names():
    code = "from fedward_operator.site.views import Object, Absent"
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert "<string>:1: DeprecationWarning: fedward_operator.site.views.Object has moved" in ran.stderr
    assert "cannot import name 'Absent'" in ran.stderr


def test_a_module_that_a_moved_package_never_had_is_not_found():
    code = "import fedward_protocol.estimates.absent"
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert "No module named 'fedward_protocol.estimates.absent'" in ran.stderr
