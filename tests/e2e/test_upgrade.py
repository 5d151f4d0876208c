"""Upgrade the previous release during a plain and a masked job: first the hub, then the sites. Run `make upgrade`."""

import json
import os
import shutil
import sqlite3
import subprocess
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path

import pytest
from hack.federation import installation
from hack.federation.installation import RESEARCH, ROOT, ended, pods, volume
from hack.kube.waiting import wait_until
from tests import releases
from tests.process.toy_federation import PAUSING_PROGRAM, PROGRAM

from fedward_node.gateway.audit_log.audit import read_records
from fedward_operator.conditions import find

pytestmark = [pytest.mark.e2e, pytest.mark.upgrade, pytest.mark.usefixtures("plain_folders")]

NEW = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
# Images are told apart by their tags, so the previous release is the last one with another version than the checkout.
OLD = [version for version in releases.VERSIONS if version != NEW][-1]
RELEASE = releases.VERSIONS[OLD]
SITES = ("north", "south", "west")
PLAIN_SITES = ("north", "west")
"""Two sites are too few for secure aggregation."""
AT_SITE = ("operator", "gateway", "trainer")
AT_HUB = (*AT_SITE, "aggregator", "ingress-proxy")


def released_images(folder):
    """Build the release's code with its own Dockerfiles. With today's locks, it shares the tests' torch."""
    tree = shutil.copytree(releases.unpacked(RELEASE), folder / RELEASE, symlinks=True)
    shutil.copytree(ROOT / "scripts/requirements", tree / "scripts/requirements", dirs_exist_ok=True)
    cache = releases.unpacked(RELEASE).with_name(f"{RELEASE}-cache")
    environment = os.environ | {"XDG_CACHE_HOME": str(cache)}
    builds = {name: "trainer-for-tests" if name == "trainer" else name for name in AT_HUB}
    subprocess.run(["bash", tree / "scripts/images.sh", *builds.values()], env=environment, check=True)
    return {name: cache / f"fedward/images/{build}.tar" for name, build in builds.items()}


@pytest.fixture
def released(bare, tmp_path):
    """A hub and three sites, installed with the release's charts, images and command."""
    images = released_images(tmp_path)
    for cluster, names in ((bare.hub, AT_HUB), (bare.hospital, AT_SITE)):
        cluster.machine.runtime.load([images[name] for name in names], keep_others=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(installation, "ROOT", releases.unpacked(RELEASE))
        patch.setenv("PYTHONPATH", releases.environment(RELEASE)["PYTHONPATH"])
        # Each node has two cores, for two jobs at once.
        bare.install_hub("--set", "aggregator.resources.requests.cpu=100m")
        for name in SITES:
            bare.install_site(name, bare.invite(name), "--set", "inspection.resources.requests.cpu=100m")
    files = (f"--from-file={each}" for each in (PROGRAM, PAUSING_PROGRAM))
    bare.hub.kubectl("create", "configmap", "code", "-n", RESEARCH, *files)
    return bare


def job(name, rounds, sites, **more):
    spec = {
        "model": {"script": {"configMap": "code", "entry": "pausing_program.py"}},
        "data": {"dataset": "brats"},
        "sites": {"names": list(sites)},
        "rounds": {"count": rounds, "quorum": len(sites), "minSites": len(sites), "deadline": "60m"},
        "resources": {"cpu": "250m", "memory": "1Gi"},  # the hospital's node runs three trainers
        **more,
    }
    metadata = {"name": name, "namespace": RESEARCH}
    return {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}


def noisy_job(name, rounds):
    filters = [{"name": "gaussianNoise", "maxNorm": 1.0, "multiplier": 12}]
    return job(name, rounds, PLAIN_SITES, privacy={"filters": filters})


def charges(site):
    """Read the ledger from a copy, so that no file of root's appears in the gateway's volume."""
    with tempfile.TemporaryDirectory() as folder:
        for file in volume(site.cluster, site.namespace, "fedward-gateway-state").glob("ledger.db*"):
            shutil.copy(file, folder)
        with closing(sqlite3.connect(Path(folder) / "ledger.db")) as ledger:
            return dict(ledger.execute("SELECT id, gaussian FROM release WHERE gaussian > 0"))


def verified_audit_log(federation, site):
    folder = volume(site.cluster, site.namespace, "fedward-gateway-audit")
    assert ": intact, " in federation.fedward(site.cluster, "audit", "verify", str(folder))
    return b"".join(file.read_bytes() for file in sorted(folder.glob("*.jsonl")))


def sent_updates(federation, site, name):
    """Return the round of each update that a site has sent for a job, and whether it was masked."""
    uid = federation.job(name)["metadata"]["uid"]
    records = read_records(volume(site.cluster, site.namespace, "fedward-gateway-audit"))
    updates = [record["facts"] for record in records if record["event"] == "update"]
    return [(facts["round"], bool(facts["masked_with"])) for facts in updates if facts["job_uid"] == uid]


def wait_until_named(federation, name, *outdated):
    """Wait until a job's status asks for the upgrade of exactly these sites, and return that status."""
    remedy = f"upgrade {', '.join(outdated)}"

    def names_them(status):
        running = find(status.get("conditions") or (), "Running") or {}
        return status.get("state") == "UpgradeNeeded" and running["message"].split("; ")[1] == remedy

    return wait_until(f"{name}: {remedy}", lambda: federation.status(name), is_it=names_them)


def wait_for_version(cluster, namespace, component, *expected):
    def versions():
        return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in pods(cluster, namespace, component)}

    wait_until(f"the {component} in {namespace} has {expected}", versions, is_it=lambda seen: seen == {*expected})


