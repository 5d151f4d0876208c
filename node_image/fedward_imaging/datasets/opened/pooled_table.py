"""Describe the folders of a pool's sites as one, with the channels, labels and targets that they have in common.

Each case is still read with the labels of its own site; see `CaseTable.home_of`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable, Origin, TableUse
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.names import COLOURS
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.channels import may_be_missing
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.datasets.pools import pooled_name
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

POOL_FORMAT = "pool"
"""The format of a pool whose sites have different layouts."""


def common_channels(sites: Mapping[str, CaseTable], *, may_lack: bool) -> tuple[str, ...]:
    """Return the channels to read if a job names none. With `may_lack`, some sites may have fewer.

    Raises:
        RefusedError: MODALITY_MISSING if the sites name their channels differently.
    """
    folders = _largest_first(sites)
    declared = tuple(dict.fromkeys(channel for table in folders for channel in table.channels))
    offered = [{*table.channels, *(name for case in table.cases for name in case.images)} for table in folders]
    shared = tuple(channel for channel in declared if all(channel in own for own in offered))
    if grey := tuple(channel for channel in shared if channel not in COLOURS):
        declared = tuple(channel for channel in declared if channel not in COLOURS)  # colour would only show the site
        shared = grey
    lacks_clearly = (may_be_missing(set(declared) - own, own, declared) for own in offered if not own >= set(declared))
    if may_lack and folders[0].has_masks and all(lacks_clearly):
        return declared
    if not shared:
        found = listed((f"{' + '.join(table.channels)} at {site}" for site, table in sites.items()), separator="; ")
        remedy = "name the channels alike in each dataset.json"
        raise RefusedError(Reason.MODALITY_MISSING, f"the pool's sites share no channel: {found}", remedy)
    return shared


def pooled_folder(
    snapshot: Snapshot, sites: Mapping[str, CaseTable], origins: Mapping[str, Origin], channels: tuple[str, ...]
) -> CaseTable:
    """Return one folder with the cases of `origins`, which gives each by its name in the pool.

    Raises:
        RefusedError: LABEL_CONVENTION if some sites have masks, and others classes.
    """
    folders = _largest_first(sites)
    if len({table.has_masks for table in folders}) > 1:
        cause = "some of the pool's sites have masks, and others have classes"
        raise RefusedError(Reason.LABEL_CONVENTION, cause, "name a target, or pool only sites of one kind")
    largest = folders[0]
    names = _common_labels(folders)
    cases = [
        replace(origin.case, name=name, patient=origin.patient, split=origin.split)
        for name, origin in sorted(origins.items())
    ]
    return CaseTable(
        # The largest site decides which targets the pool offers.
        snapshot=snapshot.assuming({"targets": list(largest.description.targets)}),
        format=_format(folders),
        cases=_with_classes_spelt_alike(cases) if largest.targets else tuple(cases),
        channels=channels,
        labels={name: largest.labels[own] for own, name in names.items()},
        undrawn=tuple(name for name in names.values() if all(_has(each.undrawn, name) for each in folders)),
        label_values={names[own]: value for own, value in largest.label_values.items() if own in names},
        overlapping=any(table.overlapping for table in folders),
        notices=_unshared_labels(folders, list(names.values())),
        named_by=_holders(sites, list(names.values())),
        declares_order=largest.declares_order,
        targets=tuple(dict.fromkeys(target for table in folders for target in table.targets)),
        tables=TableUse(
            is_chosen=all(table.tables.is_chosen for table in folders),
            listed_in={target: column for table in folders for target, column in table.tables.listed_in.items()},
        ),
        sources={"cases": f"the folders of {listed(sites)}"},
        may_lack_channels=largest.may_lack_channels,
        origins=origins,
        ignores_labels=largest.ignores_labels,
    )


def _largest_first(sites: Mapping[str, CaseTable]) -> list[CaseTable]:
    """Sort as automatic configuration does, which takes names and values from the largest site."""
    return [sites[name] for name in sorted(sites, key=lambda name: (-len(sites[name].cases), name))]


def _format(folders: Sequence[CaseTable]) -> str:
    formats = list(dict.fromkeys(table.format for table in folders))
    # One site with BraTS data makes a job learn BraTS's regions.
    brats = [name for name in formats if name.startswith("brats")]
    return (brats or formats)[0] if brats or len(formats) == 1 else POOL_FORMAT


def _with_classes_spelt_alike(cases: Sequence[Case]) -> tuple[Case, ...]:
    spellings: dict[tuple[str, str], str] = {}

    def classes_of(case: Case) -> dict[str, str]:
        return {target: spellings.setdefault((target, class_name(own)), own) for target, own in case.classes.items()}

    return tuple(replace(case, classes=classes_of(case)) for case in cases)


def _has(names: Sequence[str], label: str) -> bool:
    return label in names or label_name(label) in map(label_name, names)


def _common_labels(folders: Sequence[CaseTable]) -> dict[str, str]:
    """Return the pool's name for each label of the first folder that all others have too, in any spelling."""
    spellings: list[dict[str, set[str]]] = []
    for table in folders:
        spellings.append(defaultdict(set))
        for name in table.labels:
            spellings[-1][label_name(name)].add(name)
    names = {}
    for name in folders[0].labels:
        synonyms = [each[label_name(name)] for each in spellings]
        if all(synonyms):
            # Synonyms such as necrosis and non-enhancing tumour stay apart only if every site tells them apart.
            is_clear = all(len(each) == 1 for each in synonyms) or all(name in each for each in synonyms)
            names[name] = name if is_clear else label_name(name)
    return names


def _unshared_labels(folders: Sequence[CaseTable], common: Sequence[str]) -> tuple[SiteFinding, ...]:
    declared = (name for table in folders for name in table.label_values if name not in table.named_by)
    unshared = sorted({name for name in declared if not _has(common, name)})
    if not unshared:
        return ()
    message = f"labels that only some of the pool's sites have cannot be learnt: {listed(unshared)}"
    remedy = 'Name the labels alike in each dataset.json. A site that has not drawn one lists it under "undrawn".'
    return (SiteFinding.of(Code.LABELS_DIFFER, len(unshared), message, remedy),)


def _holders(sites: Mapping[str, CaseTable], labels: Sequence[str]) -> dict[str, frozenset[str]]:
    """Return `CaseTable.named_by` for the labels that no site declares."""
    return {
        label: frozenset(pooled_name(site, case) for site, table in sites.items() for case in table.named_by[label])
        for label in labels
        if all(label in table.named_by for table in sites.values())
    }
