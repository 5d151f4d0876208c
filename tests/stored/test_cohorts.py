"""The cohorts and studies of every release keep their patients and their split."""

import json

import pytest
from tests.loading import load
from tests.stored import frozen
from tests.unit.protocol.job_tokens import job_token

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.scores.single_cases import Cases
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.study_cohorts import StudyCohorts
from fedward_node.gateway.storage.study_subgroups import StudySubgroups
from fedward_protocol.datasets.cohort import Cohort, Member
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder, DamagedCohortError
from fedward_protocol.plan import Data, JobIdentity
from fedward_protocol.wire.federation_pb2 import SingleCases

STUDY = {"job": "uid-of-approved", "since": "2026-03-01T11:00:00Z"}
TEST_CASES = [f"{number:016}" for number in range(4)]


def split_under_another_seed(root):
    data = Data(dataset="data", modalities=["CT"], test_fraction=0.2)
    found = load(root, data, 1, lambda _: lambda case, _: case.name)
    return {"training": list(found.training), "validation": list(found.validation), "test": list(found.test)}


def enrol(release, folder, monkeypatch):
    frozen.restore("cohort", release, folder)
    cohort = CohortFolder(folder / "cohort")
    cohort.data.write_bytes(bytes((folder / "north").resolve()))
    monkeypatch.setenv(VARIABLE, str(cohort.path))
    return cohort


@pytest.mark.parametrize("release", frozen.samples("cohort"))
def test_a_cohort_keeps_its_split_and_finds_no_case_changed(release, tmp_path, monkeypatch):
    cohort = enrol(release, tmp_path, monkeypatch)

    assert split_under_another_seed(tmp_path / "north") == frozen.expected(tmp_path)

    found = Cohort.parse(cohort.found.read_bytes())
    assert found.follows(cohort.read_fixed())
    assert not list(found.notes())
    monkeypatch.delenv(VARIABLE)
    assert split_under_another_seed(tmp_path / "north") != frozen.expected(tmp_path), "the cohort has decided"


@pytest.mark.parametrize("release", frozen.samples("cohort"))
def test_a_patient_can_leave_a_cohort_and_nobody_else_moves(release, tmp_path, monkeypatch):
    cohort = enrol(release, tmp_path, monkeypatch)
    expected = frozen.expected(tmp_path)
    (tmp_path / "north/opt-out.txt").write_text(expected["training"].pop())

    assert split_under_another_seed(tmp_path / "north") == expected
    assert Cohort.parse(cohort.found.read_bytes()).patients_who_left() == 1


def test_a_cohort_is_stored_with_its_number_and_a_higher_one_is_refused(tmp_path):
    cohort = CohortFolder(frozen.restore("cohort", "0.12.0", tmp_path) / "cohort")
    stored = json.loads(cohort.fixed.read_bytes())
    assert json.loads(cohort.read_fixed().to_json()) == stored | {"version": 1}

    cohort.fixed.write_text(json.dumps(stored | {"version": 2}))

    with pytest.raises(DamagedCohortError, match="newer release"):
        cohort.read_fixed()


@pytest.mark.parametrize("release", frozen.samples("study"))
def test_a_study_keeps_its_test_patients_and_their_subgroups(release, tmp_path):
    state = frozen.restore("study", release, tmp_path) / "gateway"
    token = job_token(study=STUDY, job=JobIdentity(name="later", namespace="research", uid="uid-of-later"))
    members = tuple(Member(each, each, "test", image=each) for each in TEST_CASES)
    cohorts = StudyCohorts(state)

    assert cohorts.first_cohort(token).members == members
    assert not cohorts.admit(token, Cohort("0" * 16, members[1:]))
    assert cohorts.admit(token, Cohort("0" * 16, members))

    def are_kept(sexes):
        cases = Cases(SingleCases(patients=range(4), subgroups={"sex": {"values": sexes}}))
        allowance = Allowance(2, True, (), False, True, 9, True, False, 9, frozenset(), subgroups={"sex": ("F", "M")})
        return StudySubgroups(state).are_kept(token, cases, allowance)

    CohortStore(state).write_cohort(token.job.uid, Cohort("0" * 16, members))
    assert not are_kept([0, 1, 0, 1])
    assert are_kept([0, 0, 1, 1])
