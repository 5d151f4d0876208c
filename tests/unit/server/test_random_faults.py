"""Jobs with secure aggregation under random faults, of which a seed gives the same ones every time."""

import itertools
import math
import random
import secrets
from dataclasses import dataclass
from functools import partial

import numpy as np
import pytest
from tests.properties import IS_RANDOM
from tests.unit.server.masking_sites import Step
from tests.unit.server.simulated_federation import DEADLINE_S, Federation, masked_plan

from fedward_protocol.plan import FedAvg
from fedward_protocol.reasons import Reason
from fedward_server.state import Phase

ROUNDS = 3
SEEDS = [secrets.randbits(32) for _ in range(500)] if IS_RANDOM else range(16)
KINDS = (
    "away",
    "away",
    "slow",
    "gone",
    "gateway",
    "volume",
    "hub",
    "attempt",
    "restore",
    "restore",
    "explode",
    "cases",
)


@dataclass(frozen=True)
class Fault:
    """A fault that comes after so many actions of a round, or else as the next round begins."""

    round: int
    actions: int
    kind: str
    site: str
    seconds: float
    undone: int
    """The number of events that a restore removes."""


def draw_faults(draw, sites):
    faults = []
    for _ in range(draw.randint(2, 8)):
        if not faults or draw.random() < 0.6:  # the others come together with the one before
            when = (draw.randint(1, ROUNDS), draw.randrange(7 * len(sites)))
        kind = draw.choice(KINDS)
        if kind == "gone" and when[0] == ROUNDS:
            continue  # a plain round takes fewer actions, and might be over by then
        seconds = draw.choice((0, 3, 30, 3 * DEADLINE_S))
        faults.append(Fault(*when, kind, draw.choice(sites), seconds, draw.randint(1, draw.choice((10, 40, 120)))))
    return sorted(faults, key=lambda fault: (fault.round, fault.actions))


