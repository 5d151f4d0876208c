"""The program of a local evaluation that scores another tool's masks, and so has no network."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial

import numpy as np

import fedward
from fedward.forkserver import exit_if_forked
from fedward_imaging.datasets import Case, Selection
from fedward_imaging.datasets.checking import Scan, read_case, size_of
from fedward_imaging.datasets.job_cases import Listed, cases_of_job, reported_counts
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_imaging.datasets.regions import region_codes, used_labels
from fedward_imaging.datasets.views import traits_of
from fedward_imaging.training.device import prepare_device
from fedward_imaging.training.lean_import import without_optional_packages
from fedward_node.trainer.programs.patient_counts import CountedCase
from fedward_node.trainer.programs.subgroups import CaseGroups
from fedward_protocol.datasets.pools import case_key
from fedward_protocol.datasets.scored_masks import ScoredMasks
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

with without_optional_packages():
    from fedward_imaging.segmentation.cases import INSIDE, has_dice_only, label_parts, traits_of_units
    from fedward_imaging.segmentation.given_masks import MaskFolder, Overlaps
    from fedward_imaging.segmentation.inference import Segmentation
    from fedward_imaging.segmentation.preparation import Origin, prepare
    from fedward_imaging.segmentation.scores import is_in_pixels
    from fedward_imaging.segmentation.scoring_threads import overlapped
    from fedward_imaging.segmentation.validation import (
        Measured,
        collect_scores,
        for_test,
        measure_case,
        within_max_metrics,
    )


def main() -> None:
    """Score the masks of the cases that `fedward evaluate` has listed, as a test of a model would."""
    job = fedward.job()
    plan = for_test(Plan.model_validate(job.plan))
    placeholder = {"unused": np.zeros(1, np.float32)}
    if not job.folders:  # this saves the job's first model, and ends the program
        fedward.connect(placeholder)

    _, threads = prepare_device()
    scored = ScoredMasks.read(job.state)
    dataset = open_dataset(job.folders[0], Selection.for_job(plan, is_external=True))
    found = cases_of_job(dataset.check(case_reader(dataset.channels, threads)))
    cases = [each for each in found.listed if case_key(each.case.name) in scored.cases]
    groups = CaseGroups(job, plan)
    masks = MaskFolder(scored.folder)
    measure = partial(_measure, masks, job.site, dataset.channels, plan)
    work = ((partial(measure, each), size_of(each.case, dataset.channels).voxels) for each in cases)
    results = []
    overlaps: Overlaps = Counter()
    for measured, origin, of_case in overlapped(work, threads):
        results.append((measured, origin))
        overlaps += of_case
    masks.check_values(overlaps)

    skipped, set_aside = reported_counts([found], job.min_cases)
    federation = fedward.connect(placeholder, training_cases=0, validation_cases=0, skipped_cases=skipped)
    federation.test_cases = len(cases)
    federation.set_aside_cases = set_aside
    units = traits_of_units((is_in_pixels(origin.spacing) for _, origin in results), plan)
    federation.traits = traits_of(cases, plan.data) + units
    groups.report_counts(map(_counted_case, cases, (measured for measured, _ in results)), federation)

    names = [(each.case.name, each.patient) for each in cases]
    for task in federation:
        task.load(placeholder)
        scores = collect_scores((measured for measured, _ in results), names, plan, task, is_test=True)
        task.submit_test(within_max_metrics(groups.add_to(scores), plan))


def _counted_case(listed: Listed[Case], measured: Measured) -> CountedCase:
    regions = [region for region, is_drawn in measured.drawn.items() if is_drawn]
    return CountedCase(listed.case.name, listed.patient, listed.split, [int(bool(regions))], regions)


def _measure(
    masks: MaskFolder, site: str, channels: Sequence[str], plan: Plan, listed: Listed[Case]
) -> tuple[Measured, Origin, Overlaps]:
    files = masks.files_of(site, listed.case, used_labels(listed.table.labels, plan.data))
    if not files:
        raise RefusedError(Reason.LABEL_MISSING, f"a mask has been removed from {masks.root}")
    scan = read_case(listed.table, listed.case, channels)
    given = masks.read(files, listed.case, scan, listed.table.labels, channels)
    truth, parts = label_parts(scan, listed.table, plan)
    origin = prepare(scan.image, scan.affine, plan).origin
    dice_only = has_dice_only(scan, listed.table)
    found = _regions_in(given, plan)
    measured = measure_case(found, truth, parts, origin, plan, dice_only=dice_only, is_test=True)
    return measured, origin, masks.overlaps(files, given, scan)


def _regions_in(given: Scan, plan: Plan) -> Segmentation:
    """Return the job's regions in a label map, as a network would have predicted them."""
    codes, parts = region_codes(given.legend, plan.data)
    inside = parts == INSIDE
    is_exclusive = bool(inside.sum(axis=1).max() <= 1)
    if is_exclusive:
        numbers = inside @ np.arange(1, inside.shape[1] + 1)
        by_part = numbers.astype(np.min_scalar_type(inside.shape[1]))[None]
    else:
        by_part = np.packbits(inside, axis=1, bitorder="little").T
    return Segmentation(by_part[:, codes][:, given.labels], is_exclusive)


if __name__ == "__main__":
    main()
    exit_if_forked()
