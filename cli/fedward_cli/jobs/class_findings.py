"""Decide which of the sites' warnings about their classes still need action when all sites are seen together."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from fedward_imaging.survey import Survey
from fedward_imaging.survey.classes import FEWEST_PATIENTS
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Code, Finding, SiteFinding
from fedward_protocol.text import listed

_Key = tuple[str, str]
"""A target and one of its classes, both as `class_name` spells them."""


def across_sites(
    findings: Sequence[SiteFinding],
    surveys: Mapping[str, Survey],
    wanted: Wanted | None = None,
    external: Collection[str] = (),
) -> list[SiteFinding]:
    """Return the findings, with those about a site's rare classes as mere facts if other sites make up for them.

    Args:
        wanted: the classes that the job names, by target.
        external: the sites that do not train.
    """
    if len(surveys) < 2 or not any(each.class_patients for each in surveys.values()):
        return list(findings)
    training = {site: each for site, each in surveys.items() if site not in external}
    classes = _job_classes(surveys, wanted or {})
    known = {*classes, *(key for each in training.values() for key in _named(each))}
    for survey in surveys.values():
        classes |= _named(survey)
    reviewed = []
    for finding in findings:
        is_fact = finding.code == Code.CLASS_TINY
        if finding.code == Code.LABEL_NAME_WITHHELD:
            is_fact = all(known.issuperset(surveys[site].class_patients) for site in finding.finding.sites)
        reviewed.append(finding.changed(severity="note") if is_fact else finding)
    return [*reviewed, *_rare_everywhere(classes, training)] if training else reviewed


def with_names_of_others(statistics: Statistics, own: Survey, training: Collection[Survey]) -> Statistics:
    """Mark a site's targets as fully named if the `training` sites name all of its classes.

    A hub cannot know that, so this is only for the user's own folders.
    """
    named = {key for each in training for key in _named(each)}
    incomplete = {target for target, _ in own.class_patients.keys() - named}
    fully_named = tuple(each.name for each in statistics.targets if class_name(each.name) not in incomplete)
    return statistics.model_copy(update={"fully_named_targets": fully_named})


def _job_classes(surveys: Mapping[str, Survey], wanted: Wanted) -> dict[_Key, str]:
    """Return the classes that the job names, each in words, for the targets that the sites have counted."""
    counted = {target for each in surveys.values() for target, _ in each.class_patients}
    return {
        (class_name(target), class_name(name)): f"{target}={name}" if len(counted) > 1 else name
        for target, names in wanted.items()
        if class_name(target) in counted
        for name in names
    }


def _named(survey: Survey) -> dict[_Key, str]:
    """Return the classes that a site names in its statistics, each in words."""
    targets = survey.statistics.targets if survey.statistics else ()
    return {
        (class_name(target.name), class_name(each.name)): f"{target.name}={each.name}" if targets[1:] else each.name
        for target in targets
        for each in target.classes
    }


def _rare_everywhere(classes: Mapping[_Key, str], surveys: Mapping[str, Survey]) -> Iterator[SiteFinding]:
    """Yield a warning about the `classes` that are rare in all `surveys` together, not counting withheld ones."""
    named = {site: _named(survey) for site, survey in surveys.items() if survey.class_patients}
    patients: Counter[_Key] = Counter()
    for site, own in named.items():
        patients.update({key: surveys[site].class_patients[key] for key in own})
    rare = {key: name for key, name in classes.items() if patients[key] < FEWEST_PATIENTS}
    if not rare:
        return
    warning = Finding(
        code=Code.CLASS_TINY,
        sites=tuple(site for site, own in named.items() if own.keys() & rare),
        message=f"classes have fewer than {FEWEST_PATIENTS} patients to learn from across all sites: "
        f"{listed(rare.values())}",
        remedy="Check their spelling. Add patients, or merge each with a similar class.",
    )
    yield SiteFinding(warning)
