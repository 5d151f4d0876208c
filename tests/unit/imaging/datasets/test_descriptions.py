"""Patterns or a table describe any layout, and a guess that is unsure offers such descriptions."""

import json
import random

import numpy as np
import pytest
from tests.unit.imaging.datasets.found import find_any, find_cases, find_classified
from tests.unit.imaging.datasets.paired_files import NUMBERS, drawing, lay_out, offers, pairs_of, warnings_of
from tests.unit.imaging.datasets.sites import declare, noise, sizes_of, write

from fedward_cli.data.check import check_folders
from fedward_cli.data.split import split_dataset
from fedward_cli.data.text import check_text
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.survey import survey
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

SPLITS = {"train": "training", "Val": "validation", "testing": "test"}


def printed_descriptions(root):
    """Return what a user can copy from the output of `fedward data check`."""
    lines = check_text(check_folders([root], Data(dataset="site"))).splitlines()
    return [json.loads(line) for line in lines if line.lstrip().startswith('{"')]


def random_pattern(chance, top, names):
    parts = [f"{{{name}}}" for name in names] + chance.sample(["mask", "images", "(v2)", "test"], chance.randrange(3))
    chance.shuffle(parts)
    return top + "/" + "".join(part + chance.choice("//_- ") for part in parts)[:-1]


