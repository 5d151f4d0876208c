"""Statistics of made-up sites, and plans from them."""

from fedward_autoconfig import configure
from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import resolve
from fedward_protocol.datasets.statistics import ChannelStatistics, LabelStatistics, Statistics


def channel(name="mri", **changes):
    values = {"hounsfield": name == "ct", "mean": 100, "std": 40, "lower": -20, "upper": 220}
    return ChannelStatistics(name=name, **values | changes)


def site(shape=(35, 50, 35), spacing=None, cases=50, labels=("liver", "tumour"), channels=("mri",), **changes):
    spacing = spacing or (1.0,) * len(shape)
    values = {
        "format": "nnunet",
        "cases": cases,
        "patients": cases,
        "spacing": spacing,
        "fine_spacing": spacing,
        "coarse_spacing": spacing,
        "extent": [length * step for length, step in zip(shape, spacing, strict=True)],
        "nonzero_fraction": 1.0,
        "channels": [channel(each) if isinstance(each, str) else each for each in channels],
        "labels": [
            LabelStatistics(name=each, value=value, two_sided_axes=range(len(shape))) if isinstance(each, str) else each
            for value, each in enumerate(labels, 1)
        ],
        "overlapping": False,
    }
    return Statistics(**values | changes)


def named(sites):
    names = ("north", "south", "west", "yonder", *(f"zone-{number}" for number in range(len(sites))))
    return dict(zip(names, sites, strict=False))


def job_spec(sites, data=None, model=None, **given):
    return {
        "model": {"auto": {}, **(model or {})},
        "data": {"dataset": "data", **(data or {})},
        "sites": {"names": list(named(sites))},
        **given,
    }


def plan_for(*sites, effort="full", memory_gib=8, **given):
    spec = configure(named(sites), job_spec(sites, **given), effort=effort, memory_gib=memory_gib).spec
    metadata = {"name": "job", "namespace": "default", "uid": "0123456789"}
    document = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec}
    return resolve(FederatedJob.model_validate(document), {name: {} for name in named(sites)}, None, "example.org")
