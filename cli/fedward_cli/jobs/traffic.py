"""Estimate the bytes that a job sends between the hub and its sites."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from rich.filesize import decimal

from fedward_protocol.classifier import SOLVER_MEMORY, changed_rows
from fedward_protocol.encodings.packed import BLOCK, precision_of, record_nbytes
from fedward_protocol.encodings.patches import MOST_CHANGED
from fedward_protocol.encodings.updates import frozen_tensors, unshared_tensors
from fedward_protocol.findings import Code, Finding
from fedward_protocol.narrow_words import has_narrow_words
from fedward_protocol.normalisation import is_statistic
from fedward_protocol.plan import Encoding, Exclude, Filter, GaussianNoise, Percentile, Plan, SparseVector
from fedward_protocol.plan.transport import is_rounded
from fedward_protocol.secure_aggregation import Compaction, UpdateVector, can_be_narrow, can_be_unchanged
from fedward_protocol.tensors import Layout, blocks
from fedward_protocol.tied_tensors import shared_aliases, unsent_aliases

Shares = dict[str, float]
"""The fraction of non-zero values in each tensor, by tensor name. Tensors that are all zero are left out."""


@dataclass(frozen=True, slots=True)
class FirstModel:
    """The tensors of a job's initial model.

    `frozen` names the tensors without gradients, `tied` names the aliases of other tensors, and `left_out` names the
    tensors that were not taken from `model.initial`.
    """

    layout: Layout
    frozen: frozenset[str] = frozenset()
    tied: frozenset[str] = frozenset()
    left_out: tuple[str, ...] = ()

    @classmethod
    def read(cls, model: Path, roles: Path) -> FirstModel:
        """Read the initial model's layout, and the JSON file of tensor roles that the training program wrote."""
        names = json.loads(roles.read_text()) if roles.exists() else {}
        frozen, tied = (frozenset(names.get(role, ())) for role in ("frozen", "tied"))
        return cls(Layout.read(model), frozen, tied, tuple(names.get("leftOut", ())))

    def trained_parameters(self, plan: Plan) -> int:
        """Return the number of values that training changes by their gradients."""
        fixed = self.frozen | self.tied
        specs = (spec for spec in self.layout.specs if spec.name not in fixed and not is_statistic(spec.name))
        return sum(spec.size for spec in specs if plan.model.may_change(spec.name))


def traffic(plan: Plan, model: FirstModel, required: Mapping[str, Sequence[Filter]]) -> dict[str, str]:
    """Estimate a job's uploads and downloads, as the section `traffic` of `fedward plan`.

    `required` holds the privacy filters that each site's policy adds to those of the job.
    """
    layout = model.layout
    chains = _chains(plan, required)
    updates = [_update(plan, model, filters) for filters in chains]
    noisy = [any(isinstance(each, GaussianNoise | SparseVector) for each in filters) for filters in chains]
    has_noisy_copies = any(noisy)
    if plan.aggregation.is_secure:
        first, later = _masked_nbytes(plan, layout, updates, has_noise=has_noisy_copies)
        first_uploads = [first] * len(chains)
        uploads = [later] * len(chains)
        if unsent_aliases(layout, plan.model):
            has_noisy_copies = False  # the hub gives each alias the values of its tensor
    else:
        encoding = plan.transport.encoding
        uploads = [_nbytes(model, each, encoding, has_noise=noise) for each, noise in zip(updates, noisy, strict=True)]
        first_uploads = uploads
    download = _download(plan, model, updates, has_noise=has_noisy_copies)
    total = len(plan.sites) * layout.nbytes + plan.rounds.count * sum(upload + download for upload in uploads)
    if plan.rounds.count:
        total += sum(first_uploads) - sum(uploads)
    section = {
        "firstModel": decimal(layout.nbytes),
        "uploadPerSiteAndRound": decimal(max(uploads, default=0)),
        "downloadPerSiteAndRound": decimal(download),
        "wholeJob": decimal(total),
    }
    if warning := noise_warning(plan, model, required):
        section["warning"] = str(warning)
    return section


