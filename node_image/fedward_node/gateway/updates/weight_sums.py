"""How a site without findings lowers its weight under secure aggregation, where the hub knows no site's weight.

Such a site marks its public keys. Every site then adds two masked numbers to the encrypted share that it sends there:
its weight as a site without findings, and as one with findings, of which one is 0. The masks cancel out, so the
receiver learns only the two sums, and the hub can neither read nor choose them.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from fedward_protocol import secure_aggregation as secagg
from fedward_protocol.files import write_file
from fedward_protocol.healthy_sites import weight_factor


@dataclass(frozen=True, slots=True)
class Standing:
    """What a site brings to the sums.

    Attributes:
        cases: The training cases that its trainer has reported when it connected; 0 if unknown.
        has_no_findings: Whether the gateway has announced that to the hub.
    """

    cases: int
    has_no_findings: bool


def mask_weights(
    site: str, weight: float, *, has_no_findings: bool, private: bytes, peers: Mapping[str, bytes], context: bytes
) -> bytes:
    """Return a site's two masked numbers. `private` and `peers` are X25519 keys that the protocol never reveals."""
    healthy = weight if has_no_findings else 0
    other = 0 if has_no_findings else weight
    first = secagg.mask_weight(healthy, secagg.pairwise(site, private, peers, context + b"without findings"))
    second = secagg.mask_weight(other, secagg.pairwise(site, private, peers, context + b"with findings"))
    return first + second


def factor_of(masked: Mapping[str, bytes], healthy_sites: Collection[str]) -> float:
    """Return the factor on the weight of each site without findings, given the masked numbers of the round's sites."""
    healthy = secagg.sum_weights((numbers[: secagg.WEIGHT_NBYTES] for numbers in masked.values()), ())
    others = secagg.sum_weights((numbers[secagg.WEIGHT_NBYTES :] for numbers in masked.values()), ())
    if healthy is not None and others is not None:
        return weight_factor(healthy, others)
    # A site has dropped out since it sent its keys, or has sent no numbers. All sites then count as equally large.
    count = sum(site in healthy_sites for site in masked)
    return weight_factor(count, len(masked) - count)


def factor_of_first_attempt(path: Path, attempt: int, round_number: int, factor: float) -> float:
    """Return the factor of the attempt that first masked an update of this round, and record a new round's in `path`.

    A restored hub sums a round again. With another factor, the two sums would differ by this site's update alone.
    """
    recorded: dict[str, tuple[int, float]] = json.loads(path.read_bytes()) if path.exists() else {}
    first_attempt, first_factor = recorded.get(str(round_number), (attempt, factor))
    if first_attempt != attempt:
        return first_factor
    write_file(path, json.dumps(recorded | {str(round_number): (attempt, factor)}))
    return factor
