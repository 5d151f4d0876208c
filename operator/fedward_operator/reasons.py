"""The reasons of the operator's conditions, Events and findings. docs/reference/troubleshooting.md explains each.

A job's or a site's `state` is the reason of its condition Running. Reasons that processes send to each other are in
`fedward_protocol.reasons`. A released value never changes, because users and alerts match on it.
"""

from fedward_protocol.reasons import Reason

# A job does not start
SPEC_INVALID = "SpecInvalid"
NAME_TAKEN = "NameTaken"
NAMESPACE_NOT_SERVED = "NamespaceNotServed"
PENDING = "Pending"
INITIAL_MODEL_MISSING = "InitialModelMissing"
SETTINGS_DOUBTFUL = "SettingsDoubtful"
PLAN_LOST = "PlanLost"
STATISTICS_MISSING = "StatisticsMissing"
GPU_TOO_SMALL = "GpuTooSmall"
UNPLANNED = "Unplanned"
WAITING_FOR_SITES = "WaitingForSites"
WAITING_FOR_ADMISSION = "WaitingForAdmission"
WAITING_FOR_REPAIR = "WaitingForRepair"
VOLUME_MISSING = "VolumeMissing"
WAITING_FOR_QUORUM = "WaitingForQuorum"
TOO_FEW_SITES = "TooFewSites"
VERSION_SKEW = "VersionSkew"
SITE_NAMESPACE_MISSING = "SiteNamespaceMissing"
OPERATOR_FORBIDDEN = "OperatorForbidden"

# A pod does not run
UNSCHEDULABLE = "Unschedulable"
GPU_UNSCHEDULABLE = "GpuUnschedulable"
VOLUME_PENDING = "VolumePending"
VOLUME_NOT_ATTACHED = "VolumeNotAttached"
VOLUME_NOT_MOUNTED = "VolumeNotMounted"
INSUFFICIENT_MEMORY = "InsufficientMemory"
INSUFFICIENT_CPU = "InsufficientCpu"
TAINT_NOT_TOLERATED = "TaintNotTolerated"
NODE_UNAVAILABLE = "NodeUnavailable"
IMAGE_PULL_FAILED = "ImagePullFailed"
CONTAINER_CANNOT_START = "ContainerCannotStart"
CRASH_LOOP = "CrashLoop"
CONTAINER_FAILED = "ContainerFailed"
POD_FAILED = "PodFailed"
OUT_OF_MEMORY = "OutOfMemory"
EVICTED = "Evicted"
EVICTED_TOO_OFTEN = "EvictedTooOften"
NODE_RESTARTED = "NodeRestarted"
RESTARTED_TOO_OFTEN = "RestartedTooOften"
NODE_LOST = "NodeLost"
NODE_UNREACHABLE = "NodeUnreachable"
RESTARTING = "Restarting"
QUOTA_EXCEEDED = "QuotaExceeded"
ADMISSION_REFUSED = "AdmissionRefused"
NOT_CREATED = "NotCreated"

# The hospital rejects the job, or makes it wait
DATASET_NOT_OFFERED = "DatasetNotOffered"
DATASET_FORMAT_MISMATCH = "DatasetFormatMismatch"
IMAGE_NOT_ALLOWED = "ImageNotAllowed"
IMAGE_NOT_PINNED = "ImageNotPinned"
BUDGET_TOO_SMALL = "BudgetTooSmall"
DIFFERENTIAL_PRIVACY_REQUIRED = "DifferentialPrivacyRequired"
SCORE_NOISE_REQUIRED = "ScoreNoiseRequired"
TOO_MANY_METRICS = "TooManyMetrics"
PROFILES_NOT_ALLOWED = "ProfilesNotAllowed"
TRAINING_ALONE_NOT_ALLOWED = "TrainingAloneNotAllowed"
SECURE_AGGREGATION_REQUIRED = "SecureAggregationRequired"
SHARED_NOISE_NOT_ALLOWED = "SharedNoiseNotAllowed"
GPU_NOT_ALLOCATED = "GpuNotAllocated"
TOO_MANY_GPUS = "TooManyGpus"
LIMIT_EXCEEDED = "LimitExceeded"
TOLERATION_NOT_ALLOWED = "TolerationNotAllowed"
STATE_VOLUME_REQUIRED = "StateVolumeRequired"
PLAN_INVALID = "PlanInvalid"
PLAN_MISMATCH = Reason.PLAN_MISMATCH.value
SITE_MISMATCH = "SiteMismatch"
APPROVAL_PENDING = "ApprovalPending"
DECLINED = "Declined"
NAMESPACE_NOT_ALLOWED = "NamespaceNotAllowed"
TERMS_ENDED = "TermsEnded"
APPROVAL_NOT_REQUIRED = "ApprovalNotRequired"
NO_MIN_CASES = "NoMinCases"
NO_SITE_POLICY = "NoSitePolicy"
PROTECTION_NOT_CHOSEN = "ProtectionNotChosen"
POLICY_DIFFERS = "PolicyDiffers"
MULTIPLE_SITE_POLICIES = "MultipleSitePolicies"
NETWORK_POLICY_OPEN = "NetworkPolicyOpen"
NETWORK_POLICY_ACCEPTED = "NetworkPolicyAccepted"
OUTSIDE_WINDOW = "OutsideWindow"
WAITING_FOR_TURN = "WaitingForTurn"
REQUEUED = "Requeued"
JOB_TOKEN_TOO_LONG = "JobTokenTooLong"
SITE_REFUSED = "SiteRefused"

