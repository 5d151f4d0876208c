"""The parts of the CLI's commands that are specific to classification, such as describing and bundling the model."""

from __future__ import annotations

from typing import TYPE_CHECKING

from fedward_autoconfig.classification.targets import show_target
from fedward_cli.records import Classification, ClassifiedTarget
from fedward_cli.tasks.row import TaskCommands, Thresholds
from fedward_protocol import classifier
from fedward_protocol.plan import Plan

if TYPE_CHECKING:
    from fedward_cli.folders.run import Folder

_FOR_WHOLE_VOLUMES = (
    "a finding must fill much of a volume, so mark a small one with --lesion, or classify by the sizes of structures "
    "with examples/classification/measurements.py, which `fedward examples` writes"
)


def _settings(plan: Plan) -> str:
    blocks = classifier.architecture_of(plan.model).trained_blocks
    method = f"last {blocks} blocks fine-tuned" if blocks else "frozen, with a linear head"
    if classifier.trains_all_layers(plan.model):
        method = "all layers fine-tuned"
    if plan.data.lesion:
        method += f", around the label {plan.data.lesion}"
    return f"{method}; {'; '.join(map(show_target, plan.data.targets or ()))}"


def _classes(plan: Plan) -> str:
    return f"Classes: {'; '.join(show_target(target) for target in plan.data.targets or ())}"


def _purpose(plan: Plan) -> str:
    source = f"what a scan's mask marks as {plan.data.lesion}" if plan.data.lesion else "a scan"
    if plan.data.classifies_patients:
        source += ", averaged over each patient's scans"
    return f"predicts {', '.join(target.name for target in plan.data.targets or ())} from {source}"


def _cautions(plan: Plan) -> list[str]:
    if not classifier.has_exact_head(plan):
        return []
    return [
        "This classifier's updates show the mean image features of each class. In a small study, someone who has "
        "patients' images can also work out who was in the training set, and their class. Secure aggregation and "
        "minCases do not prevent this; only training.differentialPrivacy limits the risk."
    ]


def _describe(plan: Plan, thresholds: Thresholds) -> Classification:
    targets = plan.data.targets or ()
    classes = classifier.classes_of(plan.data)
    scored = classifier.scored_classes(targets)
    by_target = classifier.thresholds_by_target(plan.data, thresholds)
    weights = classifier.weights_by_target(plan.data)
    prefixes = [f"{target.name}: " if len(targets) > 1 else "" for target in targets]
    return Classification(
        targets=tuple(
            ClassifiedTarget(
                name=target.name,
                classes=classes[number],
                threshold=by_target.get(number),
                is_threshold_given=target.threshold is not None,
                weights=weights.get(number),
                is_threshold_share=classifier.threshold_from_share(plan.data, target) is not None,
            )
            for number, target in enumerate(targets)
        ),
        dimensions=3 if classifier.has_volumes(plan.training) else 2,
        labels={each.key: prefixes[each.target] + classes[each.target][each.position] for each in scored},
        lesion=plan.data.lesion,
        classifies_patients=plan.data.classifies_patients,
    )


def _write_bundle(folder: Folder, plan: Plan, thresholds: Thresholds) -> None:
    from fedward_cli.folders.bundles import write_classifier_bundle

    write_classifier_bundle(folder, plan, thresholds)


COMMANDS = TaskCommands(
    settings=_settings,
    labels=_classes,
    purpose=_purpose,
    describe=_describe,
    write_bundle=_write_bundle,
    prediction="a row of predictions.csv",
    cautions=_cautions,
    if_untrained=lambda plan: (
        _FOR_WHOLE_VOLUMES if classifier.has_volumes(plan.training) and not plan.data.lesion else ""
    ),
    unused_fields=lambda plan: classifier.unused_fields(plan.model, plan.training),
    has_examples=True,
)
