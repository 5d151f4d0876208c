"""The features that the software versions at a job's sites support.

The configuration rules ask for a capability, and never compare versions themselves.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto, unique
from functools import partial
from operator import eq
from typing import Any

from fedward_autoconfig.spec.fields import read_field
from fedward_protocol.networks.row import BuiltInNetwork
from fedward_protocol.networks.table import NETWORKS

Release = tuple[int, int]
"""The major and the minor number of a version."""


class Provider(Enum):
    """The software whose version decides whether a job can use a feature.

    Attributes:
        SITE: the site's operator, gateway and inspection. A job's own image replaces none of them.
        TRAINER: the trainer image, which is the site's unless the job has its own.
        BOTH: the trainer applies a setting, and the site refuses a plan in which it does not know that setting.
    """

    SITE = auto()
    TRAINER = auto()
    BOTH = auto()


@dataclass(frozen=True, slots=True)
class Requirement:
    """What a capability needs, and how a job asks for it.

    Attributes:
        since: The first release that has the capability.
        provider: The software that must be of the release `since` or a later one.
        subject: The capability's name in a message, after "the job has".
        field: The path of the job's setting that needs the capability. The hub refuses it if a site is too old.
        is_used: Returns whether a value of `field`, which is not None, needs the capability.
        only_to_train: Whether a job that only evaluates can do without the capability.
        network: The network that the capability stands for.
        only_with: The path of a switch without which `field` does not need the capability.
    """

    since: Release
    provider: Provider
    subject: str
    field: str | None = None
    is_used: Callable[[Any], bool] = lambda _: True
    only_to_train: bool = False
    network: BuiltInNetwork | None = None
    only_with: str | None = None


_OF_NETWORKS = {
    name: Requirement(row.since, Provider.BOTH, f"a {name}", "model.network.name", partial(eq, name), network=row)
    for name, row in NETWORKS.items()
    if row.since
}


@unique
class Capability(Enum):
    """The features that older releases lack, each with the first release that supports it.

    When jobs get a new field, add a member whose `Requirement.field` is the path of that field. A new network
    needs no member, because its row in the table of networks serves as one.
    """

    SLICE_NETWORKS = replace(_OF_NETWORKS["ResNetUNet"], subject="a pretrained network for slices", field=None)
    LARGEST_COMPONENT = Requirement((0, 3), Provider.BOTH, "post-processing")
    TARGET_STATISTICS = Requirement((0, 3), Provider.SITE, "classes from the sites' statistics")
    FEWER_PROCESSES = Requirement((0, 3), Provider.BOTH, "more processes than a site has GPUs")

    MOBILENET = replace(_OF_NETWORKS["MobileNetUNet"], subject="a pretrained MobileNetUNet", field=None)
    BLUR = Requirement((0, 4), Provider.BOTH, "blur")
    THRESHOLD = Requirement((0, 4), Provider.BOTH, "a fixed threshold")
    PICTURE_SIZE = Requirement((0, 4), Provider.BOTH, "a fixed image size", "training.pictureSize")
    MUON = Requirement((0, 4), Provider.BOTH, "the optimiser Muon", "training.optimizer.name", lambda it: it == "Muon")
    # A site passes on any argument of a network, but an older trainer would take the stacked outputs for one.
    DEEP_SUPERVISION = Requirement(
        (0, 4), Provider.TRAINER, "deep supervision", "model.network.args.deep_supervision", bool, only_to_train=True
    )
    # The gateway adds the noise. An older image refuses such a plan, which is safer than exact scores for every image.
    SCORE_NOISE = Requirement((0, 4), Provider.SITE, "noise on its scores")

    STUDY_CONTROLLER = Requirement((0, 5), Provider.BOTH, "a controller in its study", "study.controller")
    STUDY_HUB_OPERATOR = Requirement((0, 5), Provider.BOTH, "a hub's operator in its study", "study.hubOperator")
    STUDY_RECIPIENTS = Requirement((0, 5), Provider.BOTH, "recipients in its study", "study.recipients")
    STUDY_LEGAL_BASIS = Requirement((0, 5), Provider.BOTH, "a legal basis in its study", "study.legalBasis")
    STUDY_RETENTION = Requirement((0, 5), Provider.BOTH, "a retention in its study", "study.retention")
    FIT_WINDOWS = Requirement((0, 5), Provider.BOTH, "fitted windows", "training.fitWindows")
    PREDICTION_CHECKS = Requirement((0, 5), Provider.BOTH, "checks of predictions", "training.predictionChecks")
    CHANNEL_DROPOUT = Requirement((0, 5), Provider.BOTH, "channels that may be missing", "training.channelDropout")
    INITIAL_OUTPUTS = Requirement((0, 5), Provider.BOTH, "outputs that are kept by name", "training.initialOutputs")

    ANCESTORS = Requirement((0, 6), Provider.BOTH, "a record of the jobs that trained model.initial")
    COARSE_PROFILE = Requirement((0, 6), Provider.BOTH, "a coarse scan profile", "training.coarseProfile", bool)
    PROBE = _OF_NETWORKS["DINOv2Probe"]
    LOGIT_SCALE = Requirement((0, 6), Provider.TRAINER, "a factor on its logits", "model.network.args.logit_scale")
    UPDATE_RMS = Requirement((0, 6), Provider.BOTH, "updates of a fixed size", "training.updateRms")
    SERVER_SCHEDULE = Requirement((0, 6), Provider.BOTH, "a schedule at the server", "aggregation.serverSchedule")

    SPLIT_SEED = Requirement((0, 7), Provider.BOTH, "a seed for its split", "data.splitSeed")
    NO_VALIDATION = Requirement((0, 7), Provider.BOTH, "no validation", "data.validationFraction", lambda it: it == 0)
    WEIGHT_EXPONENT = Requirement((0, 7), Provider.BOTH, "an exponent on weights", "aggregation.weightExponent")
    GUIDED_OUTLINES = Requirement((0, 7), Provider.TRAINER, "guided outlines", "model.network.args.guided")
    MOBILENET_CLASSIFIER = _OF_NETWORKS["MobileNetV3"]

    VALIDATION_SAMPLE = Requirement((0, 8), Provider.BOTH, "a sample for validation", "evaluation.sampleFraction")
    LABEL_CHECK_SAMPLE = Requirement((0, 8), Provider.BOTH, "a limit on its label check", "evaluation.labelCheckCases")

    FOLD = Requirement((0, 9), Provider.BOTH, "a fold of a cross-validation", "data.fold")
    ROBUST_SCALING = Requirement((0, 9), Provider.BOTH, "robust scaling", "training.robustScaling")
    MIRROR_PREDICTION = Requirement((0, 9), Provider.BOTH, "mirrored prediction", "training.mirrorPrediction")
    LESION = Requirement((0, 9), Provider.BOTH, "a lesion to classify", "data.lesion")
    SECURE_WEIGHT_EXPONENT = Requirement(
        (0, 9),
        Provider.BOTH,
        "an exponent on the weights of secure aggregation",
        "aggregation.weightExponent",
        only_with="aggregation.secure",
    )

    FIT_SPLIT = Requirement((0, 10), Provider.BOTH, "a split that is fitted to minCases", "data.fitSplit")
    EARLY_VALIDATION = Requirement((0, 10), Provider.BOTH, "an early validation", "evaluation.early")

    # An older trainer, and a hospital's review, refuse this argument even if it is false.
    MULTI_LEVEL = Requirement((0, 11), Provider.BOTH, "multi-level features", "model.network.args.multi_level")
    CENTERING_ROUNDS = Requirement(
        (0, 11), Provider.BOTH, "centering rounds", "training.differentialPrivacy.centeringRounds"
    )
    UNLABELLED = Requirement((0, 11), Provider.BOTH, "scans without labels", "data.format", partial(eq, "unlabelled"))
    DECISION_WEIGHTS = Requirement((0, 11), Provider.BOTH, "weights in its decision", "data.decisionWeights")
    PRIVATE_COMPONENT = Requirement(
        (0, 11),
        Provider.BOTH,
        "post-processing with differential privacy",
        "training.largestComponent",
        bool,
        only_with="training.differentialPrivacy",
    )
    COMPONENT_WITH_SCORE_NOISE = Requirement(
        (0, 11),
        Provider.BOTH,
        "post-processing with noise on its scores",
        "training.largestComponent",
        bool,
        only_with="evaluation.noise",
    )
    IMAGE_SIZE_RANGE = Requirement((0, 11), Provider.BOTH, "a range of image sizes", "training.imageSizeRange")

    CLASS_LEVEL = Requirement((0, 12), Provider.BOTH, "a level for its classes", "data.classLevel")
    POSITIVE_SHARES = Requirement((0, 12), Provider.BOTH, "a threshold from the classes' shares", "data.positiveShares")
    COMPACT_FEATURES = Requirement((0, 12), Provider.TRAINER, "features that take less memory")
    INITIAL_CHANNELS = Requirement((0, 12), Provider.BOTH, "channels that are kept by name", "training.initialChannels")
    INITIAL_TARGETS = Requirement((0, 12), Provider.BOTH, "classes that are kept by name", "training.initialTargets")
    COMPLETE_FEDBN = Requirement((0, 12), Provider.TRAINER, "FedBN for layers of any name")

    def is_needed_by(self, spec: Mapping[str, Any]) -> bool:
        """Return whether a job's spec, given as camelCase JSON, has a setting that needs this capability."""
        return _is_needed(self.value, spec)


