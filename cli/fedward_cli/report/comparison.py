"""`fedward report A B ...`: the scores of several runs side by side, and the settings in which they differ."""

from __future__ import annotations

import hashlib
import json
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from jinja2.filters import do_filesizeformat

from fedward_cli.errors import InputError, printable
from fedward_cli.records import RESULT, SPLITS, Result, Score, Split, read_result, scores_of
from fedward_cli.records.metrics import OF_SITES
from fedward_cli.report import charts, wording
from fedward_cli.report.csv_files import write_scores_by_run
from fedward_cli.report.evaluated import evaluated_datasets, evaluated_model
from fedward_cli.report.findings import findings_of
from fedward_cli.report.joined_folds import ALL_FOLDS, JoinedFolds
from fedward_cli.report.page_files import write_page
from fedward_cli.report.paired.common_cases import SCREENING_NOTE, on_common_cases, screening_tables
from fedward_cli.report.paired.continued import have_common_origin
from fedward_cli.report.paired.partition import NoPartitionError, Partition
from fedward_cli.report.paired.scores import PairedScores, Trained
from fedward_cli.report.paired.tables import INTERVALS, SplitTables, notes_on, tables_of, write_scores
from fedward_cli.report.scoreboard import SplitScores, scoreboard
from fedward_cli.report.settings import settings_of
from fedward_cli.report.table import UNKNOWN, Table
from fedward_cli.runs import Run
from fedward_protocol.findings import comparison_warning
from fedward_protocol.plan.effects import SplitEffect, fields_where
from fedward_protocol.scores.clinical import OF_LESIONS
from fedward_protocol.text import listed

_FROM_CASES = (
    "The scores are computed from the runs' local files without minCases, so they can differ from a run's own report."
)
_MAX_SETTING_LENGTH = 48
_SPLIT_SEED = "data.splitSeed"
_OF_TRAINING = ("ancestors", "rounds.", "aggregation.", "model.initial", "training.initial")
"""The settings that say nothing about an evaluation, once its model is named."""
_FOLD = "data.fold.number"
_SPLIT_SETTINGS = fields_where(lambda effect: effect.split in (SplitEffect.TEST, SplitEffect.VALIDATION))


