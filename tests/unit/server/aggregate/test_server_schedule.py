import numpy as np
import pytest
from tests.unit.server.screened_rounds import Rounds

from fedward_protocol.plan import FedAvg, FedAvgM, Training
from fedward_protocol.tensors import read_tensors


@pytest.mark.parametrize(
    ("schedule", "steps"),
    [(None, [2, 2, 2]), ("cosine", [2, 1.5, 0.5]), ("polynomial", [2, 2 * (2 / 3) ** 0.9, 2 * (1 / 3) ** 0.9])],
)
def test_the_servers_steps_follow_its_schedule(schedule, steps, tmp_path):
    rule = FedAvgM(algorithm="FedAvgM", server_momentum=0, server_learning_rate=2, server_schedule=schedule)
    job = Rounds(tmp_path, ("north",), size=1, count=3, aggregation=rule)
    for _ in steps:
        job.train([[1.0]])
    weights = [read_tensors(job.models.path(number))["w"][0] for number in range(4)]
    assert np.diff(weights) == pytest.approx(steps, abs=1e-6)


def test_a_plan_without_a_schedule_has_no_field_that_older_sites_would_refuse():
    assert "serverSchedule" not in FedAvgM(algorithm="FedAvgM").model_dump(by_alias=True)


def test_the_servers_momentum_lasts_from_round_to_round(tmp_path):
    job = Rounds(tmp_path, ("north",), size=1, aggregation=FedAvgM(algorithm="FedAvgM", server_momentum=0.5))
    for _ in range(3):
        job.train([[1.0]])
    weights = [read_tensors(job.models.path(number))["w"][0] for number in range(4)]
    assert np.diff(weights) == pytest.approx([1, 1.5, 1.75])


@pytest.mark.parametrize(("exponent", "cap", "share"), [(None, None, 4 / 5), (1.5, None, 8 / 9), (2, 3, 9 / 10)])
def test_a_site_counts_with_a_power_of_its_capped_cases(exponent, cap, share, tmp_path):
    changes = {"aggregation": FedAvg(weight_exponent=exponent), "training": Training(weight_cap=cap)}
    job = Rounds(tmp_path, ("large", "small"), size=1, **changes)
    job.train([[2.0], [1.0]], cases=[4, 1])
    assert read_tensors(job.models.path(1))["w"][0] == pytest.approx(1 + share)
