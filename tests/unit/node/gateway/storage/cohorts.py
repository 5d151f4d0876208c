"""Store a job's cohort at a gateway."""

from dataclasses import replace

from tests.unit.node.gateway.calls.deliveries import complete, hand_over

from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_protocol.datasets.cohort import Changes, Cohort, Member, key_id, pseudonym
from fedward_protocol.wire import federation_pb2 as pb

KEY = b"k" * 32
CASES = [("1", "007", "validation"), ("007", "8", "validation"), ("3", "9", "training")]
MEMBERS = [Member(pseudonym(KEY, case), pseudonym(KEY, who), part, "a" * 16, "b" * 16) for case, who, part in CASES]
HEADER = "\ufeffcase,patient,dice\r\n"


def keep_cohort(site, left=None, missing=0):
    members = tuple(replace(member, has_left=number == left) for number, member in enumerate(MEMBERS))
    text = Cohort(key_id(KEY), members, Changes(missing=missing)).to_json()
    return site.stub().KeepCohort(iter([pb.Chunk(data=text)]), metadata=site.metadata())


def have_fingerprints(site):
    members = CohortStore(site.folder / "gateway").cohort(site.plan.job.uid).members
    return [bool(member.image or member.label) for member in members]


async def store_job(site, rows):
    await complete(site, keep_case_scores=True)
    await keep_cohort(site)
    await hand_over(site, "cases.csv", (HEADER + rows).encode(), keep_case_scores=True)
    (site.folder / "gateway/models" / site.plan.digest().hex() / "labels.html").write_text("pictures")
