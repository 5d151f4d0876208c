"""Offer datasets at the installed hospitals, train on them, and read their volumes."""

from __future__ import annotations

import json

from hack.federation.installation import policy, volume
from hack.kube.waiting import wait_until


def short_training(hospitals, dataset):
    return {
        "sites": {"names": [site.name for site in hospitals]},
        "data": {"dataset": dataset},
        "rounds": {"count": 1},
        "training": {"localSteps": 40, "batchSize": 4},
    }


def kubectl(site, *arguments, manifest=None):
    return site.cluster.kubectl(*arguments, "-n", site.namespace, manifest=manifest)


def offering(site, *more):
    """Return Helm's option for a site's usual datasets and these."""
    return "--set-json", f"policy.datasets={json.dumps([*policy(site)['datasets'], *more])}"


def bound_volume(site, claim):
    wait_until(f"{claim} is bound", lambda: kubectl(site, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}"))
    return volume(site.cluster, site.namespace, claim)


def audit_records(site):
    files = volume(site.cluster, site.namespace, "fedward-gateway-audit").glob("*.jsonl")
    return [json.loads(line) for file in sorted(files) for line in file.read_text().splitlines()]
