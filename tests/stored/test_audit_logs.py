"""The archives of audit logs, and the erasures in them, keep their meaning."""

from datetime import UTC, datetime

import pytest
from tests.stored import frozen
from tests.unit.node.gateway.integrity.pods import Pod
from tests.unit.server.aggregator_bench import DAY, FEDERATION

from fedward_cli.study.audit_summary import Summary
from fedward_node.gateway.audit_log.audit import read_genesis, read_records, verify
from fedward_node.gateway.integrity.restored_patients import explain_undone_erasures, settle_patients
from fedward_node.gateway.records import copies_of, uses_of
from fedward_protocol.datasets.cohort import pseudonym
from fedward_protocol.pki import Authority, Identity

ERASED = "north3"


@pytest.mark.parametrize("release", frozen.samples("audit-archive"))
def test_a_log_continues_its_archive_which_restores_a_lost_ledger(release, tmp_path):
    frozen.restore("audit-archive", release, tmp_path)
    expected = frozen.expected(tmp_path)
    now = datetime.now(UTC)
    Authority.create(FEDERATION, now).issue(Identity(FEDERATION, "site", "mercy"), [], now, DAY).write(tmp_path / "tls")
    pod = Pod(tmp_path)
    assert (pod.restart(), pod.spent()) == (None, expected["spent"])
    assert read_genesis(tmp_path / "audit").follows["head"] == expected["heads"]["archive"]
    pod.put_back("state")
    assert pod.restart() is not None

    pod.settle(tmp_path / "archive")

    assert (pod.log.obstacle, pod.spent()) == (None, expected["spent"])
    pod.log.close()
    for name, head in expected["heads"].items():
        assert verify(tmp_path / name, head).is_intact


def copies(state, name):
    key = (state.parent / "cohort-key").read_bytes()
    return copies_of(state, key, pseudonym(key, name))["copies"]


@pytest.mark.parametrize("release", frozen.samples("erasure"))
def test_an_erased_patient_has_no_copies_but_is_still_known_to_have_taken_part(release, tmp_path):
    frozen.restore("erasure", release, tmp_path)
    state = tmp_path / "gateway"
    (job,) = Summary(read_records(tmp_path / "audit")).jobs

    assert not copies(state, ERASED)
    assert copies(state, "north4")
    assert len(uses_of(state, pseudonym((tmp_path / "cohort-key").read_bytes(), ERASED))["uses"]) == 1
    assert verify(tmp_path / "audit").is_intact
    assert any("were erased" in text for _, text in job.history)
    assert not list(explain_undone_erasures(state, tmp_path / "audit"))


@pytest.mark.parametrize("release", frozen.samples("erasure")[1:])
def test_an_erasure_that_a_restore_has_undone_is_repeated(release, tmp_path):
    state = frozen.restore("erasure", release, tmp_path) / "gateway-before"
    assert copies(state, ERASED)
    assert list(explain_undone_erasures(state, tmp_path / "audit"))

    settle_patients(state, [tmp_path / "audit"])

    assert not copies(state, ERASED)
