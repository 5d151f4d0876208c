"""Read from a finished run's result which privacy mechanisms it used, and with which ε."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence

from fedward_cli.privacy.guarantee import Guarantee, Scope
from fedward_cli.privacy.wording import joined, summed_sites
from fedward_cli.records import Network, PrivacyLoss, Result, RoundRecord, SiteResult
from fedward_protocol.findings import Finding
from fedward_protocol.privacy.loss import Loss

Filters = Mapping[str, Sequence[str]]
"""The names of the filters that ran at each site, including those that its policy requires."""

_MECHANISMS = {
    "svt": "the sparse vector technique (svt)",
    "percentile": "partial sharing (percentile)",
    "gaussianNoise": "Gaussian noise (gaussianNoise)",
    "normClip": "clipping (normClip)",
}
"""The filters that change the values of an update."""
_NOISY = frozenset({"svt", "gaussianNoise"})
_COST = "{} can lower the scores. To see by how much, compare with a run without it."
UNPROTECTED = f"{joined(Guarantee.OUTSIDE).capitalize()} have no noise."


def guarantee_of(result: Result, scope: Scope, loss: Loss) -> Guarantee:
    """Return the statement that belongs to one of a run's privacy losses."""
    colluding = result.network.colluding_sites if result.network and scope is Scope.TRAINING else 0
    return Guarantee(scope, loss, result.counted, colluding)


def protections(result: Result, filters: Filters, records: Sequence[RoundRecord] = ()) -> Iterator[Finding]:
    """Yield a finding for each privacy mechanism that the run used, with the largest ε of any site."""
    network = result.network or Network()
    senders = [site for site in result.sites if site.nbytes_up]
    if loss := _largest(patient_loss(site, network) for site in senders):
        claim = guarantee_of(result, Scope.TRAINING, loss).statement
        scores = "" if network.score_loss else " The scores have no such protection."
        earlier = " It does not cover what model.initial has learnt." if network.has_initial_weights else ""
        yield Finding(
            code="PrivateTraining",
            severity="note" if loss.is_meaningful else "warning",
            message=f"Training added Gaussian noise to clipped gradients. {claim} {UNPROTECTED}{earlier}{scores}",
            remedy=_COST.format("The noise"),
        )
    yield from _of_filters(senders, filters, records)
    if network.is_secure and senders and not network.colluding_sites:
        yield _of_masks(result, network)
    if loss := score_loss(result):
        yield Finding(
            code="PrivateScores",
            severity="note" if loss.is_meaningful else "warning",
            message=f"The scores have Gaussian noise. {guarantee_of(result, Scope.HELD_OUT, loss).statement}",
        )


def costly_mechanisms(result: Result, filters: Filters) -> list[str]:
    """Return descriptions of the run's privacy mechanisms that can lower the model's quality, such as noise."""
    noise = ["the noise of training.differentialPrivacy"] if result.network and result.network.patient_privacy else []
    return [*noise, *_described(name for names in filters.values() for name in names)]


def patient_loss(site: SiteResult, network: Network) -> Loss | None:
    """Return the (ε, δ) that the run cost one training patient of a site.

    Return None if training added no noise, or if the job ran the researcher's own code, whose noise cannot be verified.
    """
    return _loss(site.patient_loss) if site.patient_loss and not network.runs_foreign_code else None


def update_loss(site: SiteResult) -> Loss | None:
    """Return the (ε, δ) of the noise that a site's gateway added to its updates; None if no ε is recorded.

    This guarantee protects the site's dataset as a whole, and not one patient.
    """
    return _loss(site.update_loss) if site.update_loss else None


def score_loss(result: Result) -> Loss | None:
    """Return the (ε, δ) that the released scores cost one validation or test patient.

    Return None if the scores had no noise, or if the job ran the researcher's own code, whose noise cannot be verified.
    """
    network = result.network or Network()
    is_foreign = network.runs_foreign_code or not result.is_built_in
    return _loss(network.score_loss) if network.score_loss and not is_foreign else None


def _of_filters(senders: Sequence[SiteResult], filters: Filters, records: Sequence[RoundRecord]) -> Iterator[Finding]:
    groups: dict[str, list[SiteResult]] = {}
    for site in senders:
        if mechanisms := _described(filters.get(site.name, ())):
            groups.setdefault(" and ".join(mechanisms), []).append(site)
    for described, sites in groups.items():
        # The spent ε of a site without noise in this job is that of other jobs.
        losses = [update_loss(site) if _NOISY.intersection(filters[site.name]) else None for site in sites]
        loss = _largest(losses) if all(losses) else None
        claim = Guarantee(Scope.SITE, loss).statement if loss else "That has no ε, and is no guarantee."
        clipping = f" {_clipping(sites, records)}" if "normClip" in filters[sites[0].name] else ""
        yield Finding(
            code="UpdatesFiltered",
            severity="note",
            sites=tuple(site.name for site in sites) if len(sites) < len(senders) else (),
            message=f"The updates were filtered by {described}. {claim}{clipping}",
            remedy=_COST.format("A filter"),
        )


def _clipping(sites: Sequence[SiteResult], records: Sequence[RoundRecord]) -> str:
    """State what the lengths of these sites' updates show of their clipping. A site's first update shows nothing."""
    signs: list[bool | None] = []
    for site in sites:
        updates = [each.update for each in records if each.site == site.name and each.has_update]
        signs += [each.is_at_bound if each else None for each in updates[1:]] or [None]
    if count := signs.count(True):
        return f"The updates' lengths suggest that clipping shortened {count:,} or more of them."
    if None in signs:
        return 'The gateways log "update clipped" if clipping shortened an update.'
    return "The updates' lengths show no sign that clipping shortened them."


def _of_masks(result: Result, network: Network) -> Finding:
    sites = sum(not site.is_external for site in result.sites)
    parts = ["Secure aggregation showed the hub only sums of updates, which can still reveal facts about patients."]
    if 0 < network.quorum < sites:
        summed = summed_sites(network.quorum, sites)
        parts.append(f"The hub could read a sum of {summed}, so comparing sums can show much of one site's update.")
    if sites == 2:
        parts.append("Each of the two sites can compute the other's updates.")
    return Finding(code="UpdatesMasked", severity="note", message=" ".join(parts))


def _described(names: Iterable[str]) -> list[str]:
    return [_MECHANISMS[name] for name in dict.fromkeys(names) if name in _MECHANISMS]


def _largest(losses: Iterable[Loss | None]) -> Loss | None:
    def weakness(loss: Loss) -> tuple[bool, float]:
        return not loss.is_meaningful, math.inf if loss.epsilon is None else loss.epsilon

    return max(filter(None, losses), key=weakness, default=None)


def _loss(record: PrivacyLoss) -> Loss:
    return Loss(record.epsilon, record.delta, record.epsilon_of_change)
