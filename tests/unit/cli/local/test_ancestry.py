"""A local run takes over the cohorts of the runs that trained its first model."""

import json
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest
from tests.unit.autoconfig.earlier_models import PICTURES, planned
from tests.unit.node.factories import Audit
from tests.unit.protocol.job_tokens import job_token

from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.folders.trained_model import lineage_of
from fedward_cli.local.ancestry import adopt_cohorts, earlier_cases
from fedward_cli.local.cohorts import ensure_key
from fedward_cli.local.erasure import erase_departed
from fedward_cli.study.patients import search_run
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_protocol.datasets.cohort import Cohort, CohortRecord, Member, key_id, pseudonym
from fedward_protocol.datasets.pools import POOL_FILE
from fedward_protocol.plan import JobIdentity

SCAN = "a" * 16


def begin(out, site, data, parent=None, *, records_ancestors=True):
    folder = Folder(out)
    folder.make()
    job = JobIdentity(name=out.name, namespace="default", uid=f"uid-of-{out.name}")
    ancestors = lineage_of(parent.model) if parent and records_ancestors else ()
    plan = planned(PICTURES)[0].model_copy(update={"job": job, "sites": (site,), "ancestors": ancestors})
    folder.plan.write_bytes(plan.canonical())
    folder.attempt.write_text(json.dumps({"data": {site: data}}))
    if parent:
        folder.weights.symlink_to(parent.model)
    ensure_key(folder)
    adopt_cohorts(folder, plan)
    return folder


async def inherited(folder):
    plan = folder.read_plan()
    cohorts = Cohorts(folder.gateway(plan.sites[0]), Audit())
    token = job_token(job=plan.job, dataset=plan.data.dataset)
    return (await cohorts.read(token, "e" * 64, [each.job.uid for each in plan.ancestors])).earlier


@pytest.fixture
def first(tmp_path):
    folder = begin(tmp_path / "first", "north", "/data/north")
    plan, key = folder.read_plan(), key_file(folder).read_bytes()
    store = CohortStore(folder.gateway("north"))
    store.write_record(CohortRecord(job=plan.job, dataset=plan.data.dataset, fixed_at=datetime.now(UTC)))
    member = Member(pseudonym(key, "scan7"), pseudonym(key, "patient7"), "training", SCAN)
    store.write_cohort(plan.job.uid, Cohort(key_id(key), (member,)))
    return folder


@pytest.mark.parametrize("records_ancestors", [True, False])
@pytest.mark.parametrize(
    ("site", "data"),
    [("north", "/data/north"), ("renamed", "/data/north"), ("north", "/data/new")],
)
async def test_a_site_that_skipped_a_job_recognises_its_patients(first, tmp_path, site, data, records_ancestors):
    second = begin(tmp_path / "second", "south", "/data/south", first, records_ancestors=records_ancestors)
    third = begin(tmp_path / "third", site, data, second)

    (member,) = await inherited(third)

    assert (member.split, member.image) == ("training", SCAN)
    assert member.patient == pseudonym(key_file(first).read_bytes(), "patient7")
    assert [each.sites for each in third.read_plan().ancestors] == [("south",), ("north",)]
    assert await inherited(second) == ()


@pytest.mark.parametrize("data", ["/data/north", "/data/new"])
async def test_a_comparison_expects_the_cases_that_the_gateway_inherits(first, tmp_path, data):
    second = begin(tmp_path / "second", "north", data, first)
    assert earlier_cases(first.model, "north", Path(data)).members == await inherited(second)


async def test_the_record_of_use_outlives_the_earlier_folder_and_its_fingerprints_do_not(first, tmp_path):
    second = begin(tmp_path / "second", "north", "/data/north", first)
    await inherited(second)
    erase_departed(second)
    shutil.rmtree(first.out)

    lines = search_run("patient7", second.out).text(is_erased=False)
    assert "north: default/second continues a model that they trained" in lines
    assert not any(SCAN in path.read_text() for path in second.out.rglob("*.json"))


async def test_a_site_recognises_the_scans_that_trained_a_pooled_model(first, tmp_path):
    (tmp_path / POOL_FILE).write_text(json.dumps({"sites": {"west": {"folder": "/data/west", "patients": []}}}))
    first.attempt.write_text(json.dumps({"data": {"north": str(tmp_path)}}))

    (member,) = await inherited(begin(tmp_path / "second", "west", "/data/west", first))

    assert (member.split, member.image) == ("training", SCAN)
