"""The assumed cost of one training step, one scored case, one preprocessed scan and one round's transfers.

The CPU's speeds are fitted to the benchmarks' segmentation runs. The time of a classifier is extrapolated from them,
and no GPU was measured. A hospital's measured speed scales these times.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_autoconfig.footprint import (
    PREPARATION_SHARE,
    TRAINER_BYTES,
    Footprint,
    ScanSize,
    classification_footprint,
    resampled_shape,
    segmentation_footprint,
)
from fedward_autoconfig.segmentation.networks import topology_for
from fedward_autoconfig.segmentation.private_segmentation import crop_cost
from fedward_autoconfig.segmentation.scoring_work import PREDICTION_SHARE, WORK_PER_CASE, metrics_work, predicted_crops
from fedward_autoconfig.segmentation.topology import Topology
from fedward_autoconfig.segmentation.transfers import ASSUMED_STEP_S, weight_bytes
from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_protocol.classifier import (
    CHANGED_HEAD_COPIES,
    architecture_of,
    backbone_passes,
    has_exact_head,
    has_volumes,
    head_inputs,
    logit_counts,
)
from fedward_protocol.datasets.statistics import DatasetSize, Statistics
from fedward_protocol.dinov2_sizes import COLOURS
from fedward_protocol.narrow_words import has_narrow_words
from fedward_protocol.networks.table import DEFAULT_SLICE_NETWORK
from fedward_protocol.plan import Network, Plan
from fedward_protocol.plan.transport import is_rounded
from fedward_protocol.workload import scoring_passes

MOST_SPEEDUP = 4
"""A site is assumed to gain no more than this factor from several threads, because its batches are small."""

_WORK_PER_SECOND = 3e9
"""The speed of one CPU core, in the unit of `Topology.work`."""
_MUON_STEP_S = 0.25
"""What a MobileNet's step with Muon takes beyond its crops. A DynUNet has too few layers for that to matter."""
_BACKBONE_S = 0.2
"""One image of `_BACKBONE_PIXELS`, or one crop of a probe, passes a frozen DINOv2 in this time."""
_BACKBONE_PIXELS = 224**2
_GPU_SPEEDUP = 20
"""How many times faster than one core a GPU is assumed to compute frozen features."""
USUAL_STEP_WORK = 1.2e12
"""The work of a step that fills the default 8 GiB, and takes `ASSUMED_STEP_S`. A larger one takes longer."""
ASSUMED_CORE_STEP_S = USUAL_STEP_WORK / _WORK_PER_SECOND
"""The assumed seconds of that step on one CPU core."""
_MIN_FRACTION = 0.01
"""The lowest assumed share of non-zero voxels in a scan. The statistics round a smaller share to 0."""
_BODY_WINDOWS = 0.85
"""The assumed share of a CT's 3D windows that remain without its air. Three real CTs had 0.54 to 0.83."""
_ABOVE_AIR_HU = -900
"""An intensity window that begins above this makes the air blank, with its noise."""
_MODEL_BYTE_S = 42e-9
"""The work between two rounds for each byte of the model's file: loading, hashing, writing, and applying the delta."""
_PEER_BYTE_S = 1e-9
"""What each site adds to that for a byte of its update: the hub sums it, and every other site draws a mask for it."""


@dataclass(frozen=True, slots=True)
class Machine:
    """A trainer's hardware. The default cores and memory are those of the manual's policy.

    Attributes:
        core_step_s, gpu_step_s: The measured seconds of a step that fills the default 8 GiB, on one whole core and on
            the GPU. None stands for the assumed speed.
        gpu_memory_gib: None if it is unknown.
        mobilenet_step_s: The measured seconds of as much arithmetic in a MobileNet, on one whole core.
    """

    has_gpu: bool
    cores: float = 3
    memory: int = 12 * 2**30
    core_step_s: float | None = None
    gpu_step_s: float | None = None
    gpu_memory_gib: int | None = None
    mobilenet_step_s: float | None = None

    @property
    def is_measured(self) -> bool:
        """Whether the speed of the device that trains was measured."""
        return (self.gpu_step_s if self.has_gpu else self.core_step_s) is not None

    @property
    def core_speed(self) -> float:
        """How many times faster than assumed a whole core is."""
        return ASSUMED_CORE_STEP_S / (self.core_step_s or ASSUMED_CORE_STEP_S)

    @property
    def mobilenet_slowdown(self) -> float:
        """How many times longer than in a DynUNet a core takes for the same arithmetic in a MobileNet."""
        return self.mobilenet_step_s / self.core_step_s if self.mobilenet_step_s and self.core_step_s else 1

    @property
    def gpu_speed(self) -> float:
        """How many times faster than assumed the GPU is."""
        return ASSUMED_STEP_S / (self.gpu_step_s or ASSUMED_STEP_S)

    @property
    def thread_speed(self) -> float:
        """How many times faster than an assumed core a single thread runs, which a limit below one core slows."""
        return self.core_speed * min(self.cores, 1)

    @property
    def speedup(self) -> float:
        """How many times faster than an assumed core all cores run a network."""
        return self.core_speed * min(self.cores, MOST_SPEEDUP)

    def scans_at_once(self, footprint: Footprint) -> float:
        """Return how many scans are preprocessed side by side: one on each core, as far as the memory allows."""
        fitting = PREPARATION_SHARE * (self.memory - TRAINER_BYTES) // footprint.preparing
        return min(self.cores, max(1, fitting))


