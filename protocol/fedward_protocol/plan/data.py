"""The `data` section of a plan: the dataset, its channels, and the regions or targets to learn."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from fedward_protocol.datasets.classes import LONGEST_NAME, MOST_CLASSES, MOST_TARGETS
from fedward_protocol.networks.table import DEFAULT_PROBE
from fedward_protocol.plan.applicability import AppliesTo
from fedward_protocol.plan.base import MOST_REGIONS, Frozen, Name, RegionName, SmallestSize, is_unset
from fedward_protocol.scores import brats
from fedward_protocol.splits import DrawSettings
from fedward_protocol.tasks import CLASSIFICATION, SEGMENTATION, TASKS_WITH_TARGETS

USUAL_VALIDATION_FRACTION = 0.2
MOST_FOLDS = 20
UNLABELLED = "unlabelled"
"""The `data.format` with which a training program gets every scan, and no mask or class."""

_Spelling = Annotated[str, Field(min_length=1, max_length=LONGEST_NAME)]
_ClassWeights = Annotated[dict[_Spelling, Annotated[float, Field(gt=0, le=1e6)]], Field(max_length=MOST_CLASSES)]


class LabelValue(Frozen):
    """The value of a region in a predicted label map."""

    region: Annotated[RegionName, Field(description="A key of data.regions")]
    value: Annotated[int, Field(ge=1, le=65535, description="Its value in the label map")]


class Target(Frozen):
    """A column that the model predicts."""

    name: Annotated[str, Field(min_length=1, max_length=LONGEST_NAME, description="A column of labels.csv")]
    classes: (
        Annotated[
            tuple[Annotated[str, Field(min_length=1, max_length=LONGEST_NAME)], ...],
            Field(
                min_length=2,
                max_length=MOST_CLASSES,
                description="Its values; of two, the second is the positive one. If left out, model.auto lists those "
                "of all sites",
            ),
            AppliesTo(CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    threshold: (
        Annotated[
            float,
            Field(
                ge=0,
                le=1,
                description="Of two classes, the probability from which the second is predicted. If left out, "
                "data.positiveShares or else the validation patients decide; a job that only evaluates has that of "
                "model.initial",
            ),
            AppliesTo(CLASSIFICATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)


class Fold(Frozen):
    """One fold of a cross-validation."""

    number: Annotated[int, Field(ge=1, le=MOST_FOLDS, description="The fold that this job tests, from 1 to count")]
    count: Annotated[int, Field(ge=2, le=MOST_FOLDS, description="Number of folds that each site's patients form")]

    def __str__(self) -> str:
        return f"fold {self.number} of {self.count}"


class Data(Frozen):
    """What each site trains on; the site's policy maps `dataset` to a volume."""

    dataset: Annotated[Name, Field(description="Matched by name against each site's SitePolicy.datasets")]
    format: Annotated[
        Literal["auto", "brats2018", "brats2021", "brats2023", "decathlon", "nnunet", "files", "unlabelled"],
        Field(
            description="Layout of the folder; auto detects it, files leaves reading to the training program, and "
            "unlabelled gives that program every scan without masks or classes"
        ),
    ] = "auto"
    modalities: Annotated[
        tuple[Annotated[str, Field(max_length=32)], ...],
        Field(
            min_length=1,
            max_length=16,
            description="Which volumes a case must have, in channel order. If left out, those of the sites' data. The "
            "default applies to BraTS, and if a site shares no statistics",
        ),
        AppliesTo(bundles=False),
    ] = ("t1c", "t1n", "t2w", "t2f")
    regions: (
        Annotated[
            dict[
                RegionName,
                Annotated[tuple[Annotated[str, Field(max_length=64)], ...], Field(min_length=1, max_length=64)],
            ],
            Field(
                min_length=1,
                max_length=MOST_REGIONS,
                description="What to segment: each region by the names of its labels in dataset.json; "
                "if left out, one for each label of the sites' data, or wt, tc and et for BraTS",
            ),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = None
    patient_pattern: (
        Annotated[
            str,
            Field(
                max_length=256,
                description="Regular expression whose first group is the patient in a case's name; all cases of a "
                "patient stay in the same split",
            ),
        ]
        | None
    ) = None
    validation_fraction: Annotated[
        float,
        Field(ge=0, lt=1, description=f"Share of patients held out at each site; 0 only for a {DEFAULT_PROBE.name}"),
    ] = USUAL_VALIDATION_FRACTION
    test_fraction: (
        Annotated[
            float,
            Field(gt=0, lt=1, description="Share of patients at each site on which only the final model is scored"),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    fold: Fold | None = Field(
        None,
        exclude_if=is_unset,
        description="Test one fold of a cross-validation, instead of testFraction. A site's declared test cases are "
        "left out",
    )
    split_seed: (
        Annotated[
            int,
            Field(
                ge=0,
                lt=2**31,
                description="Random seed that draws the validation and test patients. If left out, the job's seed does",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    unreadable_cases: Annotated[
        Literal["skip", "stop"],
        Field(description="Whether a case that cannot be read is left out and counted, or stops the site"),
        AppliesTo(bundles=False),
    ] = "skip"
    label_values: (
        Annotated[
            tuple[LabelValue, ...],
            Field(
                min_length=1,
                max_length=MOST_REGIONS,
                description="Values in predicted label maps; where regions overlap, a later one covers an earlier one",
            ),
            AppliesTo(SEGMENTATION),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    targets: (
        Annotated[
            tuple[Target, ...],
            Field(min_length=1, max_length=MOST_TARGETS, description="The columns to predict"),
            AppliesTo(*TASKS_WITH_TARGETS),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    lesion: (
        Annotated[
            str,
            Field(
                min_length=1,
                max_length=64,
                description="A label of the masks; the classifier sees only the largest lesion with that label, and a "
                "margin. If left out, it sees whole scans",
            ),
            AppliesTo(CLASSIFICATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    fit_split: (
        Annotated[
            bool,
            Field(
                description="Hold out no drawn group that is too small to be scored under a site's minCases: it "
                "grows or trains, but a program keeps a validation. Folds and declared splits stay. New jobs get it "
                "unless they continue a model without it"
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    small_test: (
        Annotated[
            bool,
            Field(
                description="With fitSplit, a classifier's test needs only minCases patients, whatever their classes. "
                "New jobs get it if their tests are added in a secure sum, unless they continue a model without it"
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    decision_weights: (
        Annotated[
            dict[_Spelling, _ClassWeights],
            Field(
                max_length=MOST_TARGETS,
                description="For a target with more than two classes, a weight for each class; 1 where left out. The "
                "class with the highest probability times weight is predicted. model.auto favours rare classes, and "
                "{} predicts the most probable one",
            ),
            AppliesTo(CLASSIFICATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    class_level: (
        Annotated[
            Literal["scan", "patient"],
            Field(
                description="Whom a class describes. With patient, the logits of each patient's scans are averaged, "
                "and scores and predictions count patients. If left out, each scan is scored on its own"
            ),
            AppliesTo(CLASSIFICATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    positive_shares: (
        Annotated[
            dict[_Spelling, Annotated[float, Field(gt=0, lt=1)]],
            Field(
                max_length=MOST_TARGETS,
                description="For a target with two classes, the positive one's share of the cases, which becomes its "
                "threshold. model.auto sets it for a linear head, and with {} the validation patients choose",
            ),
            AppliesTo(CLASSIFICATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    smallest_sizes: (
        Annotated[
            dict[RegionName, SmallestSize],
            Field(
                max_length=256,
                description="For a region, the marked size from which a scan is positive: millilitres, or for 2D "
                "images pixels at the model's resolution. If left out, the validation patients choose; a job that "
                "only evaluates has those of model.initial",
            ),
            AppliesTo(SEGMENTATION, bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    check_labels_at: (
        Annotated[
            tuple[Name, ...],
            Field(
                max_length=256,
                description="Sites that stop unless they declare their labels, and each is part of a region. For a "
                "classifier without noise, they stop if at least minCases patients have an unlisted class. model.auto "
                "names those that share no statistics, so that none of their labels is lost",
            ),
            AppliesTo(bundles=False),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)

    @property
    def classifies_patients(self) -> bool:
        """Whether a class belongs to the patient, so that all of a patient's scans get one prediction."""
        return self.class_level == "patient"

    @property
    def is_unlabelled(self) -> bool:
        """Whether the job reads every scan, and no labels."""
        return self.format == UNLABELLED

    @property
    def learns_from_masks(self) -> bool:
        """Whether the ground truth is masks, and neither columns nor nothing. This describes a program's job too."""
        return not self.targets and not self.is_unlabelled

    @property
    def names_labels(self) -> bool:
        """Whether the job asks for masks or classes, whatever its task is."""
        return bool(self.regions or self.targets or self.lesion)

    @property
    def fits_split(self) -> bool:
        """Whether `fit_split` applies. Folds keep their patients, because they must test each one exactly once."""
        return bool(self.fit_split) and self.fold is None

    @property
    def region_names(self) -> tuple[str, ...]:
        """What is segmented, in the order of the network's outputs: sorted, as in a stored plan."""
        return tuple(sorted(self.regions) if self.regions else brats.NAMES)

    @property
    def test_share(self) -> float:
        """The share of each site's patients that is tested, by `fold` or `test_fraction`; 0 without a test."""
        return 1 / self.fold.count if self.fold else self.test_fraction or 0.0

    @property
    def withheld_from_test(self) -> float:
        """The share of patients that is drawn before the test patients, who are taken from the rest.

        It is the usual share also if these patients then train, so that both jobs have the same test patients.
        """
        return self.validation_fraction or USUAL_VALIDATION_FRACTION

    def draw_settings(self, seed: int) -> DrawSettings:
        """Return what these fields ask of a split that is drawn with `seed`."""
        return DrawSettings(
            seed,
            withheld_fraction=self.withheld_from_test,
            validates=bool(self.validation_fraction),
            has_test=bool(self.test_share),
            test_fraction=self.test_fraction,
            fold=(self.fold.number, self.fold.count) if self.fold else None,
        )

    @property
    def has_classes(self) -> bool:
        """Whether any target lists its classes, so that scores are computed per class, even for a custom program."""
        return any(target.classes for target in self.targets or ())

    @property
    def wanted_classes(self) -> dict[str, tuple[str, ...]] | None:
        """The classes of each target, as far as they are listed; None without targets."""
        return {target.name: target.classes or () for target in self.targets} if self.targets else None

    def with_known_format(self) -> Data:
        """Return a copy with the format `auto` in place of `files`, so that Fedward detects the folder's layout."""
        return self.model_copy(update={"format": "auto"}) if self.format == "files" else self
