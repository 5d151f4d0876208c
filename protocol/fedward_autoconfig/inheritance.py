"""Give a job the network and preprocessing of the model that it starts from, so that the weights fit.

The command line and the hub both apply `inherit` first. The automatic rules treat what it adds as set by the user.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from fedward_autoconfig.classification.targets import show_target
from fedward_autoconfig.initial_weights import keeps_all_channels, name_channels
from fedward_autoconfig.inputs.channels import are_shared, has_some_channels
from fedward_autoconfig.segmentation.sides import mirrored_axes, prediction_axes
from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES, Capabilities
from fedward_autoconfig.spec.draft import Choice, ConfigurationError, Draft
from fedward_autoconfig.spec.earlier import REASON, EarlierModel, as_json, inherit_field, names_brats, outputs
from fedward_autoconfig.tasks import rules_of
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Network, Normalization, Plan, Target
from fedward_protocol.plan.effects import fields_where
from fedward_protocol.plan.scaling import normalization_of
from fedward_protocol.scores.brats import NAMES as BRATS_REGIONS
from fedward_protocol.tasks import BuiltInTask, task_of_job

_ARGUMENTS_OF_AXES = ("spatial_dims", "slice_axis", "mirror_axis")
_COMPARED_IN_PARTS = (
    "model.network.args",
    "data.regions",
    "data.targets",
    "data.positiveShares",
    "data.smallestSizes",
    "training.mirror",
    "training.normalization",
)
"""The fields of which only some entries affect a model's predictions."""
_ARGUMENTS_OF_TRAINING = ("trained_blocks",)
"""The arguments of a network that affect only its training, and not its predictions."""


@dataclass(frozen=True, slots=True)
class Inheritance:
    """A job's spec after its missing settings were copied from the job that trained `model.initial`.

    Attributes:
        spec: the spec as camelCase JSON.
        choices: the settings that were copied.
        kept: the fields to which automatic configuration may add nothing, because the earlier job had no more there.
        scaling: the normalisation of each of the earlier model's channels, which they keep if the job adds others.
    """

    spec: dict[str, Any]
    choices: tuple[Choice, ...] = ()
    kept: frozenset[str] = frozenset()
    scaling: Mapping[str, Any] | None = None


def inherit(
    given: Mapping[str, Any],
    earlier: EarlierModel | None,
    sites: Iterable[Statistics] = (),
    capabilities: Capabilities = ALL_CAPABILITIES,
) -> Inheritance:
    """Fill the fields that a job of a built-in task leaves out with those of `model.initial`.

    A job that trains may bring the weights to other data. It takes no channels, regions or axes that a site lacks.

    Args:
        given: the job's spec as camelCase JSON, with only what the user set. All of it is kept.
        earlier: the model of `model.initial`; None if nothing is known about it.
        sites: the statistics of the job's dataset, as far as they are known.
        capabilities: what the job's sites can do.

    Raises:
        ConfigurationError: the job would misread the outputs of a classifier.
    """
    draft = Draft(given, "quick", capabilities=capabilities)
    task = earlier.plan.model.built_in_task if earlier else None
    if earlier is None or task is None or not _may_have(draft, task):
        return Inheritance(draft.spec)
    plan = earlier.plan
    known = [draft.usable(site) for site in sites]
    has_same_axes = _has_axes_of(draft, plan, known)
    scaling = as_json(_scaling_by_channel(plan, draft.get("training.initialChannels")))
    _inherit_channels(draft, plan, known, scaling)
    inherit_targets(draft, plan)
    has_same_regions = rules_of(task).inherit(draft, earlier, known)
    _inherit_task(draft, task)
    _inherit_network(draft, plan, has_same_axes=has_same_axes, has_same_regions=has_same_regions)
    if has_same_axes:
        _inherit_geometry(draft, plan)
    if draft.only_evaluates:
        inherit_field(draft, "training.amp", None if plan.training.amp else False)
        inherit_field(draft, "training.uprightSlices", plan.training.upright_slices)
        _inherit_checks(draft, earlier)
    elif task.has_targets and has_same_axes and len(plan.training.patch) == 2:
        # Left out, the field would be true, and the weights would see some slices rotated.
        inherit_field(draft, "training.uprightSlices", bool(plan.training.upright_slices))
    inherit_field(draft, "training.fitWindows", plan.training.fit_windows)
    inherit_field(draft, "training.robustScaling", plan.training.robust_scaling)
    if has_same_axes:
        inherit_field(draft, "training.mirrorPrediction", plan.training.mirror_prediction)
    if draft.only_evaluates and draft.get("training.mirrorPrediction"):  # a job that trains flips its own axes
        inherit_field(draft, "training.mirror", mirrored_axes(plan))
    return Inheritance(draft.spec, tuple(draft.choices), frozenset(draft.kept), scaling)


