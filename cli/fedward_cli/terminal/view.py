"""Show a job's progress: a line for each change in a pipe, a live table on a terminal."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime

from rich.console import Console, Group
from rich.live import Live
from rich.progress import BarColumn, TextColumn
from rich.progress import Progress as ProgressBar
from rich.table import Column, Table
from rich.text import Text

from fedward_cli.errors import printable
from fedward_cli.observation.progress import PREPARE, Progress, SiteProgress
from fedward_cli.terminal.curve import ROUNDS_IN_A_ROW, curve_lines
from fedward_cli.terminal.remaining import RemainingTime, in_words
from fedward_protocol.findings import Finding
from fedward_protocol.label_check.verdicts import WARNINGS
from fedward_protocol.scores.known_metrics import digits_of
from fedward_protocol.text import listed

_HEALTHY = frozenset({"", "Absent", "Attending", "Training", "Submitted", "Completed", "Finished"})
_STYLES = {"Failed": "red", "Lost": "red", "Refused": "red", "Offline": "yellow", "Submitted": "green"}
_STAGES = {
    PREPARE: "Preparing",
    "fetch": "Fetching",
    "evaluate": "Evaluating",
    "submit": "Submitting",
    "wait": "Waiting",
}
"""The display names of a site's stages other than training."""
_STATES = {"Absent": "Not connected", "Attending": "Connected"}
"""The aggregator's states of a site that need plainer words."""
_FEW_ROUNDS = 30
"""The most rounds for which each round gets a progress line. A longer job gets one for each tenth of its rounds."""
_QUIET_S = 60.0
"""The time without output after which any progress is printed, even between milestones."""
_OTHER_LINES = 6
"""The terminal lines to reserve for the progress bar, the count of hidden sites, the heading and the cursor."""


class View:
    """The base class of the progress views. It ignores all updates, so it also serves as the silent view."""

    def show(self, progress: Progress) -> None: ...

    def say(self, text: str) -> None: ...

    def say_about_data(self, text: str) -> None:
        """Show a message about the sites' data, which a comparison leaves out for the sites that it has made up."""
        self.say(text)

    def warn(self, finding: Finding, text: str = "") -> None:
        """Show a warning that the run's summary then need not repeat. A `text` replaces the finding's own."""
        self.say(finding.line(text))

    def warn_about_data(self, finding: Finding, text: str = "") -> None:
        self.warn(finding, text)

    def close(self) -> None: ...


class RecordingView(View):
    """Forwards to another view and keeps its warnings, so that the summary need not repeat them."""

    def __init__(self, view: View, printed: list[Finding] | None = None) -> None:
        self._view = view
        self.printed = [] if printed is None else printed

    def show(self, progress: Progress) -> None:
        self._view.show(progress)

    def say(self, text: str) -> None:
        self._view.say(text)

    def warn(self, finding: Finding, text: str = "") -> None:
        self.printed.append(finding)
        self._view.warn(finding, text)

    def close(self) -> None:
        self._view.close()


class _SiteWarnings:
    """Yields each announcement and each warning about a site once, and a line when a later label check differs."""

    def __init__(self) -> None:
        self._warned: dict[str, str] = {}
        self._announced: set[str] = set()
        self._named: set[tuple[str, str]] = set()

    def news(self, progress: Progress) -> Iterator[str]:
        for code, line in progress.announcements:
            if code not in self._announced:
                self._announced.add(code)
                yield line
        for site in progress.sites:
            code = site.label_code if site.label_code in WARNINGS else ""
            if site.label_code and code != self._warned.get(site.name, ""):
                self._warned[site.name] = code
                message = f"site {site.name}: {site.label_message}"
                yield Finding(code=code, message=message).line() if code else f"checked again: {message}"
            for code, statement in site.unusual_updates:
                if (site.name, code) not in self._named:
                    self._named.add((site.name, code))
                    yield Finding(code=code, message=f"site {site.name}: {statement}").line()


