"""A job's aggregator, gateways and trainers as processes that a benchmark or the soak test controls one by one."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import yaml

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.new_job import site_documents
from fedward_cli.local.attempts import begin
from fedward_cli.local.credentials import write_job_tokens
from fedward_cli.local.processes import Addresses, Command, Commands, Ports
from fedward_cli.observation.observe import observe
from fedward_protocol.pki import Authority, Identity, aggregator_name, gateway_name
from fedward_protocol.wire import federation_pb2 as pb

DAY = timedelta(days=1)


def write_job(
    folder: Path,
    sites: int,
    rounds: int,
    program: Path | None = None,
    policies: Mapping[int, Mapping[str, Any]] | None = None,
    *,
    quorum: int | str = "100%",
    grace: str = "0s",
    **more: Any,
) -> Path:
    """Write a job's file, which by default waits for all sites; `policies` has further fields by the site's number."""
    names = [f"site-{number:02}" for number in range(sites)]
    documents = list(site_documents(dict.fromkeys(names, folder), "bench"))
    for number, policy in enumerate(each for each in documents if each["kind"] == "SitePolicy"):
        further = (policies or {}).get(number, {})
        # A hospital's defaults replace the open privacy settings of `--site`.
        policy["spec"] |= {**further, "privacy": {"exactResults": True, **further.get("privacy", {})}}
    spec = {
        "model": {"network": {"name": "SegResNet"}},
        "data": {"dataset": "bench"},
        "sites": {"names": names},
        "rounds": {"count": rounds, "quorum": quorum, "deadline": "10m", "grace": grace},
        "aggregation": {"algorithm": "FedAvg", "secure": False},
        **more,
    }
    if program is not None:
        spec["model"] = {"script": {"configMap": "code", "entry": program.name}}
        code = {program.name: program.read_text()}
        documents.append({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code"}, "data": code})
    job = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "bench"}, "spec": spec}
    file = folder / "job.yaml"
    file.write_text(yaml.safe_dump_all([job, *documents]))
    return file


class Processes(ExitStack):
    """Prepares a run beside the job's file, and in the end kills the processes that it started."""

    def __init__(self, job_file: Path) -> None:
        super().__init__()
        job = load_job(job_file)
        self.folder = Folder(job_file.parent / "out")
        self.folder.make()
        attempt = begin(self.folder, job)
        self.plan = attempt.plan
        ports = self.enter_context(Ports())
        servers = ["aggregator", *(f"gateway-{site}" for site in self.plan.sites)]
        gateways = {site: ports.reserve() for site in self.plan.sites}
        self.addresses = Addresses(ports.reserve(), gateways, {name: ports.reserve() for name in servers})
        self.commands = Commands(self.folder, attempt, self.addresses)
        self._authority = Authority.create(self.plan.federation, datetime.now(UTC))
        for holder in ("aggregator", *self.plan.sites):
            self.certify(holder)
        write_job_tokens(self.folder, job, attempt, self.addresses.aggregator, datetime.now(UTC))
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self._started: dict[str, tuple[Command, dict[str, str]]] = {}

    def certify(self, holder: str) -> None:
        """Write a new key and certificate for "aggregator" or a site."""
        plan = self.plan
        if holder == "aggregator":
            identity = Identity(plan.federation, "job", plan.job.uid)
            name = aggregator_name(plan.job.name, plan.job.namespace, plan.federation)
        else:
            identity = Identity(plan.federation, "site", holder)
            name = gateway_name(holder, plan.federation)
        self._authority.issue(identity, [name], datetime.now(UTC), DAY).write(self.folder.tls(holder))

    def start(self, command: Command, **variables: str) -> subprocess.Popen[bytes]:
        """Start a process in a group of its own."""
        self._started[command.name] = (command, variables)
        environment = {**command.environment, **variables}
        with command.log.open("ab") as log:
            process = subprocess.Popen(command.argv, stdout=log, stderr=log, env=environment, process_group=0)
        self.running[command.name] = process
        self.callback(_kill, process)
        return process

    def restart(self, name: str) -> None:
        """Kill a process and its children, and start it again."""
        with self.down(name):
            pass

    @contextmanager
    def down(self, name: str) -> Iterator[None]:
        """Kill a process and its children, and start it again after the block."""
        _kill(self.running.pop(name))
        yield
        command, variables = self._started[name]
        self.start(command, **variables)

    async def observe(self, take: Callable[[pb.Observation], None]) -> None:
        """Pass the aggregator's observations to `take` until the job has ended."""
        hub = self._authority.issue(Identity(self.plan.federation, "hub"), [], datetime.now(UTC), DAY)
        await observe(self.addresses.aggregator, hub, self.plan, 1, take)

    def check_alive(self) -> None:
        """Raise RuntimeError if a process has failed."""
        for name, process in self.running.items():
            if process.poll():
                raise RuntimeError(f"{name} ended with code {process.returncode}:\n{self.folder.tail(name)}")


def _kill(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def children(pid: int) -> list[int]:
    """Return the processes that any thread of a process has started."""
    found = []
    with suppress(OSError):
        for listed in Path(f"/proc/{pid}/task").glob("*/children"):
            found += map(int, listed.read_text().split())
    return found


def anonymous_memory(pid: int) -> int:
    """Return the resident bytes of a process that no file backs; 0 once it has ended."""
    with suppress(OSError, IndexError):
        status = Path(f"/proc/{pid}/status").read_text()
        return int(status.partition("RssAnon:")[2].split()[0]) * 1024
    return 0
