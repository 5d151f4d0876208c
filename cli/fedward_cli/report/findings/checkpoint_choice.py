"""The finding about a classifier whose final round was chosen on very few validation patients."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fedward_cli.records import Result, scores_of
from fedward_cli.records.rounds import RoundRecord
from fedward_cli.report.findings.absence import sites_lacking_in
from fedward_cli.report.wording import plural
from fedward_protocol.findings import Finding
from fedward_protocol.plan.evaluation import AUC

_FEWEST_OF_A_CLASS = 5
"""With fewer patients in a class, a single one of them can move the AUC by a quarter or more."""


def choice_findings(result: Result, records: Sequence[RoundRecord]) -> Iterator[Finding]:
    """Yield a warning if an AUC that rests on a few patients has preferred an earlier model to a later one."""
    if result.metric != AUC or result.model is None or result.model.round == 0:
        return
    if result.network and result.network.keeps_last_model:
        return  # an absence has made an earlier model final, and no score
    later = {
        record.evaluated_round for record in records if record.metrics and record.evaluated_round > result.model.round
    }
    if all(sites_lacking_in(number, result, records) for number in later):
        return  # no later model has competed on equal terms
    counts = []
    for score in scores_of(result):
        is_exact_overall = score.split == "validation" and not score.site and not score.has_noise
        if is_exact_overall and score.metric in ("sensitivity", "specificity") and score.patients:
            counts.append(score.patients)
    if counts and min(counts) < _FEWEST_OF_A_CLASS:
        yield Finding(
            code="ChoiceUncertain",
            message=f"Round {result.model.round} of {result.rounds_done} may have become the final model by chance, "
            f"because a class has only {plural(min(counts), f'validation {result.counted}')}.",
            remedy="Add patients of that class, or raise data.validationFraction.",
        )