def _inherit_checks(draft: Draft, earlier: EarlierModel) -> None:
    """Copy the settings with which an evaluation compares scans with those that trained the model."""
    training = earlier.plan.training
    inherit_field(draft, "training.predictionChecks", training.prediction_checks)
    inherit_field(draft, "training.coarseProfile", training.coarse_profile)
    inherit_field(draft, "training.imageSizeRange", training.image_size_range or earlier.image_size_range)


def inherit_targets(draft: Draft, plan: Plan) -> None:
    """Copy an earlier plan's targets to a job that has none, and their classes to targets that list no classes.

    A job that trains may have other targets or classes, which are then matched by name, or may give the earlier ones
    new names in `training.initialTargets`.
    The label of the lesion is copied too, because it decides which files of a dataset are read. A job with the same
    targets also gets `data.classLevel`.

    Raises:
        ConfigurationError: a job that only evaluates has other targets or classes.
    """
    earlier = plan.data.targets
    task = task_of_job(plan.model.task, has_targets=True)
    if not earlier or not _may_have(draft, task):
        return
    if (renamed := draft.get("training.initialTargets")) and not draft.only_evaluates:
        earlier = tuple(map(Target.model_validate, renamed))
    named = draft.get("data.targets") or [{"name": target.name} for target in earlier]
    known = {class_name(target.name): target.classes for target in earlier}
    targets = []
    for target in named:
        classes = known.get(class_name(target["name"]))
        targets.append(target | {"classes": list(classes)} if classes and not target.get("classes") else target)
    has_other_outputs = outputs(map(Target.model_validate, targets)) != outputs(earlier)
    if draft.only_evaluates and has_other_outputs:
        raise ConfigurationError(
            f"model.initial predicts {'; '.join(map(show_target, earlier))}, so this job would misread its outputs; "
            "name its targets in this order, and leave out their classes"
        )
    if targets != draft.get("data.targets"):
        draft.overwrite("data.targets", targets, REASON)
    inherit_field(draft, "data.lesion", plan.data.lesion)
    if not has_other_outputs and plan.data.classifies_patients:
        inherit_field(draft, "data.classLevel", plan.data.class_level)
    _inherit_task(draft, task)


def inherited_fields(choices: Iterable[Choice]) -> tuple[str, ...]:
    """Return the paths of the fields whose values were copied from `model.initial`."""
    return tuple(choice.field for choice in choices if choice.reason.startswith(REASON))


