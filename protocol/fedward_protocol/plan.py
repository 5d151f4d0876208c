"""The plan: everything that the parties of a job agree on."""

from __future__ import annotations

import hashlib
import json
import math
import re
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Annotated, Any, Literal, Self

from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    JsonValue,
    PrivateAttr,
    StringConstraints,
    ValidationError,
    field_validator,
    model_validator,
)
from pydantic.alias_generators import to_camel

if TYPE_CHECKING:
    import numpy as np

MOST_METRICS = 64
"""In one report, and over all reports of a job, unless `evaluation.maxMetrics` allows more."""
MOST_REGIONS = 512

_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_.\-]{0,63}")


def is_metric_name(name: str) -> bool:
    """Return whether a metric's name is valid: 64 letters, digits and `_.-` at most, a letter first."""
    return _NAME.fullmatch(name) is not None


def metric_name(name: str) -> str:
    """Turn a program's name for a metric, such as "val/mean dice", into one that is allowed."""
    return re.sub(r"[^A-Za-z0-9_.\-]", "_", name if re.match("[A-Za-z]", name) else f"m_{name}")[:64]


def first_names(known: frozenset[str], reported: Iterable[str], most: int = MOST_METRICS) -> frozenset[str]:
    """Add reported metric names to the known ones, in alphabetical order and up to `most` in total.

    Trainers choose the names, and Prometheus stores a series for each, so their number must be limited.
    """
    new = sorted(set(reported) - known)
    return known.union(new[: most - len(known)])


def seed_of(seed: int, *purpose: str | int) -> int:
    """Derive a 63-bit seed from the plan's and a purpose, such as ("north", round, epoch)."""
    text = ":".join([str(seed), *map(repr, purpose)])
    return int.from_bytes(hashlib.sha256(text.encode()).digest()[:8], "big") >> 1


def generator(seed: int, *purpose: str | int) -> np.random.Generator:
    """Make a generator for a purpose."""
    import numpy as np  # slow, and most users of plans draw no numbers

    return np.random.Generator(np.random.PCG64(seed_of(seed, *purpose)))


