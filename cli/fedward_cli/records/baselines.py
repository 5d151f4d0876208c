"""Models to compare a local run with: `baselines.json`."""

from __future__ import annotations

import math
from pathlib import Path

from fedward_cli.records.compared import ComparedScore
from fedward_cli.records.files import BASELINES, Duration, Number, parse
from fedward_cli.records.metrics import Metrics
from fedward_protocol.records import Record

_UNEQUAL_PATIENTS = (
    "Version 0.7 scored these trainings on different patients, so some differences have no interval. "
    "Run `fedward compare` to score them on the same patients."
)


class BaselineRun(Record):
    """A model trained without a federation, evaluated on each site's validation cases."""

    sites: dict[str, Metrics]
    seconds: Duration = 0.0
    round: Number | None = None
    """The round of the selected model. Releases before 0.3.0 selected none, and scored the last round."""


class Baselines(Record):
    """`baselines.json`: the models that each site trained alone, by site, and the model trained on pooled data."""

    local: dict[str, BaselineRun] = {}
    central: BaselineRun | None = None
    scores: tuple[ComparedScore, ...] = ()
    """All these models and the federation's on the same patients. Releases before 0.7.0 recorded none."""
    warnings: tuple[str, ...] = ()
    """Why a baseline or a case is missing from `scores`."""
    healthy: tuple[ComparedScore, ...] = ()
    """The false positives of the splits and sites that have no score, because nothing is drawn there."""

    @property
    def shown(self) -> tuple[ComparedScore, ...]:
        """The rows of the tables that people read."""
        return (*self.scores, *self.healthy)

    @property
    def are_selected(self) -> bool:
        """Whether every baseline's round was selected by the same rule as the federated model's round."""
        return all(run.round is not None for run in (*self.local.values(), self.central) if run)


def read_baselines(out: Path) -> Baselines | None:
    """Read `baselines.json`, if it exists."""
    path = out / BASELINES
    return _corrected(parse(Baselines, path.read_bytes(), str(path))) if path.exists() else None


def _corrected(baselines: Baselines) -> Baselines:
    """Replace each difference that is not that of its rows. Version 0.7 left false positives out of the differences."""
    values = {(each.variant, each.split, each.site): each.value for each in baselines.scores}

    def corrected(score: ComparedScore) -> ComparedScore:
        reference = values.get((score.reference, score.split, score.site))
        if score.difference is None or reference is None:
            return score
        if math.isclose(score.value, reference + score.difference, abs_tol=1e-9):
            return score
        return score.model_copy(update={"difference": score.value - reference, "low": None, "high": None})

    scores = tuple(map(corrected, baselines.scores))
    if scores == baselines.scores:
        return baselines
    return baselines.model_copy(update={"scores": scores, "warnings": (*baselines.warnings, _UNEQUAL_PATIENTS)})