GPU = Machine(has_gpu=True)
ONE_CORE = Machine(has_gpu=False, cores=1)


@dataclass(frozen=True, slots=True)
class Costs:
    """The seconds of a training step, and of preprocessing, scoring and checking the labels of one case.

    Attributes:
        thread_speed: As `Machine.thread_speed`, at which a trainer's processes start.
    """

    step_s: float
    preparation_s: float
    scoring_s: float
    label_check_s: float
    thread_speed: float = 1


@dataclass(frozen=True, slots=True)
class Traffic:
    """The bytes of a site's first download, and of its upload and download in each round.

    Privacy filters, frozen layers and local layers can make them smaller.
    """

    first: float
    up: float
    down: float
    first_up_extra: float = 0
    """By how much the first upload is larger, because masked words become narrow only in the second round."""


def site_costs(plan: Plan, site: Statistics, machine: Machine) -> Costs | None:
    """Return the costs of a built-in task at a site; None on a CPU if the network's cost is unknown."""
    sample_s = _segmentation_seconds(plan, site) if _segments(plan) else _classification_seconds(plan, site)
    if sample_s is None and not machine.has_gpu:
        return None
    row = plan.model.network_row
    if sample_s and not machine.has_gpu and row.is_depthwise:
        sample_s *= machine.mobilenet_slowdown
    footprint = case_footprint(plan, site)
    preparation_s = footprint.cpu_s / (machine.core_speed * machine.scans_at_once(footprint))
    if sample_s is not None and trains_only_a_linear_head(plan):
        features_s = sample_s / (_GPU_SPEEDUP * machine.gpu_speed if machine.has_gpu else machine.speedup)
        scoring_s = features_s if plan.model.is_probe else 0  # a classifier keeps the features of all cases
        return Costs(0, preparation_s + features_s, scoring_s, scoring_s, machine.thread_speed)

    batch_s = plan.training.batch_size * (sample_s or 0)
    if machine.has_gpu:
        batch_s = ASSUMED_STEP_S * max(1.0, batch_s * _WORK_PER_SECOND / USUAL_STEP_WORK) / machine.gpu_speed
    else:
        batch_s /= machine.speedup
    step_s = batch_s
    if plan.training.optimizer.name == "Muon" and not machine.has_gpu and not row.fits_stages:
        step_s += _MUON_STEP_S / machine.speedup

    crop_s = PREDICTION_SHARE * batch_s / plan.training.batch_size
    if not _segments(plan) or len(plan.training.patch) != len(site.spacing):
        return Costs(step_s, preparation_s, crop_s, crop_s, machine.thread_speed)
    is_fitted = bool(plan.training.fit_windows)
    scoring_s = _segmenting_seconds(plan, site, machine, scoring_passes(plan) * crop_s, is_fitted=is_fitted)
    label_check_s = _segmenting_seconds(plan, site, machine, crop_s, is_fitted=True)
    return Costs(step_s, preparation_s, scoring_s, label_check_s, machine.thread_speed)


def case_footprint(plan: Plan, site: Statistics | DatasetSize, *, is_large: bool = False) -> Footprint:
    """Estimate the memory, disk space and CPU time of a site's median case, or of one with its finest spacing."""
    fraction = max(site.nonzero_fraction, _MIN_FRACTION)
    scan = _scan(site, site.fine_spacing if is_large else site.spacing, fraction)
    return segmentation_footprint(scan, plan, fraction) if _segments(plan) else classification_footprint(scan, plan)


def site_traffic(plan: Plan, site: Statistics) -> Traffic | None:
    """Estimate a training site's transfers from the plan alone; None if that does not give the model's size."""
    row = plan.model.network_row
    topology = _topology(plan, site) if row.fits_stages else None
    weights: float | None = topology.parameters(len(plan.data.modalities)) if topology else row.most_weights
    if not weights:
        return None
    names = 2 if row.fits_stages else 1  # a DynUNet's file lists each layer twice
    first = names * weights * weight_bytes("fp32")
    if has_exact_head(plan):
        weights = CHANGED_HEAD_COPIES * sum(logit_counts(plan.data)) * head_inputs(plan)
    elif trains_only_a_linear_head(plan):
        return Traffic(first, 0, 0)  # without a solver's memory, a head is negligible beside its backbone
    elif row.has_frozen_blocks:
        architecture = architecture_of(plan.model)
        weights *= architecture.trained_blocks / architecture.depth
    encoding = plan.transport.encoding
    up = first_up = weight_bytes("fp32" if plan.aggregation.is_secure else encoding)
    if plan.aggregation.is_secure and has_narrow_words(plan):
        up = first_up / 2
    down = weight_bytes(encoding if is_rounded(encoding) else "fp32")
    return Traffic(first, weights * up, weights * down, weights * (first_up - up))


