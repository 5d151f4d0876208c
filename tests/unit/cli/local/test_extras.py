"""The steps after a local run's training."""

import pytest
from tests.unit.autoconfig import factories
from tests.unit.cli import runs
from tests.unit.cli.report.scored_runs import MODEL, ended, per_case

from fedward_cli.folders.run import Folder
from fedward_cli.local.extras import draw_examples
from fedward_cli.records import SiteResult


async def test_the_examples_include_the_only_site_with_validation_cases(tmp_path):
    plan = factories.plan_for(*[factories.site()] * 5)
    *small, large = plan.sites
    sites = (*(SiteResult(name=name) for name in small), SiteResult(name=large, validation_cases=5))
    runs.write(tmp_path, runs.result().model_copy(update={"sites": sites}))
    started = []

    async def train(name, *_):
        started.append(name)
        return True

    await draw_examples(Folder(tmp_path), plan, dict.fromkeys(plan.sites, tmp_path), train)
    assert f"examples-{large}" in started


@pytest.mark.parametrize("is_evaluation", [False, True])
async def test_the_examples_of_many_sites_reach_from_the_worst_site_to_the_best(tmp_path, is_evaluation):
    dice = {"a": 0.7, "b": 0.6, "c": 0.75, "d": 0.8, "e": 0.9, "f": 0.2, "g": 0.5}
    reports = {site: per_case(dice=[value] * 3) for site, value in dice.items()}
    settings = {"model": {"network": {"name": "UNet"}}}
    if is_evaluation:
        settings["model"]["initial"] = MODEL.digest.hex()
        settings["rounds"] = {"count": 0, "quorum": 1, "deadlineS": 60, "graceS": 1}
        ended(tmp_path, {}, reports, evaluation={"externalSites": list(dice)}, **settings)
    else:
        ended(tmp_path, reports, **settings)
    folder = Folder(tmp_path)
    started = []

    async def train(name, *_):
        started.append(name.removeprefix("examples-"))
        return True

    await draw_examples(folder, folder.read_plan(), dict.fromkeys(dice, tmp_path), train)

    assert sorted(dice[site] for site in started) == [0.2, 0.6, 0.75, 0.9]