Name = Annotated[str, StringConstraints(pattern=r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$")]
"""A Kubernetes name: at most 63 lower-case letters, digits and hyphens."""

Voxels = Annotated[int, Field(ge=1, le=2048)]
Millimetres = Annotated[float, Field(gt=0, le=100)]

RegionName = Annotated[str, Field(pattern=r"^[A-Za-z][A-Za-z0-9_.-]{0,31}$")]
Axis = Annotated[int, Field(ge=0, le=2)]
"""Of a volume: 0 left to right, 1 posterior to anterior, 2 inferior to superior. Of a 2D image: 0 across, 1 down."""

Encoding = Literal["fp32", "fp16"]


MOST_ROUNDS = 10_000


class Frozen(BaseModel):
    """A value of the plan: immutable, camelCase in JSON, and closed to unknown fields."""

    model_config = ConfigDict(
        frozen=True,
        extra="forbid",
        alias_generator=to_camel,
        populate_by_name=True,
        allow_inf_nan=False,
        defer_build=True,  # each process would build a validator for each class at its start, but uses one or two
    )


def _is_unset(value: object) -> bool:
    """Leave an unset field out of the stored plan: sites of earlier releases refuse fields that they do not have."""
    return value is None


class JobIdentity(Frozen):
    """Which job this is; `uid` is unique over all time."""

    name: Name
    namespace: Name
    uid: Annotated[str, Field(min_length=8, max_length=64)]


class Network(Frozen):
    """A network of MONAI's, by name, trained with the built-in segmentation task."""

    name: Annotated[str, Field(max_length=64, description="Class of monai.networks.nets")] = "SegResNet"
    args: Annotated[
        dict[str, JsonValue],
        Field(description="Keyword arguments of the class; channels and classes follow from the data where left out"),
    ] = {}


class Bundle(Frozen):
    """A MONAI bundle: text by ConfigMap key, see `fedward_protocol.bundle`."""

    files: dict[str, str]


class ScriptOptions(Frozen):
    """How a training program is started."""

    entry: Annotated[
        str, Field(min_length=1, max_length=512, description="The file to run: a key of the ConfigMap, or a path")
    ] = "train.py"
    args: Annotated[
        tuple[Annotated[str, Field(max_length=1024)], ...], Field(max_length=64, description="Command-line arguments")
    ] = ()
    processes: Annotated[
        int, Field(ge=1, le=16, description="Processes at each site, one per GPU; above 1 torchrun starts them")
    ] = 1


class Script(ScriptOptions):
    """A training program: Python that uses the `fedward` module."""

    files: dict[str, str] = {}
    """Text by key of the ConfigMap; empty where the trainer image holds the program."""

    def paths(self) -> dict[str, str]:
        """Return the texts by path. Keys have no slashes: `models.unet.py` stands for `models/unet.py`."""

        def path(key: str) -> str:
            is_module = key.endswith(".py") and key != self.entry
            return key.removesuffix(".py").replace(".", "/") + ".py" if is_module else key

        return {path(key): text for key, text in self.files.items()}


class Model(Frozen):
    """What is trained: a network with the built-in segmentation task, a MONAI bundle, or a training program."""

    network: Network | None = None
    bundle: Bundle | None = None
    script: Script | None = None
    initial: Annotated[
        str | None,
        Field(pattern=r"^[0-9a-f]{64}$", description="SHA-256 of the weights to start from; None: random weights"),
    ] = None
    local: Annotated[
        tuple[Annotated[str, Field(min_length=1, max_length=256)], ...],
        Field(max_length=64, description="Shell patterns of tensors that each site keeps to itself, such as head.*"),
    ] = ()

    @property
    def is_built_in(self) -> bool:
        """Whether the built-in segmentation task trains it."""
        return self.bundle is None and self.script is None


class LabelValue(Frozen):
    """The value of a region in a predicted label map."""

    region: Annotated[RegionName, Field(description="A key of data.regions")]
    value: Annotated[int, Field(ge=1, le=65535, description="Its value in the label map")]


class Data(Frozen):
    """What each site trains on; the site's policy maps `dataset` to a volume."""

    dataset: Annotated[Name, Field(description="Matched by name against each site's SitePolicy.datasets")]
    format: Annotated[
        Literal["auto", "brats2018", "brats2021", "brats2023", "decathlon", "nnunet", "files"],
        Field(description="Layout of the folder; auto detects it, files leaves reading to the training program"),
    ] = "auto"
    modalities: Annotated[
        tuple[Annotated[str, Field(max_length=32)], ...],
        Field(min_length=1, max_length=16, description="Which volumes a case must have, in channel order"),
    ] = ("t1c", "t1n", "t2w", "t2f")
    regions: (
        Annotated[
            dict[
                RegionName,
                Annotated[tuple[Annotated[str, Field(max_length=64)], ...], Field(min_length=1, max_length=64)],
            ],
            Field(
                min_length=1,
                max_length=MOST_REGIONS,
                description="What to segment: each region by the names of its labels in dataset.json; "
                "BraTS' wt, tc and et where left out",
            ),
        ]
        | None
    ) = None
    patient_pattern: (
        Annotated[
            str,
            Field(
                max_length=256,
                description="Regular expression whose first group is the patient in a case's name; all cases of a "
                "patient fall on one side of the split",
            ),
        ]
        | None
    ) = None
    validation_fraction: Annotated[float, Field(gt=0, lt=1, description="Share of patients held out at each site")] = (
        0.2
    )
    unreadable_cases: Annotated[
        Literal["skip", "stop"],
        Field(description="Whether a case that cannot be read is left out and counted, or stops the site"),
    ] = "skip"
    label_values: (
        Annotated[
            tuple[LabelValue, ...],
            Field(
                min_length=1,
                max_length=MOST_REGIONS,
                description="Values in predicted label maps; where regions overlap, a later one covers an earlier one",
            ),
        ]
        | None
    ) = Field(None, exclude_if=_is_unset)


class Optimizer(Frozen):
    """A class of torch.optim by name, with its learning rate."""

    name: Annotated[Literal["Adam", "AdamW", "SGD"], Field(description="Class of torch.optim")] = "Adam"
    lr: Annotated[float, Field(gt=0, le=10, description="Learning rate")] = 1e-4
    weight_decay: Annotated[float, Field(ge=0, le=1, description="Weight decay")] = 0.0
    schedule: Annotated[
        Literal["constant", "cosine", "polynomial"],
        Field(description="How the learning rate falls over all rounds; polynomial is nnU-Net's (1 - t)^0.9"),
    ] = "constant"

    def rate(self, round_number: int, rounds: int) -> float:
        """Return the learning rate of a round, 1 to `rounds`."""
        elapsed = (round_number - 1) / rounds if rounds else 0.0
        factors: dict[str, float] = {
            "constant": 1.0,
            "cosine": (1 + math.cos(math.pi * elapsed)) / 2,
            "polynomial": (1 - elapsed) ** 0.9,
        }
        return self.lr * factors[self.schedule]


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

    @model_validator(mode="after")
    def _one_of_them(self) -> DifferentialPrivacy:
        if (self.noise_multiplier is None) == (self.target_epsilon is None):
            raise ValueError('needs exactly one of "noiseMultiplier" and "targetEpsilon"')
        return self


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

    @model_validator(mode="after")
    def _window_has_a_width(self) -> Normalization:
        if self.lower >= self.upper:
            raise ValueError("lower must be below upper")
        return self


class Augmentation(Frozen):
    """Random changes of training crops, besides mirroring."""

    probability: Annotated[
        float, Field(ge=0, le=1, description="Of rotation with scaling, of gamma and of noise, each by itself")
    ] = 0.2
    rotation: Annotated[
        float, Field(ge=0, le=180, description="Largest angle in degrees; thick slices turn only in their plane")
    ] = 0.0
    scaling: Annotated[float, Field(ge=0, le=0.5, description="Largest relative change of size")] = 0.0
    gamma: Annotated[float, Field(ge=0, le=0.5, description="Largest distance of the exponent from 1")] = 0.0
    noise: Annotated[float, Field(ge=0, le=1, description="Largest standard deviation of Gaussian noise")] = 0.0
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
                description="Optimiser steps in a round, the same at every site; replaces localEpochs",
            ),
        ]
        | None
    ) = None
    proximal: Annotated[
        float,
        Field(ge=0, le=100, description="FedProx: weight μ of the pull towards the global model (Li et al., 2020)"),
    ] = 0.0
    batch_size: Annotated[int, Field(ge=1, le=256, description="Crops in a step")] = 1
    optimizer: Annotated[Optimizer, Field(description="Made anew each round")] = Optimizer()
    loss: Annotated[
        Literal["DiceFocal", "DiceCE"], Field(description="Sum of Dice and focal, or of Dice and cross-entropy")
    ] = "DiceFocal"
    amp: Annotated[bool, Field(description="Mixed precision where there is a GPU")] = True
    patch: Annotated[
        tuple[Voxels, ...],
        Field(
            min_length=2,
            max_length=3,
            description="Voxels of a training crop and of the sliding window, two numbers for 2D images; "
            "a smaller scan is padded to it",
        ),
    ] = (128, 128, 128)
    spacing: (
        Annotated[
            tuple[Millimetres, ...],
            Field(
                min_length=2,
                max_length=3,
                description="Millimetres between voxels that every case is resampled to; as it is where left out",
            ),
        ]
        | None
    ) = None
    cache_rate: Annotated[float, Field(ge=0, le=1, description="Largest share of the cases kept prepared on disk")] = (
        1.0
    )
    weight_cap: (
        Annotated[
            int,
            Field(ge=1, description="Most training cases that a site counts for; limits the effect of a false number"),
        ]
        | None
    ) = None
    # Left out where it is not set, so that sites of the version before can read the plan.
    differential_privacy: (
        Annotated[DifferentialPrivacy, Field(description="Differential privacy for each patient")] | None
    ) = Field(None, exclude_if=_is_unset)
    activation: (
        Annotated[
            Literal["sigmoid", "softmax"],
            Field(description="softmax for regions that exclude each other; sigmoid, if left out, lets them overlap"),
        ]
        | None
    ) = Field(None, exclude_if=_is_unset)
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
    ) = Field(None, exclude_if=_is_unset)
    mirror: (
        Annotated[
            tuple[Axis, ...],
            Field(
                max_length=3,
                description="Axes along which crops are mirrored at random: 0 left-right, 1 front-back, 2 foot-head; "
                "if left out, all but those that the names of labels refer to",
            ),
        ]
        | None
    ) = Field(None, exclude_if=_is_unset)
    augmentation: Annotated[Augmentation, Field(description="Random changes of training crops")] | None = Field(
        None, exclude_if=_is_unset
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
        ]
        | None
    ) = Field(None, exclude_if=_is_unset)
    warmup_steps: (
        Annotated[
            int, Field(ge=0, le=10_000, description="Steps at the start of each round in which the learning rate rises")
        ]
        | None
    ) = Field(None, exclude_if=_is_unset)


