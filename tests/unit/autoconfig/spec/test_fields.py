"""The dotted paths by which rules name the fields of a job."""

import ast
import inspect
import re
from pathlib import Path

import pytest

import fedward_autoconfig
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.spec.earlier import inherit_field
from fedward_autoconfig.spec.fields import NETWORK_ARGUMENTS, UnknownFieldError, field_paths, known_fields
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub import cautions, task_rules
from fedward_protocol import classifier

OF_JOBS = {path.removeprefix("spec.") for path in field_paths(FederatedJobSpec, "spec")} - {"spec"}
ARGUMENTS = {f"model.network.args.{name}" for name in NETWORK_ARGUMENTS}
SECTIONS = "|".join(sorted(path for path in known_fields() if "." not in path))
TENSORS = {classifier.SOLVER_STEPS, classifier.SOLVER_CHANGES}
RULES = [
    *sorted(path for path in Path(fedward_autoconfig.__file__).parent.rglob("*.py") if path.name != "fields.py"),
    *(Path(module.__file__) for module in (classifier, cautions, task_rules)),
]


@pytest.mark.parametrize(
    "field",
    [
        "training.pictureSise",
        "training.picture_size",
        "trainig",
        "training.patch.length",
        "training.differentialPrivacy.epsilon",
        "rounds.deadlineS",
        "data.targets.threshold",
        "data.targets[0].treshold",
        "model.network.args.sliceAxis",
    ],
)
@pytest.mark.parametrize(
    "use",
    [
        lambda draft, field: draft.get(field),
        lambda draft, field: draft.choose(field, 1, "why"),
        lambda draft, field: draft.overwrite(field, 1, "why"),
        lambda draft, field: draft.record(field, 1, "why"),
        lambda draft, field: draft.explain(field, "why"),
        lambda draft, field: draft.keep(field),
        lambda draft, field: draft.has_chosen(field),
        lambda draft, field: inherit_field(draft, field, None),
        lambda _, field: Draft({}, "quick", kept=[field]),
    ],
)
def test_a_misspelt_path_fails_and_changes_nothing(use, field):
    draft = Draft({}, "quick")
    with pytest.raises(UnknownFieldError):
        use(draft, field)
    assert (draft.spec, draft.choices, draft.kept) == ({}, [], set())


def test_a_field_within_a_list_does_not_read_as_unset():
    with pytest.raises(UnknownFieldError):
        Draft({"data": {"targets": [{"threshold": 0.3}]}}, "quick").get("data.targets[0].threshold")


def test_rules_can_name_only_fields_of_the_job_and_every_setting_of_a_section():
    settings = {path for path in OF_JOBS if re.fullmatch(rf"({SECTIONS})\.\w+", path)}

    assert known_fields() - OF_JOBS == ARGUMENTS
    assert settings - known_fields() == set()


@pytest.mark.torch
def test_rules_can_name_only_arguments_that_a_network_takes():
    from monai.networks.nets import UNETR, DynUNet

    from fedward_imaging.segmentation.dinov2_probe import DINOv2Probe
    from fedward_imaging.segmentation.mobilenet_unet import MobileNetUNet
    from fedward_imaging.segmentation.resnet_unet import ResNetUNet

    networks = (DynUNet, UNETR, DINOv2Probe, MobileNetUNet, ResNetUNet, classifier.Architecture)
    assert {name for network in networks for name in inspect.signature(network).parameters} >= NETWORK_ARGUMENTS


def text_of(node):
    """Return a literal text, with `{}` for each part that is computed; None for anything else."""
    if isinstance(node, ast.JoinedStr):
        return "".join(text_of(part) or "{}" for part in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None


def texts_in(nodes):
    return [text for node in nodes if (text := text_of(node))]


def named_paths(tree):
    """Yield the paths in arguments, tables, messages and docstrings."""
    nodes = list(ast.walk(tree))
    parts = {part for node in nodes if isinstance(node, ast.JoinedStr) for part in node.values}
    for text in texts_in(node for node in nodes if node not in parts):
        path = text.replace("[{}]", "[]")
        is_path = re.fullmatch(r"[a-z]\w*(\.(\w+(\[\])?|\{\}))+", path)
        yield from [path] if is_path else re.findall(rf"(?<![\w./])(?:{SECTIONS})(?:\.\w+)+", text)
    for node in nodes:
        match node:  # a path of one word, such as "aggregation", shows only by its place
            case ast.Call(ast.Attribute(ast.Name("draft"), "keep"), fields):
                yield from texts_in(fields)
            case ast.Call(ast.Attribute(ast.Name("draft")), [field, *_]) if "{}" not in (text_of(field) or ""):
                yield from texts_in([field])
            case ast.Call(ast.Name("inherit_field"), [_, field, *_]):
                yield from texts_in([field])
            case ast.Assign([ast.Name(name)], ast.Tuple(entries)) if name.startswith("_ARGUMENTS"):
                yield from (f"model.network.args.{each}" for each in texts_in(entries))


def misspelt_paths(source):
    """Return the unknown paths in a module, without running it."""
    tree = ast.parse(source)
    tables = [texts_in(node.keys) for node in ast.walk(tree) if isinstance(node, ast.Dict)]
    paths = set(named_paths(tree))
    for section in [path.removesuffix(".{}") for path in paths if path.endswith(".{}")]:
        # A computed last part is the key of a table. A table with one field of the section must have no others.
        candidates = ({f"{section}.{key}" for key in keys} for keys in tables)
        paths = paths.union([section], *(fields for fields in candidates if fields & known_fields()))
    return {path for path in paths if not path.endswith(".{}")} - known_fields() - OF_JOBS - TENSORS


@pytest.mark.parametrize("module", RULES, ids=lambda path: path.name)
def test_no_rule_has_a_misspelt_path_even_if_no_test_runs_it(module):
    assert misspelt_paths(module.read_text()) == set()


@pytest.mark.parametrize(
    ("source", "misspelt"),
    [
        ('draft.get("training.pach")', "training.pach"),
        ('draft.choose("agregation", {}, "why")', "agregation"),
        ('GIVEN = ("training.patch", "modle.local")', "modle.local"),
        ('draft.record(f"data.targets[{n}].treshold", 1, "why")', "data.targets[].treshold"),
        ('A = {"gamma": 1, "blurr": 1}; draft.get(f"training.augmentation.{name}")', "training.augmentation.blurr"),
        ('draft.get(f"training.augmentaton.{name}")', "training.augmentaton"),
        ('_ARGUMENTS_OF_AXES = ("slice_axis", "miror_axis")', "model.network.args.miror_axis"),
        ('raise ConfigurationError(f"{name} is too large; lower training.batchsize.")', "training.batchsize"),
    ],
)
def test_the_search_finds_each_way_to_name_a_field(source, misspelt):
    assert misspelt_paths(source) == {misspelt}
