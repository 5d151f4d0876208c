"""A pool gives a job exactly what its sites give it one by one."""

import json
import shutil
import socket
from dataclasses import replace

import numpy as np
import pytest
from tests.unit.imaging.datasets.sites import boxes, declare, nnunet, noise, save, write
from tests.unit.node.factories import SITE, make_plan

from fedward.job_file import Job
from fedward_cli.data.pooling import Member, members_of, write_pool
from fedward_cli.errors import InputError
from fedward_cli.folders.synthetic import is_synthetic, mark_synthetic
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import find_labels
from fedward_imaging.datasets.views import read_subgroups
from fedward_imaging.programs.cases import load_cases
from fedward_imaging.survey import survey
from fedward_node.trainer.inspection import write_report
from fedward_node.trainer.main import EXIT_REFUSED, main
from fedward_protocol.datasets.cohort import pseudonym
from fedward_protocol.datasets.cohort_names import NameQuery
from fedward_protocol.datasets.cohort_search import CohortIndex
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.datasets.opt_outs import read_opt_outs
from fedward_protocol.datasets.pools import POOL_FILE
from fedward_protocol.plan import Data, Evaluation, Training
from fedward_protocol.probes import TERMINATION_LOG
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import USED_SPLITS
from fedward_protocol.tasks import task_of_job

NAMES = [f"Meier{number}_{visit}" for number in range(6) for visit in "ab"]
REGIONS = {"liver": ("liver",), "tumour": ("tumour",)}
SEGMENTATION = {"modalities": ("CT", "PET"), "regions": REGIONS, "patientPattern": r"(Meier\d)"}
CLASSIFICATION = {"modalities": ("image",), "targets": [{"name": "label", "classes": ["benign", "malignant"]}]}
HEALTHY = {"missingMasks": "empty"}


def plan_with(data, *, is_external=False):
    settings = {
        "data": Data.model_validate({"dataset": "data", "testFraction": 0.2, **data}),
        "training": Training(channel_dropout=0.1),
        "evaluation": Evaluation(external_sites=(SITE,) if is_external else None),
    }
    return make_plan().model_copy(update=settings)


def selection_of(plan):
    return replace(Selection.for_job(plan), task=task_of_job(None, has_targets=bool(plan.data.targets)))


def cases_in(root, plan, prefix=""):
    """Return all that `federation.cases()` gives a program, by the name of each case."""
    found = load_cases(Job(plan.model_dump(mode="json", by_alias=True), SITE, (root,), root))
    return {
        prefix + case.name: (split, prefix + case.patient, case.classes, *content_of(case))
        for split, cases in found.by_split.items()
        for case in cases
    }


def content_of(case):
    scan = case.read()
    return scan.image.tobytes(), scan.masks.tobytes()


def one_by_one(sites, plan):
    return {name: case for site, root in sites.items() for name, case in cases_in(root, plan, f"{site}/").items()}


@pytest.fixture
def sites(tmp_path):
    """Return sites whose patients have the same names, and that differ in nearly everything else."""
    north, south, west = (tmp_path / name for name in ("north", "south", "west"))
    for name in NAMES:
        for root, labels in ((north, boxes(1, 2)), (south, boxes(7, 1))):
            save(root / f"labelsTr/{name}.nii.gz", labels)
            for channel in (0, 1):
                save(root / f"imagesTr/{name}_000{channel}.nii.gz", noise(f"{root.name}{name}{channel}"))
        save(west / f"{name}/ct.nii.gz", noise(f"west{name}"))
        save(west / f"{name}/segmentations/liver.nii.gz", boxes(1))
    declare(north, channel_names={0: "CT", 1: "PET"}, labels={"liver": 1, "tumour": 2})
    declare(south, channel_names={0: "PET", 1: "CT"}, labels={"Tumour": 1, "Liver": 7}, emptySlices="undrawn")
    declare(west, labels={"liver": 1, "tumour": 2}, undrawn=["tumour"])
    (north / "imagesTr/Meier0_a_0000.nii.gz").write_bytes(b"damaged")
    for kind in ("imagesTr/{}_0000.nii.gz", "imagesTr/{}_0001.nii.gz"):  # a copy, which joins two patients
        shutil.copy(south / kind.format("Meier1_a"), south / kind.format("Meier2_b"))
    return {"north": north, "south": south, "west": west}


@pytest.fixture
def picture_sites(tmp_path):
    """Return a site with grey pictures and a table, and one with colour pictures in a folder for each class."""
    grey, colour = tmp_path / "grey", tmp_path / "colour"
    rows = ["case,label,sex"]
    for number in range(12):
        label = ("benign", "malignant")[number % 2]
        write(grey / f"images/p{number}.png")
        write(colour / f"{label.title()}/p{number}.png", noise(str(number), (24, 32, 3)))
        rows.append(f"p{number},{label},{'FM'[number // 6]}")
    (grey / "labels.csv").write_text("\n".join(rows))
    return {"grey": grey, "colour": colour}


