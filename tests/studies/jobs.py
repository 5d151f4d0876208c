"""The job file of a study. Built-in tasks stay automatic, apart from what makes them small."""

from pathlib import Path

import yaml
from tests.studies.hospitals import CLASSES, LABELS, SIDE, SLICES, channels_of, sites_of

from fedward_autoconfig.training.methods import ROBUST_RULES

_PROGRAMS = Path(__file__).with_name("programs")
_FILES = {
    "program": ("segmenter.py", "networks.py"),
    "lightning": ("classifier.py", "networks.py"),
    "bundle": ("train.yaml", "bundle_cases.py", "networks.py"),
}
_TARGETS = {"data.targets": [{"name": "diagnosis", "classes": list(CLASSES)}]}
_TESTED = {"data.testFraction": 0.25}
_AUTOMATIC = {"model.auto": {"effort": "quick"}, "evaluation.labelCheckCases": 8, **_TESTED}
_OWN_CODE = {"rounds.count": 6, "training.localSteps": 16}
_STAGES = {
    "kernel_size": [[3, 3, 1]] * 3,
    "strides": [[1, 1, 1], [2, 2, 1], [2, 2, 1]],
    "upsample_kernel_size": [[2, 2, 1]] * 2,
    "filters": [8, 8, 8],
}

TASKS = {
    "pictures": {
        **_AUTOMATIC,
        "rounds.count": 6,
        "training.localSteps": 5,
        "training.batchSize": 4,
    },
    "ct": {
        **_AUTOMATIC,
        "model.network": {"name": "DynUNet", "args": _STAGES},
        "rounds.count": 6,
        "training.localSteps": 6,
        "training.batchSize": 2,
        "training.patch": [SIDE, SIDE, SLICES],
        "training.optimizer": {"name": "AdamW", "lr": 0.03},
    },
    "head": {
        **_AUTOMATIC,
        **_TARGETS,
        # With fewer blocks, the features of a few usual scans lie far from all others.
        "model.network": {"name": "DINOv2", "args": {"depth": 3}},
        "rounds.count": 12,
        "training.patch": [56, 56],
    },
    "finetuned": {
        **_AUTOMATIC,
        **_TARGETS,
        "model.network": {"name": "MobileNetV3"},
        "rounds.count": 6,
        "training.localSteps": 4,
        "training.batchSize": 8,
        "training.patch": [SIDE, SIDE],
    },
    "program": {
        **_OWN_CODE,
        **_TESTED,
        "model.script": {"configMap": "code", "entry": "segmenter.py"},
        "data.regions": {label: [label] for label in LABELS},
        "evaluation.metric": "dice",
    },
    "lightning": {**_OWN_CODE, **_TESTED, **_TARGETS, "model.script": {"configMap": "code", "entry": "classifier.py"}},
    "bundle": {**_OWN_CODE, "model.bundle": {"configMap": "code"}, "data.format": "files", "evaluation.metric": "dice"},
}
_WITH_RARE_FINDINGS = {
    # Most crops show nothing, and the network has no pretrained weights.
    "ct": {"training.localSteps": 16, "training.batchSize": 6},
    # Under minCases, too few validation patients are ill to tune the threshold, so Fedward asks for it.
    "finetuned": {"data.targets": [{"name": "diagnosis", "classes": list(CLASSES), "threshold": 0.1}]},
}
PROTECTIONS = {
    "secure": {"aggregation.secure": True},
    "opensecure": {"aggregation.secure": True},  # no value of the factor, but the reference of "secure"
    "partial": {"privacy.filters": [{"name": "percentile", "keep": 0.4}]},
    "noise": {"privacy.filters": [{"name": "gaussianNoise", "maxNorm": 1, "multiplier": 0.1}]},
    "private": {"training.differentialPrivacy": {"targetEpsilon": 8}},
}
RULES = {
    "fedadam": {"aggregation.algorithm": "FedAdam"},
    "median": {"aggregation.algorithm": "Median"},
    "clipping": {"aggregation.algorithm": "NormClippedMean", "aggregation.maxNorm": 5},
    "fedprox": {"training.proximal": 0.01},
    "local": {"model.local": ["*.bn*"]},
    "int8": {"transport.encoding": "int8"},
}


