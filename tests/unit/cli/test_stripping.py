"""A linear head's gradients reach neither a stripped copy nor the sites of a later job."""

import pytest
from tests.process.in_process import fedward
from tests.unit.protocol.configuration.test_classification import hospital
from tests.unit.protocol.configuration.test_inheritance import TARGETS, planned

from fedward.initial import load_initial
from fedward_cli.folders.stripping import disclosure_warning
from fedward_imaging.classification.exact_fit import first_tensors
from fedward_protocol.tensors import read_tensors, write_tensors

NEEDED = {"head.weight", "head.bias", "features.running_mean", "squares.running_mean"}


@pytest.fixture
def weights(tmp_path):
    path = tmp_path / "model.safetensors"
    write_tensors(path, {name: values + 1 for name, values in first_tensors(8, 1).items()})
    return path


def test_a_stripped_head_has_only_what_prediction_needs(weights, tmp_path):
    fedward("models", "strip", weights, "--out", tmp_path / "copy")
    assert read_tensors(tmp_path / "copy").keys() == NEEDED
    assert disclosure_warning(weights)
    assert not disclosure_warning(tmp_path / "copy")


@pytest.mark.parametrize("source", [".", "missing", "notes.txt"])
def test_what_is_no_model_is_refused_and_leaves_no_copy(tmp_path, source):
    (tmp_path / "notes.txt").write_text("These are no weights.")
    fedward("models", "strip", tmp_path / source, "--out", tmp_path / "copy", code=2)
    assert [path.name for path in tmp_path.iterdir()] == ["notes.txt"]


def test_a_later_job_starts_without_the_gradients(weights):
    model = first_tensors(8, 1)
    load_initial(model, weights, planned(hospital(), data=TARGETS)[0].model_dump(mode="json", by_alias=True))
    assert {name for name, values in model.items() if values.any()} == NEEDED
