"""The statistics of a site's dataset: aggregates over its usable cases, never a list of cases."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from fedward_protocol.datasets.classes import LONGEST_NAME, MOST_CLASSES, MOST_TARGETS, class_name
from fedward_protocol.datasets.image_sizes import ImageSizes
from fedward_protocol.plan import MOST_REGIONS, Axis, Frozen
from fedward_protocol.plan.base import is_unset

Count = Annotated[int, Field(ge=0, le=10_000_000)]
PerAxis = Annotated[tuple[Annotated[float, Field(gt=0)], ...], Field(min_length=2, max_length=3)]
"""One number for each `Axis`; two for 2D images."""
COARSENINGS = (2, 4, 8, 16)
"""The factors by which a site coarsens the in-plane spacing to measure the Dice that its masks keep."""

SHARE_ON_EACH_SIDE = 0.25
"""The share of a label's patients who must have it on each side of an axis, for `twoSidedAxes` to list that axis."""


class ChannelStatistics(Frozen):
    """The intensities of one channel within the labelled regions, unless it is among `wholeScanChannels`."""

    name: str = Field(max_length=32, description="Name of the channel, as in data.modalities")
    hounsfield: bool = Field(description="Whether the values are Hounsfield units")
    mean: float = Field(description="Mean")
    std: float = Field(ge=0, description="Standard deviation")
    lower: float = Field(description="0.5th percentile")
    upper: float = Field(description="99.5th percentile")


class LabelStatistics(Frozen):
    """One label, or one region of several labels, that the dataset declares."""

    name: str = Field(max_length=64, description="Name in the dataset")
    value: int = Field(ge=1, le=65535, description="Its value in a label map")
    drawn: bool = Field(True, description="False if the site declares that it has not drawn this label")
    cases: Count | None = Field(None, description="Cases that contain it; left out if too few patients have or lack it")
    one_piece: bool | None = Field(
        None, exclude_if=is_unset, description="Whether it is one connected piece in every case that contains it"
    )
    thickness: float | None = Field(
        None, gt=0, exclude_if=is_unset, description="Median length of a straight line through it, in millimetres"
    )
    kept_dice: tuple[Annotated[float, Field(ge=0, le=1)], ...] | None = Field(
        None,
        min_length=len(COARSENINGS),
        max_length=len(COARSENINGS),
        exclude_if=is_unset,
        description="Mean Dice that its masks keep at 2, 4, 8 and 16 times the spacing of the two finest axes",
    )
    two_sided_axes: tuple[Axis, ...] | None = Field(
        None,
        max_length=3,
        exclude_if=is_unset,
        description="Axes along which it occurs on each side of the scan's middle, in a quarter of the patients who "
        "have it and in at least minCases",
    )

    @property
    def is_described(self) -> bool:
        """Return whether the statistics show that at least `minCases` patients have the label."""
        return bool(self.cases or self.thickness or self.kept_dice)


class ClassStatistics(Frozen):
    """One class of a target."""

    name: str = Field(max_length=LONGEST_NAME, description="Name in the dataset")
    cases: Count | None = Field(None, description="Cases that have it; left out if that would reveal a small group")


class TargetStatistics(Frozen):
    """One column of a table of labels, or the folders of classes."""

    name: str = Field(max_length=LONGEST_NAME, description="Name in the dataset")
    classes: tuple[ClassStatistics, ...] = Field(max_length=MOST_CLASSES, description="Those that enough patients have")


