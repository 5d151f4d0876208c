"""FederatedJob, and SiteJob: one site's part in it.

Only the fields of these two resources belong here. `hub` plans a job, and `site` admits it.
"""

from fedward_operator.api.job.model import (
    AGGREGATOR_CLAIM,
    AUTO_IS_BUILT_IN,
    CLAIM_NEEDS_DIGEST,
    MODEL_NEEDED,
    NO_AGGREGATORS_CLAIM,
    ConfigMapName,
    ModelSource,
)
from fedward_operator.api.job.site_job import (
    MUTABLE_OF_SITE_JOB,
    SiteJobSpec,
    SiteJobStatus,
)
from fedward_operator.api.job.spec import (
    GPUS_NEEDED,
    IMAGE_NEEDED,
    MUTABLE,
    NO_PRIVATE_BUNDLES,
    ROUNDS_NEEDED,
    FederatedJob,
    FederatedJobSpec,
    RoundsSpec,
    SiteSelection,
    quorum_of,
)
from fedward_operator.api.job.status import (
    COUNTS,
    LONGEST_CHOICE,
    MOST_CHOICES,
    MOST_JOB_METRICS,
    TAKES_PART,
    FederatedJobStatus,
)
from fedward_operator.api.job.tracking import (
    CREDENTIALS,
    CREDENTIALS_REFUSED,
    HAS_CREDENTIALS,
    MlflowTracking,
    Tracking,
)
from fedward_operator.api.job.trainers import UP_TO_TOO_LOW, PodTemplate, Resources, Toleration

__all__ = [
    "AGGREGATOR_CLAIM",
    "AUTO_IS_BUILT_IN",
    "CLAIM_NEEDS_DIGEST",
    "COUNTS",
    "CREDENTIALS",
    "CREDENTIALS_REFUSED",
    "ConfigMapName",
    "FederatedJob",
    "FederatedJobSpec",
    "FederatedJobStatus",
    "GPUS_NEEDED",
    "HAS_CREDENTIALS",
    "IMAGE_NEEDED",
    "LONGEST_CHOICE",
    "MODEL_NEEDED",
    "MOST_CHOICES",
    "MOST_JOB_METRICS",
    "MUTABLE",
    "MUTABLE_OF_SITE_JOB",
    "MlflowTracking",
    "ModelSource",
    "NO_AGGREGATORS_CLAIM",
    "NO_PRIVATE_BUNDLES",
    "PodTemplate",
    "ROUNDS_NEEDED",
    "Resources",
    "RoundsSpec",
    "SiteJobSpec",
    "SiteJobStatus",
    "SiteSelection",
    "TAKES_PART",
    "Toleration",
    "Tracking",
    "UP_TO_TOO_LOW",
    "quorum_of",
]
