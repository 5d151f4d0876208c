"""Each filter meets its guarantee, and errors release nothing."""

from __future__ import annotations

import math
import resource
import signal
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from scipy import stats
from tests.unit.protocol.updates import encode_update

from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.updates.filters import Update, filter_update, sparse_vector
from fedward_node.noise import Random
from fedward_protocol.plan import Exclude, Frozen, GaussianNoise, NormClip, Percentile, SparseVector
from fedward_protocol.privacy.gaussian import gaussian_epsilon
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout, TensorSpec, open_update

UNLIKELY = 1e-4
FILTERS = {
    "normClip": NormClip(name="normClip", max_norm=1.0),
    "percentile": Percentile(name="percentile", keep=0.4),
    "svt": SparseVector(name="svt"),
    "gaussianNoise": GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=1.0),
    "exclude": Exclude(name="exclude", tensors=("norm.*",)),
}


class Arrays:
    """A source of blocks."""

    def __init__(self, update):
        self.update = update

    def read(self, name, start, stop):
        return self.update[name][start:stop]


def layout(update):
    return Layout.of([TensorSpec(name, "F32", values.shape) for name, values in update.items()])


def flat(update):
    return np.concatenate([update[spec.name] for spec in layout(update).specs])


def filtered(update, *filters, seed=0, encoding="fp32"):
    """Filter an update; return the released values, in the file's order, and the release."""
    model = layout(update)
    with TemporaryDirectory() as folder:
        raw, out = Path(folder) / "raw", Path(folder) / "out"
        encode_update(raw, Arrays(update), model, "fp32")
        release = filter_update(raw, model, filters, encoding, out, seed.to_bytes(32, "big"))
        left = open_update(out, model)
        values = np.concatenate([left.read(spec.name) for spec in model.specs])
    return values, release


