"""The report's section for a paper: the researcher's description of the study, case counts, and what is missing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from fedward_cli.records import Result, SiteResult, Split
from fedward_cli.report.scoreboard import ALL_SITES, SplitScores
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_cli.report.wording import plural, split_term
from fedward_cli.runs import Run
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.datasets.traits import Trait

_NOT_KNOWN = "unknown"

_OF_EVERY_STUDY = (
    "Intended use and users, and the clinical setting.",
    "Each hospital's inclusion criteria, the study period, and whether the data were collected prospectively.",
    "Patients who were excluded before the job or who opted out, with reasons. Only the hospitals have these records.",
    "Demographic and clinical characteristics of the patients in each split, beyond the job's subgroups.",
    "Scanners, protocols and de-identification.",
    "The reference standard: annotators, annotation protocol, blinding and inter-reader agreement.",
    "The justification of the sample size.",
    "Other experiments on these patients, and a failure analysis (see each hospital's cases.csv).",
)
_OF_A_CLASSIFIER = (
    "Whether the threshold suits the costs of false positives and false negatives, and the prevalence in clinical use."
)
_FORMALITIES = "Consent or its waiver, registration, protocol, funding, conflicts of interest, and the model's licence."


@dataclass(frozen=True, slots=True)
class StudySection:
    """The parts of report and model card that describe the study.

    Attributes:
        introduction: Where `statement` comes from, or why there is none.
        statement: Name and text of each field of the plan's `study`; empty if none is known.
        flow: The cases by site and split.
        notes: The notes below the table `flow`.
        missing: The items that a paper's authors must add, because Fedward has no record of them.
    """

    introduction: str
    statement: Sequence[tuple[str, str]]
    flow: Table
    notes: Sequence[str]
    missing: Sequence[str]


@dataclass(frozen=True, slots=True)
class SplitSize:
    """The numbers of cases, patients and positive cases in one split, at one site or at all sites together.

    A number that is not known is None.
    """

    cases: int | None = None
    patients: int | None = None
    positives: int | None = None
    has_noise: bool = False

    def __str__(self) -> str:
        counts = ((self.cases, "case"), (self.patients, "patient"))
        text = " of ".join(plural(count, noun) for count, noun in counts if count)
        if not text:
            return _NOT_KNOWN
        if self.positives is not None:
            counts_cases = self.cases and not self.has_noise
            text += (
                f" ({plural(self.positives, 'positive case')})" if counts_cases else f" ({self.positives:,} positive)"
            )
        return f"about {text}" if self.has_noise else text

    def cell(self) -> Figure:
        """Return the size for a table."""
        note = "approximate" if self.has_noise else ""
        return Figure(str(self), note, cases=self.cases, patients=self.patients, positives=self.positives)


def study_section(result: Result, board: list[SplitScores], settings: Mapping[str, str]) -> StudySection:
    """Build the part of the report that describes the study, counts its cases, and lists what a paper still needs.

    `board` holds the scores of each split. `settings` holds the plan's fields by their dotted names, and is empty if
    the run's folder lacks the plan.
    """
    stated = {name: settings.get(f"study.{name}") for name in ("title", "purpose", "contact", "ethics")}
    statement = []
    if any(stated.values()):
        introduction = "The researcher described the study to the hospitals as follows. Fedward cannot check this."
        statement = [(name, text or "not stated") for name, text in stated.items()]
    elif result.scored_masks:
        introduction = "The masks were made outside this evaluation. Describe the tool or reader that made them."
    elif settings:
        introduction = 'The job states no title, purpose, contact or ethics approval. Set "study" in the job file.'
    else:
        introduction = "The study's title and purpose are unknown, because this folder lacks the plan."
    missing = [*_OF_EVERY_STUDY, *([_OF_A_CLASSIFIER] if result.roc else []), _FORMALITIES]
    if "study.ethics" not in settings:
        missing.append("The ethics approval.")
    return StudySection(
        introduction=introduction,
        statement=statement,
        flow=_flow(result, board),
        notes=list(_notes(result, board)),
        missing=missing,
    )


def split_sizes(result: Result, board: list[SplitScores]) -> dict[str, dict[str, SplitSize]]:
    """Return the size of each site's part, for "training" and for each split of the scores that has any site."""
    scored = {each.split: each for each in board}
    trained = [site for site in result.sites if not site.is_external]
    counted = [site for site in trained if result.rounds_planned and not is_left_out(site, result)]
    columns = {"training": {site.name: _training(site, result) for site in counted}}
    members: dict[Split, list[SiteResult]] = {
        "validation": trained,
        "test": result.sites_of("test") if "test" in scored else [],
        "external": result.sites_of("external"),
    }
    for split, sites in members.items():
        scores = scored.get(split)
        present = [site for site in sites if not is_left_out(site, result) or (scores and site.name in scores.sites)]
        columns[split] = {site.name: _held_out(site, scores, split) for site in present}
        if scores:
            columns[split] |= {
                site: _of_patients(scores.tested_patients(site), [site], result) for site in scores.summed
            }
    return {name: groups for name, groups in columns.items() if groups}


