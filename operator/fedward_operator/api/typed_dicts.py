# Made by `make crds` from fedward_operator.api.
"""The custom resources as the API server sends them. At run time, these are plain dictionaries.

Parsing each object into its model would slow the operator down, and fail on what another release has stored.
"""

from __future__ import annotations

from typing import Any, TypedDict, final


@final
class FederatedJobDict(TypedDict, total=False):
    apiVersion: str
    kind: str
    metadata: dict[str, Any]
    spec: FederatedJobSpecDict
    status: FederatedJobStatusDict


@final
class FederatedJobSpecDict(TypedDict, total=False):
    managedBy: str
    model: dict[str, Any]
    data: dict[str, Any]
    sites: dict[str, Any]
    study: dict[str, Any]
    seed: int
    training: dict[str, Any]
    rounds: RoundsSpecDict
    aggregation: dict[str, Any]
    privacy: dict[str, Any]
    evaluation: dict[str, Any]
    transport: dict[str, Any]
    tracking: dict[str, Any]
    resources: ResourcesDict
    podTemplate: dict[str, Any]
    image: str
    suspend: bool
    activeDeadlineSeconds: int
    ttlSecondsAfterFinished: int
    backoffLimit: int
    waitForRepair: bool


@final
class GpuDict(TypedDict, total=False):
    resource: str
    count: int
    upTo: int


@final
class ResourcesDict(TypedDict, total=False):
    gpu: GpuDict
    cpu: str
    memory: str


@final
class RoundsSpecDict(TypedDict, total=False):
    count: int
    patience: int
    quorum: int | str
    minSites: int
    deadline: str
    grace: str


@final
class FederatedJobStatusDict(TypedDict, total=False):
    observedGeneration: int
    planDigest: str
    jobUid: str
    attempt: int
    repeated: RepeatedRoundDict
    replacements: list[str]
    startTime: str
    releaseTime: str
    completionTime: str
    round: int
    rounds: int
    progress: str
    duration: DurationInStatusDict
    participation: str
    state: str
    problem: str
    stalledSince: str
    queuePosition: int
    metrics: dict[str, float]
    score: float
    evaluatedRound: int
    model: ModelInStatusDict
    choices: list[ChoiceInStatusDict]
    dataWarnings: list[DataWarningInStatusDict]
    outlook: list[SiteOutlookDict]
    sites: list[SiteInJobDict]
    conditions: list[ConditionDict]


@final
class ChoiceInStatusDict(TypedDict, total=False):
    field: str
    value: str
    reason: str


@final
class ConditionDict(TypedDict, total=False):
    type: str
    status: str
    observedGeneration: int
    lastTransitionTime: str
    reason: str
    message: str


@final
class DataWarningInStatusDict(TypedDict, total=False):
    code: str
    sites: list[str]
    count: int


@final
class DurationInStatusDict(TypedDict, total=False):
    seconds: int
    slowestSite: str
    measured: bool
    message: str
    sitesNeedingGpu: list[str]
    remainingSeconds: int
    phases: dict[str, int]
    sites: list[SiteEstimateInStatusDict]


@final
class HeadlineDict(TypedDict, total=False):
    split: str
    name: str
    value: float


@final
class LabelCheckInStatusDict(TypedDict, total=False):
    reason: str
    message: str


@final
class ModelInStatusDict(TypedDict, total=False):
    round: int
    sha256: str
    score: float
    headlines: list[HeadlineDict]
    thresholds: dict[str, float]
    sites: list[str]
    missingSites: list[str]
    absentSites: list[str]


@final
class RepeatedRoundDict(TypedDict, total=False):
    round: int
    count: int


@final
class SiteEstimateInStatusDict(TypedDict, total=False):
    name: str
    seconds: int
    trafficMegabytes: int
    diskGibibytes: int


@final
class SiteInJobDict(TypedDict, total=False):
    name: str
    state: str
    reason: str
    message: str
    crash: str
    round: int
    samples: int
    metrics: dict[str, float]
    evaluatedRound: int
    labelCheck: LabelCheckInStatusDict


@final
class SiteOutlookDict(TypedDict, total=False):
    site: str
    training: str
    validation: str
    test: str
    missing: str
    caveat: str


@final
class FederatedSiteDict(TypedDict, total=False):
    apiVersion: str
    kind: str
    metadata: dict[str, Any]
    spec: FederatedSiteSpecDict
    status: FederatedSiteStatusDict


