"""The plan's `training`."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field, model_validator

from fedward_protocol.datasets.classes import MOST_TARGETS
from fedward_protocol.networks.table import DEFAULT_CLASSIFIER
from fedward_protocol.plan.applicability import AppliesTo
from fedward_protocol.plan.base import MOST_REGIONS, Axis, Frozen, Millimetres, Name, RegionName, Voxels, is_unset
from fedward_protocol.plan.data import Target
from fedward_protocol.plan.schedules import Schedule, decay
from fedward_protocol.tasks import CLASSIFICATION, SEGMENTATION

MUON_ROUND_STEPS = 12
"""The fewest steps in a round with Muon. In `bench recipes`, Muon can fail in shorter rounds."""
MUON_FEWEST_CHANNELS = 8
"""The fewest input channels of a kernel that Muon updates. One with fewer is depthwise, or reads the image."""
_SMALLEST_STEP_SHARE = 1 / 8
"""With less at all sites but one, a hub could make a secure sum consist almost wholly of that one's update."""
_FIRST_CENTERING_STEP = 0.25
_CENTERING_DECAY = 0.85


class Optimizer(Frozen):
    """An optimiser by name, with its learning rate."""

    name: Annotated[
        Literal["Adam", "AdamW", "SGD", "Muon"],
        Field(description="Class of torch.optim, or Muon for hidden convolutions with AdamW for the other layers"),
    ] = "Adam"
    lr: Annotated[float, Field(gt=0, le=10, description="Learning rate")] = 1e-4
    weight_decay: Annotated[float, Field(ge=0, le=1, description="Weight decay")] = 0.0
    schedule: Annotated[
        Schedule,
        Field(description="How the learning rate falls over all rounds; polynomial is nnU-Net's (1 - t)^0.9"),
    ] = "constant"

    def rate(self, round_number: int, rounds: int) -> float:
        """Return the learning rate of a round, 1 to `rounds`."""
        return self.lr * decay(self.schedule, round_number, rounds)


class SharedNoise(Frozen):
    """Each site adds a part of the noise, and secure aggregation adds the parts up."""

    colluding_sites: Annotated[
        int, Field(ge=1, le=127, description="Sites that may collude with the hub, or add no noise, while ε holds")
    ] = 1


