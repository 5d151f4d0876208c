"""Collect the sites' evaluations of the final model by split, and name what is missing from them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from fedward_cli.observation.observe import History
from fedward_cli.observation.summed_test import gaps_of_sum, part_of_total
from fedward_cli.records import SPLITS, Problem, SiteResult, Split
from fedward_cli.records.overall_figures import has_overall_figure, mixes_definitions, selective_sites
from fedward_cli.records.partial_scores import Coverage
from fedward_cli.records.site_evaluation import TOTAL, SiteEvaluation, site_names
from fedward_cli.records.split_results import part_of_test
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.scores.clinical import LESION_DEFINITION, OF_LESIONS, clinical_measure
from fedward_protocol.scores.estimates import noisy
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.scores.known_metrics import split_name
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.presence import is_healthy
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

Evaluations = dict[Split, dict[str, SiteEvaluation]]

_MAX_NAMES = 8
_SPLIT_NAMES: Mapping[Split, str] = {"validation": "validation", "test": "test", "external": "test-only data"}
"""A site that only tests can be another hospital or a held-out test set, so no message here calls it external."""


def evaluations_of(
    model: pb.ModelRef, sites: Sequence[SiteResult], history: History, *, has_samples: bool = False
) -> Evaluations:
    """Return the sites' evaluations of `model`, by split and site. Evaluations of other rounds' models are ignored.

    The total of a secure sum takes the place of its members, under the name `TOTAL`.
    `has_samples` says that the rounds have validated only samples, whose sums must not pass for those of all patients.
    """
    found: Evaluations = {split: {} for split in SPLITS}
    summaries = history.summaries(model.round)
    if has_samples:
        summaries = {site: replace(each, moments={}, presence={}, marked_sizes={}) for site, each in summaries.items()}
    summaries |= {site: Summaries.read(each.summaries) for site, each in history.validation_of_best().items()}
    asked = {record.site for record in history.records if record.evaluated_round == model.round}
    are_counted = any(site.validation_cases for site in sites)
    tests = {site: test for (site, digest), test in history.tests.items() if digest == model.digest}
    total = history.totals.get(model.digest)
    if total is not None:
        found["test"][TOTAL] = part_of_total(total, tests)
    for site in sites:
        # A gateway reports too few validation cases as none.
        is_too_small = are_counted and not site.validation_cases and not site.metrics
        has_changed = site.name in history.withheld and not site.metrics
        may_withhold = site.may_withhold and not (is_too_small or has_changed)
        if site.metrics or site.name in summaries or (may_withhold and site.name in asked):
            own = summaries.get(site.name, Summaries())
            part = SiteEvaluation(site.metrics, own, site.validation_cases > 0, may_withhold, site.validation_cases)
            found["validation"][site.name] = replace(part, withholds_all=may_withhold and part.is_empty)
        if site.name in tests and not (total and site.name in total.members):
            split: Split = "external" if site.is_external else "test"
            found[split][site.name] = part_of_test(site, tests[site.name], is_beside_total=TOTAL in found[split])
    return found


def not_evaluated(statement: str, remedy: str = "") -> Problem:
    """Return a warning that a run lacks some scores."""
    return Problem.of(Finding(code=Code.NOT_EVALUATED, message=statement, remedy=remedy))


def gaps(
    plan: Plan, found: Evaluations, regions: Sequence[str] = (), unfitted: Collection[str] = ()
) -> Iterator[Problem]:
    """Yield a sentence for each reason why a completed job's scores leave out sites.

    `regions` are the structures that a built-in segmentation predicts. `unfitted` are the sites that the model lacks;
    the warning about them says whether they have scores.
    """
    validated = [name for name, site in found["validation"].items() if not site.is_empty]
    unscored = [site for site in plan.training_sites if site not in validated and site not in unfitted]
    if validated and unscored:
        cause = "where the final model was not evaluated, no validation case has a score, or the gateway withheld them"
        if plan.data.fits_split:
            cause = "where minCases leaves no validation split, or no validation scores were released"
        if not plan.data.validation_fraction:
            cause = "where the dataset declares no validation cases, or the gateway withheld their scores"
        yield not_evaluated(f"the means leave out {_listed(unscored)}, {cause}")
    tested = found["test"] | found["external"]
    if silent := [site for site in untested_sites(plan, found) if site not in unfitted]:
        yield missing_test(plan, silent)
    yield from map(not_evaluated, gaps_of_sum(tested))
    if empty := [name for name, site in tested.items() if site.is_empty and not site.main_scores]:
        gap = not_evaluated(f"the test leaves out {_listed(empty)}: {_causes_of_empty_test(plan)}")
        yield gap.model_copy(update={"test": "empty"})
    unpaired = site_names(found["test"], [name for name, site in found["test"].items() if not site.summaries.gains])
    if plan.evaluation.train_alone and unpaired:
        yield not_evaluated(
            f"the comparison with training alone leaves out {_listed(unpaired)}: no paired scores were released"
        )
    paired = {name: site.summaries.gains for name, site in found["test"].items() if site.summaries.gains}
    if lacking := _lacking(paired, regions, "paired scores"):
        yield not_evaluated(f"some comparisons with training alone leave out {lacking}")
    for split, sites in found.items():
        yield from _incomplete_means(split, sites, regions)
        yield from _hidden_by_noise(split, sites) if plan.evaluation.noise else _unpooled(split, sites)


def untested_sites(plan: Plan, found: Evaluations) -> list[str]:
    """Return the sites that should have tested the final model, but from which no result has arrived."""
    parts = found["test"] | found["external"]
    return [site for site in plan.test_sites if site not in site_names(parts, parts)]


def missing_test(plan: Plan, sites: Sequence[str], site: str | None = None) -> Problem:
    """Return the warning that these sites have not tested the final model, and how to make that up."""
    gap = not_evaluated(
        f"the test leaves out {_listed(sites)}: no result arrived before the job ended",
        "repeat the command to run that test; on a cluster, apply a copy of the job under a new name, with "
        f"rounds.count: 0 and model.initial.job: {plan.job.name}",
    )
    return gap.model_copy(update={"test": "missing", "site": site})


def _incomplete_means(split: Split, sites: Mapping[str, SiteEvaluation], regions: Sequence[str]) -> Iterator[Problem]:
    yield from _without_overall_figure(split, sites, regions)
    coverage = Coverage(sites, regions)
    averaged = _averaged(sites, regions)
    names = sorted({name for own in averaged.values() for name in own})
    partial = {name: silent for name in names if (silent := coverage.withholding_mean(name))}
    if partial and not any(each.summaries.noisy for each in sites.values()):
        silent = sorted({site for own in partial.values() for site in site_names(sites, own)})
        yield not_evaluated(
            f"there is no overall {_listed(list(partial))} ({_SPLIT_NAMES[split]}), because of scores that "
            f"{_listed(silent)} withheld; the other sites' scores describe only those sites"
        )
    whole = {site: own.difference(partial) for site, own in averaged.items()}
    if lacking := _lacking(whole, regions, "finite value"):
        yield not_evaluated(f"some means ({_SPLIT_NAMES[split]}) leave out {lacking}")


def _without_overall_figure(
    split: Split, sites: Mapping[str, SiteEvaluation], regions: Sequence[str]
) -> Iterator[Problem]:
    """Yield the reasons why scores are given only for single sites."""
    names = sorted({name for site in sites.values() for name in site.scored})
    if withheld := [name for name in names if selective_sites(name, sites, regions)]:
        silent = sorted({site for name in withheld for site in selective_sites(name, sites, regions)})
        yield (
            not_evaluated(
                f"there is no overall {_listed(withheld)} ({_SPLIT_NAMES[split]}): whether {_listed(silent)} released "
                "a score may depend on the model's results, so the mean of the other sites could be biased"
            )
        )
    if any(mixes_definitions(name, sites) for name in names):
        others = [name for name, site in sites.items() if _has_other_definition(site)]
        yield not_evaluated(
            f"the lesion-wise scores ({_SPLIT_NAMES[split]}) have no overall figure, because those of "
            f"{_listed(others)} use another definition of a lesion",
            "let all sites run the same version of Fedward, and evaluate the model again",
        )


def _has_other_definition(site: SiteEvaluation) -> bool:
    has_lesions = any(clinical_measure(name) in OF_LESIONS for name in site.scored)
    return has_lesions and site.summaries.lesion_definition != LESION_DEFINITION


def gaps_of_samples(plan: Plan, history: History) -> Iterator[Problem]:
    """Yield a sentence if a completed job lacks all scores of its samples, or all those of its final model."""
    metric = plan.evaluation.metric
    if not any(metric in record.metrics for record in history.records):
        yield not_evaluated(
            f"no site reported {metric} for its validation sample, so validation did not select the model",
            "set evaluation.sampleFraction to 1",
        )
    if metric not in history.status.metrics:
        yield not_evaluated(f"no site reported the final model's {metric} on all its validation patients")


def validated_only_healthy(plan: Plan, history: History) -> Iterator[Problem]:
    """Yield a sentence if all of a segmentation's validation scores came from sites without any finding."""
    metric = plan.evaluation.metric
    scored = [record for record in history.records if metric in record.metrics and record.metrics[metric].count]
    for record in scored:
        summaries = history.summaries(record.evaluated_round or 0).get(record.site, Summaries())
        if not is_healthy(summaries.presence):
            return
    if scored:
        yield not_evaluated(
            "only healthy patients had a validation score, so validation did not select the model",
            "check that a training site has findings, and raise data.validationFraction so that it validates on them",
        )


