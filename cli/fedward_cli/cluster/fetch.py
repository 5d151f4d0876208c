"""`fedward report JOB`: fetch the model and metrics of a job in a cluster into a folder like that of a local run.

A short-lived pod mounts the volume of the job's aggregator read-only and streams its contents.
"""

from __future__ import annotations

import json
import tarfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import IO, cast

from fedward_cli.cluster.kubectl import (
    ClusterError,
    ForbiddenError,
    Kubectl,
    find,
    find_job,
    kubectl,
    listed,
    piped,
    within,
)
from fedward_cli.cluster.watch import of_job
from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import output_folder
from fedward_cli.folders.run import Folder, locked
from fedward_cli.observation.cluster_job import write_cluster_job
from fedward_cli.observation.outcome import State
from fedward_cli.records import read_closed, read_rounds
from fedward_cli.tracking.points import TensorBoard
from fedward_cli.tracking.track import SETTINGS
from fedward_operator import conditions, naming
from fedward_operator.api.statuses import EndedJobDict, conditions_of, status_of_job, training_start
from fedward_operator.api.typed_dicts import FederatedJobDict
from fedward_operator.hub.backup import job_uid
from fedward_operator.manifests import Manifest
from fedward_operator.pods import TMP, mount, restricted_container, restricted_pod, view_pod
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server.export import END, HISTORY, MODEL, PLAN

Pipe = Callable[[Sequence[str]], AbstractContextManager[IO[bytes]]]
"""Runs kubectl and gives its standard output."""

_PROGRAM = ("python3", "-m", "fedward_server.export")
_TRIES = 3
_LENGTH_BYTES = 4
_OWN_LABELS = ("fedward.io/", "batch.kubernetes.io/", "job-name", "controller-uid")
"""The prefixes of the labels that select the aggregator's pods. The reader pod copies all other labels."""


def fetch(
    name: str,
    namespace: str | None,
    out: Path,
    run: Kubectl = kubectl,
    pipe: Pipe = piped,
) -> Path:
    """Fetch a job that has ended, and return the path of its report.

    Raises:
        InputError: the folder is in use, or contains another job's run.
        ClusterError: there is no such job, it is still running, or a permission is missing.
        RefusedError: WRONG_DIGEST, the model is not the one that the aggregator announced.
    """
    job = find_job(name, namespace, run)
    state = _final_state(job)
    folder = Folder(out)
    if folder.plan.exists() and folder.read_plan().job.uid != job_uid(cast(FederatedJobDict, job)):
        raise InputError(f"{out}: contains the run of another job; choose another --out")
    with output_folder(out), locked(folder):
        with _reader(job, run) as pod:
            _receive(folder, pod, job["metadata"]["namespace"], pipe)
        return _write(folder, job, state)


def _final_state(job: Manifest) -> State:
    progress = of_job(job)
    if progress.outcome is not None:
        return progress.outcome
    if progress.state == "Suspended":
        return "Stopped"
    message = f"{progress.name} is still running ({progress.state}, round {progress.round}/{progress.rounds})"
    raise ClusterError(f"{message}; its model can be fetched once it has ended or is suspended")


@contextmanager
def _reader(job: Manifest, run: Kubectl) -> Iterator[str]:
    """Run a pod that mounts the job's volume, yield the pod's name once it is ready, and delete the pod afterwards."""
    name, namespace = job["metadata"]["name"], job["metadata"]["namespace"]
    aggregator = _aggregator_pod(name, namespace, run)
    created = json.loads(run(["create", "-o", "json", "-f", "-"], json.dumps(reader_pod(job, aggregator))))
    pod = str(created["metadata"]["name"])
    try:
        try:
            run(["wait", f"pod/{pod}", "--for=condition=Ready", "--timeout=180s", *within(namespace)])
        except ClusterError as error:
            found = find(run, "pod", pod, namespace)
            problem = view_pod(found).problem if found else None
            raise ClusterError(f"{problem.reason}: {problem.message}" if problem else str(error)) from error
        yield pod
    finally:
        run(["delete", "pod", pod, "--wait=false", "--ignore-not-found", *within(namespace)])


def _aggregator_pod(name: str, namespace: str, run: Kubectl) -> Manifest:
    """Return the pod of a job's aggregator, or its template if the pod or the whole Job was deleted."""
    selector = f"{naming.LABEL_COMPONENT}=aggregator,{naming.LABEL_JOB}={name}"
    if pods := listed(run, "pods", "-l", selector, *within(namespace)):
        return pods[-1]
    if jobs := listed(run, "jobs.batch", "-l", selector, *within(namespace)):
        return dict(jobs[-1]["spec"]["template"])
    claim = find(run, "persistentvolumeclaim", naming.aggregator(name), namespace)
    if claim is None:
        raise ClusterError(f"{name} has no volume at the hub, so there is nothing to fetch")
    template = (claim["metadata"].get("annotations") or {}).get(naming.AGGREGATOR_POD)
    if template is None:
        raise ClusterError(
            f"{name} has a volume, but no record of its aggregator; resume the job if it is suspended, "
            "or else fetch a new job that names it in model.initial.job and has rounds.count: 0"
        )
    return dict(json.loads(template))