class Lines(View):
    """Writes a line at each milestone, for other progress once a minute, and when a site has a problem or recovers."""

    def __init__(self, write: Callable[[str], None], clock: Callable[[], float] = time.monotonic) -> None:
        self._write = write
        self._clock = clock
        self._remaining = RemainingTime()
        self._milestone: tuple[object, ...] = ()
        self._position: tuple[object, ...] = ()
        self._written_at = 0.0
        self._problems: dict[str, str] = {}
        self._site_warnings = _SiteWarnings()

    def show(self, progress: Progress) -> None:
        now = self._clock()
        left = self._remaining.update(progress, now)
        prepared = _prepared(progress)
        milestone = self._milestone_of(progress, left)
        position = (progress.round, prepared, progress.state == "Waiting" and progress.message)
        is_due = position != self._position and now - self._written_at >= _QUIET_S
        if milestone != self._milestone or is_due:
            self._milestone, self._position, self._written_at = milestone, position, now
            self.say(_summary(progress, left) + prepared)
        for site in progress.sites:
            is_healthy = site.state in _HEALTHY and site.reason in ("", site.state)
            problem = "" if is_healthy else _why(site) or site.state
            if problem != self._problems.get(site.name, "") and progress.outcome is None:
                why = f" ({problem})" if problem not in ("", site.state) else ""
                self.say(f"site {site.name}: {site.state}{why}")
            self._problems[site.name] = problem
        for line in self._site_warnings.news(progress):
            self.say(line)

    def say(self, text: str) -> None:
        self._write(f"{datetime.now():%H:%M:%S} {printable(text)}")

    def _milestone_of(self, progress: Progress, seconds_left: float | None) -> tuple[object, ...]:
        state = "Training" if progress.state == "Aggregating" else progress.state
        awaited = progress.message if state.startswith("Waiting") else progress.obstacle
        is_end_unknown = seconds_left is None and progress.expected_end is None
        return _part_of_rounds(progress), _prepared_quarters(progress), state, awaited, is_end_unknown


