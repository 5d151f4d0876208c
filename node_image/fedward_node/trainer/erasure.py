"""Find what a trainer's state folder holds of a patient."""

from __future__ import annotations

import gzip
import mmap
import zlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from fedward.scores import CaseScores
from fedward_protocol.datasets.enrolment import CohortFolder, read_cohort
from fedward_protocol.datasets.erasure import LABEL_FILES, LABEL_FOLDER, Content, Copy, Selection
from fedward_protocol.datasets.file_digests import FILE_DIGESTS
from fedward_protocol.files import write_file
from fedward_protocol.kept_models import CASES
from fedward_protocol.splits import Split
from fedward_protocol.wire import federation_pb2 as pb


def copies_of_results(state: Path, selection: Selection) -> Iterator[Copy]:
    """Yield the files in a trainer's state folder that hold scores or pictures of the selected patients.

    Each comes with a function that erases the patients' data from it. That is safe while the training program waits for
    its next task.
    """
    for path in sorted([*state.glob("scores/*/*"), *state.glob("**/program/scores.json")]):
        yield from _in_scores(path, selection)
    table = state / CASES
    if table.exists() and (rest := selection.remove_from_table(table.read_bytes())) is not None:
        yield Copy(table, Content.SCORES, partial(write_file, table, rest))
    if selection.patients:
        yield from _matching(state, Content.PICTURES, f"**/{LABEL_FOLDER}", *LABEL_FILES)
        yield from _matching(state, Content.FEATURES, "*/alone/program/features.db*")
        yield from _matching(state, Content.FINGERPRINTS, f"**/program/{FILE_DIGESTS}*")
    # These messages have not passed the gateway yet, so a cell of a histogram can be one case.
    if Split.TEST in selection.splits:
        yield from stored_tests(state)
    if Split.VALIDATION in selection.splits:
        yield from stored_validations(state)


def stored_validations(state: Path) -> Iterator[Copy]:
    """Yield the validation scores that a trainer would send without computing them again."""
    yield from _matching(state, Content.UNNAMED_SCORES, "*/evaluations/*")
    for path in state.glob("*/updates/*.pb"):
        yield from _in_update(path)
    for path in filter(_has_scores, state.glob("**/program/round.pt*")):
        yield Copy.whole(path, Content.CHECKPOINT)


def copies_at_rest(state: Path, selection: Selection) -> Iterator[Copy]:
    """Yield every file in a stopped trainer's state folder that holds data of the selected patients.

    Each comes with a function that erases these data. Besides scores and pictures, this includes cached features and
    the scans' fingerprints in the cohort.
    """
    yield from copies_of_results(state, selection)
    if selection.patients:
        yield from _matching(state, Content.FEATURES, "program/features.db*")
    folder = CohortFolder.of_trainer(state)
    for path in filter(Path.exists, (folder.fixed, folder.found)):
        cohort = read_cohort(path)
        if (rest := cohort.without_fingerprints(selection.patients)) != cohort:
            yield Copy(path, Content.FINGERPRINTS, partial(write_file, path, rest.to_json()))


def stored_tests(state: Path) -> list[Copy]:
    """Return the test results in a trainer's state folder. A test that is erased is computed again on request."""
    return _matching(state, Content.UNNAMED_SCORES, "*/tests/*")


def _matching(state: Path, content: Content, *patterns: str) -> list[Copy]:
    return [Copy.whole(path, content) for pattern in patterns for path in sorted(state.glob(pattern))]


def _in_scores(path: Path, selection: Selection) -> Iterator[Copy]:
    is_compressed = path.suffix == ".gz"
    try:
        scores = CaseScores.from_json(gzip.decompress(path.read_bytes()) if is_compressed else path.read_bytes())
    except (ValueError, TypeError, EOFError, zlib.error, gzip.BadGzipFile):
        if selection.patients:  # what a crash has cut short may still name them
            yield Copy.whole(path, Content.SCORES)
        return
    kept = [not selection.has_row(case, patient) for case, patient in zip(scores.cases, scores.patients, strict=True)]
    if all(kept):
        return
    if is_compressed and any(kept):
        rest = gzip.compress(scores.only(kept).to_json().encode(), compresslevel=1)
        yield Copy(path, Content.SCORES, partial(write_file, path, rest))
    else:
        yield Copy.whole(path, Content.SCORES)


def _has_scores(checkpoint: Path) -> bool:
    """Return whether a round's checkpoint contains validation scores of patients. Erasing it restarts the round."""
    if not checkpoint.stat().st_size:
        return False
    with checkpoint.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        return content.find(b'"patients": [') >= 0


def _in_update(path: Path) -> Iterator[Copy]:
    """Yield the file with a stored update's header if it has validation scores, with a function that removes them.

    The update itself stays, because training its round again would spend privacy a second time.
    """
    header = pb.UpdateHeader.FromString(path.read_bytes())
    if header.report.HasField("summaries") or header.report.metrics:
        header.report.ClearField("summaries")
        header.report.ClearField("metrics")
        yield Copy(path, Content.UNNAMED_SCORES, partial(write_file, path, header.SerializeToString()))
