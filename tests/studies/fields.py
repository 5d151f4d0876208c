"""The fields of a job that no study sets, by the reason why not.

A new field must join a factor in `jobs.py`, or be listed here.
"""

UNVARIED = {
    "Only a cluster reads them, and tests/cluster and tests/e2e try them.": (
        "managedBy sites.selector resources.gpu resources.cpu resources.memory podTemplate.nodeSelector "
        "podTemplate.tolerations podTemplate.priorityClassName image suspend ttlSecondsAfterFinished waitForRepair"
    ),
    "They describe a study to people, or copy its results.": (
        "study.title study.purpose study.contact study.ethics study.controller study.hubOperator study.recipients "
        "study.legalBasis study.retention tracking.mlflow"
    ),
    "They decide how long a job waits. The factor `attendance` has the absences that follow.": (
        "rounds.minSites rounds.deadline rounds.grace activeDeadlineSeconds backoffLimit"
    ),
    "The automatic configuration chooses them, so they vary with the task, the data and the protection.": (
        "data.classLevel data.positiveShares data.smallestSizes training.initialChannels training.initialTargets "
        "model.task model.trainable data.labelValues data.fitSplit data.decisionWeights training.localEpochs "
        "data.smallTest "
        "training.loss training.spacing training.resize training.pictureSize training.weightCap training.activation "
        "training.normalization training.robustScaling training.mirror training.mirrorPrediction "
        "training.augmentation training.foregroundFraction training.initialOutputs training.warmupSteps "
        "training.largestComponent training.componentShare training.uprightSlices "
        "training.updateRms training.fitWindows training.predictionChecks "
        "training.coarseProfile training.imageSizeRange rounds.patience "
        "aggregation.weightExponent aggregation.serverMomentum aggregation.serverSchedule "
        "evaluation.direction evaluation.maxMetrics evaluation.noise evaluation.sampleFraction evaluation.early"
    ),
    "They stand in for statistics that a site keeps, which tests/unit/operator/hub/test_silent_sites.py tries.": (
        "data.checkLabelsAt"
    ),
    "They fit a site's work to its hardware, which tests/process/test_step_shares.py tries.": "training.stepShares",
    "They tune a rule, of whose kind the factor `rule` has one with its defaults.": (
        "aggregation.serverLearningRate aggregation.beta1 aggregation.beta2 aggregation.tau aggregation.trim "
        "aggregation.byzantine aggregation.keep"
    ),
    "They change speed and memory, and the model at most by rounding.": (
        "training.amp training.cpuAmp training.cacheRate transport.compression"
    ),
    "They choose the patients of each split, which tests/process/matrix tries on every path.": (
        "data.patientPattern data.validationFraction data.fold data.splitSeed evaluation.externalSites"
    ),
    "They need other scans than these, which are complete, readable and show two findings.": (
        "data.unreadableCases data.lesion training.channelDropout"
    ),
    "The studies' programs get their labels from `cases()`, which needs no conversion.": "model.convertsNumbers",
    "They add scores, and leave the model as it is.": (
        "evaluation.trainAlone evaluation.surfaceTolerance evaluation.subgroups"
    ),
}
