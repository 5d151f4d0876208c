"""Measure the operator on a real API server, against a bare client that writes the same objects; takes `make kube`."""

from __future__ import annotations

import json
import os
import random
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hack.federation.operators import GROUP, POLICY, Federation, Operator, end_pod, install_crds
from hack.kube.api import Api
from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane
from hack.kube.simulated import simulated_cluster
from hack.kube.waiting import wait_until

from bench import Row

JOBS = int(os.environ.get("FEDWARD_BENCH_JOBS", "1000"))
CONNECTIONS = 24
JOB_PATH = f"{GROUP}/federatedjobs"
CREATED = (
    *("/api/v1/configmaps", "/api/v1/persistentvolumeclaims", "/api/v1/services", "/api/v1/secrets"),
    *("/apis/networking.k8s.io/v1/networkpolicies", "/apis/batch/v1/jobs", f"{GROUP}/sitejobs"),
)
"""Collections in which the operator creates objects for a job."""


def rows() -> Iterator[Row]:
    found = binaries()
    if found is None:
        raise SystemExit(MISSING)
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        folder = Path(name)
        plane = ControlPlane(found, folder / "alone")  # without controllers, which would compete for the processors
        try:
            plane.start()
            yield from burst(plane, folder / "burst")
        finally:
            plane.stop()
        with (
            simulated_cluster(folder / "hub", "hub") as hub,
            simulated_cluster(folder / "hospital", "hospital") as hospital,
        ):
            seconds = start_seconds(hub, hospital, folder / "start")
            yield Row("apply to trainer pod, 20 sites, 95th percentile", seconds, "s", 1)
            federation = make_federation(hub, hospital, folder / "shared", 1)
            try:
                yield from shared_sites(federation)
            finally:
                federation.stop()


def burst(plane: ControlPlane, folder: Path) -> Iterator[Row]:
    """Submit many jobs of four sites at once, then let a bare client write the same objects under other names."""
    federation = make_federation(plane, plane, folder)
    sites = [federation.invite(f"site-{number}") for number in range(4)]
    with heartbeats(federation, sites):
        operator = federation.start_hub()
        wait_for_sites(operator, 4)
        before = count_objects(plane)
        federation.submit("job-0", sites)
        time.sleep(10)
        templates, per_job = objects_of("job-0", plane), count_objects(plane) - before
        (job,) = [each for each in templates if each[0] == JOB_PATH]
        process = Path(f"/proc/{operator.process.pid}")
        cpu, started = cpu_seconds(process), time.perf_counter()
        apply(plane, copies([job], "job-0", "job-"))
        wanted = before + per_job * (JOBS + 1)
        wait_until("every object exists", lambda: count_objects(plane), 600, lambda count: count >= wanted)
        seconds, cpu = time.perf_counter() - started, cpu_seconds(process) - cpu
        memory = int((process / "status").read_text().partition("VmHWM:")[2].split()[0]) * 1024
        operator.kill()
    started = time.perf_counter()
    apply(plane, copies(templates, "job-0", "bare-"))
    yield Row(f"burst of {JOBS} jobs, to a bare client", (time.perf_counter() - started) / seconds, "x", 0.8, True)
    yield Row("operator CPU per object", cpu / (per_job * JOBS) * 1000, "ms", 3.2)
    yield Row("operator memory", memory / 1e6, "MB", 160)


def start_seconds(hub: ControlPlane, hospital: ControlPlane, folder: Path) -> float:
    """Return the 95th percentile of the time from applying a job to the creation of a site's trainer pod."""
    federation = make_federation(hub, hospital, folder)
    policy = {"datasets": POLICY["datasets"], "concurrency": 100}
    sites = [federation.invite(f"site-{number}", policy) for number in range(20)]
    operator = federation.start_hub()
    for site in sites:
        federation.start_site(site)
    wait_for_sites(operator, len(sites))
    api, seconds = Api(hospital.admin_kubeconfig), list[float]()
    for number in range(1, 6):
        time.sleep(10)
        started = time.perf_counter()
        federation.submit(f"job-{number}", sites, resources={"memory": "1Gi"})
        while len(seconds) < len(sites) * number:
            pods = len(api.items("/api/v1/pods?labelSelector=fedward.io/component=trainer"))
            seconds += [time.perf_counter() - started] * (pods - len(seconds))
            time.sleep(0.02)
    federation.stop()
    return sorted(seconds)[int(len(seconds) * 0.95)]


