"""Build earlier models, and plan the jobs that inherit from them."""

from dataclasses import replace

from tests.unit.autoconfig.factories import job_spec, named, site

from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.cautions import cautions
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.datasets.statistics import LabelStatistics
from fedward_protocol.plan import Plan

SCORES = {"count": 0}
TARGETS = {"targets": [{"name": "diagnosis"}]}
ONE_PIECE = LabelStatistics(name="liver", value=1, cases=50, one_piece=True)
VOLUMES = site((90, 90, 60), labels=(ONE_PIECE, "tumour"), channels=("ct",))
PICTURES = site((300, 200), channels=("image",))


def planned(statistics, earlier=None, model=None, versions=(), **given):
    """Return the plan of a job at one site, and its warnings."""
    model = (model or {}) | ({"initial": {"job": "earlier"}} if earlier else {})
    spec = job_spec([statistics], model=model, **given)
    spec["model"] = {field: value for field, value in spec["model"].items() if value is not None}
    metadata = {"name": "job", "namespace": "default", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    written = FederatedJob.model_validate(document)
    job, _ = configured(written, named([statistics]), has_gpu=False, versions=versions, earlier=earlier)
    plan = resolve(job, {"north": {}}, None, "example.org", "e" * 64 if "initial" in model else None)
    return plan, list(map(str, cautions(spec, plan, earlier)))


def trained(statistics, thresholds=None, **given):
    return EarlierModel(planned(statistics, **given)[0], thresholds)


def without(earlier, section, field):
    """Return an earlier model whose plan lacks a field, as the plans of earlier releases do."""
    content = earlier.plan.model_dump(mode="json", by_alias=True)
    del content[section][field]
    return replace(earlier, plan=Plan.model_validate(content))
