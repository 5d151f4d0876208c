"""Write this checkout's samples of what gateways and aggregators store, and a local run does not show.

    python -m hack.site_samples 0.13.0 [FORMAT...]

Run it on a release's commit, for the formats that the release has changed. It uses the builders of the unit tests.
"""

import asyncio
import hashlib
import itertools
import json
import shutil
import sqlite3
import sys
from contextlib import AsyncExitStack, closing
from datetime import UTC, datetime
from pathlib import Path

import numpy as np
from safetensors.numpy import load_file, save_file
from tests.unit.node.gateway.integrity.pods import Pod
from tests.unit.protocol.job_tokens import job_token
from tests.unit.server.aggregator_bench import DAY, FEDERATION, SITES, Bench, ManualClock, SiteClient
from tests.unit.server.masking_sites import Site
from tests.unit.server.metrics.simulated_job import SimulatedJob

from fedward_node.gateway.audit_log.audit import verify
from fedward_node.gateway.budgets.accounting import Cost
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_protocol.encodings.patches import apply_patches, write_patch
from fedward_protocol.encodings.updates import open_update, write_update
from fedward_protocol.job_token import PatientBudget
from fedward_protocol.pki import Authority, Identity
from fedward_protocol.plan import FedAvg, FedAvgM, Rounds, Transport
from fedward_protocol.privacy.composition import JobLoss
from fedward_protocol.tensors import TensorFile
from fedward_server.journal import Journal
from hack.freezing import freeze, origin
from hack.releases import ROOT

ENCODINGS = ("fp32", "sparse", "fp16", "bf16", "int8")
ROUNDS = Rounds(count=3, quorum=3, deadline_s=100, grace_s=10)
MODEL = {"conv.weight": 0.5, "conv.bias": 0, "norm.unit": 1, "norm.running_var": 1}
"""Each of these tensors gets its fixed-point range by another rule."""


def filled(value: float) -> dict[str, np.ndarray]:
    """Return the model's tensors, all with this value."""
    return {name: np.full(3, value, "f4") for name in MODEL}


async def write_journal(folder: Path) -> dict:
    """Write the journal of a job whose second site came late, and in which one round is still to come."""
    job = SimulatedJob(sites=("easy", "hard"), rounds=7).start()
    for number in range(6):
        job.submit("easy", {"dice": (0.5 + number / 100, 1)})
        if number > 2:
            job.submit("hard", {"dice": (0.1 + number / 100, 1)})
        job.close()
    return await store_journal(job, folder)


async def store_journal(job: SimulatedJob, folder: Path) -> dict:
    """Store a simulated job, and return its choice of the final model."""
    (folder / "plan.json").write_bytes(job.plan.canonical())
    async with Journal(folder / "journal.db") as journal:
        await journal.open()
        await journal.append(*job.history)
    kept = sorted(model.round for model in job.state.kept_models)
    return {"best": job.state.best.round, "score": job.state.best_score, "kept": kept}


def begin_job(folder: Path, **settings: object) -> Bench:
    """Return an aggregator that works beside the sample's folder."""
    bench = Bench(emptied(folder.with_name("live")), ManualClock(), rounds=ROUNDS, **settings)
    initial = {name: np.full(3, value, "f4") for name, value in MODEL.items()}
    save_file(initial, bench.folder / "initial.safetensors")
    (folder / "plan.json").write_bytes(bench.plan.canonical())
    return bench


def copy_state(bench: Bench, folder: Path) -> None:
    """Copy what the aggregator and the gateways would leave if they were killed now."""
    shutil.copytree(bench.folder, folder, ignore=shutil.ignore_patterns("tls-*"), dirs_exist_ok=True)
    for name in ("plain", "encoded"):
        (folder / f"{name}.safetensors").unlink(missing_ok=True)


async def model_of(bench: Bench, number: int) -> dict:
    """Wait for a round's model, and return its values."""
    await bench.until(lambda state: state.latest is not None and state.latest.round == number)
    return {name: values.tolist() for name, values in load_file(bench.job.models.path(number)).items()}


def encoded_update(folder: Path, value: float) -> bytes:
    """Return an update in int8."""
    save_file(filled(value), folder / "plain.safetensors")
    plain = TensorFile(folder / "plain.safetensors")
    with (folder / "encoded.safetensors").open("wb") as file:
        write_update(file, plain, plain.layout, "int8", packs=True)
    return (folder / "encoded.safetensors").read_bytes()


async def write_open_round(folder: Path) -> dict:
    """Write a job with server momentum, whose second round lacks the update of the last site."""
    bench = begin_job(folder, aggregation=FedAvgM(algorithm="FedAvgM"), transport=Transport(encoding="int8"))
    async with bench.running(), AsyncExitStack() as stack:
        sites = [await stack.enter_async_context(SiteClient(bench, name)) for name in SITES]
        for site in sites:
            await site.attend()
        for number, (site, value) in itertools.product((1, 2), zip(sites, (0.5, 0.25, -0.125), strict=True)):
            train = await site.receive("train")
            update = encoded_update(bench.folder, value)
            if number == 2 and site is sites[-1]:
                copy_state(bench, folder)
                (folder / "last-update").write_bytes(update)
            await site.submit(site.header(train, update), update)
        return await model_of(bench, 2)


