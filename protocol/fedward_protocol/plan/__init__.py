"""The plan: everything that the parties of a job agree on.

To add a field of a job:

1. Put it into its section here if an aggregator, gateway or trainer reads it, or else into `fedward_operator.api.job`.
2. Give it a default and `exclude_if`, because sites of the last release reject a plan with unknown fields.
3. Add a `Capability` that names the field and its first release, so that the hub can explain why a site cannot have it.
4. If only some tasks use it, mark it with `AppliesTo`. Refusals, the model card and the reference follow from that.
5. Give it a row in `effects.py`, which says whether it changes the split, the disclosure or the prediction.
"""

from fedward_protocol.plan.aggregation import (
    Aggregation,
    FedAdam,
    FedAvg,
    FedAvgM,
    FedYogi,
    Krum,
    Median,
    NormClippedMean,
    TrimmedMean,
)
from fedward_protocol.plan.base import MOST_REGIONS, Axis, Frozen, Name, is_unset
from fedward_protocol.plan.data import Data, Fold, LabelValue, Target
from fedward_protocol.plan.document import Ancestor, JobIdentity, Plan, explain_unreadable
from fedward_protocol.plan.evaluation import (
    MOST_METRICS,
    Evaluation,
    ScoreNoise,
    first_names,
    is_metric_name,
    metric_name,
    needed_metrics,
)
from fedward_protocol.plan.model import Bundle, Model, Network, Script, ScriptOptions
from fedward_protocol.plan.privacy import Exclude, Filter, GaussianNoise, NormClip, Percentile, Privacy, SparseVector
from fedward_protocol.plan.rounds import MOST_ROUNDS, Rounds, secure_quorum
from fedward_protocol.plan.seeds import generator, seed_of
from fedward_protocol.plan.study import Study
from fedward_protocol.plan.training import (
    Augmentation,
    DifferentialPrivacy,
    Normalization,
    Optimizer,
    SharedNoise,
    Training,
)
from fedward_protocol.plan.transport import Encoding, Transport

__all__ = [
    "Aggregation",
    "Augmentation",
    "Ancestor",
    "Axis",
    "Bundle",
    "Data",
    "DifferentialPrivacy",
    "Encoding",
    "Evaluation",
    "Exclude",
    "FedAdam",
    "FedAvg",
    "FedAvgM",
    "FedYogi",
    "Filter",
    "Fold",
    "Frozen",
    "GaussianNoise",
    "JobIdentity",
    "Krum",
    "LabelValue",
    "MOST_METRICS",
    "MOST_REGIONS",
    "MOST_ROUNDS",
    "Median",
    "Model",
    "Name",
    "Network",
    "NormClip",
    "NormClippedMean",
    "Normalization",
    "Optimizer",
    "Percentile",
    "Plan",
    "Privacy",
    "Rounds",
    "ScoreNoise",
    "Script",
    "ScriptOptions",
    "SharedNoise",
    "SparseVector",
    "Study",
    "Target",
    "Training",
    "Transport",
    "TrimmedMean",
    "explain_unreadable",
    "first_names",
    "generator",
    "is_metric_name",
    "is_unset",
    "metric_name",
    "needed_metrics",
    "secure_quorum",
    "seed_of",
]