def contradictions(plan: Plan, earlier: EarlierModel) -> list[Finding]:
    """Return a warning for each setting in which `plan` differs from the job that trained `model.initial`.

    Only settings that affect the model's predictions are compared, such as network, preprocessing and thresholds.
    """
    task = plan.model.built_in_task
    if task is None or task is not earlier.plan.model.built_in_task:
        return []
    only_evaluates = plan.rounds.count == 0
    effect = "the scores are not those of that model" if only_evaluates else "the weights must first adapt"
    own, theirs = _preparation(plan), _preparation(earlier.plan)
    if not only_evaluates:  # the sites vote again
        del own["training.largestComponent"], theirs["training.largestComponent"]
        own.pop("training.componentShare", None)
    if own["model.network.name"] == theirs["model.network.name"]:
        own |= _arguments(plan, earlier.plan)
        theirs |= _arguments(earlier.plan, plan)
    if not only_evaluates:  # the weights are the same without these
        del own["training.fitWindows"], own["training.robustScaling"], own["training.mirrorPrediction"]
        del own["data.decisionWeights"], own["data.classLevel"]
        own.pop("training.mirror", None)
        own.pop("model.network.args.mirror_axis", None)
    if len(plan.training.patch) != len(earlier.plan.training.patch):  # one of the two has no single slices
        del own["training.uprightSlices"]
    if plan.training.initial_outputs:  # the task has its own words for a change of regions
        own.pop("data.regions", None)
    if keeps_all_channels(plan):
        del own["data.modalities"]
    warnings = [
        doubt(f"{field} is {_shown(value)}, but model.initial has {_shown(theirs[field])}, so {effect}")
        for field, value in own.items()
        if field in theirs and value != theirs[field]
    ]
    if only_evaluates and plan.training.channel_dropout and not earlier.plan.training.channel_dropout:
        warnings.append(
            doubt("model.initial was trained without training.channelDropout, so it needs all of its channels")
        )
    warnings += rules_of(task).contradictions(plan, earlier)
    if earlier.plan.model.local and not earlier.has_local_layers:
        local = ", ".join(earlier.plan.model.local)
        warnings.append(
            doubt(f"model.initial lacks the trained values of {local}, which stayed at its sites, so {effect}")
        )
    return warnings


def _may_have(draft: Draft, task: BuiltInTask) -> bool:
    """Return whether a job has the built-in `task`, or has no setting yet that decides its task."""
    if draft.get("model.script") is not None or draft.get("model.bundle") is not None:
        return False
    is_open = not any(draft.get(field) for field in ("model.task", "data.targets", "data.regions"))
    return is_open or _task_of(draft) is task


def _task_of(draft: Draft) -> BuiltInTask:
    return task_of_job(draft.get("model.task"), has_targets=bool(draft.get("data.targets")))


def _inherit_task(draft: Draft, task: BuiltInTask) -> None:
    """Set `model.task` to `task`, unless the job's settings already imply that task."""
    if _task_of(draft) is not task:
        inherit_field(draft, "model.task", task.name)


def _has_axes_of(draft: Draft, earlier: Plan, sites: Sequence[Statistics]) -> bool:
    """Return whether the job's data have as many dimensions, 2 or 3, as the earlier plan's; True if that is unknown."""
    sizes = [draft.get("training.patch"), draft.get("training.spacing"), *(site.spacing for site in sites)]
    return all(len(size) == len(earlier.training.patch) for size in sizes if size)


def _inherit_channels(draft: Draft, earlier: Plan, sites: Sequence[Statistics], scaling: Mapping[str, Any]) -> None:
    modalities = draft.get("training.initialChannels") or earlier.data.modalities
    fits = are_shared(modalities, sites) if sites else not names_brats(draft)
    task = earlier.model.built_in_task
    if sites and task and task.has_regions and all(has_some_channels(site, modalities) for site in sites):
        fits = bool(earlier.training.channel_dropout) or any(are_shared(modalities, [site]) for site in sites)
    if fits or draft.only_evaluates:
        inherit_field(draft, "data.modalities", modalities)
        inherit_field(draft, "training.channelDropout", earlier.training.channel_dropout or None)
    name_channels(draft, earlier, sites)
    channels = [channel_name(name) for name in draft.get("data.modalities") or ()]
    if channels and set(channels) <= scaling.keys():
        inherit_field(draft, "training.normalization", [scaling[name] for name in channels])


def _inherit_network(draft: Draft, earlier: Plan, *, has_same_axes: bool, has_same_regions: bool) -> None:
    network = earlier.model.network or Network()
    if draft.get("model.network.name") not in (None, network.name):
        return
    left_out = set() if has_same_axes else set(_ARGUMENTS_OF_AXES)
    # Left out, these follow from the job's own channels and regions.
    left_out |= set() if draft.only_evaluates else {"in_channels", "out_channels"}
    args = {name: value for name, value in network.args.items() if name not in left_out}
    if not _may_mirror(draft, args.get("mirror_axis"), has_same_regions=has_same_regions):
        args.pop("mirror_axis", None)
    given = draft.get("model.network") or {}
    whole = as_json(network) | given | {"args": args | given.get("args", {})}
    if whole != given:
        draft.overwrite("model.network", whole, REASON)
    if has_same_axes:
        draft.keep("model.network")
    if draft.get("model.network.args.mirror_axis") is not None:  # prediction may mirror only what training does
        inherit_field(draft, "training.mirror", mirrored_axes(earlier))
    if draft.get("model.network.args.linear"):  # the encoder of such a network is frozen
        inherit_field(draft, "model.trainable", earlier.model.trainable)


