"""Format a job's review as terminal text or as HTML, and write the researcher's code files into a folder.

Text that comes from the hub is always shown literally, and never interpreted as markup.
"""

from __future__ import annotations

import textwrap
import unicodedata
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.permissions import create_private
from fedward_cli.report.rendering import render
from fedward_cli.study.first_sheet import DISCLAIMER
from fedward_cli.study.review import Review, Row

_WIDTH = 100
_LABEL_WIDTH = 16
_IN_SHORT_FORM = ("Data", "Program", "Privacy loss", "Aggregation", "Placement", "Differences")
# A reader copies names such as opt-out.txt, so they stay on one line.
_fill = partial(textwrap.fill, width=_WIDTH, break_on_hyphens=False)


def plain(text: object) -> str:
    """Return `text` as one line in which control, bidirectional and invisible characters are escaped."""
    return visible(" ".join(str(text).split()))


def visible(code: str) -> str:
    """Escape control, bidirectional and invisible characters, so that a reader sees the code that Python runs."""
    hidden = ("Cc", "Cf", "Cs", "Zl", "Zp")
    text = code.replace("\r\n", "\n")
    return "".join(
        each if each in "\n\t" or unicodedata.category(each) not in hidden else ascii(each)[1:-1] for each in text
    )


def first_sheet_as_text(review: Review) -> str:
    """Return the review's first sheet, which the hospital signs, as text for a terminal."""
    lines = [plain(f"{review.job} at {review.site}: {review.state}"), _fill(plain(review.purpose))]
    for heading, text in review.opening:
        lines += ["", heading, _fill(plain(text), initial_indent="  ", subsequent_indent="  ")]
    if review.has_statement:
        lines += ["", "The researcher's own statement, which Fedward cannot check", *_rows(review.statement)]
    lines += ["", "What it means for your patients", *_rows(review.for_patients)]
    if review.coverage:
        lines += ["", "You are approving the whole study", *_rows(review.coverage)]
    if review.open_points:
        lines += ["", "Before you sign", *_bullets(review.open_points)]
    return "\n".join([*lines, "", DISCLAIMER])


def as_text(review: Review, *, is_short: bool = False) -> str:
    """Format a review for a terminal: its plain-language first sheet, and its technical second sheet.

    `is_short` shortens the second sheet, as for `fedward approve`.
    """
    lines = [first_sheet_as_text(review), "", " Second sheet: technical detail ".center(_WIDTH, "-")]
    lines += ["", _fill(plain(review.guarantee))]
    facts = [row for row in review.facts if not is_short or row[0] in _IN_SHORT_FORM]
    lines += ["", "What the job does at your hospital", *_rows(facts), "", "What leaves the hospital"]
    for each in review.leaving[:1] if is_short else review.leaving:
        lines += _bullets([f"{each.what}. How often: {each.how_often}. Protection: {each.protection}."])
    lines += _bullets(
        [("Scores, counts and progress. For the full list, run fedward review.") if is_short else review.stays]
    )
    if review.warnings:
        lines += ["", "Warnings, most serious first", *_bullets(review.warnings)]
    if not is_short:
        lines += ["", f"To read every setting{' and the code' if review.code else ''}, add --html FILE."]
    if review.code and not is_short:
        lines += ["To write the code to files, add --code DIR."]
    return "\n".join(lines)


def as_html(reviews: Sequence[Review]) -> str:
    """Return a page without scripts or links. Printed, each review has two sheets, and settings and code follow.

    For a whole study, the first sheet has a back with what is covered, and the signature.
    """
    today = datetime.now(UTC).date()
    return render("review.html", reviews=reviews, today=today, plain=plain, visible=visible, disclaimer=DISCLAIMER)


def write_code(review: Review, folder: Path) -> None:
    """Write the researcher's files into a new or empty folder.

    Raises:
        InputError: it has other files, or a path leads out of it.
    """
    if folder.exists() and any(folder.iterdir()):
        raise InputError(f"--code {folder}: is not empty; name a new folder")
    for name in review.code:
        if "\0" in name or not (folder / name).resolve().is_relative_to(folder.resolve()):
            raise InputError(f"the job's file {plain(name)} leads out of its folder; decline the job")
    if review.code:
        create_private(folder)
    for name, text in review.code.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text.encode())


def _rows(rows: Iterable[Row]) -> Iterator[str]:
    for label, text in rows:
        first = f"  {label}".ljust(_LABEL_WIDTH)
        yield _fill(plain(text), initial_indent=first, subsequent_indent=" " * _LABEL_WIDTH)


def _bullets(texts: Iterable[str]) -> Iterator[str]:
    for text in texts:
        yield _fill(plain(text), initial_indent="  - ", subsequent_indent="    ")
