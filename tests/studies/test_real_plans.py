"""A protection changes only its own fields in the plan of each real dataset."""

import os
from functools import cache
from pathlib import Path

import pytest
from tests.studies.jobs import PROTECTIONS, write_job
from tests.studies.reference import CHANGED_BY_POLICY, changed_fields, fields_of

from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job

pytestmark = [pytest.mark.thorough, pytest.mark.torch]

DATASETS = {
    "blood-cells": "cell",
    "brain-tumour": None,
    "breast-ultrasound": None,
    "glioblastoma": None,
    "head-neck": None,
    "heart": None,
    "hippocampus": None,
    "nodule-cubes": "suspicion",
    "nodules": "rating",
    "skin": "diagnosis",
    "vessels": None,
}
"""The folders in FEDWARD_TEST_DATA, each with the column to classify by, or None to segment."""
LISTED_CLASSES = {"skin": ["akiec", "bcc", "bkl", "df", "mel", "nv", "vasc"]}
"""The classes of the datasets in which some site has too few patients to name one."""

FEW_SITES = ("head-neck", "hippocampus", "vessels")
"""The datasets with fewer than the three sites that a secure sum needs."""
TOO_SMALL = "tcia05"
"""The site that has fewer patients than the default `minCases`, and so could not take part."""

_CLASS_SHARES = ("data.decisionWeights.*", "data.positiveShares.*")
_SCAN_STATISTICS = ("training.predictionChecks", "training.coarseProfile")
# Noise selects another recipe. It leaves the channels, their scaling, the labels and the classes as they are.
_RECIPE = (
    *("model.network.*", "model.trainable", "aggregation.*", "rounds.count", "rounds.patience", "rounds.deadlineS"),
    *("training.[!n]*", "evaluation.every", "evaluation.early", *_CLASS_SHARES),
)
_NOISY_SCORES = ("evaluation.noise.*", "evaluation.metric", "evaluation.direction", "sendsCountsAndSizes")
MAY_DIFFER = {
    "open": (*CHANGED_BY_POLICY, *_CLASS_SHARES),
    "secure": ("aggregation.secure", "training.weightCap"),
    "partial": ("privacy.filters*", "aggregation.serverLearningRate", "data.positiveShares.*", *_SCAN_STATISTICS),
    "noise": ("privacy.filters*", *_RECIPE),
    "private": (*_NOISY_SCORES, "data.validationFraction", *_RECIPE),
}
ALSO_DIFFERS = {
    ("head-neck", "private"): ("training.normalization.*",),  # ε does not cover the statistics behind a CT window
}
CLASSIFIED = [name for name, target in DATASETS.items() if target]
REFUSED = {*((name, "secure") for name in FEW_SITES), *((name, "noise") for name in CLASSIFIED)}
CASES = [(name, each) for name in DATASETS for each in MAY_DIFFER if (name, each) not in REFUSED]


def sites_in(dataset):
    if not (root := os.environ.get("FEDWARD_TEST_DATA")):
        pytest.skip("needs real scans in FEDWARD_TEST_DATA")
    folder = Path(root, dataset)
    if (folder / "dataset.json").exists():
        return {dataset: folder}
    return {site.name: site for site in sorted(folder.iterdir()) if site.is_dir() and site.name != TOO_SMALL}


@pytest.fixture(scope="module")
def plan(tmp_path_factory):
    @cache
    def plan(dataset, protection):
        sites = sites_in(dataset)
        settings = {"model.auto": {"effort": "quick"}, "data.dataset": "real", "sites.names": list(sites)}
        if target := DATASETS[dataset]:
            settings["data.targets"] = [{"name": target, "classes": LISTED_CLASSES.get(dataset)}]
        settings |= PROTECTIONS.get(protection, {})
        with_policies, given = ({}, sites) if protection == "open" else (sites, {})
        file = write_job(tmp_path_factory.mktemp("plan") / "job.yaml", settings, with_policies)
        job = configure_job(load_job(file, [], given), lambda _: None, file.with_name("out"))
        return fields_of(job.check_local().plan().model_dump(mode="json", by_alias=True, exclude={"job"}))

    return plan


@pytest.mark.parametrize(("dataset", "protection"), CASES)
def test_a_protection_changes_only_its_own_fields(plan, dataset, protection):
    plain, protected = plan(dataset, "policy"), plan(dataset, protection)
    patterns = MAY_DIFFER[protection] + ALSO_DIFFERS.get((dataset, protection), ())

    assert protected != plain
    assert not changed_fields(plain, protected, patterns)


@pytest.mark.parametrize("dataset", CLASSIFIED)
def test_a_linear_head_under_a_noisy_filter_is_refused(plan, dataset):
    with pytest.raises(InputError, match="differentialPrivacy"):
        plan(dataset, "noise")
