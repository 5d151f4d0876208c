"""A hub and a hospital as separate processes, each with its own environment."""

from __future__ import annotations

import os
import re
import subprocess
import urllib.request
from datetime import UTC, datetime

from tests.process.toy_federation import PAUSING_PROGRAM, documents

from fedward_cli.folders.run import Folder
from fedward_cli.local.attempts import begin
from fedward_cli.local.credentials import issue_certificates, write_job_tokens
from fedward_cli.local.processes import SERVICES, Addresses, Commands, running_shared_server

SITE = "north"
NOTHING = {}


class Hospital:
    """A hub's aggregator, and a hospital's gateway and trainer."""

    def __init__(self, folder, ports, rounds, issued_at=None):
        settings = (f"sites.names=[{SITE}]", f"rounds.count={rounds}", "rounds.minSites=1")
        job = documents(folder, (*settings, f"model.script.entry={PAUSING_PROGRAM.name}"), PAUSING_PROGRAM)
        self.out = Folder(folder / "out")
        self.out.make()
        self.attempt = attempt = begin(self.out, job)
        self.aggregator = ports.reserve()
        self._metrics = ports.reserve()
        probes = {"aggregator": self._metrics, f"gateway-{SITE}": ports.reserve()}
        addresses = Addresses(self.aggregator, {SITE: ports.reserve()}, probes)
        now = issued_at or datetime.now(UTC)
        self.hub = issue_certificates(self.out, attempt.plan, now)
        write_job_tokens(self.out, job, attempt, self.aggregator, now)
        self._commands = Commands(self.out, attempt, addresses)
        self._forks = Commands(self.out, attempt, addresses, running_shared_server(SERVICES))
        self._data = job.data_folder(SITE)
        self.pause = self._data / "pause-2"
        """The trainer stays in round 2 while this file exists."""
        self._started = []

    def start(self, gateway=NOTHING, trainer=NOTHING, *, forks_gateway=False):
        """Start the processes, gateway and trainer with additional environment variables.

        The gateway, and a trainer with such variables, start as in a pod. The other processes are forks.
        With `forks_gateway` the gateway is one too, which suits variables that it reads only after its imports.
        """
        initialise = self._forks.initialise()
        subprocess.run(initialise.argv, env=initialise.environment, check=True)
        self._run((self._forks if forks_gateway else self._commands).gateway(SITE), gateway)
        self._run(self._forks.aggregator(), NOTHING)
        commands = self._commands if trainer else self._forks
        self.trainer = self._run(commands.trainer(SITE, self._data), trainer)

    def log(self, process=f"gateway-{SITE}"):
        return self.out.log(process).read_text()

    def round(self):
        """Return the open round; 0 while the aggregator does not answer."""
        try:
            return float(re.search(r"^fedward_aggregator_round\{.*\} (\S+)", self.page(), re.MULTILINE)[1])
        except OSError:
            return 0.0

    def page(self):
        """Read the aggregator's /metrics."""
        with urllib.request.urlopen(f"http://{self._metrics}/metrics") as page:
            return page.read().decode()

    def completes(self):
        """Wait for the trainer to exit, and return whether the job was completed."""
        return self.trainer.wait() == 0 and "JobCompleted" in self.log("aggregator")

    def stop(self):
        for process in self._started:
            process.kill()
            process.wait()

    def _run(self, command, environment):
        with command.log.open("ab") as log:
            process = subprocess.Popen(
                command.argv, stderr=log, stdout=log, env={**os.environ, **command.environment, **environment}
            )
        self._started.append(process)
        return process
