"""What `data check` and `data split` print."""

from __future__ import annotations

import json
import re
import shlex
import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from fedward_cli.data.check import CheckReport
from fedward_cli.data.split import ANY_TEST_FRACTION, SplitResult
from fedward_cli.errors import visible
from fedward_imaging.datasets.views import PATIENT_LEVEL_ADVICE, Account, Role
from fedward_imaging.survey import Survey
from fedward_imaging.survey.edges import AXES
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Code, Mark, SiteFinding
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.splits import Split
from fedward_protocol.text import listed, per_axis

Fact = tuple[str, str]
"""A topic and its text. Without a topic, the text is a further line that must not be wrapped."""

_DEMOGRAPHICS = re.compile(r"(?<![a-z])(age|sex|gender)(?![a-z])", re.IGNORECASE)
"""Columns that describe a patient, and that a study rarely wants to predict."""
_WIDTH = 100
_INDENT = 12
_MAX_PER_CODE = 4


def check_text(report: CheckReport) -> str:
    """Describe each dataset with its problems, and then each cause of a warning once."""
    blocks = [survey_text(str(folder), replace(found, notices=[])) for folder, found in report.surveys.items()]
    if classes := report.class_table():
        blocks.append(f"Training and validation cases\n{textwrap.indent(str(classes), '  ')}")
    if not report.differences and sum(found.statistics is not None for found in report.surveys.values()) > 1:
        blocks.append(differences_text(report))
    causes = report.causes()
    has_several = len(report.surveys) > 1
    if causes and has_several:
        blocks.append("Findings")
    for (remedy, hint), group in groupby(causes, key=lambda each: (each.remedy, each.hint)):
        lines = [line for each in group for line in _cause(each, with_sites=has_several)]
        setting = (" " * _INDENT + visible(line) for line in hint.splitlines())
        blocks.append("\n".join([*lines, _remedy(remedy), *setting]))
    warnings = sum(each.finding.needs_action for each in causes)
    blocks.append(f"{_counted(report.problems, 'problem')}, {_counted(warnings, 'warning')}")
    return "\n\n".join(blocks)


def _cause(finding: SiteFinding, *, with_sites: bool) -> Iterator[str]:
    warning = finding.finding
    yield _row("warning" if warning.needs_action else "note", f"{warning.code}: {warning.message}")
    if finding.cases:
        yield _row("in", f"{_counted(len(finding.cases), 'case')}: {listed(finding.cases, 3)}")
    if with_sites and warning.sites:
        yield _row("at", ", ".join(warning.sites))


def survey_text(title: str, found: Survey) -> str:
    """Describe one dataset."""
    lines = [visible(title)]
    lines += [_row(topic, text) if topic else " " * _INDENT + text for topic, text in survey_facts(found)]
    lines += _notices("problem", found.problems)
    lines += _notices("warning", found.notices)
    return "\n".join(lines)


def survey_facts(found: Survey) -> Iterator[Fact]:
    """Yield the (topic, text) lines that describe a dataset's cases and patients, and how its files were read."""
    if found.inspection.cases:
        sizes = Counter(split for _, split in found.cases_used)
        tests = f", {found.declared_tests} for testing" if found.declared_tests else ""
        counts = f"{found.inspection.cases} found, {found.inspection.complete} usable"
        yield (
            "cases",
            f"{counts}: {sizes[Split.TRAINING]} for training, {sizes[Split.VALIDATION]} for validation{tests}",
        )
    if found.opted_out is not None:
        yield "opt-outs", f"{_counted(found.opted_out, 'patient')} left out"
    if found.set_aside:
        yield "set aside", f"{_counted(found.set_aside, 'case')} left out, as listed in dataset.json"
    if found.statistics:
        source = f", {found.account.sources['patients']}" if found.account else ""
        # The statistics are for planning, so they leave out the test cases.
        has_tests = bool(found.declared_tests) or any(split is Split.TEST for _, split in found.cases_used)
        omits_tests = has_tests and found.statistics.cases < found.inspection.complete
        if omits_tests:
            yield "patients", f"{found.patients}{source}; {found.statistics.patients} for training and validation"
        else:
            yield "patients", f"{found.statistics.patients}{source}"
        yield from _statistics(found.statistics, ", without the test cases" if omits_tests else "")
    if found.suits_patient_level:
        yield "level", PATIENT_LEVEL_ADVICE
    if found.account:
        yield from _account(found.account)


