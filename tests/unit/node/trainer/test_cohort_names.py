"""A name means the same patient in an opt-out, an audit and an erasure, also when their files are gone."""

import os
from datetime import UTC, datetime

import pytest

from fedward_node.gateway.records import copies_of, uses_of
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_protocol.datasets.cohort import Cohort, CohortRecord, pseudonym
from fedward_protocol.datasets.cohort_names import NameQuery
from fedward_protocol.datasets.enrolment import VARIABLE, Candidate, CohortFolder, Enrolment
from fedward_protocol.files import write_file
from fedward_protocol.plan import JobIdentity

KEY = b"k" * 32
SPELLINGS = [
    *("P0030", "p0030", " P0030 ", "\ufeffP0030", '="P0030"', "P0030, letter of 2026/3/scan31", "P0030 # by mail"),
    *("scan30", "SCAN30", "scan30.png", "images/scan30.png", "D:\\export\\images\\Scan30.PNG", "scan30_mask.png"),
]


class Site:
    def __init__(self, folder):
        self.root = folder / "data"
        self.root.mkdir()
        self.state = folder / "gateway"
        self.store = CohortStore(self.state)
        self.folder = CohortFolder.of_trainer(folder)
        write_file(self.folder.data, os.fsencode(self.root.resolve()))
        write_file(self.folder.key, KEY)

    def case(self, name, patient, path=None, **fields):
        scan = self.root / (path or f"images/{name}.png")
        files = (scan, self.root / f"masks/{name}_mask.png")
        return Candidate(name, patient, "training", image=name, files=files, scans=(scan,), **fields)

    def read(self, cases):
        Enrolment(self.root, has_test=False, is_external=False).place(cases)
        return Cohort.parse(self.folder.found.read_bytes())

    def begin(self, job, cases, *, is_of_0_8=False):
        self.folder.fixed.unlink(missing_ok=True)
        cohort = self.read(cases).without_other_names() if is_of_0_8 else self.read(cases)
        identity = JobIdentity(name=job, namespace="research", uid=f"uid-of-{job}")
        self.store.write_record(CohortRecord(job=identity, dataset="ct", fixed_at=datetime.now(UTC)))
        self.store.write_cohort(identity.uid, cohort)
        write_file(self.folder.fixed, cohort.to_json())
        return cohort

    def ask(self, name):
        return uses_of(self.state, pseudonym(KEY, name), NameQuery.of(KEY, name))

    def used_cases(self, name):
        return {use["record"]["job"]["name"]: use["cases"] for use in self.ask(name)["uses"]}


@pytest.fixture
def north(tmp_path, monkeypatch):
    site = Site(tmp_path)
    monkeypatch.setenv(VARIABLE, str(site.folder.path))
    return site


def assert_means_the_first(site, cases, name, **options):
    site.begin("liver", cases, **options)
    (site.root / "opt-out.txt").write_text(name)
    for present in (cases, cases[1:]):
        assert site.read(present).departed() == {pseudonym(KEY, cases[0].patient)}

    copies_of(site.state, KEY, pseudonym(KEY, name), erase=True, query=NameQuery.of(KEY, name))

    assert [bool(each.image) for each in site.store.cohort("uid-of-liver").members] == [False, True, True]
    assert site.used_cases(name) == {"liver": 1}


@pytest.mark.parametrize("is_of_0_8", [False, True])
@pytest.mark.parametrize("name", SPELLINGS)
def test_each_spelling_of_an_opt_out_finds_and_erases_its_patient(north, name, is_of_0_8):
    cases = [north.case(f"scan{number}", f"P00{number}") for number in (30, 32, 33)]
    assert_means_the_first(north, cases, name, is_of_0_8=is_of_0_8)


@pytest.mark.parametrize("name", ["mcneil1", "4711", "4711.0", "old-1", "F1", "f1/CT.nii.gz", "x/F1/ct"])
def test_a_new_cohort_also_has_the_names_of_tables_and_folders(north, name):
    cases = [
        north.case(f"c{n}", f"McNeil{n}", f"x/F{n}/ct.nii.gz", table_patient=f"00471{n}", aliases=(f"Old-{n}",))
        for n in (1, 2, 3)
    ]
    assert_means_the_first(north, cases, name)


