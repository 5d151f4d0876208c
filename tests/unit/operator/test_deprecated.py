"""Custom resources and job files of earlier releases."""

import functools
import json

import pytest
import yaml
from pydantic import ValidationError
from tests import releases
from tests.unit.operator.schemas import fields, schema_of
from tests.unit.operator.site.conftest import VOLUME, bare_policy, policy

from fedward_cli.jobs.loading import load_job
from fedward_operator.api import deprecated
from fedward_operator.api.crds import KINDS
from fedward_operator.api.policy import SitePolicySpec

CLIP = {"name": "normClip", "maxNorm": 50}


@functools.cache
def released_fields(release, plural):
    folder = "operator/crds" if release == "91788e6" else "charts/common/files/crds"
    released = yaml.load((releases.unpacked(release) / folder / f"{plural}.yaml").read_text(), yaml.CSafeLoader)
    return dict(fields(released["spec"]["versions"][0]["schema"]["openAPIV3Schema"]))


@pytest.mark.parametrize("release", releases.RELEASES)
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_every_released_field_and_value_still_exists(release, kind):
    today = dict(fields(schema_of(kind)))
    for path, schema in released_fields(release, kind.plural).items():
        assert today[path].get("type") == schema.get("type"), path
        assert set(today[path].get("enum", ())) >= set(schema.get("enum", ())), path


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
    assert deprecated.warnings({"spec": old})
    assert not deprecated.warnings({"spec": new})


def test_stored_defaults_of_old_fields_do_not_override_new_ones():
    stored = policy(privacy={"floor": [], "requiredFilters": [CLIP]}, withoutGpu="refuse", cpuFallback=True)
    assert stored == policy(privacy={"requiredFilters": [CLIP]}, cpuFallback=True)


def test_different_filters_under_both_names_are_refused():
    with pytest.raises(ValidationError, match=r"remove privacy\.floor"):
        policy(privacy={"floor": [CLIP], "requiredFilters": [CLIP | {"maxNorm": 99}]})


def test_the_first_examples_load():
    examples = releases.unpacked("91788e6") / "examples"
    (required,) = load_job(examples / "brain-tumour.yaml").policies["west"].spec.privacy.required_filters
    assert required.max_norm == 50
    brats = load_job(examples / "brats-2023.yaml")
    assert brats.plan().transport.encoding == "sparse"


@pytest.mark.parametrize("release", releases.RELEASES[1:])
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_the_api_server_adds_no_field_that_an_earlier_operator_refuses(kind, release):
    released = released_fields(release, kind.plural)
    defaulted = {path for path, schema in fields(schema_of(kind)) if "default" in schema}
    assert not [path for path in defaulted - released.keys() if path.rpartition(".")[0] in released]