@pytest.mark.parametrize(("fixture", "data"), [("sites", SEGMENTATION), ("picture_sites", CLASSIFICATION)])
def test_a_pool_has_the_cases_patients_splits_and_voxels_of_its_sites(request, tmp_path, fixture, data):
    sites, plan = request.getfixturevalue(fixture), plan_with(data)
    expected = one_by_one(sites, plan)

    members = write_pool(tmp_path / "pool", sites, selection_of(plan), USED_SPLITS)

    assert {case[0] for case in expected.values()} == set(USED_SPLITS)
    assert cases_in(tmp_path / "pool", plan) == expected
    assert list(members.values()) == members_of(sites, selection_of(plan))
    assert {name: (each.split, f"{each.site}/{each.patient}") for name, each in members.items()} == {
        name: case[:2] for name, case in expected.items()
    }


def test_a_pool_of_test_cases_serves_only_as_an_external_site(sites, tmp_path):
    plan, pool = plan_with(SEGMENTATION), tmp_path / "pool"
    tested = {name: case for name, case in one_by_one(sites, plan).items() if case[0] == "test"}

    assert write_pool(pool, sites, selection_of(plan), ["test"]).keys() == tested.keys()

    assert cases_in(pool, plan_with(SEGMENTATION, is_external=True)) == tested
    assert survey(pool, Selection(plan.data, may_lack_channels=True)).statistics.cases == len(tested)
    with pytest.raises(RefusedError, match="none left to train on"):
        cases_in(pool, plan)


def test_a_test_patient_without_a_finding_is_scored_although_all_masks_of_the_pool_are_empty(tmp_path):
    root = nnunet(tmp_path / "north")
    save(root / "labelsTr/case0.nii.gz", boxes())
    (root / "split.json").write_text(json.dumps({"training": ["case1"], "validation": ["case2"], "test": ["case0"]}))
    data = {"modalities": ("CT",), "regions": REGIONS}

    members = write_pool(tmp_path / "pool", {"north": root}, selection_of(plan_with(data)), ["test"])

    assert members == {"north/case0": Member("north", "case0", "case0", "test")}
    assert list(cases_in(tmp_path / "pool", plan_with(data, is_external=True))) == ["north/case0"]


def test_the_statistics_of_a_pool_cover_every_site(sites, tmp_path):
    plan = plan_with(SEGMENTATION)
    members = write_pool(tmp_path / "pool", sites, selection_of(plan), USED_SPLITS).values()
    measured = [each for each in members if each.split != "test"]

    found = survey(tmp_path / "pool", Selection(may_lack_channels=True))

    assert [channel.name for channel in found.statistics.channels] == ["ct", "pet"]
    assert found.statistics.incomplete_channels == ("pet",)
    assert {label.name: (label.value, label.cases) for label in found.statistics.labels} == {
        "liver": (1, len(measured)),
        "tumour": (2, sum(each.site != "west" for each in measured)),
    }
    assert find_labels(tmp_path / "pool", "auto").label_values == {"liver": 1, "tumour": 2}
    assert not found.declares_patients