class FewLines(Lines):
    """A view that prints fewer progress lines than `Lines`, for a run that ends with a summary.

    Its only milestones are the start of the federated training, an obstacle, and the start of the training alone.
    """

    def __init__(self, write: Callable[[str], None], clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__(write, clock)
        self._written_at = clock()

    def say(self, text: str) -> None:
        self._written_at = self._clock()
        super().say(text)

    def _milestone_of(self, progress: Progress, seconds_left: float | None) -> tuple[object, ...]:  # noqa: ARG002
        if progress.obstacle:
            return (progress.obstacle,)
        return ("started", progress.is_comparing) if progress.round else ()


def _part_of_rounds(progress: Progress) -> int:
    return progress.round if progress.rounds <= _FEW_ROUNDS else 10 * progress.round // progress.rounds


def _prepared_quarters(progress: Progress) -> int:
    """Return how many quarters of its cases the slowest site has preprocessed, from 0 to 3.

    The fourth quarter needs no progress line, because the site connects when it is done.
    """
    shares = (site.fraction for site in progress.sites if site.stage == PREPARE)
    return min(3, int(4 * min(shares, default=0.0)))


def _prepared(progress: Progress) -> str:
    shares = [f"{site.name} {site.fraction:.0%}" for site in progress.sites if site.stage == PREPARE]
    return f"; cases preprocessed: {listed(shares)}" if shares else ""


class LiveTable(View):
    """Draws a progress bar of the rounds and a table of the sites, and updates them in place.

    With `is_transient`, both are cleared when the view is closed.
    """

    def __init__(self, console: Console, *, is_transient: bool = False) -> None:
        self._console, self._live = console, Live(console=console, refresh_per_second=2, transient=is_transient)
        self._curve: dict[int, float] = {}
        columns = (BarColumn(24), TextColumn("{task.description}", markup=False, table_column=Column(no_wrap=False)))
        self._rounds = ProgressBar(*columns)
        self._bar = self._rounds.add_task("")
        self._site_warnings = _SiteWarnings()
        self._remaining = RemainingTime()

    def show(self, progress: Progress) -> None:
        done = progress.rounds if "Completed" in (progress.outcome, progress.state) else max(0, progress.round - 1)
        summary = printable(_summary(progress, self._remaining.update(progress, time.monotonic())))
        self._rounds.update(self._bar, description=summary, total=progress.rounds or 1, completed=done)
        table = Table("site", "state", progress.site_title, "", box=None, padding=(0, 2, 0, 0))
        table.show_header = not progress.is_at_site
        curve = self._latest_scores(progress)
        shown, others = _fit(progress.sites, self._console.height - _OTHER_LINES - len(curve))
        for site in shown:
            fraction = f" {site.fraction:.0%}" if site.stage and site.fraction else ""
            state = _STAGES.get(site.stage, _STATES.get(site.state, site.state)) + fraction
            value = _score(site, progress)
            table.add_row(
                site.name, Text(state, _STYLES.get(site.state, "")), value, Text(_why(site), no_wrap=bool(others))
            )
        self._live.update(Group(self._rounds, *curve, table, *([_tally(others)] if others else [])))
        self._live.start()
        for line in self._site_warnings.news(progress):
            self.say(line)

    def say(self, text: str) -> None:
        self._console.print(Text(printable(text)))

    def close(self) -> None:
        self._live.stop()

    def _latest_scores(self, progress: Progress) -> list[Text]:
        if progress.evaluated_round and progress.value is not None:
            # The final model's score on all patients does not belong in a curve of samples.
            self._curve.setdefault(progress.evaluated_round, progress.value)
        if len(self._curve) < 2:
            return []
        latest = dict(sorted(self._curve.items())[-ROUNDS_IN_A_ROW:])
        lines = curve_lines(progress.title, progress.metric, latest)
        return [Text(line, no_wrap=True) for line in lines]


def _fit(sites: Sequence[SiteProgress], rows: int) -> tuple[Sequence[SiteProgress], Sequence[SiteProgress]]:
    """Split the sites into those that fit into `rows` table rows, and the rest.

    If not all fit, sites with problems come first, then absent sites, then sites that are still training.
    """
    rows = max(rows, 1)
    if len(sites) <= rows:
        return sites, ()
    ordered = sorted(sites, key=lambda site: (site.state in _HEALTHY, site.state != "Absent", site.state != "Training"))
    return ordered[:rows], ordered[rows:]


def _tally(sites: Sequence[SiteProgress]) -> Text:
    counts = Counter(site.state for site in sites)
    return Text(f"{len(sites)} more: " + ", ".join(f"{count} {state}" for state, count in counts.items()))


def _summary(progress: Progress, seconds_left: float | None) -> str:
    there = sum(site.state in _HEALTHY and site.state != "Absent" for site in progress.sites)
    score = _score(progress, progress)
    is_healthy = progress.state in ("Training", "Aggregating", "Evaluating")
    repeats_round = progress.message == f"round {progress.round} of {progress.rounds}"
    # The message of a job that has not been released counts the sites itself.
    counts_sites = not progress.outcome and progress.state not in ("WaitingForAdmission", "WaitingForSites")
    parts = (
        f"{progress.name}: {progress.state}",
        f"round {progress.round}/{progress.rounds}" if progress.rounds and progress.round else "",
        f"{there} of {len(progress.sites)} sites" if progress.sites and counts_sites else "",
        f"{progress.title} {score}" if score else "",
        _time_left(progress, seconds_left),
        "each site now trains alone for comparison" if progress.is_comparing else "",
        "" if is_healthy or repeats_round else progress.message,
    )
    return ", ".join(filter(None, parts))


def _time_left(progress: Progress, seconds_left: float | None) -> str:
    if progress.expected_end is not None:
        return f"expected to end at {progress.expected_end.astimezone():%Y-%m-%d %H:%M %Z}"
    return in_words(seconds_left) if seconds_left is not None else ""


def _score(scored: Progress | SiteProgress, job: Progress) -> str:
    """Format the latest validation score of a job or a site, as in "0.81 after round 3".

    The result is empty if there is no score, or if it is that of the initial model in a job that goes on to train.
    """
    is_untrained = scored.evaluated_round == 0 and job.rounds > 0
    if scored.value is None or is_untrained:
        return ""
    value = f"{scored.value:.{digits_of(job.metric)}f}"
    if job.is_sample and scored is job:
        value += " on samples"
    return f"{value} after round {scored.evaluated_round}" if scored.evaluated_round else value


def _why(site: SiteProgress) -> str:
    return printable(f"{site.reason} {site.message}").strip()
