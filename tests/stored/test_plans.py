"""A begun run keeps the plan that its release made, whatever today's defaults are."""

import pytest
from hack.samples import write_volumes
from tests.stored import frozen
from tests.unit.imaging.classification.factories import write_pictures

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import OtherRunError, begin
from fedward_cli.local.continuation import longer_plan
from fedward_cli.local.numbering import is_run_of
from fedward_protocol.plan import Plan

ROUND = '{"round": 1, "openedAt": 0, "closedAt": 1}\n'


def restore(release, root):
    """Restore runs that have closed one of 200 rounds, and return each one's site and settings by its name."""
    frozen.restore("plan", release, root)
    frozen.relocate("plan", release, root, "*/run/attempt.json")
    write_volumes(root / "north", 5)
    write_pictures(root / "pictures", 0, 12)
    jobs = frozen.expected(root)
    for name in jobs:
        (root / name / "rounds.jsonl").write_text(ROUND)
    return jobs


def job_of(folder, site, settings, rounds=200):
    spec = {"model": {}, "data": {"dataset": "data"}}
    given = load_job(None, [*settings, f"rounds.count={rounds}"], {site: folder.out.parent / site}, spec=spec)
    return configure_job(given, print, folder.out)


@pytest.mark.parametrize("release", frozen.samples("plan"))
def test_the_same_command_resumes_and_continues_the_stored_plan(release, tmp_path):
    for name, (site, settings) in restore(release, tmp_path).items():
        folder = Folder(tmp_path / name)
        stored = folder.plan.read_bytes()
        plan = folder.read_plan()

        assert is_run_of(folder.out, job_of(folder, site, settings)), name
        assert begin(folder, job_of(folder, site, settings)).plan.canonical() == stored, name
        assert folder.plan.read_bytes() == stored
        longer = longer_plan(folder, job_of(folder, site, settings, rounds=220))
        assert longer == plan.model_copy(update={"rounds": plan.rounds.model_copy(update={"count": 220})}), name


@pytest.mark.parametrize("release", frozen.samples("plan"))
def test_a_given_setting_that_differs_from_the_stored_plan_is_refused(release, tmp_path):
    site, settings = restore(release, tmp_path)["explicit"]
    folder = Folder(tmp_path / "explicit")
    job = job_of(folder, site, [*settings, "training.optimizer.lr=0.5"])

    assert not is_run_of(folder.out, job)
    with pytest.raises(OtherRunError) as refused:
        begin(folder, job)
    assert [each.split(":")[0].strip() for each in refused.value.messages[1:]] == ["training.optimizer.lr"]


def test_a_finished_run_without_a_record_of_its_options_is_not_the_result_of_a_job_that_omits_one(tmp_path):
    site, settings = restore("0.12.0", tmp_path)["explicit"]
    folder = Folder(tmp_path / "explicit")
    folder.model.touch()

    assert settings[-1] == "evaluation.metric=hd95"
    assert not is_run_of(folder.out, job_of(folder, site, settings[:-1]))


@pytest.mark.parametrize("release", frozen.samples("job-file"))
def test_the_example_jobs_load_and_resume_the_plans_that_the_release_made_of_them(release, tmp_path):
    frozen.restore("job-file", release, tmp_path)
    jobs = {path.stem: load_job(path) for path in tmp_path.glob("*.yaml")}
    plans = {path.stem: Plan.parse(path.read_bytes()) for path in tmp_path.glob("*.json")}

    assert plans
    for name, stored in plans.items():
        assert jobs[name].resuming(BegunRun(stored)).plan() == stored, name
