"""What a gateway reveals, and what it charges, when a round's masking begins again."""

from datetime import UTC, datetime

import numpy as np
import pytest
from tests.unit.node.factories import FEDERATION, SITE
from tests.unit.node.gateway.updates.secure_rounds import PLAN, SHARED, SITES, Connected, Round, Step, update_of

from fedward_node.gateway.updates.masking import MaskingReport
from fedward_protocol.pki import Authority
from fedward_protocol.plan import GaussianNoise, Privacy, Training
from fedward_protocol.plan.document import NO_WEIGHT_CAP
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.secure_aggregation import MAX_REPEATS
from fedward_protocol.tensors import TensorFile


@pytest.fixture
def opened(tmp_path):
    return Round(tmp_path, Authority.create(FEDERATION, datetime.now(UTC)))


def with_bias(site, values):
    return update_of(site) | {"b": np.float32(values).reshape(3, 2)}


async def test_an_update_that_does_not_fit_shows_only_its_order_of_magnitude(opened):
    await opened.agree()
    sent = []
    # The site has 20 cases, so "b" has room for a change of about 51.
    for values in ([1000, 0, 0, 0, 0, 0], [0, 3, -5, 0, 7, -1400]):
        opened.update_of = lambda site, values=values: with_bias(site, values)
        _, path, _ = opened.submit(SITE)
        sent.append((path.read_bytes(), opened.reports[SITE]))

    assert sent[0] == sent[1]
    assert sent[0][1] == MaskingReport(repeat=0, weight="", norm=1024, missing_bits={"b": 8})
    assert not TensorFile(path).read("w").any()


async def test_an_update_that_fits_shows_only_its_rounded_norm(opened):
    await opened.agree()
    for site in SITES:
        opened.submit(site)

    # Each norm is near 44.7, and the sites have 3 to 900 cases.
    assert {(report.norm, len(report.missing_bits)) for report in opened.reports.values()} == {(32, 0)}
    assert min(int(report.weight, 16).bit_length() for report in opened.reports.values()) > 200


async def test_a_repeat_has_other_keys_and_masks(opened):
    words, keys = [], []
    for opened.repeat in (0, 1):
        await opened.agree()
        words.append(TensorFile(opened.submit(SITE)[1]).read("w").view(np.uint32).copy())
        keys.append(opened.posts[Step.ADVERTISE_KEYS][SITE])

    assert keys[0] != keys[1]
    assert np.mean(words[0] == words[1]) < 1e-3


async def test_the_masks_before_a_repeat_can_no_longer_be_used_or_removed(opened):
    await opened.agree()
    opened.repeat = 1
    await opened.ask(SITE, Step.ADVERTISE_KEYS)
    opened.repeat = 0

    with pytest.raises(RefusedError, match="begun again"):
        opened.submit(SITE)
    with pytest.raises(RefusedError, match="other contents"):
        await opened.ask(SITE, Step.CHECK_CONSISTENCY, dict.fromkeys(SITES, b"d"))


async def test_no_repeat_follows_a_sum(opened):
    await opened.sum(SITES)
    opened.repeat = 1
    with pytest.raises(RefusedError, match="agreed to its sum"):
        await opened.ask(SITE, Step.ADVERTISE_KEYS)


async def test_a_hub_cannot_search_for_a_value_with_many_repeats(opened):
    opened.update_of = lambda site: with_bias(site, [1000] * 6)
    for opened.repeat in range(MAX_REPEATS + 1):
        await opened.agree()

    with pytest.raises(RefusedError) as refused:
        opened.submit(SITE)
    assert refused.value.reason is Reason.FILTER_FAILED
    opened.repeat += 1
    with pytest.raises(RefusedError, match="more than 2 times"):
        await opened.ask(SITE, Step.ADVERTISE_KEYS)


async def test_an_update_with_a_part_of_the_shared_noise_has_neither_norm_nor_repeat(opened):
    opened.plan = SHARED
    opened.token = lambda site, token=opened.token: type(token(site))(**vars(token(site)), required_filters=())
    await opened.agree()
    opened.submit(SITE)
    assert opened.reports[SITE].norm is None

    opened.repeat = 1
    with pytest.raises(RefusedError, match="shared noise"):
        await opened.ask(SITE, Step.ADVERTISE_KEYS)


async def test_a_hub_cannot_cap_the_weights_of_a_plan_without_a_cap(opened):
    opened.plan = PLAN.model_copy(update={"training": Training(weight_cap=NO_WEIGHT_CAP)})
    opened.encoding = Step.FIXED
    with pytest.raises(RefusedError, match="would cap"):
        await opened.agree()


@pytest.mark.parametrize("fault", [np.nan, np.inf])
async def test_an_update_that_is_not_finite_does_not_leave(opened, fault):
    opened.update_of = lambda site: with_bias(site, [fault, 0, 0, 0, 0, 0])
    await opened.agree()
    with pytest.raises(RefusedError) as refused:
        opened.submit(SITE)
    assert refused.value.reason is Reason.NOT_FINITE


@pytest.mark.parametrize(("second_seed", "is_charged_again"), [(1, False), (2, True)])
async def test_a_repeat_is_audited_and_charges_only_another_update(
    site, hub, make_update, tmp_path, model, second_seed, is_charged_again
):
    opened = Round(tmp_path / "others", hub.authority)
    noise = GaussianNoise(name="gaussianNoise", max_norm=1, multiplier=2)
    site.plan = opened.plan = PLAN.model_copy(update={"privacy": Privacy(filters=(noise,))})
    opened.model, opened.sites[SITE] = model[0], Connected(hub)
    stream = await site.connect()
    await hub.receive("hello")
    for opened.repeat, seed in enumerate((1, second_seed)):
        await opened.agree()
        assert (await site.submit(make_update(seed))).WhichOneof("body") == "receipt"
    stream.cancel()

    first, second = site.audit.of("update")
    assert [header.masking.repeat for header in hub.headers] == [0, 1]
    assert first["digest"] != second["digest"]
    assert (second["spent_epsilon"] > first["spent_epsilon"]) == is_charged_again
    assert second.get("charged_as") == (None if is_charged_again else first["digest"])
    assert second["rounded_norm"] == hub.headers[1].masking.norm
