"""Folders of local runs whose sites have placed their patients as trainers do, without any training."""

import json
import os

import nibabel
import numpy as np
import pytest
from tests.unit.imaging.datasets.repeated_scans import picture_of
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.folders.trained_model import lineage_of
from fedward_cli.local.cohorts import ensure_key
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.files import write_file

AFFINE = np.array([[2.0, 0, 0, -60], [0, 2, 0, -50], [0, 0, 5, 20], [0, 0, 0, 1]])


def scan_of(patient, *, is_brighter=False, side=64):
    """Return a thin volume. Its brighter version is a near-duplicate."""
    plane = np.asarray(picture_of(patient).resize((side, side)), np.float32)
    if is_brighter:
        plane = 255 * (plane / 255) ** 0.6
    return np.stack([plane + depth for depth in range(4)], axis=-1)


def write_scans(root, scans, split=None, affine=AFFINE):
    """Write or extend a dataset of these volumes by name, each with the mask of a tumour."""
    for name, scan in scans.items():
        mask = np.zeros(scan.shape, np.uint8)
        mask[4:14, 4:14, 1:3] = 1
        for kind, voxels in (("images", scan), ("masks", mask)):
            (root / kind).mkdir(parents=True, exist_ok=True)
            nibabel.save(nibabel.Nifti1Image(voxels, affine), root / kind / f"{name}.nii")
    (root / "dataset.json").write_text(json.dumps({"channel_names": ["image"], "labels": {"tumour": 1}}))
    if split:
        (root / "split.json").write_text(json.dumps(split))
    return root


def tumour_plan(data=None, **sections):
    data = {"dataset": "scans", "modalities": ["image"], "regions": {"tumour": ["tumour"]}} | (data or {})
    return a_plan(data=data, training={"patch": [32, 32, 4], "spacing": [2, 2, 5]}, **sections)


def recorded_run(out, sites, parent=None, external=(), data=None, before_cohorts=lambda run, plan: None):
    """Return a run on the folders `sites` that starts from the model of the run `parent`."""
    plan = tumour_plan(data, sites=sorted(sites), job={"name": out.name, "namespace": "a", "uid": f"uid-of-{out.name}"})
    changes = {"evaluation": plan.evaluation.model_copy(update={"external_sites": tuple(external) or None})}
    if set(external) == set(sites):
        changes["rounds"] = plan.rounds.model_copy(update={"count": 0})
    run = Folder(out)
    run.make()
    if parent:
        run.weights.symlink_to(parent.model)
        changes["model"] = plan.model.model_copy(update={"initial": "e" * 64})
        changes["ancestors"] = lineage_of(parent.model)
    plan = plan.model_copy(update=changes)
    write_file(run.plan, plan.canonical())
    write_file(run.attempt, json.dumps({"data": {site: str(folder) for site, folder in sites.items()}}))
    ensure_key(run)
    before_cohorts(run, plan)
    for site, folder in sites.items():
        _fix_cohort(run, site, folder, Selection.for_job(plan, is_external=site in external))
    return run


def _fix_cohort(run, site, folder, selection):
    cohort = CohortFolder.of_trainer(run.trainer(site))
    write_file(cohort.data, os.fsencode(folder.resolve()))
    write_file(cohort.key, key_file(run).read_bytes())
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(VARIABLE, str(cohort.path))
        dataset = open_dataset(folder, selection)
        cases_of_job(dataset.check(case_reader(dataset.channels)))
    cohort.found.rename(cohort.fixed)
