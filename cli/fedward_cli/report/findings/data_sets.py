"""The findings about the sites' datasets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from fedward_cli.records import Result
from fedward_cli.records.preparation import common_statement, severity_of, sites_of
from fedward_cli.report.wording import healthy_share, plural, sentence
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.datasets.unsuitable_scans import CAUSES
from fedward_protocol.findings import Code, Finding, Mark
from fedward_protocol.label_check.evidence import Cause
from fedward_protocol.reasons import Reason
from fedward_protocol.text import listed

_OF_MOVED_MASKS = (Code.MASKS_MISPLACED, Code.LABEL_INTENSITY_UNUSUAL, Code.LABEL_ON_BLANK)
_SYMPTOMS: Mapping[str, Sequence[str]] = {
    Cause.MIRRORED: _OF_MOVED_MASKS,
    Cause.TRANSPOSED: _OF_MOVED_MASKS,
    Cause.SKIPPED: (Code.SLICES_SKIPPED,),
}
"""The codes of the data check's warnings that report the same fault as the label check, by that fault."""


def data_findings(result: Result, warnings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield the findings about the sites' data: warnings, excluded cases, unlabelled slices and undeclared patients."""
    yield from of_warnings([each for each in warnings if not _is_symptom(each, result)])
    yield from _unsuitable_scans(result, warnings)
    yield from _unexplained_skips(result, warnings)
    if aside := [f"{site.set_aside_cases} at {site.name}" for site in result.sites if site.set_aside_cases]:
        yield Finding(
            code=Code.CASES_SET_ASIDE,
            severity="note",
            message=f"Hospitals excluded cases by hand: {', '.join(aside)}. "
            "If these were difficult cases, the scores are too high.",
            remedy="State the exclusion criteria when you report the result.",
        )
    if sites := result.sites_with(Trait.SLICES_UNDRAWN):
        yield Finding(
            code=Trait.SLICES_UNDRAWN,
            severity="note",
            sites=sites,
            message="Only some slices are annotated. Errors in the others do not count, so the Dice may be too high.",
            remedy="Test on fully annotated scans.",
        )
    if sites := result.sites_with(Trait.NO_FINDINGS):
        yield Finding(
            code=Trait.NO_FINDINGS,
            severity="note",
            sites=sites,
            message=f"No mask has a finding. Such sites together {healthy_share(result)}.",
            remedy="State this weighting when you report the result, and check the false positives in healthy scans.",
        )
    if sites := result.sites_with(Trait.PATIENTS_UNDECLARED):
        is_private = result.network is not None and bool(result.network.patient_privacy or result.network.score_loss)
        effect = "the CIs may be too narrow" if result.only_tests else "the scores may be too high"
        if is_private:
            effect += ", and ε protects single cases, not patients"
        suspected = sites_of([each for each in warnings if each.code == Code.SAME_PATIENT_SUSPECTED])
        is_repeated = not is_private and set(sites) <= set(suspected)
        yield Finding(
            code=Trait.PATIENTS_UNDECLARED,
            severity="warning" if is_private else "note",
            sites=sites,
            message=f"The dataset has no patient IDs. If a patient has several cases, {effect}.",
            remedy='Add the IDs to labels.csv or dataset.json, or set "oneCasePerPatient" in dataset.json.',
            shown_in=Code.SAME_PATIENT_SUSPECTED if is_repeated else "",
        )


def of_warnings(warnings: Sequence[Finding]) -> Iterator[Finding]:
    """Convert data warnings to findings, and merge those of one kind that ask for the same action."""
    groups: dict[tuple[str, str, str], list[Finding]] = {}
    for warning in warnings:
        groups.setdefault(warning.cause, []).append(warning)
    for (code, remedy, _), group in groups.items():
        counts = {"skipped": sum(each.count for each in group if each.are_skipped)}
        # A case can be in several of its site's warnings, and their sum would then be too high.
        if len({each.sites for each in group}) == len(group):
            counts["affected"] = sum(each.count for each in group if not each.are_skipped)
        effects = [f"{plural(count, 'case')} {effect}" for effect, count in counts.items() if count]
        yield Finding(
            code=code,
            severity=severity_of(group[0]),
            sites=sites_of(group),
            message=sentence("; ".join([common_statement(group), *effects])),
            remedy=remedy,
        )


def _is_symptom(warning: Finding, result: Result) -> bool:
    verdicts = (site.label_check for site in result.sites if (site.name,) == warning.sites)
    return any(verdict and warning.code in _SYMPTOMS.get(verdict.reason, ()) for verdict in verdicts)


def _unsuitable_scans(result: Result, warnings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield a finding for each cause for which an external site's scans may not suit the model."""
    for site in result.sites:
        reported = {each.code for each in warnings if site.name in each.sites}
        if Code.GEOMETRY_MISSING in reported:
            reported.add(Code.GEOMETRY_ASSUMED)
        for code, (statement, remedy) in CAUSES.items():
            patients = site.unsuitable_scans.get(code)
            if not patients or code in reported:
                continue
            message = f"The scans of at least {plural(patients, 'patient')} {statement}."
            if code in Mark.ASSUMPTION.codes:
                yield Finding(code=code, severity="note", sites=(site.name,), message=message, remedy=remedy)
                continue
            yield Finding(
                code=code,
                sites=(site.name,),
                message=f"{message} They are included in the scores.",
                remedy=f"{remedy} To find them, see the column scan_notes in the site's cases.csv.",
            )


def _unexplained_skips(result: Result, warnings: Sequence[Finding]) -> Iterator[Finding]:
    skipped = [
        f"{site.skipped_cases} at {site.name}"
        for site in result.sites
        if site.skipped_cases > sum(each.count for each in warnings if each.are_skipped and site.name in each.sites)
    ]
    if skipped:
        yield Finding(
            code=Reason.CASE_UNREADABLE,
            message=f"Unusable cases were skipped: {listed(skipped)}.",
            remedy="Run fedward data check at the site to see which, and why.",
        )
