"""The studies that CI runs. They share one fork server, and need no pretrained weights."""

import pytest
from tests.studies.factors import Study
from tests.studies.judge import faults_of
from tests.studies.running import runner_in

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.linux]

STUDIES = (
    Study("program", protection="noise"),
    Study("program", "three", "renumbered", "policy", "int8", "outages", "resumed"),
)


@pytest.fixture(scope="module")
def runner(tmp_path_factory):
    with runner_in(tmp_path_factory.mktemp("studies"), has_lightning=False) as runner:
        yield runner


@pytest.mark.parametrize("study", STUDIES, ids=str)
def test_a_study_gives_the_right_answer(runner, study):
    faults = faults_of(study, runner.run(study))

    assert not faults, "\n".join(faults)
