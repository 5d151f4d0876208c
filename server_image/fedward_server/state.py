"""The state of a federated job at the aggregator. `transitions` builds it from the job's events."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from fedward_autoconfig.spec.capabilities import Capabilities, Capability
from fedward_protocol.classifier import given_thresholds
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.healthy_sites import has_quorum
from fedward_protocol.label_check.evidence import Evidence
from fedward_protocol.label_check.verdicts import LabelJudgement, after_absence
from fedward_protocol.members import Members
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.headlines import Headline
from fedward_server.screening import Conduct
from fedward_server.selection import Selection

Step = pb.SumStep


class Phase(StrEnum):
    """What the job is doing, as in JobStatus.state."""

    WAITING = "Waiting"
    TRAINING = "Training"
    AGGREGATING = "Aggregating"
    EVALUATING = "Evaluating"
    COMPLETED = "Completed"
    FAILED = "Failed"


@dataclass(frozen=True, slots=True)
class Part:
    """A site's contribution to an aggregated round: its update, and its weight in the aggregate, from 0 to 1."""

    update: events.UpdateArrived
    share: float
    opened_at: float
    """When the round opened."""
    measure: events.Measure | None = None


@dataclass(frozen=True, slots=True)
class TimedRound:
    """How long a round took with its transfers and aggregation, and the site for which it waited longest."""

    seconds: float
    slowest_site: str
    scoring_s: float = 0.0
    """How much shorter the round would have been without validation and label check."""


@dataclass(frozen=True, slots=True)
class TimedValidation:
    """The slowest site's validation of a model, with any label check. `cases` is 0 if its scores were withheld."""

    site: str
    model_round: int
    seconds: float
    cases: int


@dataclass(frozen=True, slots=True)
class Site:
    """One site's state according to the job's events. Whether the site is connected is not part of it."""

    cases: events.Cases | None = None
    failure: events.SiteFailed | None = None
    is_dismissed: bool = False
    metrics: Mapping[str, events.Mean] = field(default_factory=dict)
    """The metrics of the last model that the site evaluated. They are set once that round is complete."""
    part: Part | None = None
    """The site's update and weight in the last aggregated round that included it."""
    receipt: tuple[int, int, bytes] | None = None
    """(attempt, round, digest) of the site's last update, so that a lost receipt can be given again."""
    evaluated_round: int = 0
    """The round of the model on which `metrics` were measured."""
    scored_round: int | None = None
    """The round of the last model for which the site released a score."""
    validation_revision: int | None = None
    """How often the site's validation cases had changed before its last score; None until it has sent one."""
    software: str = ""
    """The version of the site's gateway, as in "fedward 0.14.0"."""
    rejections: int = 0
    """How often the site was stopped because of an absurdly long update."""
    is_rejected: bool = False
    """Whether that is the cause of `failure`."""

    @property
    def reason_gone(self) -> Reason | None:
        """Why the site no longer takes part; None while it does."""
        if self.is_dismissed:
            return Reason.SITE_REVOKED
        return self.failure.reason if self.failure is not None else None

    @property
    def crash(self) -> str:
        """The place in the code at which the site's training program crashed.

        It is empty if the program did not crash, the place is unknown, or the site was revoked.
        """
        if self.failure is None or self.is_dismissed:
            return ""
        return self.failure.crash


@dataclass(frozen=True, slots=True)
class Masking:
    """The secure aggregation of the open round: which sites are ready, and how far their sum is."""

    ready: Mapping[str, events.UpdateReady] = field(default_factory=dict)
    sum: events.SumBegun | None = None
    posts: Mapping[int, Mapping[str, bytes]] = field(default_factory=dict)
    """The members' answers, by step and then by site."""
    out: frozenset[str] = frozenset()
    """The members that have left the sum."""
    voided: tuple[events.SumVoided, ...] = ()
    """The round's earlier sums."""

    @property
    def members(self) -> tuple[str, ...]:
        return self.sum.roster.members if self.sum else ()

    def posts_of(self, step: int) -> Mapping[str, bytes]:
        return self.posts.get(step, {})