def column_name(split: str, result: Result) -> str:
    """Return what a reader calls a key of `split_sizes`."""
    return split_term("external", result) if split == "external" else split


def _flow(result: Result, board: list[SplitScores]) -> Table:
    columns = {column_name(split, result): sizes for split, sizes in split_sizes(result, board).items()}
    rows = []
    for site in result.sites:
        cells = [sizes[site.name].cell() if site.name in sizes else UNKNOWN for sizes in columns.values()]
        rows.append([site.name, _unusable(site.skipped_cases), *cells])
    if len(rows) > 1:
        skipped = sum(site.skipped_cases for site in result.sites)
        totals = [_total(_with_sum(split, sizes, result)) for split, sizes in split_sizes(result, board).items()]
        rows.append([ALL_SITES, _unusable(skipped), *totals])
    return Table(["site", "excluded as unusable", *columns], rows)


def _with_sum(split: str, sizes: Mapping[str, SplitSize], result: Result) -> list[SplitSize]:
    """Return the sizes of a split's sites, with the total of a secure sum in place of members of unknown size."""
    total = result.summed_test
    if total is None or not set(total.members) <= sizes.keys():
        return list(sizes.values())
    patients = next((each.patients for each in total.patients if (each.split, each.column) == (split, "")), None)
    if not patients or all(sizes[site].cases or sizes[site].patients for site in total.members):
        return list(sizes.values())
    others = [size for site, size in sizes.items() if site not in total.members]
    return [_of_patients(patients, total.members, result), *others]


def _of_patients(patients: int | None, sites: Sequence[str], result: Result) -> SplitSize:
    are_cases = set(sites) <= set(result.sites_with(Trait.PATIENTS_UNDECLARED))
    return SplitSize(cases=patients) if are_cases else SplitSize(patients=patients)


def _unusable(cases: int) -> str:
    return Figure(plural(cases, "case"), value=cases) if cases else "none reported"


def is_left_out(site: SiteResult, result: Result) -> bool:
    """Return whether a site should have trained the final model, but its update was refused or missing."""
    return site.name in result.unfitted_sites


def training_size(site: SiteResult, result: Result) -> str:
    """Return on how many cases or patients a site has trained."""
    return str(_training(site, result))


def with_local_training_sizes(run: Run) -> Result:
    """Fill in the training sizes that secure aggregation hides from the hub. Only a local run's folder has them."""
    result = run.result
    if not (result.network and result.network.is_secure):
        return result
    sites = []
    for site in result.sites:
        size = site.training_cases or _count_training(run, site)
        sites.append(site.model_copy(update={"training_cases": size}))
    return result.model_copy(update={"sites": tuple(sites)})


