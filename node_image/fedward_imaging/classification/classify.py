"""Apply the classifier in this folder without Fedward: python classify.py SCAN [SCAN ...].

From Python: `from bundle.classify import Classifier`, then `Classifier().predict("scan.png")`.
A classifier of lesions takes pairs, SCAN MASK [SCAN MASK ...], or `predict("scan.png", mask="mask.png")`.
It reads 2D images and NIfTI files, runs on the CPU, and makes none of the checks and repairs of `fedward predict`.
It needs the packages in requirements.txt.
"""

from __future__ import annotations

import json
import sys
import warnings
from collections.abc import Container, Iterable, Sequence
from pathlib import Path
from pkgutil import resolve_name
from types import SimpleNamespace
from typing import Any

import nibabel
import numpy as np
import torch
from numpy.typing import NDArray
from PIL import Image, ImageOps, TiffImagePlugin
from safetensors.torch import load_file

from fedward_imaging.arrays import Floats
from fedward_imaging.classification.backbone import Backbone
from fedward_imaging.classification.head import logits_of, pooled
from fedward_imaging.classification.layers import Layers
from fedward_imaging.classification.lesion_crop import crop_around, pictures_of_crop
from fedward_imaging.classification.logistic import log_probabilities, patient_logits
from fedward_imaging.classification.scan_network import LinearHead, ScanNetwork, TunedHead
from fedward_imaging.classification.slices import as_viewed, cut_into_pictures
from fedward_imaging.damage.extreme_values import repair_image
from fedward_imaging.datasets.checking.lesion_box import largest_lesion
from fedward_imaging.io.grids import Grid, coincide, is_on_body_axes, nifti_affine, nifti_unit, scaled
from fedward_imaging.io.palettes import mask_numbers, palette_of
from fedward_imaging.training.dinov2 import is_published
from fedward_protocol.decision import predicted_class


def _class_beside(name: str) -> Any:
    """Import `module:Class` from the folder of this file, which is either a package of Fedward or a bundle."""
    if package := Layers.__module__.rpartition(".")[0]:
        return resolve_name(f"{package}.{name}")
    folder = str(Path(__file__).resolve().parent)
    sys.path.insert(0, folder)
    try:
        return resolve_name(name)
    finally:
        sys.path.remove(folder)


