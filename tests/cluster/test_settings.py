"""The manual's procedures in sequence on one installation: a later change undoes none of them."""

import json

import pytest
import yaml
from hack.federation import helm
from hack.federation.commands import environment, kubectl_of
from hack.federation.operators import make
from tests.cluster.conftest import control_plane
from tests.cluster.hospital import FIRST_JOB
from tests.cluster.hub_pages import CONFIGURING, FIRST_HOSPITAL, OPERATING, write_hub_values
from tests.tutorials import add_values, commands, run, yaml_blocks

pytestmark = [pytest.mark.cluster, pytest.mark.thorough, pytest.mark.skipif(helm.helm() is None, reason=helm.MISSING)]

SITE, RESTORING = "how-to/hospital-admin.md", "how-to/operate-a-site.md"
MONITORING = "how-to/monitoring.md"


class Administrator:
    """Types commands in a folder with the values files, and looks at the cluster."""

    def __init__(self, plane, folder):
        self.plane, self.folder = plane, folder

    def type(self, *lines):
        return run(lines, self.folder, **environment(self.plane))

    def edit(self, file, *blocks):
        return add_values(self.folder / file, *blocks)

    def sees(self, *objects):
        return kubectl_of(self.plane)(["get", *objects, "-n", "fedward", "-o", "json"])


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    """A cluster with the Prometheus Operator's kinds, a hub, and a site that was restored by the manual."""
    folder = tmp_path_factory.mktemp("settings")
    (folder / "charts").symlink_to(helm.ROOT / "charts")
    (folder / "north.yaml").write_text((helm.VALUES / "site/defaults.yaml").read_text())
    (folder / "data.yaml").write_text(*yaml_blocks(FIRST_JOB, "4. Write the policy"))
    write_hub_values(folder)
    with control_plane(folder / "cluster", "settings") as plane:
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        for kind in ("ServiceMonitor", "PodMonitor", "PrometheusRule"):
            names = {"kind": kind, "plural": f"{kind.lower()}s"}
            spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": names, "versions": versions}
            definition = {"metadata": {"name": f"{names['plural']}.{spec['group']}"}, "spec": spec}
            make(plane, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        admin = Administrator(plane, folder)
        admin.type(*commands(FIRST_HOSPITAL, "2. Install the hub"))
        admin.type("kubectl wait --for=condition=Established crd --all")
        admin.edit("data.yaml", *yaml_blocks(RESTORING, "Restore"))
        admin.type(*(each for each in commands(RESTORING, "Restore") if each.startswith("helm")))
        yield admin


def test_a_change_of_the_policy_undoes_no_earlier_procedure(admin):
    (apply,) = commands(SITE, "Change the policy")
    effects = []

    def change_policy(*new_effects):
        effects.extend(new_effects)
        min_cases = 10 + len(effects)
        admin.edit("data.yaml", f"policy: {{privacy: {{minCases: {min_cases}}}}}")
        admin.type(apply)
        assert json.loads(admin.sees("sitepolicy/north"))["spec"]["privacy"]["minCases"] == min_cases
        installed = admin.sees(
            "deployments,configmaps,secrets,prometheusrules", "-l", "app.kubernetes.io/instance=fedward-site"
        )
        assert [each for each in effects if each not in installed] == []

    change_policy('"claimName": "restored-state"', '"claimName": "restored-audit"')

    invitation = admin.edit("north.yaml", yaml_blocks(OPERATING, "Change the hub's address")[0])
    admin.type(commands(OPERATING, "Change the hub's address")[0])
    change_policy("--hub=hub.example.net:443")

    admin.edit("north.yaml", yaml.safe_dump({"hub": {"ca": invitation["hub"]["ca"].replace("example", "SecondCA")}}))
    admin.type(commands(OPERATING, "Change the API server's CA")[-1])
    change_policy("SecondCA")

    admin.edit("data.yaml", *yaml_blocks(MONITORING, "Turn monitoring on"))
    admin.type(commands(MONITORING, "Turn monitoring on")[0])
    change_policy("FedwardGatewayClosed")

    admin.edit("north.yaml", "invitation: {token: second}")
    admin.type(commands(OPERATING, "Readmit a hospital")[-1])
    change_policy('"token": "c2Vjb25k"')


def test_a_change_at_the_hub_keeps_the_settings_of_its_installation(admin):
    apply, recover = commands(CONFIGURING, "Change a setting")
    admin.edit("hub.yaml", *yaml_blocks(MONITORING, "Turn monitoring on"))
    admin.type(commands(MONITORING, "Turn monitoring on")[1])
    admin.type("rm hub.yaml", recover)
    admin.edit("hub.yaml", yaml_blocks(OPERATING, "Change the hub's address")[1])
    admin.type(apply)

    operator = admin.sees("deployment/fedward-hub-operator")
    for setting in ("hub.example.net", "registry.example.org/fedward", "--research-namespace=research"):
        assert setting in operator
    assert "FedwardSiteOffline" in admin.sees("prometheusrules")


@pytest.mark.parametrize("volume", ["state", "audit"])
def test_the_gateway_gets_another_volume_only_if_the_values_name_it(admin, volume):
    (apply,) = commands(SITE, "Change the policy")
    field = f"gateway.{volume}.existingClaim"

    refusal = admin.type(f"! {apply} --set {field}=")

    assert f"{field}: the gateway's records are on the claim restored-{volume}" in refusal
    assert f"restored-{volume}" in admin.sees("deployment/fedward-gateway")
    assert 'claimName: "larger"' in admin.type(f"{apply} --set {field}=larger --dry-run=server")
