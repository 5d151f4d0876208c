"""Charge a ledger with single updates, as the gateway does before they leave."""

from tests.unit.protocol.job_tokens import job_token

from fedward_node.gateway.budgets.accounting import Cost


def _token(dataset, job, **budgets):
    token = job_token(dataset=dataset, **{"budget": None} | budgets)
    return token.model_copy(update={"job": token.job.model_copy(update={"uid": job})})  # a real uid is longer


def charge(ledger, dataset, digest, cost, budget, round_number=1):
    """Charge an update whose filters have a `cost`, and return the ε of all the dataset's updates."""
    return ledger.charge_update(_token(dataset, "job", budget=budget), round_number, digest, digest, cost, (0, 0))[0]


def charge_reported(ledger, dataset, update, epsilon, delta, budget):
    """Charge the reported loss of an update, given as (job, round, digest). Return a patient's ε over all jobs."""
    job, round_number, digest = update
    token = _token(dataset, job, patient_budget=budget)
    return ledger.charge_update(token, round_number, digest, digest, Cost(), (epsilon, delta))[1]
