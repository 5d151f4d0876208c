"""Tell a held-out test set from another hospital. A job treats both as external sites, but a report must not."""

from __future__ import annotations

from collections.abc import Set
from pathlib import Path

from fedward_cli.data.copies import is_random_part, sources_of
from fedward_cli.errors import InputError
from fedward_cli.folders.model_history import sites_of_run, with_pooled_folders
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of
from fedward_cli.local.overlap import Overlap, initial_history, left_out_as_seen
from fedward_cli.records import Result
from fedward_protocol.plan import Plan

_SHARE_OF_KNOWN_CASES = 0.25
"""Another hospital may share a few referred patients with a training site, but not this many."""


def with_held_out_sets(result: Result, folder: Folder, plan: Plan, earlier: Overlap) -> Result:
    """Return a result in which the external sites that are only held-out test sets are marked.

    `earlier` is the overlap with the runs behind `model.initial`.
    """
    if not plan.evaluation.external_sites:
        return result
    data = {site.name: site.data for site in sites_of_run(folder, plan)}
    training = initial_history(folder).folders()
    for name in plan.training_sites:
        training |= with_pooled_folders(data[name])
    sites = []
    for site in result.sites:
        own = data[site.name]
        is_marked = site.is_external and (
            own in training or is_held_out_set(own, training) or _repeats_training_site(folder, site.name, earlier)
        )
        sites.append(site.model_copy(update={"is_held_out_set": is_marked}))
    return result.model_copy(update={"sites": tuple(sites)})


def _repeats_training_site(folder: Folder, site: str, earlier: Overlap) -> bool:
    """Return whether so many of a site's cases are those of a training site that the others come from there too."""
    known = earlier.known.get(site, set()) | left_out_as_seen(folder, site)
    return len(known) > 1 and len(known) >= _SHARE_OF_KNOWN_CASES * len(cohort_of(folder, site).members)


def is_held_out_set(data: Path, training: Set[Path]) -> bool:
    """Return whether a folder was held out from the same collection as the `training` folders of a model."""
    try:
        return any(_is_held_out(folder, training) for folder in with_pooled_folders(data))
    except InputError:  # a damaged mark still shows that `data split` has divided the data
        return True


def _is_held_out(data: Path, training: Set[Path]) -> bool:
    from fedward_imaging.datasets.views import is_test_part

    if not (is_test_part(data) or is_random_part(data)):
        return False
    if not training:
        # The origin of the model is unknown, so nothing shows that this is another hospital.
        return True
    if is_test_part(data) and any(data.parent == folder.parent for folder in training):
        return True
    return not sources_of([data]).isdisjoint({*training, *sources_of(training)})
