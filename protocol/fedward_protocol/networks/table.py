"""The table of built-in networks, and the ones that a job gets if it names none. `row.py` describes the fields."""

from __future__ import annotations

from collections.abc import Callable, Collection

from fedward_protocol.networks.row import BuiltInNetwork, Slices, Stages, Tuning, WholeBackbone
from fedward_protocol.pretrained import DINOV2_SMALL, MOBILENET_V3, RESNET_18
from fedward_protocol.tasks import CLASSIFICATION

_ROWS = (
    BuiltInNetwork(
        name="DynUNet",
        arguments=(
            "kernel_size",
            "strides",
            "upsample_kernel_size",
            "filters",
            "dropout",
            "norm_name",
            "act_name",
            "deep_supervision",
            "deep_supr_num",
            "res_block",
            "trans_bias",
        ),
        fits_stages=True,
        has_deep_supervision=True,
        has_instance_norm=True,
        gains_from_channels_last=True,
        fedbn_refusal="this job gets a DynUNet, which has no layers named bn; for FedBN, set model.local to "
        '["*.norm*"], and model.network to {name: DynUNet, args: {norm_name: batch}} for all methods that you compare',
    ),
    BuiltInNetwork(
        name="ResNetUNet",
        arguments=("slice_axis", "mirror_axis", "linear"),
        module="fedward_imaging.segmentation.resnet_unet",
        weights=RESNET_18,
        most_weights=5_000_000,
        slices=Slices(work_per_pixel=12_600, known_by=("encoder.bn1.unit",)),
        other_batch_norms=("*.downsample.1.*",),
    ),
    BuiltInNetwork(
        name="MobileNetUNet",
        arguments=("slice_axis", "mirror_axis", "logit_scale"),
        module="fedward_imaging.segmentation.mobilenet_unet",
        weights=MOBILENET_V3,
        most_weights=2_000_000,
        slices=Slices(
            work_per_pixel=4_400,
            rounds_with_own_statistics=0.5,  # with fixed statistics, it is stable only at a lower learning rate
            decoder_rate=2,
            known_by=("encoder.bn1.unit", "encoder.conv_stem.weight"),
        ),
        tuning=Tuning(encoder_rate=2e-3, muon_work=1e12, other_work=1.6e12),
        is_depthwise=True,
        gains_from_bfloat16=False,
    ),
    BuiltInNetwork(
        name="DINOv2Probe",
        arguments=("slice_axis", "guided"),
        module="fedward_imaging.segmentation.dinov2_probe",
        weights=DINOV2_SMALL,
        packages=("timm",),
        most_weights=25_000_000,
        slices=Slices(work_per_pixel=0),
        is_probe=True,
        has_fixed_channels=True,
    ),
    BuiltInNetwork(name="AttentionUnet", stages=Stages(overhead=1.5, listed_in="channels", strides_in="strides")),
    BuiltInNetwork(name="BasicUNet", stages=Stages(filters=(32, 32, 64, 128, 256), listed_in="features")),
    BuiltInNetwork(name="HighResNet", stages=Stages(overhead=10.0, filters=(48,))),
    BuiltInNetwork(
        name="SegResNet",
        arguments=(
            "init_filters",
            "dropout_prob",
            "act",
            "norm",
            "norm_name",
            "num_groups",
            "use_conv_final",
            "blocks_down",
            "blocks_up",
            "upsample_mode",
        ),
        # CUDA's autocast runs its group normalisation and upsampling in single precision.
        stages=Stages(overhead=2.5, filters=(8, 16, 32, 64), scaled_by="init_filters", counted_by="blocks_down"),
    ),
    BuiltInNetwork(
        name="SegResNetDS",
        stages=Stages(overhead=1.5, filters=(32, 64, 128, 256), scaled_by="init_filters", counted_by="blocks_down"),
    ),
    BuiltInNetwork(
        name="SwinUNETR",
        packages=("einops",),
        stages=Stages(overhead=4.0, filters=(24, 24, 48, 96, 192, 384), scaled_by="feature_size"),
        is_transformer=True,
    ),
    BuiltInNetwork(name="UNet", stages=Stages(listed_in="channels", strides_in="strides")),
    BuiltInNetwork(
        name="UNETR",
        packages=("einops",),
        stages=Stages(overhead=4.0, filters=(16, 32, 64, 128, 256), scaled_by="feature_size"),
        is_transformer=True,
        takes_image_size=True,
    ),
    BuiltInNetwork(name="VNet", stages=Stages(overhead=3.0, filters=(16, 32, 64, 128, 256)), has_fixed_channels=True),
    BuiltInNetwork(
        name="DINOv2",
        task=CLASSIFICATION,
        early_label_check=(300, 300),
        module="fedward_imaging.classification.backbone",
        weights=DINOV2_SMALL,
        packages=("timm",),
        most_weights=25_000_000,
        has_frozen_blocks=True,
        has_fixed_channels=True,
        fedbn_refusal="DINOv2 has no batch normalisation, so FedBN does not apply; remove it, or set "
        "model.network.name to MobileNetV3",
    ),
    BuiltInNetwork(
        name="MobileNetV3",
        task=CLASSIFICATION,
        early_label_check=(300, 300),
        module="fedward_imaging.classification.mobilenet_backbone",
        weights=MOBILENET_V3,
        most_weights=2_000_000,
        is_depthwise=True,
        whole_backbone=WholeBackbone(
            class_name="MobileNetBackbone", learning_rate=2e-3, megabytes_per_picture=60, smallest_side=32
        ),
    ),
)
NETWORKS = {row.name: row for row in _ROWS}

DEFAULT_NETWORK = NETWORKS["SegResNet"]
"""The default of `model.network.name`. The defaults below are those of `model.auto`."""
DEFAULT_FITTED_NETWORK = NETWORKS["DynUNet"]
DEFAULT_SLICE_NETWORK = NETWORKS["MobileNetUNet"]
FALLBACK_SLICE_NETWORK = NETWORKS["ResNetUNet"]
"""The slice network for a linear head, and for arguments that the default does not take."""
DEFAULT_PROBE = NETWORKS["DINOv2Probe"]
DEFAULT_CLASSIFIER = NETWORKS["DINOv2"]


def network_named(name: str | None) -> BuiltInNetwork:
    """Return a network's row, or a row of defaults if the table lacks the name.

    A plan can name any network, because a job's own image may have more than this release.
    """
    return NETWORKS.get(name or "") or BuiltInNetwork(name=name or "")


def network_names(condition: Callable[[BuiltInNetwork], object]) -> list[str]:
    """Return the names of the networks that meet a condition, in the order of the table."""
    return [name for name, row in NETWORKS.items() if condition(row)]


def network_with_tensors(tensors: Collection[str]) -> BuiltInNetwork | None:
    """Recognise a slice network by the names of its tensors. If several match, the most specific one wins."""
    signs = {row: set(row.slices.known_by) for row in _ROWS if row.slices and row.slices.known_by}
    matching = [row for row in signs if signs[row].issubset(tensors)]
    return max(matching, key=lambda row: len(signs[row]), default=None)