def departures(history: History) -> Iterator[Problem]:
    """Yield sentences that name the sites which withhold scores because their validation or test cases have changed."""
    cause = "because a patient has left or a case has changed, and the difference would reveal that patient's score"
    if sites := [site.name for site in history.status.sites if WITHHELD in site.metrics]:
        yield not_evaluated(
            f"the validation scores of {_listed(sites)} end early, {cause}; the model was chosen among the later "
            "rounds by the other sites, or else without validation and without a tuned threshold",
            "evaluation.noise avoids this",
        )
    if only_samples := sorted((history.withheld & history.validation_of_best().keys()) - set(sites)):
        yield (
            not_evaluated(
                f"a case went missing at {_listed(only_samples)}, so the scores of the validation sample end early; "
                "the model was chosen among the later rounds by the other sites, or else without validation"
            )
        )
    if sites := sorted({site for (site, _), test in history.tests.items() if WITHHELD in test.metrics}):
        yield not_evaluated(f"the repeated test of {_listed(sites)} stays at the site, {cause}")


def _causes_of_empty_test(plan: Plan) -> str:
    causes = "there is no test patient, or fewer than minCases"
    if plan.evaluation.noise:
        causes += ", or the patientBudget is spent"
    if not plan.model.is_built_in:
        causes += ", or the program does not call task.submit_test() with a finite score"
        if plan.training.differential_privacy:
            causes += ", or the site has a patientBudget, under which a program's scores stay there"
    return causes


