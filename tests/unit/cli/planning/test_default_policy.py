"""What `fedward plan` and `--save` say about hospitals' default policies, for folders that have none."""

import pytest
from tests.unit.cli.scans import write_site

pytestmark = pytest.mark.torch


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    counts = {"north": 13, "south": 6, "west": 6, "tiny": 3}
    return {site: write_site(root / site, [f"{site}{n}" for n in range(count)]) for site, count in counts.items()}


@pytest.mark.parametrize("saves", [False, True])
def test_the_changed_settings_and_the_missing_scores_are_named(command, sites, tmp_path, saves):
    verb = ("run", "--save", tmp_path / "job.yaml") if saves else ("plan",)
    output = command(*verb, sites["north"], sites["south"], sites["west"], "--test-fraction=0.2")
    said = output.out + output.err
    assert "  aggregation.secure: true instead of unset" in said
    assert "  data.fitSplit: true instead of unset" in said
    assert "south (lacks 7 patients)" in said


def test_a_plan_names_the_site_that_a_default_policy_would_exclude(command, sites):
    assert "default policy, tiny cannot take part" in command("plan", sites["north"], sites["tiny"]).err


@pytest.mark.parametrize("rest", ["spec: {}", "spec: {"])
def test_saving_never_deletes_appended_policies(command, sites, tmp_path, rest):
    file = tmp_path / "job.yaml"
    text = f"kind: FederatedJob\n---\nkind: SitePolicy\n{rest}\n"
    file.write_text(text)
    assert "SitePolicies" in command("run", sites["north"], "--save", file, code=2).err
    assert file.read_text() == text
