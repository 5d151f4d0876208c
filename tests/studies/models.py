"""Apply a delivered model with PyTorch and MONAI, as somebody without Fedward would, and score it."""

import importlib
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import nibabel
import numpy as np
import torch
from PIL import Image
from safetensors.torch import load_file
from tests.studies.hospitals import LABELS, write_array
from tests.studies.programs import networks


def _weights_in(model):
    """Return the tensors of a model's folder. A site's copy of a model with local layers has a file of its own."""
    own = model / "site-model.safetensors"
    return load_file(own if own.exists() else model / "model.safetensors")


def is_finite(model):
    return all(tensor.isfinite().all() for tensor in _weights_in(model).values())


def predict(study, model, patients):
    """Return a label map, or the probability of illness, for each patient. It is NaN where an output is not finite.

    Args:
        model: A folder with `model.safetensors`, and with `bundle` for a built-in task.
    """
    if not study.is_built_in:
        return _predict_with_own_network(study, model, patients)
    if study.classifies:
        return [each["probabilities"]["ill"] for each in diagnose(model, patients)]
    with _bundle_and_scans(model, patients) as (bundle, scans):
        return _segment(bundle, scans)


def diagnose(model, patients):
    """Return a built-in classifier's "predicted" class and its "probabilities" for each patient."""
    with _bundle_and_scans(model, patients) as (bundle, scans):
        classifier = importlib.import_module("bundle.classify").Classifier(bundle)
        return [classifier.predict(*files)["diagnosis"] for files in scans]


@contextmanager
def _bundle_and_scans(model, patients):
    """Yield a model's importable bundle, and for each patient the files of their channels."""
    with tempfile.TemporaryDirectory() as scratch, _importable(model / "bundle"):
        scans = []
        for patient in patients:
            channels = enumerate(patient.image)
            scans.append([write_array(Path(scratch, f"{patient.name}_{number}"), each) for number, each in channels])
        yield model / "bundle", scans


@torch.no_grad()
def _predict_with_own_network(study, model, patients):
    network = networks.classifier() if study.classifies else networks.segmenter()
    weights = {name.removeprefix("network."): each for name, each in _weights_in(model).items()}
    missing, unexpected = network.load_state_dict(weights, strict=False)
    assert not unexpected
    assert set(missing) <= {"features.bn.num_batches_tracked"}
    logits = network.eval()(networks.as_input(np.stack([patient.image for patient in patients])))
    if study.classifies:
        return list(logits.softmax(1)[:, 1].numpy())
    return list(torch.where(logits.isfinite().all(1), logits.argmax(1), torch.nan).numpy())


@contextmanager
def _importable(bundle):
    """Let a bundle's modules be imported, and forget them afterwards, because each bundle has its own."""
    folders = [str(bundle), str(bundle.parent)]
    sys.path[:0] = folders
    importlib.invalidate_caches()
    try:
        yield
    finally:
        for folder in folders:
            sys.path.remove(folder)
        own = {"bundle", *(file.stem for file in bundle.glob("*.py"))}
        for name in [name for name in sys.modules if name.partition(".")[0] in own]:
            del sys.modules[name]


def _segment(bundle, scans):
    from monai.bundle import ConfigParser  # slow to import

    config = ConfigParser()
    config.read_config(bundle / "configs/inference.json")
    config.update({"bundle_root": str(bundle), "cases": [list(map(str, files)) for files in scans]})
    config["output_dir"] = str(output := scans[0][0].parent / "predicted")
    are_finite = []
    network = config.get_parsed_content("network")
    network.register_forward_hook(lambda _, __, logits: are_finite.append(bool(logits.isfinite().all())))
    config.get_parsed_content("run")
    maps = []
    for files in scans:
        (file,) = (output / files[0].stem).iterdir()
        values = np.array(Image.open(file)).T if file.suffix == ".png" else nibabel.load(file).get_fdata().squeeze()
        maps.append(values if all(are_finite) else np.full(values.shape, np.nan))
    return maps


def dice(predicted, patient, label):
    """Return the Dice of a label; NaN if neither the prediction nor the ground truth has it."""
    value = LABELS.index(label) + 1
    found, drawn = predicted == value, patient.mask == value
    return 2 * (found & drawn).sum() / (found.sum() + drawn.sum()) if found.any() or drawn.any() else np.nan


def auc(probabilities, patients):
    ill = np.array([each for each, patient in zip(probabilities, patients, strict=True) if patient.is_ill])
    healthy = np.array([each for each, patient in zip(probabilities, patients, strict=True) if not patient.is_ill])
    return float(np.mean((np.sign(ill[:, None] - healthy) + 1) / 2))


def quality(study, predictions, patients):
    """Return a classifier's AUC, or the mean Dice of all labels in the ill patients."""
    if study.classifies:
        return auc(predictions, patients)
    scores = []
    for predicted, patient in zip(predictions, patients, strict=True):
        if patient.is_ill:
            scores += [dice(predicted, patient, label) for label in LABELS]
    return float(np.mean(scores))