class Statistics(Frozen):
    """The summary of a dataset from which a job is configured."""

    format: str = Field(max_length=32, description="Layout of the folder, as in data.format")
    cases: Count = Field(description="Usable cases")
    patients: Count = Field(description="Their patients")
    spacing: PerAxis = Field(description="Median distance between voxels, in millimetres")
    fine_spacing: PerAxis = Field(description="Its 10th percentile")
    coarse_spacing: PerAxis = Field(description="Its 90th percentile")
    extent: PerAxis = Field(description="Median size of the box around the non-zero voxels, in millimetres")
    nonzero_fraction: float = Field(ge=0, le=1, description="Median share of a scan that this box covers")
    channels: tuple[ChannelStatistics, ...] = Field(min_length=1, max_length=16, description="In the dataset's order")
    labels: tuple[LabelStatistics, ...] = Field(
        max_length=MOST_REGIONS, description="Where they overlap, a later one covers an earlier one in a label map"
    )
    overlapping: bool = Field(description="Whether a voxel can have several labels")
    sided_axes: tuple[Axis, ...] = Field(
        (), max_length=3, description="Axes along which two labels of similar size keep their order, as kidneys do"
    )
    # With a default in the schema, the API server would add the field to stored statistics.
    targets: tuple[TargetStatistics, ...] = Field(
        default_factory=tuple,
        max_length=MOST_TARGETS,
        exclude_if=lambda targets: not targets,
        description="What can be classified",
    )
    incomplete_channels: tuple[Annotated[str, Field(max_length=32)], ...] = Field(
        default_factory=tuple,
        max_length=16,
        exclude_if=lambda channels: not channels,
        description="Channels that the dataset declares, and that some or all of its cases lack",
    )
    layers: tuple[Annotated[int, Field(ge=1, le=65535)], ...] = Field(
        default_factory=tuple,
        max_length=MOST_REGIONS,
        exclude_if=lambda values: not values,
        description="Values of the labels in their declared order, if they are stored apart and so could overlap",
    )
    image_sizes: ImageSizes | None = Field(
        None,
        exclude_if=is_unset,
        description="Whether 2D images without a spacing differ in size, and whether their labels grow with them",
    )
    whole_scan_channels: tuple[Annotated[str, Field(max_length=32)], ...] = Field(
        default_factory=tuple,
        max_length=16,
        exclude_if=lambda channels: not channels,
        description="Channels whose intensities are those of whole scans, because too few patients have a label",
    )
    fully_named_targets: tuple[Annotated[str, Field(max_length=LONGEST_NAME)], ...] = Field(
        default_factory=tuple,
        max_length=MOST_TARGETS,
        exclude_if=lambda targets: not targets,
        description="Targets whose counts leave out cases, but only such without a class",
    )
    has_unnamed_labels: bool | None = Field(
        None,
        exclude_if=is_unset,
        description="True if a label is left out, because the files of fewer than minCases patients name it",
    )

    def describes_foreground(self, channel: ChannelStatistics) -> bool:
        """Return whether a channel's intensities are known to be those within the labelled regions."""
        if channel.name in self.whole_scan_channels:
            return False
        # Stored statistics may lack that list, but then describe none of their labels either.
        return any(label.is_described for label in self.labels)

    @property
    def is_in_pixels(self) -> bool:
        """Return whether these are 2D images without a spacing, such as PNG and JPEG."""
        return self.spacing == self.fine_spacing == self.coarse_spacing == (1, 1)

    def with_declared_labels(self) -> Statistics:
        """Return a copy whose labels have only what the dataset declares, and nothing that was measured in masks.

        Labels that could overlap count as overlapping. The channels' intensities stay.
        """
        labels = [LabelStatistics(name=each.name, value=each.value, drawn=each.drawn) for each in self.labels]
        places = {value: place for place, value in enumerate(self.layers)}
        labels.sort(key=lambda each: places.get(each.value, 0))
        overlapping = bool(self.layers) or self.overlapping
        image_sizes = self.image_sizes if self.image_sizes in (None, "OneSize") else "Mixed"
        declared = {"labels": tuple(labels), "overlapping": overlapping, "sided_axes": (), "image_sizes": image_sizes}
        return self.model_copy(update=declared)

    def target(self, name: str) -> TargetStatistics | None:
        """Return a target by any spelling of its name."""
        return next((target for target in self.targets if class_name(target.name) == class_name(name)), None)

    def names_all_classes(self, target: TargetStatistics) -> bool:
        """Return whether it is known that none of the target's classes is too rare at this site to be named."""
        is_counted = sum(each.cases or 0 for each in target.classes) >= self.cases
        return is_counted or target.name in self.fully_named_targets


class DatasetSize(Frozen):
    """The part of a dataset's statistics from which its own hospital estimates a job's disk space."""

    cases: Count = Field(description="Usable cases")
    patients: Count = Field(description="Their patients")
    spacing: PerAxis = Field(description="Median distance between voxels, in millimetres")
    fine_spacing: PerAxis = Field(description="Its 10th percentile")
    extent: PerAxis = Field(description="Median size of the box around the non-zero voxels, in millimetres")
    nonzero_fraction: float = Field(ge=0, le=1, description="Median share of a scan that this box covers")

    @classmethod
    def of(cls, statistics: Statistics) -> DatasetSize:
        return cls(**{name: getattr(statistics, name) for name in cls.model_fields})
