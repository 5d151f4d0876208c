"""What makes a job another one than that of a begun run."""

import pytest

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import OtherRunError, begin
from fedward_cli.local.numbering import is_run_of

NETWORK = ("model.network.name=UNet", "data.modalities=[CT]", "data.regions={liver: [liver]}", "rounds.count=2")
CLIPPING = "privacy.filters=[{name: normClip, maxNorm: 1}]"


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "north").mkdir()
    made = Folder(tmp_path / "out")
    made.make()
    return made


def job(folder, *settings):
    spec = {"model": {}, "data": {"dataset": "data"}}
    return load_job(None, [*NETWORK, *settings], {"north": folder.out.parent / "north"}, spec=spec)


@pytest.mark.parametrize(
    "setting",
    [
        "seed=3",
        "activeDeadlineSeconds=600",
        "rounds.deadline=7m",
        "rounds.grace=7s",
        "training.optimizer.lr=0.5",
        "training.augmentation={}",
        "data.regions={liver: [liver], spleen: [spleen]}",
        "model.network.args={num_res_units: 3}",
        "aggregation.algorithm=FedAdam",
        "aggregation={algorithm: FedAvgM, serverMomentum: 0.3}",
        "evaluation.metric=hd95",
        CLIPPING,
    ],
)
@pytest.mark.parametrize("is_omitted", [False, True])
def test_an_added_or_omitted_option_makes_another_job(folder, setting, is_omitted):
    jobs = [job(folder), job(folder, setting)]
    first, second = reversed(jobs) if is_omitted else jobs
    begin(folder, first)

    assert is_run_of(folder.out, first)
    assert not is_run_of(folder.out, second)
    with pytest.raises(OtherRunError):
        begin(folder, second)


def test_another_filter_makes_another_job(folder):
    begin(folder, job(folder, CLIPPING))
    assert not is_run_of(folder.out, job(folder, "privacy.filters=[{name: gaussianNoise, maxNorm: 1, multiplier: 1}]"))


def test_stating_a_default_makes_no_other_job(folder):
    plan = begin(folder, job(folder)).plan
    assert begin(folder, job(folder, f"training.batchSize={plan.training.batch_size}")).plan == plan


def test_a_run_keeps_the_defaults_with_which_it_began(folder):
    today = begin(folder, job(folder, "training.optimizer.lr=0.5")).plan
    other_defaults = ["training.optimizer.weightDecay=0.7", "rounds.grace=7s", "aggregation.algorithm=FedAdam"]
    then = job(folder, "training.optimizer.lr=0.5", *other_defaults).plan(today.job.uid)
    folder.plan.write_bytes(then.canonical())

    assert is_run_of(folder.out, job(folder, "training.optimizer.lr=0.5"))
    assert begin(folder, job(folder, "training.optimizer.lr=0.5")).plan == then != today
