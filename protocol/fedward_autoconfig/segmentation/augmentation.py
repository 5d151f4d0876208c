"""Choose how training crops are drawn and changed, and whether prediction mirrors its windows."""

from __future__ import annotations

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.geometry import Geometry
from fedward_autoconfig.segmentation.growth import trains_new_unet
from fedward_autoconfig.segmentation.resolution import trained_labels
from fedward_autoconfig.segmentation.sides import two_sided_axes
from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_protocol.workload import mirror_passes

_AXES = {2: ("horizontal", "vertical"), 3: ("left-right", "front-back", "foot-head")}
_QUICK = {"probability": 0.2, "rotation": 0.0, "scaling": 0.0, "gamma": 0.0, "noise": 0.0, "intensity": 0.1}
_SLICES = {"probability": 0.7, "rotation": 20.0, "scaling": 0.25, "translation": 0.1, "gamma": 0.3, "intensity": 0.2}
_PARTS = {"probability": 0.3, "rotation": 15.0, "scaling": 0.15, "gamma": 0.3, "noise": 0.0, "intensity": 0.1}
_FULL = {"probability": 0.36, "rotation": 30.0, "scaling": 0.3, "gamma": 0.3, "noise": 0.1, "intensity": 0.1}
"""nnU-Net turns or scales 36 % of its crops, and blurs or coarsens about as many."""
_OTHER_SCANNERS = {"noise": 0.1, "blur": 1.0}
"""The noise and blur that a long training adds to its augmentation, as nnU-Net does."""


def _trains_on_parts(draft: Draft, geometry: Geometry | None) -> bool:
    """Return whether a quick job without differential privacy trains a 3D network on crops of under half a scan."""
    if geometry is None or not draft.is_quick or draft.is_private or draft.has_slice_network:
        return False
    return len(geometry.patch) == 3 and geometry.shows_a_part


def choose_mirror(draft: Draft, pool: CombinedStatistics, geometry: Geometry | None = None) -> None:
    """Choose the axes along which training flips crops: only those with each label on both of their sides."""
    axes = range(pool.dimensions)
    regions = draft.get("data.regions")
    sites = pool.sites.values()
    two_sided = two_sided_axes((label, site.patients) for site in sites for label in trained_labels(regions, site))
    # A pair of small structures can lie on either side of the middle, if the field of view varies.
    allowed = (two_sided or set()).difference(*(site.sided_axes for site in sites))
    mirror = [axis for axis in axes if axis in allowed]

    if draft.is_quick and not (draft.has_slice_network or _trains_on_parts(draft, geometry)):
        mirror = []
        reason = "a short training gains more from the fixed orientation of the body than from mirrored copies"
    elif two_sided is None:
        reason = "no usable statistics show that each label occurs on both sides, so the side may be what defines it"
    elif draft.is_quick and 0 in allowed:
        mirror = [0]
        reason = "each label occurs on both sides of this axis; a short training gains from fixing the others"
    elif draft.is_quick:
        mirror = []
        reason = f"the masks do not show each label on both sides of the {_AXES[pool.dimensions][0]} axis"
    elif len(mirror) == len(axes):
        reason = "the masks show each label on both sides of every axis"
    else:
        directions = " or ".join(_AXES[pool.dimensions][axis] for axis in axes if axis not in allowed)
        reason = f"the masks do not show each label on both sides of the {directions} axis"
    if not set(draft.choose("training.mirror", mirror, reason)) <= set(axes):
        raise ConfigurationError("training.mirror names axis 2, which 2D images do not have; use 0 and 1")


def choose_mirrored_prediction(draft: Draft) -> None:
    """Turn on test-time mirroring for an automatically chosen slice network, and for a new DynUNet at full effort.

    Prediction mirrors only axes that training does. A job with `model.initial` inherits the setting instead.
    """
    axes = [axis for axis in draft.get("training.mirror") or () if axis != draft.get("model.network.args.slice_axis")]
    if not axes:
        return
    is_new_and_long = draft.get("model.initial") is None and not draft.is_quick
    if draft.has_slice_network and draft.has_chosen("model.network.name"):
        reason = "averaging the predictions for a scan and its mirror image is a little more accurate"
        draft.choose("model.network.args.mirror_axis", axes[0], reason)
    elif draft.network.fits_stages and is_new_and_long:
        reason = "the network also learns mirror images, and the mean of two predictions varies less than one"
        draft.choose("training.mirrorPrediction", True, reason)


def prediction_passes(draft: Draft) -> int:
    """Return how many times scoring passes each window through the network."""
    return mirror_passes(
        in_network=draft.get("model.network.args.mirror_axis") is not None,
        in_prediction=bool(draft.get("training.mirrorPrediction") and draft.get("training.mirror")),
    )


def choose_augmentation(draft: Draft, geometry: Geometry) -> None:
    """Choose `training.augmentation` and `training.foregroundFraction`."""
    is_long = not (draft.is_quick or draft.is_private)
    other_scanners = _OTHER_SCANNERS if is_long else {}
    is_new_2d_unet = trains_new_unet(draft) and sum(side > 1 for side in geometry.patch) == 2
    if draft.has_slice_network and not draft.is_private:
        settings = _SLICES | other_scanners
        reason = "a pretrained encoder soon overfits slices whose geometry and intensities do not vary"
    elif _trains_on_parts(draft, geometry):
        settings = _PARTS
        reason = "a crop shows a part of a scan, so the network must recognise a region in any position and contrast"
    elif draft.is_quick or draft.is_private:
        settings = _QUICK
        reason = "a short training hardly overfits, so only contrast and brightness vary"
    elif is_long and is_new_2d_unet:
        settings = _SLICES
        reason = "a 2D U-Net overfits unless most crops are rotated, scaled and shifted"
    else:
        settings = _FULL | other_scanners
        reason = "a long training overfits without varied geometry and intensities"
    draft.choose("training.augmentation", settings, reason)
    for name, value in settings.items():  # completes an augmentation of which the user set a part
        draft.choose(f"training.augmentation.{name}", value, reason)

    if draft.get("training.resize") and not draft.get("training.pictureSize"):
        draft.choose("training.foregroundFraction", 0.33, "it has no effect, because each crop is a whole image")
    elif _trains_on_parts(draft, geometry):
        reason = "most crops lie anywhere, so that the network learns to leave healthy tissue unmarked"
        draft.choose("training.foregroundFraction", 0.33, reason)
    elif geometry.shows_a_part:
        reason = "a crop shows a part of a scan, so half of the crops of a scan that has a region are centred on it"
        draft.choose("training.foregroundFraction", 0.5, reason)
    else:
        draft.choose(
            "training.foregroundFraction", 0.33, "a third of the crops of a scan that has a region are centred on it"
        )