class RunComparison:
    """A comparison of the scores, costs and settings of the runs in several folders.

    If the runs can be paired, every table, chart and file has only the cases that all of them have scored.

    Attributes:
        folds: The joined scores, if the runs are all folds of one cross-validation.
        are_evaluations: Whether each run only tested a given model.

    Raises:
        InputError: A folder has no result, is damaged, or is given twice.
    """

    def __init__(self, folders: Sequence[Path | str]) -> None:
        paths = [Path(folder).resolve() for folder in folders]
        for given, path in zip(folders, paths, strict=True):
            if not (path / RESULT).exists():
                raise InputError(f"{given}: has no {RESULT}; name the --out folder of a run that has started")
            if paths.count(path) > 1:
                raise InputError(f"{given}: is given twice; name different runs")
        self.names = short_names(paths)
        self._runs = [Trained(path, read_result(path), name) for name, path in zip(self.names, paths, strict=True)]
        self.results = [run.result for run in self._runs]
        self.are_evaluations = all(result.only_tests for result in self.results)
        self._findings = list(map(findings_of, self._runs))
        self._settings = list(map(settings_of, self._runs))
        self._paired = PairedScores(self._runs, self.names[0])
        self._is_paired = self._can_be_paired()
        self._scored = [on_common_cases(self._paired, run) for run in self._runs] if self._is_paired else self.results
        self._boards = [{each.split: each for each in scoreboard(result)} for result in self._scored]
        self._subject = "evaluation" if self.are_evaluations else "training"
        self.folds: JoinedFolds | None = None
        self._why_not_joined = ""
        if len({each[_FOLD] for each in self._settings if _FOLD in each}) > 1:
            try:
                self.folds = JoinedFolds(Partition(self._runs))
            except NoPartitionError as error:
                self._why_not_joined = printable(comparison_warning(f"The folds are not joined: {error}.").line())

    def _can_be_paired(self) -> bool:
        """Return whether all are local runs that have scored the same cases.

        A run is also paired with given masks, and with its continuations after patients have left or joined, on the
        cases that all have scored.
        """
        if not self._paired.is_complete:
            return False
        has_masks = any(result.scored_masks for result in self.results)
        return self._paired.has_same_cases or has_masks or have_common_origin(self._paired.runs)

    def scores_by_run(self) -> dict[str, Sequence[Score]]:
        """Return all scores by the name of their run, followed by those of the joined folds."""
        scores: dict[str, Sequence[Score]] = dict(zip(self.names, map(scores_of, self._scored), strict=True))
        if self.folds:
            scores[ALL_FOLDS] = self.folds.scores
        return scores

    def paired(self) -> list[SplitTables]:
        """Return each run's difference from the first, if the runs can be paired."""
        return list(tables_of(self._paired.shown, self._paired.counted, self._subject)) if self._is_paired else []

    def screening(self) -> list[tuple[str, Table]]:
        """Return how well paired segmentations separate the ill from the healthy, with a title for each split."""
        results = dict(zip(self.names, self._scored, strict=True)) if self._is_paired else {}
        return [
            (f"{self._term(split).capitalize()}: screening", table)
            for split in SPLITS
            for table in screening_tables(results, split, self._subject)
        ]

    def scores(self) -> Table:
        """Return a table of the overall scores, with a column for each run and a row for each split and metric.

        Scores that were computed differently, such as a pooled AUC and a mean of AUCs, get separate rows.
        Runs that differ in their labels get rows for each common label, instead of means over their own.
        """
        rows: dict[tuple[str, str], list[str]] = {}
        for split in SPLITS:
            for run, scores in self._having(split).items():
                for score in self._comparable(scores):
                    row = rows.setdefault((self._term(split), _row_name(score, scores)), [UNKNOWN] * len(self.names))
                    row[run] = scores.cell(score)
        return Table(["split", "metric", *self.names], [[*key, *row] for key, row in rows.items()])

    def _comparable(self, scores: SplitScores) -> list[Score]:
        if self._common_labels is None:
            return scores.overall
        of_labels = (scores.get("", metric, label) for label in self._common_labels for metric in scores.metrics)
        return list(filter(None, of_labels))

    @cached_property
    def _common_labels(self) -> list[str] | None:
        """The regions or classes that all runs predict; None if the runs do not differ in these."""
        predicted = [list(result.predicted_labels) for result in self.results if result.is_built_in]
        if len(set(map(frozenset, predicted))) < 2:
            return None
        return [label for label in predicted[0] if all(label in labels for labels in predicted)]

    def facts(self) -> Table:
        """Return a table of each run's state, duration and cost, and of each evaluation's model and datasets."""
        facts = list(map(_facts, self._runs))
        names = dict.fromkeys(name for each in facts for name in each)
        return Table(["run", *self.names], [[name, *(each.get(name, UNKNOWN) for each in facts)] for name in names])

    def differences(self) -> Table:
        """Return a table of the settings that differ between the runs whose plans can be read."""
        table = differing_settings(self.names, self._settings)
        if not self.are_evaluations:
            return table
        return Table(table.header, [row for row in table.rows if not row[0].startswith(_OF_TRAINING)])

    def notes(self) -> Iterator[str]:
        """Yield the caveats for comparing the runs, such as different test patients, and each run's own findings."""
        if self._common_labels is not None:
            common = listed(map(self.results[0].label_name, self._common_labels)) or "none"
            yield f"The runs predict different labels, so they are compared only on the common ones: {common}."
        if self.screening():
            yield SCREENING_NOTE
        if self._why_not_joined:
            yield self._why_not_joined
        if self.folds:
            yield from self.folds.notes()
        elif self._is_paired:
            yield from self._changes_of_test()
        else:
            yield from self._other_patients()
        yield from self._findings_of_runs()
        if self._is_paired:
            yield _FROM_CASES
            yield from notes_on(self._paired)
            yield INTERVALS
        elif not self.folds:
            yield "Each 95% CI describes a single run. The CIs do not test the difference between runs."

    def _findings_of_runs(self) -> Iterator[str]:
        """Yield each run's findings. One that several folds share is named once."""
        runs: dict[tuple[str, str], list[str]] = {}
        for name, findings in zip(self.names, self._findings, strict=True):
            for finding in findings:
                runs.setdefault((ALL_FOLDS if self.folds else name, str(finding)), []).append(name)
        for (group, text), names in runs.items():
            yield printable(f"{group if names == self.names else ', '.join(names)}: {text}")

    def _changes_of_test(self) -> Iterator[str]:
        if not self._paired.has_same_cases:
            yield "The runs were scored on different cases, so all scores here use only the shared ones."
        if changed := self._paired.changed_cases:
            yield comparison_warning(
                f"The data of {wording.plural(changed, 'test case')} have changed between the runs, so the "
                "paired scores leave them out.",
                "To test the earlier model on them, repeat the later run with --rounds 0.",
            ).line()

    def _other_patients(self) -> Iterator[str]:
        """Yield the signs that the runs were scored on different patients, or on other scans or labels of them."""
        if count := self._paired.changed_cases:
            yield comparison_warning(
                f"The data of {wording.plural(count, 'case')} have changed between the runs, so a "
                "difference may come from scans or labels and not from the models.",
                "Evaluate each on the same data.",
            ).line()
        for split in SPLITS:
            cases = {_cases(scores) for scores in self._having(split).values()}
            if len(cases) > 1:
                yield f"The {self._term(split)} scores are based on different sites or numbers of cases."
        changed = [row[0] for row in self.differences().rows if row[0] in _SPLIT_SETTINGS]
        split_seeds = {each.get(_SPLIT_SEED, each.get("seed")) for each in self._settings if each}
        if len(split_seeds) == 1:
            changed = [name for name in changed if name not in ("seed", _SPLIT_SEED)]
        if changed:
            yield f"The runs differ in {', '.join(changed)}, so they may have held out different patients."
        if len({frozenset(_folds(result)) for result in self.results}) > 1:
            yield comparison_warning(
                "The runs differ in validationFold. Their validation patients differ, and so can their test "
                "patients, unless split.json lists them."
            ).line()

    def write(self, out: Path) -> Path:
        """Write `comparison.html`, `comparison.csv` and, for paired runs, `paired.csv`, and return the page."""
        out.mkdir(parents=True, exist_ok=True)
        write_scores_by_run(out / "comparison.csv", self.scores_by_run())
        if self.paired():
            write_scores(out / "paired.csv", self._paired.shown)
        else:
            (out / "paired.csv").unlink(missing_ok=True)
            (out / "paired-decisions.csv").unlink(missing_ok=True)
        labels = [""] if self._common_labels is None else self._common_labels
        details = [self._details(split, label) for split in SPLITS if self._having(split) for label in labels]
        page = out / "comparison.html"
        write_page(page, "comparison.html", comparison=self, details=details)
        return page

    def _having(self, split: Split) -> dict[int, SplitScores]:
        return {run: board[split] for run, board in enumerate(self._boards) if split in board}

    def _term(self, split: Split) -> str:
        having = self._having(split)
        of_models = [scores for run, scores in having.items() if not self.results[run].scored_masks]
        if not self._is_paired or not of_models:
            of_models = list(having.values())
        terms = {scores.term for scores in of_models}
        if self._is_paired and self._having("test"):
            # Beside a test, only that is called one, as in the headings of the paired differences.
            terms = {term.removesuffix(" test") for term in terms}
        return " or ".join(sorted(terms))

    def _details(self, split: Split, label: str) -> dict[str, object]:
        """Return the tables and the forest plot that compare the runs on one split, overall, by site and by label.

        They all show the first run's main metric, for `label` or else for all labels.
        """
        runs = {self.names[run]: scores for run, scores in self._having(split).items()}
        first = next(iter(runs.values()))
        metric = wording.unmixed(first.main[0])
        mixed = wording.MIXED.get(metric, "")
        if any(scores.get("", mixed, label) for scores in runs.values()):
            metric = mixed  # every run has this one
        overall = {name: score for name, scores in runs.items() if (score := scores.find("", metric, label))}
        by_run = [[name, wording.figure(score), runs[name].basis(score)] for name, score in overall.items()]
        sites = dict.fromkeys(site for scores in runs.values() for site in scores.sites)
        labels = () if label else dict.fromkeys(name for scores in runs.values() for name in scores.labels)

        def figures(site: str, name: str) -> list[str]:
            return [wording.figure(scores.find(site, metric, name)) for scores in runs.values()]

        of_label = f" of {first.label_name(label)}" if label else ""
        return {
            "title": f"{self._term(split).capitalize()}: {wording.title(metric)}{of_label}",
            "by_run": Table(["run", "value", "basis"], by_run),
            "forest": charts.forest(list(overall.values())),
            "by_site": Table(["site", *runs], [[site, *figures(site, label)] for site in sites]),
            "by_label": Table(["label", *runs], [[name, *figures("", name)] for name in labels]),
        }


