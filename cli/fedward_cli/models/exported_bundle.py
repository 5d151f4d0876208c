"""Write a new bundle for a stored model, for `fedward models export`. The original is not changed."""

from __future__ import annotations

import json
import shutil
import tempfile
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.bundles import WEIGHTS, missing_backbone_note
from fedward_cli.folders.grid_channel import record_grid_channel
from fedward_cli.folders.label_values import read_label_values
from fedward_cli.folders.permissions import close_to_others, create_private
from fedward_cli.folders.run import Folder
from fedward_cli.folders.trained_model import TrainedModel, open_model
from fedward_cli.tasks import commands_of
from fedward_imaging.segmentation.probe_weights import BACKBONE
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import Layout

_METADATA = "configs/metadata.json"
_TEXTS = ("LICENSE", "README.md")
_DERIVED_METADATA = ("network_data_format", "required_packages_version", "fedward")
"""The keys of a bundle's metadata that must agree with its configuration."""


def export_bundle(source: Path, out: Path) -> None:
    """Write this release's bundle of the model in a run's folder, a bundle or a site's copy into the new folder `out`.

    Raises:
        InputError: `out` exists, or the source is no complete model of a built-in task.
    """
    if out.exists():
        raise InputError(f"--out {out}: exists already; name a new path")
    model = open_model(source)
    if not model.has_label_names:
        raise InputError(f"{source}: a bundle of version 0.1 does not record its labels; give the folder of its run")
    try:
        Layout.read(model.weights)
    except RefusedError as refused:
        raise InputError(f"{model.weights}: is damaged ({refused.detail}); copy it again") from refused
    plan = _plan_of(model)
    commands = commands_of(plan)
    assert commands is not None, "open_model refuses the models of scripts and of other bundles"
    create_private(out.parent)
    with tempfile.TemporaryDirectory(dir=out.parent) as scratch:
        draft = Folder(Path(scratch))
        shutil.copyfile(model.weights, draft.model)
        commands.write_bundle(draft, plan, model.thresholds)
        if model.grid_channel:
            record_grid_channel(draft.bundle, model.grid_channel)
        if model.run:
            _keep_from(model.run.bundle, draft.bundle)
        elif model.weights.match(WEIGHTS):
            _keep_from(model.weights.parent.parent, draft.bundle)
        close_to_others(draft.bundle)
        draft.bundle.rename(out)


def _plan_of(model: TrainedModel) -> Plan:
    """Return the model's plan with its run's label values. It has no local layers, because the weights include them."""
    plan = model.plan
    values = plan.data.label_values
    if not values and model.run:
        values = read_label_values(model.run.out)
    data = plan.data.model_copy(update={"label_values": values})
    return plan.model_copy(update={"data": data, "model": plan.model.model_copy(update={"local": ()})})


def _keep_from(stored: Path, bundle: Path) -> None:
    """Copy what a stored bundle's owner may have written, and the pretrained weights that this machine may lack."""
    pretrained = [path for path in stored.glob("models/*.safetensors") if path != stored / WEIGHTS]
    for path in [*pretrained, *(stored / name for name in _TEXTS)]:
        if path.is_file():
            shutil.copyfile(path, bundle / path.relative_to(stored))
    if (stored / WEIGHTS).with_name(BACKBONE).is_file():
        missing_backbone_note(bundle).unlink(missing_ok=True)
    if (stored / "NOTICE").is_file():
        _merge_notice(stored / "NOTICE", bundle / "NOTICE")
    if (stored / _METADATA).is_file() and (bundle / _METADATA).is_file():
        _merge_metadata(stored, bundle)


def _merge_notice(stored: Path, new: Path) -> None:
    """Keep the terms of both bundles, because either may have pretrained weights that the other lacks."""
    kept = stored.read_bytes().splitlines()
    lines = new.read_bytes().splitlines() if new.is_file() else []
    added = [line for line in lines if line not in kept]
    new.write_bytes(b"\n".join([*kept, *added]) + b"\n")


def _merge_metadata(stored: Path, bundle: Path) -> None:
    try:
        kept = dict(json.loads((stored / _METADATA).read_bytes()))
    except (ValueError, TypeError) as error:
        raise InputError(f"{stored / _METADATA}: is damaged ({error}); correct or delete it") from error
    new = json.loads((bundle / _METADATA).read_bytes())
    merged = new | kept | {key: new[key] for key in _DERIVED_METADATA}
    (bundle / _METADATA).write_text(json.dumps(merged, indent=2) + "\n", encoding="utf-8")
