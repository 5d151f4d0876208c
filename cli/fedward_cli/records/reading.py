"""Read `result.json` of any release, and complete its scores."""

from __future__ import annotations

from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.records.files import RESULT, parse
from fedward_cli.records.migrations import migrated_result
from fedward_cli.records.result import Result
from fedward_cli.records.scores import Score


def read_result(out: Path) -> Result:
    """Read `result.json`; raises FileNotFoundError, or InputError if it is damaged."""
    result = parse(Result, (out / RESULT).read_bytes(), str(out / RESULT))
    if result.schema_version > 1:
        raise InputError(f"{out / RESULT}: a newer release wrote it (version {result.schema_version}); upgrade Fedward")
    return migrated_result(result, out)


def scores_of(result: Result) -> tuple[Score, ...]:
    """Return the scores of a run's final model.

    If the result stores none, as during a run, they are computed from the sites' validation means, without intervals.
    """
    from fedward_cli.records.combined_evaluation import CombinedEvaluation
    from fedward_cli.records.site_evaluation import SiteEvaluation

    if result.scores:
        return result.scores
    sites = {
        site.name: SiteEvaluation(site.metrics, states_cases=site.validation_cases > 0, may_withhold=site.may_withhold)
        for site in result.sites
    }
    return tuple(CombinedEvaluation("validation", sites, result.regions, result.decision_rule).scores())
