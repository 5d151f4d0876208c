"""Find and delete the volumes and Kubernetes Jobs that trainers have left at a hospital.

The CLI cannot read the files on these volumes, so it can only delete a volume as a whole.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from fedward_cli.cluster.approvals import SITE_JOBS
from fedward_cli.cluster.kubectl import kubectl, listed, within
from fedward_operator import conditions, naming, reasons
from fedward_operator.api.statuses import conditions_of
from fedward_operator.manifests import Manifest
from fedward_operator.site.retention import may_have_local_layers

_KINDS = "jobs.batch,persistentvolumeclaims"
_DELETED_WITHIN = "180s"
"""The timeout for deleting a trainer's objects, which is longer than a trainer may take to stop."""


@dataclass(frozen=True, slots=True)
class TrainerState:
    """The volume claim and Kubernetes Jobs that the trainer of one federated job has at a hospital.

    Attributes:
        job: The FederatedJob's namespace and name at the hub.
        has_ended: The job has completed, failed or been declined here, so no trainer needs the state.
        is_paused: The job has not ended, and no trainer runs.
        has_local_layers: The volume may hold trained layers that never leave the site (`model.local`), and that
            therefore could not be restored.
    """

    site_job: str
    job: str
    job_uid: str
    dataset: str
    has_ended: bool
    is_paused: bool = False
    has_local_layers: bool = False

    @property
    def can_be_deleted(self) -> bool:
        """Whether the trainer's volume can be deleted without losing anything that is still needed.

        That is so if the job has ended, or if it is paused and the volume holds no layers of `model.local`.
        """
        return self.has_ended or (self.is_paused and not self.has_local_layers)

    def delete(self, namespace: str | None) -> None:
        """Delete the trainer's PersistentVolumeClaim and Kubernetes Jobs, and wait until they are gone."""
        selector = f"{naming.LABEL_SITE_JOB}={self.site_job}"
        # In the foreground, a Job goes only after its pods, whose logs name cases.
        waiting = ("--cascade=foreground", f"--timeout={_DELETED_WITHIN}")
        kubectl(["delete", _KINDS, "-l", selector, *waiting, *within(namespace)])


def after_decline(site_job: Manifest) -> str:
    """Return the message on whether declining a job deletes its trainer's volume.

    `site_job` is the object as it was read before the decline.
    """
    if _verdict(site_job) != reasons.DECLINED:
        return "The site also deletes the trainer's volume, with its preprocessed scans and scores."
    name, namespace = site_job["metadata"]["name"], site_job["metadata"]["namespace"]
    return (
        "It was declined before, so nothing is deleted now. If that was before version 0.5, delete its "
        "preprocessed scans and scores with:\n"
        f"  kubectl delete {_KINDS} -l {naming.LABEL_SITE_JOB}={name} -n {namespace}"
    )


def trainer_states(namespace: str | None) -> Iterator[TrainerState]:
    """Yield a `TrainerState` for each SiteJob that still has a trainer's Job or volume claim."""
    objects = listed(kubectl, _KINDS, "-l", naming.LABEL_SITE_JOB, *within(namespace))
    owners = {each["metadata"]["labels"][naming.LABEL_SITE_JOB] for each in objects}
    trainers = {
        each["metadata"]["labels"][naming.LABEL_SITE_JOB]
        for each in objects
        if each.get("kind") != "PersistentVolumeClaim"
    }
    for found in listed(kubectl, SITE_JOBS, *within(namespace)):
        name, job = found["metadata"]["name"], found["spec"]["job"]
        recorded = conditions_of(found)
        is_refused = _verdict(found) in (reasons.DECLINED, reasons.TERMS_ENDED)
        has_ended = conditions.find_outcome(recorded) is not None or is_refused
        if name in owners:
            yield TrainerState(
                name,
                f"{job['namespace']}/{job['name']}",
                job["uid"],
                found["spec"]["dataset"],
                has_ended,
                is_paused=not has_ended and name not in trainers,
                has_local_layers=may_have_local_layers(found["spec"]["plan"]),
            )


def _verdict(site_job: Manifest) -> str | None:
    recorded = conditions_of(site_job)
    return (conditions.find(recorded, "Admitted") or {}).get("reason")
