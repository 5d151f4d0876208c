"""Describe the model that a job starts from (`model.initial`), with helpers that copy its settings to the job."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from fedward_autoconfig.spec.draft import ConfigurationError, Draft
from fedward_autoconfig.spec.fields import check_field
from fedward_protocol.classifier import THRESHOLD, thresholds_by_target
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.image_sizes import SizeRange
from fedward_protocol.plan import Frozen, Plan, Target

REASON = "as in model.initial"


class UnfitModelError(ConfigurationError):
    """The weights of `model.initial` cannot be loaded into the job's model."""


@dataclass(frozen=True, slots=True)
class EarlierModel:
    """What is known about the weights of `model.initial`.

    Attributes:
        plan: The plan of the job whose final model has these weights.
        thresholds: A classifier's decision thresholds by the key of a class, or a segmentation's smallest sizes by
            region; None if they were not recorded.
        has_local_layers: Whether the weights include a site's values of `model.local`.
        image_size_range: What stands in for `training.imageSizeRange` if the plan is from before that field.
        absent_sites: The sites that the plans of its jobs list, but whose updates are known not to be in the weights.
        forgotten_sites: The sites of its latest training whose data do not train in the new job. None if only their
            names are known, as on a cluster.
        has_cohorts: Whether its sites have recorded their patients' splits, as a hospital's gateway does.
        rescored_sites: The sites that trained it, and whose held-out patients a local evaluation scores again.
    """

    plan: Plan
    thresholds: Mapping[str, float] | None = None
    has_local_layers: bool = False
    image_size_range: SizeRange | None = None
    absent_sites: frozenset[str] = frozenset()
    forgotten_sites: tuple[str, ...] | None = None
    has_cohorts: bool = True
    rescored_sites: frozenset[str] = frozenset()

    @property
    def training_sites(self) -> tuple[str, ...]:
        """The sites known to have trained the weights, in their own job or its ancestors. A MONAI bundle names none."""
        listed = {site for ancestor in self.plan.lineage for site in ancestor.sites}
        return tuple(sorted(listed - self.absent_sites))

    def threshold_of(self, position: int) -> float | None:
        """Return the probability from which the target at `position` is predicted as its second class.

        Return None if the threshold is unknown, or the target has more than two classes.
        """
        target = (self.plan.data.targets or ())[position]
        if self.thresholds is None or len(target.classes or ()) != 2:
            return target.threshold
        return thresholds_by_target(self.plan.data, self.thresholds).get(position, THRESHOLD)


def inherit_field(draft: Draft, field: str, value: Any) -> None:
    """Set a field to `value`, which comes from the plan of `model.initial`, unless it is None or the field is set."""
    check_field(field)
    if value is not None:
        draft.choose(field, as_json(value), REASON)


def names_brats(draft: Draft) -> bool:
    """Return whether a job trains, and its `data.format` is a BraTS layout, which implies channels and regions."""
    return str(draft.get("data.format")).startswith("brats") and not draft.only_evaluates


def outputs(targets: Iterable[Target]) -> list[list[str]]:
    """Return a list for each target with its name and then its classes, all in normalised spelling for comparison."""
    return [[class_name(name) for name in (target.name, *(target.classes or ()))] for target in targets]


def as_json(value: Any) -> Any:
    """Return a plan's value as camelCase JSON."""

    def fields(section: Frozen) -> dict[str, Any]:
        return section.model_dump(mode="json", by_alias=True, exclude_none=True)

    return json.loads(json.dumps(value, default=fields))
