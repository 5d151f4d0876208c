"""List the models that a hospital has received, and choose one by name."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC

from fedward_cli.errors import InputError
from fedward_protocol.kept_models import LOCAL, MODEL, Receipt

_ID_LENGTH = 8
_HEADER = ("JOB", "ID", "RECEIVED (UTC)", "DATASET", "ROUND", "SIZE", "SHA-256", "STATE")


def show_models(receipts: Sequence[Receipt]) -> str:
    """Return a table with a line for each model."""
    rows = [_HEADER, *map(_row, receipts)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def choose_model(receipts: Sequence[Receipt], name: str) -> Receipt:
    """Find a model by its job's name, with or without the namespace at the hub, or by its ID.

    Raises:
        InputError: there is none, or several jobs have that name.
    """
    # IDs first: a job can have any name.
    found = [each for each in receipts if name in (each.plan_digest[:_ID_LENGTH], each.plan_digest)]
    found = found or [each for each in receipts if name in (each.job.name, _job(each))]
    if len({receipt.job.uid for receipt in found}) == 1:
        # A local run that was continued with more rounds has a model for each length.
        return max(found, key=lambda each: (each.model.round, each.received_at))
    if len(found) > 1:
        raise InputError(f"{len(found)} jobs were called {name}; name one by its ID:\n{show_models(found)}")
    if not found:
        known = ", ".join(dict.fromkeys(each.job.name for each in receipts)) or "none"
        raise InputError(
            f"this site keeps no model {name} (it has: {known}); if it was offline when the job completed, "
            "ask the researcher for `fedward models resend`"
        )
    return found[0]


def _job(receipt: Receipt) -> str:
    return f"{receipt.job.namespace}/{receipt.job.name}"


def _row(receipt: Receipt) -> tuple[str, ...]:
    return (
        _job(receipt),
        receipt.plan_digest[:_ID_LENGTH],
        f"{receipt.received_at.astimezone(UTC):%Y-%m-%d %H:%M}",
        receipt.dataset,
        str(receipt.model.round),
        f"{receipt.model.nbytes / 1e6:.1f} MB",
        receipt.model.sha256[:12],
        _state(receipt),
    )


def _state(receipt: Receipt) -> str:
    if MODEL not in receipt.files:
        return f"no weights: {receipt.problem}" if receipt.problem else "no weights yet"
    if receipt.needs_local and LOCAL not in receipt.files:
        return "no local layers"
    return "complete"
