"""A scan is checked once, and every result is the same as without the record."""

import json
import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
from PIL import Image, ImageFile
from tests.unit.imaging.datasets.case_records import entries
from tests.unit.imaging.opened_files import opened_pictures

from fedward_cli.data.pooling import write_pool
from fedward_cli.data.split import split_dataset
from fedward_cli.study.checked_records import local_records
from fedward_imaging.datasets import Selection, record_folder
from fedward_imaging.datasets.checking.cache.entries import record_in_memory
from fedward_imaging.datasets.opening import open_dataset, recorded_reader, scan_reader
from fedward_imaging.survey import survey
from fedward_node.trainer.launch import program_environment
from fedward_protocol.datasets.inspection import RECORD_VARIABLE
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import USED_SPLITS

CASES = 6


@pytest.fixture(autouse=True)
def records(tmp_path, monkeypatch):
    monkeypatch.setenv(RECORD_VARIABLE, str(tmp_path / "records"))
    return tmp_path / "records"


def draw(path, seed, shape=(32, 32)):
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(np.random.default_rng(seed).integers(1, 255, shape, np.uint8)).save(path)


def draw_mask(path, side):
    path.parent.mkdir(exist_ok=True)
    mask = np.zeros((32, 32), np.uint8)
    mask[2:side, 2:side] = 1
    mask[22:29, 22:29] = 2
    Image.fromarray(mask).save(path)


def write_table(root, count=CASES, classes="ab"):
    rows = "".join(f"c{number},P{number},{classes[number % 2]}\n" for number in range(count))
    (root / "labels.csv").write_text("image,patient,label\n" + rows)


@pytest.fixture
def pictures(tmp_path):
    for number in range(CASES):
        draw(tmp_path / f"pictures/c{number}.png", number, (32, 32 + number))
    write_table(tmp_path / "pictures")
    return tmp_path / "pictures"


@pytest.fixture
def masks(tmp_path):
    """A dataset whose files keep their size when they change."""
    for number in range(CASES):
        draw(tmp_path / f"lesions/images/c{number}.bmp", number, (32, 32, 3))
        draw_mask(tmp_path / f"lesions/masks/c{number}.bmp", 10 + number)
    return tmp_path / "lesions"


def check(root, **settings):
    """Survey a dataset as a new process would. Return the result, and the pictures that were opened."""
    record_in_memory.cache_clear()
    with opened_pictures() as opened:
        return survey(root, any_task=True, **settings), opened


def afresh(root, **settings):
    shutil.rmtree(record_folder(root))
    return check(root, **settings)[0]


@pytest.mark.parametrize("kind", ["pictures", "masks"])
def test_a_second_check_opens_no_picture_and_writes_nothing_into_the_data_set(kind, request):
    root = request.getfixturevalue(kind)
    files = set(root.rglob("*"))
    first, opened = check(root)
    assert (first.inspection.complete, len(opened)) == (CASES, CASES)
    assert check(root, threads=2) == (first, set())
    assert set(root.rglob("*")) == files
    assert record_folder(root).stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("kind", ["pictures", "masks"])
def test_a_pool_uses_the_record_of_its_site_however_the_path_is_written(kind, request, tmp_path, monkeypatch):
    root = request.getfixturevalue(kind)
    monkeypatch.chdir(tmp_path)
    check(Path(root.name), selection=Selection(may_lack_channels=True))
    with opened_pictures() as opened:
        write_pool(tmp_path / "pool", {"north": root}, Selection(), USED_SPLITS)
        assert survey(tmp_path / "pool", any_task=True).inspection.complete == CASES
    assert not opened


def test_new_classes_and_a_new_case_do_not_make_the_others_be_read(pictures):
    check(pictures)
    draw(pictures / f"c{CASES}.png", 99)
    write_table(pictures, CASES + 1, "xy")
    assert check(pictures)[1] == {f"c{CASES}"}
    dataset = open_dataset(pictures, Selection())
    read = dataset.check(scan_reader(dataset.channels, lambda *_: None))
    assert dataset.check(recorded_reader(dataset.channels)).cases == read.cases


def replace_secretly(root):
    path = root / "images/c1.bmp"
    before = path.stat()
    draw(path, 2, (32, 32, 3))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def describe(root, **labels):
    (root / "dataset.json").write_text(json.dumps({"labels": labels}))


@pytest.mark.parametrize(
    "change",
    [
        replace_secretly,
        lambda root: draw_mask(root / "masks/c1.bmp", 0),
        lambda root: (root / "images/c1.bmp").write_bytes(b"damaged"),
        lambda root: describe(root, liver=2, tumour=1),
        lambda root: describe(root, liver=1),
    ],
)
def test_a_change_gives_the_result_of_a_first_check(masks, change):
    describe(masks, liver=1, tumour=2)
    before, _ = check(masks)
    change(masks)
    assert before != check(masks)[0] == afresh(masks)


