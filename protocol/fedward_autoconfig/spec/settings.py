"""The class `Settings`, which holds the parts of a job's spec that are checked for conflicts before it has a plan."""

from __future__ import annotations

from dataclasses import dataclass

from fedward_protocol.plan import Aggregation, Data, Evaluation, Model, Training


@dataclass(frozen=True, slots=True)
class Settings:
    """The sections of a job that does not have a plan yet.

    Attributes:
        rounds: The job's `rounds.count`.
        patience: The job's `rounds.patience`.
    """

    model: Model
    data: Data
    training: Training
    aggregation: Aggregation
    evaluation: Evaluation
    rounds: int
    patience: int | None
