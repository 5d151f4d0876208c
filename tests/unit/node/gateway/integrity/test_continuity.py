"""A gateway whose state was restored from a backup notices the privacy loss that its ledger has forgotten."""

import shutil

from tests.unit.node.gateway.budgets.charges import charge

from fedward_node.gateway.audit_log.audit import AuditLog, read_records
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.continuity import count_uncharged


def test_updates_that_left_after_the_backup_are_counted(tmp_path, caplog):
    ledger = Ledger(tmp_path / "ledger.db")
    with AuditLog(tmp_path / "audit") as audit:
        for number in range(1, 6):
            charge(ledger, "brats", "bb", None, None, round_number=number)
            # As in the first release, whose records have no `reported_epsilon`.
            facts = {"dataset": "brats", "job_uid": "job", "attempt": 1, "round": number, "digest": "bb"}
            audit.append("update", facts | {"epsilon": 0.0, "delta": 0.0})
            if number == 2:
                shutil.copy(tmp_path / "ledger.db", tmp_path / "backup.db")
    for name, missing in (("ledger.db", 0), ("backup.db", 3), ("lost.db", 5)):
        assert count_uncharged(Ledger(tmp_path / name), read_records(tmp_path / "audit")) == missing
        assert ("spent budget is too low" in caplog.text) == bool(missing)
