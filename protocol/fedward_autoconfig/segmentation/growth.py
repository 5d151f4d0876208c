"""Let a job that starts from an earlier model also learn the labels that the sites have annotated since then."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fedward_autoconfig.segmentation.regions import Regions, brats_regions, declares_labels, name_regions
from fedward_autoconfig.spec.draft import Draft, show_names
from fedward_autoconfig.spec.earlier import inherit_field
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import LabelStatistics, Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.initial_names import match_names
from fedward_protocol.plan import Plan


def add_new_labels(draft: Draft, earlier: Regions | None, sites: Sequence[Statistics]) -> bool:
    """Set `data.regions` to the earlier model's regions, plus one for each new label that all sites declare.

    Return whether a region was added. If none is, the draft stays unchanged.
    """
    earlier = earlier or brats_regions(sites)
    if draft.only_evaluates or not all(declares_labels(site, earlier) for site in sites):
        return False
    further = _labels_outside(earlier, sites)
    new = [label for label in further if all(declares_labels(site, {"": [label.name]}) for site in sites)]
    if not new:
        return False
    added = {name: [label.name] for name, label in zip(name_regions(new, beside=earlier), new, strict=True)}
    reason = f"the regions of model.initial plus {show_names(added)}, which the sites have also annotated"
    draft.choose("data.regions", {**earlier, **added}, reason)
    return True


def keep_common_outputs(draft: Draft, earlier: Plan, sites: Sequence[Statistics] = ()) -> None:
    """Set `training.initialOutputs`, so that the regions shared with the earlier model keep their weights.

    The field is also set if nothing changes, because it shows that the order of the outputs is known.
    """
    # Without regions so far, the job gets one for each label of the sites.
    regions = draft.get("data.regions") or _labels_outside({}, sites)
    has_same_activation = draft.get("training.activation") in (None, earlier.training.activation or "sigmoid")
    if len(regions) == len(earlier.data.region_names) == 1 and has_same_activation:
        return  # a single region cannot be confused, so it keeps its weights under any name
    inherit_field(draft, "training.initialOutputs", earlier.output_names)


def only_refines(draft: Draft) -> bool:
    """Return whether a job starts from `model.initial`, and is not known to add a region to it.

    A new region needs features that the model lacks, which the small steps of fine-tuning are slow to form.
    """
    earlier = draft.get("training.initialOutputs")
    adds_region = earlier and None in match_names(list(draft.get("data.regions") or ()), earlier, label_name)
    return draft.get("model.initial") is not None and not adds_region


def trains_new_unet(draft: Draft) -> bool:
    """Return whether a job at full effort and without noise trains a new DynUNet, or adds a region to one."""
    # In `bench recipes`, Muon loses in rounds of a few steps, which a quick job has at many sites.
    if draft.is_quick or draft.has_noise:
        return False
    return draft.network.fits_stages and not only_refines(draft)


def growth_cautions(plan: Plan, sites: Sequence[Statistics]) -> Iterator[Finding]:
    """Yield warnings about the labels of a job that trains on from `model.initial`.

    They name the regions that the job adds, the labels in the data that it does not learn, and the regions that the
    model may forget because no site has annotated them.
    """
    regions = plan.data.regions or brats_regions(sites)
    if not (plan.model.initial and plan.rounds.count and sites):
        return
    positions = match_names(list(regions), plan.training.initial_outputs or list(regions), label_name)
    if added := [name for name, position in zip(regions, positions, strict=True) if position is None]:
        statement = f"this job also learns {show_names(added)}, unlike model.initial"
        yield doubt(statement, "to choose otherwise, set data.regions")
    if left_out := _labels_outside(regions, sites):
        yield doubt(
            f"the data have labels that this job does not learn: {show_names(label.name for label in left_out)}",
            'to learn one, add it to data.regions; a site that has not annotated it must list it as "undrawn" in '
            "dataset.json",
        )
    undrawn = set.intersection(*({label_name(each.name) for each in site.labels if not each.drawn} for site in sites))
    if unseen := [name for name, labels in regions.items() if undrawn.intersection(map(label_name, labels))]:
        yield doubt(
            f"no site has annotated {show_names(unseen)}, so the model may forget it without any score showing this"
        )


def _labels_outside(regions: Regions, sites: Sequence[Statistics]) -> list[LabelStatistics]:
    """Return the labels that some site has annotated and that belong to none of `regions`.

    Each label's statistics are those of the largest site that has it.
    """
    used = {label_name(name) for names in regions.values() for name in names} | {"ignore"}
    found: dict[str, LabelStatistics] = {}
    for site in sorted(sites, key=lambda site: (-site.cases, [label.name for label in site.labels])):
        for label in site.labels:
            if label.drawn and label.cases != 0 and label_name(label.name) not in used:
                found.setdefault(label_name(label.name), label)
    return list(found.values())