@final
class FederatedSiteSpecDict(TypedDict, total=False):
    displayName: str
    approval: str
    revoked: bool


@final
class FederatedSiteStatusDict(TypedDict, total=False):
    observedGeneration: int
    lastSeen: str
    version: str
    gpus: int
    devices: dict[str, Any]
    datasets: list[str]
    cases: dict[str, int]
    certificateExpires: str
    conditions: list[ConditionDict]


@final
class SiteJobDict(TypedDict, total=False):
    apiVersion: str
    kind: str
    metadata: dict[str, Any]
    spec: SiteJobSpecDict
    status: SiteJobStatusDict


@final
class SiteJobSpecDict(TypedDict, total=False):
    job: JobReferenceDict
    site: str
    federation: str
    attempt: int
    suspend: bool
    aggregator: AggregatorAddressDict
    plan: str
    planDigest: str
    dataset: str
    image: str
    resources: ResourcesDict
    podTemplate: dict[str, Any]
    backoffLimit: int


@final
class AggregatorAddressDict(TypedDict, total=False):
    address: str
    serverName: str


@final
class JobReferenceDict(TypedDict, total=False):
    namespace: str
    name: str
    uid: str


@final
class SiteJobStatusDict(TypedDict, total=False):
    approvedDigest: str
    observedGeneration: int
    attempt: int
    state: str
    message: str
    approvalDigest: str
    approval: ApprovalDict
    approvedStudy: StudyApprovalDict
    coveredBy: StudyApprovalDict
    heldOutChangedSince: str
    acceptedNetworkPolicies: list[str]
    offeredUntil: str
    startingTerms: StartingTermsDict
    startedAt: str
    progress: str
    expectedEnd: str
    stalledSince: str
    queuePosition: int
    restarts: int
    replacements: list[str]
    retry: str
    requeued: RequeuedDict
    conditions: list[ConditionDict]
    disk: DiskInStatusDict


@final
class ApprovalDict(TypedDict, total=False):
    user: str
    time: str


@final
class DiskInStatusDict(TypedDict, total=False):
    required: str
    available: str
    shortage: str


@final
class RequeuedDict(TypedDict, total=False):
    reason: str
    time: str
    behind: str


@final
class StartingTermsDict(TypedDict, total=False):
    approval: str
    minCases: int
    noisyScores: bool


@final
class StudyApprovalDict(TypedDict, total=False):
    job: str
    digest: str
    user: str
    time: str
    until: str


@final
class SitePolicyDict(TypedDict, total=False):
    apiVersion: str
    kind: str
    metadata: dict[str, Any]
    spec: SitePolicySpecDict
    status: SitePolicyStatusDict


@final
class SitePolicySpecDict(TypedDict, total=False):
    datasets: list[dict[str, Any]]
    approval: str
    allowedImages: list[str]
    nodeSelector: dict[str, str]
    tolerations: list[dict[str, Any]]
    allowedTolerations: list[dict[str, Any]]
    gpus: dict[str, Any]
    cpuFallback: bool
    limits: dict[str, Any]
    priorityClassName: str
    allowedPriorityClasses: list[str]
    queue: str
    trainerLabels: dict[str, str]
    trainerAnnotations: dict[str, str]
    concurrency: int
    bandwidth: dict[str, Any]
    schedule: dict[str, Any]
    stateVolume: dict[str, Any]
    keepModels: int
    keepCaseScores: bool
    retentionDays: int
    privacy: dict[str, Any]
    export: dict[str, Any]


@final
class SitePolicyStatusDict(TypedDict, total=False):
    observedGeneration: int
    running: int
    waiting: int
    datasets: list[InspectedDatasetDict]
    devices: dict[str, Any]
    inheritsRules: bool
    conditions: list[ConditionDict]


@final
class InspectedDatasetDict(TypedDict, total=False):
    name: str
    basis: str
    cases: int
    patients: int
    declaresPatients: bool
    declaredSplit: dict[str, Any]
    labelled: int
    complete: int
    problems: dict[str, int]
    warnings: dict[str, int]
    smallGroups: list[str]
    optOuts: dict[str, Any]
    shared: dict[str, Any]
    lastStatistics: dict[str, Any]
    inspectedAt: str
    reason: str
    message: str
    size: dict[str, Any]
    content: dict[str, Any]
