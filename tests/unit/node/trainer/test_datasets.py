"""Reading datasets from hospitals' folders."""

import contextlib
import io
import json
import logging
import re
import shutil
import unicodedata
from pathlib import Path

import nibabel
import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from tests.loading import load
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.node.trainer import brats_folders as folders

from fedward_imaging.datasets import Case, CaseTable, Checked, Snapshot, Volume
from fedward_imaging.datasets.regions import region_codes
from fedward_imaging.datasets.splits.split import split_cases
from fedward_imaging.datasets.splits.suspects import find_suspects
from fedward_imaging.datasets.views import inspect
from fedward_imaging.datasets.writing import group_cases
from fedward_node.trainer.main import EXIT_REFUSED, main
from fedward_protocol.datasets.inspection import LONGEST_REPORT, Inspection, Obstacle, Problem
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

SPLEEN = Data(dataset="spleen", modalities=("ct",), regions={"organ": ("Spleen",)})


def names(root, **data):
    """Load a folder; return the names of its training and validation cases, and how many were skipped."""
    split = load(root, Data(dataset="brats", **data), 0, lambda _: lambda case, scan: case.name)
    return split.training, split.validation, split.skipped


def file(root, suffix, index=2):
    name = folders.NAMES["brats2023"].format(index)
    return root / name / f"{name}-{suffix}.nii.gz"


def rewrite(path, change, affine=None):
    stored = nibabel.load(path)
    folders.save(path, change(np.asanyarray(stored.dataobj)), stored.affine if affine is None else affine)


def cut(path):
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])


def flatten(path):
    rewrite(path, lambda values: values[..., 0])


def mark(value, voxels=1):
    """Return a change of the first voxels."""
    return lambda values: np.where(np.arange(values.size).reshape(values.shape) < voxels, value, values)


SHIFTED = np.eye(4) + np.array([[0, 0, 0, 2]] + [[0] * 4] * 3)

BAD = {
    "no label map": (lambda root: file(root, "seg").unlink(), Reason.LABEL_MISSING, "no label map"),
    "label map cut short": (lambda root: cut(file(root, "seg")), Reason.CASE_UNREADABLE, "truncated"),
    "another label": (lambda root: rewrite(file(root, "seg"), mark(9, 17)), Reason.LABEL_CONVENTION, "label 9"),
    "fractions": (lambda root: rewrite(file(root, "seg"), mark(0.5)), Reason.CASE_UNREADABLE, "holds 0.5"),
    "no flair": (lambda root: file(root, "t2f").unlink(), Reason.MODALITY_MISSING, "no t2f"),
    "image cut short": (lambda root: cut(file(root, "t1c")), Reason.CASE_UNREADABLE, "truncated"),
    "a 2D label map": (lambda root: flatten(file(root, "seg")), Reason.CASE_UNREADABLE, "not a 3D image"),
    "a 2D image": (lambda root: flatten(file(root, "t1c")), Reason.CASE_UNREADABLE, "not a 3D image"),
    "no NIfTI": (lambda root: file(root, "t1n").write_bytes(b"hello"), Reason.CASE_UNREADABLE, "not a valid NIfTI"),
    "NaN": (lambda root: rewrite(file(root, "t1n"), lambda v: v * np.nan), Reason.CASE_UNREADABLE, "NaN"),
    "another shape": (lambda root: rewrite(file(root, "t2w"), lambda v: v[:-1]), Reason.AFFINE_MISMATCH, "resample"),
    "another place": (
        lambda root: rewrite(file(root, "t2w"), abs, SHIFTED * [1, 2, 1, 1]),
        Reason.AFFINE_MISMATCH,
        "voxel by voxel",
    ),
    "a link to itself": (
        lambda root: (file(root, "t1n").unlink(), file(root, "t1n").symlink_to(file(root, "t1n").name)),
        Reason.CASE_UNREADABLE,
        "damaged",
    ),
}