class Rounds(Frozen):
    """How many rounds, and when one closes."""

    count: Annotated[int, Field(ge=0, le=MOST_ROUNDS)]
    """0 evaluates the first model at every site, without training."""
    patience: Annotated[int, Field(ge=1)] | None = None
    """Evaluations without a better model after which training ends early."""
    quorum: Annotated[int, Field(ge=1)]
    """Updates that may close a round at its deadline."""
    deadline_s: Annotated[float, Field(gt=0)]
    grace_s: Annotated[float, Field(ge=0)]


def secure_quorum(nsites: int) -> int:
    """Return the smallest quorum for secure aggregation.

    A sum of two updates would tell each of the two sites the other's, and with half of the sites or less a malicious
    hub could have two different sums of a round unmasked.
    """
    return max(3, nsites // 2 + 1)


_SLACK = 1e-9  # 1 / 0.1 may come out a hair above 10, and means 10


class _Rule(Frozen):
    """How updates become the next model."""

    @model_validator(mode="before")
    @classmethod
    def _sums_are_enough(cls, values: Any) -> Any:
        if isinstance(values, dict) and values.get("secure") and "secure" not in cls.model_fields:
            raise ValueError("robust rules need single updates; remove secure, or use FedAvg")
        return values

    @property
    def is_secure(self) -> bool:
        """Whether the hub receives only the sum of the updates."""
        return False

    @property
    def fewest_updates(self) -> int:
        """The least number of updates for which the rule's guarantee holds; a quorum below it is refused."""
        return 1


class _WeightedMean(_Rule):
    """A rule that needs nothing but the weighted sum of the updates."""

    # Left out where it is not set, so that sites of the version before can read the plan.
    secure: bool = Field(
        False,
        exclude_if=lambda value: not value,
        description="Secure aggregation (Bonawitz et al., 2017): the hub receives only the sum of the updates",
    )

    @property
    def is_secure(self) -> bool:
        """Whether the hub receives only the sum of the updates."""
        return self.secure


class FedAvg(_WeightedMean):
    """Weighted mean of the updates (McMahan et al., 2017)."""

    algorithm: Annotated[Literal["FedAvg"], Field(description="The rule")] = "FedAvg"


class FedAvgM(_WeightedMean):
    """FedAvg with momentum at the server (Hsu et al., 2019)."""

    algorithm: Annotated[Literal["FedAvgM"], Field(description="The rule")]
    server_momentum: Annotated[
        float, Field(ge=0, lt=1, description="Share of the last step that the next one keeps")
    ] = 0.9
    server_learning_rate: Annotated[float, Field(gt=0, le=10, description="Factor on the averaged update")] = 1.0


class _Adaptive(_WeightedMean):
    """Adaptive optimisation at the server (Reddi et al., 2021)."""

    server_learning_rate: Annotated[float, Field(gt=0, le=10, description="Step size at the server")] = 0.01
    beta1: Annotated[float, Field(ge=0, lt=1, description="Decay of the first moment")] = 0.9
    beta2: Annotated[float, Field(ge=0, lt=1, description="Decay of the second moment")] = 0.99
    tau: Annotated[float, Field(gt=0, le=1, description="Degree of adaptivity, added to the denominator")] = 1e-3


class FedAdam(_Adaptive):
    """FedAdam (Reddi et al., 2021)."""

    algorithm: Annotated[Literal["FedAdam"], Field(description="The rule")]


class FedYogi(_Adaptive):
    """FedYogi (Reddi et al., 2021)."""

    algorithm: Annotated[Literal["FedYogi"], Field(description="The rule")]


class Median(_Rule):
    """Coordinate-wise median (Yin et al., 2018); weights are not used."""

    algorithm: Annotated[Literal["Median"], Field(description="The rule")]


class TrimmedMean(_Rule):
    """Coordinate-wise trimmed mean (Yin et al., 2018); weights are not used."""

    algorithm: Annotated[Literal["TrimmedMean"], Field(description="The rule")]
    trim: Annotated[float, Field(gt=0, lt=0.5, description="The share of sites cut off at each end, rounded down")] = (
        0.2
    )

    @property
    def fewest_updates(self) -> int:
        """The least number of which any are cut off; of fewer, the rule would only be a mean."""
        return math.ceil(1 / self.trim - _SLACK)


class Krum(_Rule):
    """(Multi-)Krum (Blanchard et al., 2017); weights are not used."""

    algorithm: Annotated[Literal["Krum"], Field(description="The rule")]
    byzantine: Annotated[int, Field(ge=0, description="Maximum number of malicious sites")] = 1
    keep: Annotated[int, Field(ge=1, description="How many updates are averaged; 1 is Krum, more is Multi-Krum")] = 1

    @property
    def fewest_updates(self) -> int:
        """The least number for which Krum holds, and `keep` of which can all be honest."""
        return max(2 * self.byzantine + 3, self.keep + self.byzantine)


class NormClippedMean(_Rule):
    """Weighted mean of updates whose L2 norm is clipped first (Sun et al., 2019)."""

    algorithm: Annotated[Literal["NormClippedMean"], Field(description="The rule")]
    max_norm: Annotated[float, Field(gt=0, description="L2 norm that an update is scaled down to")]


Aggregation = Annotated[
    FedAvg | FedAvgM | FedAdam | FedYogi | Median | TrimmedMean | Krum | NormClippedMean,
    Field(discriminator="algorithm"),
    BeforeValidator(lambda rule: {"algorithm": "FedAvg", **rule} if isinstance(rule, dict) else rule),
]


class NormClip(Frozen):
    """Scale the update down to an L2 norm of at most `max_norm`."""

    name: Annotated[Literal["normClip"], Field(description="The filter")]
    max_norm: Annotated[float, Field(gt=0, description="L2 norm that the update is scaled down to")]


class Percentile(Frozen):
    """Share only the largest part of the update, clipped (Li et al., 2019, section 2.2).

    `keep` is the share of parameters that leaves; their values are clipped to ±`clip`.
    """

    name: Annotated[Literal["percentile"], Field(description="The filter")]
    keep: Annotated[float, Field(gt=0, le=1, description="Share of the parameters that leaves, the largest first")] = (
        0.4
    )
    clip: Annotated[float, Field(gt=0, description="Bound on the magnitude of what leaves")] | None = None


class SparseVector(Frozen):
    """The sparse-vector technique (Li et al., 2019, algorithm 2); as in the paper, ε is per released parameter."""

    name: Annotated[Literal["svt"], Field(description="The filter")]
    keep: Annotated[float, Field(gt=0, le=1, description="Share of the parameters that leaves")] = 0.1
    epsilon1: Annotated[float, Field(gt=0, description="Privacy budget of the threshold, per released parameter")] = 1.0
    epsilon2: Annotated[float, Field(gt=0, description="Privacy budget of the comparisons, per released parameter")] = (
        1.0
    )
    epsilon3: Annotated[
        float, Field(gt=0, description="Privacy budget of the released values, per released parameter")
    ] = 1.0
    clip: Annotated[float, Field(gt=0, description="Bound on the magnitude of a parameter")] = 1e-4
    threshold: Annotated[float, Field(ge=0, description="Magnitude above which a parameter is released")] = 1e-6


class GaussianNoise(Frozen):
    """Clip to `max_norm`, then add Gaussian noise of `multiplier` × `max_norm` (Dwork & Roth, 2014)."""

    name: Annotated[Literal["gaussianNoise"], Field(description="The filter")]
    max_norm: Annotated[
        float, Field(gt=0, description="L2 norm that the update is scaled down to before noise is added")
    ]
    multiplier: Annotated[float, Field(gt=0, description="Standard deviation of the noise over maxNorm")]
    delta: Annotated[float, Field(gt=0, lt=1, description="The δ for which ε is stated")] = 1e-5


class Exclude(Frozen):
    """Tensors whose names match any of these shell patterns stay at the site: their difference is sent as zeros."""

    name: Annotated[Literal["exclude"], Field(description="The filter")]
    tensors: Annotated[
        tuple[Annotated[str, Field(max_length=256)], ...],
        Field(min_length=1, max_length=64, description="Shell patterns of tensors' names"),
    ]


Filter = Annotated[NormClip | Percentile | SparseVector | GaussianNoise | Exclude, Field(discriminator="name")]


class Privacy(Frozen):
    """Filters that the gateway runs over each update, in this order; the site's required filters come after them."""

    filters: Annotated[
        tuple[Filter, ...], Field(max_length=16, description="What the job asks for, in this order")
    ] = ()


class Evaluation(Frozen):
    """Every so many rounds each site evaluates the global model that it receives; the last model always."""

    every: Annotated[int, Field(ge=1, description="Rounds between evaluations")] = 1
    metric: Annotated[
        str,
        Field(
            max_length=64,
            description="The metric by which the best model is kept; where left out, dice for the built-in task, and "
            "the last model for other programs",
        ),
    ] = ""
    direction: Annotated[
        Literal["maximize", "minimize"], Field(description="Whether a higher or a lower metric is better")
    ] = "maximize"
    max_metrics: (
        Annotated[
            int,
            Field(
                ge=MOST_METRICS,
                le=2 * MOST_REGIONS + MOST_METRICS,
                description="Metrics that a site may report; 64 if left out. Only the built-in task may have more: "
                "two for each region, plus three",
            ),
        ]
        | None
    ) = Field(None, exclude_if=_is_unset)

    @property
    def most_metrics(self) -> int:
        """The number of metrics that a site may report."""
        return self.max_metrics or MOST_METRICS


def needed_metrics(regions: int) -> int:
    """Return the `evaluation.maxMetrics` with which the built-in task reports every score."""
    return max(MOST_METRICS, 2 * regions + 3)


class Transport(Frozen):
    """How updates are encoded and sent."""

    encoding: Annotated[Encoding, Field(description="How numbers are written in an update")] = "fp32"
    compression: Annotated[Literal["none", "zstd"], Field(description="How chunks are compressed")] = "none"

    @field_validator("encoding", mode="before")
    @classmethod
    def _is_available(cls, encoding: object) -> object:
        if encoding in ("bf16", "int8", "sparse"):
            raise ValueError(
                f"{encoding} is not available in this release; use fp16 or fp32 in a new job, and finish a job that "
                "has begun with the release that began it"
            )
        return encoding


class Plan(Frozen):
    """A resolved `FederatedJob`."""

    federation: Annotated[str, Field(pattern=r"^[a-z0-9.-]{1,253}$")]
    """The SPIFFE trust domain."""
    job: JobIdentity
    sites: Annotated[tuple[Name, ...], Field(min_length=1, max_length=256)]
    """Sorted; the order in which updates are added up."""
    seed: Annotated[int, Field(ge=0, lt=2**31)] = 0
    model: Model
    data: Data
    training: Training = Training()
    rounds: Rounds
    aggregation: Aggregation = FedAvg()
    privacy: Privacy = Privacy()
    evaluation: Evaluation = Evaluation()
    transport: Transport = Transport()
    active_deadline_s: Annotated[float, Field(gt=0)] | None = None
    _stored: bytes | None = PrivateAttr(None)

    @model_validator(mode="after")
    def _sums_hide_their_parts(self) -> Plan:
        if self.aggregation.is_secure and self.rounds.quorum < secure_quorum(len(self.sites)):
            raise ValueError(f"secure aggregation needs a quorum of {secure_quorum(len(self.sites))}")
        return self

    @property
    def allowed_metrics(self) -> int:
        """The largest `evaluation.maxMetrics` that hub and sites accept, because metrics leave without noise."""
        return needed_metrics(len(self.data.regions or ())) if self.model.network else MOST_METRICS

    def canonical(self) -> bytes:
        """Return the bytes that the digest is taken over.

        A plan that was read keeps its bytes, so that a release with more fields gives it the same digest. A new plan is
        JSON with sorted keys and no spaces, in UTF-8.
        """
        if self._stored is not None:
            return self._stored
        document = self.model_dump(mode="json", by_alias=True)
        return json.dumps(document, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()

    def digest(self) -> bytes:
        """Return the SHA-256 of the canonical form, 32 bytes."""
        return hashlib.sha256(self.canonical()).digest()

    @classmethod
    def parse(cls, text: bytes) -> Plan:
        """Read a plan from JSON.

        Raises:
            pydantic.ValidationError: the text is not a plan.
        """
        plan = cls.model_validate_json(text)
        plan._stored = bytes(text)
        return plan

    def model_copy(self, *, update: Mapping[str, Any] | None = None, deep: bool = False) -> Self:
        """Copy the plan; a changed copy is a new plan with a digest of its own."""
        copy = super().model_copy(update=update, deep=deep)
        if update:
            copy._stored = None
        return copy

    def __eq__(self, other: object) -> bool:
        """Compare the settings, however they were stored."""
        return isinstance(other, Plan) and self.__dict__ == other.__dict__


def explain_unreadable(error: ValidationError) -> str:
    """Return in one line why `Plan.parse` refused a stored plan, and what to do."""
    first = error.errors()[0]
    field = ".".join(map(str, first["loc"]))[:100]
    if first["type"] in ("extra_forbidden", "literal_error", "union_tag_invalid"):
        return f"the plan's {field} needs a newer release of Fedward; upgrade this installation"
    if first["type"] == "value_error":
        return f"the plan cannot be used: {field or 'plan'}: {first['msg'].removeprefix('Value error, ')}"
    return f"the plan is damaged or of a newer release ({field or 'plan'}: {first['msg']}); restore it, or upgrade"
