"""Choose the channels and the labels or classes of a job without `model.auto`, such as a training program's."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fedward_autoconfig.inputs.channels import choose_modalities
from fedward_autoconfig.inputs.combined_statistics import combine_statistics
from fedward_autoconfig.inputs.silent_sites import SilentSites, check_program_names
from fedward_autoconfig.job import Configuration
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.tasks import rules_of
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.tasks import task_of_job

_FIELDS = ("modalities", "regions", "targets")


def configure_program(
    statistics: Mapping[str, Statistics], given: Mapping[str, Any], silent: SilentSites | None = None
) -> Configuration:
    """Fill in the channels and the regions or classes of a job without `model.auto`.

    They are chosen from the sites' statistics as for an automatic job. The rest of the spec `given` stays as it is.
    The `silent` sites train too, but share no statistics.

    Raises:
        ConfigurationError: the sites cannot be combined, or a given field does not fit their data.
    """
    draft = Draft(given, "quick")
    check_program_names(draft, statistics, silent or {})
    if silent and not statistics:
        return Configuration(dict(given), ())
    pool = combine_statistics({name: draft.usable(site) for name, site in statistics.items()})
    choose_modalities(draft, pool, may_lack=bool(draft.get("training.channelDropout")))
    if draft.get("data.format") != UNLABELLED:
        rules_of(task_of_job(None, has_targets=bool(draft.get("data.targets")))).choose_labels(draft, pool)
    data = given["data"] | {name: value for name, value in draft.spec["data"].items() if name in _FIELDS}
    chosen = tuple(each for each in draft.choices if each.field.removeprefix("data.").startswith(_FIELDS))
    return Configuration({**given, "data": data}, chosen)
