"""Read every case, and find damaged cases, duplicates, and masks whose values differ from the declared labels."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

from numpy.typing import NDArray

from fedward.preparation import Preparation
from fedward_autoconfig.footprint import checking_bytes
from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked, Strays, T
from fedward_imaging.datasets.checking.label_maps import read_label_map
from fedward_imaging.datasets.checking.meaning import digest_of_meaning, spacing_of
from fedward_imaging.datasets.checking.near_duplicates.signatures import signature_of
from fedward_imaging.datasets.checking.scans import Scan, read_case, read_images, size_of, with_images
from fedward_imaging.datasets.checking.signs import find_signs
from fedward_imaging.datasets.refusals import UnnamedLabelError
from fedward_imaging.datasets.regions import RELEASES
from fedward_imaging.memory import Budget, memory_budget
from fedward_imaging.progress import phase
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.reasons import Reason, RefusedError

_NAME_VALUES = (
    'name every value in dataset.json, as in {"labels": {"liver": 1, "tumour": 2}}, or remove it from the masks'
)


def check(
    table: CaseTable, channels: Sequence[str], keep: Callable[[Case, Scan], T], threads: int = 1
) -> list[Checked[T]]:
    """Read every case in full, so that a damaged file shows now and not in round 30.

    Args:
        table: the cases.
        channels: the channels that each case must have.
        keep: a function that is called with each case that passes its own checks. Its result is kept.
        threads: most cases read at a time, as far as the memory budget allows.
    """
    needs = [bytes_to_check(case, channels, threads) for case in table.cases]
    return check_each(table, lambda position: check_case(table, table.cases[position], channels, keep), needs, threads)


def bytes_to_check(case: Case, channels: Sequence[str], threads: int) -> int:
    """Return the memory to reserve while a case is checked. A single thread needs no reservation."""
    return checking_bytes(size_of(case, channels), len(channels)) if threads > 1 else 0


def check_each(
    table: CaseTable,
    check_one: Callable[[int], Checked[T]],
    needs: Sequence[int],
    threads: int,
    order: Sequence[int] | None = None,
    memory: int | None = None,
) -> list[Checked[T]]:
    """Check each case by itself, and then all together.

    Args:
        table: the cases.
        check_one: checks the case at a position, as `check_case` does.
        needs: the bytes of memory that checking each case takes.
        threads: most cases at a time, as far as the memory budget allows.
        order: all positions, in the order in which to begin them. The result keeps the folder's order.
        memory: the bytes that replace the usual memory budget.
    """
    preparation = Preparation(len(table.cases))
    budget = Budget(memory_budget() if memory is None else memory)
    order = order or range(len(table.cases))

    def check_within_budget(position: int) -> Checked[T]:
        with budget.taking(needs[position]):
            checked = check_one(position)
        preparation.advance()
        advance()
        return checked

    with phase("reading the cases", len(table.cases)) as advance, ThreadPoolExecutor(threads) as readers:
        # A table can name very many missing files, and handing such a case to a thread costs more than its check.
        by_position = {position: check_within_budget(position) for position in order if not table.cases[position].files}
        to_read = [position for position in order if position not in by_position]
        by_position.update(zip(to_read, readers.map(check_within_budget, to_read), strict=True))
    found = [by_position[position] for position in range(len(table.cases))]
    if table.origins:
        # A pool has some of a site's cases, which were compared with all the others when it was written.
        return [_with_known_values(each, _known_values(table.home_of(each.case))) for each in found]
    if not table.has_masks:
        return _mark_copies(found)
    known = _known_values(table)
    doubt = _doubt(table, known, _meant_values(found))
    return _mark_copies([_with_known_values(each, known, doubt) for each in found])


def _known_values(table: CaseTable) -> frozenset[int]:
    return frozenset({0}).union(*table.labels.values())


def _with_known_values(checked: Checked[T], known: frozenset[int], doubt: RefusedError | None = None) -> Checked[T]:
    """Mark a case as unusable if its label map has a value that is not `known`, or if there is a `doubt` about all."""
    if checked.problem is not None or checked.values is None or not (doubt or checked.values - known):
        return checked
    cause = f"a mask contains {_listed(checked.values - known)}, for which the dataset has no name"
    problem = doubt or RefusedError(Reason.LABEL_CONVENTION, cause, _NAME_VALUES)
    return Checked(checked.case, checked.values, problem, unnamed=frozenset(map(str, checked.values - known)))


def with_common_dimensions(found: list[Checked[T]]) -> list[Checked[T]]:
    """If the cases mix 2D images and volumes, mark those of the rarer kind as unusable."""
    kinds = [each.is_flat for each in found if each.is_usable]
    is_flat = 2 * sum(kinds) > len(kinds)
    odd = "a volume among 2D images" if is_flat else "a 2D image among volumes"
    problem = RefusedError(Reason.CASE_UNREADABLE, f"a case is {odd}", "move it to a dataset of its own")
    return [
        each if each.problem or each.is_flat == is_flat else Checked(each.case, each.values, problem) for each in found
    ]


def check_case(table: CaseTable, case: Case, channels: Sequence[str], keep: Callable[[Case, Scan], T]) -> Checked[T]:
    """Read and check one case. The result has the value of `keep(case, scan)`, or the error that makes it unusable."""
    values = None
    strays = Strays()
    try:
        if not table.has_masks:
            values = frozenset[int]()
            scan = read_case(table, case, channels)
            label_digest = digest_of_classes(case)
        else:
            home = table.home_of(case)
            label_map = read_label_map(case, home.labels, home.undrawn)
            values = label_map.present
            strays = label_map.strays
            scan = with_images(label_map, case, channels)
            del label_map
            label_digest = _digest([scan.labels])
        image_digest = _digest(scan.image)
        signature = signature_of(scan.image)
        is_flat = scan.labels.shape[2] == 1
        return Checked(
            case,
            values,
            None,
            keep(case, scan),
            scan.findings,
            image_digest,
            label_digest,
            is_flat=is_flat,
            strays=strays,
            signature=signature,
            mask_digest=_digest([scan.labels]) if case.lesion else "",
            lesion_box=tuple((span.start, span.stop) for span in scan.lesion.box) if scan.lesion else (),
            meaning_digest=digest_of_meaning(scan, channels, table.home_of(case).undrawn if table.has_masks else ()),
            spacing=spacing_of(scan),
            signs=find_signs(case, scan, channels),
        )
    except RefusedError as problem:
        # A new error, because the traceback of this one holds the case's voxels.
        copied = RefusedError(problem.reason, problem.cause, problem.remedy)
        unnamed = problem.unnamed if isinstance(problem, UnnamedLabelError) else frozenset()
        return Checked(case, values, copied, unnamed=unnamed)


def has_same_voxels(table: CaseTable, scan: Scan, checked: Checked[Any]) -> bool:
    """Return whether a case that was read again has the images and the mask with which it was checked."""
    if _digest(scan.image) != checked.image_digest:
        return False
    mask_digest = checked.label_digest if table.has_masks else checked.mask_digest
    return not mask_digest or _digest([scan.labels]) == mask_digest


def image_digest_of(case: Case, channels: Sequence[str]) -> str | None:
    """Return the `image_digest` that checking a case gives, without reading its labels; None if it is unreadable."""
    try:
        return _digest(read_images(case, channels).image)
    except RefusedError:
        return None


def _digest(arrays: Iterable[NDArray[Any]]) -> str:
    digest = hashlib.sha256()
    for array in arrays:
        digest.update(repr(array.shape).encode())
        digest.update(array.ravel(order="F").data)
    return digest.hexdigest()


def digest_of_classes(case: Case) -> str:
    """Return the `label_digest` of a case that has classes instead of masks."""
    classes = sorted((class_name(target), class_name(name)) for target, name in case.classes.items())
    return hashlib.sha256(ascii(classes).encode()).hexdigest()


def _mark_copies(found: list[Checked[T]]) -> list[Checked[T]]:
    """Mark cases with identical images and labels as copies of the one with the shortest name."""
    originals: dict[tuple[str | None, str | None, str], Checked[T]] = {}
    for each in sorted(found, key=lambda each: len(each.case.name)):
        originals.setdefault(each.content, each)
    marked = []
    for each in found:
        original = originals[each.content]
        is_copy = each.problem is None and original is not each
        marked.append(replace(each, kept=None, copy_of=original.case.name) if is_copy else each)
    return marked


def _meant_values(found: Sequence[Checked[T]]) -> list[frozenset[int]]:
    """Return the label values of each label map that could be read.

    A value that was removed as a few stray pixels is added back if most maps have it, because it is then a small label.
    """
    read = [(each.values, each.strays.numbers) for each in found if each.values is not None]
    holders = Counter(number for _, numbers in read for number in numbers)
    recurring = {number for number, count in holders.items() if 2 * count > len(read)}
    return [values | recurring.intersection(numbers) for values, numbers in read]


def _doubt(table: CaseTable, known: frozenset[int], found: Sequence[frozenset[int]]) -> RefusedError | None:
    """Return the error if the label maps as a whole contradict the dataset's `known` label values; otherwise None.

    `found` has the values of each map. An unknown value in a few maps is left to `misreadings`. A wrong
    convention throughout would silently train an empty or wrong class.
    """
    strange = [values - known for values in found if values - known]
    present = frozenset().union(*found)
    detail, advice = "", _NAME_VALUES
    if table.labels == RELEASES.get(table.format):
        advice += ". If they are of another BraTS release, correct data.format"
        enhancing, rival, other = (3, 4, "brats2021") if table.format == "brats2023" else (4, 3, "brats2023")
        if rival in present and enhancing not in present:
            detail = f"there is label {rival} and no label {enhancing}"
            advice = f"if {rival} is the enhancing tumour, set data.format to {other}; else give labels in dataset.json"
    if not detail and 2 * len(strange) > len(found):
        detail = f"{len(strange)} of {len(found)} masks contain {_listed(frozenset().union(*strange))}"
        detail += ", for which the dataset has no name"
    if not detail and found and present <= {0} and not table.description.missing_is_empty:
        detail = f"all {len(found)} label maps are empty"
        advice = (
            'check that they are the right files. If nobody has a finding, set "missingMasks": "empty" in dataset.json'
        )
    return RefusedError(Reason.LABEL_CONVENTION, detail, advice) if detail else None


def _listed(values: Collection[int]) -> str:
    return "label " + ", ".join(map(str, sorted(values)[:5]))
