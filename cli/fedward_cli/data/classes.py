"""Copy class labels into the datasets that `data split` writes, and warn of rare or unevenly spread classes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets import Case, CaseTable, Snapshot
from fedward_imaging.datasets.opening import find_classified, with_common_patients
from fedward_imaging.datasets.writing import TABLE
from fedward_imaging.survey.classes import class_notices, count_classes
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.comparison import compare_classes
from fedward_protocol.findings import SiteFinding
from fedward_protocol.spreadsheets import copied_csv


@dataclass(frozen=True, slots=True)
class Classes:
    """The class labels of the dataset to split, which may also have segmentation masks."""

    folder: CaseTable

    @property
    def tables(self) -> set[Path | None]:
        """The tables that `write_table` copies."""
        return {self.folder.tables.main, *(case.table for case in self.folder.cases)}

    def add_to(self, cases: Sequence[Case]) -> list[Case]:
        """Return the cases with their class labels and their rows of the label table added.

        Cases that the table assigns to the same patient get the same patient.
        """
        by_images = {case.image_files: case for case in self.folder.cases}
        classified = []
        for case in cases:
            own = by_images.get(case.image_files, case)
            classified.append(replace(case, classes=own.classes, lines=own.lines, table=own.table))
        return with_common_patients(classified, self.folder.cases)

    def write_table(self, cases: Sequence[Case], target: Path, *, with_split: bool) -> None:
        """Write the label table's rows of these cases into the folder `target`, if the cases have any.

        Several tables are merged into one, with the columns of all.
        """
        lines = {(case.table, line) for case in cases for line in case.lines}
        if not self.folder.tables.main or not lines:
            return
        paths = self.tables
        first, *others = [table for table in self.folder.tables.read if table.path in paths]
        dropped = () if with_split else self.folder.tables.columns.get("split", ())
        kept = [index for index, name in enumerate(first.columns) if name not in dropped]
        further = {class_name(name): name for table in others for name in table.columns if name}
        for name in first.columns:
            further.pop(class_name(name), None)
        rows = [[*(first.columns[index] for index in kept), *further.values()]]
        for table in (first, *others):
            positions = {class_name(name): index for index, name in enumerate(table.columns)}
            order = [positions.get(class_name(name)) for name in rows[0]]
            if table is first:
                # Its columns may share a name, or have none.
                order[: len(kept)] = kept
            own = (row for row in table.rows if (table.path, row.line) in lines)
            rows += [["" if index is None else row.cells[index] for index in order] for row in own]
        target.mkdir(parents=True, exist_ok=True)
        (target / TABLE).write_bytes(copied_csv(rows).encode())

    def are_read_back(self, cases: Sequence[Case], target: Path) -> bool:
        """Return whether reading the written folder `target` gives the same classes as `cases` have.

        Raises:
            RefusedError: it cannot be read.
        """
        if not any(case.classes for case in cases):
            return True
        copy = find_classified(Snapshot.take(target), dict.fromkeys(self.folder.targets, ()))
        return _compared(copy.cases) == _compared(cases)

    def notices(
        self, parts: Mapping[str, Sequence[Case]], targets: Sequence[str] | None = None
    ) -> Iterator[SiteFinding]:
        """Yield warnings about classes that are rare in one of the new datasets, or that some of them lack.

        `parts` holds the cases of each new dataset, by its name. `targets` defaults to all of the dataset.
        """
        targets = self.folder.targets if targets is None else targets
        counts = {}
        for name, cases in parts.items():
            members = [(case, case.patient or case.name) for case in cases]
            counts[name] = count_classes(targets, members, min_cases=0)
            for notice in class_notices(targets, members, min_cases=0):
                yield notice.changed(message=f"at {name}, {notice.message}")
        for difference in compare_classes(counts, targets):
            yield SiteFinding.of(difference.code, len(difference.sites), difference.message, difference.remedy)


def _compared(cases: Sequence[Case]) -> list[tuple[str, str, str]]:
    """Return the sorted (image file name, target, class) of each known class of the cases."""
    return sorted(
        (case.image_files[0].name, target, class_name(name))
        for case in cases
        if case.images
        for target, name in case.classes.items()
    )
