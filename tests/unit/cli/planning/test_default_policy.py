"""What `fedward plan` and `--save` say about hospitals' default policies, for folders that have none."""

import pytest
import yaml
from tests.unit.cli.scans import write_site
from tests.unit.imaging.datasets.classified_sites import site as classified_site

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


def test_a_saved_job_lists_the_classes_that_a_hospital_would_not_name(command, tmp_path):
    folder = classified_site(tmp_path / "north", diagnosis=["naevus"] * 7 + ["melanoma"] * 6 + ["cyst"] * 3)
    said = command("run", f"--site=north={folder}", "--target=diagnosis", "--save", tmp_path / "job.yaml").err
    data = yaml.safe_load((tmp_path / "job.yaml").read_text())["spec"]["data"]
    assert data["targets"][0]["classes"] == ["cyst", "melanoma", "naevus"]
    assert "data.fitSplit: true" in said


def test_saving_asks_which_of_two_classes_is_positive(command, tmp_path):
    folder = classified_site(tmp_path / "north", diagnosis=["naevus"] * 7 + ["melanoma"] * 6)
    done = command("run", f"--site=north={folder}", "--target=diagnosis", "--save", tmp_path / "job.yaml", code=2)
    assert "positive class" in done.err


@pytest.mark.parametrize("rest", ["spec: {}", "spec: {"])
def test_saving_never_deletes_appended_policies(command, sites, tmp_path, rest):
    file = tmp_path / "job.yaml"
    text = f"kind: FederatedJob\n---\nkind: SitePolicy\n{rest}\n"
    file.write_text(text)
    assert "SitePolicies" in command("run", sites["north"], "--save", file, code=2).err
    assert file.read_text() == text
