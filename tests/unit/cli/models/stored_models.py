"""Write the model store of a hospital."""

import hashlib
from datetime import UTC, datetime

import numpy as np
from safetensors.numpy import save
from tests.unit.cli.trained_models import VALUES, organ_plan

from fedward_protocol.kept_models import KeptFile, Receipt
from fedward_protocol.plan import JobIdentity

WEIGHTS = save({"body": np.ones(3000, "f4"), "head": np.zeros(2, "f4")})


def liver_plan(uid="uid-00001", local=()):
    plan = organ_plan(values=VALUES)
    job = JobIdentity(name="liver", namespace="research", uid=uid)
    return plan.model_copy(update={"job": job, "model": plan.model.model_copy(update={"local": local})})


def keep(root, plan, more=None, problem="", weights=WEIGHTS, model_round=7):
    """Write a job's folder of a store."""

    def described(content):
        return KeptFile(sha256=hashlib.sha256(content).hexdigest(), nbytes=len(content), round=model_round)

    files = {"plan.json": plan.canonical()} | ({} if problem else {"model.safetensors": weights}) | (more or {})
    folder = root / "models" / plan.digest().hex()
    Receipt(
        job=plan.job,
        site="north",
        dataset="organs",
        plan_digest=folder.name,
        received_at=datetime(2030, 1, 2, tzinfo=UTC),
        model=described(weights),
        needs_local=bool(plan.model.local),
        files={name: described(content) for name, content in files.items()},
        problem=problem,
    ).write(folder)
    for name, content in files.items():
        (folder / name).write_bytes(content)
    return folder