@dataclass(frozen=True, slots=True)
class TestSum:
    """The secure sum of the training sites' tests: which sites are ready, and how far their sum is."""

    ready: Mapping[str, events.TestReady] = field(default_factory=dict)
    begun: events.TestSumBegun | None = None
    posts: Mapping[int, Mapping[str, bytes]] = field(default_factory=dict)
    """The members' answers, by step and then by site."""
    out: frozenset[str] = frozenset()
    """The members that have left the sum."""
    voided: int = 0
    """The number of earlier sums."""
    asked_at: Mapping[str, float] = field(default_factory=dict)
    """When each site that has waited for the others was last asked for its test. Its deadline counts from then."""
    ended: events.TestSumEnded | None = None

    @property
    def members(self) -> tuple[str, ...]:
        return self.begun.members if self.begun else ()

    @property
    def step(self) -> pb.SumStep.Step.ValueType:
        """The step that is open."""
        if self.ended is not None:
            return Step.RELEASE
        if self.begun is None:
            return Step.READY
        for step in (Step.KEYS, Step.SHARES, Step.MASK):
            if len(self.posts_of(step)) < len(self.members):
                return step
        return Step.REVEAL

    @property
    def id(self) -> bytes:
        """Identifies the open sum, or the wait for its members. With the time, a restored hub uses no id twice."""
        return hashlib.sha256(repr(("test", self.voided, self.begun)).encode()).digest()

    @property
    def total(self) -> pb.TestTotal | None:
        return pb.TestTotal.FromString(self.ended.total) if self.ended and self.ended.total else None

    def posts_of(self, step: int) -> Mapping[str, bytes]:
        return self.posts.get(step, {})


