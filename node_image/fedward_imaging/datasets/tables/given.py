"""The patients or the splits that one source, such as dataset.json or the folders, gives some cases."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Generic, TypeVar

from fedward_imaging.datasets.cases import Case

_Value = TypeVar("_Value", bound=str)


@dataclass(frozen=True, slots=True)
class Given(Generic[_Value]):
    """One source's values, by each case's name and scans. `data check` shows the name in `source`."""

    source: str
    values: Mapping[tuple[str, tuple[Path, ...]], _Value]

    @classmethod
    def by(cls, source: str, cases: Sequence[Case], values: Iterable[_Value | None]) -> Given[_Value]:
        """Record the value of each case that has one."""
        pairs = zip(cases, values, strict=False)
        return cls(source, {(case.name, case.image_files): value for case, value in pairs if value})

    def of(self, case: Case) -> _Value | None:
        return self.values.get((case.name, case.image_files)) if self.values else None


def first_values(cases: Sequence[Case], sources: Sequence[Given[_Value]]) -> tuple[list[_Value | None], str]:
    """Return each case's value in the first source that has one, and the names of the sources that were needed."""
    firsts = [next((source for source in sources if source.of(case)), None) for case in cases]
    values = [source.of(case) if source else None for case, source in zip(cases, firsts, strict=True)]
    return values, " and ".join(sorted({source.source for source in firsts if source}))
