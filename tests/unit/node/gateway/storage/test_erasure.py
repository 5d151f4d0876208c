"""What a gateway erases of a patient and after its period of retention, and what it withholds after a departure."""

from datetime import UTC, datetime, timedelta

import pytest
from tests.unit.node.gateway.calls.deliveries import WEIGHTS, files, receipts
from tests.unit.node.gateway.scores.evaluation_calls import leaving
from tests.unit.node.gateway.storage.cohorts import HEADER, KEY, have_fingerprints, keep_cohort, store_job

from fedward_node.gateway.records import copies_of
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.erasure import PendingRecords
from fedward_protocol.datasets.cohort import Cohort, CohortRecord, Member, key_id, pseudonym
from fedward_protocol.plan import JobIdentity
from fedward_protocol.scores.estimates.means import summarise
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.site_events import SiteEvent
from fedward_protocol.wire import federation_pb2 as pb


@pytest.mark.parametrize(
    ("rows", "kept"),
    [
        ("1,'007,0.5\r\n'007,8,0.25\r\n", "'007,8,0.25\r\n"),  # case 007 is another patient's
        ("scan a,a,0.5\r\nscan b,b,0.25\r\n", ""),  # a program's own names may be anybody's
    ],
)
async def test_an_erased_patient_is_recorded_and_does_not_come_back(site, rows, kept):
    await store_job(site, rows)
    state, patient = site.folder / "gateway", pseudonym(KEY, "007")
    assert len(copies_of(state, KEY, patient, erase=True, by="ann")["copies"]) == 3
    await keep_cohort(site, missing=1)

    assert (files(site)["cases.csv"].decode(), "labels.html" in files(site)) == (HEADER + kept, False)
    assert (have_fingerprints(site), copies_of(state, KEY, patient)["copies"]) == ([False, True, True], [])
    PendingRecords(state).flush(site.audit.append)
    (record,) = site.audit.of("erased")
    assert (record["by"], record["files"], patient in str(record)) == ("ann", 3, False)


@pytest.mark.parametrize(("periods", "stays"), [([], True), ([31], True), ([29, 29], False), ([29, None], True)])
async def test_scores_and_fingerprints_stay_as_long_as_the_hospital_says(site, periods, stays):
    await store_job(site, "3,9,0.5\r\n")
    for days in periods:
        await site.stub().Record(SiteEvent(id="0" * 64, event="retention", facts={"days": days}).sign(site.operator))
    await site.restart()
    for _ in range(2):
        site.gateway.apply_retention(datetime.now(UTC) + timedelta(days=30))

    present = ["cases.csv" in files(site), "labels.html" in files(site), "cases.csv" in receipts(site)[0].files]
    assert {*present, *have_fingerprints(site)} == {stays}
    assert files(site)["model.safetensors"] == WEIGHTS
    assert (len(site.audit.of("erased")), len(site.audit.of("retention"))) == (not stays, len(set(periods)))


@pytest.mark.parametrize(
    ("change", "scored", "names"),
    [
        ({"left": 0}, 1, [WITHHELD]),
        ({"missing": 1}, 1, [WITHHELD]),
        ({"left": 2}, 2, ["dice"]),
        ({"missing": 1}, 2, ["dice"]),
    ],
)
async def test_exact_scores_end_when_their_own_split_loses_a_patient(site, change, scored, names):
    async def validate(cases):
        means = {"dice": pb.MeanMetric(sum=cases, count=cases)}
        return await leaving(site, Summaries({"dice": summarise([1] * cases)}), asked=False, test=False, means=means)

    await keep_cohort(site)
    await validate(2)
    await keep_cohort(site, **change)
    await site.restart()
    left = await validate(scored)
    assert (list(left.metrics), left.HasField("summaries")) == (names, names == ["dice"])


BEFORE_AND_AFTER_GROUPING = [{"P1a": "P1a", "P1b": "P1b", "P2a": "P2a"}, {"P1a": "P1", "P1b": "P1", "P2a": "P2"}]


@pytest.mark.parametrize(
    ("jobs", "name", "kept"),
    [
        ([{"17": "8"}, {"17": "8", "40": "17"}], "17", ["17"]),  # patient 17 came after the first job
        ([{"17": "8", "40": "17"}], "8", ["40"]),
        (BEFORE_AND_AFTER_GROUPING, "P1", ["P2a"]),
        (BEFORE_AND_AFTER_GROUPING, "P1a", ["P2a"]),
    ],
)
def test_a_name_means_the_same_person_in_all_jobs_of_a_data_set(tmp_path, jobs, name, kept):
    """Each job is given as the patient of each case."""
    store = CohortStore(tmp_path)
    for number, owners in enumerate(jobs):
        job = JobIdentity(name="liver", namespace="research", uid=f"uid-0000{number}")
        store.write_record(CohortRecord(job=job, dataset="ct", fixed_at=datetime(2026, 3, 4, tzinfo=UTC)))
        members = (Member(pseudonym(KEY, case), pseudonym(KEY, who), "test", "a" * 16) for case, who in owners.items())
        store.write_cohort(job.uid, Cohort(key_id(KEY), tuple(members)))

    copies_of(tmp_path, KEY, pseudonym(KEY, name), erase=True)

    left = [[each.case for each in store.cohort(record.job.uid).members if each.image] for record in store.records()]
    assert left == [[pseudonym(KEY, case) for case in kept]] * len(jobs)
