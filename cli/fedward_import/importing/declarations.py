"""Write the channels, labels and targets of an import's rules into the dataset's dataset.json.

A field changes only where the rules have changed since the last import, so that edits by hand are kept.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from fedward_imaging.datasets import DESCRIPTION, Description, parse_description, read_description, setting
from fedward_import.importing.report import CannotImportError
from fedward_import.importing.rules import Rules
from fedward_import.importing.state import State
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.unopened import is_present

MERGED = "merged_description"
"""The key under which the import's state keeps the content of dataset.json while that file is removed."""


class Declarations:
    """Merges the channels and labels of the import's rules into an existing dataset.json, keeping a person's edits.

    Attributes:
        present: dataset.json as the import found it.
        values: each label's value, by `label_name`. A label keeps its value even while the rules leave it out.
    """

    def __init__(self, folder: Path, state: State, rules: Rules) -> None:
        self._rules = rules
        self._earlier = Rules.model_validate(state.setting("rules"))
        self._earlier_targets: list[str] = state.setting("table").get("targets", [])
        self.values: dict[str, int] = state.setting("values")
        self.present = self._read(folder, state)
        self._declared = {label_name(name): own for name, own in self.present.labels.items()}
        for name in map(label_name, rules.label_names):
            if name not in self.values:
                self.values[name] = self._free_value(name)

    def merged(self, targets: Sequence[str]) -> dict[str, Any]:
        """Return the content of dataset.json with the import's channels and labels, and any new `targets`.

        Raises:
            CannotImportError: an edit contradicts the files that the import writes.
        """
        document = dict(self.present.document)
        document |= {"channel_names": self._channels(), "labels": self._labels(), "undrawn": self._undrawn()}
        known = set(map(class_name, [*self._earlier_targets, *self.present.targets]))
        if added := [name for name in targets if class_name(name) not in known]:
            document["targets"] = [*self.present.targets, *added]
        return document

    def unwritten_labels(self) -> list[str]:
        """Return the labels that a person has declared as drawn, and that no imported mask has."""
        written = {self.values[label_name(name)] for name in self._rules.labels or ()}
        known = set(map(label_name, [*self._undrawn(), *self._earlier.label_names, *self._rules.label_names]))
        labels = self.present.labels.items()
        return [name for name, own in labels if written.isdisjoint(own) and label_name(name) not in known]

    def _read(self, folder: Path, state: State) -> Description:
        if is_present(folder / DESCRIPTION):
            return read_description(folder / DESCRIPTION)
        if document := state.setting(MERGED):
            return parse_description(folder, document)
        # The state may have the file as it was before the last import.
        outdated = ("channel_names", "labels", "targets")
        document = {key: value for key, value in state.setting("description").items() if key not in outdated}
        document["undrawn"] = list(self._earlier.undrawn)
        if self._earlier_targets:
            document["targets"] = self._earlier_targets
        return parse_description(folder, document)

    def _free_value(self, name: str) -> int:
        taken = set(self.values.values())
        own = self._declared.get(name, frozenset())
        if len(own) == 1 and taken.isdisjoint(own):
            return min(own)
        return max(taken.union(*self._declared.values()), default=0) + 1

    def _channels(self) -> Any:
        before, now = _numbered(self._earlier.channels), _numbered(self._rules.channels)
        present = self.present.document.get("channel_names", now)
        if before == now:
            return present
        if present not in (before, now):
            raise CannotImportError(
                f"the channels were changed both in {DESCRIPTION} and in the rules; "
                f"set {setting('channel_names', now)} there, or keep the earlier rules"
            )
        return now

    def _labels(self) -> Any:
        before = set(map(label_name, self._earlier.label_names)) if self._declared else set()
        wanted = {label_name(name): name for name in self._rules.label_names}
        labels = {}
        for key, name in wanted.items():
            value = self.values[key]
            if key not in before:
                labels[name] = frozenset({value})
            elif key in self._declared:  # otherwise a person has renamed or removed it
                if value not in self._declared[key]:
                    raise CannotImportError(
                        f"{DESCRIPTION} gives {name} another value than {value}, which imported masks have; "
                        "restore that value, or import into a new folder"
                    )
                labels[name] = self._declared[key]
        if self._declared and self._earlier.label_names == self._rules.label_names:
            return self.present.document["labels"]
        labels |= {name: own for name, own in self.present.labels.items() if label_name(name) not in {*before, *wanted}}
        return {"background": 0} | {name: min(own) if len(own) == 1 else sorted(own) for name, own in labels.items()}

    def _undrawn(self) -> list[str]:
        before, now = _roles(self._earlier), _roles(self._rules)
        changed = {key for key in {*before, *now} if before.get(key) != now.get(key)}
        kept = [name for name in self.present.undrawn if label_name(name) not in changed]
        return kept + [name for name in self._rules.undrawn if label_name(name) in changed]


def _numbered(channels: Mapping[str, object]) -> dict[str, str]:
    return {str(number): name for number, name in enumerate(channels)}


def _roles(rules: Rules) -> dict[str, str]:
    return {label_name(name): "undrawn" if name in rules.undrawn else "drawn" for name in rules.label_names}
