"""Find and erase what the folder of a local run holds of a patient."""

from __future__ import annotations

import re
import shutil
from collections.abc import Collection, Iterator, Sequence
from functools import cache, partial
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.local.ancestry import drop_adopted_fingerprints
from fedward_cli.local.continuation import EARLIER
from fedward_cli.records import EXAMPLES, REPORT
from fedward_node.gateway.audit_log.audit import AuditLog
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.erasure import Holdings, StoredJob
from fedward_node.trainer.erasure import copies_at_rest
from fedward_protocol.datasets.erasure import LABEL_FILES, Cause, Content, Copy, Selection, erased_record
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.files import write_file
from fedward_protocol.splits import Split

_NAMES_IN_LOGS = (r"\bcase (.+?) (?:cannot|has|needs|is) ", r"[\w.-]*\w", r"[\w-]+", r"[^\W_]+")
"""Patterns that find possible case names in a log line: Fedward's "case NAME" first, then ever shorter words."""
_PICTURE = b"data:image/"
_PATIENT_DOTS = b'<table class="dots">'


class SiteFiles:
    """Finds and erases patients' data among the files that a local run has written for one site.

    The run must have recorded its patients. Hold the lock of the run's folder while erasing.
    """

    def __init__(self, folder: Folder, site: str) -> None:
        self._folder = folder
        self._site = site
        self._plan = folder.read_plan()
        self._key = key_file(folder).read_bytes()
        self._cohort = CohortStore(folder.gateway(site)).cohort(self._plan.job.uid)

    def copies_of(self, pseudonyms: Collection[str]) -> list[Copy]:
        """Return the files and folders that the run has written for this site and that hold data of these patients."""
        selection = Selection(self._key, self._cohort, pseudonyms)
        at_trainer = list(copies_at_rest(self._folder.trainer(self._site), selection))
        copies = [*at_trainer, *self._beyond_the_trainer(selection)]
        examples = self._folder.out / EXAMPLES / f"{self._site}.npz"
        pictured = Split.TEST if self._plan.only_tests else Split.VALIDATION
        if pictured in selection.splits and examples.exists():
            copies += [Copy.whole(examples, Content.PICTURES), *_in_report(self._folder.out)]
        elif selection.splits & {Split.VALIDATION, Split.TEST} and any(
            copy.content is Content.SCORES for copy in at_trainer
        ):
            # The report comes last, because it is drawn again from the scores that remain.
            copies += _in_report(self._folder.out, _PATIENT_DOTS, Content.UNNAMED_SCORES)
        return _removing_first(self._folder.out / REPORT, copies)

    def copies_of_departed(self) -> list[Copy]:
        """Return the files outside the trainer's folder that hold data of patients who opted out during the run."""
        if not (departed := self._cohort.departed()):
            return []
        selection = Selection(self._key, self._cohort, departed, suspects_strangers=False)
        # The check of labels that is kept with the present model was made without them.
        present = {(self._plan.digest().hex(), name) for name in LABEL_FILES}
        return [copy for copy in self._beyond_the_trainer(selection) if copy.path.parts[-2:] not in present]

    def of_own_program(self) -> Path | None:
        """Return the state folder of a researcher's own program, which may hold anything; None if there is none."""
        state = self._folder.trainer(self._site) / "program"
        return state if state.exists() and not self._plan.model.is_built_in else None

    def erase(self, copies: Sequence[Copy], cause: Cause) -> None:
        """Remove a patient's data from the files `copies`, after recording the erasure in the site's audit log.

        Raises:
            RefusedError: AUDIT_FAILED; nothing was erased.
        """
        if copies:
            with AuditLog(self._folder.audit(self._site), {"site": self._site}) as log:
                StoredJob(self._plan.job, self._plan.data.dataset).erase(copies, cause, log.append)

    def erase_record(self, record: Path) -> None:
        """Delete the folder of a record of checked cases, and then note that in the site's audit log.

        Raises:
            RefusedError: AUDIT_FAILED.
        """
        with AuditLog(self._folder.audit(self._site), {"site": self._site}) as log:
            shutil.rmtree(record)
            log.append("erased", erased_record(self._plan.data.dataset, Cause.REQUEST))

    def _beyond_the_trainer(self, selection: Selection) -> Iterator[Copy]:
        folder, site = self._folder, self._site
        holdings = Holdings(folder.gateway(site))
        for stored in holdings.jobs():
            yield from holdings.of_patients(stored, selection)
        for earlier in sorted(folder.out.glob(f"{EARLIER}/rounds-*")):
            yield from copies_at_rest(Folder(earlier).trainer(site), selection)
            if Split.VALIDATION in selection.splits:
                yield from _in_report(earlier)
            elif Split.TEST in selection.splits:
                yield from _in_report(earlier, _PATIENT_DOTS, Content.UNNAMED_SCORES)
        # Any word can be in a log, so only a name that the cohort has is searched there.
        if selection.patients:
            for process in (f"trainer-{site}", f"examples-{site}", f"baseline-{site}", "baseline-.central"):
                yield from _in_log(folder.log(process), selection)


def erase_departed(folder: Folder) -> None:
    """Erase what a local run's folder still holds of the patients who opted out during the run.

    Call this only after the run's gateways have stopped.
    """
    drop_adopted_fingerprints(folder, folder.read_plan())
    for site in folder.read_plan().sites:
        files = SiteFiles(folder, site)
        files.erase(files.copies_of_departed(), Cause.OPT_OUT)


def _removing_first(report: Path, copies: list[Copy]) -> list[Copy]:
    """Make the erasure begin by deleting the report, if that is among the `copies` and will be written again.

    The report is found only through the patient's other files, so a retry after an interruption would overlook it.
    """
    if all(copy.path != report for copy in copies):
        return copies
    first, *others = copies

    def erase() -> None:
        report.unlink(missing_ok=True)
        first.erase()

    return [Copy(first.path, first.content, erase), *others]


def _in_report(out: Path, sign: bytes = _PICTURE, content: Content = Content.PICTURES) -> Iterator[Copy]:
    """Yield the run's HTML report as a file with patient data, if it contains the bytes `sign`.

    To erase a patient from the report, it is written again with the remaining pictures and scores.
    """
    from fedward_cli.report import write_report

    report = out / REPORT
    if report.exists() and sign in report.read_bytes():
        yield Copy(report, content, partial(write_report, out))


def _in_log(log: Path, selection: Selection) -> Iterator[Copy]:
    has_name = cache(selection.has_name)

    def names_patient(line: str) -> bool:
        cases, *others = (re.findall(pattern, line) for pattern in _NAMES_IN_LOGS)
        words = [word for found in others for word in found if not SHORT_NUMBER.fullmatch(word)]
        return any(map(has_name, [*cases, *words]))

    lines = log.read_bytes().splitlines(keepends=True) if log.exists() else []
    kept = [line for line in lines if not names_patient(line.decode(errors="replace"))]
    if len(kept) < len(lines):
        yield Copy(log, Content.LOG_LINES, partial(write_file, log, b"".join(kept)))