def large(size=1_000_003):
    generator = np.random.default_rng(1)
    return {name: generator.standard_normal(size // 2, np.float32) for name in ("decoder.weight", "encoder.weight")}


def norm(values):
    return float(np.sqrt(np.sum(np.square(values.astype(np.longdouble)))))


finite = st.floats(width=32, allow_nan=False, allow_infinity=False)


@st.composite
def updates(draw, elements=finite):
    sizes = draw(st.lists(st.integers(1, 30), min_size=1, max_size=3))
    return {
        f"layer{index}": np.array(draw(st.lists(elements, min_size=size, max_size=size)), np.float32)
        for index, size in enumerate(sizes)
    }


@settings(max_examples=50)
@given(update=updates(), bound=st.floats(1e-6, 1e6))
def test_the_norm_never_exceeds_its_bound(update, bound):
    left, _ = filtered(update, NormClip(name="normClip", max_norm=bound))
    assert norm(left) <= bound
    if norm(flat(update)) <= bound:
        assert np.array_equal(left, flat(update))


def test_clipping_keeps_the_direction_over_all_tensors_together():
    update = large()
    left, _ = filtered(update, NormClip(name="normClip", max_norm=1.0))
    assert norm(left) == pytest.approx(1.0, rel=1e-6)
    assert np.allclose(left * norm(flat(update)), flat(update), rtol=1e-5)


@settings(max_examples=50)
@given(update=updates(st.sampled_from([0.0, -0.0, 1.0, -1.0, 2.0, -2.0, 1e-45, -3e38])), keep=st.floats(0.01, 1.0))
def test_exactly_the_share_with_the_largest_magnitudes_is_released(update, keep):
    raw = flat(update)
    left, _ = filtered(update, Percentile(name="percentile", keep=keep))
    order = np.argsort(-np.abs(raw), kind="stable")[: math.ceil(raw.size * keep - 1e-9)]
    expected = np.zeros_like(raw)
    expected[order] = raw[order]
    assert np.array_equal(left, expected)


def test_removed_values_are_zero_and_released_ones_clipped():
    update = {"w": np.array([-1, -2, -3, 4], np.float32)}
    left, _ = filtered(update, Percentile(name="percentile", keep=0.5, clip=3.5))
    assert left.tobytes() == np.array([0, 0, -3, 3.5], np.float32).tobytes()


def test_the_share_is_exact_over_many_blocks():
    update = large()
    left, _ = filtered(update, Percentile(name="percentile", keep=0.1))
    kept, raw = left != 0, flat(update)
    assert np.count_nonzero(kept) == math.ceil(raw.size * 0.1)
    assert np.abs(raw[kept]).min() >= np.abs(raw[~kept]).max()


def test_noise_has_the_deviation_from_which_epsilon_is_computed():
    left, release = filtered(
        {"w": np.zeros(300_000, np.float32)}, GaussianNoise(name="gaussianNoise", max_norm=0.5, multiplier=3.0)
    )
    assert stats.kstest(left, stats.norm(0, 1.5).cdf).pvalue > UNLIKELY
    squares = float(np.sum(np.square(left, dtype=np.float64))) / 1.5**2
    assert stats.chi2.ppf(UNLIKELY / 2, left.size) < squares < stats.chi2.ppf(1 - UNLIKELY / 2, left.size)
    assert release.epsilon == pytest.approx(gaussian_epsilon(2 / 3, 1e-5))
    assert (release.delta, release.meaningful) == (1e-5, True)


def test_noise_is_added_to_the_clipped_update_and_independent_of_it():
    update = large()
    left, _ = filtered(update, GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=0.01))
    clipped, _ = filtered(update, NormClip(name="normClip", max_norm=1.0))
    noise = left.astype(np.float64) - clipped
    assert stats.kstest(noise, stats.norm(0, 0.01).cdf).pvalue > UNLIKELY
    assert stats.pearsonr(noise[:-1], noise[1:]).pvalue > UNLIKELY
    assert stats.pearsonr(noise, clipped).pvalue > UNLIKELY


def test_the_same_key_gives_the_same_noise_and_each_filter_its_own():
    update, rule = {"w": np.zeros(50_000, np.float32)}, FILTERS["gaussianNoise"]
    first, again, other = (filtered(update, rule, seed=seed)[0] for seed in (1, 1, 2))
    assert np.array_equal(first, again)
    assert not np.isclose(first, other).all()
    wide = GaussianNoise(name="gaussianNoise", max_norm=1e6, multiplier=1e-6)
    assert stats.kstest(filtered(update, wide, wide)[0], stats.norm(0, math.sqrt(2)).cdf).pvalue > UNLIKELY


def svt(**options):
    return SparseVector.model_validate({"name": "svt", **options})


def select_as_in_the_paper(weights, rule, count, generator):
    """The sparse vector technique as the paper describes it, with one comparison at a time."""
    threshold = rule.threshold + generator.laplace(0, rule.clip / rule.epsilon1)
    left, released = list(range(weights.size)), []
    while len(released) < count:
        for index in generator.permutation(left):
            if min(abs(weights[index]), rule.clip) + generator.laplace(0, 2 * rule.clip / rule.epsilon2) >= threshold:
                released.append(int(index))
                left.remove(int(index))
                if len(released) == count:
                    break
    return released


@pytest.mark.parametrize(
    "options", [{"epsilon1": 3.0, "epsilon2": 4.0}, {"epsilon1": 4.0, "epsilon2": 8.0, "threshold": 1.0}]
)
def test_the_sparse_vector_selects_as_often_as_in_the_paper(options, tmp_path):
    weights = np.array([0.0, 0.2, -0.4, 0.6, -0.8, 1.0, 2.0, -5.0], np.float32)
    rule, runs, generator = svt(clip=1.0, keep=0.375, epsilon3=1e6, **options), 1500, np.random.default_rng(5)
    ours, paper = np.zeros(8, int), np.zeros(8, int)
    for seed in range(runs):
        update = Update(Arrays({"w": weights}), layout({"w": weights}), tmp_path)
        sparse_vector(rule, update, Random(seed.to_bytes(32, "big")))
        ours += update.values != 0
        paper[select_as_in_the_paper(weights.astype(np.float64), rule, 3, generator)] += 1
    assert ours.sum() == paper.sum() == 3 * runs
    for mine, theirs in zip(ours, paper, strict=True):
        assert stats.fisher_exact([[mine, runs - mine], [theirs, runs - theirs]]).pvalue > UNLIKELY


@settings(max_examples=30)
@given(
    update=updates(),
    keep=st.floats(0.01, 1.0),
    epsilon=st.floats(1e-3, 1e3),
    clip=st.floats(1e-6, 10),
    seed=st.integers(0, 2**64),
)
def test_the_sparse_vector_releases_its_share_within_the_clip(update, keep, epsilon, clip, seed):
    rule = svt(keep=keep, clip=clip, epsilon1=epsilon, epsilon2=epsilon, epsilon3=epsilon)
    left, release = filtered(update, rule, seed=seed)
    count = math.ceil(left.size * keep - 1e-9)
    assert np.count_nonzero(left) <= count
    assert np.abs(left).max() <= np.float32(clip)
    assert release.cost.pure == pytest.approx(epsilon + 2 * count * epsilon)


@pytest.mark.parametrize(
    ("options", "least", "most"),
    [({}, 0.08, 0.14), ({"threshold": 0.01, "epsilon1": 100, "epsilon2": 100}, 0.9, 1)],
    ids=["defaults", "as in the manual"],
)
def test_the_sparse_vector_finds_the_largest_tenth_only_with_little_noise(options, least, most):
    values = np.random.default_rng(0).normal(0, 0.005, 50_000).astype(np.float32)
    is_large = np.abs(values) >= np.quantile(np.abs(values), 0.9)
    left, _ = filtered({"w": values}, svt(keep=0.1, clip=0.01, **options))
    assert least <= is_large[left != 0].mean() <= most


def test_released_values_carry_laplace_noise_of_twice_the_clip_over_epsilon():
    left, release = filtered({"w": np.zeros(200_000, np.float32)}, svt(keep=1.0, clip=1.0, epsilon3=40.0))
    assert stats.kstest(left, stats.laplace(0, 2 / 40).cdf).pvalue > UNLIKELY
    assert not release.meaningful


@pytest.mark.parametrize(("epsilon1", "epsilon2"), [(1e-6, 1e6), (1e6, 1e-6), (1e-6, 1e-6)])
def test_extreme_epsilons_terminate(epsilon1, epsilon2):
    left, _ = filtered(large(5000), svt(epsilon1=epsilon1, epsilon2=epsilon2))
    assert np.count_nonzero(left) <= 500


def test_filters_run_in_order():
    update = {"a": np.array([10, 1], np.float32), "b": np.array([3, 4], np.float32)}
    drop, keep = Exclude(name="exclude", tensors=("a",)), Percentile(name="percentile", keep=0.5)
    assert np.array_equal(filtered(update, drop, keep)[0], [0, 0, 3, 4])
    assert np.array_equal(filtered(update, keep, drop)[0], [0, 0, 0, 4])


def test_without_a_private_filter_there_is_no_guarantee():
    _, release = filtered(large(100), FILTERS["normClip"], FILTERS["percentile"])
    assert (release.cost, release.epsilon, release.delta, release.meaningful) == (None, 0.0, 0.0, False)


@pytest.mark.parametrize("multipliers", [(0.5, 8.0), (8.0, 0.5)])
def test_of_two_private_filters_the_stronger_guarantee_holds(multipliers):
    chain = [GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=each) for each in multipliers]
    assert filtered(large(100), *chain)[1].cost == Cost(gaussian=(2 / 8) ** 2)