def noise_warning(plan: Plan, model: FirstModel, required: Mapping[str, Sequence[Filter]]) -> Finding | None:
    """Return a warning if the noise of any site's filters reaches tensors that the program has frozen."""
    changed = {name for filters in _chains(plan, required) for name in _update(plan, model, filters)}
    noisy = model.frozen & changed
    if not noisy or not plan.rounds.count:
        return None
    return Finding(
        code=Code.FROZEN_TENSORS_CHANGED,
        message=f"noise changes frozen tensors such as {min(noisy)}",
        remedy="name the others in model.trainable",
    )


def _masked_nbytes(plan: Plan, layout: Layout, updates: Sequence[Shares], *, has_noise: bool) -> tuple[int, int]:
    """Return the bytes of a masked upload in the first round, and in a later one."""
    # Noise unties a program's tensors, because each copy gets its own.
    tied = frozenset(() if has_noise else shared_aliases(layout, plan.model))
    changed = {name for update in updates for name in update}
    unchanged = frozenset(name for name in layout.offsets.keys() - changed if can_be_unchanged(plan, name))
    narrow = {spec.name: 0 for spec in layout.specs if has_narrow_words(plan) and can_be_narrow(spec)}
    ranges = [0] * len(layout.specs)  # they do not change the size
    first = UpdateVector(plan, layout, 1, ranges, Compaction(tied))
    later = UpdateVector(plan, layout, 2, ranges, Compaction(tied, unchanged, narrow))
    return first.nbytes, later.nbytes


def _chains(plan: Plan, required: Mapping[str, Sequence[Filter]]) -> list[tuple[Filter, ...]]:
    return [(*plan.privacy.filters, *required.get(site, ())) for site in plan.training_sites]


def _update(plan: Plan, model: FirstModel, filters: Sequence[Filter]) -> Shares:
    """Estimate for each tensor the fraction of non-zero values in an update after the privacy filters."""
    sizes = {spec.name: spec.size for spec in model.layout.specs}
    filtered = sizes.keys() - frozen_tensors(model.layout, plan.model)
    unshared = unshared_tensors(model.layout, plan.model)
    shares = dict.fromkeys(filtered - unshared - model.frozen, 1.0)
    shares |= dict.fromkeys(changed_rows(plan, round_number=2).keys() & shares.keys(), 1 / SOLVER_MEMORY)
    for rule in filters:
        match rule:
            case GaussianNoise():
                shares = dict.fromkeys(filtered, 1.0)
            case SparseVector():
                shares = dict.fromkeys(filtered, rule.keep)
            case Exclude():
                excluded = {name for name in shares for pattern in rule.tensors if fnmatchcase(name, pattern)}
                shares = {name: shares[name] for name in shares.keys() - excluded}
            case Percentile():
                allowed = rule.keep * sum(sizes[name] for name in filtered)
                present = sum(share * sizes[name] for name, share in shares.items())
                if present > allowed:
                    shares = {name: share * allowed / present for name, share in shares.items()}
    return {name: shares[name] for name in shares.keys() - unshared}


def _download(plan: Plan, model: FirstModel, updates: Sequence[Shares], *, has_noise: bool) -> int:
    changed = {name: 1.0 for update in updates for name in update}
    if plan.aggregation.algorithm not in ("FedAvgM", "FedAdam", "FedYogi"):  # momentum moves what ever changed
        changed = {name: 1 - math.prod(1 - update.get(name, 0.0) for update in updates) for name in changed}
    encoding = plan.transport.encoding if is_rounded(plan.transport.encoding) else "fp32"
    patch = _nbytes(model, changed, encoding, has_noise=has_noise)
    return patch if patch <= MOST_CHANGED * model.layout.nbytes else model.layout.nbytes


def _nbytes(model: FirstModel, shares: Shares, encoding: Encoding, *, has_noise: bool) -> int:
    total = 0
    for name, start, stop in blocks(model.layout, BLOCK):
        if has_noise or name not in model.tied:  # each copy gets noise of its own
            size = stop - start
            counts = (size, round(size * shares.get(name, 0.0)))
            total += min(record_nbytes(size, count, precision_of(encoding, name)) for count in counts)
    return total
