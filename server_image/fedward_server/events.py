"""The events of a job; replaying them in order gives the job's exact state."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import Annotated, ClassVar, Literal

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter

from fedward_protocol.datasets.patient_counts import CountsBySplit
from fedward_protocol.members import Members
from fedward_protocol.reasons import Reason


class Record(BaseModel):
    """The base of the journal's records: immutable, without unknown fields, and with hexadecimal digests in JSON."""

    model_config = ConfigDict(
        frozen=True, extra="forbid", ser_json_bytes="hex", val_json_bytes="hex", ser_json_inf_nan="strings"
    )


class Mean(Record):
    """A metric's sum over cases and the number of these cases, so that several sites' means can be combined."""

    sum: float
    count: int


class Report(Record):
    """What a site measured in a round; `metrics` are those of the model that it received."""

    metrics: Mapping[str, Mean]
    train_loss: float
    fetch_seconds: float
    evaluate_seconds: float
    train_seconds: float
    steps: int
    summaries: bytes = Field(b"", exclude_if=lambda value: not value)
    """A serialised `Summaries` message."""


class Release(Record):
    """A gateway's report on an update that it sent: the privacy filters that it applied, and their ε and δ."""

    filters: tuple[str, ...]
    epsilon: float
    delta: float
    spent_epsilon: float
    meaningful: bool
    nbytes_in: int
    filter_seconds: float


class Roster(Record):
    """The members of a secure sum, and those of them that abstain, in the order of their names."""

    members: tuple[str, ...]
    abstaining: tuple[str, ...] = Field((), exclude_if=lambda value: not value)


class Changes(Record):
    """What the sums of a job's masked updates have shown so far. It sets the next round's compaction."""

    ranges: tuple[int | None, ...]
    """For each tensor of an update, the exponent of the range that a site needs; None if it has never changed."""
    untied: tuple[str, ...] = ()
    """The aliases in the model's header that have not always changed as their tensors have."""


class Model(Record):
    """A global model: `round` rounds are aggregated into it; `digest` is the SHA-256 of its file."""

    round: int
    digest: bytes
    nbytes: int


class Cases(Record):
    """A site's number of cases."""

    training: int
    validation: int
    skipped: int
    set_aside: int = Field(0, exclude_if=lambda value: not value)
    traits: tuple[str, ...] = Field((), exclude_if=lambda value: not value)
    patients: CountsBySplit = Field(default={}, exclude_if=lambda value: not value)


class Measure(Record):
    """The L2 norm and direction of one site's update, compared with those of the other updates of its round."""

    norm: float
    """The L2 norm of the update, over the weights that the sites train and share."""
    expected_norm: float | None = None
    """The norm that the other sites' updates suggest: their median, adjusted for steps and cases; None if unknown."""
    cosine: float | None = None
    """The mean cosine similarity between this update and each of the others."""
    others_cosine: float | None = None
    """The mean cosine similarity between pairs of the other updates."""
    is_opposed: bool = False
    is_refused: bool = False
    """Whether the update was left out of the model."""
    is_tolerated: bool = Field(False, exclude_if=lambda value: not value)
    """Whether the update was absurdly long, but was kept because a robust rule would have had too few."""
    is_at_bound: bool | None = Field(None, exclude_if=lambda value: value is None)
    """Whether the update is as long as the previous one, as clipped ones are; None if its length cannot show that."""
    clipped_to: float | None = Field(None, exclude_if=lambda value: value is None)
    """The length to which the hospital's own filter has evidently shortened the update."""


class SelectionRules(IntEnum):
    """How models are compared. A journal replays by the rules that it records, and so keeps its choice."""

    OVERALL_SCORE = 1
    """The mean score alone decides."""
    SITES = 2
    """A model that lacks fewer sites wins, at any age."""
    BOUNDED_AGE = 3
    """A model needs half of the rounds to win by its sites."""
    TRAINED = 4
    """The score of an untrained model does not count."""
    WITHHELD_IS_UNKNOWN = 5
    """A withheld score does not count against a model, and does not cost the thresholds of other scores."""
    HEAD_BEGINS_ANEW = 6
    """A continued linear head is untrained before its first step, and keeps its patience until it has caught up."""