def differing_settings(names: Sequence[str], settings: Sequence[dict[str, str]]) -> Table:
    """Return a table of the settings that differ, with a column for each name. Unknown settings are empty."""
    settings = _with_long_lists_divided(settings)
    known = [each for each in settings if each]
    rows = [
        [name, *(_setting(name, each) for each in settings)]
        for name in sorted({name for each in known for name in each})
        if not name.startswith("job.") and not name.endswith(".job.uid") and len({each.get(name) for each in known}) > 1
    ]
    return Table(["setting", *names], rows)


def _with_long_lists_divided(settings: Sequence[dict[str, str]]) -> list[dict[str, str]]:
    """Give each value in a list its own name, such as `privacy.filters[0].keep`, if any run's list is too long."""
    long = {name for each in settings for name, text in each.items() if len(text) > _MAX_SETTING_LENGTH}
    divided = [dict(each) for each in settings]
    for each in divided:
        for name in long.intersection(each):
            if ".files." not in name and each[name].startswith("["):
                with suppress(ValueError):  # free text, such as a study's title
                    parts = dict(_parts(name, json.loads(each[name])))
                    del each[name]
                    each.update(parts)
    return divided


def _parts(name: str, value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _parts(f"{name}.{key}", inner)
    elif isinstance(value, list) and any(isinstance(each, dict | list) for each in value):
        for index, inner in enumerate(value):
            yield from _parts(f"{name}[{index}]", inner)
    elif isinstance(value, list):
        yield name, ", ".join(map(str, value))
    elif value is not None:
        yield name, value if isinstance(value, str) else json.dumps(value)


def short_names(paths: Sequence[Path]) -> list[str]:
    """Return the shortest ends of different paths that tell them apart."""
    depth = 1
    while len({path.parts[-depth:] for path in paths}) < len(paths):
        depth += 1
    return [str(Path(*path.parts[-depth:])) for path in paths]


def _row_name(score: Score, split: SplitScores) -> str:
    name = split.name(score.metric, score.label)
    if score.metric in split.clinical and score.metric in OF_LESIONS and score.lesion_definition is None:
        name += ", as defined in version 0.9"
    is_unmarked = score.statistic.startswith("mean of") and not score.metric.endswith(OF_SITES)
    return name + (f", {score.statistic}" if is_unmarked else "")


def _cases(scores: SplitScores) -> frozenset[tuple[str, int]]:
    def most(site: str) -> int:
        if site in scores.summed:
            return scores.tested_patients(site) or 0
        return max((score.cases or 0 for metric in scores.metrics if (score := scores.get(site, metric))), default=0)

    return frozenset((site, most(site)) for site in scores.sites)


def _folds(result: Result) -> list[tuple[str, int]]:
    return [(site.name, site.validation_fold) for site in result.sites if site.validation_fold is not None]


def _facts(run: Run) -> dict[str, str]:
    result = run.result
    if result.only_tests:
        digest = {"model's SHA-256": result.model.digest[:12]} if result.model and not result.scored_masks else {}
        return {
            "state": result.state,
            "model": evaluated_model(run),
            **digest,
            "evaluated on": evaluated_datasets(result),
            "duration": wording.duration(result),
        }
    return {
        "state": result.state,
        "rounds": f"{result.rounds_done} of {result.rounds_planned}",
        "checkpoint from round": str(result.model.round) if result.model else UNKNOWN,
        "duration": wording.duration(result),
        "uploaded": do_filesizeformat(result.nbytes_up),
    }


def _setting(name: str, settings: dict[str, str]) -> str:
    if name not in settings:
        return UNKNOWN if settings else "unknown"
    value = settings[name]
    digest = hashlib.sha256(value.encode()).hexdigest()[:8]
    if ".files." in name:
        return f"version {digest}"
    if len(value) <= _MAX_SETTING_LENGTH:
        return value
    if name == "model.initial":
        return f"SHA-256 {value[:12]}"
    # The digest tells values apart that begin alike.
    return f"{textwrap.shorten(value, _MAX_SETTING_LENGTH - 19, placeholder=' …')} (version {digest})"
