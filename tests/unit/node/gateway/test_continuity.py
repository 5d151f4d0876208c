"""A gateway whose state was restored from a backup notices the privacy loss that its ledger has forgotten."""

import shutil

from fedward_node.gateway.audit import AuditLog, read_records
from fedward_node.gateway.continuity import count_uncharged
from fedward_node.gateway.ledger import Ledger


def test_updates_that_left_after_the_backup_are_counted(tmp_path, caplog):
    ledger = Ledger(tmp_path / "ledger.db")
    with AuditLog(tmp_path / "audit") as audit:
        audit.append("update", {"dataset": "brats", "job_uid": "of an earlier release", "round": 1})
        for number in range(1, 6):
            ledger.charge_reported("brats", ("job", number, "digest"), number / 10, 1e-5, None)
            audit.append("update", {"dataset": "brats", "job_uid": "job", "round": number, "reported_epsilon": 0.1})
            if number == 2:
                shutil.copy(tmp_path / "ledger.db", tmp_path / "backup.db")
    for name, missing in (("ledger.db", 0), ("backup.db", 3), ("lost.db", 5)):
        assert count_uncharged(Ledger(tmp_path / name), read_records(tmp_path / "audit")) == missing
        assert ("spent budget is too low" in caplog.text) == bool(missing)
