"""What a hospital's firewall must allow, and the check of `fedward doctor` that it does."""

from __future__ import annotations

import inspect
import json
from collections.abc import Iterator, Sequence

from fedward_cli.cluster import handshakes
from fedward_cli.cluster.gateway import python_in_gateway
from fedward_cli.cluster.kubectl import ClusterError, ForbiddenError, Kubectl
from fedward_operator import reasons
from fedward_operator.api.statuses import conditions_of
from fedward_operator.conditions import holds
from fedward_operator.diagnosis import SITE_OPERATOR, Level, ObjectProblem, deployments_named, option_of
from fedward_operator.manifests import Manifest
from fedward_protocol.manual import manual_command
from fedward_protocol.pki import aggregator_name

API_SERVER_NAME = "kubernetes.default.svc"


def names_of_jobs(federation: str) -> str:
    """Return the pattern of the TLS server names that a gateway sends."""
    return aggregator_name("*", "*", federation)


def name_for_checks(federation: str) -> str:
    """Return a server name like a job's, which the hub's ingress proxy answers even while no job runs."""
    return aggregator_name("connection-check", "kube-system", federation)


def examine_firewalls(objects: Sequence[Manifest], run: Kubectl) -> tuple[list[ObjectProblem], list[str]]:
    """Return the sites whose gateways cannot reach the hub, and the checks that could not be made."""
    connected = {
        each["metadata"]["namespace"]
        for each in objects
        if each["kind"] == "SitePolicy" and holds(conditions_of(each), "Connected")
    }
    findings: list[ObjectProblem] = []
    unchecked = []
    for operator in deployments_named(SITE_OPERATOR, objects):
        namespace = operator["metadata"]["namespace"]
        if namespace not in connected:
            continue  # the operator's own attempt has failed, and the policy's condition has the cause
        unknown = f"whether the gateway in {namespace} reaches the hub"
        try:
            findings += _try_connections(operator, run)
        except ForbiddenError as error:
            unchecked.append(f"{unknown}; that takes the right to {error.right}")
        except ClusterError as error:
            unchecked.append(f"{unknown}; {error}")
    return findings, unchecked


def _try_connections(operator: Manifest, run: Kubectl) -> Iterator[ObjectProblem]:
    """Connect from the gateway's pod, so that its network policy, proxy and firewall rules apply."""
    namespace = operator["metadata"]["namespace"]
    addresses, federations = option_of(operator, "--hub"), option_of(operator, "--federation")
    if not (addresses and federations):
        raise ClusterError("the operator's arguments name no hub; upgrade the site's chart")
    address, federation = addresses[-1], federations[-1]
    api_name = next(iter(option_of(operator, "--hub-server-name")), API_SERVER_NAME)
    authority = run(["get", "configmap", "fedward-hub-ca", "--namespace", namespace, "-o", r"jsonpath={.data.ca\.crt}"])
    program = ("-c", inspect.getsource(handshakes), address, api_name, name_for_checks(federation))
    verb, *arguments = python_in_gateway(namespace, *program, run=run)
    api_failure, job_failure = json.loads(run([verb, "--stdin", *arguments], authority))

    subject, command = f"gateway in {namespace}", manual_command("docs/how-to/hospital-admin.md#firewall")
    if api_failure and job_failure:
        message = f"the operator reaches {address}, but the gateway does not, so no job can train: {job_failure}"
        yield ObjectProblem(Level.ERROR, subject, reasons.UNREACHABLE, message, command)
    elif job_failure:
        message = (
            f"{address} answers under the TLS server name {api_name}, but not under a job's ({job_failure}). "
            f"Allow {names_of_jobs(federation)} in the firewall"
        )
        yield ObjectProblem(Level.WARNING, subject, reasons.JOB_NAMES_UNANSWERED, message, command)
