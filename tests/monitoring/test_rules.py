"""The alert rules fire when they should, and each has a runbook entry."""

from __future__ import annotations

import re
import shutil
import subprocess

import pytest
from tests.monitoring.alert_rules import FOLDER, RULES
from tests.monitoring.prometheus import CHARTS

DOCS = CHARTS.parent / "docs/reference"


@pytest.mark.skipif(shutil.which("promtool") is None, reason="no promtool: scripts/prepare_monitoring.sh")
@pytest.mark.parametrize("side", ["hub", "site", "hourly", "hourly_site"])
def test_alerts_fire_when_they_should(side: str) -> None:
    done = subprocess.run(["promtool", "test", "rules", FOLDER / f"{side}_rules.yaml"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_alert_has_a_test() -> None:
    tests = "".join(path.read_text() for path in FOLDER.glob("*_rules.yaml"))
    assert set(re.findall(r'alertname="(\w+)"', tests)) == {rule["alert"] for rule in RULES}


def test_every_alert_has_a_runbook_entry() -> None:
    names = re.findall(r"^### (\w+)", (DOCS / "alerts.md").read_text(), re.MULTILINE)
    assert names == [rule["alert"] for rule in RULES]
    links = [f"docs/reference/alerts.md#{name.lower()}" for name in names]
    assert links == [rule["annotations"]["runbook_url"] for rule in RULES]


def test_every_metric_in_dashboards_and_alerts_exists() -> None:
    files = [*CHARTS.glob("*/dashboards/*.json"), *CHARTS.glob("*/rules/*.yaml"), *FOLDER.glob("*_rules.yaml")]
    used = {name for path in files for name in re.findall(r"\bfedward_[a-z_]+", path.read_text())}
    exported = set(re.findall(r"`(fedward_\w+)`", (DOCS / "metrics.md").read_text()))
    assert {re.sub("(?<=_seconds)_(bucket|sum|count)$", "", name) for name in used} <= exported


@pytest.mark.parametrize(
    ("alert", "setting"),
    [
        ("FedwardQuorumAtRisk", "activeDeadlineSeconds"),
        ("FedwardQuorumAtRisk", "waitForRepair"),
        ("FedwardSiteLost", "rounds.grace"),
        ("FedwardRoundStuck", "rounds.grace"),
        ("FedwardJobFailingRepeatedly", "backoffLimit"),
        ("FedwardSiteCertificateExpiring", "sites.certificateLife"),
    ],
)
def test_an_alert_names_the_setting_on_which_its_statement_depends(alert: str, setting: str) -> None:
    (rule,) = (each for each in RULES if each["alert"] == alert)
    assert setting in rule["annotations"]["description"]