def _count_training(run: Run, site: SiteResult) -> int:
    try:
        members = CohortFolder.of_trainer(run.files.trainer(site.name)).read_fixed().members
    except (OSError, ValueError):  # only a run's owner can read its cohorts
        return 0
    patients = [each.patient for each in members if each.split == "training" and not each.has_left]
    return len(set(patients)) if _counts_patients(site, run.result) else len(patients)


def _counts_patients(site: SiteResult, result: Result) -> bool:
    """Return whether a site's training size is a number of patients, and not of cases."""
    if Trait.PATIENTS_UNDECLARED in site.traits:
        return False
    is_private = bool(result.network and result.network.patient_privacy)
    return is_private and result.task is not None and result.task.counts_private_patients


def _training(site: SiteResult, result: Result) -> SplitSize:
    count = site.training_cases or None
    return SplitSize(patients=count) if _counts_patients(site, result) else SplitSize(cases=count)


def _held_out(site: SiteResult, scores: SplitScores | None, split: Split) -> SplitSize:
    stated = site.validation_cases if split == "validation" else 0
    if scores is None:
        return SplitSize(cases=stated or None)
    own = [score for metric in scores.metrics if (score := scores.get(site.name, metric))]
    cases = max((score.cases or 0 for score in own), default=0)
    # Sensitivity and specificity count only some of the patients, and so does a mean that leaves out cases.
    of_all = [score for score in own if score.has_noise or (score.statistic == "mean" and score.cases == cases)]
    patients = max((score.patients or 0 for score in of_all), default=0) if cases >= stated else 0
    matrix = scores.matrices.get((site.name, ""))
    if Trait.PATIENTS_UNDECLARED in site.traits:
        cases, patients = cases or patients, 0
    has_noise = any(score.has_noise for score in own)
    if has_noise and matrix and len(matrix.sides) < 2:
        return SplitSize(has_noise=True)
    if any(score.case_noun == "patient" for score in own):
        # The scores show no number of scans, and a test has no other source for it.
        patients = cases or max(score.patients or 0 for score in own)
        return SplitSize(None, patients or None, matrix.positives if matrix else None, has_noise)
    return SplitSize(max(cases, stated) or None, patients or None, matrix.positives if matrix else None, has_noise)


def _total(groups: Sequence[SplitSize]) -> str:
    known = [group for group in groups if group.cases or group.patients]

    def total(counts: list[int | None]) -> int | None:
        return None if None in counts else sum(filter(None, counts))

    summed = SplitSize(
        total([group.cases for group in known]),
        total([group.patients for group in known]),
        total([group.positives for group in known]),
        any(group.has_noise for group in known),
    ).cell()
    return summed.extended(f"at least {summed}", "at least") if 0 < len(known) < len(groups) else summed


def _notes(result: Result, board: list[SplitScores]) -> Iterator[str]:
    yield (
        "A hospital withholds counts below the minimum in its policy (minCases), so a few unusable cases may go "
        "unreported."
    )
    if unused := [site for site, last_round in result.unfitted_sites.items() if not last_round]:
        yield f"The model includes no update from {', '.join(unused)}, so those training cases are not counted."
    if seen := [site for site, last_round in result.unfitted_sites.items() if last_round]:
        yield (
            f"The model is not fitted to {', '.join(seen)}, so those training cases are not counted. It was trained on "
            "them in earlier rounds, so it can still reveal something about them, and they cannot serve as a test."
        )
    if result.network and result.network.is_secure:
        yield "With secure aggregation, sites do not report their numbers of training cases."
        if not result.fetched and any(site.training_cases for site in result.sites):
            yield "The training counts in this table were read from the local run's files instead."
    if folds := [f"{site.validation_fold} at {site.name}" for site in result.sites if site.validation_fold is not None]:
        yield f"The validation cases are one fold of a cross-validation (validationFold): {', '.join(folds)}."
    if any(split.split != "validation" for split in board):
        yield "Only test cases that have a score are counted."
    if result.rounds_planned and result.roc and not any(site.patients for site in result.sites):
        yield "Sites do not report the class distribution of their training cases."
    yield "Earlier exclusions and opt-outs are not shown, because only the hospitals have these records."
