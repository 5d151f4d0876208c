"""Packed updates and patches."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.properties import SHARED_FIXTURES
from tests.unit.protocol.encoded_updates import normal, pack

from fedward_protocol.encodings.updates import check_finite, open_update
from fedward_protocol.reasons import Reason, RefusedError

same_folder = settings(max_examples=60, suppress_health_check=SHARED_FIXTURES)


@pytest.mark.parametrize("encoding", ["fp32", "sparse", "fp16", "bf16", "int8"])
@given(
    size=st.sampled_from([0, 1, 7, 257, 65_535, 65_536, 65_537, 140_001]),
    share=st.sampled_from([0, 0.001, 1 / 16, 0.3, 0.97, 1]),
    ends=st.tuples(st.floats(0, 1), st.floats(0, 1)),
)
@same_folder
def test_any_range_is_read_back_within_the_error_of_its_encoding(tmp_path, encoding, size, share, ends):
    values = normal(size, share)
    update, _, _ = pack(tmp_path, {"a": normal(3), "w": values}, encoding)
    whole = update.read("w", 0, size)
    largest = np.abs(values).max(initial=0)
    relative, absolute = {"fp16": (2**-11, 3e-8), "bf16": (2**-8, 0), "int8": (0, largest / 253)}.get(encoding, (0, 0))
    np.testing.assert_allclose(whole, values, rtol=relative, atol=absolute)
    assert not whole[values == 0].any()
    start, stop = sorted(int(end * size) for end in ends)
    assert update.read("w", start, stop).tobytes() == whole[start:stop].tobytes()


@pytest.mark.parametrize("share", [0.01, 0.5, 1])
def test_masked_words_keep_their_bits(tmp_path, share):
    words = np.resize(np.array([0x7F80_0001, 0xFFFF_FFFF, 0x8000_0000, 1], np.uint32), 5000)
    words[normal(5000, share) == 0] = 0
    update, _, _ = pack(tmp_path, {"w": words.view(np.float32)})
    assert update.read("w", 0, 5000).tobytes() == words.tobytes()


@pytest.mark.parametrize(
    ("encoding", "share", "most"),
    [("fp32", 1, 1.001), ("fp32", 0.1, 0.135), ("fp32", 0.01, 0.017), ("bf16", 1, 0.501), ("int8", 1, 0.255)],
)
def test_zeros_and_tied_tensors_take_no_room(tmp_path, encoding, share, most):
    values = normal(200_000, share)
    update, nbytes, _ = pack(tmp_path, {"w": values, "tied": values, "frozen": np.zeros(500_000)}, encoding)
    assert nbytes <= most * values.nbytes
    np.testing.assert_array_equal(update.read("w", 0, values.size), update.read("tied", 0, values.size))


def test_tensors_that_differ_in_one_value_are_not_taken_for_tied(tmp_path):
    other = normal(5000)
    other[1] = 7
    update, _, _ = pack(tmp_path, {"a": normal(5000), "b": other})
    assert update.read("b", 1, 2) == 7


@pytest.mark.parametrize("encoding", ["bf16", "int8"])
def test_variances_are_not_rounded(tmp_path, encoding):
    change = np.array([-0.9999, 200], np.float32)  # rounded, 1 - 0.9999 would be zero or less
    update, _, _ = pack(tmp_path, {"a": change, "norm.running_var": change}, encoding)
    np.testing.assert_array_equal(update.read("norm.running_var", 0, 2), change)


@pytest.mark.parametrize("encoding", ["fp32", "fp16", "bf16", "int8"])
@pytest.mark.parametrize("bits", [0x7F80_0000, 0xFF80_0000, 0x7FC0_0000, 0xFFFF_FFFF])
def test_rounding_hides_no_nan_or_infinity(tmp_path, encoding, bits):
    values = normal(1000)
    values.view(np.uint32)[500] = bits
    update, _, model = pack(tmp_path, {"w": values}, encoding)
    with pytest.raises(RefusedError) as caught:
        check_finite(update, model)
    assert caught.value.reason is Reason.NOT_FINITE


def test_an_update_of_another_model_is_refused(tmp_path):
    _, _, other = pack(tmp_path, {"w": np.ones((3, 2))})
    pack(tmp_path, {"w": np.ones((2, 3))})
    with pytest.raises(RefusedError) as caught:
        open_update(tmp_path / "packed", other, "fp32")
    assert caught.value.reason is Reason.WRONG_SHAPE
