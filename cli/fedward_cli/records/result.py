"""The outcome of a run: `result.json`."""

from __future__ import annotations

from collections.abc import Collection
from typing import Annotated, Literal

from pydantic import Field

from fedward_autoconfig.classification.targets import is_only_alphabetical
from fedward_cli.records.files import Amount, AttemptNumber, Count, Duration, Moment, Number, Value
from fedward_cli.records.metrics import Metrics
from fedward_cli.records.patients import PatientCount
from fedward_cli.records.scores import (
    CalibrationCurve,
    Heterogeneity,
    MistakenCases,
    PartialScore,
    RocCurve,
    Score,
    Split,
    SubgroupScore,
)
from fedward_cli.records.summed_test import SummedTest
from fedward_protocol.classifier import show_choice
from fedward_protocol.datasets.classes import ABSENT, PRESENT
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.findings import Finding
from fedward_protocol.model_sites import ModelSites
from fedward_protocol.plan import Ancestor
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.records import Record
from fedward_protocol.scores import brats
from fedward_protocol.scores.known_metrics import Direction, direction_of, split_name
from fedward_protocol.scores.marked_sizes import ANY_SIZE, OF_PATIENTS, OF_SCANS, show_rule
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.tasks import TASKS, BuiltInTask


class Problem(Record):
    """A refusal, failure or warning in a run. `reason` is its code, as in `fedward_protocol.reasons`."""

    reason: str
    detail: str = ""
    site: str | None = None
    round: Number | None = None
    count: Annotated[int, Field(ge=1)] = 1
    remedy: str = ""
    statement: str = ""
    """The detail without its remedy. If this is empty, the detail is shown whole."""
    test: Literal["missing", "empty"] | None = Field(None, exclude_if=lambda value: not value)
    """Whether it says that a site's test has not arrived, or has no score."""

    @classmethod
    def of(cls, finding: Finding, *, site: str | None = None, round: int | None = None) -> Problem:  # noqa: A002
        """Return the stored form of a finding."""
        statement, remedy = finding.message, finding.remedy
        return cls(reason=finding.code, detail=finding.text, site=site, round=round, statement=statement, remedy=remedy)

    @property
    def finding(self) -> Finding:
        sites = (self.site,) if self.site else ()
        return Finding(code=self.reason, sites=sites, message=self.statement or self.detail, remedy=self.remedy)


class LabelVerdict(Problem):
    """The outcome of comparing a site's labels with the model's predictions, also if no fault was found."""

    is_compared: bool = False
    """Whether the site's labels showed no fault, and were also compared with those of other sites."""
    is_of_sample: bool = Field(False, exclude_if=lambda value: not value)
    """Whether only a sample of the site's cases was checked."""


class PrivacyLoss(Record):
    """The differential-privacy (ε, δ) that this job alone has spent. `epsilon` is None if it is unknown."""

    epsilon: Amount | None = None
    delta: Amount = 0.0
    epsilon_of_change: Amount | None = None
    """The ε that applies if a patient's diagnosis changes."""


