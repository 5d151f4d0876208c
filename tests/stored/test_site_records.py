"""What a release's aggregator and gateway have recorded in a whole run agrees with that release's own result."""

import hashlib
import json

import pytest
from tests.process.in_process import fedward
from tests.stored import frozen

from fedward_cli.study.audit_summary import Summary
from fedward_node.gateway.audit_log.audit import AuditLog, read_records, verify
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import count_uncharged
from fedward_node.gateway.records import uses_of
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_protocol.datasets.cohort import pseudonym
from fedward_protocol.kept_models import list_models
from fedward_protocol.plan import Plan
from fedward_server.journal import read_events
from fedward_server.state import Phase
from fedward_server.transitions import replay

FINISHED = [name for name in frozen.samples("run") if not name.endswith("-stopped")]
WITH_KEPT_MODELS = FINISHED[FINISHED.index("0.2.0") :]
WITH_COHORTS = FINISHED[FINISHED.index("0.3.0") :]


class Run:
    def __init__(self, release, folder):
        self.out = frozen.restore("run", release, folder) / "out"
        self.gateway = self.out / "run/gateways/north"
        self.audit = self.out / "audit/north"
        self.result = json.loads((self.out / "result.json").read_text("utf-8"))
        (self.site,) = self.result["sites"]


@pytest.mark.parametrize("release", FINISHED)
def test_a_journal_replays_to_the_final_model(release, tmp_path):
    run = Run(release, tmp_path)
    plan = Plan.parse((run.out / "run/plan.json").read_bytes())

    state = replay(plan, read_events(run.out / "run/aggregator/journal.db"))

    assert (state.phase, state.latest.round) == (Phase.COMPLETED, run.result["roundsDone"])
    assert (state.best.round, state.best.digest.hex()) == (run.result["model"]["round"], run.result["model"]["digest"])


@pytest.mark.parametrize("release", FINISHED)
def test_a_ledger_has_the_reported_epsilon_and_every_update_of_the_audit_log(release, tmp_path):
    run = Run(release, tmp_path)
    ledger = Ledger(run.gateway / "ledger.db")
    (dataset,) = ledger.datasets()

    assert ledger.spent(dataset) == pytest.approx(run.site["spentEpsilon"])
    assert count_uncharged(ledger, read_records(run.audit)) == 0


@pytest.mark.parametrize("release", FINISHED)
def test_an_audit_log_is_summarised_and_continued(release, tmp_path):
    run = Run(release, tmp_path)
    lines = b"".join(path.read_bytes() for path in sorted(run.audit.glob("*.jsonl"))).splitlines(keepends=True)
    (period,) = Summary(read_records(run.audit)).periods
    assert period.updates >= run.site["rounds"], "an interrupted round may have sent one more"
    assert period.spent_epsilon == pytest.approx(run.site["spentEpsilon"])

    AuditLog(run.audit).close()

    chain = verify(run.audit, hashlib.sha256(lines[-1]).hexdigest())
    assert (chain.broken, chain.records) == (None, len(lines) + 1)


@pytest.mark.parametrize("release", WITH_COHORTS)
def test_a_cohort_has_the_digest_in_the_audit_log_and_finds_each_patient(release, tmp_path):
    run = Run(release, tmp_path)
    key = (run.out / "run/orders/cohort-key").read_bytes()
    *_, logged = (record["facts"] for record in read_records(run.audit) if record["event"] == "cohort")

    uses = [use for number in range(8) for use in uses_of(run.gateway, pseudonym(key, f"north{number}"))["uses"]]

    assert CohortStore(run.gateway).cohort(logged["job_uid"]).digest() == logged["digest"]
    parts = [use["part"] for use in uses]
    assert len(parts) == 8
    assert (parts.count("training"), parts.count("validation")) == (
        run.site["trainingCases"],
        run.site["validationCases"],
    )


@pytest.mark.parametrize("release", WITH_KEPT_MODELS)
def test_a_kept_model_is_listed_and_handed_out(release, tmp_path):
    run = Run(release, tmp_path)
    (receipt,) = list_models(run.gateway / "models").models

    fedward("models", "get", receipt.job.name, "--from", run.gateway, "--out", tmp_path / "kept")

    (weights,) = (tmp_path / "kept").rglob("model.safetensors")
    assert receipt.model.sha256 == run.result["model"]["digest"]
    assert weights.read_bytes() == (run.out / "model.safetensors").read_bytes()


def test_a_kept_model_keeps_the_record_of_its_sites(tmp_path):
    (receipt,) = list_models(frozen.restore("kept-model", "0.11.0", tmp_path) / "kept").models

    assert (receipt.sites.trained, receipt.sites.scored) == (("north",), ("north", "south"))
    assert receipt.sites.missing == {"south": 2, "east": 0}
