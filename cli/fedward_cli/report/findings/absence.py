"""The findings about training sites that were absent: from the round that made the final model, or from other ones."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from fedward_cli.records import Problem, Result, scores_of
from fedward_cli.records.rounds import ROUND_VOID, RoundRecord
from fedward_cli.report.wording import plural, sentence
from fedward_protocol.findings import Code, Finding
from fedward_protocol.reasons import UPDATE_REFUSED, Reason
from fedward_protocol.scores.overall import is_gain, is_kept
from fedward_protocol.text import listed

_CHECK_THERE = "Check its scores there before you use it there, or train again with every site present."


def absence_findings(result: Result) -> Iterator[Finding]:
    """Yield one warning for the sites that the final model lacks, and one for the other sites that missed rounds."""
    yield from _unfitted(result)
    yield from _missed_rounds(result)


def passed_over_findings(result: Result, records: Sequence[RoundRecord]) -> Iterator[Finding]:
    """Yield a warning if a later model would be final, had it not lacked a site."""
    if result.model is None:
        return
    if result.network and result.network.keeps_last_model:
        if lacking := sites_lacking_in(result.rounds_done, result, records):
            yield _passed_over(result.rounds_done, "was trained longer", lacking, result.model.round)
        return
    scores = _scores_by_round(records, result.metric)
    final = scores.get(result.model.round, {})
    for number in sorted(scores, reverse=True):
        if number <= result.model.round:
            return
        lacking = sites_lacking_in(number, result, records)
        gaining = _gaining_sites(scores[number], final, result)
        if lacking and gaining and scores[number].keys().isdisjoint(lacking):
            yield _passed_over(number, f"scored better at {listed(gaining)}", lacking, result.model.round)
            return


def _passed_over(number: int, merit: str, lacking: tuple[str, ...], final: int) -> Finding:
    whom = "this site" if len(lacking) == 1 else "these sites"
    return Finding(
        code="LaterModelPassedOver",
        sites=lacking,
        message=f"The model of round {number} {merit}, but lacks {whom}. The final model is that of round {final}.",
        remedy=f"Add rounds with {whom} present, or train again without {whom}.",
    )


def sites_lacking_in(number: int, result: Result, records: Iterable[RoundRecord]) -> tuple[str, ...]:
    """Return the final model's sites that sent no update in another round; none if the run has not recorded them."""
    trained = result.model.sites.trained if result.model and result.model.sites else ()
    updated = {record.site for record in records if record.round == number and record.has_update}
    if not updated:
        return ()  # a void round, whose model is that of the round before
    return tuple(site for site in trained if site not in updated)


def _scores_by_round(records: Iterable[RoundRecord], metric: str) -> dict[int, dict[str, float]]:
    """Return the sites' validation scores of each round's model."""
    scores: dict[int, dict[str, float]] = {}
    for record in records:
        mean = record.metrics.get(metric)
        if mean is not None and mean.value is not None:
            scores.setdefault(record.evaluated_round, {})[record.site] = mean.value
    return scores


def _gaining_sites(later: Mapping[str, float], final: Mapping[str, float], result: Result) -> list[str]:
    """Return the sites at which the later model is better; none if it is worse at any site that has scored both."""
    sites = sorted(later.keys() & final.keys())
    if not all(is_kept(later[site], final[site], result.direction) for site in sites):
        return []
    return [site for site in sites if is_gain(later[site], final[site], result.direction)]


def is_due_to_absence(problem: Problem, result: Result) -> bool:
    """Return whether `absence_findings` states this problem, so that it needs no finding of its own."""
    return problem.reason == Reason.ROUND_CLOSED or _is_missing_test(problem, result)


def absent_sites(result: Result) -> set[str]:
    """Return the sites that the final model lacks, except those whose updates were refused.

    Their labels are not judged. Wrong labels are a usual cause of refused updates, so those sites keep their verdicts.
    """
    return result.unfitted_sites.keys() - _refusals(result).keys()


def _is_missing_test(problem: Problem, result: Result) -> bool:
    return problem.reason == Code.NOT_EVALUATED and problem.site in result.unfitted_sites


def _unfitted(result: Result) -> Iterator[Finding]:
    last_rounds = result.unfitted_sites
    if not last_rounds:
        return
    whom = "this site" if len(last_rounds) == 1 else "these sites"
    sentences = [f"The final model is not fitted to {whom}, and may be much worse there."]
    if not any(last_rounds.values()):
        sentences.append(f"It includes no update from {whom}.")
    elif result.model:
        latest = max(last_rounds.values())
        sentences.append(f"It is of round {result.model.round}, and has no update from {whom} after round {latest}.")
    sentences += _gaps_in_scores(result)
    remedies = [_CHECK_THERE]
    if untested := next((each for each in result.problems if _is_missing_test(each, result)), None):
        remedies.append(f"Its test is missing: {untested.remedy}.")
    yield Finding(
        code=Code.MODEL_NOT_FITTED, sites=tuple(last_rounds), message=" ".join(sentences), remedy=" ".join(remedies)
    )


def _gaps_in_scores(result: Result) -> Iterator[str]:
    """Yield sentences on the splits whose scores leave out sites that the final model lacks."""
    scores = scores_of(result)
    splits: dict[str, list[str]] = {}
    for split in ("validation", "test"):
        scored = {score.site for score in scores if score.split == split}
        scored.update(result.summed_sites if split == "test" else ())
        if scored and (unscored := [site for site in result.unfitted_sites if site not in scored]):
            splits.setdefault(listed(unscored), []).append(split)
    yield from (f"The {' and '.join(names)} scores leave out {sites}." for sites, names in splits.items())


def _missed_rounds(result: Result) -> Iterator[Finding]:
    """Yield one finding for the training sites that missed rounds, although the final model has them.

    The sites' numbers of rounds are compared, because no round records a failed site as missing.
    """
    refused = _refusals(result)
    trained = {site.name: site.rounds + refused.get(site.name, 0) for site in result.sites if not site.is_external}
    troubled = {problem.site for problem in result.problems}
    fullest = max(trained.values(), default=0)
    troubled.update(name for name, count in trained.items() if count < fullest)
    troubled -= result.unfitted_sites.keys()
    summed = result.rounds_done - sum(problem.count for problem in result.problems if problem.reason == ROUND_VOID)
    rounds = {name: count for name, count in trained.items() if name in troubled and count < summed}
    if not rounds:
        return
    subject = "This site" if len(rounds) == 1 else "These sites"
    message = f"{subject} trained in only {_span(rounds.values())} of {plural(result.rounds_done, 'round')}"
    if result.model and result.model.sites and result.model.round:
        message += f", including round {result.model.round}, which made the final model"
    yield Finding(
        code=Reason.ROUND_CLOSED,
        sites=tuple(rounds),
        message=sentence(message),
        remedy="Check the trainer's log. If a site is too slow, increase rounds.deadline.",
    )


def _refusals(result: Result) -> dict[str | None, int]:
    return {problem.site: problem.count for problem in result.problems if problem.reason == UPDATE_REFUSED}


def _span(numbers: Iterable[int]) -> str:
    ordered = sorted(set(numbers))
    return f"{ordered[0]} to {ordered[-1]}" if len(ordered) > 1 else str(ordered[0])
