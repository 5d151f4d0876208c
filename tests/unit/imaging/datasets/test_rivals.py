"""A list of cases that nobody has declared stands only if no other reading fits the same files."""

import numpy as np
import pytest
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.datasets.paired_files import NUMBERS, drawing, lay_out, offers, pairs_of, warnings_of
from tests.unit.imaging.datasets.sites import AFFINE, boxes, declare, noise, save, sizes_of, write

from fedward_cli.data.check import check_folders
from fedward_cli.data.split import split_dataset
from fedward_cli.data.text import check_text
from fedward_imaging.datasets import UndescribedError
from fedward_imaging.datasets.splits.patients import patient_sources
from fedward_imaging.survey import survey
from fedward_protocol.plan import Data


@pytest.mark.parametrize(
    ("scan", "mask", "other"),
    [
        ("images/{n}.png", "masks/{n}.png", "masks_kontrolle/{n}.png"),
        ("JPEGImages/{n}.jpg", "SegmentationClass/{n}.png", "SegmentationClassVisualization/{n}.jpg"),
        ("sick/raw/{n}.png", "sick/gt/{n}.png", "healthy/raw/{n}.png"),
        ("train/{n}_us.png", "train/{n}_gt.png", "test/{n}.png"),
        ("images/{n}.png", "masks/P{p}/{n}.png", "logo.png"),
        ("images/{n}.png", "masks_12/{n}.png", "logo.png"),
    ],
)
def test_further_images_do_not_stop_a_clear_reading(tmp_path, scan, mask, other):
    lay_out(tmp_path, f"{scan}|{other}", mask)
    assert pairs_of(tmp_path) == {(scan.format(n=n), mask.format(n=n, p=n // 2)) for n in NUMBERS}


@pytest.mark.parametrize(
    ("scans", "mask"),
    [
        ("Fotos/{n}.png|Umriss_bunt/{n}.png", "Umriss/{n}.png"),
        ("images/{n}.png|results/{n}_blend.png", "results/{n}_mask.png"),
        ("P{n}/FLAIR.nii|P{n}/T1W.nii|P{n}/T1WKS.nii|P{n}/T2W.nii", "P{n}/consensus_gt.nii"),
    ],
)
def test_each_set_of_scans_that_fits_the_masks_is_offered(tmp_path, scans, mask):
    firsts = [tmp_path / each.format(n=10) for each in scans.split("|")]
    found = offers(lay_out(tmp_path, scans, mask)).values()
    assert {frozenset(each.cases[0].image_files) for each in found} == {*map(frozenset, [firsts, *zip(firsts)])}


@pytest.mark.parametrize("other", ["ct_overlay", "vorhersage"])
def test_an_image_beside_a_folder_of_organs_is_a_channel_only_if_it_is_declared(tmp_path, other):
    lay_out(tmp_path, f"s{{n}}/ct.nii|s{{n}}/{other}.nii", "s{n}/segmentations/liver.nii")
    assert [each.channels for each in offers(tmp_path).values()] == [("ct",), (other,), ("ct", other)]


def test_usual_modalities_beside_a_folder_of_organs_are_its_channels(tmp_path):
    lay_out(tmp_path, "s{n}/ct.nii|s{n}/pet.nii", "s{n}/segmentations/liver.nii")
    assert find_cases(tmp_path).channels == ("ct", "pet")


def test_an_organ_with_a_mask_in_two_folders_is_not_taken_from_either(tmp_path):
    lay_out(tmp_path, "s{n}/ct.nii", "s{n}/segmentations/liver.nii|s{n}/labels/spleen.nii")
    lay_out(tmp_path, "s{n}/ct.nii", "s{n}/masks/Liver.nii", [10])
    assert [case.name for case in find_cases(tmp_path).cases if case.fault] == ["s10"]

    lay_out(tmp_path, "s{n}/ct.nii", "s{n}/masks/Liver.nii")
    assert offers(tmp_path)


@pytest.mark.parametrize("mask", ["labels/KIND/{n}.png", "masks_KIND/{n}.png", "masks/{n}_KIND.png"])
def test_masks_of_two_kinds_are_not_mixed(tmp_path, mask):
    lay_out(tmp_path, "images/{n}.png", mask.replace("KIND", "fertig"), NUMBERS[:8])
    lay_out(tmp_path, "images/{n}.png", mask.replace("KIND", "entwurf"), NUMBERS[8:])
    assert [sum(case.is_labelled for case in each.cases) for each in offers(tmp_path).values()] == [8, 4, 12, 12]


def test_a_table_joins_the_masks_of_a_scan_only_if_it_is_declared(tmp_path):
    lay_out(tmp_path, "x/{n}.png", "y/{n}_liver.png|y/{n}_spleen.png")
    rows = "".join(f"x/{n}.png,y/{n}_{organ}.png,{organ}\n" for n in NUMBERS for organ in ("liver", "spleen"))
    (tmp_path / "cases.csv").write_text("image,mask,organ\n" + rows)
    [joined] = offers(tmp_path).values()
    assert [each.hint for each in joined.notices] == ["organ"]
    (tmp_path / "cases.csv").write_text("image,mask,mask_label\n" + rows)
    declare(tmp_path, caseTable="cases.csv")
    assert sizes_of(tmp_path) == {"liver": 40, "spleen": 40}


def test_the_number_of_a_task_is_not_that_of_a_picture(tmp_path):
    with pytest.raises(UndescribedError, match="Label Studio"):
        find_cases(lay_out(tmp_path, "images/{n}.png", "masks/task-{n}-annotation-{n}-by-1-tag-lesion-0.png"))


def test_offers_take_no_mask_for_a_scan_and_ask_which_folder_is_the_patient(tmp_path):
    for clip in range(6):
        folder = tmp_path / f"op{clip // 2}/clip{clip}"
        lay_out(folder, "{n}.png", "{n}_ann.png|{n}_bob.png", NUMBERS[2 * clip :][:2])
    found = offers(tmp_path).values()
    assert [(len(each.cases), len({case.patient for case in each.cases})) for each in found] == [(12, 3), (12, 6)] * 4


def test_an_offer_of_sequences_on_other_grids_leads_to_resampling(tmp_path):
    for name in ("P10", "P11", "P12"):
        save(tmp_path / f"coarse/{name}.nii", noise(name, (6, 6, 12)), AFFINE @ np.diag([2, 2, 1, 1]))
        save(tmp_path / f"fine/{name}.nii", noise(name))
        save(tmp_path / f"masks/{name}.nii", boxes(1))
    with pytest.raises(UndescribedError) as refused:
        find_cases(tmp_path)
    declare(tmp_path, **refused.value.choices[-1].fields)
    assert "resampleTo" in warnings_of(tmp_path)["AffineMismatch"].remedy
    declare(tmp_path, resampleTo="fine")
    assert survey(tmp_path).inspection.complete == 3


def test_offered_labels_have_the_names_of_their_folders(tmp_path):
    lay_out(tmp_path, "images/{n}.png", "gt/1. Soft Spots/{n}_SS.png|gt/2. Disc/{n}_OD.png")
    assert set(offers(tmp_path)["a label for each kind of mask"].labels) == {"soft_spots", "disc"}


def test_two_test_sets_may_repeat_their_numbers(tmp_path):
    for split in ("train", "testA", "testB"):
        lay_out(tmp_path, split + "_{n}.png", split + "_{n}_anno.png", NUMBERS[:3])
    declare(tmp_path, scanPath="{split}_{case}.png", maskPath="{split}_{case}_anno.png")
    assert all(mask == scan.replace(".", "_anno.") for scan, mask in pairs_of(tmp_path))
    assert [case.split for case in find_cases(tmp_path).cases].count("test") == 6
    assert (survey(tmp_path).declared_tests, "CasesLeftOut" in warnings_of(tmp_path)) == (6, False)


def test_the_copies_of_roboflow_are_one_patient(tmp_path):
    assert survey(lay_out(tmp_path, "x/w{p}_jpg.rf.{n:032x}.jpg", "y/w{p}_jpg.rf.{n:032x}.png")).patients == 6
    assert not patient_sources(find_cases(tmp_path), Data(dataset="site")), "a report must not count them as patients"


@pytest.mark.parametrize(
    ("ending", "name", "text"),
    [
        ("png", "_classes.csv", "Pixel Value, Class\n0, background\n1, spleen\n2, liver"),
        ("nii", "organs.txt", '# IDX\n1 255 0 0 1 1 1 "spleen"\n2 0 255 0 1 1 1 "liver"\n3 0 0 9 0.5 1 1 "aorta"'),
    ],
)
def test_the_list_of_a_tool_names_the_values(tmp_path, ending, name, text):
    sites = [tmp_path / "north", tmp_path / "south"]
    for site in sites:
        for number in NUMBERS:
            write(site / f"images/{number}.{ending}")
            write(site / f"masks/{number}.{ending}", drawing(number, 1) + drawing(5, 2)[::-1])
    assert "unknown whether they mean the same" in check_text(check_folders(sites, Data(dataset="site")))
    (sites[0] / name).write_text(text)
    sizes = sizes_of(sites[0])
    assert sizes["spleen"] == 2 * sizes["liver"] > 0
    for part in split_dataset(sites[0], tmp_path / "out", sites=2).parts.values():
        assert find_cases(part.folder).label_values == {"spleen": 1, "liver": 2}