class SiteResult(Record):
    """One site's counts, traffic and privacy loss in a run, and its validation metrics of the final model."""

    name: str
    state: str = ""
    is_external: bool = False
    """Whether the site only tested the final model."""
    training_cases: Count = 0
    validation_cases: Count = 0
    skipped_cases: Count = 0
    set_aside_cases: Count = 0
    label_check: LabelVerdict | None = None
    traits: tuple[str, ...] = ()
    """Codes for properties of the site's dataset that affect its scores, such as `PatientsUndeclared`; see `Trait`."""
    validation_fold: Count | None = None
    """The cross-validation fold that the site's dataset selects. Only a local run records it."""
    rounds: Number = 0
    """The number of rounds in which the site's update was aggregated."""
    metrics: Metrics = {}
    nbytes_up: Count = 0
    nbytes_down: Count = 0
    refusals: Count = 0
    spent_epsilon: Amount = 0.0
    delta: Amount = 0.0
    meaningful: bool = False
    patient_loss: PrivacyLoss | None = None
    """The (ε, δ) that the updates of all planned rounds cost one training patient."""
    update_loss: PrivacyLoss | None = None
    """The (ε, δ) that the sent updates cost the site's dataset as a whole, given the noise that its gateway added."""
    test_overlap: Literal["found", "not found", "unknown"] | None = None
    """Whether the model has seen test patients of this site, or their near-duplicates. Only a local run records it."""
    is_held_out_set: bool = False
    """Whether an external site is a part of the training sites' collection. Only a local run records it."""
    unsuitable_scans: dict[str, Count] = Field(default={}, exclude_if=lambda value: not value)
    """By cause, the least number of an external site's patients whose scans may not suit the model."""
    patients: tuple[PatientCount, ...] = Field((), exclude_if=lambda value: not value)
    """The numbers of patients by split, class and subgroup that the site has released."""

    @property
    def may_withhold(self) -> bool:
        """Whether the site has a `minCases`, or is too old to state that."""
        return Trait.MAY_WITHHOLD_SCORES in self.traits

    @property
    def test_patients(self) -> int | None:
        """The number of test patients, if the site has stated it."""
        return next((each.patients for each in self.patients if (each.split, each.column) == ("test", "")), None)

    def may_withhold_in_test(self, metrics: Collection[str]) -> bool:
        """Return whether the model's results can be why the site's test has only these metrics."""
        if WITHHELD in metrics:
            return False
        # A test with scores became too small only afterwards, through an opt-out.
        if Trait.TEST_TOO_SMALL in self.traits and not metrics:
            return False
        return self.may_withhold


class ModelRecord(Record):
    """The final model; `round` is the number of rounds aggregated into it."""

    round: Number
    digest: str
    """SHA-256 of the safetensors file, hexadecimal."""
    nbytes: Count = 0
    parameters: Count = 0
    announced_digest: str = Field("", exclude_if=lambda value: not value)
    """The SHA-256 in the job's status and the audit logs, if it differs from `digest`.

    It differs for a linear head, which is saved without its solver's state and exact statistics.
    """
    sites: ModelSites | None = Field(None, exclude_if=lambda value: value is None)
    """The sites that made and scored the model; None if they were not recorded."""


class Network(Record):
    """The network, training and privacy settings of a run, as `result.json` records them from the plan."""

    name: str = ""
    local_epochs: Count = 0
    modalities: tuple[str, ...] = ()
    aggregation: str = ""
    is_secure: bool = False
    """Whether the hub could read only the sum of the updates."""
    filters: tuple[str, ...] = ()
    patient_privacy: str = ""
    """The built-in task's settings for patient-level differential privacy as text; empty if it has none."""
    score_loss: PrivacyLoss | None = None
    """The (ε, δ) that the released scores cost one validation or test patient; None if the scores have no noise.

    It is not verified if the job runs the researcher's own code.
    """
    runs_foreign_code: bool = False
    """Whether the job runs the researcher's own script, bundle or container image."""
    quorum: Count = 0
    """The fewest sites in a round's sum; 0 if it is not known."""
    colluding_sites: Count = 0
    """The number of sites that may collude with the hub under shared noise; 0 if each site adds all of its noise."""
    has_initial_weights: bool = False
    ancestors: tuple[Ancestor, ...] = Field((), exclude_if=lambda value: not value)
    """The jobs that are known to have trained the initial weights, the newest first."""
    may_lack_channels: bool = False
    has_local_tensors: bool = False
    keeps_last_model: bool = Field(False, exclude_if=lambda value: not value)
    masks: str = Field("", exclude_if=lambda value: not value)
    """The name of the folder of masks that an evaluation has scored instead of a model."""
    is_validated_once: bool = False
    """Whether the sites validated a trained model only after the last round, and not after each round."""
    sample_fraction: float | None = Field(None, exclude_if=lambda value: value is None)
    """The share of a large site's validation patients that the scores by round cover; None if they cover all."""


