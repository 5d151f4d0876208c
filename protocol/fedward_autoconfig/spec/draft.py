"""A job's spec while it is being completed: rules fill in only what the user left out."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeVar

from fedward_autoconfig.small_sites import SiteSize
from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES, Capabilities, Capability
from fedward_autoconfig.spec.fields import check_field, keys_of, read_field
from fedward_protocol.datasets.patient_split import estimate_training
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding
from fedward_protocol.networks.row import BuiltInNetwork
from fedward_protocol.networks.table import network_named
from fedward_protocol.plan.data import USUAL_VALIDATION_FRACTION

Effort = Literal["quick", "full"]
T = TypeVar("T")
NOISY_FILTERS = frozenset({"gaussianNoise", "svt"})


class ConfigurationError(ValueError):
    """A job cannot be configured; the message gives cause and remedy."""


@dataclass(frozen=True, slots=True)
class Choice:
    """A derived setting.

    Attributes:
        field: The setting's path below `spec`, such as "training.patch".
        value: The chosen value, in the types of JSON.
        reason: Why the rule chose this value.
        warning: What the user may not expect of this value.
    """

    field: str
    value: Any
    reason: str
    warning: Finding | None = None

    @property
    def loss(self) -> str:
        """The part of its recipe that the job has lost with this choice, and why; empty if there is none."""
        return loss_in(self.reason)


class Draft:
    """A job's spec while the configuration rules fill it in, with a record of each value that they chose.

    The arguments are those of `configure`. Every method that takes the dotted path of a field raises
    `UnknownFieldError` if jobs have no such field.
    """

    def __init__(
        self,
        given: Mapping[str, Any],
        effort: Effort,
        *,
        capabilities: Capabilities = ALL_CAPABILITIES,
        allows_profiles: bool = True,
        starts_from_resnet: bool = False,
        kept: Iterable[str] = (),
        site_sizes: Iterable[SiteSize] = (),
        earlier_scaling: Mapping[str, Any] | None = None,
    ) -> None:
        self.earlier_scaling = earlier_scaling or {}
        self.site_sizes = tuple(site_sizes)
        self.kept = {check_field(field) for field in kept}
        self.starts_from_resnet = starts_from_resnet
        self.capabilities = capabilities
        self.allows_profiles = allows_profiles
        self.spec: dict[str, Any] = _as_json(given)
        self.effort = effort
        self.choices: list[Choice] = []

    def can_use(self, capability: Capability) -> bool:
        """Return whether the job may use a feature that the last release lacks."""
        return capability in self.capabilities

    @property
    def is_quick(self) -> bool:
        return self.effort == "quick"

    @property
    def is_private(self) -> bool:
        return self.get("training.differentialPrivacy") is not None

    @property
    def filters(self) -> set[str]:
        """The names of the job's privacy filters."""
        return {each.get("name") for each in self.get("privacy.filters") or ()}

    @property
    def has_noise(self) -> bool:
        """Whether differential privacy or a filter of the job adds noise to the updates."""
        return self.is_private or not self.filters.isdisjoint(NOISY_FILTERS)

    @property
    def network(self) -> BuiltInNetwork:
        """The properties of the network that the job names so far, from the table of networks."""
        return network_named(self.get("model.network.name"))

    @property
    def has_slice_network(self) -> bool:
        return self.network.slices is not None

    @property
    def has_probe(self) -> bool:
        return self.network.is_probe

    @property
    def only_evaluates(self) -> bool:
        return bool(self.get("rounds.count") == 0)

    @property
    def held_out(self) -> float:
        """The share of a site's patients that is held out for validation and testing."""
        validation: float | None = self.get("data.validationFraction")
        return (USUAL_VALIDATION_FRACTION if validation is None else validation) + self.test_share

    @property
    def test_share(self) -> float:
        """The share of a site's patients that is tested, as `Data.test_share` gives it for the finished plan."""
        folds: int | None = self.get("data.fold.count")
        return 1 / folds if folds else self.get("data.testFraction") or 0

    @contextmanager
    def at_effort(self, effort: Effort) -> Iterator[None]:
        """Replace the job's effort, "quick" or "full", for the duration of the `with` block."""
        own = self.effort
        self.effort = effort
        try:
            yield
        finally:
            self.effort = own

    def usable(self, site: Statistics) -> Statistics:
        """Return what the rules may use of a site's statistics.

        Everyone with the model sees its settings, and ε does not cover them. Those of a private job must therefore not
        depend on anybody's masks.
        """
        return site.with_declared_labels() if self.is_private else site

    def training_samples(self, sites: Iterable[Statistics]) -> list[int]:
        """Estimate each site's training cases, or with differential privacy its training patients."""
        return [estimate_training(site.patients if self.is_private else site.cases, self.held_out) for site in sites]

    def get(self, field: str) -> Any:
        """Return the value of a field, or None if it has none yet."""
        return read_field(self.spec, field)

    def choose(self, field: str, value: T, reason: str) -> T:
        """Set a field unless it has a value, and return the value that applies.

        A field that `keep` has locked stays empty. `value` is still returned then, so that the rules can estimate
        sizes.
        """
        given: T | None = self.get(field)
        if given is not None:
            return given
        if any(f"{field}.".startswith(f"{kept}.") for kept in self.kept):
            return value
        self.overwrite(field, value, reason)
        return value

    def overwrite(self, field: str, value: Any, reason: str) -> None:
        """Set a field of the spec even if it already has a value or is locked, and record the reason.

        This is for configuration rules that add to a value that the user gave.
        """
        *parents, key = keys_of(field)
        section = self.spec
        for parent in parents:
            section[parent] = section.get(parent) or {}
            section = section[parent]
        section[key] = _as_json(value)
        self.record(field, value, reason)

    def record(self, field: str, value: Any, reason: str) -> None:
        """Record a chosen value and its reason, for a rule that has already written the value into the spec."""
        self.choices.append(Choice(check_field(field), _as_json(value), reason))

    def keep(self, *fields: str) -> None:
        """Prevent later rules from adding anything to these fields, even if they are empty."""
        self.kept.update(map(check_field, fields))

    def has_chosen(self, field: str) -> bool:
        """Return whether a rule has set a field."""
        check_field(field)
        return any(each.field == field for each in self.choices)

    def explain(self, field: str, text: str) -> None:
        """Append `text` to the recorded reason for a field's value. This does nothing if no rule chose the value."""
        check_field(field)
        self.choices = [
            replace(each, reason=f"{each.reason}; {text}") if each.field == field else each for each in self.choices
        ]

    def warn(self, field: str, warning: Finding) -> None:
        """Attach a warning to a field's chosen value. This does nothing if no rule chose the value."""
        check_field(field)
        self.choices = [replace(each, warning=warning) if each.field == field else each for each in self.choices]

    def note_loss(self, field: str, lost: str, cause: str) -> None:
        """End the reason for a chosen value with a part of its recipe that the job cannot have, and the cause."""
        self.explain(field, f"without {lost}, because {cause}")


def loss_in(reason: str) -> str:
    """Return what `Draft.note_loss` has added to a reason, or an empty text if the job has lost nothing."""
    found = re.search(r"(?:^|; )(without [^;]*, because .*)", reason)
    return found[1] if found else ""


def show_size(lengths: Iterable[float]) -> str:
    """Format a size: 32 × 48 × 32."""
    return " × ".join(f"{length:g}" for length in lengths)


def show_names(names: Iterable[str], most: int = 8) -> str:
    """Join the first `most` names with commas, and end with "and 3 more" if there are others."""
    listed = list(names)
    text = ", ".join(listed[:most]) or "none"
    return f"{text} and {len(listed) - most} more" if len(listed) > most else text


def _as_json(value: Any) -> Any:
    return json.loads(json.dumps(value, default=dict))
