"""A heat map points at a mark that gives the class away, and only if the weights have learnt that."""

import base64
import io
import re

import numpy as np
import pytest
from PIL import Image
from tests.unit.imaging.classification.factories import classifier_plan, mobilenet_plan, published_backbone
from tests.unit.node.trainer import program_agent as agent

from fedward.scores import CaseScores
from fedward.weights import read_weights
from fedward_cli import api
from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_cli.report.examples import read_examples
from fedward_imaging.datasets.inputs import find_scans
from fedward_protocol.classifier import architecture_of
from fedward_protocol.tensors import read_tensors, write_tensors

pytestmark = pytest.mark.torch

HEIGHT, WIDTH = 64, 96
PLACES = [(row, column) for row in (10, 54) for column in (12, 48, 84)]
NEAR = 20


def write_marked(root, numbers):
    """Write pictures with a bright square. Malignant ones also have a striped one, whose place is returned by name."""
    root.mkdir()
    marks = {}
    lines = ["image,patient,diagnosis"]
    for number in numbers:
        random = np.random.default_rng(number)
        picture = random.normal(90, 6, (HEIGHT, WIDTH))
        decoy, mark = random.permutation(PLACES)[:2]
        picture[decoy[0] - 7 : decoy[0] + 7, decoy[1] - 7 : decoy[1] + 7] = 250
        if number % 2:
            picture[mark[0] - 7 : mark[0] + 7, mark[1] - 7 : mark[1] + 7] = 250 * (np.arange(14) // 3 % 2)
            marks[f"n{number}"] = mark
        Image.fromarray(picture.astype(np.uint8)).save(root / f"n{number}.png")
        lines.append(f"n{number}.png,p{number},{'malignant' if number % 2 else 'benign'}")
    (root / "labels.csv").write_text("\n".join(lines))
    return marks


def linear():
    published_backbone()
    return classifier_plan(args={"depth": 3}, patch=[84, 56]), 8


def tuned():
    published_backbone()
    plan = classifier_plan(args={"depth": 2, "trained_blocks": 1}, patch=[84, 56], localSteps=30, batchSize=4)
    network = plan.model.network.model_copy(update={"pretrained": "facebook/dinov2-small"})
    return plan.model_copy(update={"model": plan.model.model_copy(update={"network": network})}), 1


def mobilenet():
    return mobilenet_plan(patch=[96, 64], localSteps=12, batchSize=8, optimizer={"name": "Muon", "lr": 1e-3}), 2


@pytest.fixture(scope="module", params=[linear, mobilenet, pytest.param(tuned, marks=pytest.mark.thorough)])
def trained(request, tmp_path_factory):
    plan, rounds = request.param()
    root = tmp_path_factory.mktemp("marks")
    write_marked(root / "data", range(40))
    agent.run(plan, root / "data", agent.create_model(plan, root), root / "state", [{}] * rounds)
    return plan, root / f"state/{rounds}.safetensors", root, write_marked(root / "new", range(101, 117, 2))


def share_of_hits(plan, weights, scans, marks):
    from fedward_imaging.classification.predictor import Predictor

    predictor = Predictor(plan, weights, {})
    hits = []
    for case in find_scans([scans], ["image"]):
        heat = predictor.explain(predictor.predict(case).scan, 0, 1).heat.T
        hottest = (np.array(np.unravel_index(heat.argmax(), heat.shape)) + 0.5) / heat.shape * (HEIGHT, WIDTH)
        hits.append(np.abs(hottest - marks[case.name]).max() < NEAR)
    return np.mean(hits)


def test_the_map_points_at_the_mark_but_not_with_shuffled_weights_or_an_opposite_head(trained, tmp_path):
    plan, weights, root, marks = trained
    tensors = read_tensors(weights)
    if architecture_of(plan.model).is_frozen:
        used = re.compile(r"(?!encoder\.layer\.([3-9]|1\d))")
        tensors |= {name: each for name, each in read_weights(published_backbone()).items() if used.match(name)}

    def hits_with(changed):
        write_tensors(tmp_path / "changed.safetensors", tensors | changed)
        return share_of_hits(plan, tmp_path / "changed.safetensors", root / "new", marks)

    def shuffled(seed):
        random = np.random.default_rng(seed)
        matrices = {name: each for name, each in tensors.items() if each.ndim > 1}
        return {name: random.permutation(each.ravel()).reshape(each.shape) for name, each in matrices.items()}

    assert hits_with({}) >= 0.85
    assert hits_with({"head.weight": -tensors["head.weight"]}) <= 0.25
    assert np.mean([hits_with(shuffled(seed)) for seed in range(3)]) <= 0.5


@pytest.mark.thorough
def test_the_map_of_a_multi_level_head_points_at_the_mark(tmp_path):
    published_backbone()
    plan = classifier_plan(args={"depth": 7, "multi_level": True}, patch=[84, 56])
    write_marked(tmp_path / "data", range(40))
    agent.run(plan, tmp_path / "data", agent.create_model(plan, tmp_path), tmp_path / "state", [{}] * 8)
    marks = write_marked(tmp_path / "new", range(101, 117, 2))

    assert share_of_hits(plan, tmp_path / "state/8.safetensors", tmp_path / "new", marks) >= 0.85


def yellowest(address):
    picture = Image.open(io.BytesIO(base64.b64decode(address.partition(",")[2]))).resize((WIDTH, HEIGHT))
    _, green, blue = np.moveaxis(np.asarray(picture, float), 2, 0)
    return np.array(np.unravel_index((green - blue).argmax(), green.shape))


def test_the_page_of_predict_begins_with_the_doubtful_scan_and_colours_the_mark(trained, tmp_path):
    plan, weights, root, marks = trained
    folder = Folder(tmp_path / "run")
    folder.make()
    write_tensors(folder.model, read_tensors(weights))
    write_classifier_bundle(folder, plan, {})

    results = api.predict(folder.bundle, root / "new", out=tmp_path / "out").scans

    page = tmp_path / "out/heat-maps.html"
    cards = re.findall(r'<h3>(\w+)</h3>.*?src=".*?src="(.*?)"', page.read_text("utf-8"), re.DOTALL)
    malignant = {each.case: each.classes["diagnosis"].probabilities["malignant"] for each in results}
    ranked = sorted(results, key=lambda each: (not each.notes, abs(malignant[each.case] - 0.5)))
    assert [name for name, _ in cards] == [each.case for each in ranked]
    hits = [np.abs(yellowest(address) - marks[name]).max() < NEAR for name, address in cards if malignant[name] > 0.5]
    assert sum(hits) >= max(5, len(hits) - 1)
    assert page.stat().st_mode & 0o077 == 0


def test_the_examples_begin_with_a_wrong_label_and_end_with_the_surest_positive_case(trained, tmp_path):
    from fedward_imaging.classification.examples import write_examples

    plan, weights, *_ = trained
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"validation_fraction": 0.5})})
    write_marked(tmp_path / "data", range(200, 224))
    table = tmp_path / "data/labels.csv"
    table.write_text(re.sub(r"(p20\d),malignant", r"\1,benign", table.read_text()))
    (tmp_path / "examples").mkdir()

    write_examples(plan, weights, tmp_path / "data", tmp_path / "examples/north.npz")

    first, _, last = read_examples(tmp_path)
    assert (first.explained, "is benign, but" in first.note) == ("malignant", True)
    assert (last.explained, "is malignant, and" in last.note) == ("malignant", True)
    with np.load(tmp_path / "examples/north.npz") as arrays:
        assert not any(re.search(r"[np]2\d\d", str(each)) for each in arrays.values() if each.dtype.kind == "U")