class TaskRecord(Record):
    """The base class of a built-in task's section in `result.json`.

    Scores and reports use its properties instead of checking the task's type.
    """

    def summary(self) -> str:
        """Return the first sentence of the model card."""
        raise NotImplementedError

    @property
    def scored_regions(self) -> tuple[str, ...]:
        """The regions that have scores of their own."""
        return ()

    @property
    def has_2d_regions(self) -> bool:
        """Whether the model segments 2D images."""
        return False

    @property
    def decision_rule(self) -> Classification | None:
        """A classifier's targets with their classes and decision thresholds; None for any other task."""
        return None

    def thresholds(self) -> dict[str, float]:
        """Return the final model's decision thresholds by class, or its smallest sizes by region."""
        raise NotImplementedError

    def size_rule(self, region: str) -> str:
        """Return when a scan is positive for one of the `scored_regions`, and where that rule comes from."""
        raise NotImplementedError

    @property
    def quoted_metric(self) -> str | None:
        """The metric that reports lead with; None to lead with the metric that selected the model."""
        return None


class Segmentation(TaskRecord):
    """The section of `result.json` that describes a built-in segmentation model."""

    regions: tuple[str, ...]
    is_brats: bool = False
    """Whether these are the regions of BraTS, scored by its convention."""
    dimensions: Literal[2, 3] = 3
    surface_tolerance: Amount = 1.0
    """The tolerance of surface Dice, in millimetres."""
    smallest_sizes: dict[str, Amount] = Field({}, exclude_if=lambda value: not value)
    """By region, the marked size from which a scan is positive: in millilitres, or in 2D in the model's pixels."""
    given_sizes: tuple[str, ...] = Field((), exclude_if=lambda value: not value)
    """The regions whose smallest size the plan states, so that this job's validation cases did not choose it."""
    resized_shape: tuple[Count, ...] | None = Field(None, exclude_if=lambda value: value is None)
    """The size to which the model resizes 2D images."""

    def summary(self) -> str:
        return f"A {self.dimensions}D segmentation model for: {', '.join(self.regions)}."

    @property
    def scored_regions(self) -> tuple[str, ...]:
        return self.regions

    def thresholds(self) -> dict[str, float]:
        return self.smallest_sizes

    @property
    def has_2d_regions(self) -> bool:
        return self.dimensions == 2

    def size_rule(self, region: str) -> str:
        if region in self.given_sizes:
            source = "That was fixed before this job"
        elif region in self.smallest_sizes:
            source = "That maximises Youden's index on the validation set"
        else:
            source = "The model has no smallest size, which needs the scores of ill and of healthy validation patients"
        rule = show_rule(self.smallest_sizes.get(region, ANY_SIZE), is_2d=self.has_2d_regions)
        return f"A scan is positive for {region} with {rule}. {source}."


class ClassifiedTarget(Record):
    """One variable that a classifier predicts, such as the diagnosis, with its classes.

    If there are two classes, the second is the positive one. It is predicted if its probability is at least
    `threshold`.
    """

    name: str
    classes: tuple[str, ...]
    threshold: Amount | None = None
    is_threshold_given: bool = False
    """Whether the plan states the threshold, so that this job's validation cases did not choose it."""
    weights: tuple[Amount, ...] | None = Field(None, exclude_if=lambda value: value is None)
    """Of more than two classes, the factor on each one's probability in the decision; None if all count the same."""
    is_threshold_share: bool = Field(False, exclude_if=lambda value: not value)
    """Whether the threshold is the positive class's share of the cases, from `data.positiveShares`."""
    is_order_given: bool | None = Field(None, exclude_if=lambda value: value is None)
    """Whether a user has listed the classes; None if that was not recorded."""

    @property
    def has_positive_class(self) -> bool:
        """Whether the job or the names decide which of two classes is positive, and not just the alphabet."""
        return len(self.classes) == 2 and (self.is_order_given or not is_only_alphabetical(*self.classes))

    @property
    def choice(self) -> str:
        """A phrase that says which class is predicted if there is no threshold."""
        return show_choice(self.classes, self.weights)

    @property
    def is_finding(self) -> bool:
        """Whether the classes only say if the target is absent or present."""
        return self.classes == (ABSENT, PRESENT)


