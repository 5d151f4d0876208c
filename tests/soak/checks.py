"""What must hold while the soak test runs, and after it."""

import json
import sqlite3
from collections import defaultdict
from contextlib import closing
from pathlib import Path

import numpy as np
from hack.processes import anonymous_memory

from fedward_node.gateway.audit_log.audit import verify
from fedward_protocol.tensors import read_tensors
from fedward_server import events
from fedward_server.journal import read_events
from fedward_server.models import Models

MOST_GROWTH_MB = 8
MOST_NEW_FILES = 4


class Acknowledged:
    """Checks that the aggregator never reports fewer updates than before, whatever was killed."""

    def __init__(self):
        self.round = 0
        self._arrived = 0

    def take(self, observation):
        status = observation.status
        assert status.state != "Failed", status.failure
        if status.state in ("Training", "Aggregating"):
            assert (status.round, status.arrived) >= (self.round, self._arrived), "an acknowledged update was lost"
            self.round = status.round
            self._arrived = status.arrived


class Resources:
    """Memory and open files of each process over time."""

    def __init__(self):
        self._samples = defaultdict(list)

    def sample(self, run):
        for name, process in run.running.items():
            if memory := anonymous_memory(process.pid):
                files = len(list(Path(f"/proc/{process.pid}/fd").iterdir()))
                self._samples[name].append((memory / 1e6, files))

    def check_flat(self, say):
        """Compare the medians of the first and the last third of the samples."""
        assert self._samples, "too few rounds to measure growth"
        for name, samples in self._samples.items():
            third = max(1, len(samples) // 3)
            memory, files = np.median(samples[:third], axis=0)
            last_memory, last_files = np.median(samples[-third:], axis=0)
            say(f"{name}: {memory:.1f} to {last_memory:.1f} MB, {files:.0f} to {last_files:.0f} open files")
            assert last_memory - memory <= MOST_GROWTH_MB, f"the memory of {name} grows"
            assert last_files - files <= MOST_NEW_FILES, f"{name} leaks files"


def check_records(run, noisy_site):
    """Compare model, journal, audit logs and ledgers; the aggregator must have ended."""
    sites = run.plan.sites
    rounds = run.plan.rounds.count
    tally = read_tensors(Models(run.folder.aggregator / "models").path(rounds))["tally"]
    np.testing.assert_allclose(tally * len(sites), 1, atol=0.2, err_msg="an update was lost or counted twice")

    history = read_events(run.folder.aggregator / "journal.db")
    arrivals = [event for event in history if isinstance(event, events.UpdateArrived)]
    for site in sites:
        own = [each for each in arrivals if each.site == site]
        assert [each.round for each in own] == list(range(1, rounds + 1)), f"the journal's updates of {site}"
        broken = verify(run.folder.audit(site)).broken
        assert broken is None, broken
        audited = _audited_updates(run.folder.audit(site))
        assert {each.digest.hex() for each in own} <= {each["digest"] for each in audited}, "an update left unrecorded"
        with closing(sqlite3.connect(run.folder.gateway(site) / "ledger.db")) as ledger:
            (charged,) = ledger.execute("SELECT count(*) FROM release").fetchone()
        assert charged == rounds, f"{site} was charged for {charged} updates"
        if site == noisy_site:
            spent = [each["spent_epsilon"] for each in audited]
            assert spent == sorted(spent), "the ledger fell"
            assert len(set(spent)) == rounds, "an update cost nothing"


def _audited_updates(folder):
    records = (json.loads(line) for file in sorted(folder.glob("*.jsonl")) for line in file.read_text().splitlines())
    return [record["facts"] for record in records if record["event"] == "update"]
