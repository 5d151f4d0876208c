"""A dataset that would be misread stops, one declaration settles it, and sound data that resemble it are read."""

import json

import nibabel
import numpy as np
import pytest
from PIL import Image

from fedward_imaging.datasets import Selection, explain
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.survey import survey
from fedward_node.trainer.inspection import write_report
from fedward_protocol.datasets.inspection import MIN_CASES_VARIABLE, Obstacle, Report
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

X, Y = np.ogrid[:32, :32]
DISC = (X - 16) ** 2 + (Y - 16) ** 2 < 36
SPOT = (X - 5) ** 2 + (Y - 5) ** 2 < 20
Z = np.arange(16)
ROD = DISC[..., None] & (Z >= 2) & (Z < 13)
SPARSE = ROD & (Z % 3 == 0)
BODY = np.broadcast_to(((X - 16) ** 2 + (Y - 16) ** 2 < 14**2)[..., None], ROD.shape)
CT = np.where(BODY, 20 + 90 * ROD, -1000)
NAMED_CT = {"channel_names": {"0": "CT"}}


def picture(path, values):
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(np.asarray(values, np.uint8)).save(path)


def describe(root, **description):
    (root / "dataset.json").write_text(json.dumps(description))
    return root


def pictures(root, masks, mask_path="masks/{}.png"):
    for number, mask in enumerate(masks):
        name = f"case{number:02}"
        picture(root / f"images/{name}.png", np.random.default_rng(number).integers(0, 256, (32, 32)))
        picture(root / mask_path.format(name), mask)
    return root


def volumes(root, pairs):
    for number, (scan, mask) in enumerate(pairs):
        noisy = scan + np.random.default_rng(number).normal(0, 10, scan.shape)
        for folder, values in (("images", noisy), ("masks", mask)):
            (root / folder).mkdir(exist_ok=True)
            nibabel.save(nibabel.Nifti1Image(values.astype(np.int16), np.eye(4)), root / folder / f"case{number}.nii")
    return root


def table(root, **columns):
    rows = [",".join(["image", *columns])]
    for number, cells in enumerate(zip(*columns.values(), strict=True)):
        picture(root / f"images/{number}.png", np.random.default_rng(number).integers(0, 256, (16, 16)))
        rows.append(",".join([f"images/{number}.png", *cells]))
    (root / "labels.csv").write_text("\n".join(rows))
    return root


def read(root, **selection):
    """Return the number of marked voxels of each case that a trainer would use."""
    dataset = open_dataset(root, Selection(**selection))
    checked = dataset.check(scan_reader(dataset.channels, lambda _, scan: np.count_nonzero(scan.labels)))
    return [each.checked.kept for each in checked.used]


def refusal(root, **selection):
    with pytest.raises(RefusedError) as refused:
        read(root, **selection)
    assert refused.value.reason is Reason.DATASET_FORMAT_UNKNOWN
    assert "case0" not in refused.value.detail
    return explain(refused.value)


def codes(root, **options):
    return {each.code for each in survey(root, **options).notices}


@pytest.mark.parametrize("healthy", [0, 6])
@pytest.mark.parametrize("mask_path", ["masks/{}.png", "masks/lesion/{}.png"])
def test_black_lesions_on_white_stop_until_the_label_is_named(tmp_path, healthy, mask_path):
    pictures(tmp_path, [255 * ~DISC] * 3 + [np.full((32, 32), 255)] * healthy, mask_path)
    paths = {"scanPath": "images/{case}.png", "maskPath": "masks/{label}/{case}.png"} if "lesion" in mask_path else {}

    assert '"labels": {"background": 255, "lesion": 0}' in refusal(describe(tmp_path, **paths))
    inverted = describe(tmp_path, labels={"background": 255, "lesion": 0}, **paths)
    assert read(inverted) == [DISC.sum()] * 3 + [0] * healthy
    assert read(describe(tmp_path, labels={"lesion": 255}, **paths))[0] == (~DISC).sum()


def test_inverted_masks_stop_a_classifier_of_lesions(tmp_path):
    table(tmp_path, grade=["low", "high"] * 2)
    for number in range(4):
        picture(tmp_path / f"masks/{number}.png", 255 * ~DISC[8:24, 8:24])
    selection = {"data": Data(dataset="d", lesion="lesion"), "targets": {"grade": ()}}

    assert "inverted" in refusal(tmp_path, **selection)
    assert read(describe(tmp_path, labels={"background": 255, "lesion": 0}), **selection) == [DISC.sum()] * 4


