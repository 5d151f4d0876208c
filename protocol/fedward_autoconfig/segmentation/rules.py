"""Complete and check the settings of a segmentation job, and copy those that it needs from `model.initial`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fedward_autoconfig.inputs.channels import choose_channels
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.augmentation import choose_augmentation, choose_mirror, choose_mirrored_prediction
from fedward_autoconfig.segmentation.geometry import choose_geometry, follow_picture_size
from fedward_autoconfig.segmentation.growth import add_new_labels, growth_cautions, keep_common_outputs
from fedward_autoconfig.segmentation.large_studies import short_training_warning
from fedward_autoconfig.segmentation.postprocessing import choose_postprocessing
from fedward_autoconfig.segmentation.private_segmentation import configure_probe
from fedward_autoconfig.segmentation.recipes import select_recipe
from fedward_autoconfig.segmentation.regions import choose_regions, declares_labels, is_like_brats
from fedward_autoconfig.segmentation.resolution import ceiling_warning, state_ceilings
from fedward_autoconfig.segmentation.schedule import choose_schedule
from fedward_autoconfig.segmentation.size_range import choose_size_range
from fedward_autoconfig.segmentation.slices import choose_fitted_windows, choose_slices
from fedward_autoconfig.segmentation.smallest_sizes import inherit_smallest_sizes, smallest_size_conflicts
from fedward_autoconfig.segmentation.sparse_vector import small_clip_warning, untuned_warning
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.spec.earlier import EarlierModel, inherit_field, names_brats
from fedward_autoconfig.spec.settings import Settings
from fedward_autoconfig.training.methods import complete_batch_norms
from fedward_autoconfig.training.prediction_checks import choose_prediction_checks
from fedward_protocol import probe
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding
from fedward_protocol.networks.table import DEFAULT_PROBE, network_names
from fedward_protocol.plan import Plan, metric_name, needed_metrics
from fedward_protocol.plan.deep_supervision import HEADS, TIED_HEAD, overlooked_heads
from fedward_protocol.scores.brats import NAMES as BRATS_REGIONS
from fedward_protocol.scores.region_metrics import MEASURES, metric_names
from fedward_protocol.tasks import SEGMENTATION


def configure_segmentation(draft: Draft, pool: CombinedStatistics, memory_gib: float) -> None:
    """Fill in the channels, regions, network and training settings that a segmentation job leaves out."""
    channels = choose_channels(draft, pool)
    outputs = choose_regions(draft, pool, nests_tumours=True)
    follow_picture_size(draft, pool)
    recipe = select_recipe(draft, pool)
    if recipe.network.is_probe:
        configure_probe(draft, pool, channels, outputs, memory_gib)
        choose_size_range(draft, pool)
        return
    if recipe.network.slices:
        geometry = choose_slices(draft, pool, outputs, memory_gib)
    else:
        if not recipe.network.fits_stages:
            draft.choose("model.network.name", recipe.network.name, "this network accepts the arguments set in the job")
        geometry = choose_geometry(draft, pool, channels, outputs, memory_gib)
    if recipe.lost:
        field = "model.network" if draft.has_chosen("model.network") else "model.network.name"
        draft.note_loss(
            field, f"the {'pretrained' if recipe.lost.weights else 'usual'} {recipe.lost.name}", recipe.cause
        )
    complete_batch_norms(draft)
    state_ceilings(draft, pool)
    choose_size_range(draft, pool)
    choose_mirror(draft, pool, geometry)
    choose_mirrored_prediction(draft)
    choose_fitted_windows(draft, pool)
    choose_augmentation(draft, geometry)
    choose_schedule(draft, pool, geometry)
    choose_postprocessing(draft, pool)
    choose_prediction_checks(draft)


def segmentation_conflicts(job: Settings) -> Iterator[tuple[str, str]]:
    """Yield the path of each invalid or contradictory field of a segmentation job, with cause and remedy."""
    network = job.model.network
    if network and network.row.task is not SEGMENTATION:
        yield "model.network.name", f"{network.name} is a classifier; name the column to predict in data.targets"
    elif network and DEFAULT_PROBE.fits(network.pretrained) and not network.row.fits(network.pretrained):
        fitting = " and ".join(sorted(network_names(lambda row: row.fits(network.pretrained))))
        yield "model.network.pretrained", f"{network.pretrained} fits only {fitting}, not {network.name}"
    if job.rounds and overlooked_heads(job.model, job.model.local):
        remedy = f"add {HEADS}.* and *.{TIED_HEAD}.*"
        yield "model.local", f"keeps the output layer, but those of deep supervision would leave the site; {remedy}"
    yield from probe.conflicts(job.model, job.training)
    yield from _dropped_metric(job)
    yield from smallest_size_conflicts(job)


def _dropped_metric(job: Settings) -> Iterator[tuple[str, str]]:
    """Yield a conflict if sites would not report `evaluation.metric`, because `evaluation.maxMetrics` is too low."""
    regions = list(job.data.regions or ())
    evaluation = job.evaluation
    metric = metric_name(evaluation.metric) if evaluation.metric else ""

    def is_reported(most: int) -> bool:
        return metric in metric_names(regions, most, with_surface_dice=evaluation.surface_tolerance is not None)

    enough_for_all = len(MEASURES) * (len(regions) + 1) + 1
    if is_reported(enough_for_all) and not is_reported(evaluation.most_metrics):
        allowed = needed_metrics(len(regions))
        cause = f"with {len(regions)} regions, {metric} is not among the {evaluation.most_metrics} metrics of a site"
        remedy = f"set evaluation.maxMetrics to {allowed}" if is_reported(allowed) else "choose a mean, such as dice"
        yield "evaluation.metric", f"{cause}; {remedy}"


def segmentation_cautions(plan: Plan, sites: Sequence[Statistics]) -> Iterator[Finding]:
    """Yield warnings about a segmentation plan.

    They concern a resolution that is too coarse for a label, labels that differ from those of `model.initial`,
    settings with which the noise of the sparse-vector filter would prevent learning, and a training that is too short
    for its data.
    """
    if too_coarse := ceiling_warning(plan, sites):
        yield too_coarse
    yield from growth_cautions(plan, sites)
    yield from small_clip_warning(plan)
    yield from untuned_warning(plan)
    yield from short_training_warning(plan, sites)


def inherit_regions(draft: Draft, model: EarlierModel, sites: Sequence[Statistics]) -> bool:
    """Copy the regions of `model.initial` to the job if the sites have their labels, with the settings tied to them.

    Return whether the job then segments the same regions as the earlier model.
    """
    earlier = model.plan
    regions = earlier.data.regions
    are_brats = [is_like_brats(site) for site in sites]
    if regions is None:
        fits = all(are_brats)
    else:
        fits = all(declares_labels(site, regions) for site in sites) if sites else not names_brats(draft)
    if draft.get("data.regions") is None and not (fits and add_new_labels(draft, regions, sites)):
        if not (fits or draft.only_evaluates):
            keep_common_outputs(draft, earlier, sites)
            return False
        inherit_field(draft, "data.regions", regions)
        if regions is None and not all(are_brats):
            draft.keep("data.regions", "data.labelValues")
        else:
            inherit_field(draft, "data.labelValues", earlier.data.label_values)
    names = draft.get("data.regions") or BRATS_REGIONS
    has_same_outputs = set(names) == set(regions or BRATS_REGIONS)
    keep_common_outputs(draft, earlier, sites)
    if has_same_outputs or draft.only_evaluates:
        inherit_field(draft, "training.activation", earlier.training.activation or "sigmoid")
    # As in `choose_postprocessing`: with noise or frozen tensors, a job that trains cannot vote.
    can_vote = not draft.has_noise and draft.get("model.trainable") is None
    # A private model has only the regions that its user has named, and needs no vote.
    stays_private = draft.is_private and earlier.training.differential_privacy is not None
    if has_same_outputs and (can_vote or stays_private or draft.only_evaluates):
        inherit_field(draft, "training.largestComponent", earlier.training.largest_component)
        inherit_field(draft, "training.componentShare", earlier.training.component_share)
    inherit_smallest_sizes(draft, model)
    return has_same_outputs