@pytest.mark.parametrize(("harm", "reason", "detail"), BAD.values(), ids=BAD.keys())
def test_a_bad_case_is_skipped_and_counted_or_stops_the_site(harm, reason, detail, tmp_path, caplog):
    before = names(folders.brats(tmp_path, 6))
    harm(tmp_path)
    with caplog.at_level(logging.WARNING):
        training, validation, skipped = names(tmp_path)
    bad = folders.NAMES["brats2023"].format(2)
    assert skipped == 1
    assert [training, validation] == [[name for name in half if name != bad] for half in before[:2]]
    assert bad in caplog.text
    with pytest.raises(RefusedError, match=detail) as refused:
        names(tmp_path, unreadable_cases="stop")
    assert refused.value.reason is reason
    assert "BraTS-GLI" not in str(refused.value), "the sentence may travel to the hub"
    found = inspect(tmp_path)
    # A job with channel dropout can use a case that only lacks a channel.
    problems = {} if reason is Reason.MODALITY_MISSING else {Problem(reason.value): 1}
    assert (found.cases, found.complete, found.problems) == (6, 6 - len(problems), problems)


def add_axis(root):
    for index in range(4):
        rewrite(file(root, "seg", index), lambda values: values[..., None])


def scale(root):
    for index in range(4):
        rewrite(file(root, "seg", index), lambda values: values * 1.00000002)


def turn(root):
    """Store images from left to right, with rounding errors in an affine."""
    for path in root.glob("*/*.nii.gz"):
        affine = np.diag([-1.0, 1, 1, 1])
        affine[0, 3] = 15 + 1e-3 * ("t1c" in path.name)
        rewrite(path, lambda values: values[::-1], affine)


def link(root):
    elsewhere = root.parent / "elsewhere"
    elsewhere.mkdir()
    for case in list(root.iterdir()):
        case.rename(elsewhere / case.name)
        case.symlink_to(elsewhere / case.name)
    (root / "loop").symlink_to(root)


def unpack(root):
    for path in root.glob("*/*-t1c.nii.gz"):
        nibabel.save(nibabel.load(path), path.with_name(path.name.replace("-t1c.nii.gz", "-T1C.nii")))
        path.unlink()


@pytest.mark.parametrize("change", [add_axis, scale, turn, link, unpack])
def test_harmless_differences_are_accepted(change, tmp_path):
    root = folders.brats(tmp_path / "data", 4)
    before = names(root)
    change(root)
    assert names(root) == before
    assert inspect(root).complete == 4


def test_a_folder_that_cannot_be_opened_is_skipped_and_counted(tmp_path, monkeypatch):
    import os

    folders.brats(tmp_path, 4)
    (tmp_path / "lost+found").mkdir()  # every ext4 disk has one, so it does not count
    (tmp_path / "P8").mkdir()
    (tmp_path / "P9").symlink_to("/archive/P9")
    scan = os.scandir

    def guarded(path):
        if Path(path).name in ("lost+found", "P8"):
            raise PermissionError(13, "Permission denied", str(path))
        return scan(path)

    monkeypatch.setattr(os, "scandir", guarded)  # tests may run as root, who may open everything
    assert names(tmp_path)[2] == 0
    assert inspect(tmp_path).problems == {Problem.FOLDER_UNREADABLE: 2}


@pytest.mark.parametrize("default", [[1, 1, 1, 1], [-1, -1, 1, 1]], ids=["nibabel", "SimpleITK"])
@pytest.mark.parametrize("lost", ["seg", "t1c"])
def test_a_missing_header_is_named(lost, default, tmp_path):
    folders.brats(tmp_path, 1)
    for path in tmp_path.glob("*/*"):
        rewrite(path, abs, np.diag(default) if lost in path.name else SHIFTED)
    with pytest.raises(RefusedError, match=r"lost the position in its header.*copy the affine"):
        names(tmp_path)


def write_list(root, document):
    root.mkdir(exist_ok=True)
    (root / "dataset.json").write_text(json.dumps(document))


def organ(root, layout, value=1, name="spleen_{}"):
    """Write an organ in CT with a second label, "rest"."""
    images, depths = zip(*map(folders.draw, range(4)), strict=True)
    entries = []
    for index in range(4):
        case, suffix = name.format(index), "" if layout == "decathlon" else "_0000"
        folders.save(root / f"imagesTr/{case}{suffix}.nii.gz", images[index]["t2f"] - 50)
        folders.save(root / f"labelsTr/{case}.nii.gz", np.choose(depths[index], [0, value, value, 9]).astype(np.uint8))
        entries.append({"image": f"./imagesTr/{case}.nii.gz", "label": f"./labelsTr/{case}.nii.gz"})
    if layout != "decathlon":
        labels = {"Background": 0, "spleen": value, "rest": 8, "all": [value, 8], "ignore": 9}
        document = {"channel_names": {"0": "CT"}, "labels": labels, "file_ending": ".nii.gz", "numTraining": 4}
        if layout == "nnunet with paths":
            (root / "imagesTr").rename(root / "scans")
            entries = {
                f"case {number}": {"images": [f"scans/{name.format(number)}_0000.nii.gz"], "label": entry["label"]}
                for number, entry in enumerate(entries)
            }
            document["dataset"] = entries
        write_list(root, document)
    else:
        labels = {"0": "background", str(value): "spleen", "9": "rest"}
        write_list(root, {"modality": {"0": "CT"}, "labels": labels, "training": entries})
    return root