def between_rounds_seconds(plan: Plan, traffic: Traffic | None) -> float:
    """Return the CPU time that site and hub spend on the model and the updates in one round, while no GPU computes."""
    if traffic is None or trains_only_a_linear_head(plan):
        return 0
    return _MODEL_BYTE_S * traffic.first + _PEER_BYTE_S * traffic.up * len(plan.training_sites)


def trains_only_a_linear_head(plan: Plan) -> bool:
    """Return whether a built-in task trains on the features of a frozen backbone."""
    if plan.model.network_row.has_frozen_blocks:
        return architecture_of(plan.model).is_frozen
    return plan.model.is_probe


def _segments(plan: Plan) -> bool:
    task = plan.model.built_in_task
    return task is not None and task.has_regions


def _scan(site: Statistics | DatasetSize, spacing: tuple[float, ...], nonzero_fraction: float = 1) -> ScanSize:
    """Estimate the size of a site's median scan at this spacing, including the zero background around it."""
    widening = nonzero_fraction ** (-1 / len(spacing))
    sides = zip(site.extent, spacing, strict=True)
    return ScanSize(tuple(max(1, round(widening * length / step)) for length, step in sides), spacing)


def _segmenting_seconds(plan: Plan, site: Statistics, machine: Machine, crop_s: float, *, is_fitted: bool) -> float:
    """Return the time of predicting a case, if a window of a crop's size takes `crop_s`, and of its metrics."""
    scan = _scan(site, site.spacing)
    patch = plan.training.patch
    shape = plan.training.resized_shape or resampled_shape(scan, plan)
    has_slices = plan.model.network_row.slices is not None
    crops = predicted_crops(shape[: len(patch)], patch, is_fitted=is_fitted and has_slices)
    if is_fitted and not has_slices and _has_blank_air(plan):
        crops = max(1.0, _BODY_WINDOWS * crops)
    network_s = crop_s * crops
    metrics_s = (metrics_work(len(plan.output_names), scan.voxels) + WORK_PER_CASE) / _WORK_PER_SECOND
    metrics_s /= machine.thread_speed
    if machine.has_gpu:
        # The other cores compute the metrics while the GPU predicts the next case.
        return max(network_s, metrics_s / max(1, machine.cores - 1))
    return network_s + metrics_s


def _has_blank_air(plan: Plan) -> bool:
    channels = plan.training.normalization or ()
    are_clipped = [channel.method == "window" and channel.lower > _ABOVE_AIR_HU for channel in channels]
    return len(plan.training.patch) == 3 and bool(channels) and all(are_clipped)


def _topology(plan: Plan, site: Statistics) -> Topology | None:
    network = plan.model.network or Network()
    if len(plan.training.patch) != len(site.spacing):
        return None
    named = Draft({"model": {"network": {"name": network.name, "args": network.args}}}, "full")
    try:
        return topology_for(named, plan.training.patch, site.spacing)
    except ConfigurationError:
        return None


def _segmentation_seconds(plan: Plan, site: Statistics) -> float | None:
    """Return the CPU time of training on one crop, or for a probe that of the features of a whole case."""
    network = plan.model.network or Network()
    patch = plan.training.patch
    if len(patch) != len(site.spacing):
        return None
    if network.row.is_probe:
        across = network.slice_axis(len(patch))
        slices = 1 if across is None else site.extent[across] / site.spacing[across]
        return slices * crop_cost(patch) * math.ceil(len(plan.data.modalities) / COLOURS) * _BACKBONE_S
    if network.row.slices:
        return math.prod(patch) * network.row.slices.work_per_pixel / _WORK_PER_SECOND
    topology = _topology(plan, site)
    if topology is None:
        return None
    return topology.work(patch, len(plan.data.modalities), len(plan.data.region_names)) / _WORK_PER_SECOND


def _classification_seconds(plan: Plan, site: Statistics) -> float:
    """Return the CPU time of one pass of a case through the classifier."""
    patch = plan.training.patch
    architecture = architecture_of(plan.model)
    pixels: float = patch[0] * patch[1] * backbone_passes(plan.data, plan.training, architecture)
    if plan.model.network_row.whole_backbone:
        same_encoder = DEFAULT_SLICE_NETWORK.slices
        assert same_encoder is not None
        return pixels * same_encoder.work_per_pixel / _WORK_PER_SECOND
    if has_volumes(plan.training) and len(site.spacing) == len(patch):
        pixels *= min(patch[2], site.extent[architecture.slice_axis] / site.spacing[architecture.slice_axis])
    backward = 2 * architecture.trained_blocks / architecture.depth
    return (1 + backward) * _BACKBONE_S * pixels / _BACKBONE_PIXELS