def _hidden_by_noise(split: Split, sites: Mapping[str, SiteEvaluation]) -> Iterator[Problem]:
    summary = noisy.pooled(site.summaries.noisy for site in sites.values())
    hidden = [name for name, sums in summary.means.items() if noisy.mean_score(sums) is None]
    hidden += [f"the AUC of {name}" for name, sums in summary.classes.items() if noisy.auc_score(sums) is None]
    if hidden:
        remedy = "hold out more patients, validate less often (evaluation.every), or raise evaluation.noise.epsilon"
        statement = f"the noise hides {_listed(hidden)} ({_SPLIT_NAMES[split]}), because there are too few patients"
        yield not_evaluated(statement, remedy)


def _averaged(sites: Mapping[str, SiteEvaluation], regions: Sequence[str]) -> dict[str, set[str]]:
    """Return, by site, the names of the metrics that the site contributes to means over all sites.

    The AUC is left out if it is pooled from histograms, because a site then contributes without an AUC of its own.
    """
    # Noisy sums enter the mean even if the noise hides their site's own score.
    if with_noise := {name: set(site.summaries.noisy.means) for name, site in sites.items() if site.summaries.noisy}:
        return with_noise
    pooled = {AUC} if any(site.summaries.histograms for site in sites.values()) else set()
    averaged = {metric for site in sites.values() for metric in site.scored} - pooled
    averaged = {metric for metric in averaged if has_overall_figure(metric, sites, regions)}
    # A site of healthy patients has no value of most scores, so none is missing.
    contributing = {name: site for name, site in sites.items() if site.metrics and not (regions and site.is_healthy)}
    return {name: site.scored & averaged for name, site in contributing.items()}


def _lacking(metrics: Mapping[str, Collection[str]], regions: Sequence[str], what: str) -> str:
    """Return a phrase that names the sites which lack a metric that other sites report.

    The phrase is empty if only metrics of single regions are missing, because a site need not have every region.
    """
    everywhere = {metric for own in metrics.values() for metric in own}
    missing = {site: absent for site, own in metrics.items() if (absent := everywhere.difference(own))}
    names = sorted({metric for absent in missing.values() for metric in absent})
    if all(split_name(name, regions)[1] for name in names):
        return ""
    are_alike = all(len(absent) == len(names) for absent in missing.values())
    return f"{_listed(list(missing))}, which released no {what} of {'' if are_alike else 'some of '}{_listed(names)}"


def _unpooled(split: Split, sites: Mapping[str, SiteEvaluation]) -> Iterator[Problem]:
    classes = {name for site in sites.values() for name in site.summaries.histograms}
    subject = f"pooled AUC, sensitivity and specificity ({_SPLIT_NAMES[split]}) leave out"
    if len(classes) > 1:
        subject += " classes of"
    outcome = "; a figure that lacks them is shown only as that of the other sites" if len(sites) > 1 else ""
    if withheld := [name for name, site in sites.items() if Histogram() in site.summaries.histograms.values()]:
        yield not_evaluated(
            f"{subject} {_listed(withheld)}: the positive or the negative patients are fewer than minCases{outcome}"
        )
    sites = {name: site for name, site in sites.items() if name != TOTAL}
    if others := [name for name, site in sites.items() if site.metrics and classes - set(site.summaries.histograms)]:
        yield not_evaluated(
            f"{subject} {_listed(others)}: the policy withholds them, or the program has other classes or no scores"
        )


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(names[:_MAX_NAMES]) + more
