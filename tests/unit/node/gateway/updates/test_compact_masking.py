"""What a compaction reveals about a site and about one patient, and that its narrow words cannot overflow."""

from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

import numpy as np
import pytest
from tests.unit.node.factories import FEDERATION, SITE
from tests.unit.node.gateway.updates.secure_rounds import JOB, MODEL, PLAN, SAMPLES, SHARED, SITES, Round, Step
from tests.unit.protocol.updates import encode_update

from fedward_node.gateway.updates.filters import filter_update
from fedward_node.gateway.updates.masking import MaskedUpdate, MaskingReport
from fedward_protocol.encodings.packed import PackedFile, write_packed
from fedward_protocol.pki import Authority
from fedward_protocol.plan import GaussianNoise, Transport
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_aggregation import Compaction, FixedPoint, largest_changes, rounding_stream
from fedward_protocol.tensors import Layout, TensorFile, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.events import Changes

INT8 = PLAN.model_copy(update={"transport": Transport(encoding="int8")})
SIZE = 20_000
NAMES = ("alias", "frozen", "layer")
# The full range is 8 for 1,024 cases. The site has 20, so its "layer" has room for a change of 0.4.
COMPACT = Compaction(frozenset({"alias"}), frozenset({"frozen"}), {"layer": 10})


@pytest.fixture
def opened(tmp_path):
    opened = Round(tmp_path, Authority.create(FEDERATION, datetime.now(UTC)))
    opened.plan, opened.compaction = INT8, COMPACT
    write_tensors(opened.model, dict.fromkeys(NAMES, np.ones(SIZE, "f4")), header_with_aliases({"alias": "layer"}))
    return opened


def usual(seed=0, **first_values):
    change = np.random.default_rng(seed).normal(0, 0.01, SIZE).astype("f4")
    update = {"alias": change.copy(), "frozen": np.zeros(SIZE, "f4"), "layer": change}
    for name, value in first_values.items():
        update[name][0] = value
    return update


def send(opened, update, filters=(), key=bytes(32)):
    """Pass an update through the site's filters and masks, and return its release and its file."""
    layout = Layout.read(opened.model)
    plain, raw, out = (opened.folder / name for name in ("plain", "raw", "out"))
    write_tensors(plain, update)
    encode_update(raw, TensorFile(plain), layout, "fp32")
    header = pb.UpdateHeader(job=JOB, round=1, samples=SAMPLES[SITE], model_digest=MODEL)
    mask = partial(opened.sites[SITE].mask, opened.token(SITE), opened.plan, header)
    return filter_update(raw, layout, filters, "fp32", out, key, mask), out


async def test_an_update_that_does_not_fit_shows_neither_the_cause_nor_the_tensor(opened):
    await opened.agree()
    causes = [{"alias": 0.1}, {"frozen": 0.001}, {"alias": 0.5, "layer": 0.5}, {"frozen": 0.3, "layer": -0.5}]
    releases = [send(opened, usual(seed, **cause))[0] for seed, cause in enumerate(causes)]

    assert len({release.digest for release in releases}) == 1
    for release in releases:
        assert release.masking == MaskingReport(repeat=0, weight="", norm=2, needs_full_encoding=True)


async def test_updates_that_fit_have_the_same_length_and_report_and_look_random(opened):
    await opened.agree()
    dense, _ = send(opened, usual())
    half = np.where(np.arange(SIZE) % 2, np.float32(0.014), np.float32(0))
    sparse, path = send(opened, usual() | {"alias": half, "layer": half})

    assert dense.nbytes == sparse.nbytes == pytest.approx(2 * SIZE, rel=0.01)
    assert dense.masking == sparse.masking
    words = PackedFile(path, Layout.read(opened.model)).read("layer", 0, SIZE).view(np.uint32)
    shares_of_ones = [np.mean(words >> bit & 1) for bit in range(16, 32)]
    assert shares_of_ones == pytest.approx([0.5] * 16, abs=0.025)


async def test_a_crafted_tensor_shows_one_patient_at_a_site_unless_the_update_has_noise(opened):
    """The manual states this limit. Only the known patient changes the tensor, as in a model with a trap."""
    opened.compaction = Compaction(narrow={"frozen": 10})
    await opened.agree()
    noise = GaussianNoise(name="gaussianNoise", max_norm=0.025, multiplier=4)

    def answer(update, *filters, draw=0):
        return send(opened, update, filters, bytes([draw]) * 32)[0].masking.needs_full_encoding

    absent, present = usual(), usual(frozen=10)
    assert (answer(absent), answer(present)) == (False, True)
    # The answer is computed from the noisy values, so their ε covers it. Here it follows the noise alone.
    answers = {(answer(absent, noise, draw=draw), answer(present, noise, draw=draw)) for draw in range(6)}
    assert answers == {(False, False), (True, True)}


async def test_the_hub_cannot_predict_which_values_a_site_rounds_up(opened):
    """In a wide range, a sum is zero except where a site rounds up. Known places would show that site's values."""
    opened.compaction = Compaction(narrow={"layer": 0})
    await opened.agree()
    tenth_of_a_step = 8 * 1024 / SAMPLES[SITE] * len(SITES) / 2**15 / 10

    def rounded_up(first_value):
        update = usual(frozen=first_value) | {"layer": np.full(SIZE, tenth_of_a_step, "f4")}
        write_tensors(opened.folder / "plain", update)
        plain = TensorFile(opened.folder / "plain")
        header = pb.UpdateHeader(job=JOB, round=1, samples=SAMPLES[SITE], model_digest=MODEL)
        masked = opened.sites[SITE].mask(opened.token(SITE), opened.plan, header, plain, plain.layout)
        return replace(masked, masks=()).read("layer", 0, SIZE).view(np.uint32) != 0

    real = rounded_up(0.001)
    guessed = rounded_up(0.002)
    assert real.mean() == pytest.approx(0.1, abs=0.01)
    assert real[guessed].mean() == pytest.approx(0.1, abs=0.03)
    assert np.array_equal(rounded_up(0.001), real)