def differences_text(report: CheckReport) -> str:
    """Describe how the datasets differ."""
    if not report.differences:
        if not any(found.statistics.labels for found in report.surveys.values() if found.statistics):
            return "The datasets agree in dimensions, channels and classes."
        if any(each.code == Code.LABELS_ASSUMED for found in report.surveys.values() for each in found.notices):
            return (
                "The datasets agree in dimensions and channels.\n"
                "Their labels have no names, so it is unknown whether they mean the same."
            )
        return "The datasets agree in dimensions, channels and labels."
    lines = ["Between the datasets"]
    for each in report.differences:
        lines += ["", _row("warning", f"{each.code}: {each.message}"), _remedy(each.remedy)]
    return "\n".join(lines)


def split_text(result: SplitResult) -> str:
    """Return what `data split` prints: the datasets that it wrote, warnings, and the command to train on them."""
    lines = []
    for part in result.parts.values():
        totals = f"{_counted(len(part.cases), 'case')} of {_counted(part.patients, 'patient')}"
        lines.append(visible(f"{part.folder}: {totals}"))
        for column, counts in part.classes.items():
            classes = [f"{name} ({count})" for name, count in counts.items() if count]
            if unknown := len(part.cases) - sum(counts.values()):
                classes.append(f"{unknown} unknown")
            text = visible(f"{column}: {', '.join(classes)}")
            lines.append(textwrap.fill(text, _WIDTH, initial_indent="  ", subsequent_indent="    "))
    if result.declared_test_cases:
        lines.append(f"The test set is the dataset's own, with {_counted(result.declared_test_cases, 'case')}.")
    if result.targets:
        lines.append("These datasets are for classification, and have no masks.")
    lines += _notices("left out", result.left_out)
    lines += _notices("warning", [each for each in result.notices if each.code not in Mark.TABULATED.codes])
    folder = next(iter(result.parts.values())).folder.parent
    targets = result.targets
    if len(targets) > 1 and not result.are_targets_certain:
        suggested = next((name for name in targets if not _DEMOGRAPHICS.search(name)), targets[0])
        choice = f"Any of these columns can be a --target, and the command below is an example: {', '.join(targets)}."
        lines.append(textwrap.fill(visible(choice), _WIDTH))
        targets = (suggested,)
    options = [word for name in targets for word in ("--target", name)]
    if result.declared_test_cases and Split.TEST not in result.parts:
        options += ["--test-fraction", str(ANY_TEST_FRACTION)]
    command = visible(f"  {shlex.join(['fedward', 'run', str(folder), *options])}")
    return "\n".join([*lines, "", "Next:", command])


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def _row(title: str, text: str) -> str:
    return textwrap.fill(
        visible(text),
        _WIDTH,
        initial_indent=f"  {title}".ljust(_INDENT),
        subsequent_indent=" " * _INDENT,
        break_long_words=False,
        break_on_hyphens=False,
    )


def _remedy(text: str) -> str:
    return _row("remedy", remedy_sentence(text))


def remedy_sentence(text: str) -> str:
    """Format the advice in a warning as a sentence, with a capital first letter and a full stop."""
    sentence = text if text.endswith(".") else f"{text[:1].upper()}{text[1:]}"
    return sentence if sentence.endswith((".", ":")) else f"{sentence}."