async def write_masked_round(folder: Path) -> dict:
    """Write a round whose masks are agreed, and in which only the first site has sent its update."""
    bench = begin_job(folder, aggregation=FedAvg(secure=True))
    async with bench.running(), AsyncExitStack() as stack:
        sites = [await stack.enter_async_context(Site(bench, name)) for name in SITES]
        for site, value, cases in zip(sites, (0.5, 0.1, -0.2), (30, 9, 1), strict=True):
            await site.train(value, cases)
        uploads = [await site.masked() for site in sites]
        for site, (header, data) in zip(sites, uploads, strict=True):
            await site.submit(header, data, digest=hashlib.sha256(data).digest())
            if site is sites[0]:
                copy_state(bench, folder)
        return await model_of(bench, 1)


async def write_updates(folder: Path) -> dict:
    """Write an update and a patch in each encoding, beside what this code reads from them."""
    random = np.random.default_rng(0)
    # More than one block, but a short period, so that the sample compresses well.
    dense = np.resize(random.standard_normal(301, np.float32), 70_000)
    tensors = {"dense": dense, "tied": dense, "few": dense * (dense > 2), "zero": np.zeros(9, "f4")}
    save_file(tensors, folder / "before")
    save_file(tensors | {"few": 2 * tensors["few"]}, folder / "after")
    before, after = TensorFile(folder / "before"), TensorFile(folder / "after")
    for encoding in ENCODINGS:
        with (folder / f"{encoding}.update").open("wb") as file:
            write_update(file, before, before.layout, encoding, packs=True)
        update = open_update(folder / f"{encoding}.update", before.layout, encoding)
        read = {name: update.read(name, 0, each.size) for name, each in tensors.items()}
        save_file(read, folder / f"{encoding}.read")
        write_patch(folder / f"{encoding}.patch", before, after, encoding)
        apply_patches(folder / "before", [folder / f"{encoding}.patch"], folder / f"{encoding}.patched", encoding)
    return {"encodings": ENCODINGS}


async def write_ledger(folder: Path) -> dict:
    """Write a ledger with three updates of a running job, its reservations, and an update without a guarantee."""
    ledger = Ledger(folder / "ledger.db")
    token = job_token(expires=datetime(2100, 1, 1, tzinfo=UTC), patient_budget=PatientBudget(epsilon=8))
    ledger.reserve(token, JobLoss(5, 1e-6, None))
    for number, cost in enumerate([Cost(pure=1), Cost(gaussian=0.04), Cost(gaussian=0.04)], 1):
        ledger.charge_update(token, number, "00", "00", cost, (number, 1e-6), later_rounds=1)
    ledger.charge_update(job_token(dataset="unfiltered", budget=None), 1, "00", "00", None, (0, 0))
    spent = {name: ledger.spent(name) for name in ledger.datasets()}
    expected = {"spent": spent, "reported": ledger.reported("brats")}
    dump_database(folder / "ledger.db")
    return expected


def dump_database(path: Path) -> None:
    """Replace an SQLite file by its statements."""
    with closing(sqlite3.connect(path)) as connection:
        (version,) = connection.execute("PRAGMA user_version").fetchone()
        statements = [*connection.iterdump(), f"PRAGMA user_version = {version};\n"]
    for file in path.parent.glob(f"{path.name}*"):
        file.unlink()
    path.with_suffix(".sql").write_text("\n".join(statements))


async def write_audit_archive(folder: Path) -> dict:
    """Write a gateway's volumes and an archive of its log, with ε = 3 spent before the archive and 4 after it."""
    now = datetime.now(UTC)
    Authority.create(FEDERATION, now).issue(Identity(FEDERATION, "site", "mercy"), [], now, DAY).write(folder / "tls")
    pod = Pod(folder)
    pod.restart()
    pod.spend("first", 3)
    pod.archive("archive")
    pod.spend("second", 4)
    pod.log.close()
    shutil.rmtree(folder / "tls")
    return {"spent": pod.spent(), "heads": {name: verify(folder / name).head for name in ("archive", "audit")}}


async def write_definitions(folder: Path) -> dict:
    """Copy the definitions under which an API server stores the resources."""
    shutil.copytree(ROOT / "charts/common/files/crds", folder, dirs_exist_ok=True)
    return {}


def emptied(folder: Path) -> Path:
    """Return the folder without any contents."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    return folder


WRITERS = {
    "journal": write_journal,
    "open-round": write_open_round,
    "masked-round": write_masked_round,
    "update": write_updates,
    "ledger": write_ledger,
    "audit-archive": write_audit_archive,
    "definitions": write_definitions,
}

if __name__ == "__main__":
    version, *kinds = sys.argv[1:]
    for kind in kinds or WRITERS:
        sample = emptied(origin(kind, version))
        if expected := asyncio.run(WRITERS[kind](sample)):
            (sample / "expected.json").write_text(json.dumps(expected) + "\n")
        freeze(sample, kind, version)
