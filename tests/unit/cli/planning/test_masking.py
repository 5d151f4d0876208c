"""Which local jobs are masked, and what `fedward plan` and `fedward review` say about it."""

import pytest
import yaml
from tests.unit.operator.site.conftest import plan_for
from typer.testing import CliRunner

from fedward_cli.jobs.loading import changed_job, load_job
from fedward_cli.jobs.new_job import site_documents
from fedward_cli.local.plan import plan_with_masking
from fedward_cli.main import app
from fedward_cli.records import Configuration
from fedward_cli.study.pages import as_text
from fedward_cli.study.review import review
from fedward_cli.study.subject import of_file
from fedward_protocol.plan import FedAvg, Rounds

SITES = ("east", "north", "south")
NIGHT, DAY = ({"windows": [{"start": start, "end": end}]} for start, end in (("19:00", "07:00"), ("09:00", "17:00")))


@pytest.fixture
def folders(tmp_path):
    (tmp_path / "train.py").write_text("import fedward\n\nfedward.connect({})\n")
    for site in SITES:
        (tmp_path / site).mkdir()
    return {site: tmp_path / site for site in SITES}


@pytest.fixture
def saved(tmp_path, folders):
    sites = [f"--site={site}={folder}" for site, folder in folders.items()]
    done = CliRunner().invoke(app, ["run", str(tmp_path / "train.py"), *sites, f"--save={tmp_path / 'job.yaml'}"])
    assert done.exit_code == 0, done.output
    return tmp_path / "job.yaml"


def add_policies(file, folders, schedules=(), **spec):
    documents = list(yaml.safe_load_all(file.read_text()))
    documents[-1]["spec"] |= spec
    sites = list(site_documents(folders, "data"))
    for policy, schedule in zip(sites[1::2], schedules, strict=False):
        policy["spec"]["schedule"] = schedule
    file.write_text(yaml.safe_dump_all([*documents, *sites]))


def words_of_review(file):
    return " ".join(as_text(review(of_file(file)[0]), is_short=True).split())


def test_a_run_on_own_folders_is_masked_only_on_request(tmp_path, folders):
    job = load_job(tmp_path / "train.py", (), folders)

    assert not job.plan().aggregation.is_secure
    assert not changed_job(job, ["seed=1"], {}).plan().aggregation.is_secure
    assert changed_job(job, ["aggregation.secure=true"], {}).plan().aggregation.is_secure


def test_a_saved_job_is_masked_at_hospitals_but_not_on_own_folders(saved, folders):
    assert "secure" not in saved.read_text()
    assert load_job(saved).plan().aggregation.is_secure
    assert not load_job(saved, (), folders).plan().aggregation.is_secure


def test_the_review_of_a_masked_job_says_that_an_absent_site_holds_it_up(saved, folders):
    add_policies(saved, folders, (NIGHT, NIGHT))
    job = load_job(saved)

    shown = plan_with_masking(job.plan(), job.why_unmasked(job.plan()))

    assert "3 of the 3 training sites are connected at the same time" in shown["secureAggregation"]
    assert shown["secureAggregation"] in words_of_review(saved)
    assert "weightCap" not in shown["plan"]["training"]


@pytest.mark.parametrize(
    ("schedules", "spec", "cause"),
    [
        ((NIGHT, DAY), {}, "schedules never overlap"),
        ((), {"aggregation": {"secure": False}}, "sets aggregation.secure: false"),
        ((), {"rounds": {"count": 1, "quorum": 2}}, "quorum is too small"),
    ],
)
def test_plan_and_review_name_why_a_job_is_not_masked(saved, folders, schedules, spec, cause):
    add_policies(saved, folders, schedules, **spec)
    job = load_job(saved)

    assert cause in plan_with_masking(job.plan(), job.why_unmasked(job.plan()))["secureAggregation"]
    assert "without secure aggregation, because" in words_of_review(saved)
    assert cause in words_of_review(saved)


def test_the_cap_of_a_plan_for_version_0_12_is_shown():
    rounds = Rounds(count=1, quorum=3, deadline_s=1, grace_s=1)
    plan = plan_for().model_copy(update={"sites": SITES, "rounds": rounds, "aggregation": FedAvg(secure=True)})

    assert "1,024 training cases" in plan_with_masking(plan, None)["secureAggregation"]


@pytest.mark.parametrize(("version", "is_same_job"), [(2, True), (3, False)])
def test_only_version_0_12_did_not_record_that_a_job_turns_masks_off(version, is_same_job):
    stored = Configuration(schema_version=version, given={"aggregation": {}}, spec={}, choices=())

    assert stored.is_for({"aggregation": {"secure": False}}) == is_same_job
