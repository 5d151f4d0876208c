"""The records of a run's output folder: `result.json`, `metrics.jsonl`, `rounds.jsonl` and others.

Stored forms, and figures that follow from them alone, belong here. `observation` writes the records, and `report`
interprets them.
"""

from fedward_cli.records.baselines import BaselineRun, Baselines, read_baselines
from fedward_cli.records.compared import ComparedScore
from fedward_cli.records.files import (
    BASELINES,
    CONFIGURATION,
    EXAMPLES,
    LABELS,
    LARGEST,
    LONGEST_S,
    METRICS,
    MODEL_CARD,
    REPORT,
    REPORT_WITHOUT_SCANS,
    RESULT,
    ROUNDS,
    TABLES,
    WARNINGS,
    AttemptNumber,
    Duration,
    parse,
    write_record,
)
from fedward_cli.records.metrics import Mean, Metrics, shown_metric
from fedward_cli.records.preparation import (
    Choice,
    Configuration,
    Warnings,
    read_configuration,
    read_data_check,
)
from fedward_cli.records.reading import read_result, scores_of
from fedward_cli.records.result import (
    Classification,
    ClassifiedTarget,
    LabelVerdict,
    ModelRecord,
    Network,
    PrivacyLoss,
    Problem,
    Result,
    Segmentation,
    SiteResult,
)
from fedward_cli.records.rounds import ClosedRound, Release, RoundRecord, Seconds, read_closed, read_rounds
from fedward_cli.records.scores import SPLITS, Score, Split
from fedward_protocol.records import Record

__all__ = [
    "AttemptNumber",
    "BASELINES",
    "BaselineRun",
    "Baselines",
    "CONFIGURATION",
    "Choice",
    "Classification",
    "ClassifiedTarget",
    "ClosedRound",
    "ComparedScore",
    "Configuration",
    "Duration",
    "EXAMPLES",
    "LABELS",
    "LARGEST",
    "LONGEST_S",
    "LabelVerdict",
    "METRICS",
    "MODEL_CARD",
    "Mean",
    "Metrics",
    "ModelRecord",
    "Network",
    "PrivacyLoss",
    "Problem",
    "REPORT",
    "REPORT_WITHOUT_SCANS",
    "RESULT",
    "ROUNDS",
    "Record",
    "Release",
    "Result",
    "RoundRecord",
    "SPLITS",
    "Score",
    "Seconds",
    "Segmentation",
    "SiteResult",
    "Split",
    "TABLES",
    "WARNINGS",
    "Warnings",
    "parse",
    "read_baselines",
    "read_closed",
    "read_configuration",
    "read_data_check",
    "read_result",
    "read_rounds",
    "scores_of",
    "shown_metric",
    "write_record",
]