class DifferentialPrivacy(Frozen):
    """DP-SGD (Abadi et al., 2016) for each patient of a site."""

    noise_multiplier: (
        Annotated[float, Field(ge=0.3, le=1000, description="Standard deviation of the noise over maxGradNorm")] | None
    ) = None
    target_epsilon: (
        Annotated[
            float,
            Field(gt=0, le=100, description="ε of the whole job; each site computes its noise from its patients"),
        ]
        | None
    ) = None
    max_grad_norm: Annotated[float, Field(gt=0, description="L2 norm that a patient's gradient is clipped to")] = 1.0
    delta: Annotated[float, Field(gt=0, lt=1, description="The δ of the job; below 1 / number of patients")] = 1e-5
    shared_noise: SharedNoise | None = Field(
        None,
        exclude_if=is_unset,
        description="Each site adds only a part of the noise; "
        f"for a linear head on {DEFAULT_CLASSIFIER.name}, with aggregation.secure",
    )
    centering_rounds: (
        Annotated[
            int,
            Field(
                ge=8,
                le=20,
                description="The first rounds, in which a linear head finds the centre of the features in shrinking "
                "steps. If left out, up to four rounds average the features",
            ),
            AppliesTo(CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)

    @property
    def centering_steps(self) -> tuple[float, ...]:
        """How far the centre moves at most in each of the `centering_rounds`, in lengths of a feature vector.

        The centre starts one length away, which eight steps cover.
        """
        return tuple(_FIRST_CENTERING_STEP * _CENTERING_DECAY**number for number in range(self.centering_rounds or 0))

    @model_validator(mode="after")
    def _one_of_them(self) -> DifferentialPrivacy:
        if (self.noise_multiplier is None) == (self.target_epsilon is None):
            raise ValueError('needs exactly one of "noiseMultiplier" and "targetEpsilon"')
        return self


class Window(Frozen):
    """A range of intensities that is shown from black to white."""

    lower: Annotated[float, Field(description="Lower end of the window")]
    upper: Annotated[float, Field(description="Upper end of the window")]


class Normalization(Frozen):
    """How the intensities of one channel are scaled."""

    method: Annotated[
        Literal["zscore", "nonzero", "window"],
        Field(
            description="zscore: each scan to mean 0 and deviation 1; nonzero: the same over its non-zero voxels; "
            "window: clip to lower and upper, subtract mean and divide by std, for calibrated values such as CT"
        ),
    ]
    lower: Annotated[float, Field(description="Lower end of the window")] = -1000.0
    upper: Annotated[float, Field(description="Upper end of the window")] = 1000.0
    mean: Annotated[float, Field(description="Subtracted after clipping to the window")] = 0.0
    std: Annotated[float, Field(gt=0, description="Divisor after clipping to the window")] = 500.0
    further_windows: (
        Annotated[
            tuple[Window, ...],
            Field(
                min_length=1,
                max_length=2,
                description="Other windows in which a classifier also sees the channel. A linear head encodes each "
                "separately, and a fine-tuned network takes them as colours",
            ),
            AppliesTo(CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)

    @model_validator(mode="after")
    def _window_has_a_width(self) -> Normalization:
        if self.lower >= self.upper or any(window.lower >= window.upper for window in self.further_windows or ()):
            raise ValueError("lower must be below upper")
        if self.further_windows and self.method != "window":
            raise ValueError("furtherWindows needs the method window")
        return self


class Augmentation(Frozen):
    """Random changes of training crops, besides mirroring."""

    probability: Annotated[
        float,
        Field(
            ge=0,
            le=1,
            description="Of rotation with scaling and translation, of gamma, of blur and of noise, each by itself",
        ),
    ] = 0.2
    rotation: Annotated[
        float, Field(ge=0, le=180, description="Largest angle in degrees; thick slices turn only in their plane")
    ] = 0.0
    scaling: Annotated[float, Field(ge=0, le=0.5, description="Largest relative change of size")] = 0.0
    translation: (
        Annotated[float, Field(ge=0, le=0.5, description="Largest shift of a turned crop, as a share of its size")]
        | None
    ) = Field(None, exclude_if=is_unset)
    gamma: Annotated[float, Field(ge=0, le=0.5, description="Largest distance of the exponent from 1")] = 0.0
    noise: Annotated[float, Field(ge=0, le=1, description="Largest standard deviation of Gaussian noise")] = 0.0
    blur: (
        Annotated[
            float,
            Field(ge=0, le=3, description="Largest standard deviation of a Gaussian blur, in the finest voxels"),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    intensity: Annotated[
        float, Field(ge=0, le=0.5, description="Largest change of contrast and of brightness, in every crop")
    ] = 0.1


class Training(Frozen):
    """One site's work in a round."""

    local_epochs: Annotated[int, Field(ge=1, le=1000, description="Passes over the training cases in a round")] = 2
    local_steps: (
        Annotated[
            int,
            Field(
                ge=1,
                le=1_000_000,
                description="Optimiser steps in a round, whatever a site's size; replaces localEpochs",
            ),
        ]
        | None
    ) = None
    step_shares: (
        Annotated[
            dict[Name, Annotated[float, Field(ge=_SMALLEST_STEP_SHARE, le=1)]],
            Field(
                max_length=256,
                description="Built-in task: by site, the share of its steps that it takes, at least 0.125. A hub "
                "chooses them for the slow sites of an automatic job; {} keeps all steps",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    proximal: Annotated[
        float,
        Field(ge=0, le=100, description="FedProx: weight μ of the pull towards the global model (Li et al., 2020)"),
    ] = 0.0
    batch_size: Annotated[int, Field(ge=1, le=256, description="Crops in a step"), AppliesTo(bundles=False)] = 1
    optimizer: Annotated[Optimizer, Field(description="Made anew each round"), AppliesTo(bundles=False)] = Optimizer()
    loss: Annotated[
        Literal["DiceFocal", "DiceCE"],
        Field(description="Sum of Dice and focal, or of Dice and cross-entropy"),
        AppliesTo(SEGMENTATION, bundles=False),
    ] = "DiceFocal"
    amp: Annotated[bool, Field(description="Mixed precision where there is a GPU"), AppliesTo(bundles=False)] = True
    cpu_amp: (
        Annotated[bool, Field(description="Built-in task: mixed precision on a CPU that has bfloat16 instructions")]
        | None
    ) = Field(None, exclude_if=is_unset)
    patch: Annotated[
        tuple[Voxels, ...],
        Field(
            min_length=2,
            max_length=3,
            description="Voxels of a training crop and of the sliding window, two numbers for 2D images; "
            "a smaller scan is padded to it",
        ),
        AppliesTo(bundles=False),
    ] = (128, 128, 128)
    spacing: (
        Annotated[
            tuple[Millimetres, ...],
            Field(
                min_length=2,
                max_length=3,
                description="Millimetres between voxels that every case is resampled to; as it is where left out",
            ),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = None
    resize: (
        Annotated[
            bool,
            Field(description="Resize every 2D image to pictureSize, or else to the patch; replaces spacing"),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    picture_size: (
        Annotated[
            tuple[Voxels, ...],
            Field(min_length=2, max_length=2, description="With resize: pixels of the images that crops are cut from"),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    cache_rate: Annotated[
        float,
        Field(ge=0, le=1, description="Largest share of the cases kept preprocessed on disk"),
        AppliesTo(bundles=False),
    ] = 1.0
    weight_cap: (
        Annotated[
            int,
            Field(ge=1, description="Most training cases that a site counts for; limits the effect of a false number"),
        ]
        | None
    ) = None
    # Left out where it is not set, so that sites of the version before can read the plan.
    differential_privacy: (
        Annotated[
            DifferentialPrivacy,
            Field(description="Differential privacy for each patient"),
            AppliesTo(SEGMENTATION, CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    activation: (
        Annotated[
            Literal["sigmoid", "softmax"],
            Field(description="softmax for regions that exclude each other; sigmoid, if left out, lets them overlap"),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    normalization: (
        Annotated[
            tuple[Normalization, ...],
            Field(
                min_length=1,
                max_length=16,
                description="One for each modality; if left out, a window of ±1000 for CT and nonzero for others",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    robust_scaling: (
        Annotated[
            bool,
            Field(
                description="Whether padding becomes background and a few extreme voxels are clipped before zscore "
                "or nonzero scales a channel; other scans stay as they are. An automatic job turns this on",
            ),
            AppliesTo(bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    upright_slices: (
        Annotated[
            bool,
            Field(
                description="Whether a single CT or MR slice is turned as a viewer shows it, however it is stored; a "
                "job that trains on 2D images gets this unless a site runs 0.13 or the plan of its initial model lacks "
                "it, and a plan without it takes a slice on RAS axes upside down",
            ),
            AppliesTo(CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    mirror: (
        Annotated[
            tuple[Axis, ...],
            Field(
                max_length=3,
                description="Axes along which crops are mirrored at random: 0 left-right, 1 front-back, 2 foot-head; "
                "if left out, none, but model.auto chooses those along which the masks show each label on both sides",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    mirror_prediction: (
        Annotated[
            bool,
            Field(
                description="Whether scoring and prediction average each window with its mirror image along all "
                "axes of mirror, which doubles the network's work. The effort full may turn this on",
            ),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    augmentation: Annotated[Augmentation, Field(description="Random changes of training crops")] | None = Field(
        None, exclude_if=is_unset
    )
    foreground_fraction: (
        Annotated[
            float,
            Field(
                ge=0,
                le=1,
                description="Share of the crops that are centred on a region, the others lie anywhere; "
                "if left out, background and each region are equally likely",
            ),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    channel_dropout: (
        Annotated[
            float,
            Field(
                ge=0,
                le=0.5,
                description="Probability with which each channel is left out of a crop, such as 0.15. Above 0, cases "
                "may lack channels, in training and in prediction",
            ),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    initial_outputs: (
        Annotated[
            tuple[RegionName, ...],
            Field(
                min_length=1,
                max_length=MOST_REGIONS + 1,
                description="What each output of model.initial stands for, in its order and with this job's names; "
                "the regions that both have keep their weights, and a program gets its labels in this order. It is "
                "filled in for a model of the built-in task, and locally for an nnU-Net checkpoint",
            ),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    initial_channels: (
        Annotated[
            tuple[Annotated[str, Field(max_length=32)], ...],
            Field(
                min_length=1,
                max_length=16,
                description="The channels of model.initial, in its order and with this job's names; those that both "
                "have keep their weights. It is filled in for a model of the built-in task with other channels",
            ),
            AppliesTo(bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    initial_targets: (
        Annotated[
            tuple[Target, ...],
            Field(
                min_length=1,
                max_length=MOST_TARGETS,
                description="The targets and classes of model.initial, in its order and with this job's names; those "
                "that both have keep their weights. It is filled in for a model of the built-in task with other ones",
            ),
            AppliesTo(CLASSIFICATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    warmup_steps: (
        Annotated[
            int, Field(ge=0, le=10_000, description="Steps at the start of each round in which the learning rate rises")
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    largest_component: (
        Annotated[
            tuple[RegionName, ...],
            Field(
                max_length=MOST_REGIONS,
                description="Regions that are always one piece; the model removes their small connected components "
                "if that improves the sites' validation Dice, and always with differentialPrivacy",
            ),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    component_share: (
        Annotated[
            float,
            Field(
                gt=0,
                le=1,
                description="Size from which largestComponent keeps a further component, as a share of the largest; "
                "a job that trains gets 0.5, and a plan without it keeps only the largest",
            ),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    update_rms: (
        Annotated[
            float,
            Field(
                gt=0,
                description="Root mean square to which a site scales each update before the privacy filters, so "
                "that a filter's noise does not drown small updates; if left out, updates are not scaled",
            ),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    fit_windows: (
        Annotated[
            bool,
            Field(
                description="Whether scoring and prediction skip a scan's blank margin, and give a slice network "
                "fewer and larger windows; if left out, windows of the patch's size overlap by half",
            ),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    prediction_checks: (
        Annotated[
            bool,
            Field(
                description="Whether updates and model carry statistics of the sites' scans, with which "
                "`fedward predict` points out doubtful results and scans of another kind",
            ),
            AppliesTo(SEGMENTATION, CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    coarse_profile: (
        Annotated[
            bool,
            Field(
                description="Whether predictionChecks describes the training scans, by rounded means and one "
                "variance; true if left out",
            ),
            AppliesTo(SEGMENTATION, CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    penalties: (
        Annotated[
            tuple[Annotated[float, Field(gt=0, le=1000)], ...],
            Field(
                min_length=1,
                max_length=32,
                description="L2 penalties of a classifier's linear head, strongest first; each gets an equal share of "
                "the rounds, and the model that is best on the validation patients is kept, or else the middle one",
            ),
            AppliesTo(CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    image_size_range: (
        Annotated[
            tuple[Annotated[tuple[Annotated[int, Field(ge=1)], ...], Field(min_length=2, max_length=2)], ...],
            Field(
                min_length=2,
                max_length=2,
                description="Smallest and largest usual width and height of 2D images, in pixels; predictions and "
                "external tests note an image beyond them",
            ),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)

    @property
    def resized_shape(self) -> tuple[int, ...] | None:
        """The size in pixels to which every 2D image is resized, or None if images are not resized."""
        return (self.picture_size or self.patch) if self.resize else None
