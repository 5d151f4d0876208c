"""The records of a run's output folder: `result.json`, `metrics.jsonl`, `rounds.jsonl` and others."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, Literal, TypeVar

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field, ValidationError
from pydantic.alias_generators import to_camel

from fedward_cli.errors import InputError, damaged
from fedward_protocol.files import write_file
from fedward_protocol.plan import MOST_ROUNDS, Name

RESULT = "result.json"
METRICS = "metrics.jsonl"
ROUNDS = "rounds.jsonl"
BASELINES = "baselines.json"
CONFIGURATION = "configuration.json"
LABELS = "labels.json"
WARNINGS = "warnings.json"
EXAMPLES = "examples"
REPORT = "report.html"

# Bounds within which sums, means and dates cannot overflow.
LARGEST = 1e100
LONGEST_S = 2.0**32
_EARLIEST, _LATEST = datetime.fromtimestamp(0, UTC), datetime.fromtimestamp(LONGEST_S, UTC)

Count = Annotated[int, Field(ge=0, lt=2**64)]
Number = Annotated[int, Field(ge=0, le=MOST_ROUNDS)]
"""The number of a round, or of the rounds aggregated into a model."""
AttemptNumber = Annotated[int, Field(ge=1, lt=2**32)]
Value = Annotated[float, Field(ge=-LARGEST, le=LARGEST)]
Amount = Annotated[float, Field(ge=0, le=LARGEST)]
Duration = Annotated[float, Field(ge=0, le=LONGEST_S)]
UnixTime = Annotated[float, Field(ge=0, le=LONGEST_S)]
"""Seconds by the aggregator's clock."""
Moment = Annotated[AwareDatetime, Field(ge=_EARLIEST, le=_LATEST)]


class Record(BaseModel):
    """An immutable record, camelCase in JSON. Fields of later versions are ignored."""

    model_config = ConfigDict(
        frozen=True, extra="ignore", alias_generator=to_camel, populate_by_name=True, allow_inf_nan=False
    )


_Kind = TypeVar("_Kind", bound=BaseModel)


class Mean(Record):
    """A mean over cases, as sum and count."""

    sum: Value
    count: Count

    @property
    def value(self) -> float | None:
        """The mean; None without cases."""
        return self.sum / self.count if self.count else None


Metrics = dict[str, Mean]
"""By name: dice, dice_wt, hd95_wt, or whatever the training program reports."""


class Release(Record):
    """What a gateway did to an update; epsilon and delta are those of this update, `spent_epsilon` of the data set."""

    filters: tuple[str, ...] = ()
    epsilon: Amount = 0.0
    delta: Amount = 0.0
    spent_epsilon: Amount = 0.0
    meaningful: bool = False
    """Whether epsilon is small enough to protect anyone."""
    nbytes_in: Count = 0


class Seconds(Record):
    """How a site spent a round; `wait` is from the receipt of its update to the end of the round."""

    fetch: Duration = 0.0
    evaluate: Duration = 0.0
    train: Duration = 0.0
    filter: Duration = 0.0
    submit: Duration = 0.0
    wait: Duration = 0.0


class RoundRecord(Record):
    """A line of `metrics.jsonl`: one site's part in a round, or (without samples) its evaluation of the last model."""

    attempt: AttemptNumber = 1
    round: Number
    site: Name
    samples: Count = 0
    weight: Amount = 0.0
    """Share in the aggregate, 0 to 1."""
    metrics: Metrics = {}
    """On the site's validation cases, of the model of `evaluated_round`."""
    evaluated_round: Number = 0
    train_loss: Value | None = None
    steps: Count = 0
    nbytes_up: Count = 0
    nbytes_down: Count = 0
    seconds: Seconds = Seconds()
    release: Release | None = None
    received_at: UnixTime | None = None


class ClosedRound(Record):
    """A line of `rounds.jsonl`, written after the sites' lines in `metrics.jsonl`."""

    round: Number
    sites: tuple[Name, ...] = ()
    """Those whose updates were counted."""
    missing: tuple[Name, ...] = ()
    opened_at: UnixTime
    closed_at: UnixTime
    wait_seconds: Duration = 0.0
    """From the first update to the last."""
    aggregate_seconds: Duration = 0.0


class Problem(Record):
    """A refusal or a failure; `reason` is a code of fedward_protocol.reasons."""

    reason: str
    detail: str = ""
    site: str | None = None
    round: Number | None = None
    count: Annotated[int, Field(ge=1)] = 1


class SiteResult(Record):
    """One site's part in a run; the metrics are those of the delivered model."""

    name: str
    state: str = ""
    training_cases: Count = 0
    validation_cases: Count = 0
    skipped_cases: Count = 0
    rounds: Number = 0
    """Rounds in which its update was counted."""
    metrics: Metrics = {}
    nbytes_up: Count = 0
    nbytes_down: Count = 0
    refusals: Count = 0
    spent_epsilon: Amount = 0.0
    delta: Amount = 0.0
    meaningful: bool = False


class ModelRecord(Record):
    """The delivered model; `round` is the number of rounds aggregated into it."""

    round: Number
    digest: str
    """SHA-256 of the safetensors file, hexadecimal."""
    nbytes: Count = 0
    parameters: Count = 0


class Network(Record):
    """What was trained, from the plan."""

    name: str = ""
    local_epochs: Count = 0
    modalities: tuple[str, ...] = ()
    aggregation: str = ""
    is_secure: bool = False
    """Whether the hub could read only the sum of the updates."""
    filters: tuple[str, ...] = ()
    patient_privacy: str = ""
    """Differential privacy of each patient that the built-in program was asked for."""


