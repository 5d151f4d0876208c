"""Make a MONAI bundle use only the cases that the hospital allows, in the splits that are fixed for the job."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from typing import Any

from monai.bundle.config_parser import ConfigParser
from monai.data.dataset import Dataset

from fedward.cases import by_split
from fedward.declarations import Declarations
from fedward.given_cases import files_of
from fedward.job_file import Job
from fedward.splits import is_external, place
from fedward.withdrawals import check_no_opt_outs
from fedward_imaging.programs.declarations import read_declarations
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

_FOUND = "fedward_found_"
_USED = "fedward_used_"

_SHOW_FILES = "give its datasets their lists of files as the argument data, so that Fedward can remove these cases"
_log = logging.getLogger(__name__)


class CaseLists:
    """The lists of training and validation cases in a bundle's configuration: the `data` argument of its datasets.

    The constructor moves both lists to configuration keys of their own, so that they can be replaced before a dataset
    reads any scan.

    Args:
        config: a configuration of which nothing has been built yet.
        trainer: the configuration key of the trainer.
        evaluator: the configuration key of the evaluator, or "" if there is none.
    """

    def __init__(self, config: ConfigParser, trainer: str, evaluator: str) -> None:
        self._config = config
        self._not_applied: Declarations | None = None
        engines: dict[Split, str] = {Split.TRAINING: trainer, Split.VALIDATION: evaluator}
        keys = {split: _list_key(config, engine) for split, engine in engines.items() if engine}
        are_separate = all(keys.values()) and len(set(keys.values())) == len(keys)
        self._keys = keys if are_separate else {}
        for split, key in self._keys.items():
            config.update({_FOUND + split: config[key], _USED + split: f"@{_FOUND}{split}", key: f"@{_USED}{split}"})

    def are_used_by(self, key: str) -> bool:
        """Return whether the configuration entry `key` refers, even indirectly, to the training or validation cases."""
        seen = set()
        pending = {key}
        while pending:
            seen.add(current := pending.pop())
            pending |= self._config.ref_resolver.find_refs_in_config(self._config.get(current), current).keys() - seen
        return any(each.startswith(_USED) for each in seen)

    def follow_declarations(self, job: Job) -> None:
        """Replace the bundle's lists of cases by ones that respect the hospital's splits, exclusions and opt-outs.

        Raises:
            RefusedError: an opt-out cannot be enforced, or no case is left.
        """
        root = job.folders[0]
        found = {split: self._config.get_parsed_content(_FOUND + split) for split in self._keys}
        are_lists = bool(found) and all(isinstance(each, list | tuple) for each in found.values())
        if not (are_lists and all(files_of(case, root) for each in found.values() for case in each)):
            self._not_applied = read_declarations(root, Data.model_validate(job.plan["data"]))
            check_no_opt_outs(self._not_applied)
            return
        if is_external(job):
            found = {Split.VALIDATION: found.get(Split.VALIDATION, [])}
        cases = [case for each in found.values() for case in each]
        if not cases:
            raise RefusedError(Reason.DATASET_EMPTY, "the bundle finds no case in the dataset's folder")
        proposed = [split for split, each in found.items() for _ in each]
        lists = by_split(cases, _without_repeats(cases, proposed, place(cases, None, job, proposed).splits))
        # An external site builds the trainer too, but never runs it.
        used = {Split.TRAINING: lists.training, Split.VALIDATION: lists.validation}
        if is_external(job):
            used = dict.fromkeys(used, lists.test)
        if not used[Split.TRAINING]:
            raise RefusedError(Reason.DATASET_EMPTY, "the hospital's declarations leave the bundle no training case")
        for split in self._keys:
            self._config.ref_resolver.resolved_content[_USED + split] = used[split]

    def check_engines(self, engines: Iterable[Any], job: Job) -> RefusedError | None:
        """Refuse a bundle whose data loaders contain cases that the hospital has excluded or reserved for tests.

        This check is needed only if `follow_declarations` could not replace the bundle's lists of cases.

        Returns:
            The refusal of a job that has not begun here, if the loaders do not show whether they have such a case.

        Raises:
            RefusedError: DATASET_UNREADABLE if a dataset has a case that the hospital holds out.
        """
        declarations = self._not_applied
        if declarations is None or not declarations.restricts_cases():
            return None
        loaders = [getattr(engine, "data_loader", None) for engine in engines]
        cases = [case for loader in loaders for case in _cases_in(getattr(loader, "dataset", None))]
        found = [declarations.find(case) for case in cases]
        held_out = () if is_external(job) else (Split.TEST, Split.UNUSED)
        if any(each and (each.is_excluded or each.split in held_out) for each in found):
            raise RefusedError(
                Reason.DATASET_UNREADABLE,
                "the bundle would use cases that the hospital holds out for tests or has set aside",
                _SHOW_FILES,
            )
        if all(found):
            return None
        _log.warning("the bundle does not show its files, so the hospital's split and setAside may not hold")
        if not declarations.held_out_patients(is_external=is_external(job)):
            return None
        cause = "the bundle does not show its files, so it may use cases that the hospital holds out or has set aside"
        return RefusedError(Reason.DATASET_UNREADABLE, cause, _SHOW_FILES)


def _cases_in(dataset: Any) -> list[Any]:
    """Return the entries of a MONAI dataset without loading them; `[None]` if they cannot be listed."""
    if isinstance(dataset, list | tuple):
        return list(dataset)
    return _cases_in(dataset.data) if isinstance(dataset, Dataset) else [None]


def _without_repeats(cases: list[Any], proposed: list[Split], splits: list[Split]) -> list[Split]:
    """Return each case's split from `splits`, but UNUSED for a validation case that the bundle also trains on.

    `proposed` has the split in which the bundle itself lists each case.
    """
    training = set(map(repr, by_split(cases, proposed).training))
    triples = zip(cases, proposed, splits, strict=True)
    return [
        Split.UNUSED if own == Split.VALIDATION and repr(case) in training else split for case, own, split in triples
    ]


def _list_key(config: ConfigParser, engine: str) -> str:
    """Return the configuration key of the list of cases that an engine loads, or "" if there is none."""
    key = next((f"{engine}::{name}" for name in config[engine] if name.endswith("data_loader")), "")
    while key:
        target, component = _referred(config, key)
        if not (isinstance(component, dict) and "_target_" in component):
            return key if key.endswith("::data") else ""
        key = next((f"{target}::{name}" for name in ("dataset", "data") if name in component), "")
    return ""


def _referred(config: ConfigParser, key: str) -> tuple[str, Any]:
    while isinstance(value := config.get(key), str) and value.startswith("@"):
        key = value[1:].replace("#", "::")
    return key, value