@pytest.mark.parametrize(
    "masks",
    [
        pytest.param([X + Y >= 0] * 6 + [X + Y > 20, X + 0 * Y > 9, X + Y > 44], id="tiles of a tumour"),
        pytest.param([(X + Y > 3) & (abs(Y - 16) > 3)] * 4, id="cropped lungs"),
        pytest.param([~((X > 1) & (X < 30) & (Y > 1) & (Y < 30))] * 4, id="a frame"),
        pytest.param([DISC] * 3 + [~DISC], id="one odd mask"),
        pytest.param([~DISC] + [X + Y < 0] * 3, id="the only mask"),
    ],
)
def test_masks_that_only_resemble_inverted_ones_are_read(tmp_path, masks):
    assert read(pictures(tmp_path, [255 * mask for mask in masks])) == [mask.sum() for mask in masks]


@pytest.mark.parametrize(
    ("organ", "tumour", "labels"),
    [([1], [2], {"liver": 1}), ([255, 0, 0], [0, 0, 255], {"liver": "#ff0000"})],
    ids=["numbers", "colours"],
)
def test_an_unnamed_label_of_several_patients_stops_and_that_of_one_is_skipped(tmp_path, organ, tumour, labels):
    plain = np.squeeze(DISC[..., None] * organ)
    with_tumour = plain + np.squeeze(SPOT[..., None] * tumour)
    describe(pictures(tmp_path, [with_tumour] * 2 + [plain] * 6), labels=labels)

    assert "case00, case01" in refusal(tmp_path)
    assert len(read(describe(tmp_path, labels=labels, patients={"case00": "A", "case01": "A"}))) == 6
    assert len(read(describe(tmp_path, labels=labels, setAside=["case00", "case01"]))) == 6


def test_a_named_label_of_a_minority_is_read(tmp_path):
    pictures(tmp_path, [DISC + 2 * SPOT] * 2 + [DISC] * 6)
    assert len(read(describe(tmp_path, labels={"liver": 1, "ignore": 2}))) == 8


def test_skipped_slices_stop_until_they_are_declared_either_way(tmp_path):
    volumes(tmp_path, [(CT, SPARSE)] * 3 + [(CT, ROD), (CT, 0 * ROD), (CT, 0 * ROD)])

    assert '"emptySlices": "undrawn"' in refusal(tmp_path)
    assert "SlicesSkipped" in codes(tmp_path, selection=Selection(refuses_misreadings=False))
    assert len(read(describe(tmp_path, emptySlices="undrawn"))) == 6
    assert "SlicesSkipped" not in codes(describe(tmp_path, emptySlices="background"))


def test_skipped_slices_in_a_minority_are_a_warning(tmp_path):
    assert "SlicesSkipped" in codes(volumes(tmp_path, [(CT, SPARSE)] * 2 + [(CT, ROD)] * 2))


def test_scattered_lesions_and_stacked_discs_are_no_skipped_slices(tmp_path):
    scattered = np.zeros(ROD.shape, bool)
    for step, (x, y) in enumerate([(4, 4), (20, 6), (8, 22), (22, 22), (13, 13)]):
        scattered[x : x + 4, y : y + 4, 3 * step] = True
    for name, (scan, mask) in {"lesions": (CT, scattered), "discs": (100 + 90 * SPARSE, SPARSE)}.items():
        (tmp_path / name).mkdir()
        assert read(volumes(tmp_path / name, [(scan, mask)] * 3)) == [mask.sum()] * 3


@pytest.mark.parametrize("shift", [1024, -1024])
def test_a_shifted_ct_stops_unless_its_channel_has_another_name(tmp_path, shift):
    volumes(tmp_path, [(CT + shift, ROD)] * 2 + [(CT, ROD)] * 3)

    assert "Hounsfield" in refusal(describe(tmp_path, **NAMED_CT))
    assert len(read(describe(tmp_path))) == 5
    assert "Hounsfield" in refusal(tmp_path, ct_channels=("image",))


