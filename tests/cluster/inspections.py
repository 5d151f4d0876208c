"""End a dataset's inspection, and read its result from the SitePolicy."""

from __future__ import annotations

from itertools import zip_longest

from hack.federation.operators import GROUP, container, set_status, the_pod
from hack.kube.waiting import wait_until


def end_inspection(federation, north, report):
    pod = wait_until(
        "an inspection with statistics",
        lambda: the_pod(federation.hospital, north, "inspection"),
        is_it=lambda pod: len(pod["spec"]["containers"]) > 1,
    )
    statuses = [
        container(pod, terminated={"exitCode": 0, "message": part})[0] | {"name": each["name"]}
        for each, part in zip_longest(pod["spec"]["containers"], report.parts(), fillvalue="")
    ]
    set_status(federation.hospital, pod, phase="Succeeded", containerStatuses=statuses)


def policy_of(federation, north):
    return federation.hospital.request("GET", f"{GROUP}/namespaces/{north}/sitepolicies/{north}")


def status_of(federation, north, name):
    datasets = policy_of(federation, north).get("status", {}).get("datasets", [])
    return next((each for each in datasets if each["name"] == name), {})