# The check of labels
LABELS_DISAGREE = "LabelsDisagree"
LABELS_NOT_JUDGED = "LabelsNotJudged"
NO_COMMON_FAULT = "NoCommonFault"

# The duration of a job
GPU_NEEDED = "GpuNeeded"

# The sites' updates
UNUSUAL_UPDATES = "UnusualUpdates"

# Datasets
PROBLEMS_FOUND = "ProblemsFound"
WARNINGS_FOUND = "WarningsFound"
OPT_OUTS_UNREADABLE = "OptOutsUnreadable"
OPT_OUT_UNKNOWN = "OptOutUnknown"
OPT_OUT_UNCLEAR = "OptOutUnclear"
OPT_OUTS_NOT_CHECKED = "OptOutsNotChecked"
NOT_STARTED = "NotStarted"
REPORT_MISSING = "ReportMissing"

# A site is not connected
NEVER_CONNECTED = "NeverConnected"
HEARTBEAT_MISSED = "HeartbeatMissed"
SITE_OFFLINE = "SiteOffline"
SITE_LOST = "SiteLost"
SITE_FAILED = "SiteFailed"
UNREACHABLE = "Unreachable"
TOKEN_REFUSED = "TokenRefused"
JOB_NAMES_UNANSWERED = "JobNamesUnanswered"
NO_POD_SECURITY = "NoPodSecurity"
NOT_MONITORED = "NotMonitored"
IMAGES_PINNED = "ImagesPinned"
TOKEN_SHORTENED = "TokenShortened"
RIGHTS_OUTDATED = "RightsOutdated"
REVOKED = "Revoked"
NOT_ENTITLED = "NotEntitled"

# A trainer fails
TRAINER_REFUSED = "TrainerRefused"
TOO_FEW_CASES = Reason.TOO_FEW_CASES.value

# A job has failed
FAILED = "Failed"
DEADLINE_EXCEEDED = Reason.DEADLINE_EXCEEDED.value
BACKOFF_LIMIT_EXCEEDED = Reason.BACKOFF_LIMIT_EXCEEDED.value
POD_FAILURE_POLICY = "PodFailurePolicy"

# The hub's load balancer
LOAD_BALANCER_PENDING = "LoadBalancerPending"

# The hub lacks a limit
ALL_NAMESPACES = "AllNamespaces"
ISOLATION_NOT_VERIFIED = "IsolationNotVerified"
CONNECTIONS_NOT_LIMITED = "ConnectionsNotLimited"

# A job is not logged to MLflow
HUB_DOES_NOT_TRACK = "HubDoesNotTrack"
NOT_LOGGED = "NotLogged"

# Normal states
PLANNED = "Planned"
STARTING = "Starting"
TRAINING = "Training"
AGGREGATING = "Aggregating"
COMPLETED = "Completed"
NOT_RUNNING = "NotRunning"
NOT_FINISHED = "NotFinished"
NOT_FAILED = "NotFailed"
NOT_SUSPENDED = "NotSuspended"
SUSPENDED = "Suspended"
INVITED = "Invited"
APPROVED_BY_PERSON = "ApprovedByPerson"
CONNECTED = "Connected"
AS_EXPECTED = "AsExpected"
ENOUGH_SITES = "EnoughSites"
POLICY_VALID = "PolicyValid"
NO_OPEN_POLICY = "NoOpenPolicy"
POLICY_ALLOWS = "PolicyAllows"
WAITING_FOR_RELEASE = "WaitingForRelease"
YIELDED = "Yielded"
QUEUED = "Queued"
WAITING = "Waiting"
INSPECTING = "Inspecting"
NOTHING_WRONG = "NothingWrong"
EVERY_LINE_FITS = "EveryLineFits"
JOB_NOT_FINISHED = "JobNotFinished"
LOGGING = "Logging"
LOGGED = "Logged"
