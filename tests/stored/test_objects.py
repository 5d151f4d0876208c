"""What operators have stored in Kubernetes objects. `tests/cluster/test_stored_resources.py` adds an API server."""

import json

import pytest
import yaml
from hack.federation import helm
from pydantic import ValidationError
from tests.stored import frozen
from tests.unit.operator.schemas import fields, schema_of
from tests.unit.operator.site.conftest import VOLUME, bare_policy, policy

from fedward_operator.api import migrations
from fedward_operator.api.crds import KINDS
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.site.statistics_store import StatisticsStore
from fedward_protocol.datasets.inspection import Report

CLIP = {"name": "normClip", "maxNorm": 50}
DROPPED = {".status.hubVersion"}
"""Fields that nothing has read. The API server removes them from stored objects."""


def released_fields(folder, kind):
    released = yaml.load((folder / f"{kind.plural}.yaml").read_text(), yaml.CSafeLoader)
    return dict(fields(released["spec"]["versions"][0]["schema"]["openAPIV3Schema"]))


@pytest.mark.parametrize("release", frozen.samples("definitions"))
def test_every_released_field_and_value_still_exists(release, tmp_path):
    frozen.restore("definitions", release, tmp_path)
    for kind in KINDS:
        today = dict(fields(schema_of(kind)))
        for path, schema in released_fields(tmp_path, kind).items():
            if path not in DROPPED:
                assert today[path].get("type") == schema.get("type"), path
                assert set(today[path].get("enum", ())) >= set(schema.get("enum", ())), path


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_the_api_server_adds_no_field_that_the_operator_of_the_last_release_refuses(kind, tmp_path):
    released = released_fields(frozen.restore("definitions", frozen.samples("definitions")[-1], tmp_path), kind)
    defaulted = {path for path, schema in fields(schema_of(kind)) if "default" in schema}
    assert not [path for path in defaulted - released.keys() if path.rpartition(".")[0] in released]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({"privacy": {"floor": [CLIP], "requiredFilters": []}}, {"privacy": {"requiredFilters": [CLIP]}}),
        ({"images": ["a/*"]}, {"allowedImages": ["a/*"]}),
        ({"withoutGpu": "train", "cpuFallback": False}, {"cpuFallback": True}),
        ({"state": {}}, {"stateVolume": {}}),
        (
            {"schedule": {"windows": [{"begins": "19:00", "ends": "07:00"}]}},
            {"schedule": {"windows": [{"start": "19:00", "end": "07:00"}]}},
        ),
    ],
)
def test_an_old_field_of_a_policy_means_the_new_one(old, new):
    text = json.dumps({"datasets": [{"name": "brats", "volume": VOLUME}], **old})
    assert SitePolicySpec.model_validate_json(text, strict=True) == bare_policy(**old) == bare_policy(**new)
    assert bare_policy(**new) != bare_policy()
    assert migrations.warnings({"spec": old})
    assert not migrations.warnings({"spec": new})


def test_stored_defaults_of_old_fields_do_not_override_new_ones():
    stored = policy(privacy={"floor": [], "requiredFilters": [CLIP]}, withoutGpu="refuse", cpuFallback=True)
    assert stored == policy(privacy={"requiredFilters": [CLIP]}, cpuFallback=True)


def test_different_filters_under_both_names_are_refused():
    with pytest.raises(ValidationError, match=r"remove privacy\.floor"):
        policy(privacy={"floor": [CLIP], "requiredFilters": [CLIP | {"maxNorm": 99}]})


@pytest.mark.parametrize("release", frozen.samples("held-statistics"))
async def test_held_statistics_are_read_whole(release, tmp_path):
    class Secrets:
        async def read(self, name):
            return json.loads((tmp_path / name).read_text())

    frozen.restore("held-statistics", release, tmp_path)
    then = json.loads((await Secrets().read("fedward-statistics"))["statistics"])["brats"]

    held = (await StatisticsStore(Secrets()).load())["brats"]

    assert (held.patients, held.held) == (60, True)
    assert held.model_dump(mode="json", by_alias=True, exclude_unset=True) == then


@pytest.mark.parametrize("release", frozen.samples("inspection"))
def test_the_report_of_an_inspection_is_read_with_its_statistics(release, tmp_path):
    report = Report.read((frozen.restore("inspection", release, tmp_path) / "report").read_text())
    assert (report.inspection.cases, report.patients, report.statistics.patients) == (12, 12, 12)
    assert "diagnosis" in [target.name.lower() for target in report.statistics.targets]


@pytest.mark.charts
@pytest.mark.parametrize("release", frozen.samples("invitation"))
def test_an_invitation_installs_todays_chart(release, tmp_path):
    if helm.helm() is None:
        pytest.skip(helm.MISSING)
    values = frozen.restore("invitation", release, tmp_path) / "invitation.yaml"
    text = helm.run("template", "fedward", helm.CHARTS["site"], "--set=crds.enabled=false", "--values", values)
    manifests = [each for each in yaml.load_all(text, yaml.CSafeLoader) if each]

    (operator,) = dict(helm.pod_templates(manifests))["fedward-site-operator"]["spec"]["containers"]
    for expected in ("mercy", "study.example", "hub.example:8443"):
        assert any(argument.endswith(expected) for argument in operator["args"]), expected
    secrets = helm.of_kind(manifests, "Secret").values()
    (secret,) = (each for each in secrets if "invitation" in each["metadata"]["name"])
    assert secret["stringData"]["token"] == "a.b.c"
    assert "MIIB" in text
