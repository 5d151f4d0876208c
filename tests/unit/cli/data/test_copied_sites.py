"""The sites of `data split` know their source and keep its test cases, and a killed split can be repeated."""

import json
import shutil

import numpy as np
import pytest
from PIL import Image
from tests.process.in_process import fedward

from fedward_cli.data.copies import changed_sources, check_copies
from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.site_folders import sites_in
from fedward_cli.local.compare.comparing import compare
from fedward_cli.local.compare.variants import choose_variants, parse_variants
from fedward_cli.local.request import Request
from fedward_cli.terminal.view import View
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset, scan_reader

NAMES = [f"case{number:03}" for number in range(12)]
TRAINING, TEST = NAMES[:8], NAMES[8:]


def write(root, names=NAMES, scan="images/{}.png", mask="masks/{}.png"):
    for name in names:
        random = np.random.default_rng(NAMES.index(name))
        drawn = np.zeros((20, 20))
        left, top = random.integers(2, 10, 2)
        drawn[left : left + 8, top : top + 8] = 1
        for pattern, pixels in ((scan, random.uniform(1, 160, drawn.shape) + 80 * drawn), (mask, drawn)):
            if pattern:
                path = root / pattern.format(name)
                path.parent.mkdir(parents=True, exist_ok=True)
                Image.fromarray(pixels.astype(np.uint8)).save(path)
    return root


def write_table(root, **columns):
    rows = [("case", *columns), *zip(NAMES, *columns.values(), strict=True)]
    (root / "labels.csv").write_text("\n".join(map(",".join, rows)), encoding="utf-8")
    return root


@pytest.fixture
def study(tmp_path):
    split_dataset(write(tmp_path / "study/all"), tmp_path / "study/sites", sites=2)
    return tmp_path / "study"


def test_an_opt_out_at_the_source_stops_a_run_even_on_a_site_that_was_moved(study, tmp_path):
    moved = (study / "sites/north").rename(tmp_path / "moved")
    (study / "all/opt-out.txt").write_text("case001\n")
    assert "opt-outs" in fedward("run", f"--site=north={moved}", "--out", tmp_path / "run", code=2)


@pytest.mark.parametrize("move", [shutil.move, shutil.copytree])
def test_a_source_that_has_moved_with_its_copies_is_still_followed(study, move):
    moved = move(study, study.with_name("renamed"))
    check_copies([moved / "sites/north"])
    (moved / "all/opt-out.txt").write_text("case001\n")
    with pytest.raises(InputError, match="opt-outs"):
        check_copies([moved / "sites/north"])


def test_the_mark_that_0_7_wrote_beside_the_sites_still_counts(study):
    (study / "sites/north/.copied-from.json").unlink()
    (study / "sites/.copied-from.json").write_text(json.dumps({"source": str(study / "all"), "optOuts": ""}))
    check_copies([study / "sites/north"])
    (study / "all/opt-out.txt").write_text("case001\n")
    with pytest.raises(InputError, match="opt-outs"):
        check_copies([study / "sites/north"])


@pytest.mark.parametrize(
    ("change", "warnings"),
    [
        (write, 0),
        (lambda root: (root / "images/case001.png").unlink(), 1),
        (lambda root: shutil.copy(root / "masks/case001.png", root / "masks/case002.png"), 1),
    ],
)
def test_a_changed_source_gives_one_warning_and_a_restored_one_none(study, change, warnings):
    change(study / "all")

    found = [each.detail for each in changed_sources(sites_in(study / "sites").training.values(), study / "run")]

    assert len(found) == warnings
    assert not any("case0" in each or str(study) in each for each in found)


def in_split_json(root):
    lists = {"training": NAMES[:6], "validation": NAMES[6:8], "test": TEST}
    (write(root) / "split.json").write_text(json.dumps(lists))


def in_a_column(root):
    write_table(write(root), split=["train"] * 8 + ["test"] * 4)


