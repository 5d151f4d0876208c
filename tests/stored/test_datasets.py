"""Datasets keep the cases, splits and folds that a release gave them, and copies and records stay usable."""

import hashlib
import json
import os
import shutil
from pathlib import Path

import pytest
from tests.stored import frozen
from tests.unit.imaging.datasets.case_records import entries
from tests.unit.imaging.datasets.paired_files import NUMBERS, lay_out
from tests.unit.imaging.datasets.sites import declare, nnunet, split_of

from fedward_cli.data.copies import changed_sources, check_copies, sources_of
from fedward_cli.errors import InputError
from fedward_imaging.datasets import Checked, Selection, record_folder
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.survey import survey
from fedward_protocol.datasets.inspection import RECORD_VARIABLE
from fedward_protocol.plan import Data, Fold

LAYOUTS = {
    "plain": ("images/{n}.png", "masks/{n}.png"),
    "patients": ("P{p}/{n}.png", "P{p}/{n}_roi.png"),
    "patients of a centre": ("site1_{p}/{n}.png", "site1_{p}/{n}_roi.png"),
    "split": ("train_x/{n}.png|val_x/{n}.png", "train_y/{n}.png|val_y/{n}.png"),
    "words": ("eye-{n}.png", "eye-{n}_ann.png|eye-{n}_bob.png"),
    "table": ("x/{n}.png", "y/{n}.png"),
    "classes": ("train/cyst/A{p}/{n}.png|train/solid/B{p}/{n}.png|test/cyst/C{p}/{n}.png", ""),
}


def read(root):
    """Return each case with its files, patient and split, as they follow from names and declarations alone."""
    dataset = open_dataset(root, Selection(Data(dataset="site"), 0))
    rows = []
    for placed in dataset.check(lambda folder: [Checked(case, image_digest=case.name) for case in folder.cases]).cases:
        files = [path.relative_to(root).as_posix() for path in placed.case.files]
        # The release had no name for the split of an unused case.
        rows.append([placed.case.name, files, placed.patient, placed.split if placed.split.is_used else ""])
    return rows


def test_cases_patients_and_split_are_those_of_the_release(tmp_path):
    then = frozen.expected(frozen.restore("readings", "0.4.0", tmp_path))
    roots = {name: lay_out(tmp_path / name, *patterns) for name, patterns in LAYOUTS.items()}
    declare(tmp_path / "words", maskNames="bob", patientPattern="-(.)")
    (tmp_path / "table/info.csv").write_text("file,patient\n" + "".join(f"{n}.png,K{n // 3}\n" for n in NUMBERS))

    assert {name: read(root) for name, root in roots.items()} == then["layouts"]
    if real := os.environ.get("FEDWARD_TEST_DATA"):
        for name, digest in then["public datasets"].items():
            assert hashlib.sha256(json.dumps(read(Path(real, name))).encode()).hexdigest() == digest, name


def test_each_fold_has_the_patients_that_the_release_gave_it(tmp_path):
    then = frozen.expected(frozen.restore("folds", "0.9.0", tmp_path))
    nnunet(tmp_path / "folded", [f"case{number}" for number in range(9)])

    folds = [split_of(tmp_path / "folded", fold=Fold(number=number, count=3)) for number in (1, 2, 3)]

    assert [[list(each.validation), list(each.test)] for each in folds] == then


@pytest.mark.parametrize("release", frozen.samples("copied-sites"))
def test_copied_sites_stay_usable_until_their_source_gets_another_opt_out(release, tmp_path):
    frozen.restore("copied-sites", release, tmp_path)
    frozen.relocate("copied-sites", release, tmp_path, "**/.copied-from.json")
    source = tmp_path / "divided"
    sites = list((tmp_path / "sites").iterdir())
    assert sources_of(sites) == {source}
    assert changed_sources(sites, tmp_path / "out") == []
    check_copies(sites)

    (source / "opt-out.txt").write_text("divided4\ndivided0")

    assert [each.reason for each in changed_sources(sites, tmp_path / "out")] == ["SourceChanged"]
    with pytest.raises(InputError, match="opt-outs"):
        check_copies(sites)


@pytest.mark.parametrize("release", frozen.samples("checked-cases"))
def test_a_record_of_checked_cases_changes_no_result_and_loses_a_patient_who_opts_out(release, tmp_path, monkeypatch):
    frozen.restore("checked-cases", release, tmp_path)
    frozen.relocate("checked-cases", release, tmp_path, "records/*/data-set")
    monkeypatch.setenv(RECORD_VARIABLE, str(tmp_path / "records"))
    root = tmp_path / "checked"
    (note,) = tmp_path.glob("records/*/data-set")
    record = note.parent.rename(record_folder(root))
    before = dict(entries(root))
    (root / "opt-out.txt").write_text("checked0")

    checked = survey(root)

    erased = before.keys() - dict(entries(root))
    stored = b"".join(path.read_bytes() for path in record.iterdir())
    assert erased
    assert not any(subject in stored for subject in erased)
    shutil.rmtree(record)
    assert checked == survey(root)
