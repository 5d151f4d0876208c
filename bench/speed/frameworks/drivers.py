"""Start one framework in the namespaces of `bench.speed.compare`; print what a round costs.

That is its seconds, the server's peak memory, and the server's CPU seconds.
Each driver returns a function that lists the server's processes. All processes end with this one.
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import numpy as np
from hack.processes import DAY, Processes, anonymous_memory, children, write_job

from bench.speed.frameworks.workload import FOLDER, ROUNDS, SITES, STAMPS
from fedward_protocol.pki import Authority, Identity

HERE = Path(__file__).parent
LOG = FOLDER / "log"
PORT = 8000
FLARE_PORT = 8002
LINK_MBPS = int(os.environ["BENCH_LINK_MBPS"])
"""The speed of each site's link; 0 for no limit."""
FLOWER_PROJECT = """
[project]
name = "bench"
version = "1.0.0"
description = "A benchmark"
license = "Apache-2.0"
dependencies = []
[tool.flwr.app]
publisher = "bench"
[tool.flwr.app.components]
serverapp = "flower_app:server"
clientapp = "flower_app:client"
"""
FLOWER_CONNECTION = f"""
[superlink]
default = "bench"
[superlink.bench]
address = "localhost:{PORT}"
root-certificates = "{FOLDER}/ca.crt"
"""

started = []


def fedward(**spec):
    run = Processes(write_job(FOLDER, SITES, ROUNDS, HERE / "fedward_site.py", **spec))
    limit_link(run.addresses.aggregator.rpartition(":")[2])
    start(*run.commands.initialise().argv).wait()
    aggregator = start(*run.commands.aggregator().argv)
    for site in run.plan.sites:
        start(*run.commands.gateway(site).argv)
        start(*run.commands.trainer(site, FOLDER).argv)
    return lambda: family(aggregator.pid)


def fedward_masked():
    return fedward(aggregation={"algorithm": "FedAvg", "secure": True}, transport={"encoding": "int8"})


def flare():
    limit_link(FLARE_PORT)
    start("python", HERE / "flare_job.py")
    return lambda: [pid for pid in family(os.getpid()) if b"nvflare.private.fed.app.server" in command_line(pid)]


def flower():
    certify()
    for file, text in {"app/pyproject.toml": FLOWER_PROJECT, ".flwr/config.toml": FLOWER_CONNECTION}.items():
        (FOLDER / file).parent.mkdir()
        (FOLDER / file).write_text(text)
    shutil.copy(HERE / "flower_app.py", FOLDER / "app")
    tls = ["--ssl-ca-certfile=ca.crt", "--ssl-certfile=tls.crt", "--ssl-keyfile=tls.key"]
    link = start("flower-superlink", "--host=localhost", "--disable-runtime-dependency-installation", *tls)
    wait_for_server()
    for number in range(SITES):
        start(
            "flower-supernode", f"--superlink=localhost:{PORT}", "--root-certificates=ca.crt", f"--port={9100 + number}"
        )
    start("flwr", "run", "app", "bench", "--stream")
    return lambda: family(link.pid)


def flower_legacy():
    certify()
    server = start("python", HERE / "flower_legacy.py", "server")
    wait_for_server()
    for _ in range(SITES):
        start("python", HERE / "flower_legacy.py", "site")
    return lambda: family(server.pid)


def limit_link(port):
    """Give the server's port the speed of all sites' links together, in each direction."""
    if not LINK_MBPS:
        return
    commands = ["qdisc add dev lo root handle 1: htb"]
    for number, direction in enumerate(("sport", "dport"), start=1):
        commands.append(f"class add dev lo parent 1: classid 1:{number} htb rate {SITES * LINK_MBPS}mbit quantum 65536")
        match = f"protocol ip u32 match ip {direction} {port} 0xffff"
        commands.append(f"filter add dev lo parent 1: {match} flowid 1:{number}")
    for command in commands:
        subprocess.run(["tc", *command.split()], check=True)


def start(*command):
    environment = {**os.environ, "PYTHONPATH": f"{HERE}{os.pathsep}{os.environ['PYTHONPATH']}"}
    with LOG.open("ab") as log:
        started.append(subprocess.Popen(command, stdout=log, stderr=log, cwd=FOLDER, env=environment))
    return started[-1]


def certify():
    now = datetime.now(UTC)
    Authority.create("bench", now).issue(Identity("bench", "site", "server"), ["localhost"], now, DAY).write(FOLDER)


def check_alive():
    if started[-1].poll() is not None or any(process.poll() for process in started):
        sys.exit(f"a process has ended early:\n{LOG.read_text()[-5000:]}")


def wait_for_server():
    while True:
        check_alive()
        with suppress(OSError), socket.create_connection(("localhost", PORT)):
            return
        time.sleep(0.2)


def family(pid):
    return [pid, *(member for child in children(pid) for member in family(child))]


def command_line(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    return b""


def beginnings():
    """Return for each round when the last site received its model."""
    stamps = defaultdict(list)
    for line in STAMPS.read_text().splitlines():
        number, at = line.split()
        stamps[number].append(float(at))
    return sorted(max(times) for times in stamps.values() if len(times) == SITES)


def cpu_seconds(pid):
    """Return the CPU time of a process with all its threads; 0 if it has ended."""
    with suppress(OSError):
        user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
    return 0.0


def cpu_of_round(spent_at):
    """Return the CPU time of a round after the first, from the time spent when each number of rounds had begun."""
    begun = [number for number in spent_at if number >= 2]
    if len(begun) < 2:  # the rounds were shorter than the interval between two samples
        return float("nan")
    return (spent_at[max(begun)] - spent_at[min(begun)]) / (max(begun) - min(begun))


def main():
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    STAMPS.touch()
    drivers = {driver.__name__: driver for driver in (fedward, fedward_masked, flare, flower, flower_legacy)}
    list_server = drivers[sys.argv[1]]()
    memory = 0
    spent, spent_at = defaultdict(float), {}
    while ROUNDS not in spent_at:
        check_alive()
        server = list_server()
        for _ in range(10):
            memory = max(memory, sum(map(anonymous_memory, server)))
            time.sleep(0.05)
        for pid in server:
            spent[pid] = max(spent[pid], cpu_seconds(pid))
        spent_at.setdefault(len(beginnings()), sum(spent.values()))
    print(json.dumps([np.median(np.diff(beginnings())[1:]), memory, cpu_of_round(spent_at)]))


if __name__ == "__main__":
    main()
