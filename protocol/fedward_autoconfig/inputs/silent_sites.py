"""Plan for silent sites: training sites whose policy keeps their statistics at the hospital.

The rules need statistics of every site, so each silent one gets a stand-in. That is the largest site that shares its
own, at the silent site's size. If no site shares any, the job's fields describe the scans.

A silent site compares the finished plan with what its dataset declares, and stops with a reason code if they differ.
It cannot report a rare class that the plan lacks, because a single patient's diagnosis would decide the code. So the
job must list the classes, and the site stops only if at least `minCases` patients have another one.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from statistics import median_low

from fedward_autoconfig.inputs.channels import RGB
from fedward_autoconfig.spec.capabilities import Capability
from fedward_autoconfig.spec.draft import ConfigurationError, Draft, show_names
from fedward_protocol.datasets.channels import channel_name, is_ct
from fedward_protocol.datasets.statistics import ChannelStatistics, LabelStatistics, Statistics
from fedward_protocol.findings import doubt
from fedward_protocol.plan import Data, Normalization
from fedward_protocol.tasks import BuiltInTask

PATIENTS = "model.auto.patients"
STATE_SIZE = f"state the site's rough number of patients in {PATIENTS}"
"""How a job shows that it expects its dataset at a site that does not even share the name."""

SilentSites = Mapping[str, int | None]
"""The silent sites, each with its number of cases if it shares that."""


class FieldsNeededError(ConfigurationError):
    """A job has to state what its silent sites do not share. The message names each field."""


@dataclass(frozen=True, slots=True)
class StandIn:
    """The statistics that the rules assume for a silent site, and what their reasons and errors call them."""

    name: str
    statistics: Statistics


def stand_ins(
    draft: Draft, task: BuiltInTask, shared: Mapping[str, Statistics], silent: SilentSites
) -> dict[str, StandIn]:
    """Return a stand-in for each silent site, given the `shared` statistics of the other training sites.

    Raises:
        FieldsNeededError: the job lacks fields.
        ConfigurationError: its description of the scans is contradictory.
    """
    if not silent:
        return {}
    checks_labels = bool(shared) and draft.can_use(Capability.LABEL_CHECK_OF_SILENT_SITES)
    needed = list(_needed_names(draft, shared, needs_regions=task.has_regions and not checks_labels))
    if not shared:
        needed += _needed_without_statistics(draft, task, silent)
    _ask_for(needed, silent)
    largest = min(shared, key=lambda name: (-shared[name].cases, name), default=None)
    example = shared[largest] if largest else _described_scans(draft)
    cases_per_patient = max(1, example.cases / max(1, example.patients))
    stated = draft.get(PATIENTS) or {}

    found = {}
    guessed = {}
    for site, cases in sorted(silent.items()):
        if site in stated:
            patients = stated[site]
        elif cases:
            patients = max(1, round(cases / cases_per_patient))
        else:
            patients = guessed[site] = median_low(each.patients for each in shared.values())
        statistics = _resized(example, cases or round(patients * cases_per_patient), patients)
        found[site] = StandIn(f"{largest} (in place of {site})" if largest else site, statistics)
    if guessed:
        _record_guess(draft, guessed)
    if task.has_regions and not draft.get("data.regions"):
        reason = "the regions were chosen without these sites' labels, so they stop if they declare others"
        draft.choose("data.checkLabelsAt", sorted(silent), reason)
    # No noise would cover a refusal that the patients' classes decide.
    if task.has_targets and draft.can_use(Capability.LABEL_CHECK_OF_SILENT_SITES) and not draft.has_noise:
        reason = "these sites do not share their classes, so they stop if many patients have an unlisted one"
        draft.choose("data.checkLabelsAt", sorted(silent), reason)
    return found


def check_program_names(draft: Draft, shared: Mapping[str, Statistics], silent: SilentSites) -> None:
    """Raise FieldsNeededError if a program's channels, labels or classes cannot be chosen without the silent sites."""
    if silent:
        needs_regions = Data.model_validate(draft.get("data")).learns_from_masks
        _ask_for(list(_needed_names(draft, shared, needs_regions=needs_regions)), silent)


def explain_assumptions(draft: Draft) -> None:
    """Correct the reasons that cite the sites' data, in a finished job for which no site has shared statistics."""
    reasons = {
        "data.labelValues": "an arbitrary value, because no site shares the values of its label maps",
        "training.normalization": "the usual one for such channels, because no site shares its intensities",
    }
    draft.choices = [replace(each, reason=reasons.get(each.field, each.reason)) for each in draft.choices]


def _ask_for(fields: list[str], silent: SilentSites) -> None:
    if fields:
        lines = "".join(f"\n- {field}" for field in fields)
        raise FieldsNeededError(
            f"no statistics come from {show_names(sorted(silent))}. Ask for share: statistics in the policy there, "
            f"or add these fields to the job:{lines}"
        )