def in_folders(root):
    write(root, TRAINING, "training/images/{}.png", "training/masks/{}.png")
    write(root, TEST, "testing/images/{}.png", "testing/masks/{}.png")


def in_folders_of_classes(root):
    for number, name in enumerate(NAMES):
        write(root, [name], f"{'test' if name in TEST else 'train'}/{('normal', 'ill')[number % 2]}/{{}}.png", None)


def as_isic(root):
    for names, part in ((TRAINING, "Training"), (TEST, "Test")):
        write(root, names, f"ISIC_{part}_Input/{{}}.png", f"ISIC_{part}_GroundTruth/{{}}_segmentation.png")


def as_nnunet_without_description(root):
    write(root, TRAINING, "imagesTr/{}_0000.png", "labelsTr/{}.png")
    write(root, TEST, "imagesTs/{}_0000.png", "labelsTs/{}.png")


def as_nnunet(root):
    as_nnunet_without_description(root)
    description = {"channel_names": {"0": "US"}, "labels": {"background": 0, "lesion": 1}, "file_ending": ".png"}
    (root / "dataset.json").write_text(json.dumps(description))


def in_lists(root):
    (write(root) / "train.txt").write_text("\n".join(TRAINING))
    (root / "test.txt").write_text("\n".join(TEST))


def splits_of_a_job(sites, **options):
    """Return the splits of all cases in a job on a folder of sites, by the cases' names."""
    job = configure_job(Request(sites, (), **options).job(), lambda _: None)
    plan = job.plan()
    found = {}
    for site, folder in job.data_folders().items():
        dataset = open_dataset(folder, Selection.for_job(plan, is_external=plan.is_external(site)))
        for each in dataset.check(scan_reader(dataset.channels, lambda *_: None)).used:
            found[each.case.image_files[0].name[: len(NAMES[0])]] = each.split
    return found


LAYOUTS = [
    in_split_json,
    in_a_column,
    in_folders,
    in_folders_of_classes,
    in_lists,
    as_isic,
    as_nnunet,
    as_nnunet_without_description,
]


@pytest.mark.parametrize("declare", LAYOUTS)
def test_a_job_on_the_copies_tests_exactly_the_declared_test_cases(tmp_path, declare):
    declare(tmp_path / "all")

    result = split_dataset(tmp_path / "all", tmp_path / "sites", sites=2, test=0.5)

    splits = splits_of_a_job(tmp_path / "sites", targets=result.targets)
    assert (sorted(splits), result.declared_test_cases) == (NAMES, 4)
    assert sorted(name for name in splits if splits[name] == "test") == TEST


@pytest.mark.parametrize(
    ("declare", "centres", "is_external"),
    [
        *((each, "ABAB", False) for each in (in_split_json, in_lists, as_nnunet)),
        *((in_lists, centres, True) for centres in ("AAAA", "ABCC")),
    ],
)
def test_declared_test_cases_stay_at_their_centres_if_each_has_some(tmp_path, declare, centres, is_external):
    declare(tmp_path / "all")
    write_table(tmp_path / "all", centre="AB" * 4 + centres)

    printed = fedward("data", "split", tmp_path / "all", tmp_path / "sites", "--by=centre")

    assert (tmp_path / "sites/test").exists() == is_external
    splits = splits_of_a_job(tmp_path / "sites", test_fraction=0.2 if "--test-fraction 0.2" in printed else None)
    assert sorted(name for name in splits if splits[name] == "test") == TEST
    assert "validation" in splits.values()


def test_a_copy_of_a_test_case_does_not_train(tmp_path):
    in_a_column(tmp_path / "all")
    for part in ("images", "masks"):
        shutil.copy(tmp_path / f"all/{part}/case011.png", tmp_path / f"all/{part}/case000.png")
    north, test = split_dataset(tmp_path / "all", tmp_path / "sites", sites=1).parts.values()
    assert (list(north.cases), len(test.cases)) == (TRAINING[1:], 4)