class Classifier:
    """The trained classifier of a bundle, by default of the one that contains this file."""

    def __init__(self, bundle: str | Path = Path(__file__).parent) -> None:
        self._settings = settings = json.loads(Path(bundle, "configs/classifier.json").read_bytes())
        self.needs_mask = bool(settings.get("lesion"))
        self._counts = [target["logits"] for target in settings["targets"]]
        weights = Path(bundle, "models/model.safetensors")
        self._tensors = load_file(weights)
        self._layers: Layers | None = None
        multi_level = settings.get("multi_level", False)
        windows = settings.get("windows", 1)
        if not settings["is_frozen"]:
            sizes = (settings["patch"], settings["depth"], settings["features"], sum(self._counts))
            name = settings.get("backbone")
            backbone = _class_beside(name)(len(settings["channels"]) * windows) if name else None
            self._layers = Layers(*sizes, settings.get("mobilenet_channels"), backbone, multi_level=multi_level)
            own = self._layers.state_dict()
            trained = {name: self._tensors[name] for name, each in own.items() if each.is_floating_point()}
            self._layers.load_state_dict(own | trained)
            self._backbone = self._layers.eval().backbone
            return
        published = weights if is_published(self._tensors) else weights.with_name("dinov2-small.safetensors")
        if not published.exists():
            raise FileNotFoundError(f"save model.safetensors of facebook/dinov2-small as {published}")
        size = settings["patch"][:2]
        self._backbone = Backbone(size, settings["depth"], multi_level=multi_level, windows=windows).eval()
        self._backbone.load_published(published)

    def predict(
        self, *files: str | Path, mask: str | Path | None = None, mask_values: Sequence[int] = ()
    ) -> dict[str, dict[str, Any]]:
        """Return each target's "predicted" class and its "probabilities" by class.

        Args:
            files: one file with all channels of a scan, or one for each channel in the model's order.
            mask: the scan's mask, if the model classifies a lesion. Of several lesions, the largest counts.
            mask_values: the lesion's values, if the mask can have other labels too.

        Raises:
            ValueError: the files do not suit the model.
        """
        return self._decide(self._logits(self.pictures(*files, mask=mask, mask_values=mask_values)))

    def predict_patient(self, scans: Iterable[torch.Tensor]) -> dict[str, dict[str, Any]]:
        """Return the same as `predict` for a patient, given the result of `pictures` for each of their scans.

        Raises:
            ValueError: there is no scan, or the model's classes belong to single scans.
        """
        if self._settings.get("class_level") != "patient":
            raise ValueError("the model's classes belong to single scans; use predict")
        logits = [self._logits(pictures)[0] for pictures in scans]
        if not logits:
            raise ValueError("the patient has no scan; give at least one")
        return self._decide(patient_logits(np.stack(logits))[None])

    def _decide(self, logits: Floats) -> dict[str, dict[str, Any]]:
        settings = self._settings
        if not np.isfinite(logits).all():
            raise ValueError("the model's output is not finite; check the scan for NaN")
        results = {}
        for target, logarithms in zip(settings["targets"], log_probabilities(logits, self._counts), strict=True):
            values = np.exp(logarithms[0]).tolist()
            position = predicted_class(values, target["threshold"], target.get("weights"))
            probabilities = dict(zip(target["classes"], values, strict=True))
            results[target["name"]] = {"predicted": target["classes"][position], "probabilities": probabilities}
        return results

    def pictures(
        self, *files: str | Path, mask: str | Path | None = None, mask_values: Sequence[int] = ()
    ) -> torch.Tensor:
        """Return the network's input for the files of one scan: float32 (slices, channels, height, width), from 0 to 1.

        Raises:
            ValueError: the files do not suit the model.
        """
        settings = self._settings
        image, grid = _read_scan([Path(each) for each in files], settings["colours"])
        if (image.shape[3] > 1) != (len(settings["patch"]) == 3):
            raise ValueError(f"the model is for {'volumes' if len(settings['patch']) == 3 else '2D images'}")
        scalings = [_scaling(each) for each in settings["scalings"]]
        if self.needs_mask != (mask is not None):
            raise ValueError("the model takes no mask" if mask else "the model classifies a lesion; give its mask")
        # The grid stays in the file's unit, because a mask often has its scan's numbers without their unit.
        affine = grid.ras_affine if grid.is_picture else scaled(grid.ras_affine, nifti_unit(grid.header))
        is_turned = is_on_body_axes(image, affine) if settings.get("upright_slices") else grid.is_turned
        if mask is not None:
            crop = crop_around(image, _read_lesion(Path(mask), mask_values, grid, image.shape[1:]), affine)
            crop = repair_image(as_viewed(crop, is_turned=is_turned), settings["repaired_channels"])
            return pictures_of_crop(crop, settings["patch"], scalings).float()
        image = repair_image(as_viewed(image, is_turned=is_turned), settings["repaired_channels"])
        return cut_into_pictures(image, settings["patch"], settings["slice_axis"], scalings).float()

    def network(self) -> torch.nn.Module:
        """Return the model as one module, which turns `pictures` into the probabilities of all targets' classes."""
        head: torch.nn.Module
        if self._layers is not None:
            head = TunedHead(self._layers)
        else:
            tensors = {name: each.numpy() for name, each in self._tensors.items()}
            head = LinearHead(tensors, is_volume=len(self._settings["patch"]) == 3)
        return ScanNetwork(self._backbone, head, self._counts).eval()

    def _logits(self, pictures: torch.Tensor) -> Floats:
        slices = self._backbone.describe(pictures)
        if self._layers is not None:
            return self._layers.decide([slices]).detach().numpy()
        features = pooled(slices.numpy(), is_volume=len(self._settings["patch"]) == 3)
        return logits_of(features[None], {name: each.numpy() for name, each in self._tensors.items()})


def _scaling(fields: dict[str, Any]) -> SimpleNamespace:
    further = [SimpleNamespace(**window) for window in fields.get("further_windows", ())]
    return SimpleNamespace(**fields | {"further_windows": further})


