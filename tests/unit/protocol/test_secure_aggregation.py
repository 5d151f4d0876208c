"""The fixed-point vector of an update, whose secure sum gives the weighted mean."""

import numpy as np
import pytest
from tests.unit.node.factories import make_plan
from tests.unit.protocol.secure_sums import secure_total

from fedward_protocol.classifier import SOLVER_MEMORY, SOLVER_STEPS, history_row
from fedward_protocol.plan import FedAvg, Model, Script, Training
from fedward_protocol.secure_aggregation import (
    FULL,
    Compaction,
    UpdateVector,
    exponents,
    headroom_for_sum,
    largest_changes,
    widen,
)
from fedward_protocol.secure_sum.masks import Mask
from fedward_protocol.tensors import CHUNK, TensorFile, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases

PLAN = make_plan().model_copy(update={"sites": ("a", "b", "c"), "aggregation": FedAvg(secure=True)})
SIZE = 20_000


@pytest.fixture
def stored(tmp_path):
    """Return tensors as a file."""

    def store(tensors, *header):
        path = tmp_path / str(len(list(tmp_path.iterdir())))
        write_tensors(path, {name: np.asarray(values, "f4") for name, values in tensors.items()}, *header)
        return TensorFile(path)

    return store


def secure_mean(vector, updates, weights):
    pieces = {
        f"site-{number}": list(vector.encode(update, weight, Mask(bytes([number]) * 16)))
        for number, (update, weight) in enumerate(zip(updates, weights, strict=True))
    }
    assert {sum(piece.nbytes for piece in each) for each in pieces.values()} == {vector.nbytes}
    assert max(piece.nbytes for piece in pieces["site-0"]) <= CHUNK
    while len(pieces) > 3:  # the keys of many members would take long, and words wrap round in the same way here
        _, last = pieces.popitem()
        pieces["site-0"] = list(map(np.add, pieces["site-0"], last))
    total = secure_total(pieces)
    weight = vector.total_weight(total)
    assert weight == pytest.approx(sum(weights))
    means = {}
    for spec in updates[0].layout.specs:
        cut = spec.size // 3
        blocks = [vector.mean(total, weight, spec.name, *block) for block in ((0, cut), (cut, spec.size))]
        means[spec.name] = np.concatenate(blocks)
    return means


def missing_bits(vector, update, weight=1024):
    return vector.missing_bits(largest_changes(update, update.layout), weight)


@pytest.mark.parametrize(
    ("compaction", "nbytes", "error"),
    [
        (FULL, 4 * (3 * 300_001 + 5), 1e-7),
        (Compaction(tied=frozenset({"alias"}), unchanged=frozenset({"frozen"})), 4 * (300_001 + 5), 1e-7),
        (Compaction(frozenset({"alias"}), frozenset({"frozen"}), {"layer": 6}), 2 * 300_001 + 4 * 5, 3 * 3 / 2**18),
    ],
    ids=["full", "omitted", "narrow"],
)
def test_the_total_gives_the_weighted_mean(stored, compaction, nbytes, error):
    def tensors(layer, small):
        return {"alias": layer, "frozen": 0 * layer, "layer": layer, "small": small}

    random = np.random.default_rng(0)
    model = stored(tensors(np.ones(300_001), np.ones(5)), header_with_aliases({"alias": "layer"}))
    updates = [stored(tensors(random.normal(0, 0.01, 300_001), random.normal(0, 0.01, 5))) for _ in range(3)]
    weights = (1000, 20.5, 3.5)
    # A built-in task never sends aliases.
    plan = PLAN.model_copy(update={"model": Model(script=Script(files={"train.py": "pass\n"}))})
    vector = UpdateVector(plan, model.layout, 1, exponents(model), compaction)

    mean = secure_mean(vector, updates, weights)

    assert vector.fits_compaction(updates[0], largest_changes(updates[0], model.layout), weights[0])
    assert vector.nbytes == 16 + nbytes
    for name, values in mean.items():
        expected = np.average([update.read(name) for update in updates], axis=0, weights=weights)
        np.testing.assert_allclose(values, expected, rtol=0, atol=error)


