"""Every study trains a model that the judge accepts, and every refusal has a remedy. See tests/README.md."""

import os
from pathlib import Path

import pytest
from tests.studies.factors import FACTORS, FIXED, REFUSED, Study, read_array, study_of
from tests.studies.judge import faults_of
from tests.studies.running import runner_in

pytestmark = [pytest.mark.thorough, pytest.mark.torch, pytest.mark.linux]

STUDIES = dict.fromkeys([*map(Study, FACTORS["task"]), *FIXED, *read_array()])


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    kept = os.environ.get("FEDWARD_TEST_STUDIES")
    with runner_in(Path(kept).resolve() if kept else tmp_path_factory.mktemp("studies")) as runner:
        yield runner


@pytest.mark.parametrize("study", STUDIES, ids=str)
def test_a_study_gives_the_right_answer(runner, study):
    faults = faults_of(study, runner.run(study))

    assert not faults, "\n".join(faults)


@pytest.mark.parametrize("values", REFUSED, ids="-".join)
def test_a_refusal_names_its_remedy(runner, values):
    folder = runner.run(study_of(values))

    assert (folder / "exit-code").read_text() != "0"
    assert REFUSED[values] in " ".join((folder / "printed.txt").read_text().split())
