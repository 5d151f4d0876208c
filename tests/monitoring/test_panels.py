"""Settings without which Grafana shows a panel wrongly, although its query is right."""

import json
import re

import pytest
from tests.monitoring.prometheus import CHARTS, read_dashboard


@pytest.mark.parametrize("path", sorted(CHARTS.glob("*/dashboards/*.json")), ids=lambda path: path.stem)
def test_states_have_their_colours_and_a_single_bar_has_its_name(path):
    rows = json.loads(path.read_text(encoding="utf-8"))["panels"]
    for panel in (each for row in rows for each in (row, *row.get("panels", ()))):
        defaults = panel.get("fieldConfig", {}).get("defaults")
        if panel["type"] == "state-timeline":
            assert defaults["color"]["mode"] == "fixed", "thresholds would override the value mappings"
            assert panel["options"]["legend"]["showLegend"]
            assert panel["options"]["showValue"] != "never"
        if panel["type"] in ("stat", "bargauge"):
            neutral = {"match": "null", "result": {"color": "text", "text": defaults["noValue"]}}
            assert neutral in [each["options"] for each in defaults["mappings"]], "no data must not look good or bad"
        if panel["type"] == "bargauge":
            labels = re.findall(r"\{\{(\w+)\}\}", panel["targets"][0]["legendFormat"])
            assert re.findall(r"__field\.labels\.(\w+)", defaults["displayName"]) == labels


@pytest.mark.parametrize("name", ["federation", "job", "site"])
def test_links_pass_no_variables_and_no_panel_covers_another(name):
    dashboard = read_dashboard(name)
    assert not any(link["includeVars"] for link in dashboard["links"]), "All is no namespace of a job"
    for group in (dashboard, *dashboard["panels"]):
        boxes = [panel["gridPos"] for panel in group.get("panels", ())]
        cells = [(box["x"] + x, box["y"] + y) for box in boxes for x in range(box["w"]) for y in range(box["h"])]
        assert len(cells) == len(set(cells))


@pytest.mark.parametrize("name", ["federation", "job", "site"])
def test_a_dashboard_opens_with_the_learning_curve_and_about_a_dozen_panels(name):
    panels = read_dashboard(name)["panels"]
    first = min(panels, key=lambda panel: (panel["gridPos"]["y"], panel["gridPos"]["x"]))
    assert (first["type"], first["title"].startswith("Score")) == ("timeseries", True)
    assert sum(panel["type"] != "row" for panel in panels) <= 14
    assert all(panel["collapsed"] for panel in panels if panel["type"] == "row")


def test_no_dashboard_or_alert_estimates_a_quantile_from_buckets():
    # It would show 210 s for any round between two and five minutes.
    paths = [*CHARTS.glob("*/dashboards/*.json"), *CHARTS.glob("*/rules/*.yaml")]
    assert [path.name for path in paths if "histogram_quantile" in path.read_text(encoding="utf-8")] == []
