"""Check for `fedward doctor` whether a site's trainers are isolated, also before the site is upgraded."""

from __future__ import annotations

import json
from collections.abc import Iterator

from fedward_cli.cluster.kubectl import ForbiddenError, Kubectl, find, listed
from fedward_operator import conditions
from fedward_operator.api.statuses import conditions_of
from fedward_operator.diagnosis import Level, ObjectProblem, isolation_problem, option_of
from fedward_operator.manifests import Manifest
from fedward_operator.site.isolation import CONDITION, Isolation, isolated_condition, view_network_policy
from fedward_protocol.reasons import Reason

_STANDARD = "networkpolicies.networking.k8s.io"


def check_network_policies(operator: Manifest, policy: Manifest, run: Kubectl) -> Iterator[ObjectProblem]:
    """Yield a problem if a network policy breaks the isolation of a site's pods.

    Nothing is yielded if the site's operator reports this itself, as it does from version 0.5 on.

    Args:
        operator: the Deployment of the site's operator.
        policy: the site's SitePolicy.

    Raises:
        ForbiddenError: the network policies cannot be listed.
    """
    if conditions.find(conditions_of(policy), CONDITION):
        return
    gateway = next(iter(option_of(operator, "--gateway")), "fedward-gateway:8443")  # early 0.1 writes it otherwise
    template: Manifest = next(map(json.loads, option_of(operator, "--pod-template")), {})
    isolation = Isolation(gateway, option_of(operator, "--accept-network-policy"), template)
    items = listed(run, _STANDARD, "--namespace", policy["metadata"]["namespace"])
    openings = isolation.openings(map(view_network_policy, items), isolation.planned_pods(policy["spec"]))
    if openings:
        found = isolated_condition(openings)
        outlook = "" if all(each.is_accepted for each in openings) else "; from 0.5 on, they do not run until then"
        yield isolation_problem(policy, found.reason, found.message + outlook)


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
            f"pods get an IPv{version} route that no network policy filters, and from 0.5 on trainers refuse to start "
            f"with it; {switch}=false removes it, for all new pods of the cluster"
        )
        command = "kubectl describe daemonset aws-node -n kube-system"
        yield ObjectProblem(Level.WARNING, "daemonset aws-node", Reason.NETWORK_OPEN.value, message, command)
