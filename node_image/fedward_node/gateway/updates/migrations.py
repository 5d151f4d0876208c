"""Take over what gateways up to 0.13 stored for secure aggregation."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from shutil import rmtree

from fedward_protocol.plan import Plan


def delete_masking_secrets(masking: Path) -> None:
    """Delete the keys of open rounds, which gateways up to 0.13 stored in a folder for each job."""
    for folder in masking.glob("*/"):
        rmtree(folder)


def read_last_sum(masking: Path, plan: Plan, round_number: int) -> dict[str, object] | None:
    """Return the fields of a `SumRecord` if a gateway up to 0.13 may have opened the sum of this round.

    It recorded the members only of the last round that it opened.
    """
    path = masking / f"{hashlib.sha256(plan.job.uid.encode()).hexdigest()[:32]}.json"
    last_round, members = json.loads(path.read_bytes()) if path.exists() else (0, ())
    if round_number > last_round:
        return None
    record: dict[str, object] = {"members": members, "is_opened": True}
    if round_number < last_round and plan.rounds.quorum < len(plan.training_sites):
        record["basis"] = ""  # the members are unknown, and no update has this basis
    factors = path.with_suffix(".factors.json")
    if factors.exists():
        _, record["factor"] = json.loads(factors.read_bytes()).get(str(round_number), (0, None))
    return record
