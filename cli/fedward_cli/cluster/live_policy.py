"""Compare a live SitePolicy with the one in the values of the Helm release that installed it."""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Iterator
from typing import Any

from pydantic import ValidationError

from fedward_cli.cluster.kubectl import ClusterError, Kubectl, find, listed
from fedward_operator import reasons
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.diagnosis import Level, ObjectProblem
from fedward_operator.manifests import Manifest
from fedward_protocol import text
from fedward_protocol.parsing import yaml_text

_RELEASE = "meta.helm.sh/release-name"
_FLUX_NAMESPACE = "helm.toolkit.fluxcd.io/namespace"
"""Label with the namespace of a HelmRelease, where Flux keeps Helm's records by default."""
_SCHEMAS = "/openapi/v3/apis/fedward.io/v1alpha1"
"""Every user may read the schemas here, while a custom resource definition takes a right in the whole cluster."""


class ReleaseUnreadableError(Exception):
    """The SitePolicy in a Helm release's values cannot be read. The message gives the cause."""


def compare_with_values(policy: Manifest, run: Kubectl) -> ObjectProblem | None:
    """Return how a policy differs from its release's values; None if it does not, or Helm did not create it.

    Raises:
        ForbiddenError: Helm's Secrets cannot be listed.
        ReleaseUnreadableError: the release has no deployed revision in a Secret, or its defaults are unknown.
    """
    name, namespace = policy["metadata"]["name"], policy["metadata"]["namespace"]
    release = (policy["metadata"].get("annotations") or {}).get(_RELEASE)
    if release is None:
        return None
    namespace = _namespace_of_records(release, namespace, run)
    subject, command = f"sitepolicy {name}", f"helm get values {release} -n {namespace}"
    documents = _deployed_documents(release, namespace, run)
    wanted = next((each["spec"] for each in documents if each["metadata"]["name"] == name), None)
    if wanted is None:
        message = f"the values of the release {release} have no policy, but this one of earlier values is in force"
        return ObjectProblem(Level.WARNING, subject, reasons.POLICY_DIFFERS, message, command)
    if not _differing_fields(policy["spec"], wanted):
        return None
    # The site may run another release than this command, with other defaults for what the values leave out.
    differences = _differing_fields(policy["spec"], _with_defaults(wanted, _installed_schema(run)))
    if not differences:
        return None
    message = f"the policy in force is not the one in the values of {release}: {text.listed(differences, 8, '; ')}"
    return ObjectProblem(Level.ERROR, subject, reasons.POLICY_DIFFERS, message, command)


def _namespace_of_records(release: str, namespace: str, run: Kubectl) -> str:
    """Return the namespace of the Secrets in which Helm records a release.

    This is `namespace` if the Secrets are there. Otherwise it is the namespace that Flux names in a label of the site
    operator's Deployment, if there is such a label.
    """
    if _deployed_records(release, namespace, run):
        return namespace
    operator = find(run, "deployment", "fedward-site-operator", namespace) or {}
    return str(operator.get("metadata", {}).get("labels", {}).get(_FLUX_NAMESPACE, namespace))


def _deployed_records(release: str, namespace: str, run: Kubectl) -> list[Manifest]:
    return listed(run, "secrets", "--namespace", namespace, f"--selector=owner=helm,name={release},status=deployed")


def _deployed_documents(release: str, namespace: str, run: Kubectl) -> list[Manifest]:
    """Return the SitePolicies of a release's deployed revision, also those of its hooks."""
    records = _deployed_records(release, namespace, run)
    if not records:
        raise ReleaseUnreadableError(f"Helm has no deployed revision of {release} in the Secrets of {namespace}")
    latest = max(records, key=lambda record: int(record["metadata"]["labels"]["version"]))
    try:
        # Kubernetes and Helm each encode it once.
        stored = json.loads(gzip.decompress(base64.b64decode(base64.b64decode(latest["data"]["release"]))))
        manifests = [stored["manifest"], *(hook["manifest"] for hook in stored.get("hooks") or ())]
    except (OSError, ValueError, KeyError) as error:
        raise ReleaseUnreadableError(f"the Secret {latest['metadata']['name']} has an unknown format") from error
    texts = [text for manifest in manifests for text in manifest.split("\n---\n") if "\nkind: SitePolicy\n" in text]
    return [document for text in texts for document in yaml_text.load_all(text) if document]


def _installed_schema(run: Kubectl) -> Manifest:
    """Return the schema of a policy's spec, as the cluster has it."""
    try:
        schemas = json.loads(run(["get", "--raw", _SCHEMAS]))["components"]["schemas"]
        schema: Manifest = schemas["io.fedward.v1alpha1.SitePolicy"]["properties"]["spec"]
    except (ClusterError, KeyError, ValueError) as error:
        raise ReleaseUnreadableError(f"the cluster does not give the defaults of a policy at {_SCHEMAS}") from error
    return schema


def _with_defaults(value: Any, schema: Manifest) -> Any:
    """Return a value with the defaults that the API server adds to it."""
    if isinstance(value, list):
        return [_with_defaults(item, schema.get("items", {})) for item in value]
    if not isinstance(value, dict):
        return value
    completed = dict(value)
    for name, field in schema.get("properties", {}).items():
        if value.get(name) is not None:
            completed[name] = _with_defaults(value[name], field)
        elif "default" in field:
            completed[name] = _with_defaults(field["default"], field)
    return completed


def _differing_fields(live: Manifest, wanted: Manifest) -> list[str]:
    try:
        specs = [SitePolicySpec.model_validate(each) for each in (live, wanted)]
    except ValidationError as error:
        field = ".".join(map(str, error.errors()[0]["loc"]))
        return [f"{field} is invalid in one of them"] if live != wanted else []
    return list(_differences("", *(each.model_dump(mode="json", by_alias=True) for each in specs)))


def _differences(path: str, live: Any, wanted: Any) -> Iterator[str]:
    if isinstance(live, dict) and isinstance(wanted, dict):
        for key in live | wanted:
            yield from _differences(f"{path}.{key}".lstrip("."), live.get(key), wanted.get(key))
    elif isinstance(live, list) and isinstance(wanted, list) and len(live) == len(wanted):
        for index, pair in enumerate(zip(live, wanted, strict=True)):
            yield from _differences(f"{path}[{index}]", *pair)
    elif live != wanted:
        yield f"{path} is {_shown(live)} instead of {_shown(wanted)}"


def _shown(value: Any) -> str:
    return "not set" if value is None else json.dumps(value)
