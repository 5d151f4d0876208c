"""Answer questions about a gateway's state. `fedward audit` and `fedward review` run this in the gateway's pod."""

from __future__ import annotations

import argparse
import json
import math
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from fedward_node.gateway.accounting import DEFAULT_DELTA
from fedward_node.gateway.cohorts import CohortStore
from fedward_node.gateway.ledger import Ledger


def uses_of(state: Path, pseudonym: str) -> dict[str, Any]:
    """Return how jobs have used a patient, and the ids of the keys with which the cohorts were fixed."""
    store = CohortStore(state)
    uses = [each.model_dump(mode="json", by_alias=True) for each in store.uses({pseudonym})]
    return {"uses": uses, "keys": sorted({store.cohort(record.job.uid).key for record in store.records()} - {""})}


def spent_of(state: Path, dataset: str, delta: float, same_patients: Sequence[str]) -> dict[str, float | None]:
    """Return the spent ε of whole updates and of patients. After an update without one, they are None and infinite."""
    ledger = Ledger(state / "ledger.db")
    is_unbounded = ledger.has_unbounded_updates(dataset, same_patients)
    patients = math.inf if is_unbounded else ledger.reported(dataset, same_patients)
    return {"updates": ledger.spent(dataset, delta, same_patients), "patients": patients}


def main(arguments: Sequence[str] | None = None) -> int:
    """Write JSON to standard output, and return the exit code."""
    parser = argparse.ArgumentParser(prog="fedward_node.gateway.records", description=__doc__)
    parser.add_argument("state", type=Path, help="the gateway's state folder")
    questions = parser.add_subparsers(dest="question", required=True)
    patient = questions.add_parser("patient", help="which jobs have used a patient")
    patient.add_argument("pseudonym")
    spent = questions.add_parser("spent", help="the ε that a data set has spent")
    spent.add_argument("dataset")
    spent.add_argument("same_patients", nargs="*", help="the data sets that share its budgets")
    spent.add_argument("--delta", type=float, default=DEFAULT_DELTA)
    chosen = parser.parse_args(arguments)
    if chosen.question == "patient":
        json.dump(uses_of(chosen.state, chosen.pseudonym), sys.stdout)
    else:
        json.dump(spent_of(chosen.state, chosen.dataset, chosen.delta, chosen.same_patients), sys.stdout)
    return 0


if __name__ == "__main__":
    sys.exit(main())
