"""The whole plan, its stored form and its digest."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Annotated, Any, Self

from pydantic import (
    Field,
    PrivateAttr,
    ValidationError,
    model_validator,
)
from pydantic.alias_generators import to_snake

from fedward_protocol.datasets.patient_split import seed_of_split
from fedward_protocol.plan.aggregation import Aggregation, FedAvg
from fedward_protocol.plan.base import Frozen, Name, is_unset
from fedward_protocol.plan.data import Data
from fedward_protocol.plan.evaluation import MOST_METRICS, Evaluation, needed_metrics, quorum_sites, training_sites
from fedward_protocol.plan.model import Model
from fedward_protocol.plan.privacy import Privacy
from fedward_protocol.plan.rounds import Rounds, secure_quorum
from fedward_protocol.plan.study import Study
from fedward_protocol.plan.training import Training
from fedward_protocol.plan.transport import Transport

CAP_OF_0_12 = 1024
"""The cap that release 0.12 and earlier ones apply to a plan with secure aggregation and without `weightCap`."""
NO_WEIGHT_CAP = 10**15
"""The `weightCap` that is stored for a plan with secure aggregation if the job has none.

The absent field keeps its earlier meaning, so that a plan gives the same weights in every release. A new field would
make the plan unreadable for a program's own image of release 0.12.
"""


class JobIdentity(Frozen):
    """Which job this is; `uid` is unique over all time."""

    name: Name
    namespace: Name
    uid: Annotated[str, Field(min_length=8, max_length=64)]


class Ancestor(Frozen):
    """A job that has trained the weights of `model.initial`.

    Attributes:
        sites: The training sites in that job's plan.
        has_initial_weights: Whether that job had a `model.initial` of its own.
    """

    job: JobIdentity
    sites: Annotated[tuple[Name, ...], Field(max_length=256)]
    has_initial_weights: bool = False


class Plan(Frozen):
    """A resolved `FederatedJob`."""

    federation: Annotated[str, Field(pattern=r"^[a-z0-9.-]{1,253}$")]
    """The SPIFFE trust domain."""
    job: JobIdentity
    sites: Annotated[tuple[Name, ...], Field(min_length=1, max_length=256)]
    """The names of the sites, sorted. Updates are added up in this order."""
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
    study: Study | None = Field(None, exclude_if=is_unset)
    ancestors: tuple[Ancestor, ...] = Field((), exclude_if=lambda value: not value)
    """The jobs that are known to have trained `model.initial`, the newest first."""
    keeps_last_model: bool = Field(False, exclude_if=lambda value: not value)
    """Whether a later model is preferred whatever its score. Only absent sites can then make an earlier one final."""
    sends_counts_and_sizes: bool = Field(False, exclude_if=lambda value: not value)
    """Whether sites send their numbers of patients, and a segmentation's marked sizes, as far as their policies allow.

    The review of a plan without it has listed neither, so its approval covers neither.
    """
    sums_tests: bool = Field(False, exclude_if=lambda value: not value)
    """Whether the training sites add their tests' cells under masks, also those of fewer than `minCases` patients.

    The review of a plan without it has not listed that, so its approval does not cover it.
    """
    numbering_clash: str = Field("", exclude_if=lambda value: not value)
    """Why a program may submit nothing unless it calls `federation.cases()`: a number has two meanings at the sites."""
    lacks_channels: bool = Field(False, exclude_if=lambda value: not value)
    """Whether only the program knows its data, so that `data.modalities` and the regions stand for nothing."""
    _stored: bytes | None = PrivateAttr(None)

    @model_validator(mode="after")
    def _sums_hide_their_parts(self) -> Plan:
        if self.aggregation.is_secure and self.rounds.quorum < secure_quorum(len(self.training_sites)):
            raise ValueError(f"secure aggregation needs a quorum of {secure_quorum(len(self.training_sites))}")
        if self.sums_tests and not self.can_sum_tests:
            raise ValueError("only the exact tests of a built-in task with secure aggregation are added, and no folds")
        return self

    @property
    def can_sum_tests(self) -> bool:
        """Whether the training sites' tests can be added under masks.

        The tests of a cross-validation's folds add up to the datasets. Their totals, minus the statistics that the
        large sites share, would be a small site's patients.
        """
        has_exact_tests = self.model.is_built_in and self.evaluation.noise is None and bool(self.data.test_share)
        return has_exact_tests and self.aggregation.is_secure and self.data.fold is None

    @property
    def sections(self) -> dict[str, Frozen]:
        """The model, data, training and evaluation sections by name. Their fields may apply to some tasks only."""
        return {"model": self.model, "data": self.data, "training": self.training, "evaluation": self.evaluation}

    @property
    def split_seed(self) -> int:
        """The seed that draws the validation and test patients."""
        return seed_of_split(self.seed, self.data.split_seed)

    @property
    def training_sites(self) -> tuple[str, ...]:
        """The sites that train and select the model."""
        return training_sites(self.sites, self.evaluation)

    @property
    def weight_cap(self) -> int | None:
        """The most training cases that a site counts for; None if all count."""
        cap = self.training.weight_cap
        if cap is None and self.aggregation.is_secure:
            return CAP_OF_0_12
        return None if cap == NO_WEIGHT_CAP else cap

    def counted_cases(self, samples: int) -> int:
        """Return how many of a site's training cases count for its weight."""
        return min(samples, self.weight_cap or samples)

    @property
    def has_patient_privacy(self) -> bool:
        """Whether the training or the scores have differential privacy for each patient."""
        return has_patient_privacy(self.training, self.evaluation)

    @property
    def only_tests(self) -> bool:
        """Whether all sites are external, so that the job does nothing but test a given model."""
        return not self.training_sites

    @property
    def scores_masks(self) -> bool:
        """Whether the job scores a folder of masks, and so has no model."""
        return self.model.network is not None and self.model.network.is_given_masks

    def is_reported_as_external(self, site: str) -> bool:
        """Return whether a site's scores belong to the split "external".

        The sites of given masks form one test, except for those that are kept apart as in the run of `--patients-of`.
        """
        if self.model.network is None or not self.scores_masks:
            return self.is_external(site)
        external = self.model.network.args.get("external")
        return isinstance(external, list) and site in external

    @property
    def has_component_vote(self) -> bool:
        """Whether the sites vote on `training.largestComponent`.

        A private job applies it without a vote, because ε would not cover the validation patients who decide it.
        """
        is_private = self.training.differential_privacy is not None
        return bool(self.training.largest_component) and self.rounds.count > 0 and not is_private

    @property
    def quorum_sites(self) -> tuple[str, ...]:
        """The sites that count towards the quorum."""
        return quorum_sites(self.sites, self.evaluation)

    @property
    def lineage(self) -> tuple[Ancestor, ...]:
        """The jobs known to have trained this job's model, newest first, including this one if it trains."""
        own = Ancestor(job=self.job, sites=self.training_sites, has_initial_weights=self.model.initial is not None)
        return (own, *self.ancestors) if self.rounds.count else self.ancestors

    @property
    def test_sites(self) -> tuple[str, ...]:
        """The sites that test the final model."""
        return tuple(site for site in self.sites if self.data.test_share or self.is_external(site))

    @property
    def output_names(self) -> tuple[str, ...]:
        """The name of each output channel of a segmentation network: the regions, after "background" with softmax."""
        regions = self.data.region_names
        return ("background", *regions) if self.training.activation == "softmax" else regions

    def is_external(self, site: str) -> bool:
        """Return whether a site only tests the final model."""
        return site in (self.evaluation.external_sites or ())

    @property
    def compares_on_samples(self) -> bool:
        """Whether the best model is chosen on samples of the validation patients, and then validated on all."""
        can_sample = self.model.is_built_in and self.rounds.count > 0 and self.evaluation.noise is None
        return can_sample and self.evaluation.has_sample

    def validates(self, model_round: int) -> bool:
        """Return whether the sites evaluate the model of a round on their validation cases.

        An untrained model of round 0 is skipped if that saves ε, or if time is so short that the sites take samples.
        With `evaluation.early`, the model of round 1 takes its place.

        It is also skipped if the classes belong to patients. A model learns the classes' shares of the scans. If ill
        patients have more scans, the untrained one can have a better log loss for patients, and would be chosen.
        """
        is_early = self.evaluation.early and self.rounds.count > 0
        if model_round == 1 and is_early:
            return True
        is_costly = self.evaluation.noise is not None or self.compares_on_samples
        skips_untrained = is_costly or is_early or (self.data.classifies_patients and self.rounds.count > 0)
        if model_round == 0 and skips_untrained and self.model.initial is None:
            return False
        return model_round % self.evaluation.every == 0 or model_round == self.rounds.count

    @property
    def validations(self) -> int:
        """The number of models that a site validates."""
        planned = len(range(0, self.rounds.count, self.evaluation.every)) + 1
        if self.evaluation.early and min(self.evaluation.every, self.rounds.count) > 1:
            planned += 1
        return planned if self.validates(0) else planned - 1

    @property
    def allowed_metrics(self) -> int:
        """The largest value of `evaluation.maxMetrics` that the hub and the sites accept for this plan.

        The number of metrics is limited because they leave a site without noise.
        """
        return needed_metrics(len(self.data.regions or ())) if self.model.is_built_in else MOST_METRICS

    def value_of(self, path: str) -> Any:
        """Return the value of a field such as `training.batchSize`, or None if its section is not set."""
        value: Any = self
        for key in path.split("."):
            value = getattr(value, to_snake(key), None)
        return value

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


def has_patient_privacy(training: Training, evaluation: Evaluation) -> bool:
    """Return whether a job declares differential privacy for each patient, of its training or its scores."""
    return training.differential_privacy is not None or evaluation.noise is not None


def explain_unreadable(error: ValidationError) -> str:
    """Return in one line why `Plan.parse` refused a stored plan, and what to do."""
    first = error.errors()[0]
    field = ".".join(map(str, first["loc"]))[:100]
    if first["type"] in ("extra_forbidden", "literal_error", "union_tag_invalid"):
        return f"the plan's {field} needs a newer release of Fedward; upgrade this installation"
    if first["type"] == "value_error":
        return f"the plan cannot be used: {field or 'plan'}: {first['msg'].removeprefix('Value error, ')}"
    return f"the plan is damaged or of a newer release ({field or 'plan'}: {first['msg']}); restore it, or upgrade"