@pytest.mark.parametrize("layout", ["decathlon", "nnunet", "nnunet with paths"])
def test_an_organ_is_found_by_its_labels_name(layout, tmp_path):
    root = organ(tmp_path / "Müller", layout, value=5)
    codes, parts = region_codes(find_cases(root).labels, SPLEEN)
    split = load(
        root, SPLEEN, 0, lambda _: lambda case, scan: (parts[codes[scan.labels]] == 1).sum() / (scan.labels == 5).sum()
    )
    assert split.training + split.validation == [1.0] * 4
    assert (inspect(root).complete, find_cases(root).format) == (4, layout.split()[0])
    with pytest.raises(RefusedError, match="names 'liver'; the dataset's labels are spleen, rest") as refused:
        region_codes(find_cases(root).labels, SPLEEN.model_copy(update={"regions": {"organ": ("liver",)}}))
    assert refused.value.reason is Reason.LABEL_CONVENTION


@pytest.mark.parametrize(
    ("layout", "values"),
    [("brats2018", [2, 1, 4]), ("brats2021", [2, 1, 4]), ("brats2023", [2, 1, 3]), ("decathlon", [1, 2, 3])],
)
def test_every_brats_release_has_the_same_regions(layout, values, tmp_path):
    root = folders.decathlon(tmp_path, 2) if layout == "decathlon" else folders.brats(tmp_path, 2, layout)
    codes, parts = region_codes(find_cases(root).labels, Data(dataset="brats"))
    assert parts[codes[[0, *values]]].sum(axis=1).tolist() == [0, 1, 2, 3]
    assert (names(root)[2], inspect(root).complete) == (0, 2)


def test_a_dataset_json_of_another_kind_does_not_hide_brats(tmp_path):
    folders.brats(tmp_path, 2)
    write_list(tmp_path, {"modality": {"0": "MRI", "1": "MRI"}, "labels": {}, "training": []})
    assert names(tmp_path)


def relabel(root, old, new):
    for path in root.glob("*/*seg.nii.gz"):
        rewrite(path, lambda values: np.where(values == old, new, values).astype(np.uint8))
    return root


def make_scans(root):
    for index in range(3):
        (root / f"{index}.dcm").touch()


def make_brats(root):
    folders.brats(root, 1)


LABELS = {
    "3 instead of 4": (lambda root: relabel(folders.brats(root, 3, "brats2018"), 4, 3), {}, "data.format to brats2023"),
    "4 instead of 3": (lambda root: relabel(folders.brats(root, 3), 3, 4), {}, "set data.format to brats2021"),
    "masks": (lambda root: relabel(folders.brats(root, 3), 1, 255), {}, "3 of 3.*label 255"),
    "an organ without regions": (lambda root: organ(root, "nnunet"), {"modalities": ["ct"]}, "set data.regions"),
}
FORMATS = {
    "scans of another kind": (make_scans, {}, "among 3 .dcm files; give the folder that holds both"),
    "a list of nothing": (lambda root: write_list(root, [1]), {}, "must have"),
    "a list without an end": (lambda root: (root / "dataset.json").write_text("[" * 100_000), {}, "32 levels"),
    "two lists": (lambda root: [write_list(root / name, {}) for name in "ab"], {}, "several datasets"),
    "another format": (make_brats, {"format": "nnunet"}, "laid out as brats2023"),
}
MODALITIES = {
    "another channel": (make_brats, {"modalities": ["pet"]}, "has t1c"),
    "one channel twice": (make_brats, {"modalities": ["t1c", "T1ce"]}, "twice"),
}
UNUSABLE = {
    Reason.DATASET_EMPTY: {"empty": (lambda root: root, {}, "missing or empty")},
    Reason.DATASET_FORMAT_UNKNOWN: FORMATS,
    Reason.LABEL_CONVENTION: LABELS,
    Reason.MODALITY_MISSING: MODALITIES,
}