SELECTION_RULES = max(SelectionRules)
"""The rules that new events record."""


class Event(Record):
    """An event at a Unix time in seconds."""

    at: float


class AttemptStarted(Event):
    """The job was started, or restarted from its last model; messages of lower attempts are refused."""

    kind: Literal["AttemptStarted"] = "AttemptStarted"
    attempt: int
    plan: bytes


class SiteJoined(Event):
    """A site connected for the first time, with changed numbers of cases or another version, or after a failure."""

    kind: Literal["SiteJoined"] = "SiteJoined"
    site: str
    cases: Cases
    software: str


class SiteFailed(Event):
    """A site reported that it cannot take part any further."""

    kind: Literal["SiteFailed"] = "SiteFailed"
    site: str
    reason: Reason
    message: str
    crash: str = Field("", exclude_if=lambda value: not value)
    """The exception type, file and line of the crash of the site's program; empty unless the hospital sent them."""


class SiteDismissed(Event):
    """The federation has revoked a site; it is out of the job in all attempts, unless it becomes a member again."""

    kind: Literal["SiteDismissed"] = "SiteDismissed"
    site: str


class MembersChanged(Event):
    """The hub has reported which of the job's sites are members of the federation."""

    kind: Literal["MembersChanged"] = "MembersChanged"
    members: Members


class TrainingStarted(Event):
    """Enough sites are connected; round 1 is open."""

    kind: Literal["TrainingStarted"] = "TrainingStarted"


class UpgradeAwaited(Event):
    """Sites run a release whose secure aggregation differs. The job's deadlines stand still from now on."""

    kind: Literal["UpgradeAwaited"] = "UpgradeAwaited"


class UpgradeEnded(Event):
    """The job no longer waits for an upgrade."""

    kind: Literal["UpgradeEnded"] = "UpgradeEnded"


class UpdateReady(Event):
    """A site has trained, and can join the round's secure sum. `Readiness` in `federation.proto` has the fields."""

    kind: Literal["UpdateReady"] = "UpdateReady"
    site: str
    norm: float | None = None
    """The gateway has allowed for the site's steps and cases in it."""
    exceeds_model: bool = False
    missing_bits: Mapping[str, int] = Field({}, exclude_if=lambda value: not value)
    needs_full_encoding: bool = False
    release: Release | None = None
    earlier: Roster | None = Field(None, exclude_if=lambda value: value is None)
    has_changed: bool = Field(False, exclude_if=lambda value: not value)

    # The masks hide both.
    samples: ClassVar[int] = 0
    steps: ClassVar[int] = 0


class SumBegun(Event):
    """The members of the round's secure sum are named."""

    kind: Literal["SumBegun"] = "SumBegun"
    roster: Roster
    added_bits: Mapping[str, int] = Field({}, exclude_if=lambda value: not value)
    """By how many bits the ranges of some tensors are wider than proposed."""
    is_compact: bool = False
    refused: Mapping[str, Measure] = Field({}, exclude_if=lambda value: not value)
    """The updates of the members that abstain."""


class SumPosted(Event):
    """A member has answered a step of the secure sum of a round, or of the tests."""

    kind: Literal["SumPosted"] = "SumPosted"
    site: str
    step: int
    data: bytes


class SumLeft(Event):
    """A member has reported that it cannot go on with the secure sum."""

    kind: Literal["SumLeft"] = "SumLeft"
    site: str


class SumVoided(Event):
    """The secure sum cannot be opened. Its masked updates are dropped, and the sites report again that they are ready.

    The members that were `late` have missed the deadline.
    """

    kind: Literal["SumVoided"] = "SumVoided"
    round: int
    missing: tuple[str, ...] = ()
    late: tuple[str, ...] = ()