async def test_further_attempts_cannot_search_for_the_largest_change_of_an_update(opened):
    async def needs_full_encoding(compaction):
        opened.attempt += 1
        opened.compaction = compaction
        await opened.agree()
        return send(opened, usual())[0].masking.needs_full_encoding

    assert not await needs_full_encoding(COMPACT)
    opened.sites[SITE].forget(opened.plan.job.uid)  # as the hub can have it done
    # The update fits all of these, so the answers say nothing about it.
    assert await needs_full_encoding(replace(COMPACT, narrow={"layer": 11}))
    assert await needs_full_encoding(replace(COMPACT, unchanged=frozenset()))
    opened.ranges = {SITE: [4] * len(NAMES)}
    assert await needs_full_encoding(COMPACT)
    assert not await needs_full_encoding(Compaction())
    # A resumed job asks the same again, and so gets the same model.
    opened.ranges = {}
    assert not await needs_full_encoding(COMPACT)


async def test_narrow_masks_cancel_out_when_a_site_is_lost_after_it_has_shared_its_keys(opened):
    write_tensors(opened.model, dict.fromkeys(NAMES, np.ones(SIZE, "f4")))
    opened.changes = Changes(ranges=(-3, None, -3))
    opened.compaction = Compaction(unchanged=frozenset({"frozen"}), narrow={"alias": 6, "layer": 6})
    opened.update_of = lambda site: usual(SITES.index(site))
    await opened.agree()
    submitted = {site: opened.submit(site) for site in SITES if site != "north"}
    await opened.unmask(submitted)

    weights = [SAMPLES[site] for site in submitted]
    expected = np.average([opened.update_of(site)["layer"] for site in submitted], axis=0, weights=weights)
    step = 2**-3 * len(SITES) / 2**15 * 1024 / sum(weights)
    mean = opened.unmasked(submitted).read("layer", 0, SIZE)
    np.testing.assert_allclose(mean, expected, rtol=0, atol=len(submitted) * step)


async def test_a_site_with_another_compaction_shares_no_masks_with_the_others(opened):
    opened.compaction = Compaction()
    opened.compactions = {site: Compaction(narrow={"layer": 0}) for site in SITES if site != SITE}
    opened.update_of = lambda _: usual()
    await opened.agree()
    submitted = {site: opened.submit(site) for site in SITES}
    await opened.unmask(submitted)
    with pytest.raises(RefusedError, match="do not cancel"):
        opened.unmasked(submitted)


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        ({"repeat": 1}, "cannot fall back"),
        ({"encoding": Step.FIXED}, "cannot fall back"),
        ({"plan": PLAN}, "16 bits"),
        ({"plan": SHARED}, "shared noise"),
        ({"compaction": Compaction(narrow={"layer": 17})}, "too small"),
        ({"compaction": Compaction(narrow={"norm.running_mean": 0})}, "statistics"),
    ],
)
async def test_a_gateway_takes_a_compaction_only_once_and_only_as_the_plan_allows(opened, changes, cause):
    if "repeat" in changes:
        await opened.agree()
    vars(opened).update(changes)
    opened.token = lambda site, token=opened.token: type(token(site))(**vars(token(site)), required_filters=())
    with pytest.raises(RefusedError, match=f"compact updates .*{cause}") as refused:
        await opened.agree()
    assert refused.value.reason is Reason.SECURE_AGGREGATION_FAILED


def narrow_mean(folder, nsites, value):
    """Return the mean of sites that all send this value, through their files; None if it does not fit."""
    plan = INT8.model_copy(update={"sites": tuple(f"site-{number}" for number in range(nsites))})
    write_tensors(folder / "update", {"w": np.full(SIZE, value, "f4")})
    update = TensorFile(folder / "update")
    layout = update.layout
    numbers = FixedPoint(plan, layout, [3], is_adaptive=True, compaction=Compaction(narrow={"w": 3}))
    if not numbers.fits_compaction(update, layout, largest_changes(update, layout), 1024):
        return None
    total = np.zeros(SIZE, np.uint32)
    for site in plan.sites:
        with (folder / "sent").open("wb") as file:
            masked = MaskedUpdate(update, numbers, 1024, (), rounding_stream(update, layout, site, 1))
            write_packed(file, masked, layout, "fp32", {"w"})
        total += PackedFile(folder / "sent", layout).read("w", 0, SIZE).view(np.uint32)
    return numbers.decode("w", total, 1024 * nsites)


@pytest.mark.parametrize("nsites", [3, 32])
@pytest.mark.parametrize("sign", [1, -1])
def test_the_largest_values_that_fit_do_not_overflow_when_all_sites_send_them(tmp_path, nsites, sign):
    step = nsites / 2**15
    assert narrow_mean(tmp_path, nsites, sign * (1 - 0.5 * step)) is None
    np.testing.assert_allclose(narrow_mean(tmp_path, nsites, sign * (1 - 1.1 * step)), sign, atol=2.1 * step)


@pytest.mark.parametrize("share_of_a_step", [0.1, -0.1, 0])
def test_a_change_below_one_step_counts_on_average(tmp_path, share_of_a_step):
    value = share_of_a_step * 3 / 2**15
    assert narrow_mean(tmp_path, 3, value).mean() == pytest.approx(value, rel=0.05)