@pytest.mark.parametrize("settings", [{"modalities": ["green"]}, {"regions": {"tumour": ["tumour"]}}])
def test_other_settings_give_the_result_of_a_first_check(masks, settings):
    describe(masks, liver=1, tumour=2)
    before, _ = check(masks)
    data = Data(dataset="d", **settings)
    assert before != check(masks, selection=Selection(data))[0] == afresh(masks, selection=Selection(data))


def test_what_a_more_lenient_reader_has_recorded_is_not_trusted(pictures, monkeypatch):
    with monkeypatch.context() as script:
        script.setattr(ImageFile, "LOAD_TRUNCATED_IMAGES", True)
        check(pictures)
    assert len(check(pictures)[1]) == CASES


def test_an_interrupted_check_keeps_its_work(masks):
    def interrupt(_):
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        check(masks, progress=interrupt)
    assert "c0" not in check(masks)[1]


def swap_values(path):
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("UPDATE entries SET (value, checksum) = (SELECT value, checksum FROM entries LIMIT 1)")


@pytest.mark.parametrize(
    "damage", [swap_values, lambda path: path.write_bytes(b"damaged" * 999), lambda path: os.truncate(path, 13_000)]
)
def test_a_damaged_record_is_written_again(pictures, damage):
    first = check(pictures)
    damage(record_folder(pictures) / "cases.db")
    assert check(pictures) == first
    assert not check(pictures)[1]


@pytest.mark.parametrize("place", ["file/records", "pictures/records", None])
def test_no_record_is_written_where_it_cannot_be_nor_into_the_data_nor_by_a_program(
    pictures, tmp_path, monkeypatch, place
):
    first = check(pictures)
    (tmp_path / "file").touch()
    files = set(tmp_path.rglob("*"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(RECORD_VARIABLE, place or program_environment(tmp_path)[RECORD_VARIABLE])
    assert check(pictures) == first
    assert set(tmp_path.rglob("*")) == files


@pytest.mark.parametrize(
    ("leave", "files"),
    [(lambda root: (root / "opt-out.txt").write_text("P1\n"), 2), (lambda root: (root / "c1.png").unlink(), 1)],
)
def test_a_patient_who_leaves_is_erased_from_the_record_with_their_copies(pictures, leave, files):
    with Image.open(pictures / "c1.png") as picture:
        picture.save(pictures / "c3.png", compress_level=0)
    check(pictures)
    before = dict(entries(pictures))
    leave(pictures)
    check(pictures)
    gone = before.keys() - dict(entries(pictures))
    assert len(gone) == files
    stored = b"".join(path.read_bytes() for path in record_folder(pictures).iterdir())
    assert not any(subject in stored for subject in gone)


@pytest.mark.parametrize("kind", ["pictures", "masks"])
def test_deleting_all_scans_empties_the_record_but_a_misspelt_target_does_not(kind, request):
    root = request.getfixturevalue(kind)
    check(root)
    with pytest.raises(RefusedError):
        check(root, selection=Selection(targets={"misspelt": ()}))
    assert not check(root)[1]
    for path in list(root.rglob("c?.*")):
        path.unlink()
    with pytest.raises(RefusedError):
        check(root)
    assert entries(root) == []


def test_an_opt_out_opens_only_files_of_the_same_size(tmp_path):
    root = tmp_path / "many"
    for number in range(30):
        draw(root / f"c{number}.png", number, (8, 8 + number))
    write_table(root, 30)
    shutil.copyfile(root / "c1.png", root / "c7.png")
    open_dataset(root, Selection())
    (root / "opt-out.txt").write_text("P1\n")
    with opened_pictures() as opened:
        excluded = {each.name for each in open_dataset(root, Selection()).declared() if each.exclusion}
    assert opened == excluded == {"c1", "c7"}


@pytest.mark.parametrize("abandon", [shutil.rmtree, lambda root: os.utime(record_folder(root) / "data-set", (0, 0))])
def test_a_record_goes_with_its_data_set_or_when_it_is_not_used(pictures, masks, records, abandon):
    check(pictures)
    (records / "other").mkdir()
    abandon(pictures)
    check(masks)
    assert set(records.iterdir()) == {record_folder(masks), records / "other"}


def test_an_erasure_finds_the_record_of_a_copys_source(pictures, tmp_path):
    site, _ = (each.folder for each in split_dataset(pictures, tmp_path / "sites", sites=2).parts.values())
    check(site)
    assert set(local_records([site])) == {record_folder(site), record_folder(pictures)}


def test_only_a_large_data_set_leaves_thumbnails_in_a_users_cache(pictures, tmp_path, monkeypatch):
    monkeypatch.delenv(RECORD_VARIABLE)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    first = check(pictures)
    assert not (tmp_path / "cache").exists()

    with (pictures / "ballast").open("wb") as file:
        file.truncate(200 * 10**6)
    check(pictures)
    assert not check(pictures)[1]

    (pictures / "ballast").unlink()
    assert check(pictures) == first
    assert not record_folder(pictures).exists()