class Segmentation(Record):
    """What the built-in task segments."""

    regions: tuple[str, ...]
    is_brats: bool = False
    """Whether these are the regions of BraTS, scored by its convention."""
    dimensions: Literal[2, 3] = 3


class Result(Record):
    """`result.json`."""

    schema_version: int = 1
    state: Literal["Running", "Completed", "Failed", "Stopped"]
    name: str
    namespace: str = ""
    federation: str = ""
    network: Network | None = None
    segmentation: Segmentation | None = None
    seed: Count = 0
    attempt: AttemptNumber = 1
    fetched: bool = False
    """Whether the job ran on a cluster."""
    software: str = ""
    plan_digest: str = ""
    started_at: Moment
    finished_at: Moment | None = None
    rounds_planned: Number
    rounds_done: Number = 0
    ended_early: str = ""
    """Why training ended before its last round."""
    metric: str = ""
    """The metric that chooses the best model."""
    direction: Literal["maximize", "minimize"] = "maximize"
    model: ModelRecord | None = None
    metrics: dict[str, Value] = {}
    """Means over sites, of the delivered model."""
    sites: tuple[SiteResult, ...] = ()
    nbytes_up: Count = 0
    nbytes_down: Count = 0
    aggregate_seconds: Duration = 0.0
    failure: Problem | None = None
    problems: tuple[Problem, ...] = ()

    def minimizes(self, metric: str) -> bool:
        """Return whether lower values of a metric are better."""
        return metric == self.metric and self.direction == "minimize"

    @property
    def seconds(self) -> float | None:
        """The duration of the run; None while it runs."""
        return (self.finished_at - self.started_at).total_seconds() if self.finished_at else None


class BaselineRun(Record):
    """A model trained without a federation, evaluated on each site's validation cases."""

    sites: dict[str, Metrics]
    seconds: Duration = 0.0


class Baselines(Record):
    """`baselines.json`: models trained on one site alone, by its name, and on the data of all sites."""

    local: dict[str, BaselineRun] = {}
    central: BaselineRun | None = None


class DataWarning(Record):
    """A problem of a site's data, or a difference between sites. It names no case, because reports are passed on."""

    code: str
    sites: tuple[str, ...]
    message: str
    remedy: str = ""


class Warnings(Record):
    """`warnings.json`."""

    warnings: tuple[DataWarning, ...] = ()


class Choice(Record):
    """A field of the job's spec that was set automatically."""

    field: str
    value: Any
    reason: str


class Configuration(Record):
    """`configuration.json`: the spec of an automatic job as the user gave it, and as it was completed."""

    given: dict[str, Any]
    spec: dict[str, Any]
    choices: tuple[Choice, ...]


def shown_metric(chosen: str, found: Iterable[str]) -> str:
    """Return the job's metric, or else dice, or the first that its program reports."""
    names = set(found)
    return chosen or ("dice" if "dice" in names else min(names, default=""))


def mean_over_sites(by_site: dict[str, Metrics]) -> dict[str, float]:
    """Return the mean of each metric over the sites that measured it; each site counts the same."""
    values: dict[str, list[float]] = {}
    for metrics in by_site.values():
        for name, mean in metrics.items():
            if mean.value is not None:
                values.setdefault(name, []).append(mean.value)
    return {name: sum(found) / len(found) for name, found in sorted(values.items())}


def parse(kind: type[_Kind], text: bytes, where: str) -> _Kind:
    """Parse a record; `where` is its file, or `file:line`.

    Raises:
        InputError: it is damaged.
    """
    try:
        return kind.model_validate_json(text)
    except ValidationError as error:
        raise damaged(where, error) from error


def read_result(out: Path) -> Result:
    """Read `result.json`; raises FileNotFoundError, or InputError if it is damaged."""
    result = parse(Result, (out / RESULT).read_bytes(), str(out / RESULT))
    if result.schema_version > 1:
        raise InputError(f"{out / RESULT}: a newer release wrote it (version {result.schema_version}); upgrade Fedward")
    return result


def read_rounds(out: Path) -> tuple[RoundRecord, ...]:
    """Read `metrics.jsonl`, if it exists, without a last line that a crash cut off."""
    return _read_lines(RoundRecord, out / METRICS)


def read_closed(out: Path) -> tuple[ClosedRound, ...]:
    """Read `rounds.jsonl`, if it exists, without a last line that a crash cut off."""
    return _read_lines(ClosedRound, out / ROUNDS)


def read_baselines(out: Path) -> Baselines | None:
    """Read `baselines.json`, if it exists."""
    path = out / BASELINES
    return parse(Baselines, path.read_bytes(), str(path)) if path.exists() else None


def read_warnings(out: Path) -> tuple[DataWarning, ...]:
    """Read `warnings.json`, if it exists."""
    path = out / WARNINGS
    return parse(Warnings, path.read_bytes(), str(path)).warnings if path.exists() else ()


def read_configuration(out: Path) -> Configuration | None:
    """Read `configuration.json`; only automatic runs have one."""
    path = out / CONFIGURATION
    return parse(Configuration, path.read_bytes(), str(path)) if path.exists() else None


def write_record(path: Path, record: Record) -> None:
    """Write a record atomically."""
    write_file(path, record.model_dump_json(by_alias=True, indent=2) + "\n")


def _read_lines(kind: type[_Kind], path: Path) -> tuple[_Kind, ...]:
    if not path.exists():
        return ()
    complete = path.read_bytes().split(b"\n")[:-1]
    return tuple(parse(kind, line, f"{path}:{number}") for number, line in enumerate(complete, 1) if line.strip())
