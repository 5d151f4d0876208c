"""Packing comes after the filters, and reveals nothing that they hide."""

import numpy as np
import pytest
from tests.unit.protocol.encoded_updates import normal, pack

from fedward_node.gateway.updates.filters import filter_update
from fedward_protocol.encodings.updates import open_update
from fedward_protocol.plan import Exclude, GaussianNoise, Model, Percentile

SIZE = 5000
NOISE = GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=2.0)


def release(folder, tensors, filters, encoding="fp32", **settings):
    _, _, model = pack(folder, tensors)
    made = filter_update(folder / "packed", model, filters, encoding, folder / "out", bytes(32), Model(**settings))
    update = open_update(folder / "out", model, encoding)
    return made, {name: update.read(name, 0, SIZE).copy() for name in tensors}


@pytest.mark.parametrize("encoding", ["fp32", "int8", "sparse"])
def test_with_noise_no_size_depends_on_what_changed(tmp_path, encoding):
    seen = set()
    for other in (np.zeros(SIZE), normal(SIZE), normal(SIZE, 0.1), normal(SIZE, seed=1)):
        made, left = release(tmp_path, {"a": normal(SIZE), "b": other}, [NOISE], encoding)
        assert left["b"].std() == pytest.approx(2, rel=0.05)
        seen.add((made.nbytes, made.nbytes_in, made.epsilon))
    assert len(seen) == 1


def test_frozen_and_local_tensors_stay_whatever_the_trainer_sends(tmp_path):
    tensors = {name: normal(SIZE) for name in ("backbone", "head", "own")}
    filters = [Exclude(name="exclude", tensors=("backbone",)), NOISE]
    made, left = release(tmp_path, tensors, filters, trainable=("head", "own"), local=("own",))
    assert [name for name, values in left.items() if values.any()] == ["head"]
    assert made.nbytes < 1.01 * 4 * SIZE


def test_a_share_is_one_of_the_trainable_values(tmp_path):
    tensors = {"backbone": np.zeros(SIZE), "head": 1000 + np.arange(SIZE) / SIZE}  # int8 would make them all equal
    _, left = release(tmp_path, tensors, [Percentile(name="percentile", keep=0.1)], "int8", trainable=("head",))
    assert np.flatnonzero(left["head"]).tolist() == list(range(4500, SIZE))


@pytest.mark.parametrize("before", [[], [Percentile(name="percentile", keep=0.3)], [NOISE]])
def test_an_excluded_tensor_does_not_leave_under_another_name(tmp_path, before):
    filters = [*before, Exclude(name="exclude", tensors=("input",))]
    tensors = {"input": normal(SIZE), "head": normal(SIZE, seed=1)}
    _, tied = release(tmp_path, tensors | {"skip": tensors["input"]}, filters)
    _, unchanged = release(tmp_path, tensors | {"skip": np.zeros(SIZE)}, filters)
    assert tied["head"].any()
    np.testing.assert_array_equal(tied["skip"], unchanged["skip"])
