"""Name the outputs, channels and classes of `model.initial` in a job, so that its weights load by name.

A job is refused if their order is unknown. The warnings say what a job cannot keep of these weights.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence

from fedward_autoconfig.inputs.channels import RGB
from fedward_autoconfig.spec.draft import Draft, show_names
from fedward_autoconfig.spec.earlier import EarlierModel, inherit_field, outputs
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.initial_names import BACKGROUND, has_unnamed_classes, has_unnamed_regions, match_names
from fedward_protocol.plan import Plan, Target


def name_channels(draft: Draft, earlier: Plan, sites: Sequence[Statistics]) -> None:
    """Set `training.initialChannels` if the job has some of the earlier model's channels, but not in their places."""
    if earlier.model.network_row.has_fixed_channels:
        return
    known = [channel_name(name) for name in earlier.data.modalities]
    channels = [channel_name(name) for name in draft.get("data.modalities") or ()]
    if channels == known:
        return
    if not channels:  # the rules choose them later, from those of the sites
        channels = [channel_name(channel.name) for site in sites for channel in site.channels]
    if set(channels) & set(known):
        inherit_field(draft, "training.initialChannels", earlier.data.modalities)


def name_targets(draft: Draft, earlier: Plan) -> None:
    """Set `training.initialTargets` if the job has other targets or classes than the earlier model."""
    known = earlier.data.targets or ()
    targets = [Target.model_validate(target) for target in draft.get("data.targets") or ()]
    if outputs(targets) != outputs(known):
        named = [Target(name=target.name, classes=target.classes) for target in known]
        inherit_field(draft, "training.initialTargets", named)


def keeps_all_channels(plan: Plan) -> bool:
    """Return whether a job loads the channels of `model.initial` by name, and reads each of them."""
    earlier = plan.training.initial_channels
    return earlier is not None and None not in match_names(earlier, plan.data.modalities, channel_name)


def initial_region_conflicts(plan: Plan, earlier: EarlierModel | None) -> Iterator[str]:
    """Yield a refusal if a segmentation could mix up the outputs of `model.initial`."""
    is_known = earlier is not None and earlier.plan.model.is_built_in
    if has_unnamed_regions(plan) and not is_known:
        yield (
            f"the order of its outputs is unknown, and need not be this job's {_as_list(plan.output_names)}; "
            f"name them in their order in training.initialOutputs{_by_label_value(plan)}"
        )


def initial_class_conflicts(plan: Plan, earlier: EarlierModel | None) -> Iterator[str]:
    """Yield a refusal if a classifier could mix up the classes of `model.initial`, or would keep nothing of it."""
    if forgotten := _forgotten_sites(plan, earlier):
        yield forgotten
    elif has_unnamed_classes(plan) and earlier is None:
        targets = ", ".join(
            f"{{name: {json.dumps(target.name)}, classes: {json.dumps(target.classes)}}}"
            for target in plan.data.targets or ()
        )
        yield (
            "the order of its classes is unknown; "
            f"list them in training.initialTargets, such as [{targets}] if they are in this job's order"
        )


def unknown_channels(plan: Plan) -> Iterator[str]:
    """Yield a refusal if the rules have chosen an order of several channels for weights of unknown origin."""
    channels = plan.data.modalities
    has_order = len(channels) > 1 and [channel_name(name) for name in channels] != RGB
    if has_order and plan.training.initial_channels is None:
        yield (
            f"the order of its channels is unknown, and need not be the data's {_as_list(channels)}; "
            "list them in their order in data.modalities"
        )


def _by_label_value(plan: Plan) -> str:
    """Return an example of `training.initialOutputs` in the order that most other software uses, if that is known."""
    if not plan.data.label_values or BACKGROUND not in plan.output_names:
        return ""
    regions = [label.region for label in sorted(plan.data.label_values, key=lambda label: label.value)]
    return f", such as {_as_list([BACKGROUND, *regions])} if they follow the label values"


def lost_regions(plan: Plan) -> Iterator[Finding]:
    """Yield a warning if a job drops regions of `model.initial`, which may only have got other names."""
    earlier = plan.training.initial_outputs or ()
    lost = _unmatched(earlier, (BACKGROUND, *plan.data.region_names), label_name)
    if not lost:
        return
    statement = f"model.initial also segments {show_names(lost)}, which this job drops"
    new = _unmatched(plan.data.region_names, earlier, label_name)
    if not new:
        yield doubt(statement)
        return
    renamed = [new[0] if name == lost[0] else name for name in earlier]
    yield doubt(
        f"{statement}, and has no weights for {show_names(new)}",
        f"if {lost[0]} was renamed to {new[0]}, set training.initialOutputs to {_as_list(renamed)}",
    )


def lost_classes(plan: Plan) -> Iterator[Finding]:
    """Yield a warning for each target of `model.initial` that the job drops, or of which it drops classes."""
    earlier = plan.training.initial_targets or ()
    targets = plan.data.targets or ()
    positions = match_names([target.name for target in earlier], [target.name for target in targets], class_name)
    for target, position in zip(earlier, positions, strict=True):
        kept = () if position is None else targets[position].classes or ()
        if lost := _unmatched(target.classes or (), kept, class_name):
            yield doubt(
                f"model.initial also predicts {show_names(lost)} as {target.name}, which this job drops",
                "if only a name has changed, list its targets and classes with the new names in "
                "training.initialTargets",
            )


def _forgotten_sites(plan: Plan, earlier: EarlierModel | None) -> str | None:
    """Return a refusal if a linear head is fitted without sites that have trained `model.initial`, or may have.

    The fit is convex, so its result depends only on this job's patients.
    """
    if not (has_exact_head(plan) and plan.rounds.count):
        return None
    lineage = earlier.plan.lineage if earlier else ()
    absent = [site for site in lineage[0].sites if site not in plan.training_sites] if lineage else []
    if earlier:
        absent = [site for site in absent if site not in earlier.absent_sites]
    if earlier and earlier.forgotten_sites is not None:
        absent = list(earlier.forgotten_sites)
    if lineage and not absent:
        return None
    statement = "a linear head is fitted anew to this job's sites, so it would keep nothing"
    if not absent:
        return f"{statement} of these weights; remove model.initial, and let all sites' data train"
    whose = show_names(absent)
    if set(absent) <= set(plan.training_sites):
        whose += " (from another folder with other data)"
    return (
        f"{statement} of what these weights have learnt at {whose}; "
        "let the earlier sites' data train in this job too, or remove model.initial"
    )


def _unmatched(names: Sequence[str], others: Sequence[str], spelling: Callable[[str], str]) -> list[str]:
    positions = match_names(names, others, spelling)
    return [name for name, position in zip(names, positions, strict=True) if position is None]


def _as_list(names: Sequence[str]) -> str:
    return f"[{', '.join(names)}]"