def _statistics(statistics: Statistics, scope: str) -> Iterator[Fact]:
    dimensions = len(statistics.spacing)
    has_labels = bool(statistics.labels) or not (statistics.targets or statistics.format == UNLABELLED)
    unit = "px" if statistics.is_in_pixels else "mm"
    spacing = f"{per_axis(statistics.spacing)} {unit}"
    if statistics.fine_spacing != statistics.coarse_spacing:
        spacing += f" (median), mostly {per_axis(statistics.fine_spacing)} to {per_axis(statistics.coarse_spacing)}"
    yield "format", f"{statistics.format}, {dimensions}D"
    yield "spacing", spacing
    yield "size", f"{per_axis(statistics.extent)} {unit} (median, without empty margins)"
    for channel in statistics.channels:
        span = f"{channel.lower:.10g} to {channel.upper:.10g}{' HU' if channel.hounsfield else ''}"
        moments = f"mean {channel.mean:.10g} ± {channel.std:.10g}"
        if has_labels:
            span += " in whole scans" if channel.name in statistics.whole_scan_channels else " in the labelled regions"
        yield "channel", f"{channel.name}: {span}, {moments}"
    if has_labels:
        overlap = ", which overlap" if statistics.overlapping else ""
        yield "labels", f"{len(statistics.labels)} found{overlap}, listed as value, name (number of cases{scope}):"
        yield from _labels(statistics)
    for target in statistics.targets:
        unknown = statistics.cases - sum(each.cases or 0 for each in target.classes)
        classes = ", ".join(f"{each.name} ({each.cases})" for each in target.classes)
        yield "target", f"{target.name}: {classes}{f'; {unknown} unknown' if unknown else ''}{scope}"
    if statistics.sided_axes:
        axes = ", ".join(AXES[dimensions][axis] for axis in statistics.sided_axes)
        yield "order", f"in most patients, the labelled structures appear in the same order {axes}"


def _account(account: Account) -> Iterator[Fact]:
    """Yield the (topic, text) lines on where a dataset's scans, labels and split were found, and on unused files."""
    yield "files", ", ".join(str(group) for group in account.files if group.role is not Role.UNUSED)
    if account.paths:
        source = account.sources.get("cases", "guessed; if the next line is wrong, copy it to dataset.json and edit it")
        yield "paths", f"{source}:"
        yield "", visible(json.dumps(account.paths, ensure_ascii=False))
    if account.example:
        yield "example", "; ".join(f"{part} {text}" for part, text in account.example.items())
    if account.columns:
        yield "columns", "; ".join(f"{use}: {listed(names, 20)}" for use, names in account.columns.items())
    for topic in ("classes", "slices", "grid"):
        if topic in account.sources:
            yield topic, account.sources[topic]
    yield "split", account.sources["split"]
    for group in account.groups(Role.UNUSED):
        yield group.role, str(group)


def _labels(statistics: Statistics) -> Iterator[Fact]:
    """Yield lines that show each label's value, name and number of cases, in as many columns as fit."""
    digits = max((len(str(label.value)) for label in statistics.labels), default=0)
    cells = [
        visible(f"{label.value:{digits}} {label.name} ({label.cases if label.drawn else 'undrawn'})")
        for label in statistics.labels
    ]
    width = max(map(len, cells), default=0) + 2
    columns = max(1, (_WIDTH - _INDENT) // width)
    rows = max(min(len(cells), 8), -(-len(cells) // columns))
    for row in range(rows):
        yield "", "".join(cell.ljust(width) for cell in cells[row::rows]).rstrip()


def _notices(title: str, notices: Sequence[SiteFinding]) -> Iterator[str]:
    # A message with a case's own shape or distance can occur once for each case.
    seen: Counter[str] = Counter()
    for notice in notices:
        seen[notice.code] += 1
        if seen[notice.code] > _MAX_PER_CODE:
            continue
        yield ""
        yield _row(title, f"{notice.code}: {notice.message}")
        if notice.cases:
            yield _row("in", f"{_counted(len(notice.cases), 'case')}: {listed(notice.cases, 3)}")
        yield _remedy(notice.remedy)
        for line in notice.hint.splitlines():
            yield " " * _INDENT + visible(line)
    for code, count in seen.items():
        if count > _MAX_PER_CODE:
            yield ""
            yield _row(title, f"{code}: {count - _MAX_PER_CODE} more; `fedward data check --json` lists all")