def _needed_names(draft: Draft, shared: Mapping[str, Statistics], *, needs_regions: bool) -> Iterator[str]:
    for target in draft.get("data.targets") or ():
        if target.get("classes") is None:
            yield _ask_for_classes(target["name"], shared)
    if needs_regions and not draft.get("data.regions"):
        yield "data.regions: the labels to segment, such as {liver: [liver]}"
    if not (shared or draft.get("data.modalities")):
        yield "data.modalities: the channels, such as [ct], [image] for grey 2D images, or [red, green, blue]"


def _needed_without_statistics(draft: Draft, task: BuiltInTask, silent: SilentSites) -> Iterator[str]:
    # In a predicted label map, an outer region would otherwise cover those within it.
    if task.has_regions and len(draft.get("data.regions") or ()) != 1 and not draft.get("data.labelValues"):
        yield "data.labelValues: with several regions, their values, outer ones first, such as [{region: a, value: 1}]"
    targets = draft.get("data.targets") or ()
    has_many_classes = any(len(target.get("classes") or ()) != 2 for target in targets)
    if has_many_classes and draft.get("data.decisionWeights") is None and not (draft.has_noise or draft.only_evaluates):
        yield "data.decisionWeights: with over two classes, a higher weight for each rare one, or {} for equal ones"
    size = draft.get("model.auto.scanSize")
    if not size:
        yield "model.auto.scanSize: the voxels of a typical scan, such as [512, 512, 120], or [600, 450] in 2D"
    if not draft.get("model.auto.scanSpacing") and len(size or ()) != 2:
        yield "model.auto.scanSpacing: for volumes, the size of a voxel in millimetres, such as [0.8, 0.8, 2.5]"
    # Privacy noise is planned by patients, and no site shows how many cases one has.
    unknown = [site for site, cases in sorted(silent.items()) if draft.is_private or not cases]
    if lacking := [site for site in unknown if site not in (draft.get(PATIENTS) or {})]:
        yield f"{PATIENTS}: roughly the number of patients at {show_names(lacking)}, such as {{{lacking[0]}: 200}}"


def _ask_for_classes(target: str, shared: Mapping[str, Statistics]) -> str:
    counted = filter(None, (site.target(target) for site in shared.values()))
    named = sorted({each.name for found in counted for each in found.classes})
    text = f"data.targets[].classes: all classes of {target} to learn, from every site"
    return f"{text}; the other sites name {json.dumps(named, ensure_ascii=False)}" if named else text


def _described_scans(draft: Draft) -> Statistics:
    """Return the statistics of a single scan as the job's fields describe it."""
    size = draft.get("model.auto.scanSize")
    spacing = tuple(draft.get("model.auto.scanSpacing") or (1, 1))
    if len(spacing) != len(size):
        raise ConfigurationError("give scanSize and scanSpacing both two numbers for 2D images, or three for volumes")
    names = {name for labels in (draft.get("data.regions") or {}).values() for name in labels}
    return Statistics(
        format="auto",
        cases=1,
        patients=1,
        spacing=spacing,
        fine_spacing=spacing,
        coarse_spacing=spacing,
        extent=tuple(voxels * step for voxels, step in zip(size, spacing, strict=True)),
        nonzero_fraction=1,
        channels=tuple(map(_usual_channel, draft.get("data.modalities"))),
        labels=tuple(LabelStatistics(name=name, value=value) for value, name in enumerate(sorted(names), 1)),
        # Outputs that may overlap also fit labels that do not.
        overlapping=len(names) > 1,
    )


def _usual_channel(name: str) -> ChannelStatistics:
    if channel_name(name) in RGB:
        return ChannelStatistics(name=name, hounsfield=False, mean=128, std=64, lower=0, upper=255)
    window = Normalization(method="window").model_dump(exclude={"method"})
    return ChannelStatistics(name=name, hounsfield=is_ct(name), **window)


def _resized(example: Statistics, cases: int, patients: int) -> Statistics:
    """Return a site's statistics at another size. They have no classes, whose shares differ too much between sites."""
    labels = []
    for label in example.labels:
        count = label.cases and max(1, round(label.cases * cases / example.cases))
        labels.append(label.model_copy(update={"cases": count}))
    return example.model_copy(update={"cases": cases, "patients": patients, "labels": tuple(labels), "targets": ()})


def _record_guess(draft: Draft, guessed: Mapping[str, int]) -> None:
    draft.record(PATIENTS, guessed, "assumed to be the median of the sites that share their statistics")
    if draft.is_private:
        statement = (
            f"the settings for training with noise assume {max(guessed.values()):,} patients at "
            f"{show_names(guessed)}, whose size is not shared"
        )
        draft.warn(PATIENTS, doubt(statement, f"if that is far off, state a rough number in {PATIENTS}"))
