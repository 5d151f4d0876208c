"""Read a hospital's records in its gateway's pod. The gateway has no port for this: trainers can reach its ports."""

from __future__ import annotations

import base64
import json
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedward_cli.cluster.kubectl import ClusterError, Kubectl, find, kubectl, listed, piped, within
from fedward_operator import conditions, naming
from fedward_operator.api.policy import Budget
from fedward_operator.api.statuses import conditions_of
from fedward_operator.manifests import Manifest
from fedward_protocol.datasets.cohort import KEY_FILE
from fedward_protocol.datasets.held_out import CohortCounts
from fedward_protocol.privacy.composition import JobLoss

_SEND_LOG = (
    "import glob, os, sys, tarfile\n"
    "with tarfile.open(fileobj=sys.stdout.buffer, mode='w|') as tar:\n"
    "    for path in sorted(glob.glob('/audit/*.jsonl')): tar.add(path, os.path.basename(path))"
)
"""A program that streams the audit log as a tar archive. It is inline, so that a gateway of any release can run it."""


class LedgerDoubtfulError(ClusterError):
    """The gateway's privacy ledger may show less than was spent; the message says why."""


@dataclass(frozen=True, slots=True)
class Spent:
    """The privacy budget that jobs have spent on a dataset.

    `updates` is the ε of the gateway's noise on whole updates, and `patients` is the ε of a single patient. Once an
    update has been sent without a privacy guarantee, `updates` is None and `patients` is infinite.
    """

    updates: float | None
    patients: float


@dataclass(frozen=True, slots=True)
class JobLosses:
    """What each job has spent of the budget for a dataset's patients, and what unfinished ones plan, by uid."""

    spent: Mapping[str, JobLoss]
    reserved: Mapping[str, JobLoss]


def find_gateway(namespace: str | None, run: Kubectl = kubectl) -> str | None:
    """Return the name of the running gateway pod, even if it is not ready, as when its certificate has expired."""
    pod = _running_pod(namespace, run)
    return str(pod["metadata"]["name"]) if pod else None


def doubt_about_records(namespace: str | None) -> str | None:
    """Return why the gateway's ledger and cohorts may show less than has happened; None if nothing suggests that.

    A gateway that has lost its volumes, or was restored and not settled, still answers questions. But it is not ready.
    """
    pod = _running_pod(namespace, kubectl)
    ready = conditions.find(conditions_of(pod), "Ready") if pod else None
    if ready is None or ready["status"] == "True":
        return None
    return "the gateway is not ready, so its records may be incomplete; fedward audit status says why"


def _running_pod(namespace: str | None, run: Kubectl) -> Manifest | None:
    for pod in listed(run, "pods", "-l", f"{naming.LABEL_COMPONENT}=gateway", *within(namespace)):
        if pod["status"].get("phase") == "Running" and "deletionTimestamp" not in pod["metadata"]:
            return pod
    return None


def copy_log(namespace: str | None, out: Path) -> None:
    """Copy the files of the audit log into a folder.

    Raises:
        ClusterError: there is no gateway, or the copy broke.
    """
    try:
        with (
            piped(python_in_gateway(namespace, "-c", _SEND_LOG)) as stream,
            tarfile.open(fileobj=stream, mode="r|") as tar,
        ):
            for member in tar:
                if (content := tar.extractfile(member)) is not None:
                    (out / Path(member.name).name).write_bytes(content.read())
    except tarfile.TarError as error:
        raise ClusterError(f"the audit log was not copied completely ({error}); run the command again") from error


def spent(namespace: str | None, dataset: str, budget: Budget | None, same_patients: Sequence[str] = ()) -> Spent:
    """Return the ε that a dataset and the datasets in `same_patients` have spent together.

    Raises:
        LedgerDoubtfulError: the ledger may show too little.
        ClusterError: the gateway cannot be asked.
    """
    if doubt := doubt_about_records(namespace):
        raise LedgerDoubtfulError(doubt)
    delta = ("--delta", str(budget.delta)) if budget else ()
    return Spent(**ask(namespace, "spent", dataset, *same_patients, *delta))


def job_losses(namespace: str | None, dataset: str, same_patients: Sequence[str] = ()) -> JobLosses:
    """Return the losses of the jobs on a dataset and on the datasets in `same_patients`.

    Raises:
        ClusterError: the gateway cannot be asked.
    """
    answer = ask(namespace, "losses", dataset, *same_patients)
    return JobLosses(
        spent={job: JobLoss(**loss) for job, loss in answer["spent"].items()},
        reserved={job: JobLoss(**loss) for job, loss in answer["reserved"].items()},
    )


def cohort_counts(namespace: str | None, datasets: Sequence[str]) -> tuple[CohortCounts, ...]:
    """Return the numbers of patients of each job that has read one of these datasets, the oldest first.

    Raises:
        ClusterError: The gateway cannot be asked.
    """
    return tuple(CohortCounts(**each) for each in ask(namespace, "cohorts", *datasets))


def cohort_key(namespace: str | None) -> bytes:
    """Read the secret key from which a site derives its patients' pseudonyms.

    Raises:
        ClusterError: the namespace has no Secret with this key.
    """
    secret = find(kubectl, "secret", naming.COHORT_KEY, namespace)
    if secret is None:
        raise ClusterError(f"there is no Secret {naming.COHORT_KEY}; name the site's namespace with -n, or upgrade it")
    return base64.b64decode(secret["data"][KEY_FILE])


def ask(namespace: str | None, *question: str, given: str | None = None) -> Any:
    """Run `fedward_node.gateway.records` in the gateway's pod, and return its parsed JSON output.

    `question` holds the arguments. `given` is sent as standard input, which no log of the cluster shows.

    Raises:
        ClusterError: there is no gateway, or it is of an earlier release.
    """
    verb, *arguments = python_in_gateway(namespace, "-m", "fedward_node.gateway.records", "/state", *question)
    try:
        return json.loads(kubectl([verb, *(["--stdin"] if given else []), *arguments], given))
    except ClusterError as error:
        if "invalid choice" in str(error):
            raise ClusterError("this gateway's release cannot find or erase copies; upgrade the site") from error
        if "No module named" in str(error):
            raise ClusterError("this gateway's release keeps no cohorts; upgrade the site's chart") from error
        raise


def python_in_gateway(namespace: str | None, *arguments: str, run: Kubectl = kubectl) -> list[str]:
    """Return kubectl's arguments that run Python in the gateway's pod."""
    pod = find_gateway(namespace, run)
    if pod is None:
        where = f"the namespace {namespace}" if namespace else "kubectl's default namespace"
        raise ClusterError(f"no gateway runs in {where}; name the site's namespace with -n")
    return ["exec", pod, *within(namespace), "-c", "gateway", "--", "python3", *arguments]