def test_new_sites_keep_their_base_letters_and_existing_folders_their_released_names(tmp_path):
    source = write_table(write(tmp_path / "all"), centre=["Zürich", "Łódź", "Gießen"] * 4)
    assert set(split_dataset(source, tmp_path / "sites", by="centre").parts) == {"zurich", "lodz", "giessen"}
    (tmp_path / "sites/zurich").rename(tmp_path / "sites/Zürich")
    assert "z-rich" in sites_in(tmp_path / "sites").training


@pytest.mark.parametrize("command", ["split", "compare"])
def test_the_remnant_of_a_killed_split_is_replaced(tmp_path, command):
    source, killed = write(tmp_path / "all"), tmp_path / "out/sites"

    def keep_what_a_kill_leaves(phase, _total):
        if phase == "copying":
            shutil.copytree(tmp_path / "first", killed, dirs_exist_ok=True)

    split_dataset(source, tmp_path / "first", sites=2, progress=keep_what_a_kill_leaves)

    if command == "split":
        fedward("data", "split", source, killed, "--sites=2")
    else:
        stops_before_training = "--variant=Pooled:rounds.count=2"
        fedward("compare", source, "--sites=2", stops_before_training, "--out", killed.parent, code=2)
    assert sorted(path.name for path in killed.iterdir()) == ["north", "south"]


def test_a_running_split_is_not_taken_for_a_remnant(tmp_path):
    source = write(tmp_path / "all")

    def split_again(phase, _total):
        if phase == "copying":
            with pytest.raises(InputError, match="another command"):
                split_dataset(source, tmp_path / "sites")

    split_dataset(source, tmp_path / "sites", sites=2, progress=split_again)
    assert len(list(tmp_path.glob("sites/*/images/*"))) == len(NAMES)


def test_a_split_into_the_wrong_folder_deletes_nothing_there(tmp_path):
    own = write(tmp_path / "home/.incomplete-download")
    (tmp_path / "home/notes.txt").touch()
    fedward("data", "split", write(tmp_path / "all"), tmp_path / "home", code=2)
    assert own.exists()


FEDBN = "model.local=['*.norm*']"


@pytest.mark.parametrize("setting", [FEDBN, "evaluation.externalSites=[south]"])
def test_a_job_that_cannot_use_the_declared_test_cases_runs_without_them_as_in_0_7(tmp_path, setting):
    in_lists(tmp_path / "all")
    split_dataset(tmp_path / "all", tmp_path / "sites", sites=2)
    split_dataset(tmp_path / "all", tmp_path / "asked", sites=2, test=0.2)

    job = configure_job(Request(tmp_path / "sites", (), overrides=[setting]).job(), print)

    assert set(job.plan().sites) == {"north", "south"}
    assert any("own test cases are left out" in str(each) for each in job.cautions())
    with pytest.raises(InputError, match="externalSites"):
        splits_of_a_job(tmp_path / "asked", overrides=[setting])


def test_an_external_site_of_the_name_test_replaces_the_declared_test_cases(tmp_path):
    in_lists(tmp_path / "all")
    split_dataset(tmp_path / "all", tmp_path / "sites", sites=2)
    job = Request(tmp_path / "sites", (), external_sites={"test": write(tmp_path / "own", TEST)}).job()
    assert job.data_folder("test") == tmp_path / "own"


def test_all_variants_beside_fedbn_are_tested_at_the_sites(tmp_path):
    in_lists(tmp_path / "all")
    variants = choose_variants(None, parse_variants([f"fedbn:{FEDBN}"]), ["fed*"])
    plans = []

    def only_plan(job, *_, **__):
        plans.append(configure_job(job, print).plan())
        raise InputError("not trained")

    compare(Request(tmp_path / "all", ()), variants, tmp_path / "out", only_plan, View, simulated_sites=2)

    assert [(set(each.sites), each.data.test_fraction) for each in plans] == [({"north", "south"}, 0.2)] * 2
