"""Inspect the datasets of `fedward data check`, and compare them with each other."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from fedward_cli.data.options import Progress, no_progress
from fedward_cli.errors import InputError, visible
from fedward_cli.jobs.class_findings import across_sites
from fedward_cli.jobs.findings import by_cause, of_site
from fedward_cli.report.class_table import class_table
from fedward_cli.report.comparison import short_names
from fedward_cli.report.table import Table
from fedward_imaging.datasets import Selection, at_site, descriptions_for
from fedward_imaging.datasets.checking import SiteCase, notices_between_sites, pairs_of_sites
from fedward_imaging.datasets.writing import is_named_scan, mentions_masks
from fedward_imaging.progress import phase
from fedward_imaging.survey import Survey, survey
from fedward_imaging.survey.brightness import compare_patterns
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.datasets.inspection import Inspection
from fedward_protocol.findings import Finding, Mark, SiteFinding
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError


@dataclass(frozen=True, slots=True)
class CheckReport:
    """The result of `fedward data check`."""

    data: Data
    surveys: dict[Path, Survey]
    differences: list[Finding]
    targets: Wanted = field(default_factory=dict)
    near_copies: Sequence[tuple[SiteCase, SiteCase]] = ()

    @property
    def problems(self) -> int:
        return sum(len(each.problems) for each in self.surveys.values())

    @property
    def warnings(self) -> int:
        """The number of warnings and differences in `json`, including those that need no action."""
        return len(self.differences) + sum(len(each.notices) for each in self.surveys.values())

    @property
    def names(self) -> dict[Path, str]:
        """A short name for each dataset."""
        return dict(zip(self.surveys, short_names(list(self.surveys)), strict=True))

    def class_table(self) -> Table:
        """Return the cases of each class in each dataset; the table is empty unless several have classes."""
        names = self.names
        found = {names[folder]: each.statistics for folder, each in self.surveys.items() if each.class_patients}
        targets = {name: statistics.targets for name, statistics in found.items() if statistics}
        return class_table(targets if len(targets) > 1 else {})

    def causes(self) -> list[SiteFinding]:
        """Return the warnings of all datasets with each cause once, and then the notes, which need no action.

        Notes about classes are left out if `class_table` shows the same.
        """
        names = self.names
        surveys = {names[folder]: each for folder, each in self.surveys.items()}
        findings = [each for name, found in surveys.items() for each in of_site(name, found.notices)]
        # A difference names its datasets in its message.
        findings += [SiteFinding(each.changed(sites=())) for each in self.differences]
        merged = by_cause(across_sites(findings, surveys, self.targets))
        tabulated = Mark.TABULATED.codes if self.class_table() else ()
        notes = [each for each in merged if not (each.finding.needs_action or each.code in tabulated)]
        return [*(each for each in merged if each.finding.needs_action), *notes]

    def json(self) -> str:
        datasets = [_document(folder, each) for folder, each in self.surveys.items()]
        differences = list(map(_difference_document, self.differences))
        return json.dumps({"datasets": datasets, "differences": differences}, indent=2)


def check_folders(
    folders: Sequence[Path],
    data: Data,
    threads: int = 1,
    progress: Progress = no_progress,
    targets: Wanted | None = None,
) -> CheckReport:
    """Inspect each dataset, and compare them. A folder that cannot be opened is reported as a problem.

    Raises:
        InputError: a folder does not exist.
    """
    if missing := [folder for folder in folders if not folder.is_dir()]:
        raise InputError(*(f"{folder}: there is no such folder" for folder in missing))
    selection = Selection.for_check(data, targets=targets)
    surveys = {}
    for folder in dict.fromkeys(folders):
        try:
            advance = partial(progress, f"reading {folder}")
            with phase(visible(f"checking {folder}")):
                surveys[folder] = survey(folder, selection, threads=threads, any_task=True, progress=advance)
        except RefusedError as refused:
            shown = at_site(refused)
            remedy = shown.remedy or "fix this and check again; no case can be used until then"
            problem = SiteFinding.of(refused.reason, 0, shown.cause, remedy, hint=descriptions_for(refused))
            if refused.reason == Reason.DATASET_FORMAT_UNKNOWN and (advice := _parent_advice(folder)):
                problem = SiteFinding.of(refused.reason, 0, shown.cause, advice)
            surveys[folder] = Survey(Inspection(), None, [], [problem])
    statistics = {str(folder): each.statistics for folder, each in surveys.items() if each.statistics}
    # A column that lists findings has become a target for each.
    names = {class_name(target.name): target.name for each in statistics.values() for target in each.targets}
    differences = compare_sites(statistics, list(names.values()) if targets else [])
    differences += compare_patterns({str(folder): each.brightness for folder, each in surveys.items()})
    sites = dict(zip(surveys, short_names(list(surveys)), strict=True))
    pairs = pairs_of_sites({sites[folder]: each.near_copies for folder, each in surveys.items()})
    for folder, each in surveys.items():
        each.notices.extend(notices_between_sites(sites[folder], pairs))
    return CheckReport(data, surveys, differences, targets or {}, pairs)


def _parent_advice(folder: Path) -> str:
    """Return advice to name the parent folder if the user has named only the scans' or only the masks' folder.

    An example is `images/` beside `masks/`. For any other folder the result is an empty string.
    """
    own = folder.absolute()
    try:
        siblings = [each for each in own.parent.iterdir() if each.is_dir()]
    except OSError:
        return ""
    scans = [each for each in siblings if is_named_scan(own.parent, each)]
    masks = [each for each in siblings if mentions_masks(each.name)]
    if not (scans and masks and own in scans + masks):
        return ""
    return f"check its parent folder, {folder.parent if folder.name else '..'}, which has both scans and masks"


def _document(folder: Path, found: Survey) -> dict[str, Any]:
    return {
        "folder": str(folder),
        "inspection": found.inspection.model_dump(mode="json", exclude_none=True),
        "statistics": found.statistics.model_dump(mode="json", by_alias=True) if found.statistics else None,
        "account": asdict(found.account) if found.account else None,
        "optedOut": found.opted_out,
        "setAside": found.set_aside,
        "problems": list(map(_finding_document, found.problems)),
        "warnings": list(map(_finding_document, found.notices)),
    }


def _difference_document(difference: Finding) -> dict[str, Any]:
    document = difference.model_dump(include={"code", "sites", "message", "remedy"})
    return document if difference.needs_action else document | {"needsAction": False}


def _finding_document(found: SiteFinding) -> dict[str, Any]:
    return {
        "code": found.code,
        "count": found.count,
        "message": found.message,
        "remedy": found.remedy,
        "cases": found.cases,
        "setting": found.hint,
        "alternatives": found.finding.alternatives,
        "is_about_unread_file": found.is_about_unread_file,
        "misread_targets": found.misread_targets,
        "needs_action": found.finding.needs_action,
    }
