"""The files with which a classifier's bundle predicts without Fedward."""

from __future__ import annotations

import json
from collections.abc import Mapping

from fedward_cli.folders.bundle_metadata import licence, lowest_version
from fedward_cli.folders.bundle_readme import classifier_readme
from fedward_cli.folders.bundle_sources import copied_sources, importable_from_outside
from fedward_imaging.datasets import colour_index, wanted_channels
from fedward_protocol import classifier
from fedward_protocol.plan import Plan
from fedward_protocol.plan.scaling import normalization_of, repaired_channels

_PROGRAM = "fedward_imaging.classification.classify"
_PACKAGES = ("nibabel", "numpy", "pillow", "safetensors", "timm", "torch")
_SCALING_FIELDS = {"method", "lower", "upper", "further_windows"}


def classifier_files(plan: Plan, thresholds: Mapping[str, float]) -> dict[str, str]:
    """Return `classify.py` with its modules, settings, requirements and licence, by path."""
    architecture = classifier.architecture_of(plan.model)
    by_target = classifier.thresholds_by_target(plan.data, thresholds)
    weights = classifier.weights_by_target(plan.data)
    counts = classifier.logit_counts(plan.data)
    channels = classifier.input_channels(plan.data, plan.training)
    row = plan.model.network_row
    settings = {
        "channels": plan.data.modalities,
        "colours": [colour_index(name) for name in wanted_channels(plan.data)],
        "scalings": [each.model_dump(include=_SCALING_FIELDS) for each in normalization_of(plan)],
        "windows": classifier.window_count(plan.training),
        "repaired_channels": repaired_channels(plan),
        "upright_slices": bool(plan.training.upright_slices),
        "axes": ["slice", "channel", "row", "column"],
        "patch": plan.training.patch,
        "slice_axis": architecture.slice_axis,
        "lesion": plan.data.lesion,
        "class_level": plan.data.class_level or "scan",
        "depth": architecture.depth,
        "multi_level": architecture.multi_level,
        "is_frozen": architecture.is_frozen,
        "features": classifier.slice_features(plan.data, plan.training, architecture),
        "mobilenet_channels": channels if classifier.trains_all_layers(plan.model) else None,
        "backbone": f"{row.module.rpartition('.')[2]}:{row.whole_backbone.class_name}" if row.whole_backbone else None,
        "targets": [
            {
                "name": target.name,
                "classes": target.classes,
                "logits": counts[number],
                "threshold": by_target.get(number),
                "weights": weights.get(number),
            }
            for number, target in enumerate(plan.data.targets or ())
        ],
    }
    sources = copied_sources([_PROGRAM, row.module])
    packages = sorted({*_PACKAGES, *row.packages, *(["scipy"] if plan.data.lesion else [])})
    return {
        **sources,
        "classify.py": importable_from_outside(sources["classify.py"], sources),
        "README.md": classifier_readme(plan),
        "configs/classifier.json": json.dumps(settings, indent=2) + "\n",
        "requirements.txt": "".join(f"{name}>={lowest_version(name)}\n" for name in packages),
        "LICENSE": licence(plan, has_metadata=False),
    }
