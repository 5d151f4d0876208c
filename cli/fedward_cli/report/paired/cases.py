"""Read the scores of single held-out cases from a local run, each with the dataset that the case comes from."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from fedward_cli.folders.program_calls import cohort_covers_labels
from fedward_cli.folders.run_cohorts import key_file, members_by_name
from fedward_cli.folders.run_data import UsedData, used_datasets
from fedward_cli.records import Split
from fedward_cli.runs import Run
from fedward_protocol.datasets.cohort import Member, sealed
from fedward_protocol.datasets.pools import is_pool, unpooled_name
from fedward_protocol.plan import metric_name

if TYPE_CHECKING:
    from fedward.scores import CaseScores


class CaseKey(NamedTuple):
    """The folder of a case's own site, and its name there. `matching` makes the keys of several runs agree."""

    data: Path
    case: str


class Prediction(NamedTuple):
    """A classifier's probability of one class, whether the case has that class, and whether it is predicted."""

    probability: float
    is_positive: bool
    is_predicted: bool


class Source(NamedTuple):
    """The site of a run that has scored a case, all its scores of that split, and the case's position in them."""

    site: str
    scores: CaseScores
    position: int


@dataclass(frozen=True, slots=True)
class ScoredCase:
    """The scores of a run's final model on one case.

    Attributes:
        site: the name of the case's own site, also if the run read it from a pooled dataset.
        patient: the patient's name at that site.
        values: its scores by metric.
        predictions: a classifier's predictions, for each class that is known of the case.
        drawn: whether the label has each region that the site draws; empty if the run has not recorded that.
        fold: the number of the fold that tested the case; None outside a joined cross-validation.
        data: the dataset of its own site, as the run has used it.
        member: its entry in the run's cohort, if that shows whether the case has changed.
        content: a digest of its scans and labels that is the same in all runs; empty if the cohort has none.
    """

    split: Split
    site: str
    patient: str
    values: Mapping[str, float]
    predictions: Mapping[str, Prediction]
    drawn: Mapping[str, bool] = field(default_factory=dict)
    fold: int | None = None
    data: UsedData = field(default_factory=lambda: UsedData(Path()))
    member: Member | None = None
    content: str = ""
    source: Source | None = field(default=None, compare=False, repr=False)


def held_out_cases(run: Run) -> dict[CaseKey, ScoredCase]:
    """Return the scored test and external cases of a completed local run, or if it has none, its validation cases.

    A pooled dataset at an external site holds what other sites have held out, so its cases are not external. The
    result is empty for a job on a cluster, and for a program that reports no single cases.
    """
    data = run.data_folders
    if not data:
        return {}
    plan = run.required_plan()
    external = [site for site in plan.sites if plan.is_external(site) and not is_pool(data[site])]
    own_split: Split = "test" if plan.data.test_share or external else "validation"
    external = list(filter(plan.is_reported_as_external, external))
    found: dict[CaseKey, ScoredCase] = {}
    for site in plan.sites:
        found |= _of_site(run, site, "external" if site in external else own_split)
    return found


def _of_site(run: Run, site: str, split: Split) -> dict[CaseKey, ScoredCase]:
    # These are slow to import, and every report imports this module.
    from fedward_node.trainer.decisions import decided
    from fedward_node.trainer.evaluations import Evaluations

    folder, result, plan = run.files, run.result, run.required_plan()
    if result.model is None:
        return {}
    digest = bytes.fromhex(result.model.announced_digest or result.model.digest)
    scores = Evaluations(folder.trainer(site), plan).scores(digest, "test" if plan.is_external(site) else split)
    if scores is None:
        return {}
    if result.decision_rule:  # the validation cases were scored before the thresholds were chosen
        scores = decided(scores, plan, result.decision_rule.thresholds())
    data = run.data_folders[site]
    datasets = used_datasets(folder, site, data)
    is_pooled = is_pool(data)
    covers_labels = cohort_covers_labels(folder, plan, site)
    members = members_by_name(folder, ((site, name) for name in scores.of_scans.cases))
    key = key_file(folder).read_bytes() if members else b""
    contents = {name: sealed(key, member.case, member.last_content) for (_, name), member in members.items()}
    if scores.scans is not None:
        # The scored cases are patients, whom a scan of the same name does not describe.
        contents = _contents_of_patients(scores.scans, contents)
        members = {}
    found = {}
    for name, scored in zip(scores.cases, _cases(scores, split, site), strict=True):
        # A classifier's scores contain its classes.
        is_covered = covers_labels or bool(scored.predictions)
        member = members.get((site, name)) if is_covered else None
        content = contents.get(name, "") if is_covered else ""
        origin, own_name = unpooled_name(name) if is_pooled else (site, name)
        patient = unpooled_name(scored.patient)[1] if is_pooled else scored.patient
        case = replace(scored, site=origin, patient=patient, data=datasets[origin], member=member, content=content)
        found[CaseKey(case.data.folder, own_name)] = case
    return found


def _contents_of_patients(scans: CaseScores, contents: Mapping[str, str]) -> dict[str, str]:
    """Return a digest for each patient, given one for each scan. A patient has none if one of their scans lacks it."""
    by_patient = defaultdict(list)
    for case, patient in zip(scans.cases, scans.patients, strict=True):
        by_patient[patient].append(contents.get(case, ""))
    digests = {}
    for patient, own in by_patient.items():
        if all(own):
            digests[patient] = hashlib.sha256(ascii(sorted(own)).encode()).hexdigest()
    return digests


def _cases(scores: CaseScores, split: Split, site: str) -> Iterator[ScoredCase]:
    predictions: list[dict[str, Prediction]] = [{} for _ in scores.cases]
    for name, known in scores.predictions().items():
        columns = (known.patients, known.scores, known.is_positive, known.is_predicted)
        for position, probability, is_positive, is_predicted in zip(*columns, strict=True):
            predictions[position][name] = Prediction(float(probability), bool(is_positive), bool(is_predicted))
    for position, patient in enumerate(scores.patients):
        values = {metric_name(name): column[position] for name, column in scores.values.items()}
        labels = {region: column[position] for region, column in (scores.drawn or {}).items()}
        drawn = {region: is_drawn for region, is_drawn in labels.items() if is_drawn is not None}
        source = Source(site, scores, position)
        yield ScoredCase(split, site, patient, values, predictions[position], drawn, source=source)
