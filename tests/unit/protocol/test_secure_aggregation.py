"""Fixed-point numbers of secure aggregation."""

import numpy as np
import pytest
from tests.unit.node.factories import make_plan

from fedward_protocol.plan import FedAvg
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_aggregation import FixedPoint, exponents
from fedward_protocol.tensors import TensorFile, write_tensors


@pytest.fixture
def encoded(tmp_path):
    """Return what is left of a change to a new model's tensor, at a site with as many cases as can count."""
    initial = {"norm.running_mean": 0, "norm.running_var": 1, "weight": 0.1}
    write_tensors(tmp_path / "model", {name: np.full(3, value, np.float32) for name, value in initial.items()})
    model, plan = TensorFile(tmp_path / "model"), make_plan()
    numbers, samples = FixedPoint(plan, model.layout, exponents(model), is_adaptive=True), 1024
    return lambda name, change: numbers.decode(name, numbers.encode(name, np.float32([change]), samples), samples)


@pytest.mark.parametrize(
    ("name", "change"),
    [("norm.running_mean", -5), ("norm.running_var", 900), ("weight", 0.9)],
)
def test_a_change_is_encoded_within_a_millionth(encoded, name, change):
    assert encoded(name, change) == pytest.approx(change, rel=1e-6)


@pytest.mark.parametrize(("name", "change"), [("norm.running_var", 2000), ("weight", -1.1), ("weight", np.nan)])
def test_a_change_that_does_not_fit_is_refused_by_name(encoded, name, change):
    with pytest.raises(RefusedError, match=name) as refused:
        encoded(name, change)
    assert refused.value.reason is Reason.FILTER_FAILED


def test_a_small_variance_of_a_pretrained_encoder_survives_at_a_small_site(tmp_path):
    write_tensors(tmp_path / "model", {"bn.running_var": np.float32([0.1]), "bn.unit": np.float32([3])})
    model = TensorFile(tmp_path / "model")
    numbers = FixedPoint(make_plan(), model.layout, exponents(model, has_fine_ranges=True), is_adaptive=True)

    words = numbers.encode("bn.running_var", np.float32([1e-5]), 20)

    # Times the squared unit, the error stays below the 1e-5 that batch normalisation adds to a variance.
    assert numbers.decode("bn.running_var", words, 20) == pytest.approx(1e-5, abs=1e-5 / 3**2)
    assert exponents(model) == [10, 5]  # for a round that version 0.8 has opened


def test_the_weight_shares_its_mask_with_no_other_number(tmp_path):
    write_tensors(tmp_path / "model", {"bias": np.float32([1, 2, 3])})
    model = TensorFile(tmp_path / "model")
    plan = make_plan().model_copy(update={"aggregation": FedAvg(secure=True, weight_exponent=0.5)})
    numbers = FixedPoint(plan, model.layout, exponents(model), is_adaptive=False)

    # Word 0 is the number of cases. If two numbers had the same word, subtracting them would cancel their masks.
    assert [numbers.word("bias", index) for index in range(3)] == [1, 2, 3]
    assert numbers.weight_word == 4