def shared_sites(federation: Federation) -> Iterator[Row]:
    """Let 10 sites with one slot each approve 20 jobs in random order. A job ends once all its trainers run."""
    hospital, chance = federation.hospital, random.Random(0)
    policy = {"datasets": POLICY["datasets"], "approval": "manual"}
    sites = [federation.invite(f"site-{number}", policy) for number in range(10)]
    operator = federation.start_hub()
    for count, site in enumerate(sites, 1):  # one by one, or operators lose their Leases on a small machine
        federation.start_site(site)
        wait_for_sites(operator, count)
    jobs = {f"job-{number}": chance.sample(sites, chance.randint(2, 5)) for number in range(20)}
    for name, chosen in jobs.items():
        federation.submit(name, chosen, resources={"memory": "1Gi"})
    approvals = [(name, site) for name, chosen in jobs.items() for site in chosen]
    for name, site in chance.sample(approvals, len(approvals)):
        federation.approve(name, site)

    left, seconds = dict(jobs), list[float]()
    freed: dict[str, float] = {}
    ends_at = time.perf_counter() + 600
    while left and time.perf_counter() < ends_at:
        pods = active_pods(hospital, "trainer")
        for site in freed.keys() & {pod["metadata"]["namespace"] for pod in pods}:
            seconds.append(time.perf_counter() - freed.pop(site))
        for name, chosen in list(left.items()):
            running = [pod for pod in pods if pod["metadata"]["name"].startswith(f"{name}-") and is_running(pod)]
            if len(running) == len(chosen):
                for pod in running:
                    end_pod(hospital, pod, 0)
                del left[name]
                wanted = {site for others in left.values() for site in others}
                freed |= dict.fromkeys(wanted.intersection(chosen), time.perf_counter())
                break
        time.sleep(0.1)
    yield Row("of 20 jobs at 10 sites with one slot, completed", len(jobs) - len(left), "jobs", len(jobs), True)
    yield Row("free slot to next trainer pod, 95th percentile", sorted(seconds)[int(len(seconds) * 0.95)], "s", 5)


def active_pods(plane: ControlPlane, component: str) -> list[dict[str, Any]]:
    selectors = f"labelSelector=fedward.io/component={component}&fieldSelector=status.phase!=Succeeded"
    return list(plane.request("GET", f"/api/v1/pods?{selectors}")["items"])


def is_running(pod: dict[str, Any]) -> bool:
    return pod["status"].get("phase") == "Running" and "deletionTimestamp" not in pod["metadata"]


def make_federation(hub: ControlPlane, hospital: ControlPlane, folder: Path, number: int = 0) -> Federation:
    for plane in (hub, hospital):
        install_crds(plane)
    folder.mkdir()
    return Federation(hub, hospital, folder, number)


@contextmanager
def heartbeats(federation: Federation, sites: list[str]) -> Iterator[None]:
    """Send heartbeats for sites that run no operator."""
    stopped = threading.Event()

    def beat() -> None:
        while not stopped.wait(3):
            for site in sites:
                federation.heartbeat(site)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(beat)
        try:
            yield
        finally:
            stopped.set()


def wait_for_sites(operator: Operator, count: int) -> None:
    connected = "fedward_operator_site_connected"
    wait_until("every site is connected", lambda: operator.metric(connected), is_it=lambda found: found == count)


def cpu_seconds(process: Path) -> float:
    user, system = (process / "stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def count_objects(plane: ControlPlane) -> int:
    pages = [plane.request("GET", f"{path}?limit=1") for path in CREATED]
    return sum(len(page["items"]) + page["metadata"].get("remainingItemCount", 0) for page in pages)


def objects_of(job: str, plane: ControlPlane) -> list[tuple[str, dict[str, Any]]]:
    """Return the collection and the manifest of each object of a job, without what the API server generated."""
    found = []
    for path in (JOB_PATH, *CREATED):
        page = plane.request("GET", path)
        for item in page["items"]:
            metadata, spec = item["metadata"], item.get("spec", {})
            if job not in metadata["name"]:
                continue
            kept = {
                name: metadata[name] for name in ("name", "namespace", "labels", "ownerReferences") if name in metadata
            }
            item |= {"apiVersion": page["apiVersion"], "kind": page["kind"].removesuffix("List"), "metadata": kept}
            for generated in ("clusterIP", "clusterIPs", *(["selector"] if item["kind"] == "Job" else [])):
                spec.pop(generated, None)
            if item["kind"] == "Job":
                del spec["template"]["metadata"]["labels"]
            item.pop("status", None)
            found.append((path, item))
    return found


def copies(objects: list[tuple[str, Any]], job: str, prefix: str) -> list[tuple[str, Any]]:
    text = json.dumps(objects)
    return [each for number in range(1, JOBS + 1) for each in json.loads(text.replace(job, f"{prefix}{number}"))]


def apply(plane: ControlPlane, objects: list[tuple[str, Any]]) -> None:
    """Apply objects over as many connections as the operator uses."""
    waiting = iter(objects)

    def work(_: int) -> None:
        api = Api(plane.admin_kubeconfig)
        for path, item in waiting:
            group, _, plural = path.rpartition("/")
            where = f"{group}/namespaces/{item['metadata']['namespace']}/{plural}/{item['metadata']['name']}"
            api.request("PATCH", f"{where}?fieldManager=bench&force=true", item, "application/apply-patch+yaml")

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(work, range(CONNECTIONS)))
