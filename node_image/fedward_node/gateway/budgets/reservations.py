"""Check a job against the dataset's `patientBudget` when its trainer connects, before it has spent anything."""

from __future__ import annotations

import math

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_protocol.datasets.traits import DECLARE_PATIENTS, Trait
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.privacy.composition import planned_loss, round_cost
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb


def reserve_budget(ledger: Ledger, token: JobToken, plan: Plan, hello: pb.Hello) -> None:
    """Reserve all that a job plans to spend of the patients' budget, if the dataset has one.

    Raises:
        RefusedError: BUDGET_SPENT; PATIENTS_UNDECLARED, unless the job has sent something already; MALFORMED.
    """
    if not 0 <= hello.planned_epsilon < math.inf:
        raise RefusedError(Reason.MALFORMED, "the planned ε is negative or not finite")
    planned = planned_loss(plan, token.site, hello.planned_epsilon)
    if planned is None or token.patient_budget is None:
        return
    if Trait.PATIENTS_UNDECLARED in hello.traits and token.job.uid not in ledger.job_losses(token.dataset):
        raise RefusedError(Reason.PATIENTS_UNDECLARED, "ε would hold only for each case", DECLARE_PATIENTS)
    ledger.reserve(token, planned, round_cost(plan))
