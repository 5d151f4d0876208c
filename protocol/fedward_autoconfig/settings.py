"""What the rules of a task check of an explicit job."""

from __future__ import annotations

from dataclasses import dataclass

from fedward_protocol.plan import Aggregation, Data, Evaluation, Model, Training


@dataclass(frozen=True, slots=True)
class Settings:
    """The sections of a job that does not have a plan yet.

    Attributes:
        rounds: its `rounds.count`.
        patience: its `rounds.patience`.
    """

    model: Model
    data: Data
    training: Training
    aggregation: Aggregation
    evaluation: Evaluation
    rounds: int
    patience: int | None
