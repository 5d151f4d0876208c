"""A run of an earlier release is reused exactly if today's release reads its unchanged files alike."""

import shutil
from contextlib import chdir, nullcontext

import pytest
from tests.unit.cli import runs
from tests.unit.imaging.datasets.sites import NAMES, boxes, declare, nnunet, noise, save

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.folders.run_data import digests_folder
from fedward_cli.local.attempts import begin, check_up_to_date
from fedward_cli.local.cohorts import cohort_variables, ensure_key
from fedward_cli.local.numbering import run_folder
from fedward_cli.local.outdated import changed_sites, reading_data
from fedward_cli.local.request import Request
from fedward_cli.records import RESULT, write_record
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_protocol.datasets.enrolment import CohortFolder

PROGRAM = "import fedward\nfederation = fedward.connect({})\ncases = federation.cases()\n"
PATIENTS = {name: f"P{number // 2}" for number, name in enumerate(NAMES)}

MISREADINGS = {
    "none": lambda root: None,
    "other names for the same patients": lambda root: declare(root, patients={a: b * 2 for a, b in PATIENTS.items()}),
    "labels exchanged": lambda root: save(root / "labelsTr/case1.nii.gz", boxes(2, 1)),
    "other voxels": lambda root: save(root / "imagesTr/case1_0000.nii.gz", noise("other")),
    "patients lost": lambda root: declare(root, patients={name: name for name in NAMES}),
    "opt-out missed": lambda root: (root / "opt-out.txt").unlink(),
    "case overlooked": lambda root: [path.unlink() for path in root.glob("*/case1*")],
    "case called damaged": lambda root: (root / "labelsTr/case1.nii.gz").write_bytes(b"?"),
}


def train_on(folder, plan, root, monkeypatch):
    """Fix a run's cohort as its trainer would."""
    ensure_key(folder)
    cohort = CohortFolder.of_trainer(folder.trainer("north"))
    cohort.path.mkdir(parents=True)
    cohort.data.write_text(str(root))
    shutil.copy(key_file(folder), cohort.key)
    with monkeypatch.context() as patch:
        for name, value in cohort_variables(folder).items():
            patch.setenv(name, value)
        dataset = open_dataset(root, Selection.for_program(plan))
        cases_of_job(dataset.check(case_reader(dataset.channels)))
    cohort.found.rename(cohort.fixed)


@pytest.mark.parametrize("state", ["Completed", "Stopped"])
@pytest.mark.parametrize("misreading", MISREADINGS)
def test_a_run_notices_that_its_files_were_misread(misreading, state, tmp_path, monkeypatch):
    root = nnunet(tmp_path / "data", patients=PATIENTS)
    (root / "opt-out.txt").write_text("case5\n")
    (tmp_path / "fit.py").write_text(PROGRAM)
    job = Request(tmp_path / "fit.py", {"north": root}, overrides=["data.modalities=[CT]"]).job()
    folder = Folder(tmp_path / "runs/fit")
    folder.make()
    plan = begin(folder, job).plan
    result = runs.result(state=state)
    with reading_data(folder, plan, job.data_folders()):
        write_record(folder.out / RESULT, result)
    # The earlier release has taken the files for what this copy holds.
    as_misread = shutil.copytree(root, tmp_path / "misread")
    MISREADINGS[misreading](as_misread)
    train_on(folder, plan, as_misread, monkeypatch)
    (digests_folder(folder) / "north.release").unlink()
    is_same = misreading in list(MISREADINGS)[:2]

    said = []
    with chdir(tmp_path), run_folder(job, None, said.append) as found:
        assert (found.resolve() == folder.out) == is_same, said
    assert any("differently" in line for line in said) != is_same
    assert changed_sites(folder, job.data_folders()) == ([] if is_same else ["north"])
    if state == "Completed":
        with nullcontext() if is_same else pytest.raises(InputError, match="differently"):
            check_up_to_date(result, folder, job.data_folders())
