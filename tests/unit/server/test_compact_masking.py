"""Masked updates omit what has not changed and have narrow words. If one does not fit, all are sent in full."""

from __future__ import annotations

from functools import partial

import numpy as np
import pytest
from tests.unit.server.masking_sites import Step
from tests.unit.server.simulated_federation import Federation, masked_plan

from fedward_imaging.classification import exact_fit
from fedward_protocol.plan import Model, Script, Training, Transport
from fedward_protocol.profiles import VALIDATION_PROFILE
from fedward_protocol.tied_tensors import header_with_aliases
from fedward_server import events

SAMPLES = {"central": 300, "east": 40, "north": 7}
SIZE = 10_000
NAMES = ("alias", "frozen", "layer")


def job_of(folder, encoding="fp32"):
    model = dict.fromkeys(NAMES, np.ones(SIZE, "f4")) | {VALIDATION_PROFILE: np.zeros(4, "f4")}
    plan = masked_plan(SAMPLES, count=20, model=Model(script=Script()), transport=Transport(encoding=encoding))
    return Federation(folder, plan, model, header_with_aliases({"alias": "layer"}))


def usual(site, scale=1e-3):
    change = np.random.default_rng(SAMPLES[site]).normal(0, scale, SIZE).astype("f4")
    return {"alias": change, "frozen": np.zeros(SIZE, "f4"), "layer": change, VALIDATION_PROFILE: np.zeros(4, "f4")}


def with_east(name, value):
    """Return the sites' updates, if east alone changes one value of a tensor in another way."""

    def update_of(site):
        update = usual(site)
        if site == "east":
            update[name] = update[name].copy()
            update[name][-1] = value
            if name == "layer":
                update["alias"] = update["layer"]
        return update

    return update_of


def assign(job, update_of=usual, samples=SAMPLES):
    for name, site in job.sites.items():
        site.change = lambda *_, name=name: update_of(name)
        site.samples = samples[name]


def take_round(job, update_of=usual, samples=SAMPLES):
    """Check the model's step in the next round, and return the bytes of a site's upload over `SIZE`."""
    assign(job, update_of, samples)
    before = job.model(job.state.latest.round)

    for name, after in job.finish_round().items():
        mean = np.average([update_of(site)[name] for site in samples], axis=0, weights=list(samples.values()))
        # Each site's word rounds by up to 0.17 % of a tensor's largest change.
        rounding = 0.0051 * np.abs(mean).max() if job.plan.transport.encoding == "int8" else 0
        np.testing.assert_allclose(after - before[name], mean, rtol=0, atol=rounding + 3e-7, err_msg=name)
    return round(job.state.sites["east"].part.update.nbytes / SIZE)


@pytest.mark.parametrize(("encoding", "later"), [("fp32", 4), ("int8", 2)])
def test_later_rounds_send_only_the_changed_tensor_once(tmp_path, encoding, later):
    job = job_of(tmp_path, encoding)
    assert [take_round(job) for _ in range(3)] == [8, later, later]
    assert [events.from_json(events.to_json(event)) for event in job.history] == job.history


@pytest.mark.parametrize(
    ("name", "value", "afterwards"),
    [("alias", 0.001, 4), ("frozen", 0.001, 4), ("layer", 1, 2)],
    ids=["untied", "unfrozen", "beyond the narrow range"],
)
def test_a_round_in_which_an_update_does_not_fit_is_sent_once_and_in_full(tmp_path, name, value, afterwards):
    job = job_of(tmp_path, "int8")
    take_round(job)
    assert take_round(job, with_east(name, value)) == 12
    assert take_round(job, with_east(name, value)) == afterwards

    assert [each.site for each in job.recorded(events.UpdateReady) if each.needs_full_encoding] == ["east"]
    assert len(job.recorded(events.UpdateArrived)) == 9
    assert [event.round for event in job.recorded(events.RoundClosed)] == [1, 2, 3]


def test_a_site_that_has_grown_cannot_overflow_the_narrow_sum(tmp_path):
    job = job_of(tmp_path, "int8")
    take_round(job)
    assert take_round(job, samples=SAMPLES | {"east": 40_000}) == 12


@pytest.mark.parametrize(("name", "value"), [("frozen", 1e-12), (VALIDATION_PROFILE, 0.5)])
def test_neither_a_change_that_rounds_to_zero_nor_a_late_profile_needs_the_full_encoding(tmp_path, name, value):
    job = job_of(tmp_path)
    take_round(job)
    assert take_round(job, with_east(name, value)) == 4


def test_a_restarted_aggregator_makes_the_same_narrow_model(tmp_path):
    whole = job_of(tmp_path / "whole", "int8")
    for _ in range(2):
        take_round(whole)

    restarted = job_of(tmp_path / "restarted", "int8")
    take_round(restarted)
    assert restarted.run(lambda state: state.sum_step == Step.MASK and state.arrivals)
    restarted.restart_hub()

    assert take_round(restarted) == 2
    assert restarted.state.latest == whole.state.latest


def test_a_built_in_task_sends_a_tied_tensor_once(tmp_path):
    model = dict.fromkeys(("alias", "layer"), np.ones(SIZE, "f4"))
    job = Federation(tmp_path, masked_plan("abc"), model, header_with_aliases({"alias": "layer"}))
    for site, change in zip(job.sites.values(), (0.5, 0.3, -0.2), strict=True):
        site.change = change

    job.finish_round()
    for values in job.finish_round().values():
        np.testing.assert_allclose(values, 1.4, atol=1e-5)
    assert [each.nbytes for each in job.recorded(events.UpdateArrived)] == pytest.approx([40_000] * 6, rel=0.01)


def test_a_linear_head_sends_only_the_new_rows_of_its_history(tmp_path):
    def train(fit, model, number):
        own = {name: values.copy() for name, values in model.items()}
        fit.take_round(own, number, 0.1)
        trained.append(own)
        return {name: own[name] - model[name] for name in own}

    plan = masked_plan("abc", count=6, model=Model(task="classification"), training=Training(penalties=(0.1,)))
    job = Federation(tmp_path, plan, exact_fit.first_tensors(features=2000, logits=2))
    random = np.random.default_rng(0)
    classes = np.arange(12)[:, None] % 2
    for site in job.sites.values():
        fit = exact_fit.ExactFit(random.normal(classes, 1, (12, 2000)).astype("f4"), classes, [2])
        site.change = partial(train, fit)

    for _ in range(5):
        trained = []
        tensors = job.finish_round()
        for name, values in tensors.items():
            np.testing.assert_allclose(values, np.mean([own[name] for own in trained], 0), atol=2e-5, err_msg=name)
    assert tensors["solver.steps"].any()
    # Six copies of the head, and two statistics of each feature. The whole model has 1.1 MB.
    assert max(each.nbytes for each in job.recorded(events.UpdateArrived)) < 1.15 * 4 * (6 * 2 * 2001 + 2 * 2000)