def test_a_pool_of_pictures_is_grey_and_has_one_spelling_and_the_subgroups_of_its_sites(picture_sites, tmp_path):
    plan = plan_with(CLASSIFICATION)
    write_pool(tmp_path / "pool", picture_sites, selection_of(plan), USED_SPLITS)

    statistics = survey(tmp_path / "pool", Selection(targets={"label": ()})).statistics
    groups = read_subgroups(tmp_path / "pool", plan.data, {"sex": ["F", "M"]}).of_cases

    assert [channel.name for channel in statistics.channels] == ["image"]
    assert len(statistics.targets[0].classes) == 2
    assert groups == {"sex": {f"grey/p{number}": "FM"[number // 6] for number in range(12)}}


def test_what_a_site_excludes_later_leaves_the_pool_and_its_cohort(sites, tmp_path, monkeypatch):
    plan, pool, cohort = plan_with(SEGMENTATION), tmp_path / "pool", CohortFolder(tmp_path / "cohort")
    write_pool(pool, sites, selection_of(plan), USED_SPLITS)
    cohort.path.mkdir()
    cohort.data.write_text(str(pool))
    cohort.key.write_bytes(b"k" * 32)
    monkeypatch.setenv(VARIABLE, str(cohort.path))
    before = cases_in(pool, plan)
    cohort.found.rename(cohort.fixed)
    known = read_opt_outs(pool)

    (sites["north"] / "opt-out.txt").write_text("Meier3")
    declare(sites["west"], setAside=["Meier4_a"])

    assert before.keys() - cases_in(pool, plan).keys() == {"north/Meier3_a", "north/Meier3_b", "west/Meier4_a"}
    assert read_opt_outs(pool, known.files).lines != known.lines, "a running trainer notices it"
    cohort.found.rename(cohort.fixed)
    assert cohort.read_fixed().departed() == {pseudonym(b"k" * 32, "north/Meier3")}
    index = CohortIndex([cohort.read_fixed().members])
    for site in ("north", "west"):
        found = index.find(NameQuery.of(b"k" * 32, "MEIER3_A.png", site))
        assert found.patients == {pseudonym(b"k" * 32, f"{site}/Meier3")}


def test_a_pool_is_one_file_without_names_that_is_written_again_only_if_it_changes(sites, tmp_path):
    selection, file = selection_of(plan_with(SEGMENTATION)), tmp_path / "pool" / POOL_FILE
    first = write_pool(file.parent, sites, selection, USED_SPLITS)
    written = file.stat()

    assert write_pool(file.parent, dict(reversed(sites.items())), selection, USED_SPLITS) == first
    assert (list(file.parent.iterdir()), file.stat().st_ino) == ([file], written.st_ino)
    assert "Meier" not in file.read_text()

    (sites["west"] / "opt-out.txt").write_text("Meier5")
    assert first.keys() - write_pool(file.parent, sites, selection, USED_SPLITS).keys() == {
        "west/Meier5_a",
        "west/Meier5_b",
    }


def test_a_pool_is_synthetic_only_if_all_its_sites_are(sites, tmp_path):
    write_pool(tmp_path / "pool", sites, selection_of(plan_with(SEGMENTATION)), USED_SPLITS)
    for root in sites.values():
        assert not is_synthetic(tmp_path / "pool")
        mark_synthetic(root)
    assert is_synthetic(tmp_path / "pool")


def test_what_cannot_be_pooled_is_refused(tmp_path):
    north, flat, pool = nnunet(tmp_path / "north"), tmp_path / "flat", tmp_path / "pool"
    for number in range(4):
        write(flat / f"images/{number}.png")
        write(flat / f"masks/{number}.png", np.pad(np.full((8, 16), 255, np.uint8), 8))
    other = nnunet(tmp_path / "other", channel_names={0: "MR"})
    write_pool(pool, {"north": north}, Selection(), USED_SPLITS)

    for out, sites, splits, cause in [
        (pool, {"north": north, "flat": flat}, USED_SPLITS, "2D images at flat"),
        (pool, {"north": north, "other": other}, USED_SPLITS, "share no channel"),
        (pool, {"north": north}, ["test"], "no site has a case"),
        (pool, {"North": north}, USED_SPLITS, "North: is not a valid site name"),
        (pool, {"north": tmp_path / "nowhere"}, USED_SPLITS, "missing or empty"),
        (tmp_path / "second", {"north": pool}, USED_SPLITS, "is a pool"),
        (other, {"north": north}, USED_SPLITS, "holds other files"),
        (north / "pool", {"north": north}, USED_SPLITS, "lies in the dataset"),
    ]:
        with pytest.raises(InputError, match=cause):
            write_pool(out, sites, Selection(), splits)
    (pool / "opt-out.txt").write_text("case1")
    with pytest.raises(RefusedError, match="would not be followed"):
        survey(pool)


def test_a_hospital_does_not_follow_a_pool_to_other_folders(tmp_path, monkeypatch):
    pool = tmp_path / "pool"
    write_pool(pool, {"north": nnunet(tmp_path / "north")}, Selection(), USED_SPLITS)
    (tmp_path / "plan.json").write_bytes(make_plan().canonical())
    (tmp_path / "message").touch()
    monkeypatch.setenv(TERMINATION_LOG, str(tmp_path / "message"))
    paths = {"plan": "plan.json", "data": "pool", "state": "state", "job-token": "token", "gateway-ca": "ca.crt"}

    with socket.create_server(("127.0.0.1", 0)) as gateway:
        address = f"--gateway=127.0.0.1:{gateway.getsockname()[1]}"
        code = main(["run", address, *(f"--{name}={tmp_path / path}" for name, path in paths.items())])
    inspection = write_report(pool, "auto", tmp_path / "report.json")

    assert code == EXIT_REFUSED
    assert POOL_FILE in (tmp_path / "message").read_text()
    assert (bool(inspection.obstacle), inspection.cases) == (True, 0)


@pytest.mark.parametrize("of_north", [{}, {"emptySlices": "undrawn"}])
def test_a_pool_warns_of_empty_masks_only_at_sites_that_declare_no_healthy_patients(tmp_path, of_north):
    sites = {name: nnunet(tmp_path / name, **more) for name, more in (("north", of_north), ("south", HEALTHY))}
    for root in sites.values():
        save(root / "labelsTr/case0.nii.gz", boxes())
    write_pool(tmp_path / "pool", sites, Selection(), USED_SPLITS)

    notices = survey(tmp_path / "pool").notices

    assert [each.cases for each in notices if each.code == "LabelMapEmpty"] == [("north/case0",)]


def test_a_pool_of_declared_healthy_patients_lacks_no_label(tmp_path):
    root = nnunet(tmp_path / "north", **HEALTHY)
    for mask in (root / "labelsTr").iterdir():
        save(mask, boxes())
    write_pool(tmp_path / "pool", {"north": root}, Selection(), USED_SPLITS)

    assert not {"LabelMapEmpty", "LabelNeverDrawn"} & {each.code for each in survey(tmp_path / "pool").notices}
