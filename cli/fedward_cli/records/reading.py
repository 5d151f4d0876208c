"""Read `result.json` of any release, and complete its scores."""

from __future__ import annotations

from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.records.derived import of_earlier_release
from fedward_cli.records.files import RESULT, parse
from fedward_cli.records.result import Result
from fedward_cli.records.rounds import read_closed, read_rounds
from fedward_cli.records.scores import Score
from fedward_protocol.model_sites import ModelSites


def read_result(out: Path) -> Result:
    """Read `result.json`; raises FileNotFoundError, or InputError if it is damaged."""
    result = parse(Result, (out / RESULT).read_bytes(), str(out / RESULT))
    if result.schema_version > 1:
        raise InputError(f"{out / RESULT}: a newer release wrote it (version {result.schema_version}); upgrade Fedward")
    return _with_model_sites(result, out)


def _with_model_sites(result: Result, out: Path) -> Result:
    """Add the sites of a model that lacks some, from the records of its rounds. Releases before 0.11 stored none."""
    model = result.model
    rounds = {site.name: site.rounds for site in result.sites if not site.is_external}
    if model is None or model.sites or all(count >= result.rounds_done for count in rounds.values()):
        return result
    earlier = [closed for closed in read_closed(out) if closed.round <= model.round]
    if all(closed.round != model.round for closed in earlier):
        # The folder was passed on without its rounds.
        return result
    refused = {(each.round, each.site) for each in read_rounds(out) if each.update and each.update.is_refused}
    last_rounds = dict.fromkeys(rounds, 0)
    for closed in earlier:
        last_rounds |= {site: closed.round for site in closed.sites if (closed.round, site) not in refused}
    missing = {site: number for site, number in last_rounds.items() if number < model.round}
    sites = ModelSites(trained=tuple(site for site in rounds if site not in missing), missing=missing)
    return result.model_copy(update={"model": model.model_copy(update={"sites": sites})})


def scores_of(result: Result) -> tuple[Score, ...]:
    """Return the scores of a run's final model.

    If the result stores none, as during a run, they are computed from the sites' validation means, without intervals.
    """
    from fedward_cli.records.combined_evaluation import CombinedEvaluation
    from fedward_cli.records.site_evaluation import SiteEvaluation

    if result.scores:
        return result.scores if result.has_derived_scores else of_earlier_release(result)
    sites = {
        site.name: SiteEvaluation(site.metrics, states_cases=site.validation_cases > 0, may_withhold=site.may_withhold)
        for site in result.sites
    }
    return tuple(CombinedEvaluation("validation", sites, result.regions, result.decision_rule).scores())