class UpdatesRefused(Event):
    """Masked updates are absurdly long, and the round cannot be summed or skipped without them."""

    kind: Literal["UpdatesRefused"] = "UpdatesRefused"
    round: int
    measures: Mapping[str, Measure]
    stops_sites: bool = Field(False, exclude_if=lambda value: not value)
    """Whether their sites count as failed, and train the round again once they have been repaired."""


class UpdateArrived(Event):
    """A site's update is complete, checked and durable."""

    kind: Literal["UpdateArrived"] = "UpdateArrived"
    site: str
    attempt: int
    round: int
    digest: bytes
    nbytes: int
    samples: int
    report: Report
    release: Release | None
    submit_seconds: float
    nbytes_down: int = Field(0, exclude_if=lambda value: not value)
    """The bytes that the site downloaded for this round; 0 stands for one whole model."""
    norm: float | None = Field(None, exclude_if=lambda value: value is None)
    """The L2 norm of the update over the trained, shared weights; None if it is masked, or was not measured."""
    whole_norm: float | None = Field(None, exclude_if=lambda value: value is None)
    """The L2 norm over all tensors, if the hospital's last filter bounds it and the update is not masked."""
    waited_seconds: float = Field(0.0, exclude_if=lambda value: not value)
    """How long a masked update was ready before its sum began."""

    @property
    def steps(self) -> int:
        return self.report.steps

    @property
    def own_end(self) -> float:
        """When the update would have arrived if it had not waited for other sites."""
        return self.at - self.waited_seconds


class RoundClosed(Event):
    """A round is closed: the next model is made from the updates in `counted`, whatever happens afterwards."""

    kind: Literal["RoundClosed"] = "RoundClosed"
    round: int
    counted: Mapping[str, bytes]
    """The digest of each counted update, by site. It is empty in a void round, whose updates cannot be summed."""
    missing: tuple[str, ...]
    why: str
    refused: Mapping[str, Measure] = Field({}, exclude_if=lambda value: not value)
    """The masked updates that are absurdly long. Plain ones are screened when they are aggregated."""


class ModelMade(Event):
    """A new global model is on disk. This opens the next round or, after the last round, the final evaluation."""

    kind: Literal["ModelMade"] = "ModelMade"
    model: Model
    seconds: float
    shares: Mapping[str, float]
    """Each site's share in the aggregate; empty for the initial model."""
    measures: Mapping[str, Measure] = Field({}, exclude_if=lambda value: not value)
    is_fallback: bool = Field(False, exclude_if=lambda value: not value)
    """Whether this model is final unless a score selects one."""
    rules: SelectionRules = SELECTION_RULES
    """The rules by which models are compared from now on."""
    norm: float | None = Field(None, exclude_if=lambda value: value is None)
    """With secure aggregation, the L2 norm of the model's trained weights, against which updates are screened."""
    total_weight: float = Field(0.0, exclude_if=lambda value: not value)
    """With secure aggregation, the sum of the sites' weights, which sets the next round's ranges."""
    changes: Changes | None = Field(None, exclude_if=lambda value: value is None)
    """Only after a masked round."""


class BudgetsSpent(Event):
    """The privacy budgets of `sites` are spent, and the others are no quorum. Training ends without the open round."""

    kind: Literal["BudgetsSpent"] = "BudgetsSpent"
    sites: tuple[str, ...]


class SiteEvaluated(Event):
    """A site evaluated the last model that qualifies or, after `SamplesCompared`, the best one."""

    kind: Literal["SiteEvaluated"] = "SiteEvaluated"
    site: str
    round: int
    metrics: Mapping[str, Mean]
    seconds: float
    nbytes_down: int = Field(0, exclude_if=lambda value: not value)
    """The bytes that the site downloaded for this evaluation; 0 stands for one whole model."""
    summaries: bytes = Field(b"", exclude_if=lambda value: not value)
    """A serialised `Summaries` message."""
    delivered: Model | None = Field(None, exclude_if=lambda value: value is None)
    """The best model, if that was evaluated after `SamplesCompared`. `round` is still the job's last."""
    model_round: int | None = Field(None, exclude_if=lambda value: value is None)
    """The round of the evaluated model, if the last model lacks sites and an earlier one has taken its place."""


