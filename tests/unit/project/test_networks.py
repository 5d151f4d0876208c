"""A network is a row: code outside the table asks what a network can do, and never which one it is."""

import ast
import re
import sys
from importlib.util import find_spec
from typing import get_args

import pytest
from tests.releases import ROOT

from fedward_cli.folders.bundle_sources import copied_sources
from fedward_protocol import pretrained
from fedward_protocol.networks import table
from fedward_protocol.networks.row import BuiltInNetwork
from fedward_protocol.networks.table import NETWORKS
from fedward_protocol.tasks import CLASSIFICATION, SEGMENTATION

TABLE = "fedward_protocol.networks.table"
OWN_MODULES = {
    "DINOv2Probe": {
        "fedward_imaging.segmentation.probe_fit",
        "fedward_imaging.segmentation.probe_windows",
        "fedward_node.trainer.programs.probe_rounds",
    },
}
"""Besides the module in the network's row."""
EXCEPTIONS = {
    "fedward_cli.jobs.automatic": {"initial is FALLBACK_SLICE_NETWORK"},  # for the argument `starts_from_resnet`
    "fedward_imaging.classification.layers": {"MobileNetBackbone"},  # for the argument `mobilenet_channels`
}
"""The expressions that may name a network, by module."""

DEFAULTS = [name for name, value in vars(table).items() if isinstance(value, BuiltInNetwork)]
WEIGHTS = [name for name, value in vars(pretrained).items() if isinstance(value, pretrained.PretrainedWeights)]
OWN_NETWORKS = [name for name, row in NETWORKS.items() if not row.is_in_monai]


def foreign_names(module):
    """Return a pattern for the names and classes of the networks that a module does not belong to."""
    rows = [row for row in NETWORKS.values() if module not in (row.module, *OWN_MODULES.get(row.name, ()))]
    names = [row.name for row in rows] + [row.whole_backbone.class_name for row in rows if row.whole_backbone]
    return re.compile(rf"\b({'|'.join(names)})\b")


def is_one_network(node):
    """Return whether an expression is a default of the table, one set of weights, or the name of either."""
    if isinstance(node, ast.Tuple | ast.List | ast.Set):
        return any(map(is_one_network, node.elts))
    return ast.unparse(node).removesuffix(".name").rpartition(".")[2] in (*DEFAULTS, *WEIGHTS)


def mentions(node, names):
    """Yield the expressions that name a network or test for one. Docstrings may name any."""
    match node:
        case ast.Expr(ast.Constant()):
            return
        case ast.Constant(str(text)) | ast.Name(text) | ast.Attribute(attr=text) if names.search(text):
            yield node
        case ast.Compare() if any(map(is_one_network, [node.left, *node.comparators])):
            yield node
        case ast.Compare(left, _, [ast.Name(constant)]) if constant.isupper() and constant != "NETWORKS":
            yield from [node] if "network.name" in ast.unparse(left) else []
    for child in ast.iter_child_nodes(node):
        yield from mentions(child, names)


def test_only_the_table_and_a_networks_own_modules_name_it():
    paths = sorted(ROOT.glob("[!.]*/fedward*/**/*.py"))
    found = []
    for path in paths:
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts[1:])
        allowed = EXCEPTIONS.get(module, ())
        names = foreign_names(module)
        text = path.read_text()
        is_suspect = names.search(text) or any(name in text for name in (*DEFAULTS, *WEIGHTS, "network.name"))
        if is_suspect and module != TABLE and allowed is not None:
            nodes = [node for node in mentions(ast.parse(text), names) if ast.unparse(node) not in allowed]
            found += [f"{module}:{node.lineno}: {ast.unparse(node)}" for node in nodes]

    assert len(paths) > 300
    assert not found, "read a field of BuiltInNetwork instead:\n" + "\n".join(found)


@pytest.mark.parametrize(
    "code",
    [
        "network.name == 'DynUNet'",
        "{'ResNetUNet': 0.3}[name]",
        "isinstance(network, MobileNetUNet)",
        "isinstance(network, nets.DynUNet)",
        "isinstance(network.backbone, MobileNetBackbone)",
        "draft.get('model.network.name') in _TRANSFORMERS",
        "draft.network is DEFAULT_PROBE",
        "name in (None, table.DEFAULT_SLICE_NETWORK.name)",
        "network.pretrained == MOBILENET_V3.name",
        "say(f'{cause}; use SegResNet')",
    ],
)
def test_each_way_to_name_a_network_is_found(code):
    assert list(mentions(ast.parse(code), foreign_names("any")))


def test_no_template_names_a_network():
    templates = list(ROOT.glob("[!.]*/fedward*/**/template/*"))

    assert len(templates) > 10
    assert not [path.name for path in templates if foreign_names("any").search(path.read_text())]


@pytest.mark.parametrize("row", NETWORKS.values(), ids=NETWORKS)
def test_a_row_has_what_its_task_reads(row):
    kinds = {
        SEGMENTATION: (row.stages, row.fits_stages, row.slices),
        CLASSIFICATION: (row.whole_backbone, row.has_frozen_blocks),
    }

    assert [task for task, fields in kinds.items() for field in fields if field] == [row.task]
    assert row.is_in_monai or find_spec(row.module)
    if row.weights or row.is_probe or row.task is CLASSIFICATION:
        assert pretrained.PRETRAINED[row.required_weights.name] is row.weights
        assert row.weights.name in get_args(pretrained.WeightsName)


@pytest.mark.parametrize("name", OWN_NETWORKS)
def test_a_networks_copy_in_a_bundle_imports_only_what_the_bundle_has_or_requires(name):
    row = NETWORKS[name]
    sources = copied_sources([row.module])
    imported = set()
    for node in (node for text in sources.values() for node in ast.walk(ast.parse(text))):
        match node:
            case ast.ImportFrom(module) | ast.Import([ast.alias(module)]):
                imported.add(module.partition(".")[0])

    outside = {each for each in imported - sys.stdlib_module_names if f"{each}.py" not in sources}
    assert outside - {"monai", "numpy", "safetensors"} == {"torch", *row.packages}


@pytest.mark.parametrize("name", OWN_NETWORKS)
def test_a_networks_modules_fit_beside_the_others_of_its_bundle(name):
    row = NETWORKS[name]
    other = {SEGMENTATION: "segmentation.fitted_windows", CLASSIFICATION: "classification.classify"}[row.task]

    together = copied_sources([f"fedward_imaging.{other}", row.module])

    assert copied_sources([row.module]).items() < together.items()


def test_no_module_replaces_another_of_its_name_in_a_bundle():
    with pytest.raises(ValueError, match=r"would both be layers\.py"):
        copied_sources(["fedward_imaging.training.layers", "fedward_imaging.classification.layers"])