@pytest.mark.parametrize("seed", range(40))
def test_a_random_layout_gives_the_list_from_which_it_was_written(tmp_path, seed):
    chance = random.Random(seed)
    shared = ["case", *chance.sample(["patient", "split"], chance.randrange(3))]
    channels = chance.choice([["image"], ["adc", "ct"]])
    labels = chance.choice([[""], ["liver", "spleen"]])
    copies = chance.choice([1, 2])
    tops = chance.sample(["images", "masks", "export [1]"], 2)
    scan_path = random_pattern(chance, tops[0], [*shared, "class"] + ["channel"] * (len(channels) > 1)) + ".nii.gz"
    mask_path = random_pattern(chance, tops[1], shared + ["label"] * (len(labels) > 1)) + "/*" * (copies > 1) + ".mha"
    expected = {}
    classes = {}
    for number in range(6):
        split = list(SPLITS)[number // 2]
        case = f"ä{number % 2 if len(shared) > 1 else number}"
        values = {"case": case, "patient": f"K{number // 2}", "split": split, "class": "ab"[number % 2]}
        scans = {name: tmp_path / scan_path.format(**values, channel=name) for name in channels}
        masks = {
            name: {tmp_path / mask_path.format(**values, label=name).replace("*", str(n)) for n in range(copies)}
            for name in labels
        }
        for path in set(scans.values()).union(*masks.values()):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        place = (
            values["patient"] if "patient" in shared else None,
            SPLITS[split] if "split" in shared else "undecided",
        )
        expected[scans[channels[0]]] = (scans, masks, place)
        classes[scans[channels[0]]] = (values["class"], place)
    declare(tmp_path, scanPath=scan_path, maskPath=mask_path, labels={"liver": 1, "spleen": 2})

    cases = find_cases(tmp_path).cases

    assert len({case.name for case in cases}) == 6
    assert expected == {
        case.files[0]: (
            {name: volume.path for name, volume in case.images.items()},
            {name: {volume.path, *volume.further} for name, volume in (case.masks or {"": case.label}).items()},
            (case.patient, case.split),
        )
        for case in cases
    }
    classified = find_classified(tmp_path, {"kind": ()}).cases
    assert classes == {case.files[0]: (case.classes["kind"], (case.patient, case.split)) for case in classified}


@pytest.mark.parametrize("seed", range(20))
def test_images_beside_masks_are_read_the_same_whatever_the_pictures_show(tmp_path, seed):
    chance = np.random.default_rng(seed)
    low = chance.integers(0, 250)
    tones = chance.integers(low, 256, chance.choice([1, 2, 4, 200]), np.uint8)
    shape = (24, 32, 3) if seed % 2 else (24, 32)
    for number in NUMBERS:
        write(tmp_path / f"images/{number}.png", chance.choice(tones, shape) if seed % 5 else drawing(number))
        write(tmp_path / f"masks/{number}.png", drawing(number * chance.integers(2)))
    assert find_any(tmp_path).format == "pairs"
    assert pairs_of(tmp_path) == {(f"images/{number}.png", f"masks/{number}.png") for number in NUMBERS}


def test_pale_pictures_are_no_masks(tmp_path):
    for number in NUMBERS:
        write(tmp_path / f"{number}.bmp", 255 - noise(str(number), (24, 32, 3)) // 5)
        write(tmp_path / f"{number}.png", drawing(number))
    assert pairs_of(tmp_path) == {(f"{number}.bmp", f"{number}.png") for number in NUMBERS}


@pytest.mark.parametrize(
    ("scan", "mask", "scan_path", "mask_path"),
    [
        ("images/{n}.jpg", "masks/{n}.png", "images/{case}.jpg", "masks/{case}.png"),
        ("volume-{n}.nii", "drawn-{n}.nii", "volume-{case}.nii", "drawn-{case}.nii"),
        ("P{p}/{n}.png", "P{p}/{n}_roi.png", "{patient}/{case}.png", "{patient}/{case}_roi.png"),
        ("{n}/img.png|{n}/label_viz.png", "{n}/label.png", "{case}/img.png", "{case}/label.png"),
        (
            "train_x/{n}.png|val_x/{n}.png",
            "train_y/{n}.png|val_y/{n}.png",
            "{split}_x/{case}.png",
            "{split}_y/{case}.png",
        ),
        (
            "JPEGImages/{n}.jpg",
            "SegmentationClass/{n}.png|SegmentationObject/{n}.png",
            "JPEGImages/{case}.jpg",
            "SegmentationClass/{case}.png",
        ),
    ],
)
def test_the_check_shows_its_guess_as_a_description_that_reads_the_same(tmp_path, scan, mask, scan_path, mask_path):
    guessed = find_cases(lay_out(tmp_path, scan, mask)).cases
    assert printed_descriptions(tmp_path) == [{"scanPath": scan_path, "maskPath": mask_path}]
    declare(tmp_path, scanPath=scan_path, maskPath=mask_path)
    described = find_cases(tmp_path).cases
    assert {(each.files, each.patient, each.split) for each in described} == {
        (each.files, each.patient, each.split) for each in guessed
    }


def test_an_image_that_is_named_after_the_mask_is_not_silently_the_scan(tmp_path):
    lay_out(tmp_path, "{n}/skin.png|{n}/roi_shown.png", "{n}/roi.png")
    assert printed_descriptions(tmp_path)[0] == {"scanPath": "{case}/skin.png", "maskPath": "{case}/roi.png"}


def test_modalities_are_offered_one_by_one_or_as_channels_and_never_mixed(tmp_path):
    for name in ("CT", "MR_T1", "PET"):
        lay_out(tmp_path, f"P{{n}}/{name}_image.nii", f"P{{n}}/{name}_mask.nii", range(10, 14))
    readings = []
    for description in printed_descriptions(tmp_path):
        declare(tmp_path, **description)
        folder = find_cases(tmp_path)
        readings.append((folder.channels, len(folder.cases)))
    assert readings == [(("ct",), 4), (("mr_t1",), 4), (("pet",), 4), (("ct", "mr_t1", "pet"), 4)]


def test_the_offered_description_joins_a_mask_for_each_object(tmp_path):
    for number in NUMBERS:
        write(tmp_path / f"t{number}/images/t{number}.png")
        for row in (0, 8):
            name = np.random.default_rng([number, row]).bytes(8).hex()
            write(tmp_path / f"t{number}/masks/{name}.png", np.roll(drawing(number), row, axis=0))
    declare(tmp_path, **printed_descriptions(tmp_path)[0])
    assert (sizes_of(tmp_path), len(find_cases(tmp_path).cases)) == ({"foreground": 80}, 12)


@pytest.mark.parametrize("header", ["image,mask,patient", "X-ray,Lung mask,patient"])
def test_a_table_that_contradicts_the_names_is_offered_and_its_parts_keep_their_masks(tmp_path, header):
    root = lay_out(tmp_path / "all", "images/{n}.png", "masks/{n}.png")
    (root / "list.csv").write_text(header + "".join(f"\n{n}.png,masks\\{31 - n}.png,K{n // 2}" for n in NUMBERS))
    declare(root, **printed_descriptions(root)[0])
    expected = {(f"images/{n}.png", f"masks/{31 - n}.png") for n in NUMBERS}
    assert (pairs_of(root), survey(root).patients) == (expected, 6)
    north, south = split_dataset(root, tmp_path / "out", sites=2).parts.values()
    assert pairs_of(north.folder) | pairs_of(south.folder) == expected


def test_a_label_may_hold_the_separator_that_a_case_holds_too(tmp_path):
    lay_out(tmp_path, "chest_{n}.png", "chest_{n}_left_lung.png|chest_{n}_heart.png")
    declare(tmp_path, scanPath="{case}.png", maskPath="{case}_{label}.png")
    assert (sizes_of(tmp_path), len(find_cases(tmp_path).cases)) == ({"heart": 40, "left_lung": 40}, 12)


def test_scans_without_a_mask_are_empty_once_that_is_declared(tmp_path):
    lay_out(tmp_path, "images/{n}.png", "masks/{n}.png")
    (tmp_path / "masks/10.png").unlink()
    assert "missingMasks" in warnings_of(tmp_path)["LabelMissing"].remedy
    declare(tmp_path, missingMasks="empty")
    assert (survey(tmp_path).inspection.complete, sizes_of(tmp_path)) == (12, {"foreground": 0})


@pytest.mark.parametrize(
    ("scan_path", "mask_path", "cause"),
    [
        ("Meier/{pateint}/{case}.png", "y/{case}.png", "unknown placeholder"),
        ("../Meier/{case}.png", "y/{case}.png", "leads out"),
        ("Meier/{patient}{case}.png", "y/{case}.png", "in a row"),
        ("Meier/{case}.png", "y/{case}.png", '"scanPath" that gives no case'),
        ("**/a/{case}.png", "y/{case}.jpg", '"maskPath" that gives no case'),
        ("Meier/*/{case}.png", "y/{case}.png", "several scans"),
        ("Meier/a/*.png", "y/*.png", "common placeholder"),
        (None, "y/{case}.png", 'without a "scanPath"'),
        (7, "y/{case}.png", "as a pattern"),
    ],
)
def test_a_description_that_cannot_be_followed_is_refused_without_naming_files(tmp_path, scan_path, mask_path, cause):
    lay_out(tmp_path, "Meier/a/{n}.png|Meier/b/{n}.png", "y/{n}.png", (10, 11))
    declare(tmp_path, scanPath=scan_path, maskPath=mask_path)
    with pytest.raises(RefusedError, match=cause) as refused:
        find_any(tmp_path)
    assert "Meier" not in refused.value.detail


def described_as(root, pattern):
    for number, name in enumerate(["train", "test", "spare"], 10):
        lay_out(root, name + "/a_b_{n}.jpg", name + "/a_b_{n}.png", [number])
    declare(root, scanPath=f"{pattern}.jpg", maskPath=f"{pattern}.png")
    return find_cases(root)


def test_a_test_folder_that_a_pattern_skips_is_still_held_out(tmp_path):
    assert [case.split for case in described_as(tmp_path, "*/{case}").cases] == ["undecided", "test", "undecided"]


def test_a_folder_that_is_no_split_gets_a_warning(tmp_path):
    assert [each.code for each in described_as(tmp_path, "{split}/{case}").notices] == ["FilesUnused"]


def test_a_patient_that_fits_in_several_ways_is_suspected_to_be_the_shortest(tmp_path):
    (suspicion,) = described_as(tmp_path, "*/{patient}_{case}").suspicions
    assert set(suspicion.patients.values()) == {"a"}


def test_a_job_without_a_target_on_folders_of_classes_is_told_the_target(tmp_path):
    with pytest.raises(RefusedError, match="--target class"):
        survey(lay_out(tmp_path, "cyst/a{n}.png|solid/b{n}.png", ""))


@pytest.mark.parametrize(
    ("scan", "mask", "other"),
    [
        ("images/{n}.png", "masks/{n:04}.png", ""),
        ("export/K{p}/v{n}.png", "final/K{p}-v{n}/{n}7.png", ""),
        ("export/K{p}/v{n}_t1.nii", "final/K{p}-v{n}/{n}7.nii", ""),
        ("c{n}/image.png", "c{n}/reader10.png", "c{n}/reader11.png"),
    ],
)
def test_the_first_offered_description_gives_every_pair(tmp_path, scan, mask, other):
    lay_out(tmp_path, scan, f"{mask}|{other}")
    declare(tmp_path, **printed_descriptions(tmp_path)[0])
    assert pairs_of(tmp_path) == {(scan.format(n=n, p=n // 2), mask.format(n=n, p=n // 2)) for n in NUMBERS}


def test_unclear_masks_are_offered_beside_a_table_of_classes_too(tmp_path):
    lay_out(tmp_path, "images/{n}.png", "masks/{n}_ann.png|masks/{n}_bob.png")
    (tmp_path / "labels.csv").write_text("image,grade\n" + "".join(f"{n}.png,{n % 2}\n" for n in NUMBERS))
    assert {"scanPath": "images/{case}.png", "maskPath": "masks/{case}_bob.png"} in printed_descriptions(tmp_path)


def test_prediction_reads_a_described_folder_as_training_does(tmp_path):
    lay_out(tmp_path, "early/{n}.nii|late/{n}.nii|preview/{n}.png", "drawn/{n}.nii", (10, 11))
    declare(tmp_path, scanPath={"CT": "early/{case}.nii", "PET": "late/{case}.nii"}, maskPath="drawn/{case}.nii")
    scans = {case.name: case.images for case in find_scans([tmp_path], ["ct", "pet"])}
    assert scans == {case.name: case.images for case in find_cases(tmp_path).cases}
    assert scans["10"]["pet"].path == tmp_path / "late/10.nii"


def test_a_table_of_a_few_cases_does_not_silently_replace_all_others(tmp_path):
    lay_out(tmp_path, "images/{n}.png", "masks/{n}.png")
    (tmp_path / "swapped.csv").write_text("image,mask\nimages/10.png,masks/11.png\nimages/11.png,masks/10.png\n")
    by_name = {"scanPath": "images/{case}.png", "maskPath": "masks/{case}.png"}
    assert printed_descriptions(tmp_path) == [{"caseTable": "swapped.csv"}, by_name]


def test_a_key_that_resembles_ours_is_a_misspelling_only_in_a_description(tmp_path):
    lay_out(tmp_path, "images/{n}.png", "masks/{n}.png")
    declare(tmp_path, scan_path="/data/images", mask_path="masks/*.png", mask_column="rle", case_table="cohort")
    assert len(pairs_of(tmp_path)) == 12
    declare(tmp_path, scan_path="images/{case}.png")
    with pytest.raises(RefusedError, match='spell it "scanPath"'):
        find_cases(tmp_path)


def test_a_mask_that_narrowly_misses_its_pattern_does_not_silently_make_a_scan_healthy(tmp_path):
    for number, mask in enumerate(["{n}_roi.png|{n}_roi.gif|{n}_bob.png", "{n}_roi.tif", "{n}_ROI.png", ""], 10):
        lay_out(tmp_path, "x/{n}.png", mask, [number])
    declare(tmp_path, scanPath="x/{case}.png", maskPath="{case}_roi.png")
    assert warnings_of(tmp_path)["FilesUnused"].cases == ("11_roi.tif", "12_ROI.png")
    declare(tmp_path, missingMasks="empty")
    with pytest.raises(RefusedError, match="named after no scan"):
        find_cases(tmp_path)


def test_a_table_that_gives_two_cases_one_mask_gets_a_warning(tmp_path):
    lay_out(tmp_path, "x/{n}.png", "y/{n}.png")
    (tmp_path / "cases.csv").write_text("image,mask\n" + "".join(f"x/{n}.png,y/{min(n, 20)}.png\n" for n in NUMBERS))
    declare(tmp_path, caseTable="cases.csv")
    assert warnings_of(tmp_path)["CasesRepeated"].cases == ("20", "21")


def test_the_label_maps_of_one_case_keep_their_values(tmp_path):
    lay_out(tmp_path, "x/{n}.png", "y/{n}/a.png", value=1)
    for number in NUMBERS:
        write(tmp_path / f"y/{number}/b.png", np.roll(drawing(5, 2), 8, axis=0))
    declare(tmp_path, scanPath="x/{case}.png", maskPath="y/{case}/*.png")
    assert sizes_of(tmp_path) == {"label_1": 40, "label_2": 20}


def test_one_description_suffices_for_a_finding_that_only_some_scans_have(tmp_path):
    lay_out(tmp_path, "images/{n}.png", "masks/{n}_disc.png")
    lay_out(tmp_path, "images/{n}.png", "masks/{n}_bleed.png", NUMBERS[6:])
    [description] = [each for each in printed_descriptions(tmp_path) if "missingMasks" in each]
    declare(tmp_path, **description)
    assert (survey(tmp_path).inspection.complete, sizes_of(tmp_path)) == (12, {"disc": 40, "bleed": 0})


@pytest.mark.parametrize("masks", ["masks/{label}/{case}.png", "masks/{case}_{label}.png"])
def test_an_offered_description_takes_no_word_of_a_case_for_a_label(tmp_path, masks):
    labels = ["heart", "left_lung", "right_lung"]
    for number in range(10, 16):
        case = f"P{number}" + "_followup" * (number % 3 == 0)
        write(tmp_path / f"images/{case}.png")
        for label in labels:
            write(tmp_path / masks.format(label=label, case=case), drawing(number))
    offered = [sorted(folder.cases[0].masks) for folder in offers(tmp_path).values()]
    assert labels in offered
    assert all(set(names) <= set(labels) for names in offered)