def test_of_the_solvers_history_only_the_rounds_row_is_sent(stored):
    plan = PLAN.model_copy(update={"model": Model(task="classification"), "training": Training(penalties=(0.1,))})
    history = np.zeros((SOLVER_MEMORY, 4))
    history[history_row(SOLVER_MEMORY // 3)] = [0.1, 0.2, 0.3, 0.4]
    update = stored({SOLVER_STEPS: history})
    vector = UpdateVector(plan, update.layout, SOLVER_MEMORY // 3, [0])

    assert vector.nbytes == 16 + 4 * 4
    np.testing.assert_allclose(secure_mean(vector, [update] * 3, [1024] * 3)[SOLVER_STEPS], history.ravel(), atol=1e-7)


def test_a_total_whose_masks_do_not_cancel_has_no_weight(stored):
    vector = UpdateVector(PLAN, stored({"w": [0]}).layout, 1, [0])
    assert vector.total_weight(secure_total(dict.fromkeys("abc", (np.array([5, 1], "<u8"),)))) is None


@pytest.mark.parametrize(
    ("name", "change", "bits"),
    [
        ("norm.running_mean", -5, 0),
        ("norm.running_var", 900, 0),
        ("weight", 0.9, 0),
        ("norm.running_var", 2000, 4),
        ("weight", -1.1, 4),
        ("weight", 17, 8),
        ("weight", 1e30, 100),
    ],
)
def test_a_change_to_a_new_model_is_exact_to_a_millionth_in_the_range_that_it_asks_for(stored, name, change, bits):
    model = stored({"norm.running_mean": [0] * 3, "norm.running_var": [1] * 3, "weight": [0.1] * 3})
    update = stored({spec.name: [change * (spec.name == name)] * 3 for spec in model.layout.specs})

    missing = missing_bits(UpdateVector(PLAN, model.layout, 1, exponents(model)), update)
    vector = UpdateVector(PLAN, model.layout, 1, widen(model.layout, exponents(model), missing))

    assert missing == ({name: bits} if bits else {})
    assert secure_mean(vector, [update] * 3, [1024] * 3)[name] == pytest.approx(change, rel=1e-6)


@pytest.mark.parametrize(("exponent", "cap"), [(1, 10**6), (2, 3000), (1.5, 1024)])
def test_the_last_rounds_weight_makes_room_for_the_heaviest_site(stored, exponent, cap):
    rule = FedAvg(secure=True, weight_exponent=exponent)
    plan = PLAN.model_copy(update={"aggregation": rule, "training": Training(weight_cap=cap)})
    update = stored({"w": [0.99]})
    weight = cap**exponent

    assert missing_bits(UpdateVector(plan, update.layout, 1, [0]), update, weight)
    assert not missing_bits(UpdateVector(plan, update.layout, 1, [headroom_for_sum(plan, 2 * weight)]), update, weight)


def test_a_small_variance_of_a_pretrained_encoder_survives_at_a_small_site(stored):
    model = stored({"bn.running_var": [0.1] * 3, "bn.unit": [3] * 3})
    update = stored({"bn.running_var": [1e-5] * 3, "bn.unit": [0] * 3})
    vector = UpdateVector(PLAN, model.layout, 1, exponents(model))

    # Times the squared unit, the error stays below the 1e-5 that batch normalisation adds to a variance.
    assert secure_mean(vector, [update] * 3, [20] * 3)["bn.running_var"] == pytest.approx(1e-5, abs=1e-5 / 3**2)


def mean_of_equal_sites(stored, nsites, value, compaction, size=3):
    """Return the mean of sites that all send this value in the range ±1; None if it does not fit."""
    plan = PLAN.model_copy(update={"sites": tuple(f"site-{number}" for number in range(nsites))})
    update = stored({"w": np.full(size, value)})
    vector = UpdateVector(plan, update.layout, 1, [compaction.narrow.get("w", 0)], compaction)
    peaks = largest_changes(update, update.layout)
    if vector.missing_bits(peaks, 1024) or not vector.fits_compaction(update, peaks, 1024):
        return None
    return secure_mean(vector, [update] * nsites, [1024] * nsites)["w"]


NARROW = Compaction(narrow={"w": 3})


@pytest.mark.parametrize("nsites", [3, 32])
@pytest.mark.parametrize("sign", [1, -1])
@pytest.mark.parametrize("compaction", [FULL, NARROW], ids=["full", "narrow"])
def test_the_largest_values_that_fit_do_not_overflow_when_all_sites_send_them(stored, nsites, sign, compaction):
    step = nsites / 2**15 if compaction else 2**-19
    assert mean_of_equal_sites(stored, nsites, sign * (1 - 0.5 * step), compaction) is None
    mean = mean_of_equal_sites(stored, nsites, sign * (1 - 1.1 * step), compaction, SIZE)
    np.testing.assert_allclose(mean, sign, atol=2.1 * step)


@pytest.mark.parametrize("share_of_a_step", [0.1, -0.1, 0])
def test_a_change_below_one_step_counts_on_average(stored, share_of_a_step):
    value = share_of_a_step * 3 / 2**15
    assert mean_of_equal_sites(stored, 3, value, NARROW, SIZE).mean() == pytest.approx(value, rel=0.05)
