"""The entry point of automatic configuration: fill in the settings that a job leaves out.

It has three stages. The task, the scans, the effort and the noise select a recipe. The recipe and the sites' sizes give
each value. The user's fields replace single values, and only what depends on such a value adapts. So a rule reads a
field's value, and never asks whether the user has set it.

To add a rule, call `draft.choose(field, value, reason)` in the module for its topic. `fedward plan` prints the reason.
If a field costs the job a part of its recipe, call `draft.note_loss` too.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import ValidationError

from fedward_autoconfig.estimate.choices import choose_from_estimate
from fedward_autoconfig.estimate.costs import Machine
from fedward_autoconfig.inputs.combined_statistics import combine_statistics
from fedward_autoconfig.inputs.silent_sites import SilentSites, explain_assumptions, stand_ins
from fedward_autoconfig.segmentation.step_memory import DEFAULT_MEMORY_GIB
from fedward_autoconfig.small_sites import SiteSize
from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES, Capabilities
from fedward_autoconfig.spec.draft import Choice, ConfigurationError, Draft, Effort
from fedward_autoconfig.tasks import rules_of
from fedward_autoconfig.training.momentum import complete_algorithm
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.plan import Data, Evaluation, Frozen, Network, Privacy, Training
from fedward_protocol.tasks import TaskName, task_of_job


@dataclass(frozen=True, slots=True)
class Configuration:
    """The result of automatic configuration: the job's completed spec as camelCase JSON, and the choices made."""

    spec: dict[str, Any]
    choices: tuple[Choice, ...]


def configure(
    statistics: Mapping[str, Statistics],
    given: Mapping[str, Any],
    *,
    effort: Effort,
    task: TaskName | None = None,
    memory_gib: float = DEFAULT_MEMORY_GIB,
    capabilities: Capabilities = ALL_CAPABILITIES,
    allows_profiles: bool = True,
    starts_from_resnet: bool = False,
    kept: Collection[str] = (),
    site_sizes: Collection[SiteSize] = (),
    shares_machine: bool = False,
    machines: Mapping[str, Machine] | None = None,
    earlier_scaling: Mapping[str, Any] | None = None,
    silent_sites: SilentSites | None = None,
) -> Configuration:
    """Complete a job of a built-in task.

    Args:
        statistics: The statistics of each site's dataset, by the site's name. Their order does not matter.
        given: The job's spec as camelCase JSON, with only what the user set. All of it is kept but `model.auto`,
            and a `rounds.count` in which a linear head would not converge.
        effort: "quick" for minutes on a CPU, "full" for a long training on GPUs.
        task: The job's built-in task; None stands for segmentation, as in a plan.
        memory_gib: Memory for a training step at each site.
        capabilities: What the job can count on; the rules choose no setting that needs more.
        allows_profiles: Whether the policies of all sites allow scan profiles.
        starts_from_resnet: Whether the weights of `model.initial` are known to be those of a ResNetUNet.
        kept: Fields to which no rule may add anything, also if they are empty, as `inherit` returns them.
        site_sizes: The size and the `minCases` of each training site.
        shares_machine: Whether all sites run on one machine, so that a round takes as long as all of them together.
        machines: The machine of each site that reports one, for which the rounds' deadline must allow.
        earlier_scaling: The normalisation of each channel of `model.initial`, as `inherit` returns it.
        silent_sites: The training sites that keep their statistics, each with its number of cases if it shares that.

    Raises:
        ConfigurationError: the sites cannot be combined, or a given field does not fit their data.
    """
    if effort not in ("quick", "full"):
        raise ConfigurationError(f"model.auto.effort is {effort!r}; set it to quick or full")
    if not 0 < memory_gib < math.inf:
        raise ConfigurationError("model.auto.memory must be more than 0, such as 8Gi")
    draft = Draft(
        given,
        effort,
        capabilities=capabilities,
        allows_profiles=allows_profiles,
        starts_from_resnet=starts_from_resnet,
        kept=kept,
        site_sizes=site_sizes,
        earlier_scaling=earlier_scaling,
    )
    _check(draft)
    built_in = task_of_job(task, has_targets=False)
    assumed = stand_ins(draft, built_in, statistics, silent_sites or {})
    (draft.get("model") or {}).pop("auto", None)
    draft.site_sizes += tuple(SiteSize(each.statistics.patients, USUAL_MIN_CASES) for each in assumed.values())
    machines = {assumed[site].name if site in assumed else site: each for site, each in (machines or {}).items()}

    sites = {**statistics, **{each.name: each.statistics for each in assumed.values()}}
    pool = combine_statistics({name: draft.usable(site) for name, site in sites.items()})
    rules_of(built_in).configure(draft, pool, memory_gib)
    choose_from_estimate(draft, pool, built_in.name, shares_machine=shares_machine, machines=machines)
    complete_algorithm(draft)
    if not statistics:
        explain_assumptions(draft)
    return Configuration(draft.spec, tuple(draft.choices))


def _check(draft: Draft) -> None:
    """Raise ConfigurationError if the user's spec has a script, a bundle, or an invalid value that the rules need."""
    for source in ("model.script", "model.bundle"):
        if draft.get(source) is not None:
            raise ConfigurationError(f"model.auto configures only the built-in task; remove it, or remove {source}")
    sections: dict[str, type[Frozen]] = {
        "model.network": Network,
        "data": Data,
        "training": Training,
        "evaluation": Evaluation,
        "privacy": Privacy,
    }
    for field, section in sections.items():
        if draft.get(field) is None:
            continue
        try:
            section.model_validate(draft.get(field))
        except ValidationError as error:
            first = error.errors()[0]
            path = ".".join([field, *map(str, first["loc"])])
            raise ConfigurationError(f"{path}: {first['msg']}") from error
