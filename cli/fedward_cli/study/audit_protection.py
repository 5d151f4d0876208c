"""What protected the results of one job, according to its records in an audit log of any release."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from fedward_cli.privacy.wording import WHOLE_SITE, change_of, collusion, flaw_of, shown, summed_sites
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.privacy.loss import Loss, loss_of_updates
from fedward_protocol.privacy.score_noise import NoisyScores

Facts = Mapping[str, Any]


@dataclass(slots=True)
class Protection:
    """Collects from a job's audit records how its updates and scores were protected.

    The caller must add an update or a set of scores only once, even if it was sent several times.

    Attributes:
        terms: The job's limits and privacy settings as recorded at its last connection; empty in the logs of earlier
            releases.
        filtered: The ε and δ that the gateway's filters gave each update; 0 without a guarantee.
        reported: For each update, the ε and δ that a patient had spent in the job, as the trainer reported them.
        uploads: The number of updates that were sent. Of the others, only what `ready` records has left.
        unmasked: The number of updates that the hub could read.
        colluding: The number of sites that may collude with the hub if each site adds only a share of the noise.
        exact_scores: The number of sets of scores that left without noise.
        summed_with: The other sites of the last secure sum to which the site has added its test.
        noise: The privacy guarantee of the scores that left with noise.
        unit: What the ε holds for: a "patient", or a "case" if the trainer reported that no patients are declared.
    """

    terms: Facts = field(default_factory=dict)
    filtered: list[tuple[float, float]] = field(default_factory=list)
    reported: list[tuple[float, float]] = field(default_factory=list)
    rounds: set[int] = field(default_factory=set)
    uploads: int = 0
    unmasked: int = 0
    colluding: int = 0
    exact_scores: int = 0
    summed_with: tuple[str, ...] = ()
    noise: NoisyScores | None = None
    unit: str = "patient"

    def add_terms(self, facts: Facts) -> None:
        """Note the terms in the record of a connection. A later declaration does not cover what was sent before it."""
        self.terms = facts.get("terms") or self.terms
        if Trait.PATIENTS_UNDECLARED in facts.get("traits", ()):
            self.unit = "case"
        elif "terms" in facts and not (self.reported or self.noise):
            self.unit = "patient"

    def add_cost(self, facts: Facts) -> None:
        self.filtered.append((facts.get("epsilon") or 0, facts.get("delta") or 0))
        self.reported.append((facts.get("reported_epsilon") or 0, facts.get("reported_delta") or 0))
        self.rounds.add(facts["round"])
        self.colluding = facts.get("colluding_sites", 0)

    def add_upload(self, facts: Facts) -> None:
        self.uploads += 1
        self.unmasked += not facts.get("masked_with")

    def add_scores(self, facts: Facts) -> None:
        if "scores_epsilon" in facts:
            self.noise = NoisyScores(facts["scores_epsilon"], facts["scores_delta"], validations=0)
        else:
            self.exact_scores += 1

    def add_summed_test(self, facts: Facts, site: str) -> None:
        self.summed_with = tuple(sorted(set(facts["members"]) - {site}))
        self.exact_scores += 1

    @property
    def patient_loss(self) -> Loss | None:
        """The largest patient-level privacy loss that the trainer reported; None unless every update had one."""
        if not self.reported or not all(epsilon for epsilon, _ in self.reported):
            return None
        epsilons, deltas = zip(*self.reported, strict=True)
        return Loss(max(epsilons), max(deltas), self.terms.get("epsilon_of_change"))

    def rows(self) -> Iterator[tuple[str, str]]:
        if self.filtered:
            yield "Updates", "; ".join(self._updates())
            yield f"Training {self.unit}s", "; ".join(self._training()) or "no guarantee"
        if self.exact_scores:
            yield "Held-out patients", "no guarantee: scores left without noise"
        elif self.noise:
            loss = Loss(self.noise.epsilon, self.noise.delta, self.noise.epsilon_of_change)
            yield f"Held-out {self.unit}s", _rated(loss, f"; {change_of(loss)}")
        if self.summed_with:
            others = ", ".join(self.summed_with)
            yield "Test", f"added to those of {others} by secure aggregation; the total has no minimum group size"
        if initial := self.terms.get("initial"):
            yield "First weights", f"supplied ({initial[:12]}); what they reveal of patients is not limited"

    def _updates(self) -> Iterator[str]:
        allowed = f", of at most {self.terms['most_updates']}" if self.terms else ""
        yield f"{self.uploads} sent{allowed}"
        if unsent := len(self.filtered) - self.uploads:
            yield f"{unsent} more announced and charged, but not sent"
        if self.unmasked:
            yield "the hub could read them"
        elif self.terms:
            yield f"the hub could read only sums of {summed_sites(self.terms['quorum'], self.terms['sites'])}"
        else:
            yield "they left under secure aggregation, whose quorum was not recorded"

    def _training(self) -> Iterator[str]:
        if whole_site := loss_of_updates(self.filtered):
            yield f"for {WHOLE_SITE}: {_rated(whole_site)}"
        if loss := self.patient_loss:
            condition = f", if {collusion(self.colluding)}" if self.colluding else ""
            source = "the trainer" if self.terms.get("built_in", True) else "the foreign code"
            yield f"as {source} reports: {_rated(loss, f'{condition}; {change_of(loss)}')}"
            if len(self.reported) > len(self.rounds):
                yield "rounds were repeated, so ε is larger; the table above includes them"


def _rated(loss: Loss, details: str = "") -> str:
    flaw = flaw_of(loss)
    return f"no guarantee, because {flaw}" if flaw else shown(loss) + details