def reader_pod(job: Manifest, aggregator: Manifest) -> Manifest:
    """Build the pod that reads a job's volume.

    It has the aggregator's image, user, resources and labels, but no token, and mounts the volume read-only.
    """
    name, namespace, uid = (job["metadata"][field] for field in ("name", "namespace", "uid"))
    spec = aggregator["spec"]
    running = next(each for each in spec["containers"] if each["name"] == "aggregator")
    mounts = [mount("state", read=True), mount("plan", read=True), mount("tmp", TMP)]
    container = restricted_container("reader", running["image"], [], mounts)
    container["command"] = [*_PROGRAM, "--hold"]
    # OpenShift writes the user of the namespace into running pods, and gives an administrator's pod another one.
    container |= {key: running[key] for key in ("securityContext", "resources", "imagePullPolicy") if key in running}
    labels = {key: value for key, value in aggregator["metadata"]["labels"].items() if not key.startswith(_OWN_LABELS)}
    # Other annotations of a running pod may be its own, for example an address from the network plug-in.
    metadata = {"labels": labels, "annotations": {"linkerd.io/inject": "disabled"}}
    shared = ("securityContext", "imagePullSecrets", "nodeSelector", "tolerations")
    pod = restricted_pod(
        {"metadata": metadata, "spec": {key: spec[key] for key in shared if key in spec}},
        {naming.LABEL_COMPONENT: "reader", naming.LABEL_JOB: name},
        containers=[container],
        volumes=[
            {"name": "state", "persistentVolumeClaim": {"claimName": naming.aggregator(name)}},
            {"name": "plan", "configMap": {"name": naming.plan(name)}},
            {"name": "tmp", "emptyDir": {}},
        ],
    )
    # The deadline and the owner remove a pod that this command could not delete.
    pod["spec"] |= {"activeDeadlineSeconds": 1800, "terminationGracePeriodSeconds": 1}
    owner = {"apiVersion": job["apiVersion"], "kind": job["kind"], "name": name, "uid": uid}
    pod["metadata"] |= {"generateName": f"{name}-report-", "namespace": namespace, "ownerReferences": [owner]}
    return {"apiVersion": "v1", "kind": "Pod", **pod}


def _receive(folder: Folder, pod: str, namespace: str, pipe: Pipe) -> None:
    """Copy a job's plan, history and model from the reader pod, and retry if the connection breaks."""
    command = ["exec", pod, *within(namespace), "-c", "reader", "--", *_PROGRAM]
    for attempt in range(1, _TRIES + 1):
        try:
            with pipe(command) as stream, tarfile.open(fileobj=stream, mode="r|") as tar:
                _unpack(tar, folder)
            return
        except ForbiddenError:
            raise
        except (tarfile.TarError, EOFError, ClusterError) as error:
            if attempt == _TRIES:
                raise ClusterError(f"the stream from the pod {pod} broke off {_TRIES} times: {error}") from error


def _unpack(tar: tarfile.TarFile, folder: Folder) -> None:
    # Only these names are written: a path in the stream is never used.
    files = {PLAN: folder.plan, HISTORY: folder.run / HISTORY, MODEL: folder.run / MODEL}
    files[MODEL].unlink(missing_ok=True)
    received = set()
    for member in tar:
        received.add(member.name)
        content = tar.extractfile(member)
        if member.name in files and content is not None:
            with files[member.name].open("wb") as file:
                while chunk := content.read(1 << 20):
                    file.write(chunk)
    if END not in received:
        raise EOFError("it ended between two files")


def _write(folder: Folder, job: Manifest, state: State) -> Path:
    status = status_of_job(job)
    failed = conditions.find(conditions_of(job), "Failed") or {}
    ended: EndedJobDict = {
        "state": state,
        "startTime": training_start(status) or job["metadata"]["creationTimestamp"],
        "completionTime": status.get("completionTime"),
        "attempt": status.get("attempt", 1),
        "conditions": conditions_of(job),
        "dataWarnings": status.get("dataWarnings"),
        "choices": status.get("choices") or (),
        "reason": failed.get("reason"),
        "message": failed.get("message"),
        "image": job["spec"].get("image"),
    }
    history, model = folder.run / HISTORY, folder.run / MODEL
    report = write_cluster_job(folder, ended, observations(history.read_bytes()), model if model.exists() else None)
    for received in (history, model):
        received.unlink(missing_ok=True)
    plan = folder.read_plan()
    TensorBoard(folder.out, plan.evaluation.metric, plan.rounds.count).write(
        read_rounds(folder.out), read_closed(folder.out), is_over=state == "Completed"
    )
    if tracking := job["spec"].get("tracking"):
        (folder.run / SETTINGS).write_text(json.dumps(tracking))
    return report


def observations(content: bytes) -> Iterator[pb.Observation]:
    """Parse a job's exported history into the aggregator's messages, each of which is preceded by its length.

    Raises:
        ClusterError: the last one is incomplete.
    """
    position = 0
    while position < len(content):
        start = position + _LENGTH_BYTES
        position = start + int.from_bytes(content[position:start], "big")
        if position > len(content):
            raise ClusterError("the history of the job is incomplete; try again")
        yield pb.Observation.FromString(content[start:position])
