"""The hub names a site whose own filter keeps shortening its updates, from nothing but those updates."""

from dataclasses import replace

import numpy as np
import pytest
from tests.unit.autoconfig.factories import plan_for, site
from tests.unit.server.aggregator_bench import PLAN, update, update_arrived
from tests.unit.server.screened_rounds import sent

from fedward_node.gateway.updates.filters import filter_update
from fedward_protocol.encodings.updates import open_update, write_update
from fedward_protocol.normalisation import norm_of
from fedward_protocol.plan import NormClip, Privacy, Transport
from fedward_protocol.privacy.required_filters import added_filter_warning
from fedward_protocol.tensors import TensorFile, write_tensors
from fedward_server.clipping import mark_clipped
from fedward_server.events import Measure
from fedward_server.screening import Conduct
from fedward_server.state import Part, Site
from fedward_server.transitions import begin

CLIP = NormClip(name="normClip", max_norm=10)


def through_gateway(folder, length, seed=0, encoding="fp32"):
    """Return what a gateway with `CLIP` reports of an update of some length, and the length that leaves."""
    values = np.random.default_rng(seed).laplace(size=20_000)
    write_tensors(folder / "plain", {"w": (length * values / np.linalg.norm(values)).astype("f4")})
    plain = TensorFile(folder / "plain")
    with (folder / "raw").open("wb") as file:
        write_update(file, plain, plain.layout, encoding, packs=True)
    release = filter_update(folder / "raw", plain.layout, [CLIP], encoding, folder / "out", bytes(32))
    return release, norm_of(open_update(folder / "out", plain.layout, encoding), plain.layout, {"w"})


@pytest.mark.parametrize("encoding", ["fp32", "int8"])
@pytest.mark.parametrize(
    ("length", "unfiltered", "of_job", "is_named"),
    [
        pytest.param(80, [80], (), True, id="an eighth is left"),
        pytest.param(80, [], (), True, id="all sites clip"),
        pytest.param(12, [12], (), False, id="most is left"),
        pytest.param(9, [80], (), False, id="below the bound"),
        pytest.param(80, [], (CLIP,), False, id="the job asks for it"),
    ],
)
def test_only_a_clip_that_may_remove_much_is_named(tmp_path, encoding, length, unfiltered, of_job, is_named):
    state = begin(
        PLAN.model_copy(update={"transport": Transport(encoding=encoding), "privacy": Privacy(filters=of_job)})
    )
    others = [update_arrived("east", **sent(each)) for each in unfiltered]
    conduct = Conduct()
    for number in range(1, 7):
        _, norm = through_gateway(tmp_path, length * 0.995**number, number, encoding)
        arrived = update_arrived("north", **sent(norm, "normClip", whole_norm=norm, digest=bytes([number])))
        measures = mark_clipped({"north": Measure(norm=norm)}, [arrived, *others], state)
        conduct = conduct.after(number, measures["north"], state.plan)
        state = replace(state, sites={**state.sites, "north": Site(part=Part(arrived, 1, 0))})

    assert [(each.code, "length 10 " in each.statement) for each in conduct.verdicts] == [
        ("UpdatesClipped", True)
    ] * is_named
    assert measures["north"].is_at_bound == (None if of_job else length > CLIP.max_norm)


@pytest.mark.parametrize(("length", "bound"), [(100.0, 100), (100.02, None)])
def test_the_steady_length_of_noise_is_not_taken_for_a_clip(length, bound):
    previous, arrived = (
        update_arrived(**sent(norm, "gaussianNoise", "normClip", epsilon=3, whole_norm=norm, digest=digest))
        for norm, digest in ((100.0, b"1"), (length, b"2"))
    )
    state = begin(PLAN.model_copy(update={"transport": Transport(encoding="int8")}))
    state = replace(state, sites={"north": Site(part=Part(previous, 1, 0))})
    measure = mark_clipped({"north": Measure(norm=length)}, [arrived], state)["north"]
    assert (measure.clipped_to, measure.is_at_bound) == (bound, True if bound else None)


def test_only_the_hospital_learns_how_much_was_removed(tmp_path, caplog):
    caplog.set_level("INFO")
    half, tenth = (replace(through_gateway(tmp_path, length)[0], seconds=0) for length in (20, 80))
    assert half == tenth
    assert [each.share_kept for each in caplog.records] == ["0.5", "0.1"]


@pytest.mark.parametrize(("second", "marked"), [(-0.125, ["north"]), (0.125, []), (0.1, [])])
async def test_the_aggregator_measures_the_updates_of_a_site_that_clips(bench, sites, tmp_path, second, marked):
    for number, own in enumerate((0.125, second), 1):
        for each, value, filters in zip(sites, (1, own, 1), ([], ["normClip"], []), strict=True):
            data = update(tmp_path, value)
            header = each.header(await each.receive("train"), data)
            header.release.filters.extend(filters)
            await each.submit(header, data)
        await bench.until(lambda state, number=number: state.latest.round == number)

    assert [name for name, each in bench.job.state.sites.items() if each.part.measure.clipped_to] == marked


@pytest.mark.parametrize(
    ("effort", "is_secure", "applied", "warns"),
    [
        ("full", True, ["normClip"], True),
        ("full", False, ["normClip", "gaussianNoise"], True),
        ("full", False, ["normClip"], False),
        ("full", True, [], False),
        ("quick", True, ["normClip"], False),
    ],
)
def test_long_rounds_get_a_warning_where_the_hub_cannot_see_the_clip(effort, is_secure, applied, warns):
    plan = plan_for(*[site(cases=87)] * 3, effort=effort, aggregation={"secure": is_secure})
    assert bool(added_filter_warning(plan, applied)) == warns


@pytest.mark.parametrize(("schedule", "steps", "warns"), [("constant", 500, True), ("polynomial", 10, False)])
def test_reported_steps_decide_whether_a_round_is_long(schedule, steps, warns):
    training = {"localEpochs": 1, "optimizer": {"schedule": schedule}}
    plan = plan_for(*[site(cases=87)] * 3, effort="full", training=training)
    assert bool(added_filter_warning(plan, ["normClip", "exclude"], steps)) == warns
