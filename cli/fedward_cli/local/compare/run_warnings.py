"""Reduce the warnings of a comparison's runs to one for each cause, about the sites that the user has."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from fedward_cli.report.findings import findings_of, label_pages
from fedward_cli.report.findings.data_sets import of_warnings
from fedward_cli.report.paired.cases import held_out_cases
from fedward_cli.report.paired.scores import Trained
from fedward_cli.report.weaknesses import POOR_MODEL
from fedward_cli.runs import Run
from fedward_cli.terminal.cautions import is_needless_repeat, refer_to_earlier
from fedward_protocol.datasets.unsuitable_scans import CAUSES
from fedward_protocol.findings import Code, Finding, Mark
from fedward_protocol.label_check.verdicts import WARNINGS
from fedward_protocol.text import listed


@dataclass(slots=True)
class _Cause:
    """The first warning of a cause with its run, and the variants that have the same or a similar one."""

    finding: Finding
    run: Trained
    same: dict[str, None] = field(default_factory=dict)
    similar: dict[str, None] = field(default_factory=dict)

    def covers(self, other: Finding) -> bool:
        own = self.finding
        if own.code in POOR_MODEL and other.code in POOR_MODEL:  # a milder symptom must not stand for a graver one
            return POOR_MODEL.index(own.code) <= POOR_MODEL.index(other.code)
        asks_the_same = (own.remedy or own.message) == (other.remedy or other.message)
        return own.code == other.code and asks_the_same and set(other.sites) <= set(own.sites)


def warnings_of_runs(
    runs: Sequence[Trained],
    sites: Collection[str] | None = None,
    baselines: Collection[str] = (),
    checked: Sequence[Finding] | None = None,
    printed: Sequence[Finding] = (),
) -> Iterator[str]:
    """Yield each cause of the runs' warnings once, with the variants that have it.

    Args:
        sites: the user's sites. Any other site of a run is a pool of their cases.
        baselines: the variants that train at one site, or on a pool.
        checked: the warnings about the user's sites, which count if no federated run has checked them.
        printed: the warnings that the command has printed so far. One line refers to them.
    """
    federated = [run for run in runs if run.variant not in baselines]
    warnings: list[tuple[Finding, str]] = []
    if not federated:
        warnings += [(each, f"{each} [{each.code}]") for each in of_warnings(checked or ()) if each.severity != "note"]
    causes: list[_Cause] = []
    for run in sorted(runs, key=lambda each: each.variant in baselines):
        settled: set[str] = set()
        if run.variant in baselines and (federated or checked is not None):
            settled.update(each.code for each in run.checked.warnings)
        if run.variant in baselines and federated:  # only a model of all sites can compare their labels
            settled.update((*WARNINGS, Code.LABELS_CONTRADICTED))
            settled.update(CAUSES)  # other sites' scans are expected to be unlike those of a site alone
        for finding in findings_of(_without_expected_gap(run, runs)):
            if finding.severity != "note" and finding.code not in settled:
                own = tuple(site for site in finding.sites if sites is None or site in sites)
                _add(causes, finding.model_copy(update={"sites": own}), run)
    warnings += [(cause.finding, _text(cause)) for cause in causes]
    yield from _without_repeats(warnings, printed)


def _without_repeats(warnings: Iterable[tuple[Finding, str]], printed: Sequence[Finding]) -> Iterator[str]:
    earlier = []
    for finding, text in warnings:
        if is_needless_repeat(finding, printed):
            earlier.append(finding.code)
        else:
            yield text
    if earlier:
        yield refer_to_earlier(earlier)


def bias_notes(runs: Iterable[Run]) -> list[Finding]:
    """Return each note that the data may bias the scores once."""
    notes: dict[str, Finding] = {}
    for run in runs:
        for finding in findings_of(run):
            if finding.severity == "note" and finding.code in Mark.BIAS.codes:
                # A baseline's site can be a pool, whose name the user does not know.
                notes.setdefault(finding.code, finding.model_copy(update={"sites": ()}))
    return list(notes.values())


def _without_expected_gap(run: Trained, runs: Sequence[Trained]) -> Trained:
    """Drop a fold's warning about sites without a test score, if other folds test their patients."""
    others = tuple(each for each in run.result.problems if each.test != "empty")
    if run.fold is None or others == run.result.problems or not _is_tested_in_other_folds(run, runs):
        return run
    return replace(run, result=run.result.model_copy(update={"problems": others}))


def _is_tested_in_other_folds(run: Trained, runs: Sequence[Trained]) -> bool:
    """Return whether the sites without a test score in this fold have all of their test patients in other folds."""
    unscored = {site.name for site in run.result.sites} - run.result.tested_sites
    if any(case.site in unscored for case in held_out_cases(run).values()):
        # The fold has tested patients there, and their scores were withheld.
        return False
    folds = [each for each in runs if (each.variant, each.result.seed) == (run.variant, run.result.seed)]
    return not unscored.difference(*(each.result.tested_sites for each in folds))


def _add(causes: list[_Cause], finding: Finding, run: Trained) -> None:
    cause = next((each for each in causes if each.covers(finding)), None)
    if cause is None:
        cause = _Cause(finding, run)
        causes.append(cause)
    variants = cause.same if finding == cause.finding else cause.similar
    variants[run.variant] = None


def _text(cause: _Cause) -> str:
    finding, run = cause.finding, cause.run
    parts = [str(finding)]
    if pages := label_pages(finding, run).values():
        parts.append(f"The cases are in {listed((f'{run.folder.name}/{page}' for page in pages), 2)}.")
    if all(each.code != finding.code for each in run.checked.warnings):  # all variants share the data
        similar = [name for name in cause.similar if name not in cause.same]
        others = f", and similarly in {listed(similar, 4)}" if similar else ""
        parts.append(f"Found in {listed(cause.same, 4)}{others}.")
    return f"{' '.join(parts)} [{finding.code}]"
