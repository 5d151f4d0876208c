"""What a hospital declares holds for `federation.cases()`, `federation.split()` and bundles."""

import itertools
import json
import os
import pickle
import shutil
from contextlib import nullcontext
from dataclasses import replace

import numpy as np
import pytest
from PIL import Image
from tests.unit.imaging.datasets.repeated_scans import brighter, picture_of, twins, write_pictures
from tests.unit.node.trainer.own_programs import bundle_lists, federation_at, job_at, open_bundle

from fedward.client import _Alone
from fedward.exchange import TOO_FEW_CASES
from fedward.own_loader import check_own_loader
from fedward_imaging.programs.declarations import read_declarations
from fedward_protocol.datasets.cohort import Cohort, Member, key_id, pseudonym
from fedward_protocol.datasets.cohort_names import NameQuery
from fedward_protocol.datasets.cohort_search import CohortIndex
from fedward_protocol.datasets.enrolment import VARIABLE, Candidate, CohortFolder, EarlierCases, Enrolment
from fedward_protocol.datasets.held_out import splits_in_study
from fedward_protocol.files import write_file
from fedward_protocol.plan import Data, Fold
from fedward_protocol.reasons import RefusedError

KEY = b"k" * 32
NAMES = [f"scan{number}" for number in range(100, 116)]
"""Each two are of one patient, from P501 on."""
LISTED = {"training": NAMES[:10], "validation": NAMES[10:14], "test": NAMES[14:]}
EXPECTED = LISTED | {"training": NAMES[3:10]}


@pytest.fixture
def data(tmp_path):
    root = tmp_path / "data"
    mask = np.zeros((16, 16), np.uint8)
    mask[2:6, 2:6] = 7
    mask[8:11, 8:11] = 3
    for seed, name in enumerate(NAMES):
        for kind, pixels in (("images", np.random.default_rng(seed).integers(0, 255, mask.shape)), ("masks", mask)):
            (root / kind).mkdir(parents=True, exist_ok=True)
            Image.fromarray(pixels.astype(np.uint8)).save(root / kind / f"{name}.png")
    rows = [f"images/{name}.png,P{501 + at // 2},{('ill', 'well')[at % 2]}" for at, name in enumerate(NAMES)]
    (root / "labels.csv").write_text("\n".join(["image,patient,diagnosis", *rows]))
    (root / "opt-out.txt").write_text("P501")
    (root / "split.json").write_text(json.dumps(LISTED))
    describe(root)
    return root


def describe(root, **fields):
    described = {"channel_names": ["image"], "labels": {"liver": 7, "spleen": 3}, "setAside": ["scan102"]}
    (root / "dataset.json").write_text(json.dumps(described | fields))


@pytest.fixture
def cohort(data, tmp_path, monkeypatch):
    folder = CohortFolder.of_trainer(tmp_path / "state")
    write_file(folder.data, os.fsencode(data.resolve()))
    write_file(folder.key, KEY)
    monkeypatch.setenv(VARIABLE, str(folder.path))
    return folder


def names_in(split):
    return {part: [name for name in NAMES if name in str(getattr(split, part))] for part in LISTED}


def files(root):
    return [root / f"images/{name}.png" for name in NAMES]


