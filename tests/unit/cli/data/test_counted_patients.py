"""The numbers that `fedward data check` prints agree with each other."""

from tests.unit.imaging.datasets.sites import write

from fedward_cli.data.check import check_folders
from fedward_cli.data.text import survey_facts
from fedward_protocol.plan import Data


def test_the_patients_of_a_declared_test_split_are_counted(tmp_path):
    for number in range(18):
        write(tmp_path / ("train" if number < 12 else "test") / ("ill", "well")[number % 2] / f"scan{number}.png")

    facts = dict(survey_facts(check_folders([tmp_path], Data(dataset="north")).surveys[tmp_path]))

    assert facts["patients"].startswith("18, ")
    assert facts["patients"].endswith("; 12 for training and validation")
    assert facts["target"] == "class: ill (6), well (6), without the test cases"