# ---------------------------------------------------------------- failures


def refusal(folder, *filters, value=1.0, encoding="fp32"):
    """Filter an update with one unusual value, and return why it was refused; no file may be left."""
    update = {"conv.weight": np.ones(50_000, np.float32), "norm.bias": np.ones(7, np.float32)}
    update["conv.weight"][123] = value
    raw, out = folder / "raw", folder / "out" / "release"
    if not raw.exists():
        encode_update(raw, Arrays(update), layout(update), "fp32")
    out.parent.mkdir(exist_ok=True)
    out.write_bytes(b"of an earlier attempt")
    with pytest.raises(RefusedError) as refused:
        filter_update(raw, layout(update), filters, encoding, out, bytes(32))
    assert list(out.parent.iterdir()) == []
    return refused.value


@pytest.mark.parametrize("value", [np.nan, np.inf])
@pytest.mark.parametrize("name", FILTERS)
def test_a_value_that_is_not_finite_stops_the_update(tmp_path, name, value):
    refused = refusal(tmp_path, FILTERS[name], value=value)
    assert (refused.reason, "conv.weight" in refused.detail) == (Reason.FILTER_FAILED, True)


class Unknown(Frozen):
    name: str = "pixelate"


@pytest.mark.parametrize(
    "rule",
    [
        GaussianNoise(name="gaussianNoise", max_norm=1e300, multiplier=1e300),
        GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=1e39),
        GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=1e-300),
        svt(clip=1e308, epsilon1=1e-300),
        svt(epsilon2=1e308),
        svt(clip=1e300),
        FILTERS["percentile"].model_copy(update={"keep": 0.0}),
        FILTERS["percentile"].model_copy(update={"keep": math.nan}),
        FILTERS["svt"].model_copy(update={"keep": 2.0}),
        Exclude(name="exclude", tensors=("norm.*", "nrom.*")),
        Unknown(),
    ],
    ids=lambda rule: rule.name,
)
def test_invalid_settings_stop_the_update(tmp_path, rule):
    assert refusal(tmp_path, rule).reason is Reason.FILTER_FAILED


def test_noise_that_overflows_the_encoding_stops_the_update(tmp_path):
    rule = GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=1e6)
    assert refusal(tmp_path, rule, encoding="fp16").reason is Reason.FILTER_FAILED


def test_a_full_disk_stops_the_update(tmp_path):
    refusal(tmp_path, Unknown())  # writes the raw update
    limit = resource.getrlimit(resource.RLIMIT_FSIZE)
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100, limit[1]))
    try:
        refused = refusal(tmp_path, FILTERS["normClip"])
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limit)
        signal.signal(signal.SIGXFSZ, handler)
    assert refused.reason is Reason.STORAGE_FULL