def test_the_examples_are_judged_at_the_models_threshold(trained, tmp_path):
    from fedward_imaging.classification.examples import write_examples

    plan, weights, *_ = trained
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"validation_fraction": 0.5})})
    write_marked(tmp_path / "data", range(200, 208))
    (tmp_path / "examples").mkdir()

    write_examples(plan, weights, tmp_path / "data", tmp_path / "examples/north.npz", 1, {"malignant": 0.0})

    (false_positive,) = read_examples(tmp_path)
    assert false_positive.explained == "malignant"
    assert "is benign, but" in false_positive.note


def test_stored_scores_rank_the_examples(trained, tmp_path):
    from fedward_imaging.classification.examples import write_examples

    plan, weights, *_ = trained
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"validation_fraction": 0.5})})
    write_marked(tmp_path / "data", range(200, 208))
    (tmp_path / "examples").mkdir()
    names = [path.name.partition(".")[0] for path in (tmp_path / "data").rglob("[np]2*")]
    scores = CaseScores(
        names, names, {}, probabilities=[[0.25]] * len(names), labels=[[0]] * len(names), classes=["malignant"]
    )

    write_examples(plan, weights, tmp_path / "data", tmp_path / "examples/north.npz", 1, scores=scores)

    (worst,) = read_examples(tmp_path)
    assert "is malignant, but the model predicts benign (75" in worst.note