WAYS = {
    "cases": lambda root: federation_at(root).cases(),
    "paths": lambda root: federation_at(root).split(files(root), NAMES),
    "masks": lambda root: federation_at(root).split([{"label": f"masks/{name}.png"} for name in NAMES], range(16)),
    "names": lambda root: federation_at(root).split(NAMES, range(16)),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_program_follows_the_declarations_and_its_cohort_has_the_hospitals_names(data, cohort, way):
    assert names_in(WAYS[way](data)) == EXPECTED
    cohort.found.replace(cohort.fixed)
    assert cohort.read_fixed().patients_with([pseudonym(KEY, "scan104")]) == {pseudonym(KEY, "P503")}

    (data / "opt-out.txt").write_text("P501\nscan104")
    assert names_in(WAYS[way](data))["training"] == ["scan103", *NAMES[6:10]]
    found = Cohort.parse(cohort.found.read_bytes())
    assert (found.departed(), found.changes.unknown_opt_outs) == ({pseudonym(KEY, "P503")}, 0)


def test_a_program_that_names_only_patients_is_found_by_their_scans(data, cohort):
    federation_at(data).split(range(16), [f"P{501 + at // 2}" for at in range(16)])
    members = Cohort.parse(cohort.found.read_bytes()).members
    assert CohortIndex([members]).find(NameQuery.of(KEY, "Scan105.png")).among(members) == {pseudonym(KEY, "P503")}


@pytest.mark.parametrize("way", ["cases", "paths"])
def test_test_patients_stay_untrained_over_generations_and_can_be_tested_again(data, cohort, way):
    (data / "split.json").unlink()
    earlier = ()
    splits = []
    for seed, fraction in enumerate((0.2, None, None, 0.2)):
        write_file(cohort.fixed, Cohort(key_id(KEY), earlier=earlier).to_json())
        federation = federation_at(data, test_fraction=fraction, split_seed=seed)
        splits.append(names_in(federation.cases() if way == "cases" else federation.split(files(data), NAMES)))
        earlier += Cohort.parse(cohort.found.read_bytes()).members
    first = splits[0]
    assert first["test"]
    assert splits[1:] == [first | {"test": []}, first | {"test": []}, first]


def add_case(root, name, patient, seed):
    pixels = np.random.default_rng(seed).integers(0, 255, (16, 16), dtype=np.uint8)
    Image.fromarray(pixels).save(root / f"images/{name}.png")
    shutil.copy(root / "masks/scan100.png", root / f"masks/{name}.png")
    with (root / "labels.csv").open("a") as table:
        table.write(f"\nimages/{name}.png,{patient},ill")


def continue_job(cohort):
    earlier = Cohort.parse(cohort.found.read_bytes()).members
    write_file(cohort.fixed, Cohort(key_id(KEY), earlier=earlier).to_json())


@pytest.mark.parametrize("way", ["cases", "paths"])
def test_a_continued_job_tests_neither_new_patients_nor_new_visits(data, cohort, way):
    def split():
        scans = sorted((data / "images").iterdir())
        federation = federation_at(data, test_fraction=0.3)
        return federation.cases() if way == "cases" else federation.split(scans, [each.stem for each in scans])

    (data / "split.json").unlink()
    first = split()
    continue_job(cohort)
    for number in range(10):
        add_case(data, f"scan2{number:02}", f"P6{number:02}", 100 + number)
    add_case(data, "scan300", f"P{501 + NAMES.index(names_in(first)['test'][0]) // 2}", 300)

    second = split()
    assert (names_in(second), len(second.test)) == (names_in(first), len(first.test))
    assert len(second.training) + len(second.validation) == len(first.training) + len(first.validation) + 10


def test_a_continued_job_tests_new_patients_who_are_listed_and_trains_on_no_near_copy_of_its_test(tmp_path):
    earlier = EarlierCases(KEY, (Member(pseudonym(KEY, "old"), pseudonym(KEY, "old"), "test"),))
    candidates = [
        Candidate("old", "old", "training", drawn_with="copy"),
        Candidate("copy", "copy", "training", drawn_with="copy"),
        Candidate("listed", "listed", "test", is_listed_for_test=True),
        Candidate("new", "new", "test"),
    ]
    enrolment = Enrolment(tmp_path, has_test=True, is_external=False)
    assert enrolment.predict(candidates, earlier) == ["test", "unused", "test", "training"]
    assert enrolment.predict(candidates[-1:], earlier) == ["test"]


@pytest.mark.parametrize("way", ["cases", "paths"])
@pytest.mark.parametrize("has_split", [False, True])
def test_folds_test_each_patient_once_and_leave_a_declared_test_untouched(data, way, has_split):
    if not has_split:
        (data / "split.json").unlink()
    tested = []
    for number in (1, 2, 3):
        federation = federation_at(data, test_fraction=None, fold=Fold(number=number, count=3))
        split = names_in(federation.cases() if way == "cases" else federation.split(files(data), NAMES))
        tested += split["test"]
        assert sorted(itertools.chain(*split.values())) == (NAMES[3:14] if has_split else NAMES[3:])
        patients = [{NAMES.index(name) // 2 for name in names} for names in split.values()]
        assert all(one.isdisjoint(other) for one, other in itertools.combinations(patients, 2))
        assert split["validation"]
    assert sorted(tested) == (EXPECTED["training"] if has_split else NAMES[3:])


def test_an_opt_out_moves_no_other_patient_into_another_fold(tmp_path):
    def tested(folder, opted_out):
        write_file(folder / "opt-out.txt", "\n".join(opted_out))
        return federation_at(folder, test_fraction=None, fold=Fold(number=1, count=2)).split(NAMES, NAMES).test

    before = tested(tmp_path / "before", [])
    assert tested(tmp_path / "after", before[:4]) == before[4:]


def test_folds_of_a_continued_job_divide_only_its_earlier_test(data, cohort):
    (data / "split.json").unlink()
    first = names_in(federation_at(data, test_fraction=0.4).cases())
    continue_job(cohort)
    folds = (federation_at(data, test_fraction=None, fold=Fold(number=number, count=2)) for number in (1, 2))
    assert sorted(name for each in folds for name in names_in(each.cases())["test"]) == first["test"]


@pytest.mark.parametrize("held_out", ["validation", "test"])
@pytest.mark.parametrize(("is_external", "part"), [(False, "training"), (True, "unused")])
def test_a_patient_who_trained_one_of_two_earlier_models_is_not_scored(tmp_path, held_out, is_external, part):
    members = tuple(Member(pseudonym(KEY, "scan"), pseudonym(KEY, "ann"), each) for each in (held_out, "training"))
    enrolment = Enrolment(tmp_path, has_test=True, is_external=is_external)
    assert enrolment.predict([Candidate("scan", "ann", "test")], EarlierCases(KEY, members)) == [part]


@pytest.mark.parametrize(("use", "part"), [("validation", "unused"), ("test", "test")])
def test_an_external_test_leaves_out_a_patient_who_chose_the_model(tmp_path, use, part):
    earlier = EarlierCases(KEY, (Member(pseudonym(KEY, "scan"), pseudonym(KEY, "ann"), use),))
    enrolment = Enrolment(tmp_path, has_test=False, is_external=True)
    assert enrolment.predict([Candidate("scan", "ann", "test")], earlier) == [part]


@pytest.mark.parametrize("has_test", [True, False])
@pytest.mark.parametrize("drawn", ["training", "validation"])
@pytest.mark.parametrize(("use", "part"), [("training", "training"), ("validation", "validation"), ("test", "unused")])
def test_a_new_near_duplicate_follows_the_earlier_split_of_its_original(tmp_path, has_test, drawn, use, part):
    uses = {"original": use, "other": "training"}
    members = tuple(Member(pseudonym(KEY, name), pseudonym(KEY, name), each) for name, each in uses.items())
    cases = [Candidate(name, name, drawn, drawn_with="new") for name in ("new", "original")]
    enrolment = Enrolment(tmp_path, has_test=has_test, is_external=False)
    assert enrolment.predict(cases, EarlierCases(KEY, members))[0] == part


def members_of(cases):
    return tuple(Member(pseudonym(KEY, each.name), pseudonym(KEY, each.patient), each.split) for each in cases)


@pytest.mark.parametrize(("other", "is_held_out"), [("test", True), ("training", False)])
def test_a_new_near_duplicate_of_an_earlier_test_patient_is_never_seen(tmp_path, other, is_held_out):
    old = [Candidate("ann", "ann", "test", drawn_with="ann"), Candidate("bob", "bob", other, drawn_with="ann")]
    new = Candidate("new", "new", "validation", is_held_out=is_held_out, drawn_with="ann")
    enrolment = Enrolment(tmp_path, has_test=True, is_external=False)
    assert enrolment.predict([new, *old], EarlierCases(KEY, members_of(old)))[0] == "unused"


@pytest.mark.parametrize("deleted", [0, 3])
def test_a_case_is_not_taken_for_the_patient_with_its_number(tmp_path, deleted):
    parts = ("training", "test", "validation", "training")
    cases = [Candidate(str(number), str(number // 3), parts[number // 3]) for number in range(12)]
    earlier = EarlierCases(KEY, members_of(cases))
    cases = cases[deleted:]
    enrolment = Enrolment(tmp_path, has_test=True, is_external=False)
    assert enrolment.predict(cases, earlier) == [each.split for each in cases]
    assert splits_in_study(cases, earlier.members, KEY, is_external=False) == [each.split for each in cases]


def test_a_patient_who_is_now_named_after_their_earlier_case_keeps_their_split(tmp_path):
    earlier = EarlierCases(KEY, members_of([Candidate("scan", "ann", "training")]))
    enrolment = Enrolment(tmp_path, has_test=True, is_external=False)
    assert enrolment.predict([Candidate("slices/1", "scan", "test")], earlier) == ["training"]


@pytest.mark.parametrize("way", ["cases", "paths"])
@pytest.mark.parametrize(
    ("declares_first", "declares_later", "is_remembered"),
    [(True, True, True), (True, False, False), (False, True, False), (False, False, False)],
)
def test_in_another_folder_equal_ids_are_one_patient_and_equal_file_names_are_not(
    data, cohort, way, declares_first, declares_later, is_remembered
):
    def read(*, declares):
        patients = {"patients": {name: name for name in NAMES}} if declares else {}
        describe(data, setAside=[], **patients)
        WAYS[way](data)
        return Cohort.parse(cohort.found.read_bytes())

    for name in ("labels.csv", "opt-out.txt", "split.json"):
        (data / name).unlink()
    first = read(declares=declares_first)
    trained = replace(first, members=tuple(replace(each, split="training", image="") for each in first.members))
    write_file(cohort.fixed, Cohort(first.key, earlier=trained.as_earlier(is_same_dataset=False)).to_json())
    assert (read(declares=declares_later).patients("training") == len(NAMES)) == is_remembered


@pytest.mark.parametrize(("is_same_site", "patients"), [(True, ["a" * 16, ""]), (False, ["", ""])])
def test_a_cohort_of_0_13_passes_on_the_patients_who_are_not_named_after_a_case(is_same_site, patients):
    stored = Cohort(members=(Member("b" * 16, "a" * 16, "training"), Member("c" * 16, "c" * 16, "training")))
    assert [each.patient for each in stored.as_earlier(is_same_dataset=False, is_same_site=is_same_site)] == patients


def test_a_studys_test_case_does_not_train_after_its_patient_is_renamed():
    study = members_of([Candidate("scan", "scan", "test")])
    assert splits_in_study([Candidate("scan", "ann", "training")], study, KEY, is_external=False) == ["unused"]


def test_a_former_external_site_can_join_the_training(data, cohort):
    tested = tuple(Member(pseudonym(KEY, name), pseudonym(KEY, name), "test") for name in NAMES)
    write_file(cohort.fixed, Cohort(key_id(KEY), earlier=tested).to_json())
    assert names_in(federation_at(data, test_fraction=None).cases()) == EXPECTED | {"test": []}


@pytest.mark.parametrize("way", ["cases", "paths"])
def test_a_job_that_began_with_divided_patients_keeps_its_cohort_and_scores_nobody_who_trains(data, cohort, way):
    for name in ("split.json", "opt-out.txt"):
        (data / name).unlink()
    describe(data, setAside=[], patientPattern=r"(scan\d+)")
    parts = zip(NAMES, ["training"] * 11 + ["validation"] * 3 + ["test"] * 2, strict=True)
    begun = Cohort(key_id(KEY), tuple(Member(pseudonym(KEY, name), pseudonym(KEY, name), part) for name, part in parts))
    write_file(cohort.fixed, begun.to_json())

    assert names_in(WAYS[way](data)) == {"training": NAMES[:11], "validation": NAMES[12:14], "test": NAMES[14:]}
    assert Cohort.parse(cohort.found.read_bytes()).members == begun.members


def test_without_a_listed_split_both_ways_draw_the_same_patients(data):
    (data / "split.json").unlink()
    drawn = names_in(WAYS["cases"](data))
    assert all(drawn.values())
    assert names_in(WAYS["paths"](data)) == drawn


def test_a_programs_own_file_named_like_a_split_is_left_to_it(data):
    (data / "split.json").write_text(json.dumps({"folds": [0, 1]}))
    assert sorted(itertools.chain(*names_in(WAYS["paths"](data)).values())) == NAMES[3:]


def test_a_cohort_of_0_5_keeps_its_split_and_loses_the_withdrawn_patient(data, cohort):
    parts = zip(NAMES, itertools.cycle(("training", "validation")))
    members = [Member(pseudonym(KEY, f"images/{name}.png"), pseudonym(KEY, name), part) for name, part in parts]
    write_file(cohort.fixed, Cohort(key_id(KEY), tuple(members)).to_json())

    assert names_in(WAYS["paths"](data)) == {"training": NAMES[4::2], "validation": NAMES[3::2], "test": []}
    found = Cohort.parse(cohort.found.read_bytes())
    assert found.follows(cohort.read_fixed())
    assert found.departed() == {pseudonym(KEY, name) for name in NAMES[:2]}


@pytest.mark.parametrize("way", ["cases", "paths"])
def test_a_listed_test_patient_who_trained_an_ancestor_is_left_out_of_a_new_cohort_only(data, cohort, way):
    before = LISTED | {"training": [*NAMES[:8], *NAMES[14:]], "test": NAMES[8:10]}
    (data / "split.json").write_text(json.dumps(before))
    first = names_in(WAYS[way](data))
    cohort.found.replace(cohort.fixed)
    (data / "split.json").write_text(json.dumps(before | {"training": NAMES[:8], "test": [*NAMES[8:10], *NAMES[14:]]}))
    assert names_in(WAYS[way](data)) == first

    write_file(cohort.fixed, Cohort(key_id(KEY), earlier=cohort.read_fixed().members).to_json())
    assert names_in(WAYS[way](data)) == before | {"training": NAMES[3:8]}


@pytest.mark.parametrize(
    ("lists", "aside", "is_refused"),
    [(LISTED, [], True), (None, ["scan102"], True), ({"training": NAMES[:10], "validation": NAMES[10:]}, [], False)],
)
def test_positions_stop_the_site_if_the_hospital_holds_cases_out(data, lists, aside, is_refused):
    (data / "opt-out.txt").unlink()
    (data / "split.json").unlink()
    if lists:
        (data / "split.json").write_text(json.dumps(lists))
    describe(data, setAside=aside)
    with pytest.raises(RefusedError, match="by their files") if is_refused else nullcontext():
        federation_at(data).split(range(16), range(16))


@pytest.mark.torch
def test_a_bundle_that_hides_its_files_may_begin_only_if_the_hospital_holds_nothing_out(data):
    (data / "opt-out.txt").unlink()
    assert "does not show its files" in open_bundle(data, "range(16)").refusal.cause

    (data / "split.json").unlink()
    describe(data, setAside=[])
    assert open_bundle(data, "range(16)").refusal is None


def test_a_program_may_add_further_files_to_the_hospitals_training_cases(data):
    (data / "opt-out.txt").unlink()
    (data / "extra.npy").touch()
    cases = [*files(data)[4:14], data / "extra.npy"]
    split = federation_at(data, test_fraction=None).split(cases, [case.stem for case in cases])
    assert {*split.training, *split.validation} == set(cases)


def test_a_job_that_has_begun_with_positions_keeps_its_split(data, cohort):
    for name in ("opt-out.txt", "split.json"):
        (data / name).unlink()
    describe(data, setAside=[])
    first = federation_at(data).split(range(16), range(16))
    cohort.found.replace(cohort.fixed)
    describe(data)
    assert federation_at(data).split(range(16), range(16)) == first


@pytest.mark.parametrize("key", ["patiens", "pateints", "patientPatern", "setAsid"])
def test_a_misspelt_key_stops_a_program(tmp_path, key):
    write_pictures(tmp_path, twins(2), **{key: {"a0": "P", "b0": "P"}})
    with pytest.raises(RefusedError, match=key):
        read_declarations(tmp_path, Data(dataset="scans"))


def test_the_own_list_of_a_program_keeps_suspected_visits_together(tmp_path):
    write_pictures(tmp_path, {f"P{number // 3}_{number % 3}": picture_of(number) for number in range(18)})
    files = sorted(tmp_path.glob("images/*.png"))
    split = federation_at(tmp_path).split(files, [file.stem for file in files])
    assert len(split.validation) == 3
    assert {file.stem[:2] for file in split.validation}.isdisjoint(file.stem[:2] for file in split.training)


def test_positions_stop_the_site_unless_they_come_with_the_hospitals_patients(data):
    with pytest.raises(RefusedError, match="line 1: the opt-out cannot be enforced") as refused:
        federation_at(data).split(range(16), range(16))
    assert "P501" not in refused.value.detail

    split = federation_at(data).split(range(16), [f"P{501 + at // 2}" for at in range(16)])
    assert (split.training, split.test) == ([4, 5, 6, 7, 8, 9], [14, 15])


@pytest.mark.parametrize("listed", [range(1, 17), range(2, 17)], ids=["all", "without the first of the line"])
def test_further_numbers_in_an_opt_out_line_hold_their_patients_back_from_a_programs_list(data, listed):
    (data / "split.json").unlink()
    (data / "dataset.json").write_text(json.dumps({"labels": {"liver": 7, "spleen": 3}}))
    rows = [f"images/{name}.png,{number},ill" for number, name in enumerate(NAMES, 1)]
    (data / "labels.csv").write_text("\n".join(["image,patient,diagnosis", *rows]))
    (data / "opt-out.txt").write_text("1, 5")

    split = federation_at(data).split([files(data)[number - 1] for number in listed], [f"own{n}" for n in listed])

    used = {file.stem for file in (*split.training, *split.validation, *split.test)}
    assert used == set(NAMES) - {NAMES[0], NAMES[4]}


def without_lists(root):
    (root / "opt-out.txt").unlink()
    (root / "split.json").unlink()
    describe(root, setAside=[])
    return root


def script_at(root):
    return _Alone(job_at(root, {"train.py": ""}, test_fraction=None), {"w": np.zeros(1, np.float32)}, 0, 0, 0)


@pytest.mark.parametrize("has_case_folders", [False, True])
@pytest.mark.parametrize(
    ("file", "content"),
    [
        ("split.json", {"test": NAMES[:2]}),
        ("split.json", {"validation": NAMES[:2]}),
        ("dataset.json", {"setAside": NAMES[:1]}),
    ],
)
def test_a_script_that_opens_its_files_stops_if_a_list_holds_cases_out(data, tmp_path, file, content, has_case_folders):
    root = tmp_path / "plain"
    for name, kind in itertools.product(NAMES, ("image", "mask")):
        copy = root / (f"{name}/{kind}.png" if has_case_folders else f"{kind}s/{name}.png")
        write_file(copy, (data / f"{kind}s/{name}.png").read_bytes())
    assert next(iter(script_at(root))).round == 1
    (root / file).write_text(json.dumps(content))
    with pytest.raises(RefusedError, match=r"federation\.cases"):
        next(iter(script_at(root)))


def test_a_script_that_opens_its_files_runs_if_folders_show_the_split_and_their_patients_are_counted(data, tmp_path):
    root = tmp_path / "divided"
    for (split, names), kind in itertools.product(LISTED.items(), ("images", "masks")):
        for name in names:
            write_file(root / split / kind / f"{name}.png", (data / kind / f"{name}.png").read_bytes())
    patients = {name: f"P{max(at // 2, 1)}" for at, name in enumerate(NAMES)}
    (root / "dataset.json").write_text(json.dumps({"patients": patients}))
    counts = check_own_loader(replace(job_at(root), min_cases=3))
    assert counts == {"patients": 6, "cases": 14, "most_cases": [4, 2, 2]}


@pytest.mark.parametrize(("validated", "is_withheld"), [(8, True), (9, False)])
def test_a_script_notes_that_its_scores_may_be_those_of_too_few_patients(data, validated, is_withheld):
    job = replace(job_at(without_lists(data), {"train.py": ""}, test_fraction=None), min_cases=5)
    model = {"w": np.zeros(1, np.float32)}
    task = next(iter(_Alone(job, model, 0, validated, 0)))
    task.load(model)
    task.submit({"w": model["w"] + 1}, 16 - validated, {"dice": 0.5})
    assert (job.state / TOO_FEW_CASES).exists() == is_withheld


@pytest.mark.parametrize(("line", "reason"), [("MRN7730412", "DatasetUnreadable"), ("P501", "ModalityMissing")])
def test_cases_name_the_fault_for_which_the_job_got_no_channels(data, line, reason):
    (data / "opt-out.txt").write_text(line)
    federation = federation_at(data, format="files")
    federation._job.plan["lacksChannels"] = True
    with pytest.raises(RefusedError) as refused:
        federation.cases()
    assert refused.value.reason == reason


def with_own_labels(data, names=NAMES):
    """Return a folder of scans whose labels only a program can read."""
    root = data.with_name("boxes")
    for scan, name in zip(files(data), names, strict=True):
        write_file(root / f"images/{name}.png", scan.read_bytes())
        write_file(root / f"labels/{name}.txt", b"0 0.5 0.5 0.1 0.1")
    return root


@pytest.mark.parametrize(
    ("file", "lines"),
    [
        ("test.txt", NAMES[:2]),
        ("meta.csv", ["image,split", *(f"{name}.png,{'test' if name in NAMES[:2] else 'train'}" for name in NAMES)]),
    ],
)
def test_a_declared_split_binds_a_program_whose_labels_fedward_cannot_read(data, file, lines):
    root = with_own_labels(data)
    assert next(iter(script_at(root))).round == 1
    (root / file).write_text("\n".join(lines))
    with pytest.raises(RefusedError, match="split holds out"):
        next(iter(script_at(root)))
    assert names_in(WAYS["paths"](root))["test"] == NAMES[:2]


@pytest.mark.parametrize("has_table", [False, True])
def test_patients_are_counted_for_a_program_whose_labels_fedward_cannot_read(data, has_table):
    root = with_own_labels(data, NAMES if has_table else [f"sub-0{at % 2}_slice-{at}" for at in range(16)])
    if has_table:
        rows = (f"{name}.png,P{at % 2}" for at, name in enumerate(NAMES))
        (root / "patients.csv").write_text("\n".join(["image,patient", *rows]))
    assert check_own_loader(job_at(root))["patients"] == 2


@pytest.mark.parametrize("way", [*WAYS, "own loader"])
@pytest.mark.parametrize(("line", "stops"), [("MRN7730412", True), ("P499", False), ("MRN7730412, absent", False)])
def test_an_opt_out_in_another_numbering_stops_every_program(data, way, line, stops):
    (without_lists(data) / "opt-out.txt").write_text(line)
    with pytest.raises(RefusedError, match="line 1: no name in the dataset") if stops else nullcontext():
        assert WAYS.get(way, lambda root: next(iter(script_at(root))))(data)


def test_an_opt_out_may_be_in_the_numbering_of_the_program(data):
    (without_lists(data) / "opt-out.txt").write_text("MRN7730400\nMRN7730499")
    split = federation_at(data).split(files(data), [f"MRN77304{at // 2:02}" for at in range(16)])
    assert sorted(name for names in names_in(split).values() for name in names) == NAMES[2:]


@pytest.mark.parametrize("has_begun", [False, True])
@pytest.mark.parametrize("way", ["cases", "paths"])
def test_no_program_gets_the_near_duplicate_of_a_withdrawn_scan(data, cohort, way, has_begun):
    without_lists(data)
    for at, name in enumerate(NAMES):
        (brighter(picture_of(0)) if at == 4 else picture_of(at)).save(data / f"images/{name}.png")
        Image.open(data / f"masks/{name}.png").resize((128, 128), Image.NEAREST).save(data / f"masks/{name}.png")
    if has_begun:
        WAYS[way](data)
        shutil.copy(cohort.found, cohort.fixed)
    (data / "opt-out.txt").write_text("P501")
    used = sorted(name for names in names_in(WAYS[way](data)).values() for name in names)
    assert used == NAMES[2:4] + NAMES[6:]


@pytest.mark.parametrize(
    ("line", "way", "stops"),
    [
        ("P501", None, True),
        ("P-501", None, True),
        ("P999", None, False),
        ("patient", None, False),
        ("P501", "cases", False),
        ("P501", "paths", False),
    ],
)
def test_a_script_that_opens_its_files_by_itself_stops_if_one_of_their_patients_has_opted_out(data, line, way, stops):
    (without_lists(data) / "opt-out.txt").write_text(line)
    federation = script_at(data)
    if way == "cases":
        federation.cases()
    if way == "paths":
        federation.split(files(data), NAMES)
    with pytest.raises(RefusedError, match="line 1: the opt-out cannot be enforced") if stops else nullcontext():
        assert next(iter(federation)).round == 1


def test_an_unknown_format_stops_the_site_only_if_the_line_may_mean_one_of_its_patients(tmp_path):
    cases = [tmp_path / f"{name}.h5" for name in NAMES]
    (tmp_path / "opt-out.txt").write_text("scan099")
    assert federation_at(tmp_path).split(cases, NAMES).training
    (tmp_path / "opt-out.txt").write_text("P501")
    with pytest.raises(RefusedError, match="no name in the dataset has this form"):
        federation_at(tmp_path).split(cases, NAMES)
    (tmp_path / "index.csv").write_text("file,patient\nscan100.h5,P501")
    with pytest.raises(RefusedError, match="cannot be enforced"):
        federation_at(tmp_path).split(cases, NAMES)


def voxels(mask):
    return dict(zip(*np.unique(mask, return_counts=True), strict=True))


@pytest.mark.parametrize(
    ("fields", "mask", "sizes"),
    [
        ({}, {0: 231, 1: 16, 2: 9}, [16, 9]),
        ({"regions": {"spleen": ["spleen"]}}, {0: 247, 1: 9}, [9]),
        ({"regions": {"spleen": ["spleen"], "whole": ["liver", "spleen"]}}, {0: 231, 1: 9, 2: 16}, [9, 25]),
        ({"label_values": [{"region": "liver", "value": 5}]}, {0: 240, 5: 16}, [16, 9]),
    ],
)
def test_a_mask_has_the_jobs_numbers(data, fields, mask, sizes):
    case = federation_at(data, **fields).cases().training[0]
    scan = pickle.loads(pickle.dumps(case)).read()
    assert (case.patient, scan.image.shape) == ("P502", (1, 16, 16, 1))
    assert (voxels(scan.mask), scan.masks.sum(axis=(1, 2, 3)).tolist()) == (mask, sizes)


def test_a_label_that_the_hospital_has_not_drawn_is_not_background(data):
    describe(data, labels={"liver": 7, "spleen": 3, "kidney": 9}, undrawn=["kidney"])
    scan = federation_at(data, regions={"kidney": ["kidney"], "liver": ["liver"]}).cases().training[0].read()
    assert list(map(voxels, (scan.mask, *scan.masks))) == [{-1: 240, 2: 16}, {-1: 256}, {0: 240, 1: 16}]


def test_classes_have_the_jobs_order(data):
    cases = federation_at(data, targets=[{"name": "diagnosis", "classes": ["well", "ill"]}]).cases()
    assert names_in(cases) == EXPECTED
    assert [case.classes for case in cases.test] == [{"diagnosis": 1}, {"diagnosis": 0}]
    assert cases.test[0].read().masks.shape == (0, 16, 16, 1)


def bundle_names(root, **options):
    return [[name for name in NAMES if name in str(paths)] for paths in bundle_lists(root, **options)]


@pytest.mark.torch
def test_a_bundle_follows_the_declarations(data, cohort):
    assert bundle_names(data) == [EXPECTED["training"], EXPECTED["validation"]]
    assert Cohort.parse(cohort.found.read_bytes()).patients_with([pseudonym(KEY, "P503")])


@pytest.mark.torch
def test_a_bundle_keeps_its_own_split_unless_that_divides_a_patient(data):
    (data / "split.json").unlink()
    assert bundle_names(data) == [NAMES[3:12], NAMES[12:]]
    drawn = names_in(federation_at(data, test_fraction=None).cases())
    assert bundle_names(data, held_out=3) == [drawn["training"], drawn["validation"]]


@pytest.mark.torch
def test_a_bundle_that_hides_its_files_runs_only_without_opt_outs(data):
    with pytest.raises(RefusedError, match="cannot be enforced"):
        bundle_lists(data, cases="range(6)")
    (data / "opt-out.txt").unlink()
    assert bundle_lists(data, cases="range(6)") == [[0, 1], [2, 3, 4, 5]]


@pytest.mark.torch
@pytest.mark.parametrize("further", [None, EXPECTED["test"][0], "scan102"], ids=["usable", "test", "set aside"])
def test_a_bundle_whose_list_cannot_be_changed_stops_if_it_has_a_held_out_case(data, further):
    (data / "opt-out.txt").unlink()
    names = [*filter(None, [further]), *EXPECTED["training"], *EXPECTED["validation"]]
    options = {"cases": [f"{data}/images/{name}.png" for name in names], "held_out": 1, "has_lists": False}
    if further is None:
        assert sum(map(len, bundle_lists(data, **options))) == len(names)
        return
    with pytest.raises(RefusedError, match="holds out") as refused:
        bundle_lists(data, **options)
    assert "scan1" not in refused.value.detail


@pytest.mark.parametrize("fault", ["misspelt field", "broken JSON", "two readings"])
def test_declarations_that_cannot_be_read_stop_a_program_as_they_stop_a_built_in_task(data, fault):
    for name in ("opt-out.txt", "labels.csv"):
        (data / name).unlink()
    if fault == "two readings":
        (data / "dataset.json").unlink()
        shutil.copytree(data / "masks", data / "labels/final")
        (data / "masks").rename(data / "labels/draft")
    else:
        (data / "split.json").unlink()
        texts = {"misspelt field": '{"setaside": ["scan102"]}', "broken JSON": '{"setAside": ["scan102",]}'}
        (data / "dataset.json").write_text(texts[fault])
    with pytest.raises(RefusedError, match="holds out cases") as refused:
        WAYS["paths"](data)
    assert "scan1" not in refused.value.detail


def test_test_cases_in_a_misnamed_file_stop_a_program_whose_folder_cannot_be_read(data):
    for name in ("opt-out.txt", "labels.csv", "dataset.json"):
        (data / name).unlink()
    shutil.copytree(data / "masks", data / "labels/final")
    (data / "masks").rename(data / "labels/draft")
    (data / "split.json").rename(data / "Split.json")
    with pytest.raises(RefusedError, match=r"Split\.json holds out cases"):
        WAYS["paths"](data)


def test_positions_are_not_taken_for_the_names_of_numbered_scans(data):
    for name in ("split.json", "labels.csv"):
        (data / name).unlink()
    for path in list(data.glob("*/scan*.png")):
        path.rename(path.with_stem(str(NAMES.index(path.stem))))
    (data / "opt-out.txt").write_text("10")  # the third of the sorted files
    with pytest.raises(RefusedError, match="cannot be enforced"):
        federation_at(data).split(range(16), range(16))
    assert federation_at(data).split(sorted(data.glob("images/*")), range(16)).training


def test_a_withdrawn_patient_who_has_only_a_test_scan_is_left_out(data):
    for name in ("split.json", "labels.csv"):
        (data / name).unlink()
    (data / "masks").rename(data / "labelsTr")
    for name, path in zip(NAMES, files(data), strict=True):
        folder = data / ("imagesTs" if name in LISTED["test"] else "imagesTr")
        folder.mkdir(exist_ok=True)
        path.rename(folder / f"{name}_0000.png")
    for name in LISTED["test"]:
        (data / f"labelsTr/{name}.png").unlink()
    listed = [f"imagesTs/{name}.png" for name in LISTED["test"]]
    describe(data, file_ending=".png", test=listed, patients={"scan100": "P777", "scan114": "P501"})
    assert names_in(federation_at(data).split(sorted(data.glob("images*/*")), range(16)))["test"] == ["scan115"]


def test_a_folder_that_only_the_program_can_read_keeps_its_own_lists(tmp_path):
    (tmp_path / "split.json").write_text(json.dumps(LISTED))
    assert federation_at(tmp_path).split([tmp_path / f"{name}.h5" for name in NAMES], NAMES).training


def publish_lists(root):
    for part, names in LISTED.items():
        (root / f"{part}.txt").write_text("\n".join(names))


@pytest.mark.parametrize("way", WAYS)
def test_a_program_follows_published_lists(data, way):
    (data / "split.json").unlink()
    publish_lists(data)
    assert names_in(WAYS[way](data)) == EXPECTED


@pytest.mark.torch
def test_a_bundle_follows_published_lists(data):
    (data / "split.json").unlink()
    publish_lists(data)
    assert bundle_names(data) == [EXPECTED["training"], EXPECTED["validation"]]


@pytest.mark.parametrize("way", ["cases", "paths"])
def test_a_begun_job_keeps_its_split_and_warns_of_published_lists(data, cohort, way):
    (data / "split.json").unlink()
    drawn = names_in(WAYS[way](data))
    cohort.found.replace(cohort.fixed)
    assert not list(cohort.read_fixed().notes())

    publish_lists(data)
    assert names_in(WAYS[way](data)) == drawn
    found = Cohort.parse(cohort.found.read_bytes())
    moved = [name for part in ("validation", "test") for name in LISTED[part] if name not in drawn[part]]
    assert (found.changes.other_split, len(list(found.notes()))) == (len(moved), 1)

    (data / "split.json").write_text("{")
    assert names_in(WAYS[way](data)) == drawn


def test_a_program_that_does_not_follow_an_unread_list_by_itself_is_stopped(data):
    (data / "exclude.txt").write_text("scan105")
    with pytest.raises(RefusedError, match="is not read"):
        WAYS["paths"](data)
    others = [path for path in files(data) if path.stem != "scan105"]
    assert federation_at(data).split(others, range(15)).training


def test_a_program_does_not_get_the_copy_of_a_case_that_is_set_aside(data):
    shutil.copy(data / "images/scan102.png", data / "images/scan105.png")
    assert set(EXPECTED["training"]) - set(names_in(WAYS["paths"](data))["training"]) == {"scan105"}
