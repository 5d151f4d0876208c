"""Classes that are copied from one job into another get no positive one by the alphabet."""

from datetime import UTC, datetime

import pytest
from tests.unit.autoconfig.classification.factories import hospital, plan_for
from tests.unit.imaging.datasets.classified_sites import site

from fedward_cli.errors import InputError
from fedward_cli.folders.bundles import write_files
from fedward_cli.folders.run import Attempt
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.saving import save_job
from fedward_cli.local.compare.trainings import Design, Training
from fedward_cli.local.compare.variants import POOLED, Variant
from fedward_cli.local.request import Request
from fedward_cli.observation.observe import History
from fedward_cli.observation.outcome import Ending, result_of
from fedward_cli.records import RESULT, read_result, write_record
from fedward_cli.records.class_orders import with_given_orders

pytestmark = pytest.mark.parametrize(("target", "ordered"), [("grade", set()), ("grade=a,b", {"grade"})])


def job_for(tmp_path, target, *overrides):
    north = site(tmp_path / "north", grade="ab" * 10)
    return Request(None, [f"north={north}"], targets=[target], overrides=overrides).job()


@pytest.mark.parametrize("rounds", [0, 5])
def test_a_later_job_has_a_positive_class_only_if_its_model_had(tmp_path, target, ordered, rounds):
    run = tmp_path / "run"
    plan = plan_for(hospital(), data={"targets": [{"name": "grade", "classes": ["a", "b"]}]})
    write_files(run, {"run/plan.json": plan.canonical().decode(), "model.safetensors": ""})
    result = result_of(Attempt(plan, 1), History(run), datetime.now(UTC), Ending("Completed"))
    write_record(run / RESULT, with_given_orders(result, ordered))
    initial = (f"model.initial.file={run / 'model.safetensors'}", f"rounds.count={rounds}")

    assert read_result(run).classification.targets[0].has_positive_class == bool(ordered)
    assert job_for(tmp_path / "inherits", "grade", *initial).ordered_targets == ordered
    assert job_for(tmp_path / "lists", "grade=a,b", *initial).ordered_targets == {"grade"}


def test_a_baseline_has_a_positive_class_only_if_the_federated_job_has(tmp_path, target, ordered):
    job = job_for(tmp_path, target)
    design = Design(job, tmp_path / "out", configure_job(job, print).plan)

    pooled = design.job_of(Training(Variant(POOLED, POOLED), 0, tmp_path / "out" / POOLED))

    assert configure_job(pooled, print).ordered_targets == ordered


def test_a_job_is_saved_only_with_a_positive_class(tmp_path, target, ordered):
    job = configure_job(job_for(tmp_path, target), print)
    if ordered:
        assert "wrote" in save_job(job, tmp_path / "job.yaml")
    else:
        with pytest.raises(InputError, match="--target grade=a,b"):
            save_job(job, tmp_path / "job.yaml")
