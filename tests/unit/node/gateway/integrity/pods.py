"""Simulate a gateway's pod with its volumes and its log."""

import hashlib
import shutil

from tests.unit.node.gateway.budgets.charges import charge_reported

from fedward_node.gateway import maintenance
from fedward_node.gateway.audit_log.log_copies import digest_log
from fedward_node.gateway.integrity.guarded_log import GuardedLog, Paths
from fedward_node.gateway.storage.erasure import PendingRecords
from fedward_protocol.job_token import PatientBudget
from fedward_protocol.site_events import COHORT_KEY_ID

ANN = {"by": "ann", "reason": "a test"}
BUDGET = PatientBudget(epsilon=8, delta=1e-4)


class Pod:
    """A gateway's volumes, and its log."""

    def __init__(self, folder):
        self.folder = folder
        self.paths = Paths(folder / "gateway", folder / "audit", folder / "tls", folder / "operator.pub")
        self.paths.operator_key.write_text("the first key")
        (folder / COHORT_KEY_ID).write_text("the first cohort key")
        self.log = None

    def restart(self):
        """Start the gateway anew, and return why it sends nothing."""
        if self.log:
            self.log.close()
        self.log = GuardedLog(self.paths, lambda _: None)
        self.log.refresh()
        if self.log.obstacle is None:
            PendingRecords(self.paths.state).flush(self.log.append)
        return self.log.obstacle

    def spend(self, job, epsilon, dataset="liver"):
        digest = hashlib.sha256(job.encode()).hexdigest()
        ledger = self.paths.ledger()
        charge_reported(ledger, dataset, (job, 1, digest), epsilon, 1e-5, BUDGET)
        facts = {"job": job, "job_uid": job, "attempt": 1, "round": 1, "digest": digest, "nbytes": 1}
        loss = {"reported_epsilon": epsilon, "reported_delta": 1e-5, "reported_spent_epsilon": ledger.reported(dataset)}
        self.log.append("update", facts | loss | {"dataset": dataset})

    def copy(self, volume, name):
        return shutil.copytree(getattr(self.paths, volume), self.folder / name)

    def put_back(self, volume, backup=None):
        self.log.close()
        shutil.rmtree(path := getattr(self.paths, volume))
        shutil.copytree(backup, path) if backup else path.mkdir()

    def settle(self, *copies, accept_loss=False, **successors):
        self.log.close()
        try:
            return maintenance.settle(self.paths, copies, successors, ANN, accept_loss=accept_loss)
        finally:
            self.restart()

    def archive(self, name):
        self.log.close()
        copy = self.copy("audit", name)
        maintenance.begin_chain(self.paths, digest_log(copy), ANN)
        self.restart()
        return copy

    def damage(self, old, new):
        (path,) = self.paths.audit.glob("*.jsonl")
        path.write_bytes(path.read_bytes().replace(old, new, 1))

    def spent(self, dataset="liver"):
        return self.paths.ledger().reported(dataset)
