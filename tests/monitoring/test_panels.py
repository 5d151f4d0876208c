"""Settings without which Grafana shows a panel wrongly, although its query is right."""

import json
import re

import pytest
from tests.monitoring.prometheus import CHARTS


@pytest.mark.parametrize("path", sorted(CHARTS.glob("*/dashboards/*.json")), ids=lambda path: path.stem)
def test_states_have_their_colours_and_a_single_bar_has_its_name(path):
    rows = json.loads(path.read_text(encoding="utf-8"))["panels"]
    for panel in (each for row in rows for each in (row, *row.get("panels", ()))):
        defaults = panel.get("fieldConfig", {}).get("defaults")
        if panel["type"] == "state-timeline":
            assert defaults["color"]["mode"] == "fixed", "thresholds would override the value mappings"
        if panel["type"] == "bargauge":
            labels = re.findall(r"\{\{(\w+)\}\}", panel["targets"][0]["legendFormat"])
            assert re.findall(r"__field\.labels\.(\w+)", defaults["displayName"]) == labels
