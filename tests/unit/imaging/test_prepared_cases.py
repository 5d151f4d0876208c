"""Which cases a small cache takes, and how many are preprocessed at once."""

import os
import threading

import numpy as np
import pytest
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset

from fedward_autoconfig.footprint import Footprint
from fedward_imaging import memory
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.training.cache import LIMIT, Cache
from fedward_imaging.training.case_files import FOLDER
from fedward_protocol.datasets import enrolment
from fedward_protocol.reasons import Reason

pytestmark = pytest.mark.torch

CASE_BYTES = 2**20
CASES = 10
TRAINING_CASES = 8


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.setenv(FOLDER, str(tmp_path / "cases"))
    return write_dataset(tmp_path / "data", two_organs(), cases=CASES, oneCasePerPatient=True)


@pytest.fixture
def cohort(data, tmp_path, monkeypatch):
    folder = enrolment.CohortFolder.of_trainer(tmp_path)
    folder.path.mkdir()
    folder.data.write_bytes(os.fsencode(data.resolve()))
    folder.key.write_bytes(bytes(32))
    monkeypatch.setenv(enrolment.VARIABLE, str(folder.path))
    return folder


def cache_for(cases):
    """Return a cache with room for so many cases on its disk, and for none in memory."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(LIMIT, str(int((cases + 0.5) * CASE_BYTES)))
        patch.setenv(memory.LIMIT, "1")
        return Cache()


def load(data, cache, plan=None, *, threads=1, on_scan=lambda: None, **estimates):
    from fedward_imaging.training.prepared_cases import PreparedCases

    def prepare(*_):
        on_scan()
        return {"image": np.ones(CASE_BYTES, np.uint8)}

    plan = plan or a_plan()
    footprint = Footprint(**{"preparing": 1, "disk": CASE_BYTES} | estimates)
    prepared = PreparedCases(plan, cache, lambda *_: footprint, prepare, lambda reader, _: reader)
    return cases_of_job(prepared.load(open_dataset(data, Selection.for_job(plan)), threads))


def cached(readers):
    return sum(each.nbytes == 0 for each in readers)


@pytest.mark.parametrize(("room", "rate"), [(TRAINING_CASES, 1), (100, 0.8)])
def test_training_cases_are_cached_first(data, room, rate):
    split = load(data, cache_for(room), a_plan(cacheRate=rate))
    assert (cached(split.training), cached(split.validation)) == (TRAINING_CASES, 0)


def test_the_cohorts_training_cases_are_cached_although_a_new_job_would_draw_others(data, cohort):
    load(data, cache_for(0), a_plan().model_copy(update={"seed": 5}))
    cohort.found.replace(cohort.fixed)
    assert cached(load(data, cache_for(TRAINING_CASES), a_plan(cacheRate=0.8)).training) == TRAINING_CASES


def test_a_case_that_moves_to_training_when_the_scans_are_read_is_cached(data):
    expected = load(data, cache_for(0))
    for each in expected.listed:
        if each.split == "training":
            each.case.image_files[0].write_bytes(b"damaged")
    plan = a_plan()
    plan = plan.model_copy(update={"data": plan.data.model_copy(update={"unreadable_cases": "skip"})})
    assert cached(load(data, cache_for(1), plan).training) == 1


@pytest.mark.parametrize(("room", "rate", "is_short"), [(4, 1, True), (TRAINING_CASES, 1, False), (4, 0.4, False)])
def test_a_shortage_is_named_before_the_first_scan_and_stops_nothing(data, caplog, room, rate, is_short):
    logged = []
    split = load(data, cache_for(room), a_plan(cacheRate=rate), on_scan=lambda: logged.append(caplog.text), cpu_s=16)
    assert (Reason.CACHE_TOO_SMALL.value in logged[0]) == is_short
    assert len(logged) == CASES
    assert len(split.training) == TRAINING_CASES
    assert cached(split.training) == room


@pytest.mark.linux
def test_a_pod_preprocesses_with_the_memory_that_training_does_not_need_yet(data, monkeypatch):
    monkeypatch.setenv(memory.LIMIT, str(memory.memory_limit() - 1))
    both = threading.Barrier(2, timeout=60)
    split = load(data, Cache(), threads=2, on_scan=both.wait, preparing=int(0.27 * memory.available_memory()))
    assert len(split.listed) == CASES
