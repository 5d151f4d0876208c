"""The fields of a row in the table of networks."""

from __future__ import annotations

from dataclasses import dataclass

from fedward_protocol.pretrained import PretrainedWeights
from fedward_protocol.tasks import SEGMENTATION, BuiltInTask

_MONAI = "monai.networks.nets"


@dataclass(frozen=True, slots=True, kw_only=True)
class Stages:
    """The plain U-Net by which the rules estimate the memory and arithmetic of a segmentation network.

    Attributes:
        overhead: The network's cost against a plain U-Net with the same filters.
        filters: The filters at each resolution with the default arguments; empty if the job must list them.
        listed_in: The argument that lists the filters.
        scaled_by: The argument with the filters of the first stage, to which the others are proportional.
        counted_by: The argument with an entry for each stage, if every stage doubles the filters.
        strides_in: The argument that lists the strides. Without it, every stage halves each axis.
    """

    overhead: float = 1.0
    filters: tuple[int, ...] = ()
    listed_in: str | None = None
    scaled_by: str | None = None
    counted_by: str | None = None
    strides_in: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Slices:
    """The properties of a `SliceNetwork`, which segments 2D images, and volumes slice by slice.

    Attributes:
        work_per_pixel: The cost of a pixel in the unit of `Topology.work`, from the CPU time of a step.
        rounds_with_own_statistics: The share of the rounds in which the batch normalisation of a pretrained encoder
            uses each site's own statistics.
        decoder_rate: The factor on the learning rate of a new decoder beside a pretrained encoder.
        known_by: The tensors by which a file of weights without a plan is recognised as this network's.
    """

    work_per_pixel: int
    rounds_with_own_statistics: float = 0.3
    decoder_rate: float = 1
    known_by: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Tuning:
    """The measured settings of a pretrained slice network that trains with Muon and takes the argument `logit_scale`.

    Only such a network gets the schedules for many sites and for the filter `svt`.

    Attributes:
        encoder_rate: The learning rate of the pretrained encoder.
        muon_work: The compute budget of a quick job with Muon, in multiply-adds of forward passes at all sites.
        other_work: The same budget with another optimiser, which needs more steps.
    """

    encoder_rate: float
    muon_work: float
    other_work: float


@dataclass(frozen=True, slots=True, kw_only=True)
class WholeBackbone:
    """The backbone of a classifier of 2D images in which every layer trains.

    Attributes:
        class_name: The `PictureEncoder` in the row's module, which lies in `fedward_imaging.classification`. It takes
            the number of channels, and has a `width` and the name of its `first_kernel`.
        learning_rate: The learning rate from pretrained weights.
        megabytes_per_picture: The memory that 224 × 224 pixels take in training, in single precision.
        smallest_side: The fewest pixels on a side that leave batch normalisation more than one value.
    """

    class_name: str
    learning_rate: float
    megabytes_per_picture: int
    smallest_side: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BuiltInNetwork:
    """A network that a built-in task can train.

    A network for segmentation sets one of `stages`, `fits_stages` and `slices`. Its class has the row's name, takes
    `spatial_dims`, `in_channels` and `out_channels`, and returns logits in the size of its input. A classifier sets
    `whole_backbone` or `has_frozen_blocks`.

    Attributes:
        name: The value of `model.network.name`.
        module: The module with the network's class. A bundle gets a copy of it and of its imports from Fedward.
        weights: The pretrained weights that fit the network.
        packages: The packages that the module needs besides PyTorch and MONAI.
        most_weights: An upper bound on the number of weights, if only the first and last layers vary.
        arguments: The class's arguments besides those three, if a job can get the network without naming it.
        fits_stages: Whether the rules fit the arguments `strides`, `kernel_size` and `filters` to the patch.
        has_frozen_blocks: Whether only a classifier's linear head and last blocks train. It also takes volumes.
        is_probe: Whether only a linear head for each pixel trains, with one step in a round on frozen features.
        is_transformer: Whether the network has attention layers that need a small learning rate from random weights.
        has_fixed_channels: Whether a channel's position matters beyond the kernels that read it, so that trained
            weights cannot follow the channels into another order.
        has_deep_supervision: Whether the argument `deep_supervision` adds the heads of `plan/deep_supervision.py`.
        has_instance_norm: Whether the network normalises each instance, unless its argument `norm_name` differs.
        takes_image_size: Whether the argument `img_size` must be the patch.
        is_depthwise: Whether it has a MobileNet's convolutions, whose speed on a CPU sites measure separately.
        gains_from_bfloat16: Whether mixed precision makes a step faster on a CPU.
        gains_from_channels_last: Whether its kernels should have their channels last on a CPU. That layout does not
            allow the views that some networks take of their feature maps.
        other_batch_norms: The patterns of batch normalisation layers whose names do not begin with `bn`.
        early_label_check: The numbers of 2D images and of volumes that a site's early label check can afford.
        fedbn_refusal: The cause and remedy if FedBN does not apply to layers named `bn`.
    """

    name: str
    task: BuiltInTask = SEGMENTATION
    module: str = _MONAI
    weights: PretrainedWeights | None = None
    packages: tuple[str, ...] = ()
    most_weights: int | None = None
    arguments: tuple[str, ...] = ()

    stages: Stages | None = None
    fits_stages: bool = False
    slices: Slices | None = None
    whole_backbone: WholeBackbone | None = None
    has_frozen_blocks: bool = False

    tuning: Tuning | None = None
    is_probe: bool = False
    is_transformer: bool = False
    has_fixed_channels: bool = False
    has_deep_supervision: bool = False
    has_instance_norm: bool = False
    takes_image_size: bool = False
    is_depthwise: bool = False
    gains_from_bfloat16: bool = True
    gains_from_channels_last: bool = False
    other_batch_norms: tuple[str, ...] = ()
    fedbn_refusal: str = ""
    early_label_check: tuple[int, int] = (100, 12)

    @property
    def is_in_monai(self) -> bool:
        return self.module == _MONAI

    @property
    def required_weights(self) -> PretrainedWeights:
        """The pretrained weights of a classifier or a probe, whose rows must name some."""
        if self.weights is None:
            raise ValueError(f"the network {self.name} has no pretrained weights")
        return self.weights

    def fits(self, pretrained: str | None) -> bool:
        """Return whether a value of `model.network.pretrained` names this network's weights."""
        return self.weights is not None and self.weights.name == pretrained
