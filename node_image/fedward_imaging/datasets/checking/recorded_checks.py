"""Check only the cases that are new or have changed, and take the others from their dataset's record.

A case that cannot be read is never recorded, because the cause may pass. Whatever compares cases is done anew.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Generic

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked, Signs, Strays, T, Volume
from fedward_imaging.datasets.checking.cache.entries import Record, key_of_files, open_record
from fedward_imaging.datasets.checking.cache.store import Key
from fedward_imaging.datasets.checking.cache.versions import digest_of
from fedward_imaging.datasets.checking.checks import bytes_to_check, check_case, check_each, digest_of_classes
from fedward_imaging.datasets.checking.incomplete import lacking_channels
from fedward_imaging.datasets.checking.scans import Scan
from fedward_imaging.datasets.record_location import delete_abandoned
from fedward_imaging.progress import phase
from fedward_protocol.findings import Code
from fedward_protocol.splits import Split


@dataclass(frozen=True, slots=True)
class Facts:
    """The fields of `Checked` that follow from a sound case's files."""

    values: frozenset[int]
    findings: frozenset[Code]
    image_digest: str
    label_digest: str | None
    is_flat: bool
    strays: Strays
    signature: bytes
    mask_digest: str = ""
    lesion_box: tuple[tuple[int, int], ...] = ()
    meaning_digest: str = ""
    spacing: str = ""
    signs: Signs = field(default_factory=Signs)

    @classmethod
    def of(cls, table: CaseTable, checked: Checked[Any]) -> Facts:
        """Return the facts of a case, without the digest of its classes, which come from a table."""
        facts = cls(**{each.name: getattr(checked, each.name) for each in fields(cls)})
        return facts if table.has_masks else replace(facts, label_digest=None)

    def as_checked(self, case: Case, kept: T | None) -> Checked[T]:
        """Return what checking the case again would give."""
        checked = Checked(case, kept=kept, **{each.name: getattr(self, each.name) for each in fields(self)})
        return replace(checked, label_digest=self.label_digest or digest_of_classes(case))


@dataclass(frozen=True, slots=True)
class Measure(Generic[T]):
    """A value that is computed from each scan, and recorded with its case.

    Attributes:
        kind: The type of the value.
        settings: A name for the value, and everything besides the scan that it depends on.
        reduce: Returns the part of the value that stays in memory.
    """

    kind: Any
    settings: object
    compute: Callable[[Scan], T]
    reduce: Callable[[T], T] = lambda value: value


def key_of_case(table: CaseTable, case: Case, channels: Sequence[str]) -> Key | None:
    """Return a key that changes with everything that decides how a case is read; None if there can be none."""
    files = case.files
    if not files:
        return None
    home = table.home_of(case)
    numbered = {path: Path(str(number), path.name) for number, path in enumerate(files)}

    def anywhere(volume: Volume) -> Volume:
        further = tuple(numbered[path] for path in volume.further)
        return replace(volume, path=numbered[volume.path], further=further, legend=volume.legend._replace(source=None))

    # Every field counts, also one that is added later, except those that name a case or come from its row in a table.
    unnamed = replace(
        case, name="", patient=None, table_patient=None, declared_patient=None, aliases=(), split=Split.UNDECIDED
    )
    untabled = replace(unnamed, classes={}, has_other_class=False, lines=(), table=None)
    as_read = replace(
        untabled,
        images={name: anywhere(each) for name, each in case.images.items()},
        label=anywhere(case.label) if case.label else None,
        masks={name: anywhere(each) for name, each in case.masks.items()},
        may_lack_channels=case.may_lack_channels and bool(lacking_channels(case, channels)),
    )
    labels = [(name, sorted(values)) for name, values in home.labels.items()]
    return key_of_files(home.root, files, (as_read, tuple(channels), table.has_masks, labels, sorted(home.undrawn)))


class RecordedCase(Generic[T]):
    """A case that has been looked up in a record.

    Attributes:
        recalled: The result of its last check, if that still holds and includes the `measure`.
    """

    def __init__(
        self, record: Record, table: CaseTable, case: Case, channels: Sequence[str], measure: Measure[T] | None = None
    ) -> None:
        self._record = record
        self._folder = table
        self._channels = channels
        self._measure = measure
        self.case = case
        self.key = key_of_case(table, case, channels)
        self.recalled = self._recall()

    def check(self) -> Checked[T]:
        """Return the recalled result, or else read the case and record the result."""
        if self.recalled:
            return self.recalled
        checked = check_case(self._folder, self.case, self._channels, self._keep)
        if checked.problem is None:
            self._record.add(self.key, Facts, Facts.of(self._folder, checked))
        return checked

    def _recall(self) -> Checked[T] | None:
        facts: Facts | None = self._record.recall(self.key, Facts)
        if facts is None:
            return None
        if self._measure is None:
            return facts.as_checked(self.case, None)
        value = self._record.recall(self._key_for(self._measure), self._measure.kind)
        return None if value is None else facts.as_checked(self.case, self._measure.reduce(value))

    def _keep(self, _: Case, scan: Scan) -> Any:
        if self._measure is None:
            return None
        value = self._measure.compute(scan)
        self._record.add(self._key_for(self._measure), self._measure.kind, value)
        return self._measure.reduce(value)

    def _key_for(self, measure: Measure[T]) -> Key | None:
        return self.key._replace(question=digest_of(self.key.question, measure.settings)) if self.key else None


def check_changed(
    table: CaseTable,
    channels: Sequence[str],
    threads: int,
    measure: Measure[T] | None,
    progress: Callable[[int], None],
) -> list[Checked[T]]:
    """Check a dataset as `checks.check` does. A pool uses the records of its sites.

    `progress` is called with the number of all cases after each one.
    """
    delete_abandoned()
    cases: list[RecordedCase[T]] = []
    needs = []

    def check_one(position: int) -> Checked[T]:
        checked = cases[position].check()
        progress(len(cases))
        return checked

    with ExitStack() as opened:
        roots = {table.home_of(case).root for case in table.cases}
        records = {root: opened.enter_context(open_record(root)) for root in roots}
        with phase("looking for changed cases", len(table.cases)) as advance:
            for case in table.cases:
                found = RecordedCase(records[table.home_of(case).root], table, case, channels, measure)
                cases.append(found)
                needs.append(0 if found.recalled else bytes_to_check(case, channels, threads))
                advance()
        return check_each(table, check_one, needs, threads)