class Classification(TaskRecord):
    """The section of `result.json` that describes a built-in classifier: its targets, classes and thresholds."""

    targets: tuple[ClassifiedTarget, ...]
    dimensions: Literal[2, 3] = 2
    labels: dict[str, str] = {}
    """The class names as the job spells them, by the `label` of their scores."""
    lesion: str | None = Field(None, exclude_if=lambda value: not value)
    """The label of the masks whose lesion the model classifies; None if it classifies whole scans."""
    classifies_patients: bool = Field(False, exclude_if=lambda value: not value)
    """Whether the classes belong to patients, so that the `cases` of every score are patients."""

    def summary(self) -> str:
        scans = "2D images" if self.dimensions == 2 else "volumes"
        inputs = f"a masked lesion ({self.lesion}) in {scans}" if self.lesion else scans
        if self.classifies_patients:
            return f"A classifier of patients, which averages its logits for {inputs}."
        return f"A classifier of {inputs}."

    @property
    def decision_rule(self) -> Classification:
        return self

    @property
    def quoted_metric(self) -> str:
        return AUC

    @property
    def unordered_classes(self) -> tuple[str, ...] | None:
        """The classes of a model that decides between just two, if neither is known to be the positive one."""
        is_binary = [len(target.classes) for target in self.targets] == [2]
        return self.targets[0].classes if is_binary and not self.targets[0].has_positive_class else None

    def thresholds(self) -> dict[str, float]:
        """Return the probability from which a class is predicted, by its name in the scores, if it has a threshold."""
        return {key: target.threshold for key, target in self._scored() if target.threshold is not None}

    def classes_beside_other_targets(self) -> list[str]:
        """Return the classes of the targets that have more than two classes, named as in the scores.

        The result is empty if the model has only one target. With several targets, a site may have counted such a
        class as predicted if its probability is above 0.5, and not when it is the most probable.
        """
        return [key for key, target in self._scored() if len(target.classes) > 2 and len(self.targets) > 1]

    def names_by_target(self) -> dict[str, dict[str, str]]:
        """Return for each target the names of its scored classes, by their labels in the scores."""
        labels: dict[ClassifiedTarget, list[str]] = {}
        for key, target in self._scored():
            labels.setdefault(target, []).append(key)
        # Of two classes, only the second is scored.
        return {each.name: dict(zip(keys, each.classes[-len(keys) :], strict=False)) for each, keys in labels.items()}

    def name_of(self, label: str) -> str:
        """Return a class's name for people. A finding is named by its target, and a bare number follows its target."""
        name = self.labels.get(label, label)
        target = dict(self._scored()).get(label)
        if target and target.is_finding:
            return target.name
        return f"{target.name} {name}" if target and name.isdecimal() else name

    def _scored(self) -> list[tuple[str, ClassifiedTarget]]:
        targets = [each for each in self.targets for _ in range(1 if len(each.classes) == 2 else len(each.classes))]
        return list(zip(self.labels, targets, strict=False))