@dataclass(frozen=True, slots=True)
class JobState:
    """The state of a job at the aggregator, as its recorded events give it. Times are Unix seconds."""

    plan: Plan
    phase: Phase = Phase.WAITING
    attempt: int = 0
    started_at: float = 0.0
    round: int = 0
    """The open round, or the last one once all are closed; 0 before the first."""
    opened_at: float = 0.0
    """When the open round, the final evaluation, or the wait for the first sites began."""
    arrivals: Mapping[str, events.UpdateArrived] = field(default_factory=dict)
    """Updates of the open round, or of the one being aggregated."""
    closed: events.RoundClosed | None = None
    """The round that is being aggregated."""
    masking: Masking | None = None
    """The secure aggregation of the open or closing round; None if the job uses none."""
    latest: events.Model | None = None
    previous: events.Model | None = None
    best: events.Model | None = None
    """The model that is final if the job ends now."""
    best_score: float | None = None
    """The best model's score over the sites that scored it; None until a score has selected a model."""
    best_thresholds: Mapping[str, float] = field(default_factory=dict)
    """The threshold of each class of `data.targets`."""
    last_round: int = 0
    """The plan's last round, or the one after which its patience or the privacy budgets ran out."""
    scores: Mapping[str, float] = field(default_factory=dict)
    """Means over all sites' cases, of the last model that they all evaluated."""
    metric_names: frozenset[str] = frozenset()
    """The names of the exported metrics: the plan's metric, and those that sites reported first, up to a limit."""
    evaluations: Mapping[str, events.SiteEvaluated] = field(default_factory=dict)
    """The evaluations of the model `validated`."""
    sites: Mapping[str, Site] = field(default_factory=dict)
    failure: events.JobFailed | None = None
    last_event_at: float = 0.0
    initial: events.Model | None = None
    tested: frozenset[str] | None = None
    """The sites that have tested the best model; None until it is selected."""
    best_parts: Mapping[str, int] | None = None
    """By site, its last aggregated round up to that of the best model."""
    evaluated_round: int | None = None
    """The round of the model on which `scores` were measured."""
    label_evidence: Mapping[str, Evidence] = field(default_factory=dict)
    """Each site's latest check of its labels."""
    label_verdicts: Mapping[str, LabelJudgement] = field(default_factory=dict)
    conducts: Mapping[str, Conduct] = field(default_factory=dict)
    """Each site's history of refused, opposed or overly long updates. Masks allow only refusals."""
    members: Members | None = None
    """Which certificates of sites are valid; None, which accepts all, in a run without a hub."""
    held_out: Mapping[str, Evidence] = field(default_factory=dict)
    """The best model's Dice on each site's validation patients, or on all patients of an external site."""
    spent_sites: tuple[str, ...] = ()
    """The sites whose spent privacy budgets have ended the training."""
    is_test_reopened: bool = False
    """Whether the job has completed before, and was started again for its missing tests."""
    are_samples_compared: bool = False
    """Whether the best model has been chosen on samples of the validation patients, and can no longer change."""
    recent_rounds: tuple[TimedRound, ...] = ()
    has_test_scores: bool = False
    """Whether any site's test has contained a score."""
    closed_rounds_s: float = 0.0
    """The seconds of all rounds that have ended."""
    timed_validation: TimedValidation | None = None
    fallback: events.Model | None = None
    """The model that counts as the best one while there is no score."""
    selection: Selection = field(default_factory=Selection)
    """The models that can become final. The fields about the best model are derived from it."""
    validated_round: int | None = None
    """The round of the last model that any site has scored."""
    model_norm: float | None = None
    total_weight: float = 0.0
    changes: events.Changes | None = None
    """With secure aggregation, these three are those that were recorded with the latest model."""
    void_rounds: frozenset[int] = frozenset()
    """The rounds whose updates could not be summed."""
    awaits_upgrade_since: float | None = None
    test_sum: TestSum = field(default_factory=TestSum)
    """Only if the plan sums the tests."""
    tests: Mapping[str, bytes] = field(default_factory=dict)
    """Each site's test, as a serialised `Evaluation`."""
    best_validation: Headline | None = None
    """None until the best model has been validated."""
    pooled_tests: tuple[Headline, ...] = ()
    """Only once the job has completed."""

    @property
    def headlines(self) -> tuple[Headline, ...]:
        """The best model's main figure in each split that has been scored."""
        return (self.best_validation, *self.pooled_tests) if self.best_validation else self.pooled_tests

    @property
    def best_sites(self) -> ModelSites:
        """The sites that made and scored the best model."""
        chosen = self.selection.chosen
        return chosen.sites if chosen else ModelSites()

    @property
    def is_trained(self) -> bool:
        """Whether any round has ended that was not void."""
        return self.latest is not None and self.latest.round > len(self.void_rounds)

    @property
    def awaits_samples(self) -> bool:
        """Whether the sites still score their samples, and not all their validation patients."""
        return self.plan.compares_on_samples and not self.are_samples_compared

    @property
    def validated(self) -> events.Model | None:
        """The model that the sites validate once the training has ended."""
        finalist = self.selection.finalist
        if self.are_samples_compared or finalist is None:
            return self.best
        return finalist.model

    @property
    def thresholds(self) -> dict[str, float]:
        """Each class's decision threshold or region's smallest size: the plan's, or else that chosen in validation."""
        return {**self.best_thresholds, **given_thresholds(self.plan.data), **(self.plan.data.smallest_sizes or {})}

    def shown_verdict(self, site: str) -> LabelJudgement | None:
        """Return the verdict on a site's labels. Once the final model is chosen, it allows for the site's absence."""
        verdict = self.label_verdicts.get(site)
        final = self.selection.chosen
        last = self.selection.latest
        is_chosen = self.tested is not None or self.is_over
        if not (verdict and is_chosen and final and last):
            return verdict
        if not (final.was_absent(site) or last.was_absent(site)):
            return verdict
        # A model forgets an absent site, so its disagreement with that site's labels need not be their fault.
        return after_absence(verdict, self.label_evidence[site], self.plan, is_fitted=not final.was_absent(site))

    @property
    def dismissed_sites(self) -> frozenset[str]:
        """Sites that the federation has revoked."""
        return frozenset(name for name, site in self.sites.items() if site.is_dismissed)

    @property
    def expected_sites(self) -> tuple[str, ...]:
        """The sites that count towards the quorum and that the federation has not revoked, in the plan's order."""
        return tuple(name for name in self.plan.quorum_sites if not self.sites[name].is_dismissed)

    @property
    def outdated_sites(self) -> tuple[str, ...]:
        """The sites that a job with secure aggregation still needs for its rounds, and whose release is too old."""
        has_rounds_left = self.last_round > 0 and self.phase in (Phase.WAITING, Phase.TRAINING, Phase.AGGREGATING)
        if not (self.plan.aggregation.is_secure and has_rounds_left):
            return ()
        outdated = []
        for name in self.expected_sites:
            site = self.sites[name]
            capabilities = Capabilities.of_sites([site.software.removeprefix("fedward ")])
            if capabilities.is_ruled_out(Capability.SECURE_SUM) and site.failure is None:
                outdated.append(name)
        return tuple(outdated)

    @property
    def delivered(self) -> dict[str, float]:
        """When each site's update of the open round has arrived or, with secure aggregation, was ready."""
        updates = self.arrivals if self.masking is None else self.masking.ready
        return {site: update.at for site, update in updates.items()}

    @property
    def sum_step(self) -> pb.SumStep.Step.ValueType:
        """The step of secure aggregation that is open."""
        masking = self.masking
        if masking is None:
            return Step.NONE
        if masking.sum is None:
            return Step.READY
        if self.closed is not None:
            return Step.REVEAL
        for step in (Step.KEYS, Step.SHARES):
            if len(masking.posts_of(step)) < len(masking.members):
                return step
        return Step.MASK

    @property
    def sum_id(self) -> bytes:
        """Identifies the open sum, or the wait for its members. With the time, a restored hub uses no id twice."""
        assert self.masking is not None, "only a masked round has sums"
        begun_at = self.masking.sum.at if self.masking.sum else self.opened_at
        identity = (self.attempt, self.round, len(self.masking.voided), self.masking.members, begun_at)
        return hashlib.sha256(repr(identity).encode()).digest()

    @property
    def untested_sites(self) -> tuple[str, ...]:
        """The sites whose test the job is waiting for."""
        if self.tested is None or self.phase is not Phase.EVALUATING:
            return ()
        done = self.tested | self.dismissed_sites
        return tuple(site for site in self.plan.test_sites if site not in done)

    def awaits_validation(self, site: str) -> bool:
        """Return whether the job is waiting for a site's validation of the last model."""
        is_open = self.phase is Phase.EVALUATING and self.tested is None
        return is_open and site not in self.evaluations and not self.plan.is_external(site)

    def awaits(self, site: str) -> bool:
        """Return whether the job waits for work from this site that it can do even if no other site is connected."""
        if self.latest is None or self.sites[site].is_dismissed:
            return False
        if self.phase is Phase.EVALUATING:
            return self.awaits_validation(site) or site in self.untested_sites
        if site not in self.plan.quorum_sites:
            return False
        if self.plan.aggregation.is_secure:
            return False  # masking needs the other sites at the same time
        if self.phase is Phase.WAITING:
            return self.sites[site].cases is None
        return self.phase is Phase.TRAINING and site not in self.arrivals

    @property
    def can_aggregate(self) -> bool:
        """Whether the round is closed and, with secure aggregation, a quorum has sent the shares for unmasking."""
        if self.closed is None:
            return False
        if self.masking is None or not self.closed.counted:
            return True
        return len(self.masking.posts_of(Step.REVEAL)) >= self.plan.rounds.quorum

    @property
    def sites_without_findings(self) -> frozenset[str]:
        """The sites that have announced that their masks show no finding."""
        return self.sites_with(Trait.NO_FINDINGS)

    def sites_with(self, trait: Trait) -> frozenset[str]:
        return frozenset(name for name, site in self.sites.items() if site.cases and trait in site.cases.traits)

    def is_quorum(self, sites: Collection[str]) -> bool:
        """Return whether the updates of these sites are enough for a round."""
        return has_quorum(sites, self.plan.rounds.quorum, self.sites_without_findings)

    @property
    def failed_sites(self) -> Mapping[str, float]:
        """Sites that reported a failure, and when."""
        return {name: site.failure.at for name, site in self.sites.items() if site.failure is not None}

    @property
    def is_over(self) -> bool:
        return self.phase in (Phase.COMPLETED, Phase.FAILED)

    @property
    def ended_early(self) -> str:
        """Why training ended before the plan's last round; empty if it did not."""
        rounds = self.plan.rounds
        if self.last_round == rounds.count:
            return ""
        ended = f"training ended after round {self.last_round} of {rounds.count}"
        if self.spent_sites:
            first, *others = self.spent_sites
            more = f" and {len(others)} more" if others else ""
            return f"{ended}: the privacy budget is spent at {first}{more}"
        evaluations = "evaluation" if rounds.patience == 1 else f"{rounds.patience} evaluations"
        return f"{ended}: {self.plan.evaluation.metric} did not improve in the last {evaluations}"

    @property
    def kept_models(self) -> tuple[events.Model, ...]:
        """The models to keep: the latest two, those that can become final and, for `trainAlone`, the initial one."""
        models = [self.latest, self.previous, *self.selection.models]
        if self.plan.evaluation.train_alone:
            models.append(self.initial)
        by_round = {model.round: model for model in models if model is not None}
        return tuple(by_round.values())

    @property
    def kept_rounds(self) -> frozenset[tuple[int, int]]:
        """The (attempt, round) pairs whose update files are needed: the open round, or the one being aggregated."""
        rounds = {(update.attempt, update.round) for update in self.arrivals.values()}
        if self.phase is Phase.TRAINING and self.sum_step != Step.READY:
            rounds.add((self.attempt, self.round))  # its uploads may be under way
        return frozenset(rounds)