def _may_mirror(draft: Draft, axis: object, *, has_same_regions: bool) -> bool:
    """Return whether a job may keep the earlier model's test-time mirroring along `axis`.

    A job that trains must mirror that axis in training too. If it sets no `training.mirror`, it needs the same regions
    as the earlier model, because new ones may belong to one side of the body.
    """
    if draft.only_evaluates:
        return True
    mirror = draft.get("training.mirror")
    return has_same_regions if mirror is None else axis in mirror


def _inherit_geometry(draft: Draft, earlier: Plan) -> None:
    inherit_field(draft, "training.patch", earlier.training.patch)
    # Each of the two replaces the other, and a model without either takes scans as they are.
    if draft.get("training.pictureSize") is not None:
        inherit_field(draft, "training.resize", earlier.training.resize or None)
    elif draft.get("training.spacing") is None and not draft.get("training.resize"):
        inherit_field(draft, "training.spacing", earlier.training.spacing)
        inherit_field(draft, "training.resize", earlier.training.resize)
        draft.keep("training.spacing", "training.resize")
    if draft.get("training.resize"):
        inherit_field(draft, "training.pictureSize", earlier.training.picture_size)


def _preparation(plan: Plan) -> dict[str, Any]:
    """Return the plan's settings that affect a model's predictions, such as spacing and normalisation, by field.

    Defaults and spellings are made uniform, so that the results for two plans can be compared.
    """
    training = plan.training
    fields = fields_where(lambda effect: effect.prediction)
    settings = {field: plan.value_of(field) for field in fields if field not in _COMPARED_IN_PARTS}
    settings |= {
        "model.network.name": (plan.model.network or Network()).name,
        "data.modalities": [channel_name(name) for name in plan.data.modalities],
        "data.decisionWeights": plan.data.decision_weights or None,
        "data.classLevel": plan.data.class_level or "scan",
        "training.resize": bool(training.resize),
        "training.fitWindows": bool(training.fit_windows),
        "training.robustScaling": bool(training.robust_scaling),
        "training.uprightSlices": bool(training.upright_slices),
        "training.mirrorPrediction": bool(prediction_axes(plan)),
        "training.activation": training.activation or "sigmoid",
        "training.largestComponent": training.largest_component or None,
    }
    if not training.largest_component:
        del settings["training.componentShare"]
    if axes := prediction_axes(plan):
        settings["training.mirror"] = axes
    if (task := plan.model.built_in_task) and task.has_regions:
        settings["data.regions"] = sorted(plan.data.regions or BRATS_REGIONS)
    for name, scaling in _scaling_by_channel(plan).items():
        described = as_json(scaling) if scaling.method == "window" else scaling.method
        settings[f"training.normalization of {name}"] = described
    return settings


def _arguments(plan: Plan, other: Plan) -> dict[str, Any]:
    """Return the network arguments of `plan` by field path, with None for those that only `other` sets.

    The numbers of channels, and arguments that affect only training, are left out.
    """
    own, theirs = ((each.model.network or Network()).args for each in (plan, other))
    names = sorted((own.keys() | theirs.keys()) - {*_ARGUMENTS_OF_TRAINING, "in_channels", "out_channels"})
    return {f"model.network.args.{name}": own.get(name) for name in names}


def _scaling_by_channel(plan: Plan, renamed: Sequence[str] | None = None) -> dict[str, Normalization]:
    return dict(zip(map(channel_name, renamed or plan.data.modalities), normalization_of(plan), strict=False))


def _shown(value: Any) -> str:
    return "none" if value is None else value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