@pytest.mark.parametrize(
    "scans",
    [
        pytest.param([CT + 1024, CT, CT], id="a single scan"),
        pytest.param([1044 + 90 * ROD] * 3, id="cropped"),
        pytest.param([CT.clip(-160, 240) + 200] * 3, id="windowed"),
        pytest.param([(CT + 1000) // 6 + 50] * 3, id="8 bits"),
    ],
)
def test_a_ct_that_only_may_be_shifted_is_a_warning(tmp_path, scans):
    volumes(tmp_path, [(scan, ROD) for scan in scans])
    assert "NotHounsfield" in codes(describe(tmp_path, **NAMED_CT))


@pytest.mark.parametrize(("others", "min_cases", "is_ct"), [(0, 0, True), (1, 0, False), (1, 2, True), (2, 2, False)])
def test_a_channel_without_a_name_is_a_ct_if_its_scans_have_hounsfield_units(tmp_path, others, min_cases, is_ct):
    found = survey(volumes(tmp_path, [(CT, ROD)] * 4 + [(300 + CT // 5, ROD)] * others), Selection(min_cases=min_cases))

    assert found.statistics.channels[0].hounsfield == is_ct
    assert ("CtNotDeclared" in {each.code for each in found.notices}) != is_ct


@pytest.mark.parametrize(
    ("cells", "meanings", "used"),
    [
        (["", "1", "-1"], {"": "0", "-1": None}, 8),
        (["0", "1", "-1"], {"-1": "-1"}, 12),
        (["", "1", "1"], {"": None}, 8),
        (["", "x", ""], {"": "no", "x": "yes"}, 12),
    ],
)
def test_uncertain_cells_and_blank_negatives_stop_until_they_are_declared(tmp_path, cells, meanings, used):
    table(tmp_path, edema=cells * 4)

    assert '"cellValues": {' in refusal(tmp_path, targets={"edema": ()})
    assert '"cellValues": {' in refusal(tmp_path)
    assert len(read(describe(tmp_path, cellValues=meanings), targets={"edema": ()})) == used


@pytest.mark.parametrize(
    ("cells", "used"),
    [(["", "0", "1"] * 4, 8), (["-1", "1"] * 6 + [""], 12), (["", "0"] * 4, 4), (["1"] * 11 + [""], 11)],
    ids=["unknown", "-1 for no", "healthy controls", "only patients"],
)
def test_cells_with_a_safe_reading_are_read(tmp_path, cells, used):
    assert len(read(table(tmp_path, edema=cells), targets={"edema": ()})) == used


def test_a_column_for_each_class_may_have_blanks(tmp_path):
    table(tmp_path, melanoma=["x", ""] * 3, naevus=["", "x"] * 3)
    assert len(read(tmp_path)) == len(read(tmp_path, targets={"diagnosis": ("melanoma", "naevus")})) == 6


def test_an_unclear_column_stops_only_the_jobs_that_predict_it(tmp_path):
    table(tmp_path, diagnosis=["benign", "malignant"] * 6, smoker=["0", "1", "-1"] * 4)

    assert "CellsUnclear" in codes(tmp_path, any_task=True)
    assert len(read(tmp_path, targets={"diagnosis": ()})) == 12
    assert "smoker" in refusal(tmp_path, targets={"smoker": ()})


def test_the_inspection_stops_with_the_cause_and_without_counts_or_names(tmp_path, monkeypatch):
    root = describe(pictures(tmp_path / "site", [DISC + 2 * SPOT] * 2 + [DISC] * 6), labels={"liver": 1})
    monkeypatch.setenv(MIN_CASES_VARIABLE, "5")

    write_report(root, "auto", tmp_path / "report")

    text = (tmp_path / "report").read_text()
    report = Report.read(text)
    assert report.inspection.obstacle is Obstacle.DATASET_FORMAT_UNKNOWN
    assert (report.inspection.cases, report.warnings, report.statistics) == (0, {}, None)
    assert '"labels"' in report.refusal
    assert "case0" not in text


def test_a_map_of_patients_may_list_only_those_with_several_cases(tmp_path):
    pictures(tmp_path, [255 * DISC] * 6)
    repeated = {"case00": "A", "case01": "A"}

    assert len(read(describe(tmp_path, patients=repeated))) == 6
    with pytest.raises(RefusedError, match="misses some cases"):
        read(describe(tmp_path, patients=repeated | {"case02": "B"}))
