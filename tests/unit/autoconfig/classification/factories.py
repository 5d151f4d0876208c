"""Build the statistics of sites that classify, and plans from them."""

from tests.unit.autoconfig.factories import channel, job_spec, named, site

from fedward_autoconfig.small_sites import SiteSize
from fedward_autoconfig.spec.capabilities import Capabilities
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import configured, resolve

PICTURE = channel("image", lower=0, upper=240)
MOBILENET = {"network": {"name": "MobileNetV3"}}


def hospital(*classes, shape=(300, 200), channels=(PICTURE,), **changes):
    counts = [{"name": name, "cases": 10} for name in classes or ("benign", "malignant")]
    targets = [{"name": "Diagnosis", "classes": counts}]
    return site(shape, labels=(), channels=channels, targets=targets, fully_named_targets=["Diagnosis"], **changes)


def plan_for(*sites, has_gpu=False, data=None, min_cases=None, versions=(), **given):
    spec = job_spec(sites, data={"targets": [{"name": "diagnosis"}]} | (data or {}), **given)
    metadata = {"name": "job", "namespace": "default", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    sizes = {name: SiteSize(each.patients, min_cases, each) for name, each in named(sites).items() if min_cases}
    job, _ = configured(
        FederatedJob.model_validate(document), named(sites), has_gpu=has_gpu, sizes=sizes, versions=versions
    )
    return resolve(
        job, {name: {} for name in named(sites)}, None, "example.org", capabilities=Capabilities.of_sites(versions)
    )