Feature = Capability | BuiltInNetwork
"""Something that older releases may lack."""

_MEMBERS: dict[Feature, Feature] = {each.value.network: each for each in Capability if each.value.network}
"""The members that stand for a network, by that network."""
_REQUIREMENTS: dict[Feature, Requirement] = {each: each.value for each in Capability}
_REQUIREMENTS |= {NETWORKS[name]: row for name, row in _OF_NETWORKS.items() if NETWORKS[name] not in _MEMBERS}


@dataclass(frozen=True, slots=True)
class Obstacle:
    """Why a job cannot count on a capability.

    Attributes:
        cause: Why the capability is missing or unknown, as a clause that can follow "because".
        remedy: What the user can do to get the capability.
        is_certain: False if the capability may be there. Rules then do not choose it, but the user may.
    """

    capability: Feature
    cause: str
    remedy: str
    is_certain: bool = True

    def __str__(self) -> str:
        return f"{self.cause}; {self.remedy}"


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The features that a job can rely on, stored as the reasons why the others are missing or uncertain."""

    obstacles: tuple[Obstacle, ...] = ()

    @classmethod
    def of_sites(cls, versions: Iterable[str], *, has_own_image: bool = False) -> Capabilities:
        """Return the capabilities that all sites with these versions have.

        Args:
            versions: Each site's version of Fedward; empty text for a site that has not reported one.
            has_own_image: Whether the job replaces the sites' trainer image with one whose release is unknown.
        """
        releases = [_release(version) for version in versions]
        return cls(tuple(found for each in _REQUIREMENTS for found in _obstacles(each, releases, has_own_image)))

    def __contains__(self, capability: Feature) -> bool:
        return self.obstacle_to(capability) is None

    def obstacle_to(self, capability: Feature) -> Obstacle | None:
        """Return why a job cannot rely on a capability, or None if it can.

        If there are several reasons, one that proves the capability missing is preferred to one that leaves it
        uncertain.
        """
        wanted = _MEMBERS.get(capability, capability)
        found = (each for each in self.obstacles if _MEMBERS.get(each.capability, each.capability) is wanted)
        return max(found, key=lambda each: each.is_certain, default=None)

    def rules_out(self, capability: Feature) -> bool:
        """Return whether a capability is known to be missing, and not merely unknown."""
        obstacle = self.obstacle_to(capability)
        return obstacle is not None and obstacle.is_certain

    def with_obstacles(self, obstacles: Iterable[Obstacle]) -> Capabilities:
        """Return a new set that also lacks the capabilities named in `obstacles`."""
        return Capabilities((*self.obstacles, *obstacles))

    def conflicts(self, spec: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
        """Yield each field of a job that needs a feature which one of its sites or its image lacks.

        `spec` is the job's spec as camelCase JSON. Each pair has the field's path, and a text with cause and remedy.
        """
        for capability, row in _REQUIREMENTS.items():
            if row.field is not None and self.rules_out(capability) and _is_needed(row, spec):
                yield row.field, f"the job or its initial model has {row.subject}, but {self.obstacle_to(capability)}"


ALL_CAPABILITIES = Capabilities()


def with_older_sites(capabilities: Capabilities, *, of_0_2: bool, of_0_3: bool) -> Capabilities:
    """Return `capabilities` without the features that version 0.2 or 0.3 lacks, if the job has such a site.

    `of_0_2` and `of_0_3` say whether any of the job's sites runs that version.
    """
    versions = ["0.2"] if of_0_2 else ["0.3"] if of_0_3 else []
    return capabilities.with_obstacles(Capabilities.of_sites(versions).obstacles)


def _is_needed(row: Requirement, spec: Mapping[str, Any]) -> bool:
    if row.field is None or (row.only_to_train and read_field(spec, "rounds.count") == 0):
        return False
    if row.only_with is not None and not read_field(spec, row.only_with):
        return False
    value = read_field(spec, row.field)
    return value is not None and row.is_used(value)


def _obstacles(capability: Feature, releases: list[Release | None], has_own_image: bool) -> Iterator[Obstacle]:
    row = _REQUIREMENTS[capability]
    needed = _shown(row.since)
    if has_own_image and row.provider is not Provider.SITE:
        cause = f"the job's own image may be older than version {needed}"
        remedy = "set it in the job if the image is new enough, or remove spec.image"
        yield Obstacle(capability, cause, remedy, is_certain=False)
    if has_own_image and row.provider is Provider.TRAINER:
        return
    oldest = min(filter(None, releases), default=row.since)
    if oldest < row.since:
        cause = f"a site has version {_shown(oldest)}, and {needed} is needed"
        yield Obstacle(capability, cause, "upgrade older sites, or leave them out")
    elif None in releases:
        remedy = "create the job again once all its sites are connected"
        yield Obstacle(capability, "a site has not reported its version", remedy, is_certain=False)


def _release(version: str) -> Release | None:
    found = re.match(r"(\d+)\.(\d+)", version)
    return (int(found[1]), int(found[2])) if found else None


def _shown(release: Release) -> str:
    return ".".join(map(str, release))
