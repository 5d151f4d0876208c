"""Measure the operator on real API servers: `python -m bench operator [all|burst|start|shared [RELEASE]]`.

It takes `make kube`. With the version of the last release, `burst` and `start` measure its operators first.
"""

from __future__ import annotations

import json
import math
import os
import random
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from hack import releases
from hack.federation.operators import GROUP, POLICY, Federation, Operator, end_pod, install_crds
from hack.kube.api import Api
from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane
from hack.kube.simulated import simulated_cluster
from hack.kube.waiting import PATIENCE_S, wait_until

from bench import Row

JOBS = int(os.environ.get("FEDWARD_BENCH_JOBS", "1000"))
CONNECTIONS = 24
JOB_PATH = f"{GROUP}/federatedjobs"
CREATED = (
    *("/api/v1/configmaps", "/api/v1/persistentvolumeclaims", "/api/v1/services", "/api/v1/secrets"),
    *("/apis/networking.k8s.io/v1/networkpolicies", "/apis/batch/v1/jobs", f"{GROUP}/sitejobs"),
)
"""Collections in which the operator creates objects for a job."""
_WITHOUT_GPUS = {name: POLICY[name] for name in ("datasets", "approval", "privacy")}


def rows(part: str = "all", release: str | None = None) -> Iterator[Row]:
    if part not in ("all", "burst", "start", "shared") or release not in (None, list(releases.VERSIONS)[-1]):
        raise SystemExit(__doc__)
    if binaries() is None:
        raise SystemExit(MISSING)
    for name, measure in (("burst", burst), ("start", start), ("shared", shared_sites)):
        if part not in (name, "all"):
            continue
        if release is not None and name != "shared":
            with new_federation(has_nodes=name != "burst") as federation:
                federation.variables = releases.environment(releases.VERSIONS[release])
                yield from (Row(f"{release}: {row.measure}", row.value, row.unit) for row in measure(federation))
        with new_federation(has_nodes=name != "burst") as federation:
            yield from measure(federation)


@contextmanager
def new_federation(*, has_nodes: bool) -> Iterator[Federation]:
    """Start new clusters. Without nodes there is one, and no controllers compete for the processors."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name, ExitStack() as stack:
        folder = Path(name)
        if has_nodes:
            hub, hospital = (
                stack.enter_context(simulated_cluster(folder / each, each)) for each in ("hub", "hospital")
            )
        else:
            hub = hospital = ControlPlane(binaries(), folder / "hub")
            stack.callback(hub.stop)
            hub.start()
        federation = make_federation(hub, hospital, folder / "federation")
        try:
            yield federation
        finally:
            for operator in federation.running:
                operator.kill()


def burst(federation: Federation) -> Iterator[Row]:
    """Submit many jobs of four sites at once, then let a bare client write the same objects under other names."""
    plane = federation.hub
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


def start(federation: Federation) -> Iterator[Row]:
    """Measure the time from applying a job to the creation of each site's trainer pod."""
    sites = start_sites(federation, 20, _WITHOUT_GPUS | {"concurrency": 100})
    api, seconds = Api(federation.hospital.admin_kubeconfig), list[float]()
    for number in range(1, 6):
        time.sleep(10)
        started = time.perf_counter()
        federation.submit(f"job-{number}", sites, resources={"memory": "1Gi"})
        while len(seconds) < len(sites) * number:
            check_operators(federation)
            pods = len(api.items("/api/v1/pods?labelSelector=fedward.io/component=trainer"))
            seconds += [time.perf_counter() - started] * (pods - len(seconds))
            time.sleep(0.02)
    yield Row("apply to trainer pod, 20 sites, 95th percentile", percentile_95(seconds), "s", 1)


def shared_sites(federation: Federation) -> Iterator[Row]:
    """Let 10 sites with one slot each approve 20 jobs in random order. A job ends once all its trainers run."""
    chance = random.Random(0)
    sites = start_sites(federation, 10, _WITHOUT_GPUS | {"approval": "manual"})
    jobs = {f"job-{number}": chance.sample(sites, chance.randint(2, 5)) for number in range(20)}
    for name, chosen in jobs.items():
        federation.submit(name, chosen, resources={"memory": "1Gi"})
    approvals = [(name, site) for name, chosen in jobs.items() for site in chosen]
    for name, site in chance.sample(approvals, len(approvals)):
        federation.approve(name, site)

    left, seconds = end_jobs(federation, jobs)
    for name in jobs.keys() - left:
        federation.wait_for(name, "Completed", "True")
    yield Row("of 20 jobs at 10 sites with one slot, completed", len(jobs) - len(left), "jobs", len(jobs), True)
    yield Row("free slot to next trainer pod, 95th percentile", percentile_95(seconds), "s", 5)


def end_jobs(federation: Federation, jobs: dict[str, list[str]]) -> tuple[set[str], list[float]]:
    """End each job that runs at all its sites. Return those that never did, and how long wanted slots were free."""
    hospital, hub = Api(federation.hospital.admin_kubeconfig), Api(federation.hub.admin_kubeconfig)
    left, seconds = set(jobs), list[float]()
    freed: dict[str, float] = {}
    ends_at = time.perf_counter() + PATIENCE_S
    while left and time.perf_counter() < ends_at:
        check_operators(federation)
        pods = active_pods(hospital, "fedward.io/component=trainer")
        for site in freed.keys() & {pod["metadata"]["namespace"] for pod in pods}:
            seconds.append(time.perf_counter() - freed.pop(site))
        for name in sorted(left):
            running = [pod for pod in pods if pod["metadata"]["name"].startswith(f"{name}-") and is_running(pod)]
            if len(running) < len(jobs[name]):
                continue
            left.remove(name)
            for pod in running:
                site = pod["metadata"]["namespace"]
                if any(site in jobs[other] for other in left):
                    freed[site] = time.perf_counter()
                end_pod(federation.hospital, pod, 0)
            for pod in active_pods(hub, f"fedward.io/job={name}"):
                end_pod(federation.hub, pod, 0)
            ends_at = time.perf_counter() + PATIENCE_S
        time.sleep(0.1)
    return left, seconds


def start_sites(federation: Federation, count: int, policy: dict[str, Any]) -> list[str]:
    """Start the hub's operator, and those of the sites one by one."""
    sites = [federation.invite(f"site-{number}", policy) for number in range(count)]
    operator = federation.start_hub()
    for started, site in enumerate(sites, 1):
        federation.start_site(site)
        wait_for_sites(operator, started)
    return sites


def check_operators(federation: Federation) -> None:
    for operator in federation.running:
        if operator.process.poll() is not None:
            raise SystemExit(f"{operator.name} has ended; is the machine busy?\n{operator.log.read_text()[-1000:]}")


def percentile_95(values: list[float]) -> float:
    return sorted(values)[int(len(values) * 0.95)] if values else math.inf


def active_pods(api: Api, labels: str) -> list[dict[str, Any]]:
    return api.items(f"/api/v1/pods?labelSelector={labels}&fieldSelector=status.phase!=Succeeded")


def is_running(pod: dict[str, Any]) -> bool:
    return pod["status"].get("phase") == "Running" and "deletionTimestamp" not in pod["metadata"]


def make_federation(hub: ControlPlane, hospital: ControlPlane, folder: Path) -> Federation:
    for plane in {hub, hospital}:
        install_crds(plane)
    folder.mkdir()
    return Federation(hub, hospital, folder, 0)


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