@pytest.mark.parametrize("name", ["P4", "images", "", "2026/1", "P9, letter of 2026/3/1.pdf", "1/other.png"])
def test_a_name_that_means_nobody_is_unknown(north, name):
    north.begin("liver", [north.case(str(number), f"P{number}") for number in (1, 2, 3)])
    assert north.ask(name)["known"] == []


def test_a_deleted_file_of_the_same_name_takes_nobody_else_out_for_good(north):
    cases = [north.case(f"scan{number}", f"P{number}") for number in (1, 2, 3)]
    north.begin("liver", cases)
    (north.root / "opt-out.txt").write_text("other/scan1.png")
    assert not north.read(cases).departed()


def test_the_stored_names_do_not_depend_on_a_diagnosis(north):
    def cohort(*diagnoses):
        paths = [f"{diagnosis}/Scan{n}.png" for n, diagnosis in enumerate(diagnoses)]
        return north.read(
            [north.case(f"c{n}", f"P{n}", path, aliases=(path, diagnoses[n])) for n, path in enumerate(paths)]
        )

    assert cohort("ill", "ill", "well", "well", "well") == cohort("rare", "well", "well", "ill", "ill")


@pytest.mark.parametrize("name", ["U", "v", "T1", "b.png"])
def test_a_joined_patient_is_found_in_the_jobs_that_took_them_for_two(north, name):
    north.begin("old", [north.case("a", "U"), north.case("b", "V"), north.case("v", "W")], is_of_0_8=True)
    joined = [north.case("a", "U", table_patient="T1"), north.case("b", "U", declared_patient="V")]
    north.begin("new", [*joined, north.case("v", "W")])
    assert north.used_cases(name) == {"old": 2, "new": 2}


def test_cases_that_were_numbered_anew_join_no_patients(north):
    north.begin("old", [north.case("a", "P1"), north.case("b", "P2")])
    north.begin("new", [north.case("a", "P2")])
    assert north.used_cases("P1") == {"old": 1}
    assert north.ask("P1")["namesakes"] == ["research/new"]


@pytest.mark.parametrize("name", ["17", "0017"])
def test_a_patient_is_found_before_and_after_a_spreadsheet_has_dropped_their_zeros(north, name):
    north.begin("old", [north.case("a", "0017"), north.case("b", "017")], is_of_0_8=True)
    north.begin("new", [north.case("a", "17")])
    assert north.used_cases(name) == {"old": 1, "new": 1}
    assert not north.ask(name)["namesakes"]


def test_the_exact_name_of_a_case_is_not_taken_for_a_spelling_of_another_patient(north):
    north.begin("liver", [north.case("17", "0003"), north.case("18", "0017")])
    assert [north.ask(name)["ambiguous"] for name in ("17", "0017", "17.png")] == [["ct"], [], []]


def test_an_erasure_spares_a_case_whose_name_has_another_letter_case(north):
    north.begin("liver", [north.case("xq", "P1"), north.case("xQ", "P2")])
    copies_of(north.state, KEY, pseudonym(KEY, "xq"), erase=True, query=NameQuery.of(KEY, "xq"))
    assert [bool(each.image) for each in north.store.cohort("uid-of-liver").members] == [False, True]


def test_a_name_of_two_patients_is_ambiguous(north):
    north.begin("liver", [north.case("a", "1", table_patient="2"), north.case("b", "2", table_patient="3")])
    assert [north.ask(name)["ambiguous"] for name in ("2", "3", "a")] == [["ct"], [], []]


def test_a_program_of_0_8_can_go_on_with_a_cohort_and_takes_no_name_from_it(north):
    stored = north.begin("liver", [north.case("A", "P1")])
    reported = stored.without_other_names()
    assert reported != stored
    assert reported.follows(stored)
    assert (stored.updated_by(reported), reported.digest()) == (stored, stored.digest())