def _read_scan(
    files: list[Path], colours: list[int | None], *, labels: Container[int] | None = None
) -> tuple[NDArray[np.float32], Grid]:
    """Return a scan (channels, X, Y, Z) and its grid. `colours` has each channel's position in a colour image.

    For a mask, `labels` has the values that it may hold, and a 2D image gives its numbers instead of their colours.
    """
    if len(files) not in (1, len(colours)):
        raise ValueError(f"the model takes {len(colours)} channels; give one file with all of them, or one for each")
    channels = []
    grids = []
    for number, file in enumerate(files):
        if file.name.lower().endswith((".nii", ".nii.gz")):
            values, grid = _read_nifti(file)
        else:
            own = colours if len(files) == 1 else colours[number : number + 1]
            values, grid = _read_picture(file, own, labels=labels)
        channels += list(np.moveaxis(grid.to_ras(values), 3, 0))
        grids.append(grid)
    if len(channels) != len(colours):
        raise ValueError(f"the model takes {len(colours)} channels, and the files have {len(channels)}")
    shapes = {each.shape for each in channels}
    if len(shapes) > 1 or not all(coincide(each.ras_affine, grids[0].ras_affine, channels[0].shape) for each in grids):
        raise ValueError("the channels do not lie on one grid; resample them")
    return np.stack(channels).astype(np.float32), grids[0]


def _read_lesion(file: Path, values: Sequence[int], grid: Grid, shape: tuple[int, ...]) -> tuple[slice, ...]:
    """Return the box of the largest lesion in a mask, which must have the `grid` and the `shape` of its scan."""
    (labels,), own = _read_scan([file], [None], labels={0, *values} if values else range(256))
    if labels.shape != shape or not coincide(own.ras_affine, grid.ras_affine, shape):
        raise ValueError(f"{file} does not lie on the grid of its scan; resample it")
    if not values and len(np.unique(labels[labels != 0])) > 1:
        raise ValueError(f"{file} has several values; give those of the lesion as mask_values")
    lesion = largest_lesion(np.isin(labels, values) if values else labels != 0)
    if lesion is None:
        raise ValueError(f"{file} marks no lesion; if the scan shows one, draw it")
    if lesion.has_others:
        warnings.warn(f"{file} has several connected components, and only the largest is classified", stacklevel=2)
    return lesion.box


def _read_nifti(file: Path) -> tuple[NDArray[Any], Grid]:
    loaded: Any = nibabel.load(file)
    shape = (*loaded.shape, 1)[:3]
    affine, _ = nifti_affine(loaded.header)
    return loaded.get_fdata(dtype=np.float32).reshape(*shape, -1), Grid(shape, affine, header=loaded.header)


def _read_picture(
    file: Path, colours: list[int | None], *, labels: Container[int] | None = None
) -> tuple[NDArray[Any], Grid]:
    with file.open("rb") as stream, Image.open(stream) as opened:
        is_grey = len(opened.getbands()) == 1 and (labels is not None or opened.mode not in ("P", "1"))
        if getattr(opened, "n_frames", 1) > 1 and opened.format != "MPO":
            raise ValueError(f"{file} has several frames; save a volume as NIfTI")
        if not is_grey and any(";16" in str(tile[3]) for tile in opened.tile):
            raise ValueError(f"{file} has 16 bits for each colour; use fedward predict")
        if isinstance(opened, TiffImagePlugin.TiffImageFile) and _is_misread(opened, is_mask=labels is not None):
            raise ValueError(f"{file} is a kind of TIFF that Pillow misreads; use fedward predict")
        picture = ImageOps.exif_transpose(opened)
        if picture.mode == "P" and labels is not None:
            picture = Image.fromarray(mask_numbers(np.asarray(picture), palette_of(picture), labels))
        planes = [picture] * 3 if is_grey else list(picture.convert("RGB").split())
        grey = picture if is_grey else picture.convert("RGB").convert("F")
    if len(colours) > 1 and None in colours:
        colours = [None]  # a 2D image holds only one channel that is no colour
    values = np.stack([np.asarray(grey if each is None else planes[each]).T for each in colours], axis=-1)[:, :, None]
    return values, Grid(values.shape[:3], np.eye(4), is_picture=True)


def _is_misread(tiff: TiffImagePlugin.TiffImageFile, *, is_mask: bool) -> bool:
    """Return whether Pillow gives a TIFF image other values than Fedward does."""
    if tiff.tag_v2.get(TiffImagePlugin.PHOTOMETRIC_INTERPRETATION) == 0:
        # Zero is white, so only a scan is to be inverted. Pillow inverts the images of up to 8 bits.
        return is_mask or tiff.mode != "L"
    return tiff.tag_v2.prefix == b"MM" and tiff.mode in ("I", "F") and tiff.info["compression"] != "raw"


if __name__ == "__main__":
    classifier = Classifier()
    arguments = iter(sys.argv[1:])
    for scan in arguments:
        result = classifier.predict(scan, mask=next(arguments, None) if classifier.needs_mask else None)
        sys.stdout.write(json.dumps({scan: result}) + "\n")
