"""Provide manifests for the API server, and change their fields."""

from __future__ import annotations

import copy

SITE_JOB = {
    "apiVersion": "fedward.io/v1alpha1",
    "kind": "SiteJob",
    "metadata": {"name": "brain-tumour-00000000"},
    "spec": {
        "job": {"namespace": "research", "name": "brain-tumour", "uid": "00000000-0000"},
        "site": "north",
        "federation": "example.org",
        "attempt": 2,
        "aggregator": {"address": "hub.example.org:443", "serverName": "brain-tumour.research.example.org"},
        "plan": "{}",
        "planDigest": "a" * 64,
        "dataset": "brats",
    },
}
APPROVER = {
    "kind": "Role",
    "metadata": {"name": "approver"},
    "rules": [{"apiGroups": ["fedward.io"], "resources": ["sitejobs"], "verbs": ["get", "list", "patch"]}],
}


def changed(document, changes):
    """Return the document with fields set, by their path, or removed where the value is None."""
    document = copy.deepcopy(document)
    for path, value in changes.items():
        *parents, last = path.split(".")
        inner = document
        for key in parents:
            inner = inner[int(key)] if key.isdigit() else inner.setdefault(key, {})
        if value is None:
            del inner[last]
        else:
            inner[last] = value
    return document