def settings_of(study):
    """Return the fields of a study's job by their paths."""
    sites = sites_of(study)
    settings = {"data.dataset": "heads", "sites.names": list(sites), "seed": study.seed, **TASKS[study.task]}
    if study.task in ("program", "lightning"):
        settings["data.modalities"] = list(channels_of(study))
    settings |= PROTECTIONS.get(study.protection, {}) | RULES.get(study.rule, {})
    if study.findings == "tenth":
        settings |= _WITH_RARE_FINDINGS.get(study.task, {})
    if study.task == "head" and not study.has_noise:
        if study.attendance == "present" and study.start != "extended":
            settings["rounds.count"] = 60  # Fedward would raise a smaller number, so that the head converges
        else:
            settings["training.penalties"] = [1]  # which keeps the few rounds
    if study.values >= {"program", "noise"}:
        # This noise exceeds the variances of the network. A choice of the best round would hide the harm.
        settings["privacy.filters"] = [{"name": "gaussianNoise", "maxNorm": 1, "multiplier": 10}]
        del settings["evaluation.metric"]
    has_dynunet = study.task == "ct" or (study.task == "pictures" and study.has_noise)
    if study.rule == "local" and has_dynunet:
        settings["model.local"] = ["*.norm*"]
    if study.attendance == "turbulent":
        settings |= {"rounds.count": 40, "training.localSteps": 2, "rounds.quorum": 2, "evaluation.every": 2}
    elif study.attendance != "present":
        settings["rounds.quorum"] = len(sites) - 1
    if study.start == "initial":
        settings["model.initial"] = {"file": "earlier/model.safetensors"}
    return settings


def absences_of(study):
    """Return the rounds that each site misses. The round after the last one stands for the final validation."""
    rounds = settings_of(study)["rounds.count"]
    patterns = {
        "present": {},
        "late": {"south": range(1, rounds // 3 + 1)},
        "outages": {"south": [2, 3], "west": [rounds - 1]},
        "departure": {"south": range(2 * rounds // 3 + 1, rounds + 2)},
        "turbulent": {"south": range(12, 19), "west": range(20, 34), "east": range(23, rounds + 2)},
    }
    return {site: list(missed) for site, missed in patterns[study.attendance].items()}


def write_job(file, settings, datasets, *, code=None):
    """Write a job with a default policy for each site in `datasets`, and a ConfigMap if there is `code`."""
    if settings.get("aggregation.algorithm") not in ROBUST_RULES:
        settings = {"aggregation.secure": False, **settings}  # masking is a factor of its own
    spec = {}
    for path, value in settings.items():
        *sections, field = path.split(".")
        section = spec
        for name in sections:
            section = section.setdefault(name, {})
        section[field] = value
    kind = {"apiVersion": "fedward.io/v1alpha1"}
    documents = [{**kind, "kind": "FederatedJob", "metadata": {"name": "study"}, "spec": spec}]
    for site, folder in datasets.items():
        dataset = {"name": settings["data.dataset"], "volume": {"hostPath": {"path": str(folder)}}}
        policy = {"datasets": [dataset | {"share": "statistics"}], "privacy": {"exactResults": True}}
        documents.append({**kind, "kind": "SitePolicy", "metadata": {"name": site}, "spec": policy})
    if code:
        documents.append({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code"}, "data": code})
    file.write_text(yaml.safe_dump_all(documents))
    return file


def write_study_job(folder, study):
    """Write a study's job, and return the options that its command needs."""
    code = {name: (_PROGRAMS / name).read_text() for name in _FILES.get(study.task, ())}
    datasets = {site: folder / "data" / site for site in sites_of(study)}
    write_job(folder / "job.yaml", settings_of(study), datasets if study.has_policies else {}, code=code)
    return [] if study.has_policies else [f"--site={site}={data}" for site, data in datasets.items()]