@pytest.mark.parametrize(
    ("reason", "make", "data", "detail"),
    [pytest.param(reason, *row, id=name) for reason, rows in UNUSABLE.items() for name, row in rows.items()],
)
def test_an_unusable_data_set_is_refused_with_a_hint(reason, make, data, detail, tmp_path):
    make(tmp_path)

    def prepare(folder):
        region_codes(folder.labels, Data(dataset="brats"))
        return lambda case, _: case.name

    with pytest.raises(RefusedError, match=detail) as refused:
        load(tmp_path, Data(dataset="brats", **data), 0, prepare)
    assert refused.value.reason is reason


cohorts = st.lists(st.integers(0, 999), unique=True, min_size=2, max_size=39)


@given(cohorts, st.floats(0.01, 0.99), st.integers(0, 2**31 - 1))
def test_the_split_depends_only_on_patients_names_and_the_seed(numbers, fraction, seed):
    data = Data(dataset="brats", validation_fraction=fraction)

    def held_out(numbers):
        cases = [Case(f"BraTS-GLI-{number:05}-{visit:03}", {}, None) for number in numbers for visit in (0, 1)]
        sides = split_cases(
            CaseTable(Snapshot(Path()), "brats", tuple(cases), (), {}), [Checked(case) for case in cases], data, seed
        )
        assert sides[::2] == sides[1::2], "both visits of a patient are on one side"
        return {case.name[:-4] for case, side in zip(cases, sides, strict=True) if side == "validation"}

    found = held_out(numbers)
    assert 1 <= len(found) < len(numbers)
    assert abs(len(found) - fraction * len(numbers)) <= 1
    assert held_out(numbers[::-1]) == found
    assert len((held_out([*numbers, 1000]) ^ found) - {"BraTS-GLI-01000"}) <= 1


NUMBERED = [f"P_{number}" for number in range(10)]


@pytest.mark.parametrize(
    ("cases", "pattern", "patients", "is_suspected"),
    [
        (["sub-01_ses-1", "sub-01_ses-2"], None, ["sub-01", "sub-01"], False),
        (NUMBERED, None, NUMBERED, False),
        (["P01_a", "P01_b", "P02_a"], None, ["P01_a", "P01_b", "P02_a"], True),
        (["P01", "P01_copy", "P02"], None, ["P01", "P01_copy", "P02"], True),
        ([*NUMBERED, "P_2 - Copy"], None, [*NUMBERED, "P_2 - Copy"], True),
        (["P1", "P2", "P2 (copy)"], None, ["P1", "P2", "P2 (copy)"], True),
        (["P01a", "P01b", "P02a"], None, ["P01a", "P01b", "P02a"], True),
        (["P01a", "P02a", "P03a"], None, ["P01a", "P02a", "P03a"], False),
        (["P01_a", "P01_b", "P02_a"], r"^(P\d+)", ["P01", "P01", "P02"], False),
        (["P01_a", "other"], r"^(P\d+)", ["P01", "other"], False),
    ],
)
def test_the_patient_is_read_from_the_name_or_else_suspected(cases, pattern, patients, is_suspected):
    named = tuple(Case(name, {"ct": Volume(Path(name))}, None) for name in cases)
    assert group_cases(named, pattern) == patients
    data = Data(dataset="site", patient_pattern=pattern)
    assert (
        bool(find_suspects(CaseTable(Snapshot(Path()), "pairs", named, (), {}), data, may_use_classes=True))
        == is_suspected
    )


def test_the_hospitals_own_split_is_used_with_any_unicode_normalisation(tmp_path):
    for index, name in enumerate(("Müller", "Öz", "Ali")):
        folders.brats_case(tmp_path, index, name=unicodedata.normalize("NFD", name))
    split = {"training": ["Müller"], "validation": [unicodedata.normalize("NFC", "Öz")]}
    (tmp_path / "split.json").write_text(json.dumps(split))
    training, validation, _ = names(tmp_path)
    assert [unicodedata.normalize("NFC", name) for name in training + validation] == ["Müller", "Öz"]


CASES = [folders.NAMES["brats2023"].format(index) for index in range(3)]


def test_an_invalid_split_is_refused(tmp_path):
    folders.brats(tmp_path, 3)
    (tmp_path / "split.json").write_text(json.dumps({"training": CASES})[:-1])
    with pytest.raises(RefusedError, match="invalid JSON") as refused:
        names(tmp_path)
    assert refused.value.reason is Reason.MALFORMED
    assert "BraTS-GLI" not in str(refused.value)
    assert inspect(tmp_path) == Inspection(obstacle=Obstacle.MALFORMED)


