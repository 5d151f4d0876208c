"""The parts of the CLI that are specific to segmentation, such as describing a job and writing its bundle."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from fedward_cli.records import Segmentation
from fedward_cli.tasks.row import TaskCommands, Thresholds
from fedward_protocol import probe
from fedward_protocol.plan import Plan
from fedward_protocol.scores.brats import is_brats, spelt_out
from fedward_protocol.scores.sized_regions import regions_with_smallest_size

if TYPE_CHECKING:
    from fedward_cli.folders.run import Folder


def _settings(plan: Plan) -> str:
    step = "a linear head, one step in a round" if plan.model.is_probe else f"batch {plan.training.batch_size}"
    return f"patch {' × '.join(map(str, plan.training.patch))}, {step}"


def _outlines(plan: Plan) -> str:
    return f"Ground-truth labels: {', '.join(plan.data.regions or ['tumour'])}"


def _purpose(plan: Plan) -> str:
    return f"segments (outlines) these structures in scans: {', '.join(spelt_out(plan.data.region_names))}"


def _note_label_values(out: Path, plan: Plan, folders: Iterable[Path]) -> None:
    from fedward_cli.folders.label_values import write_label_values

    write_label_values(out, plan.data, folders)


def _describe(plan: Plan, smallest_sizes: Thresholds) -> Segmentation:
    from fedward_imaging.datasets.regions import region_names

    return Segmentation(
        regions=region_names(plan.data),
        is_brats=is_brats(region_names(plan.data)),
        dimensions=2 if len(plan.training.patch) == 2 else 3,
        surface_tolerance=plan.evaluation.surface_tolerance or 1.0,
        smallest_sizes={
            name: smallest_sizes[name] for name in regions_with_smallest_size(plan) if name in smallest_sizes
        },
        given_sizes=tuple(plan.data.smallest_sizes or ()),
        resized_shape=plan.training.resized_shape,
    )


def _write_bundle(folder: Folder, plan: Plan, smallest_sizes: Thresholds) -> None:
    from fedward_cli.folders.bundles import write_monai_bundle

    write_monai_bundle(folder, plan, smallest_sizes)


def _unused_fields(plan: Plan) -> set[str]:
    training = plan.training
    shows_whole_pictures = training.resize and (training.picture_size or training.patch) == training.patch
    return probe.unused_fields(plan.model) | ({"training.foregroundFraction"} if shows_whole_pictures else set())


COMMANDS = TaskCommands(
    settings=_settings,
    labels=_outlines,
    purpose=_purpose,
    describe=_describe,
    write_bundle=_write_bundle,
    prediction="a label map",
    prediction_folder="labels",
    note_data=_note_label_values,
    unused_fields=_unused_fields,
    has_examples=True,
)
