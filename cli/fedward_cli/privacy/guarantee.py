"""The statement of a privacy guarantee, from which plan, review, summary, report and model card all print."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import ClassVar

from fedward_cli.privacy.wording import WHOLE_SITE, change_of, collusion, flaw_of, shown
from fedward_protocol.privacy.loss import Loss


class Scope(StrEnum):
    """Whose data a guarantee is about."""

    TRAINING = "training"
    HELD_OUT = "validation or test"
    SITE = "site"


@dataclass(frozen=True, slots=True)
class Guarantee:
    """What one kind of noise guarantees, to whom, and under which assumptions.

    Attributes:
        unit: "patient" only if the dataset is known to declare its patients, and otherwise "case".
        colluding_sites: How many other sites may collude with the hub, if each site adds only a share of the noise.
    """

    OUTSIDE: ClassVar[tuple[str, ...]] = ("counts", "timing", "error codes", "any statistics for planning")
    """What leaves a hospital without noise in any job."""

    scope: Scope
    loss: Loss
    unit: str = "case"
    colluding_sites: int = 0

    @property
    def whom(self) -> str:
        """A phrase such as "each training patient"."""
        return WHOLE_SITE if self.scope is Scope.SITE else f"each {self.scope} {self.unit}"

    @property
    def condition(self) -> str:
        """The assumption about other sites, as a clause that follows a claim; empty if there is none."""
        return f" if {collusion(self.colluding_sites)}" if self.colluding_sites else ""

    @property
    def figures(self) -> str:
        """The ε and δ, followed by the ε for replaced data where that is another one."""
        return shown(self.loss) if self.scope is Scope.SITE else f"{shown(self.loss)}; {change_of(self.loss)}"

    @property
    def neighbours(self) -> str:
        """A clause on the two datasets that ε compares."""
        if self.scope is Scope.SITE:
            return "ε compares any two datasets"
        return f"ε compares a {self.unit}'s contribution with none, and takes their number and split as known"

    @property
    def caveat(self) -> str:
        """A sentence that warns if the guarantee is not one for patients; empty otherwise."""
        if self.scope is Scope.SITE or self.unit == "patient":
            return ""
        return (
            "Unless the dataset declares its patients, ε holds for each case, and is larger for a person with several."
        )

    @property
    def statement(self) -> str:
        """A sentence with the whole claim, or with the reason why there is none."""
        if flaw := flaw_of(self.loss):
            return f"That is no guarantee: {flaw}."
        return f"That gives {self.whom} differential privacy with {self._with_change}{self.condition}."

    @property
    def label(self) -> str:
        """The same as `statement`, for the cell of a table."""
        if flaw := flaw_of(self.loss):
            return f"None: {flaw}."
        return f"Differential privacy of {self.whom}, {self._with_change}{self.condition}."

    @property
    def _with_change(self) -> str:
        return shown(self.loss) if self.scope is Scope.SITE else f"{shown(self.loss)} ({change_of(self.loss)})"
