"""`data.splitSeed` alone decides who is held out, so that trainings with several seeds share their test patients."""

from tests.unit.imaging.datasets.sites import nnunet
from tests.unit.node.factories import SITE, make_plan

from fedward.cases import by_split
from fedward.job_file import Job
from fedward.splits import place
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.survey import survey
from fedward_protocol.plan import Data

NAMES = [f"case{number:02}" for number in range(15)]


def plan_with(seed, split_seed=None):
    data = Data(dataset="brats", modalities=("CT",), test_fraction=0.2, split_seed=split_seed)
    return make_plan().model_copy(update={"seed": seed, "data": data})


def splits_by_every_way(folder, plan):
    root = nnunet(folder / plan.digest().hex(), NAMES)  # a process keeps the split that it has given a folder
    checked = open_dataset(root, Selection.for_job(plan)).check(scan_reader(["CT"], lambda _case, _scan: None))
    surveyed = survey(root, Selection(plan.data, seed=plan.seed)).cases_used
    job = Job(plan.model_dump(mode="json", by_alias=True), SITE, (root,), root)
    own = by_split(NAMES, place(NAMES, NAMES, job).splits)
    return [[each.split for each in checked.cases], [split for _, split in surveyed], (own.validation, own.test)]


def test_the_split_seed_draws_the_split_that_the_same_job_seed_does(tmp_path):
    first, second = (splits_by_every_way(tmp_path, plan_with(seed)) for seed in (0, 1))

    assert all(one != other for one, other in zip(first, second, strict=True))
    assert splits_by_every_way(tmp_path, plan_with(seed=1, split_seed=0)) == first
    assert splits_by_every_way(tmp_path, plan_with(seed=0, split_seed=1)) == second
