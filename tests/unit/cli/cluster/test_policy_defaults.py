"""A policy is not compared with Helm's values if the cluster does not give its defaults."""

import base64
import gzip
import json

import pytest
import yaml

from fedward_cli.cluster.kubectl import ClusterError
from fedward_cli.cluster.live_policy import ReleaseUnreadableError, compare_with_values


@pytest.mark.parametrize(
    "answer",
    [ClusterError("Forbidden"), '{"components": {"schemas": {}}}', "<!doctype html>"],
    ids=["no right", "not published yet", "a proxy's page"],
)
def test_a_policy_is_left_unchecked_without_the_schema(answer):
    metadata = {"name": "default", "namespace": "fedward", "annotations": {"meta.helm.sh/release-name": "site"}}
    installed = {"apiVersion": "fedward.io/v1alpha1", "kind": "SitePolicy", "metadata": metadata, "spec": {}}
    release = gzip.compress(json.dumps({"manifest": yaml.safe_dump(installed)}).encode())
    data = {"release": base64.b64encode(base64.b64encode(release)).decode()}

    def kubectl(arguments, given=None):
        if "secrets" in arguments:
            return json.dumps({"items": [{"metadata": {"labels": {"version": "1"}}, "data": data}]})
        if isinstance(answer, Exception):
            raise answer
        return answer

    with pytest.raises(ReleaseUnreadableError, match="openapi"):
        compare_with_values(installed | {"spec": {"concurrency": 3}}, kubectl)
