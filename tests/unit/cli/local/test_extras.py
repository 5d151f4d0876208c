"""The steps after a local run's training."""

from tests.unit.autoconfig import factories
from tests.unit.cli import runs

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