class FaultyJob(Federation):
    """A job in which each site's training moves the model towards a point that depends on its cases."""

    def __init__(self, folder, seed, *, secure):
        draw = random.Random(seed)
        nsites, quorum = draw.choice(((3, 3), (4, 4), (4, 3), (4, 3), (5, 3), (5, 4)))
        super().__init__(folder, masked_plan("abcde"[:nsites], quorum, ROUNDS, aggregation=FedAvg(secure=secure)))
        for name, site in self.sites.items():
            site.samples = draw.choice((7, 40, 300, 5000))
            site.has_no_findings = name != "a" and draw.random() < 0.25
            site.change = partial(self.update_of, name)
        self.faults = draw_faults(draw, self.plan.sites)
        self.random = draw
        self.exploding = {}

    def update_of(self, name, model, number, samples=None):
        target = np.random.default_rng([ord(name), samples or self.sites[name].samples]).normal(1, 0.5, 4)
        rate = 1e6 if self.exploding.get(number) == name and samples is None else 0.1
        return {"w": (rate * (target - model["w"])).astype("f4")}

    def inject(self, fault):  # noqa: C901 - one case for each kind of fault
        site = self.sites[fault.site]
        match fault.kind:
            case "away" if site.back_at < math.inf:
                self.disconnect(fault.site, fault.seconds)
            case "gone":
                self.disconnect(fault.site)
            case "slow":
                site.busy_until = self.now + fault.seconds
            case "gateway":
                self.restart_gateway(fault.site, fault.seconds)
            case "volume":
                self.lose_volume(fault.site, fault.seconds)
            case "cases":
                site.samples += 1 + fault.undone
                self.restart_gateway(fault.site)
            case "explode":
                self.exploding.setdefault(self.state.round + fault.undone % 2, fault.site)
            case "hub":
                self.restart_hub()
            case "attempt":
                self.start_attempt()
            case "restore":
                self.restart_hub(max(2, len(self.history) - fault.undone))

    def record(self, event):
        before = self.state
        super().record(event)
        if before.masking is not None and before.latest != self.state.latest:
            self.check_mean(before)
        for name in self.state.failed_sites.keys() - before.failed_sites.keys():
            self.repair(name)

    def repair(self, name):
        self.exploding = {number: site for number, site in self.exploding.items() if site != name}
        self.restart_gateway(name, 30)

    def check_mean(self, before):
        """Compare a round's step with the plain average of its members' sound updates."""
        start = self.model(before.round - 1)
        step = self.model(before.round)["w"] - start["w"]
        if not before.closed.counted:
            assert not step.any()
            return
        (sum_id,) = set(before.closed.counted.values())
        samples = self.sums[sum_id].samples
        names = [name for name in before.closed.counted if name not in before.closed.refused]
        weights = np.array([samples[name] for name in names], float)
        healthy = np.array([self.sites[name].has_no_findings for name in names])
        if healthy.any():
            weights[healthy] *= min(1, weights[~healthy].sum() / 7 / weights[healthy].sum())
        updates = [self.update_of(name, start, before.round, samples[name])["w"] for name in names]
        np.testing.assert_allclose(step, np.average(updates, axis=0, weights=weights), rtol=0, atol=2e-5)

    def run_with_faults(self):
        """Return whether the job completes."""
        number = actions = 0
        for fault in self.faults:
            while (self.state.round, actions) < (fault.round, fault.actions) and not self.state.is_over:
                is_waiting = not self.act(self.now + 10 * DEADLINE_S)
                actions = actions + 1 if self.state.round == number else 0
                number = self.state.round
                if is_waiting or len(self.history) > 1000:
                    break
            self.inject(fault)
        self.run(seconds=20 * DEADLINE_S)
        return self.state.phase is Phase.COMPLETED

    def needs_second_sum(self):
        """Return whether a sum of the open round may have been opened, and a member has left or changed since."""
        state = self.state
        for sum_id, seen in self.sums.items():
            is_being_opened = state.sum_step == Step.REVEAL and sum_id == state.sum_id
            is_of_round = seen.round == state.round or seen.model == state.latest.digest
            if is_of_round and (seen.revealed or is_being_opened):
                for name, samples in seen.samples.items():
                    if self.sites[name].back_at == math.inf or self.sites[name].samples != samples:
                        return True
        return False

    def has_enough_records(self):
        """Return whether the lost volumes leave a record that prevents a second sum after a restore.

        Two quorums have `2 * quorum - sites` in common, of which one must keep its record. Only a site's own record
        shows that its cases have changed.
        """
        hit = {kind: {fault.site for fault in self.faults if fault.kind == kind} for kind in KINDS}
        in_common = 2 * self.plan.rounds.quorum - len(self.sites)
        return not hit["restore"] or (len(hit["volume"]) < in_common and not hit["volume"] & hit["cases"])

    def opened_sums(self):
        """Return the different sums that the hub could open with all that it has ever received."""
        opened = [seen for seen in self.sums.values() if len(seen.revealed) >= self.plan.rounds.quorum]
        return {frozenset((site, digest, weight) for site, digest, weight in seen.terms if weight) for seen in opened}


@pytest.mark.parametrize("seed", SEEDS)
def test_a_job_ends_as_a_plain_one_does_and_no_sums_isolate_an_update(tmp_path, seed):
    job = FaultyJob(tmp_path / "masked", seed, secure=True)

    if not job.run_with_faults() and FaultyJob(tmp_path / "plain", seed, secure=False).run_with_faults():
        assert job.needs_second_sum(), job.faults
        assert job.status.obstacle.reason == Reason.SUM_BLOCKED, job.faults

    # No combination of sums isolates an update if each has at least three, and none is in two of them.
    sums = [{(site, digest) for site, digest, _ in terms} for terms in job.opened_sums()]
    assert all(len(updates) >= 3 for updates in sums)
    if job.has_enough_records():
        for first, second in itertools.combinations(sums, 2):
            assert not first & second, job.faults