def test_jobs_complete_across_an_upgrade_with_ledger_and_audit_chain_intact(released):
    hub, north, west = released.hub, released.sites["north"], released.sites["west"]
    pause = released.folder / "data/north/pause-2"
    pause.touch()
    hub.kubectl("apply", "-f", "-", manifest=noisy_job("during", 3))
    hub.kubectl("apply", "-f", "-", manifest=job("masked", 3, SITES))
    before, masked_before = released.wait_for_round("during", 2), released.wait_for_round("masked", 2)
    assert not ended(before), json.dumps(before)
    assert not ended(masked_before), json.dumps(masked_before)
    wait_until("a part of the open round is masked", lambda: (2, True) in sent_updates(released, west, "masked"))
    wait_for_version(hub, RESEARCH, "aggregator", OLD)
    charged, logged = charges(north), verified_audit_log(released, north)
    assert len(charged) == 1
    assert logged

    # The upgrade guide has each hospital run the new command first. It fails if it finds an error.
    for site in released.sites.values():
        assert "PolicyDiffers" not in released.fedward(site.cluster, "doctor", "-n", site.namespace)
        assert "0 problems" in released.fedward(site.cluster, "data", "check", f"{released.folder}/data/{site.name}")

    released.upgrade_hub()
    wait_for_version(hub, "fedward", "hub-operator", NEW)
    wait_for_version(hub, RESEARCH, "aggregator", OLD, NEW)  # only the masked job gets the new one
    wait_until_named(released, "masked", *SITES)
    released.upgrade_site("north")
    for component in ("site-operator", "gateway"):  # a running trainer keeps its image
        wait_for_version(north.cluster, north.namespace, component, NEW)
        wait_for_version(west.cluster, west.namespace, component, OLD)
    pause.unlink()

    after = released.wait_for_end("during")
    assert ended(after) == "Completed", json.dumps(after)
    assert (after["round"], after["attempt"], after["planDigest"]) == (3, 1, before["planDigest"])
    assert charged.items() <= charges(north).items()
    for site in (north, west):
        assert list(charges(site).values()) == 3 * list(charged.values()), "each round is charged once"
    assert verified_audit_log(released, north).startswith(logged)
    assert verified_audit_log(released, west)

    for name in SITES:
        condition = "--for=condition=Compatible"
        hub.kubectl("wait", condition, f"federatedsite/{name}", "--timeout=60s")

    # The site that was not upgraded also accepts a plan of the new hub.
    hub.kubectl("apply", "-f", "-", manifest=noisy_job("afterwards", 1))
    status = released.wait_for_end("afterwards")
    assert ended(status) == "Completed", json.dumps(status)

    # With secure aggregation, the old job and a new one wait for the other sites, without trainers.
    hub.kubectl("apply", "-f", "-", manifest=job("new", 1, SITES))
    assert wait_until_named(released, "masked", "south", "west")["round"] == 2
    assert wait_until_named(released, "new", "south", "west")["round"] == 0
    south = released.sites["south"]
    wait_until("no trainer", lambda: pods(south.cluster, south.namespace, "trainer"), is_it=lambda found: not found)

    for name in ("south", "west"):
        released.upgrade_site(name)
    masked = released.wait_for_end("masked")
    assert ended(masked) == "Completed", json.dumps(masked)
    assert (masked["round"], masked["attempt"], masked["planDigest"]) == (3, 1, masked_before["planDigest"])
    status = released.wait_for_end("new")
    assert ended(status) == "Completed", json.dumps(status)
    for site in released.sites.values():
        sent = sent_updates(released, site, "masked")
        assert set(sent) == {(1, True), (2, True), (3, True)}
        assert sent.count((1, True)) == 1, "the completed round is kept"
        assert set(sent_updates(released, site, "new")) == {(1, True)}
        assert verified_audit_log(released, site)
        released.fedward(site.cluster, "doctor", "-n", site.namespace)
    assert "VersionSkew" not in released.fedward(hub, "doctor")