# ---------------------------------------------------------------- the daily inspection


def run_inspection(root, layout):
    """Inspect a folder; return exit code, output, errors and the report."""
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as err:
        report = root.parent / f"{root.name}.json"
        code = main(["inspect", "--data", str(root), "--format", layout, "--report", str(report)])
    return code, out.getvalue(), err.getvalue(), report.read_text()


def test_files_of_unknown_formats_are_counted(tmp_path):
    (tmp_path / "data/one").mkdir(parents=True)
    for name in ("a.png", "one/b.png", ".hidden"):
        (tmp_path / "data" / name).touch()
    code, out, _, report = run_inspection(tmp_path / "data", "files")
    assert (code, Inspection.read(report)) == (0, Inspection(cases=2, labelled=0, complete=2, problems={}))
    assert out == "2 cases, 0 labelled, 2 complete\n"


def test_a_data_set_that_cannot_be_inspected_has_one_reason(tmp_path):
    (tmp_path / "data").mkdir()
    code, out, _, report = run_inspection(tmp_path / "data", "auto")
    assert (code, Inspection.read(report)) == (EXIT_REFUSED, Inspection(obstacle=Obstacle.DATASET_EMPTY))
    assert out == "cannot be inspected: DatasetEmpty\n"


def test_the_longest_report_fits_a_containers_termination_message():
    most = 10_000_000
    report = Inspection(cases=most, labelled=most, complete=most, problems=dict.fromkeys(Problem, most))
    assert len(report.write().encode()) <= LONGEST_REPORT


@pytest.mark.parametrize("text", ["", "{", "[]", "null", '{"cases": -1}', '{"cases": 1, "names": ["a"]}', "[" * 9999])
def test_an_invalid_report_is_refused(text):
    assert Inspection.read(text) is None


@pytest.fixture(scope="module")
def pattern(tmp_path_factory):
    """Cases with many problems, whose names are replaced."""
    root = tmp_path_factory.mktemp("pattern")
    for index in range(4):
        folders.brats_case(root, index, name=f"@{index}")
    (root / "@0/@0-seg.nii.gz").write_bytes(b"no label map")
    (root / "@1/@1-t1n.nii.gz").rename(root / "@1/@1-misnamed.nii.gz")
    (root / "@2/@2-t2w.nii.gz").unlink()
    (root / "@2/@2-t2w.nii.gz").symlink_to("@2-t2w.nii.gz")
    folders.save(root / "@3/@3-seg.nii.gz", np.full((16, 16, 16), 77, np.uint8))
    code, out, err, _ = run_inspection(root, "brats2023")
    assert (code, err) == (0, "")
    assert out == "4 cases, 3 labelled, 0 complete; CaseUnreadable 2, LabelConvention 1, ModalityMissing 1\n"
    return root


def is_plain(name):
    """Return whether a name has no meaning, such as a hidden file, a split, a layout's folder or a list of opt-outs.

    Each word with a meaning has two Latin letters in a row, so this also leaves out those that are added later.
    """
    return not name.startswith(".") and not re.search("[a-z]{2}", name, re.IGNORECASE)


def as_macos_compares(name):
    return unicodedata.normalize("NFD", name).casefold()


# What file systems take; "-" stands between a name and its suffix, and may stand in the name as well.
FILE_NAMES = st.text(
    st.characters(exclude_characters="/\0", exclude_categories=("Cs", "Cn")), min_size=1, max_size=40
).filter(lambda name: is_plain(name) and len(name.encode()) < 200)


@settings(max_examples=20)
@given(names=st.lists(FILE_NAMES, min_size=4, max_size=4, unique_by=as_macos_compares))
@example(names=["Müller, Anna", "van der Berg-Smith", "O'Neill 1961", "patient_17"])
def test_the_report_does_not_depend_on_names(pattern, tmp_path_factory, names):
    root = tmp_path_factory.mktemp("named")
    for index, name in enumerate(names):
        (root / name).mkdir()
        for file in sorted((pattern / f"@{index}").iterdir()):
            new = root / name / file.name.replace(f"@{index}", name)
            new.symlink_to(new.name) if file.is_symlink() else shutil.copyfile(file, new)
    assert run_inspection(root, "brats2023") == run_inspection(pattern, "brats2023")
    shutil.rmtree(root)
