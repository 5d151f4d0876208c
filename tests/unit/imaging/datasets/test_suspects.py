"""Cases that seem to be one patient's share a drawn split, and names that only look alike do not."""

import json
import re

import pytest
from PIL import Image

from fedward_imaging.datasets import Selection, explain
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.datasets.views import traits_of
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

DATA = Data(dataset="scans", validation_fraction=0.2, test_fraction=0.2)
WORDS = ["ALWI", "CAWI", "CHSP", "DAPA", "ELCO", "FLBA", "HUBL", "KIFO", "LOTI", "MENE"]


def numbered(prefixes, count, form="{}_{:03}"):
    return [form.format(prefix, number) for prefix in prefixes for number in range(count)]


def write(root, names, declared=None, **columns):
    """Write a tiny image for each name, and a table with a diagnosis. Each column is a function of the name."""
    columns = {"diagnosis": lambda name: ("ill", "well")[names.index(name) % 2]} | columns
    rows = [["image", *columns]]
    for number, name in enumerate(names):
        (root / "images" / name).parent.mkdir(parents=True, exist_ok=True)
        Image.frombytes("L", (4, 4), bytes([number % 256, number // 256, *range(14)])).save(root / f"images/{name}.png")
        rows.append([f"images/{name}.png", *(cell(name) for cell in columns.values())])
    (root / "labels.csv").write_text("\n".join(map(",".join, rows)))
    if declared:
        (root / "dataset.json").write_text(json.dumps(declared))
    return root


def checked(root, data=DATA, **settings):
    dataset = open_dataset(root, Selection(data, targets={"diagnosis": ()}, **settings))
    return dataset.check(scan_reader(dataset.channels, lambda *_: True))


def splits_of(found):
    return {each.case.name: each.split for each in found.cases}


def divided(found, patient_of):
    placed = {(patient_of(name), split) for name, split in splits_of(found).items()}
    return len(placed) - len({patient for patient, _ in placed})


def about_suspects(found):
    return [each for each in found.notices() if each.code == "SamePatientSuspected"]


@pytest.mark.parametrize("is_private", [False, True])
@pytest.mark.parametrize(
    "names",
    [
        numbered([f"P{number:03}" for number in range(8)], 3, "{}_{}"),
        numbered([f"P{number:03}" for number in range(8)], 3, "{}V{}"),
        numbered([f"P{number:03}" for number in range(10)], 7),
        numbered(WORDS[:6], 4),
        numbered(WORDS[:1], 5) + numbered(WORDS[1:], 2),
        numbered([*WORDS[:7], "test"], 3),
    ],
    ids=["visits", "glued visits", "slices", "initials", "a large patient", "a patient named test"],
)
def test_suspects_share_a_split_and_stay_different_patients(tmp_path, names, is_private):
    found = checked(write(tmp_path, names), joins_near_copies=not is_private)
    assert divided(found, lambda name: name[:4]) == 0
    assert set(splits_of(found).values()) == {"training", "validation", "test"}
    assert len({each.patient for each in found.used}) == len(names)
    assert "PatientsUndeclared" in traits_of(cases_of_job(found).listed, DATA)
    assert [each.finding.needs_action for each in about_suspects(found)] == [False]
    assert "split" not in found.dataset.table.sources


@pytest.mark.parametrize(
    ("names", "columns"),
    [
        (numbered(["benign", "malignant", "normal"], 5), {}),
        (numbered(["siteA", "siteB", "siteC", "siteD", "siteE"], 4), {}),
        (numbered([f"center{number}" for number in range(10)], 2), {}),
        (numbered(["Siemens", "Philips", "GE"], 4), {}),
        (numbered(["IMG"], 12), {}),
        (numbered(["case"], 12), {}),
        (numbered(["ISIC"], 20), {}),
        (numbered(WORDS[:2], 8), {"diagnosis": lambda name: f"kind{WORDS.index(name[:4])}"}),
        (numbered(WORDS[:5], 4), {"diagnosis": lambda name: f"kind{WORDS.index(name[:4])}"}),
        (numbered(WORDS[:5], 4), {"scanner": lambda name: f"model {WORDS.index(name[:4])}"}),
    ],
    ids=["classes", "sites", "centres", "vendors", "camera", "cases", "archive", "2 codes", "5 codes", "scanners"],
)
def test_a_prefix_of_a_class_a_scanner_or_a_centre_is_no_patient(tmp_path, names, columns):
    found = checked(write(tmp_path, names, **columns))
    assert (found.drawn_with, about_suspects(found)) == ({}, [])


LARGE_GROUPS = {
    "towns": (numbered(["berlin", "paris"], 21), {}, 2),
    "centres": (numbered([f"LCTSC-Train-S{centre}" for centre in (1, 2, 3)], 12, "{}-{:03}"), {}, 3),
    "slices": (numbered(["P001", "P002", "P003"], 6), {}, 3),
    "just over a tenth": (numbered(WORDS[:1], 7) + numbered(WORDS[1:], 6), {}, 10),
    "a column": (numbered(["IMG"], 24), {"PatientName": lambda name: WORDS[int(name[-3:]) % 3]}, 3),
    "numbered folders": ([f"S{number // 6}/{number}" for number in range(18)], {}, 3),
    "named folders": ([f"{WORDS[number // 6]}/{number}" for number in range(36)], {}, 6),
}


def lines_in(text):
    return [json.loads(f"{{{line}}}") for line in re.findall(r'"\w+": (?:"[^"]*"|\w+)', text)]


@pytest.mark.parametrize("is_private", [False, True])
@pytest.mark.parametrize(("names", "columns", "patients"), LARGE_GROUPS.values(), ids=LARGE_GROUPS)
def test_a_large_group_stops_with_a_declaration_for_each_reading(tmp_path, names, columns, patients, is_private):
    with pytest.raises(RefusedError) as refused:
        checked(write(tmp_path, names, **columns), joins_near_copies=not is_private)
    assert not re.search("berlin|LCTSC|P001|ALWI|IMG|PatientName|S0", str(refused.value))

    counts = []
    for line in lines_in(explain(refused.value)):
        (tmp_path / "dataset.json").write_text(json.dumps(line))
        counts.append(len({each.patient for each in checked(tmp_path).cases}))
    assert counts == [len(names), patients]


def test_what_precedes_the_number_of_a_patient_is_no_patient(tmp_path):
    found = checked(write(tmp_path, numbered(["north_patient", "south_pt"], 8)))
    assert (found.drawn_with, about_suspects(found)) == ({}, [])


def test_small_groups_of_two_signs_do_not_chain_into_a_large_one(tmp_path):
    names = numbered(WORDS, 2)
    write(tmp_path, names, lesion_id=lambda name: f"L{(names.index(name) + 1) // 2:03}")
    with pytest.raises(RefusedError, match="oneCasePerPatient"):
        checked(tmp_path)


def test_a_large_group_stops_nothing_where_no_split_is_drawn(tmp_path):
    names = numbered(["berlin", "paris", "rome"], 10)
    assert len(checked(write(tmp_path, names), is_external=True).used) == 30
    found = checked(write(tmp_path, names, split=lambda name: ("train", "val", "test")[int(name[-1]) % 3]))
    assert (found.drawn_with, [each.finding.needs_action for each in about_suspects(found)]) == ({}, [True])


def test_a_private_job_goes_on_if_large_groups_are_the_classes(tmp_path):
    write(tmp_path, numbered(WORDS[:2], 8), diagnosis=lambda name: f"kind{WORDS.index(name[:4])}")
    assert checked(tmp_path, joins_near_copies=False).drawn_with == {}


@pytest.mark.parametrize("form", ["SOB_{kind}-14-{slide}-{zoom}-{tile}", "SOB_{kind}-14-{slide}AB-{zoom}-{tile}"])
@pytest.mark.parametrize("zooms", [(400,), (40, 400)])
def test_the_printed_pattern_gives_the_suspected_groups(tmp_path, form, zooms):
    names = [
        form.format(kind=("B_A", "M_DC")[slide % 2], slide=2100 + 731 * slide, zoom=zoom, tile=tile)
        for slide in range(12)
        for zoom in zooms
        for tile in (1, 2)
    ]
    before = checked(write(tmp_path, names))
    [line] = lines_in(about_suspects(before)[0].hint)
    after = checked(write(tmp_path, names, line))
    pairs = {(before.drawn_with[old.patient], new.patient) for old, new in zip(before.cases, after.cases, strict=True)}
    assert len(pairs) == len({lot for lot, _ in pairs}) == len({patient for _, patient in pairs}) >= 12


def test_subtypes_of_the_classes_are_no_patients(tmp_path):
    found = checked(write(tmp_path, numbered(["IMG"], 72), subtype=lambda name: chr(97 + int(name[-3:]) % 18) * 3))
    assert (found.drawn_with, about_suspects(found)) == ({}, [])


def test_an_unused_column_keeps_its_groups_together(tmp_path):
    def lesion_of(name):
        return f"L{int(name[-3:]) % 8:03}"

    assert divided(checked(write(tmp_path, numbered(["IMG"], 24), lesion_id=lesion_of)), lesion_of) == 0


def test_folders_with_names_of_people_keep_their_cases_together(tmp_path):
    names = [f"{word}/{10 * position + number}" for position, word in enumerate(WORDS) for number in range(3)]
    found = checked(write(tmp_path, names))
    assert len({(each.case.files[0].parent, each.split) for each in found.used}) == len(WORDS)


def test_two_spellings_of_a_declared_patient_share_a_split(tmp_path):
    def patient_of(name):
        return ("00" if int(name[-3:]) < 10 else "") + name[-1]

    assert divided(checked(write(tmp_path, numbered(["IMG"], 20), patient=patient_of)), lambda name: name[-1]) == 0


def test_grouping_takes_no_class_from_training(tmp_path):
    write(tmp_path, numbered(WORDS[:6], 3), diagnosis=lambda name: "rare" if name.startswith("ALWI") else "common")
    for seed in range(8):
        found = checked(tmp_path, seed=seed)
        assert splits_of(found)["ALWI_000"] == "training"
        assert divided(found, lambda name: name[:4]) == 0


def test_many_rare_classes_do_not_undo_the_grouping(tmp_path):
    names = numbered([f"P{number:03}" for number in range(50)], 3)
    write(tmp_path, names, diagnosis=lambda name: "common" if name > "P020" else f"rare{name[:4]}")
    found = checked(tmp_path)
    assert divided(found, lambda name: name[:4]) == 0
    assert {splits_of(found)[name] for name in names[:60]} == {"training"}


def test_a_private_job_holds_out_no_prefix_that_may_be_a_class(tmp_path):
    write(tmp_path, numbered(WORDS, 8), diagnosis=lambda name: f"kind{WORDS.index(name[:4])}")
    found = checked(tmp_path, joins_near_copies=False)
    assert {each.case.name[:4] for each in found.used if each.split == "training"} == set(WORDS)


@pytest.mark.parametrize(
    "names",
    [
        [f"slice{number}_patient{patient}" for patient in range(10) for number in range(3)],
        [f"{word}_{side}_{view}" for word in WORDS for side in "LR" for view in ("CC", "MLO")],
    ],
    ids=["slice first", "side and view"],
)
def test_a_slice_or_a_side_is_no_part_of_the_patient(tmp_path, names):
    found = checked(write(tmp_path, names))
    assert divided(found, lambda name: name[-1] if name.startswith("slice") else name[:4]) == 0
    assert len(set(found.drawn_with.values())) == 10


def test_grouping_empties_no_split_and_then_warns(tmp_path):
    found = checked(write(tmp_path, numbered(["P01", "P02"], 5)))
    assert set(splits_of(found).values()) == {"training", "validation", "test"}
    assert [each.finding.needs_action for each in about_suspects(found)] == [True]


def test_a_pattern_that_misses_cases_stops_until_they_are_declared(tmp_path):
    names = [*numbered(["P01", "P02", "P03"], 2), "p01_002"]
    pattern = {"patientPattern": r"^(P\d+)"}
    with pytest.raises(RefusedError, match=r"patientPattern.*oneCasePerPatient") as refused:
        checked(write(tmp_path, names, pattern))
    assert "p01_002" in explain(refused.value)
    assert "p01_002" not in str(refused.value)
    assert len(checked(tmp_path, is_external=True).used) == 7
    assert len(checked(tmp_path, refuses_misreadings=False).used) == 7
    assert len(checked(write(tmp_path, names, pattern | {"oneCasePerPatient": True})).used) == 7


@pytest.mark.parametrize("training", ["train", "case"])
def test_a_split_in_file_names_is_followed_unless_it_is_turned_off(tmp_path, training):
    names = numbered([training], 12) + numbered(["test"], 6)
    splits = splits_of(checked(write(tmp_path, names)))
    assert [name for name, split in splits.items() if split == "test"] == numbered(["test"], 6)
    assert "validation" in splits.values()
    assert "training" in [
        splits_of(checked(write(tmp_path, names, {"splitFrom": "none"})))[name] for name in names[12:]
    ]


@pytest.mark.parametrize("entry", ["case_001.png", "images/case_001.png", "Case_001", "C:\\scans\\case_001.jpg"])
def test_set_aside_matches_like_other_lists(tmp_path, entry):
    splits = splits_of(checked(write(tmp_path, numbered(["case"], 12), {"setAside": [entry, "case_099"]})))
    assert [name for name, split in splits.items() if not split.is_used] == ["case_001"]


def test_an_entry_of_set_aside_that_only_nearly_fits_stops(tmp_path):
    with pytest.raises(RefusedError, match=r"setAside.*number 2"):
        checked(write(tmp_path, numbered(["case"], 12), {"setAside": ["case_099", "csae_001"]}))


def write_lists(root, lists):
    names = numbered(["case"], 20)
    write(root, names)
    for path, numbers in lists.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(numbers if isinstance(numbers, str) else "\n".join(names[at] for at in numbers))
    return root


@pytest.mark.parametrize(
    "lists",
    [
        {"runs/debug/train.txt": [2, 3, 4], "runs/debug/val.txt": [1]},
        {"splits/train.txt": [2, 3, 4], "splits/val.txt": [1]},
        {"runs/exp1/val.txt": [1, 2]},
        {"test.txt": "scan_101\nscan_102"},
    ],
    ids=["old experiment", "few cases", "lone list", "other names"],
)
def test_a_list_that_can_be_neither_followed_nor_ignored_stops_until_it_is_declared(tmp_path, lists):
    with pytest.raises(RefusedError, match="splitFrom") as refused:
        checked(write_lists(tmp_path, lists))
    assert min(lists) in explain(refused.value)
    (tmp_path / "dataset.json").write_text('{"splitFrom": "folders"}')
    assert list(splits_of(checked(tmp_path)).values()).count("training") == 12


@pytest.mark.parametrize(
    "lists",
    [
        {"ImageSets/Main/train.txt": range(2, 20), "ImageSets/Main/val.txt": [0, 1]},
        {"lists/val.txt": [0, 1]},
        {"val.txt": [0, 1], "runs/debug/train.txt": [2, 3], "runs/debug/val.txt": [4]},
        {"val.txt": [0, 1], "README.md": "case_003 is a test", "test.py": "print(1)", "split.yaml": "train: 0.8"},
    ],
    ids=["published", "folder of lists", "beside a stray one", "beside notes and scripts"],
)
def test_a_sound_list_is_followed(tmp_path, lists):
    splits = splits_of(checked(write_lists(tmp_path, lists)))
    assert [name for name, split in splits.items() if split == "validation"] == ["case_000", "case_001"]
    assert all(splits.values())
