"""What must hold after the soak test, by the files and the resources of its processes."""

import sqlite3
from collections import Counter, defaultdict
from contextlib import closing
from pathlib import Path

import numpy as np
from hack.processes import anonymous_memory
from tests.soak.tally_program import CASES

from fedward_node.gateway.audit_log.audit import read_records, verify
from fedward_protocol.tensors import read_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.journal import read_events
from fedward_server.models import Models

MOST_GROWTH_MB = 8
MOST_NEW_FILES = 4
MOST_NEW_MAPS = 1
"""A gateway maps the update that it holds, and for a moment also the next one."""
TALLY_TOLERANCE = 0.01
"""Six deviations of the noise after 1,000 rounds in a masked job; the plain job's two sites get twice as much."""


class Resources:
    """Memory, open files and mapped, deleted files of each process over time."""

    def __init__(self):
        self._samples = defaultdict(list)

    def sample(self, run):
        for name, process in run.running.items():
            if memory := anonymous_memory(process.pid):
                files = len(list(Path(f"/proc/{process.pid}/fd").iterdir()))
                maps = Path(f"/proc/{process.pid}/maps").read_text().count("(deleted)")
                self._samples[name].append((memory / 1e6, files, maps))

    def check_flat(self, say):
        """Compare the medians of the first and the last third of the samples."""
        assert self._samples, "too few rounds to measure growth"
        for name, samples in self._samples.items():
            third = max(1, len(samples) // 3)
            memory, files, maps = np.median(samples[:third], axis=0)
            last_memory, last_files, last_maps = np.median(samples[-third:], axis=0)
            say(
                f"{name}: {memory:.1f} to {last_memory:.1f} MB, {files:.0f} to {last_files:.0f} open files, "
                f"{maps:.0f} to {last_maps:.0f} mapped and deleted"
            )
            assert last_memory - memory <= MOST_GROWTH_MB, f"the memory of {name} grows"
            assert last_files - files <= MOST_NEW_FILES, f"{name} leaks files"
            assert last_maps - maps <= MOST_NEW_MAPS, f"{name} keeps deleted files mapped"


class Hub:
    """What an aggregator's volume records.

    Attributes:
        members: By round, the sites of which its model was made.
        opened: The round and the members of each sum of which a quorum has revealed its shares.
        voided: The round of each void sum.
        received: Each report of a ready update, and each update, with its round and the members of its sum.
    """

    def __init__(self, volume, quorum):
        self.members = {}
        self.opened = []
        self.voided = []
        self.received = []
        number = 0
        roster = counted = ()
        revealed = 0
        for event in read_events(volume / "journal.db"):
            match event:
                case events.SumBegun():
                    roster = event.roster.members
                    revealed = 0
                case events.SumPosted(step=pb.SumStep.REVEAL):
                    revealed += 1
                    if revealed == quorum:
                        self.opened.append((number, roster))
                case events.SumVoided():
                    self.voided.append(number)
                case events.UpdateReady() | events.UpdateArrived():
                    self.received.append((event, number, roster))
                case events.RoundClosed():
                    counted = tuple(sorted(event.counted))
                case events.ModelMade():
                    if number:
                        self.members[number] = counted
                    number = event.model.round + 1
        self.tally = read_tensors(Models(volume / "models").path(number - 1))["tally"]


def check_records(run, faults, dropped, say):
    """Compare models, journals, audit logs and ledgers; the aggregator must have ended.

    `dropped` are the rounds in which it has reported fewer updates than before.
    """
    plan = run.plan
    hubs = [Hub(volume, plan.rounds.quorum) for volume in (*faults.old_hubs, run.folder.aggregator)]
    assert list(hubs[-1].members) == list(range(1, plan.rounds.count + 1)), "the journal lacks rounds"
    assert dropped <= {number for hub in hubs for number in hub.voided}, "an acknowledged update was lost"
    for hub in hubs:
        _check_tally(hub, plan)
    _check_repeated_sums(hubs)
    for loss in faults.losses:
        _check_return(loss, hubs)
    for site in plan.sites:
        broken = verify(run.folder.audit(site)).broken
        assert broken is None, broken
        records = [each for each in read_records(run.folder.audit(site)) if each["event"] in ("ready", "update")]
        _check_audited(site, records, hubs, is_secure=plan.aggregation.is_secure)
        _check_charged(site, records, [*faults.old_gateways[site], run.folder.gateway(site)])
        if site == plan.sites[0]:
            _check_spent(records, len(faults.old_hubs))
    sizes = Counter(map(len, hubs[-1].members.values()))
    say(f"rounds by their number of sites: {dict(sizes)}; void sums in the last journal: {len(hubs[-1].voided)}")


def _check_tally(hub, plan):
    expected = np.zeros_like(hub.tally)
    for number, members in hub.members.items():
        assert len(members) >= plan.rounds.quorum, f"round {number} has only {members}"
        weights = np.array([CASES[index] * (site in members) for index, site in enumerate(plan.sites)])
        expected[number - 1] = weights / weights.sum()
    tolerance = TALLY_TOLERANCE * len(CASES) / len(plan.sites)
    np.testing.assert_allclose(hub.tally, expected, atol=tolerance, err_msg="a model is not the mean of its members")


def _check_repeated_sums(hubs):
    first = {}
    for hub in hubs:
        for number, members in hub.opened:
            first.setdefault(number, members)
            assert members == first[number], f"round {number} was summed with {first[number]} and with {members}"


def _check_return(loss, hubs):
    following = loss.round + 1
    # A round that is repeated keeps its members.
    if any(number == following for hub in hubs[: loss.restores] for number, _ in hub.opened):
        return
    members = hubs[loss.restores].members.get(following)
    assert members is None or loss.site in members, f"round {following} lacks the site of {loss}"


def _check_audited(site, records, hubs, *, is_secure):
    """Check that each message which a hub has received from the site has a record of its own."""

    def describe(event, number, members):
        if isinstance(event, events.UpdateReady):
            return ("ready", number, ())
        # A masked update has the id of its sum in place of a digest.
        return ("update", number, members if is_secure else event.digest.hex())

    # A restored journal has the events from before its snapshot again.
    received = {each[0].at: describe(*each) for hub in hubs for each in hub.received if each[0].site == site}
    audited = Counter()
    for record in records:
        facts = record["facts"]
        content = tuple(sorted(facts.get("masked_with", ()))) if is_secure else facts["digest"]
        audited[record["event"], facts["round"], content] += 1
    unrecorded = Counter(received.values()) - audited
    assert not unrecorded, f"{site} has not recorded {unrecorded}"


def _check_charged(site, records, volumes):
    charged = set()
    for volume in volumes:
        with closing(sqlite3.connect(volume / "ledger.db")) as ledger:
            ids = [each.split("/") for (each,) in ledger.execute("SELECT id FROM release")]
        releases = [(int(number), digest) for _job, _attempt, number, _submitted, digest in ids]
        twice = [number for number, count in Counter(number for number, _ in releases).items() if count > 1]
        assert not twice, f"{site} was charged twice in the rounds {twice}"
        charged.update(releases)
    uncharged = {(each["facts"]["round"], each["facts"]["digest"]) for each in records} - charged
    assert not uncharged, f"{site} was not charged for {uncharged}"


def _check_spent(records, restores):
    """Check that each update of the site with noise has raised its ε, and that nothing has lowered it."""
    spent = [each["facts"]["spent_epsilon"] for each in records]
    assert spent == sorted(spent), "the ledger fell"
    updates = {each["facts"]["digest"] for each in records}
    # A restore can come between an update's charge and its record, which then has a later total.
    assert len(set(spent)) >= len(updates) - restores, "an update cost nothing"
