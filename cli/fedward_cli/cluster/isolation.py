"""Check for `fedward doctor` what a site's operator cannot see of its trainers' isolation."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.cluster.kubectl import ForbiddenError, Kubectl, find
from fedward_operator.diagnosis import Level, ObjectProblem
from fedward_protocol.reasons import Reason

_STANDARD = "networkpolicies.networking.k8s.io"


def other_policy_kinds(run: Kubectl) -> list[str]:
    """Return the cluster's further kinds of network policies, such as Cilium's, which Fedward does not evaluate."""
    names = run(["api-resources", "--output=name"]).split()
    return sorted(name for name in names if "networkpolicies." in name and name != _STANDARD)


def check_amazon_egress(run: Kubectl) -> Iterator[ObjectProblem]:
    """Yield a warning if Amazon's network plugin gives pods a second address family, which no policy filters."""
    try:
        plugin = find(run, "daemonset", "aws-node", "kube-system")
    except ForbiddenError:
        return  # each trainer still checks its own routes
    if plugin is None:
        return
    containers = plugin["spec"]["template"]["spec"]["containers"]
    variables = {each["name"]: each.get("value") for container in containers for each in container.get("env") or ()}
    version, default = (4, "true") if variables.get("ENABLE_IPv6") == "true" else (6, "false")
    switch = f"ENABLE_V{version}_EGRESS"
    if variables.get(switch, default) == "true":
        message = (
            f"pods get an IPv{version} route that no network policy filters, and trainers refuse to start "
            f"with it; {switch}=false removes it, for all new pods of the cluster"
        )
        command = "kubectl describe daemonset aws-node -n kube-system"
        yield ObjectProblem(Level.WARNING, "daemonset aws-node", Reason.NETWORK_OPEN.value, message, command)