class SamplesCompared(Event):
    """The last model has been scored on the sites' samples. They now validate the best one on all their patients.

    `missing` names the sites that sent no score of the last model.
    """

    kind: Literal["SamplesCompared"] = "SamplesCompared"
    missing: tuple[str, ...]


class ModelSelected(Event):
    """The last round's model has been validated, and the sites now test the best model of all rounds.

    `missing` names the sites that sent no validation.
    """

    kind: Literal["ModelSelected"] = "ModelSelected"
    missing: tuple[str, ...]


class TestReady(Event):
    """A site has tested the final model, and can join the secure sum of the tests.

    `earlier` are the members of a sum that it has helped to open. It joins only the same again.
    """

    kind: Literal["TestReady"] = "TestReady"
    site: str
    earlier: tuple[str, ...] = ()


class TestSumBegun(Event):
    """The members of the secure sum of the tests are named."""

    kind: Literal["TestSumBegun"] = "TestSumBegun"
    members: tuple[str, ...]


class TestSumVoided(Event):
    """The sum of the tests has lost the members `missing`. The sites report again that they are ready."""

    kind: Literal["TestSumVoided"] = "TestSumVoided"
    missing: tuple[str, ...]


class TestSumEnded(Event):
    """The tests are added, or cannot be. A member now sends its main scores, and any other site its clear test."""

    kind: Literal["TestSumEnded"] = "TestSumEnded"
    released: tuple[str, ...]
    """The sites that have been waiting for this."""
    total: bytes = Field(b"", exclude_if=lambda value: not value)
    """A serialised `TestTotal` message."""
    why: str = Field("", exclude_if=lambda value: not value)
    """Why there is no total."""


class SiteTested(Event):
    """A site has evaluated the final model on its test cases. `round` is the job's last round, not the model's."""

    kind: Literal["SiteTested"] = "SiteTested"
    site: str
    round: int
    evaluation: bytes
    """A serialised `Evaluation` message."""


class JobCompleted(Event):
    """All rounds are done and the last model is evaluated, except at the sites that are `missing`."""

    kind: Literal["JobCompleted"] = "JobCompleted"
    missing: tuple[str, ...]


class TestReopened(Event):
    """A completed job asks again for the tests that it lacks. The final model stays the same."""

    kind: Literal["TestReopened"] = "TestReopened"


class JobFailed(Event):
    """The job cannot go on; a higher attempt may take it up again from its last model."""

    kind: Literal["JobFailed"] = "JobFailed"
    reason: Reason
    message: str


AnyEvent = (
    AttemptStarted
    | SiteJoined
    | SiteFailed
    | SiteDismissed
    | MembersChanged
    | TrainingStarted
    | UpgradeAwaited
    | UpgradeEnded
    | UpdateReady
    | SumBegun
    | SumPosted
    | SumLeft
    | SumVoided
    | UpdatesRefused
    | UpdateArrived
    | RoundClosed
    | ModelMade
    | BudgetsSpent
    | SiteEvaluated
    | SamplesCompared
    | ModelSelected
    | TestReady
    | TestSumBegun
    | TestSumVoided
    | TestSumEnded
    | SiteTested
    | JobCompleted
    | TestReopened
    | JobFailed
)

_ADAPTER: TypeAdapter[AnyEvent] = TypeAdapter(Annotated[AnyEvent, Field(discriminator="kind")])


def to_json(event: AnyEvent) -> str:
    """Serialise an event to one JSON object."""
    return event.model_dump_json()


def from_json(text: str) -> AnyEvent:
    """Parse an event that `to_json` has serialised.

    Raises:
        pydantic.ValidationError: the text is no event of this version.
    """
    return _ADAPTER.validate_json(text)
