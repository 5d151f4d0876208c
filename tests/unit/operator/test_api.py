"""The API types, and the CustomResourceDefinitions that are generated from them."""

import re

import pytest
from pydantic import TypeAdapter, ValidationError
from tests.unit.operator.schemas import fields, schema_of

from fedward_operator.api.common import Duration, Quorum, parse_duration, show_duration
from fedward_operator.api.crds import KINDS
from fedward_operator.api.job import HAS_CREDENTIALS, MlflowTracking, RoundsSpec, quorum_of

BOUNDS = {"string": ("maxLength", "pattern", "enum"), "array": ("maxItems",), "object": ("maxProperties",)}


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_every_field_has_one_type_and_no_references(kind):
    for path, schema in fields(schema_of(kind)):
        assert ("type" in schema) != bool(schema.get("x-kubernetes-int-or-string")), path
        assert not {"$ref", "anyOf", "oneOf", "title"} & schema.keys(), path


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_every_field_is_described_for_kubectl_explain(kind):
    bare = [path for path, schema in fields(schema_of(kind)) if not path.endswith("[]") and "description" not in schema]
    assert not bare


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_every_list_string_and_map_is_bounded(kind):
    unbounded = [
        path
        for path, schema in fields(schema_of(kind))
        if schema.get("type") in BOUNDS
        and not any(bound in schema for bound in BOUNDS[schema["type"]])
        and not (schema["type"] == "object" and ("properties" in schema or "args" in path))
    ]
    assert not unbounded


def test_defaults_are_written_as_users_write_them():
    rounds = schema_of(KINDS[0])["properties"]["spec"]["properties"]["rounds"]["properties"]
    assert rounds["grace"]["default"] == "1m"
    assert rounds["deadline"]["description"].endswith('Default: "30m"')


def test_a_union_validates_which_fields_its_variants_have():
    rule = schema_of(KINDS[0])["properties"]["spec"]["properties"]["aggregation"]
    assert rule["properties"]["algorithm"]["enum"] == sorted(rule["properties"]["algorithm"]["enum"])
    assert ("default" in rule["properties"]["algorithm"], "required" in rule) == (False, False)
    rules = {each["message"] for each in rule["x-kubernetes-validations"]}
    assert {"byzantine goes with algorithm Krum only", "algorithm NormClippedMean needs maxNorm"} <= rules


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_defaults_contain_no_null(kind):
    defaults = {path: schema["default"] for path, schema in fields(schema_of(kind)) if "default" in schema}
    assert defaults
    assert not [path for path, default in defaults.items() if isinstance(default, dict) and None in default.values()]


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("30m", 1800), ("60s", 60), ("1h30m", 5400), ("0s", 0), ("1.5s", 1.5), ("2h", 7200), ("90m", 5400)],
)
def test_a_duration_is_read_and_written_back_as_the_same_time(text, seconds):
    duration = TypeAdapter(Duration).validate_python(text)

    assert duration.total_seconds() == seconds
    assert parse_duration(show_duration(duration)) == duration


@pytest.mark.parametrize("value", ["", "30", 30, 1.5, "5x", "m", "-5m", "5m ", "30m\n", "1:30", None, True, "10s5m"])
def test_an_invalid_duration_is_refused_with_an_example(value):
    with pytest.raises(ValidationError, match='must be a duration such as "30m"'):
        TypeAdapter(Duration).validate_python(value)


@pytest.mark.parametrize("value", ["0%", "101%", "75", "75.5%", 0, -1, True, 1.5, None, "75%\n"])
def test_an_invalid_quorum_is_refused_with_an_example(value):
    with pytest.raises(ValidationError, match='or a share such as "75%"'):
        TypeAdapter(Quorum).validate_python(value)


@pytest.mark.parametrize(
    ("quorum", "sites", "expected"),
    [("75%", 4, 3), ("75%", 3, 3), ("50%", 3, 2), ("100%", 7, 7), ("1%", 13, 1), ("80%", 13, 11), (2, 5, 2)],
)
def test_a_share_of_sites_is_rounded_up(quorum, sites, expected):
    assert quorum_of(RoundsSpec(count=1, quorum=quorum), sites) == expected


@pytest.mark.parametrize(
    "uri", ["https://mlflow.example.org", "http://10.0.0.7:5000", "https://example.org/mlflow/", "https://e.org/a@b"]
)
def test_a_tracking_uri_is_accepted(uri):
    assert MlflowTracking(uri=uri).uri == uri
    assert re.match(schema()["pattern"], uri)
    assert not re.search(HAS_CREDENTIALS, uri)


@pytest.mark.parametrize("uri", ["https://me:secret@mlflow.example.org", "http://token@10.0.0.7:5000/mlflow"])
def test_credentials_in_a_tracking_uri_are_refused_and_not_repeated(uri):
    with pytest.raises(ValidationError) as raised:
        MlflowTracking(uri=uri)
    (error,) = raised.value.errors()
    assert "MLFLOW_TRACKING_PASSWORD" in error["msg"]
    assert uri not in error["msg"]
    # The API server has a separate rule for credentials, because a pattern has no message of its own.
    assert re.match(schema()["pattern"], uri)
    assert re.search(HAS_CREDENTIALS, uri)


@pytest.mark.parametrize("uri", ["mlflow.example.org", "file:///tmp/runs", "https://e.org?token=1", "https://", ""])
def test_an_invalid_tracking_uri_is_refused_with_an_example(uri):
    with pytest.raises(ValidationError, match=re.escape("such as https://mlflow.example.org")):
        MlflowTracking(uri=uri)
    assert not re.match(schema()["pattern"], uri)


def schema():
    spec = schema_of(KINDS[0])["properties"]["spec"]
    return spec["properties"]["tracking"]["properties"]["mlflow"]["properties"]["uri"]
