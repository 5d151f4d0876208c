"""The --out folder of a run: its paths, its lock and its plan."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from fedward_cli.errors import InputError, damaged
from fedward_protocol.plan import Plan, explain_unreadable

COMPARED_RUNS = "runs"
"""The folder of a comparison that has a run folder for each variant and seed."""
SIMULATED_SITES = "sites"
"""The folder of a comparison that has the copies of a dataset which `--sites` has divided."""
COMPARED_FEATURES = ".shared-features"
"""The folder of an unfinished comparison that has the features which its linear heads share."""
BASELINE_RUNS = "baselines"
"""The folder in which a stored run may hold baselines. Erasure must find the patients' copies there too."""


class Folder:
    """Paths below --out. Results are on top; `run/` contains keys and state, readable by the owner only."""

    def __init__(self, out: Path) -> None:
        self.out = out.resolve()
        self.run = self.out / "run"
        self.plan = self.run / "plan.json"
        self.given = self.run / "given.json"
        self.attempt = self.run / "attempt.json"
        self.operator_key = self.run / "operator.pub"
        self.aggregator = self.run / "aggregator"
        self.initial = self.aggregator / "initial.safetensors"
        self.tensor_roles = self.run / "tensor-roles.json"
        self.weights = self.run / "weights.safetensors"
        self.model = self.out / "model.safetensors"
        self.bundle = self.out / "bundle"

    def make(self) -> None:
        """Create the folders that the first processes write into."""
        self.run.mkdir(parents=True, exist_ok=True)
        self.run.chmod(0o700)
        for folder in (self.aggregator, self.run / "ended", self.run / "orders", self.out / "logs", self.out / "audit"):
            folder.mkdir(exist_ok=True)

    def read_plan(self) -> Plan:
        """Read the plan.

        Raises:
            FileNotFoundError: there is none.
            InputError: it is damaged.
        """
        try:
            return Plan.parse(self.plan.read_bytes())
        except ValidationError as error:
            if error.errors()[0]["type"] in ("extra_forbidden", "literal_error", "union_tag_invalid", "value_error"):
                raise InputError(f"{self.plan}: {explain_unreadable(error)}") from error
            raise damaged(str(self.plan), error) from error

    def log(self, process: str) -> Path:
        """Return the file with a process's output."""
        return self.out / "logs" / f"{process}.log"

    def tail(self, process: str, nlines: int = 12) -> str:
        """Return the last lines of a process's log."""
        try:
            with self.log(process).open("rb") as file:
                file.seek(max(0, file.seek(0, os.SEEK_END) - 8192))
                lines = file.read().decode("utf-8", "replace").splitlines()[-nlines:]
        except OSError:
            return ""
        return "\n".join(f"    {line[:400]}" for line in lines)

    def termination_log(self, process: str) -> Path:
        """Return the file in which a process writes why it ends."""
        return self.run / "ended" / process

    def refusal(self, process: str) -> tuple[str, str] | None:
        """Return the reason code and the message that a process wrote to its termination log; None if it wrote none."""
        try:
            reason, _, detail = self.termination_log(process).read_text(encoding="utf-8").partition(": ")
        except OSError:
            return None
        return (reason, detail) if detail else None

    def tls(self, process: str) -> Path:
        """Return the folder of a process's certificate, key and CA."""
        return self.run / "tls" / process

    def job_token(self, site: str) -> Path:
        """Return the file of a site's job token."""
        return self.run / "orders" / f"{site}.json"

    def gateway(self, site: str) -> Path:
        """Return the folder of a gateway's state."""
        return self.run / "gateways" / site

    def trainer(self, site: str) -> Path:
        """Return the folder of a trainer's state."""
        return self.run / "trainers" / site

    def program(self, site: str) -> Path:
        """Return the folder of the state of a site's training program."""
        return self.trainer(site) / "program"

    def audit(self, site: str) -> Path:
        """Return the folder of a site's audit log."""
        return self.out / "audit" / site


@contextmanager
def locked(folder: Folder) -> Iterator[None]:
    """Lock a run's folder for the `with` block. The lock is also released if the process dies.

    Raises:
        InputError: another run holds it.
    """
    folder.make()
    with _holding(folder.run / "lock", f"{folder.out}: another `fedward run` is using it"):
        yield


@contextmanager
def locked_comparison(out: Path) -> Iterator[None]:
    """Create and lock the folder of a comparison, as `locked` does for a run."""
    out.mkdir(parents=True, exist_ok=True)
    with _holding(out / ".lock", f"{out}: another `fedward compare` is using it"):
        yield


def runs_within(out: Path) -> list[Path]:
    """Return the folders of the runs of a comparison, or of a run's baselines."""
    plans = (path for folder in (out, out / BASELINE_RUNS) for path in folder.glob(f"{COMPARED_RUNS}/*/run/plan.json"))
    return sorted(path.parent.parent for path in plans)


@contextmanager
def _holding(lock: Path, refusal: str) -> Iterator[None]:
    handle = os.open(lock, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise InputError(refusal) from error
        yield
    finally:
        os.close(handle)


def is_in_use(folder: Folder) -> bool:
    """Return whether a run holds the folder at this moment."""
    try:
        handle = os.open(folder.run / "lock", os.O_RDONLY)
    except OSError:
        return False
    try:
        fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(handle)
    return False


@dataclass(frozen=True, slots=True)
class Attempt:
    """A plan, and how often it has been started in its folder."""

    plan: Plan
    number: int


def plan_fields(plan: Plan) -> dict[str, Any]:
    """Return the plan's values by dotted name, such as `training.optimizer.lr`."""
    found: dict[str, Any] = {}

    def add(name: str, value: Any) -> None:
        if isinstance(value, dict) and value:
            for key, inner in value.items():
                add(f"{name}.{key}" if name else key, inner)
        else:
            found[name] = value

    add("", json.loads(plan.canonical()))
    found["training.weightCap"] = plan.weight_cap
    return found
