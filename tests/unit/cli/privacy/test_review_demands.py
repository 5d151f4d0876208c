"""A review shows everything that a job asks of the hospital's cluster."""

import re
from copy import deepcopy

import pytest
from tests.unit.cli.privacy.review_subjects import subject
from tests.unit.operator.made_up_statistics import statistics
from tests.unit.operator.site.conftest import plan_for, policy, resource, site_job

from fedward_cli.study.pages import as_text
from fedward_cli.study.review import review
from fedward_cli.study.subject import of_site_job
from fedward_operator.api.job import Resources, SiteJobSpec
from fedward_operator.api.policy_status import InspectedDataset, SharedDataset
from fedward_operator.api.site import Devices, MeasuredCpu, MeasuredGpu
from fedward_protocol.plan import Model, Network, Script, Training

SCHEMA = SiteJobSpec.model_json_schema()
PROGRAM = plan_for(model=Model(script=Script(files={"train.py": "pass"})))
NO_DEMANDS = {"job", "site", "federation", "attempt", "suspend", "aggregator", "plan", "planDigest", "dataset"}
WITHOUT_EFFECT = {"resources.gpu.resource"}
BASE = {"resources": {"gpu": {"count": 1}}, "podTemplate": {"tolerations": [{"key": "pool"}]}}
OTHER_VALUES = {
    "image": "example.org/own:1",
    "backoffLimit": 77,
    "resources.gpu.count": 7,
    "resources.gpu.upTo": 7,
    "resources.cpu": "7",
    "resources.memory": "7Gi",
    "podTemplate.nodeSelector": {"room": "theatre"},
    "podTemplate.priorityClassName": "urgent",
    "podTemplate.tolerations.key": "clinic",
    "podTemplate.tolerations.operator": "Exists",
    "podTemplate.tolerations.value": "clinic",
    "podTemplate.tolerations.effect": "NoExecute",
}


def fields_of(schema, path=""):
    schema = schema.get("anyOf", [schema])[0]
    schema = schema.get("items", schema)
    if "$ref" in schema:
        schema = SCHEMA["$defs"][schema["$ref"].rpartition("/")[2]]
    if path in NO_DEMANDS | WITHOUT_EFFECT:
        return
    if "properties" not in schema:
        yield path
    for name, part in schema.get("properties", {}).items():
        yield from fields_of(part, f"{path}.{name}".lstrip("."))


def facts(fields, plan=PROGRAM):
    return review(of_site_job(resource("brain", site_job(plan, **fields)), lambda *_: '{"items": []}')).facts


@pytest.mark.parametrize("field", list(fields_of(SCHEMA)))
def test_every_field_of_the_request_changes_the_review(field):
    changed = section = deepcopy(BASE)
    *parents, name = field.split(".")
    for parent in parents:
        section = section[parent][0] if isinstance(section[parent], list) else section[parent]
    section[name] = OTHER_VALUES[field]

    assert facts(changed) != facts(BASE)


def test_the_review_of_a_built_in_task_names_the_one_gpu_that_it_reserves():
    requested = {"resources": {"gpu": {"count": 2, "upTo": 4}}}
    assert dict(facts(requested, plan_for()))["Resources"] == dict(facts(BASE, plan_for()))["Resources"]


@pytest.mark.parametrize(("allowed", "is_ignored"), [(None, True), ([], True), (["urgent"], False)])
def test_the_review_says_whether_a_priority_is_granted(allowed, is_ignored):
    asked = site_job(podTemplate={"priorityClassName": "urgent"}).pod_template
    found = review(
        subject(rules=policy(allowedPriorityClasses=allowed), pod_template=asked, approved_before=(site_job(),))
    )

    assert ("ignores" in dict(found.facts)["Placement"]) == is_ignored
    assert "urgent" in dict(found.facts)["Differences"]
    assert "Placement" in as_text(found, is_short=True)


@pytest.mark.parametrize(("gib", "is_warned"), [(5, True), (24, False)])
def test_a_hospital_is_warned_of_a_step_that_its_gpu_cannot_hold(gib, is_warned):
    plan = plan_for(model=Model(network=Network(name="DynUNet")), training=Training(patch=(128,) * 3, batch_size=2))
    devices = Devices(gpu=MeasuredGpu(memory_gibibytes=gib))
    job = subject(plan, policy(gpus={}), resources=Resources(gpu={"count": 1}), devices=devices)
    assert ("your GPU has" in as_text(review(job))) == is_warned


def test_the_hospitals_work_is_estimated_at_its_measured_speed():
    plan = plan_for(model=Model(network=Network(name="DynUNet")), training=Training(patch=(128,) * 3, local_steps=100))
    shared = SharedDataset(name="brats", statistics=statistics())
    inspected = InspectedDataset(name="brats", basis="0" * 32, shared=shared)

    def hours(cores):
        job = subject(plan, inspected=inspected, devices=Devices(cpu=MeasuredCpu(cores=cores, step_seconds=10)))
        return int(re.search(r"measured speed: (\d+) hours", str(review(job).facts))[1])

    assert hours(0.025) == pytest.approx(4 * hours(0.1), rel=0.15)
