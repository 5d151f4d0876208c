"""Score each compared run again on the cases that all have scored, by the rules of its own report."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedward_cli.records import Result, Score, SiteResult, Split
from fedward_cli.records.combined_evaluation import CombinedEvaluation
from fedward_cli.records.metrics import Mean, means
from fedward_cli.records.scan_scores import ScanScores
from fedward_cli.records.scores import with_clinical_scores_last
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_cli.report import screening
from fedward_cli.report.paired.cases import Source
from fedward_cli.report.paired.scores import PairedScores, Trained
from fedward_cli.report.table import Table
from fedward_protocol.plan import metric_name
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

SCREENING_NOTE = "Each model decides by its own smallest size of a finding. Given masks are positive with any mark."


def on_common_cases(paired: PairedScores, run: Trained) -> Result:
    """Return a run's result with only the scores of the common cases. The run must not stand for several folds.

    All runs get the same splits, sites and patients. No `minCases` or noise applies, because a site might withhold a
    score of one run and not of another.
    """
    groups: dict[tuple[Split, str], list[tuple[Source, str]]] = defaultdict(list)
    for common, own in paired.common_cases(run):
        if own.source:
            groups[common.split, common.site].append((own.source, common.patient))
    own_sites = {site.name: site for site in run.result.sites}
    sites: dict[str, SiteResult] = {}
    splits: dict[Split, dict[str, SiteEvaluation]] = defaultdict(dict)
    for (split, name), cases in groups.items():
        first, _ = cases[0]
        site = own_sites.get(first.site) or SiteResult(name=name)
        sites[name] = site.model_copy(update={"name": name, "is_external": split == "external"})
        splits[split][name] = _evaluation(run, first, {source.position: patient for source, patient in cases})

    regions = run.result.regions
    scores: list[Score] = []
    of_scans: list[Score] = []
    for split, parts in splits.items():
        # An empty mean shows that a site has no case with that score, and has not withheld it.
        empty = {name: Mean(sum=0, count=0) for each in parts.values() for name in each.metrics}
        evaluations = {site: replace(each, metrics=empty | dict(each.metrics)) for site, each in parts.items()}
        scores += CombinedEvaluation(split, evaluations, regions, run.result.decision_rule).scores()
        of_scans += ScanScores(split, evaluations, None, has_patients=paired.counted == "patient").scores()
    ordered = with_clinical_scores_last(scores) if regions else scores
    return run.result.model_copy(update={"scores": (*ordered, *of_scans), "sites": tuple(sites.values())})


def _evaluation(run: Trained, source: Source, patients: Mapping[int, str]) -> SiteEvaluation:
    """Summarise some of a site's cases as its trainer does. `patients` has their patients, by their positions."""
    # These are slow to import, and every report imports this package.
    from fedward.scores import Scores
    from fedward_node.trainer import program
    from fedward_node.trainer.evaluations import Evaluations

    scores = source.scores.only([position in patients for position in range(len(source.scores.cases))])
    scores = replace(scores, patients=[patients[position] for position in sorted(patients)])
    metrics = {metric_name(name): mean for name, mean in Scores(scores).items()}
    plan, result = run.required_plan(), run.result
    plan = plan.model_copy(update={"evaluation": plan.evaluation.model_copy(update={"noise": None})})
    thresholds = result.task_record.thresholds() if result.task_record else {}
    evaluations = Evaluations(run.files.trainer(source.site), plan)
    # A sample is not stored, so the run's folder stays as it is.
    evaluated = program.Result(0, metrics, scores=scores)
    summarised = evaluations.summarise(pb.ModelRef(), evaluated, thresholds=thresholds, is_sample=True)
    return SiteEvaluation(means(summarised.metrics), Summaries.read(summarised.summaries), states_cases=True)


def screening_tables(results: Mapping[str, Result], split: Split, subject: str) -> list[Table]:
    """Return how well each named segmentation separates the ill from the healthy, by region and run.

    Runs that differ in their regions are compared only on the common ones, because their unions differ too.
    """
    regions = {frozenset(result.regions) for result in results.values()}
    common = frozenset.intersection(*regions) if len(regions) > 1 else None
    tables: dict[tuple[str, ...], dict[str, list[Sequence[str]]]] = defaultdict(lambda: defaultdict(list))
    for name, result in results.items():
        scores = [each for each in result.scores if each.split == split and not each.site and result.is_of_scans(each)]
        own = screening.table_of([each for each in scores if common is None or each.label in common])
        for row in own.rows:
            tables[tuple(own.header)][row[0]].append([name, *row])
    return [
        Table([subject, *header], [row for rows in by_region.values() for row in rows])
        for header, by_region in tables.items()
    ]
