"""A linear head's gradients and exact statistics reach neither a stripped copy nor the sites of a later job."""

import hashlib
import shlex

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score
from tests import tutorials
from tests.process.in_process import fedward
from tests.unit.autoconfig.classification.factories import hospital
from tests.unit.autoconfig.earlier_models import TARGETS, planned
from tests.unit.imaging.classification.factories import classifier_plan

from fedward.initial import load_initial
from fedward_cli.folders.stripping import disclosure_warning
from fedward_imaging.classification import head
from fedward_imaging.classification.exact_fit import ExactFit, first_tensors
from fedward_imaging.classification.head_check import check_of_head
from fedward_protocol.linear_head import MEAN, SQUARES
from fedward_protocol.tensors import read_tensors, write_tensors

NEEDED = {"head.weight", "head.bias", "features.running_mean", "squares.running_mean"}
FEATURES = 768
RANDOM = np.random.default_rng(0)
CENTRE, SPREADS = RANDOM.normal(size=FEATURES), RANDOM.uniform(0.3, 1, FEATURES)
MEMBERS, OTHERS = (CENTRE + SPREADS * RANDOM.normal(size=(2, 60, FEATURES))).astype(np.float32)
SCANS = np.vstack([MEMBERS, OTHERS])


def fitted(tensors, features):
    fit = ExactFit(features, (features[:, :1] > CENTRE[0]).astype(int), [1])
    for number in range(1, 21):
        fit.take_round(tensors, number, 1.0)
    return tensors


@pytest.fixture
def weights(tmp_path):
    path = tmp_path / "model.safetensors"
    write_tensors(path, fitted(first_tensors(FEATURES, 1), MEMBERS))
    return path


def stripped(weights):
    copy = weights.with_name(f"copy of {weights.name}")
    (command,) = tutorials.commands("../ADVISORIES.md", "Models of 0.5 show whose scans trained them")
    fedward(*({"MODEL": weights, "COPY": copy}.get(each, each) for each in shlex.split(command)[1:]))
    return copy


def test_the_manuals_command_prints_the_digest_of_the_original(weights, tmp_path):
    original = hashlib.sha256(weights.read_bytes()).hexdigest()
    stripped(weights).replace(weights)
    (command,) = tutorials.commands("how-to/operate-a-site.md", "The model's files")
    tutorials.run([f"{command} > digest"], tmp_path)
    assert (tmp_path / "digest").read_text() == original


def test_a_stripped_head_predicts_the_same_and_still_finds_another_kind_of_scan(weights):
    copy = read_tensors(stripped(weights))
    assert head.logits_of(SCANS, copy) == pytest.approx(head.logits_of(SCANS, read_tensors(weights)), abs=1e-5)
    check = check_of_head(copy, classifier_plan())
    assert not any(map(check.notes, SCANS))
    assert all(map(check.notes, OTHERS + RANDOM.normal(size=FEATURES)))


def test_the_means_of_a_stripped_head_hardly_show_who_trained_it(weights):
    def attack(path):
        mean, features = read_tensors(path)[MEAN], head.equal_length(SCANS)
        centre = CENTRE / np.sqrt(np.mean(CENTRE**2 + SPREADS**2))
        return roc_auc_score([1] * 60 + [0] * 60, (features - centre) @ np.where(mean == 0, 0, mean - centre))

    assert attack(weights) > 0.95
    assert attack(stripped(weights)) < 0.65


def test_stripping_a_stripped_head_changes_no_byte(weights):
    copy = stripped(weights)
    assert stripped(copy).read_bytes() == copy.read_bytes()


def test_statistics_that_a_filter_has_damaged_stay_unusable(weights):
    tensors = read_tensors(weights)
    tensors[SQUARES] *= 1.5
    write_tensors(weights, tensors)
    copy = read_tensors(stripped(weights))
    assert check_of_head(copy, classifier_plan()).ratio is None
    assert head.logits_of(SCANS, copy) == pytest.approx(head.logits_of(SCANS, tensors), abs=1e-5)


def test_a_stripped_head_has_only_what_prediction_needs(weights, tmp_path):
    fedward("models", "strip", weights, "--out", tmp_path / "copy")
    assert read_tensors(tmp_path / "copy").keys() == NEEDED
    assert disclosure_warning(weights)
    assert not disclosure_warning(tmp_path / "copy")
    write_tensors(tmp_path / "bundled", {name: read_tensors(weights)[name] for name in NEEDED})
    assert disclosure_warning(tmp_path / "bundled")


@pytest.mark.parametrize("source", [".", "missing", "notes.txt"])
def test_what_is_no_model_is_refused_and_leaves_no_copy(tmp_path, source):
    (tmp_path / "notes.txt").write_text("These are no weights.")
    fedward("models", "strip", tmp_path / source, "--out", tmp_path / "copy", code=2)
    assert [path.name for path in tmp_path.iterdir()] == ["notes.txt"]


def test_a_later_job_starts_from_the_stripped_head_and_reaches_its_own_fit(weights):
    model = first_tensors(FEATURES, 1)
    load_initial(model, weights, planned(hospital(), data=TARGETS)[0].model_dump(mode="json", by_alias=True))
    assert {name for name, values in model.items() if values.any()} == NEEDED
    assert all(np.array_equal(model[name], values) for name, values in read_tensors(stripped(weights)).items())
    afresh = fitted(first_tensors(FEATURES, 1), OTHERS)
    assert head.logits_of(SCANS, fitted(model, OTHERS)) == pytest.approx(head.logits_of(SCANS, afresh), abs=1e-3)