class Result(Record):
    """`result.json`: a run's state, final model, scores and findings."""

    schema_version: int = 1
    state: Literal["Running", "Completed", "Failed", "Stopped"]
    name: str
    namespace: str = ""
    federation: str = ""
    network: Network | None = None
    segmentation: Segmentation | None = None
    classification: Classification | None = None
    """The classifier's targets and thresholds; None for other tasks. Each built-in task has a field of its name."""
    seed: Count = 0
    attempt: AttemptNumber = 1
    fetched: bool = False
    """Whether the job ran on a cluster."""
    synthetic: bool = False
    """Whether all scans are those of `fedward phantom`. Only a local run records it."""
    devices: tuple[str, ...] = ()
    """What has computed in any attempt, such as "Tesla T4 in float16". Only a local run records it."""
    software: str = ""
    plan_digest: str = ""
    started_at: Moment
    finished_at: Moment | None = None
    rounds_planned: Number
    rounds_done: Number = 0
    ended_early: str = ""
    """Why training ended before its last round."""
    metric: str = ""
    """The metric that chooses the best model."""
    direction: Direction = "maximize"
    model: ModelRecord | None = None
    metrics: dict[str, Value] = {}
    """The final model's validation metrics as means over sites; `auc` is pooled if there are histograms."""
    sites: tuple[SiteResult, ...] = ()
    nbytes_up: Count = 0
    nbytes_down: Count = 0
    aggregate_seconds: Duration = 0.0
    failure: Problem | None = None
    problems: tuple[Problem, ...] = ()
    findings: tuple[Finding, ...] = ()
    """The errors, warnings and notes of a run that has ended, the gravest first; see `findings_of`."""
    scores: tuple[Score, ...] = ()
    """The scores of the final model, once the run has ended; see `scores_of`."""
    partial_scores: tuple[PartialScore, ...] = Field((), exclude_if=lambda value: not value)
    """The scores of several sites together that are missing from `scores`, because other sites have withheld them."""
    summed_test: SummedTest | None = Field(None, exclude_if=lambda value: value is None)
    """The secure sum of the tests; None if all tests have left in the clear."""
    has_derived_scores: bool = False
    """Whether `scores` already use the final model's decision rule, and include derived scores such as PPV."""
    heterogeneity: tuple[Heterogeneity, ...] = ()
    roc: tuple[RocCurve, ...] = ()
    size_roc: tuple[RocCurve, ...] = Field((), exclude_if=lambda value: not value)
    """The ROC curves of a segmentation's marked sizes. Their thresholds are sizes."""
    calibration: tuple[CalibrationCurve, ...] = ()
    mistakes: tuple[MistakenCases, ...] = Field((), exclude_if=lambda value: not value)
    """The cells that the sites released of a matrix of more than two classes; see `class_matrices`."""
    subgroups: tuple[SubgroupScore, ...] = ()
    score: Value | None = None
    """The overall score of the final model in `metric`: the mean over the validation cases, or the pooled AUC."""

    @property
    def task(self) -> BuiltInTask | None:
        """The built-in task that trained the model; None for a bundle or a script."""
        return next((task for name, task in TASKS.items() if getattr(self, name)), None)

    @property
    def task_record(self) -> TaskRecord | None:
        """The built-in task's section of this result; None for a bundle or a script."""
        return getattr(self, self.task.name) if self.task else None

    @property
    def decision_rule(self) -> Classification | None:
        """A built-in classifier's targets, with their classes and decision thresholds; None for any other model."""
        return self.task_record.decision_rule if self.task_record else None

    @property
    def lacks_test(self) -> bool:
        """Whether the job has ended before the test of some site arrived."""
        return any(problem.test == "missing" for problem in self.problems)

    @property
    def summed_sites(self) -> tuple[str, ...]:
        """The sites whose tests have left only inside a secure sum, and beside it as rounded main scores."""
        return self.summed_test.sites if self.summed_test else ()

    @property
    def tested_sites(self) -> set[str]:
        """The sites that a test score covers. A member of a secure sum need not have a score of its own."""
        return {score.site for score in self.scores if score.split != "validation"}.union(self.summed_sites)

    @property
    def only_tests(self) -> bool:
        """Whether all sites were external, as in `fedward evaluate`."""
        return bool(self.sites) and all(site.is_external for site in self.sites)

    @property
    def scored_masks(self) -> str:
        """The name of the folder of masks that was scored instead of a model; empty for any other run."""
        return self.network.masks if self.network else ""

    def sites_of(self, split: Split) -> list[SiteResult]:
        """Return the sites whose patients the scores of a split can cover."""
        if self.scored_masks:
            external = {score.site for score in self.scores if score.split == "external"}
            return [site for site in self.sites if split == ("external" if site.name in external else "test")]
        return [site for site in self.sites if site.is_external == (split == "external")]

    @property
    def unfitted_sites(self) -> dict[str, int]:
        """The training sites that the final model lacks, each with the last earlier round that it trained in, or 0.

        The model is not fitted to them. But it has seen the patients of those that trained in an earlier round.
        """
        if self.model and self.model.round and self.model.sites:
            return self.model.sites.missing
        # Without a record of the model's sites, only those that never trained are known.
        return {site.name: 0 for site in self.sites if self.rounds_done and not (site.rounds or site.is_external)}

    @property
    def is_built_in(self) -> bool:
        """Whether a built-in task trained the model, so that `fedward predict` can apply it."""
        return self.task is not None

    @property
    def main_metric(self) -> str:
        """The metric that reports lead with: a classifier's AUC, or else the metric that selected the model."""
        return (self.task_record and self.task_record.quoted_metric) or self.metric

    @property
    def regions(self) -> tuple[str, ...]:
        """The names of the structures that a built-in segmentation model predicts; empty for any other model."""
        return self.task_record.scored_regions if self.task_record else ()

    @property
    def predicted_labels(self) -> tuple[str, ...]:
        """The regions or the scored classes of a built-in task's model."""
        return tuple(self.decision_rule.labels) if self.decision_rule else self.regions

    @property
    def surface_tolerance(self) -> float | None:
        """The tolerance of a built-in segmentation's surface Dice; None for any other model."""
        return self.segmentation.surface_tolerance if self.segmentation else None

    @property
    def resized_shape(self) -> tuple[int, ...] | None:
        """The size to which a built-in segmentation resizes 2D images; None for any other model."""
        return self.segmentation.resized_shape if self.segmentation else None

    @property
    def is_brats(self) -> bool:
        """Whether the regions are those of BraTS. Without a record of the task, only the metrics show it."""
        if self.segmentation:
            return self.segmentation.is_brats or brats.is_brats(self.regions)
        return any("dice_et_present" in site.metrics for site in self.sites)

    @property
    def counted(self) -> str:
        """The unit of the scores' sample sizes: "patient", or "case" if a site has not declared its cases' patients."""
        return "case" if self.sites_with(Trait.PATIENTS_UNDECLARED) else "patient"

    @property
    def case_noun(self) -> str:
        """What one scored case is for a reader: "patient" if the classes belong to patients, and otherwise "case"."""
        return "patient" if self.decision_rule and self.decision_rule.classifies_patients else "case"

    def sites_with(self, trait: Trait) -> tuple[str, ...]:
        """Return the names of the sites whose datasets have the property `trait`, such as unannotated slices."""
        return tuple(site.name for site in self.sites if trait in site.traits)

    def is_of_scans(self, score: Score) -> bool:
        """Return whether a score is of a segmentation's answers for scans or patients. A program's has any name."""
        return bool(self.regions) and score.metric in (*OF_SCANS, *OF_PATIENTS)

    def label_name(self, label: str) -> str:
        """Return the name under which a report shows the region or class `label`."""
        if self.decision_rule:
            return self.decision_rule.name_of(label)
        return brats.LABELS.get(label, label) if self.is_brats else label

    def direction_of(self, metric: str) -> int:
        """Return 1 if higher values of a metric are better, -1 if lower ones are, and 0 if that is unknown."""
        is_chosen = metric == split_name(self.metric, self.regions)[0]
        direction = self.direction if is_chosen else direction_of(metric, self.regions)
        return {"maximize": 1, "minimize": -1, None: 0}[direction]

    @property
    def seconds(self) -> float | None:
        """The duration of the run; None while it runs."""
        return (self.finished_at - self.started_at).total_seconds() if self.finished_at else None
