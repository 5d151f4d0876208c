"""What Grafana would display: a dashboard's variables, queries, transformations, mappings and texts for no value."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import Any

from tests.monitoring.prometheus import Prometheus, Series, all_panels, fill, read_dashboard

Shown = float | str
_RANGE_S = 6 * 3600
_STEP_S = 30


class Dashboard:
    """A dashboard as it opens at a time, with its default range of six hours.

    Args:
        chosen: values of variables; each must be among those offered. The others have their defaults.
    """

    def __init__(self, prometheus: Prometheus, name: str, at: float, **chosen: str) -> None:
        document = read_dashboard(name)
        self._prometheus, self._at = prometheus, at
        self.panels = {panel["title"]: panel for panel in document["panels"] if panel["type"] != "row"}
        """The panels that are open at first."""
        self.all_panels = {panel["title"]: panel for panel in all_panels(document)}
        self.options: dict[str, list[str]] = {}
        self._values: dict[str, str] = {}
        for variable in document["templating"]["list"]:
            if variable["type"] == "query":
                self._choose(variable, chosen.get(variable["name"]))

    def __getitem__(self, title: str) -> Any:
        """Return a panel's text for no value, a table's rows, or each name with its value or, in a graph, values."""
        panel = self.all_panels[title]
        defaults = panel["fieldConfig"]["defaults"]
        found = [(target, series) for target in panel["targets"] for series in self.query(target)]
        if panel["type"] == "table":
            return _table(panel, found)
        shows_names = panel.get("options", {}).get("textMode") == "name"
        if not found:
            return "" if shows_names else defaults["noValue"]
        shown = {}
        for target, series in found:
            legend = target["legendFormat"].replace("__auto", "")
            name = re.sub(r"\{\{(\w+)\}\}", lambda label, labels=series.labels: labels.get(label[1], ""), legend)
            values = [_mapped(value, defaults.get("mappings", ())) for value in series.values]
            shown[name] = values[-1] if target["instant"] else values
        if shows_names:
            return defaults["noValue"] if list(shown) == [defaults["noValue"]] else list(shown)
        return shown[""] if list(shown) == [""] else shown

    def text_for_no_value(self, title: str) -> str:
        return self.all_panels[title]["fieldConfig"]["defaults"]["noValue"]

    def is_empty(self, title: str) -> bool:
        return self[title] in ([], self.text_for_no_value(title))

    def query(self, target: Mapping[str, Any]) -> list[Series]:
        expression = fill(target["expr"], self._values)
        if target["instant"]:
            return self._prometheus.query(expression, self._at)
        return self._prometheus.query_range(expression, self._at - _RANGE_S, self._at, _STEP_S)

    def _choose(self, variable: Mapping[str, Any], chosen: str | None) -> None:
        function, _, argument = fill(variable["query"]["query"], self._values).removesuffix(")").partition("(")
        if function == "label_values":
            selector, _, label = argument.rpartition(", ")
            options = self._prometheus.label_values(label, selector, self._at - _RANGE_S, self._at)
        else:
            texts = (_text(series) for series in self._prometheus.query(argument, self._at))
            options = [re.search(variable["regex"].strip("/"), text)[1] for text in texts]
        options = self.options[variable["name"]] = sorted(options) if variable["sort"] else options
        assert chosen in (None, *options), f"{chosen} is not offered: {options}"
        default = variable["allValue"] if variable["includeAll"] else next(iter(options), "")
        self._values[variable["name"]] = chosen or default


def _text(series: Series) -> str:
    return "{" + ", ".join(f'{name}="{value}"' for name, value in series.labels.items()) + "}"


def _mapped(value: Shown, mappings: Any) -> Shown:
    for mapping in mappings:
        options = mapping["options"]
        if mapping["type"] == "value":
            key = value if isinstance(value, str) else f"{value + 0:g}"
            if key in options:
                return options[key]["text"]
        elif mapping["type"] == "special":
            if options["match"] != "null" and math.isnan(value):
                return options["result"]["text"]
        elif (options["from"] or 0) <= value <= (options["to"] or 0):  # older Grafanas compare null as 0
            return options["result"]["text"]
    return value


def _table(panel: Mapping[str, Any], found: list[tuple[Any, Series]]) -> list[dict[str, Shown]]:
    """Return the rows without their empty cells."""
    transformations = {each["id"]: each["options"] for each in panel["transformations"]}
    rows: list[dict[str, Shown]] = []
    for target, series in found:
        labels, column = dict(series.labels), "Value"
        if matrix := transformations.get("groupingToMatrix"):
            column = labels.pop(matrix["columnField"])
        elif len(panel["targets"]) > 1:
            column = f"Value #{target['refId']}"
        fitting = (row for row in rows if all(row.get(name, value) == value for name, value in labels.items()))
        if (row := next(fitting, None)) is None:
            rows.append(row := {})
        row |= labels | {column: series.values[-1]}
    organize = transformations.get("organize", {"renameByName": {}, "excludeByName": {}})
    mappings = {
        override["matcher"]["options"]: each["value"]
        for override in panel["fieldConfig"]["overrides"]
        for each in override["properties"]
        if each["id"] == "mappings"
    }
    kept = ({name: value for name, value in row.items() if name not in organize["excludeByName"]} for row in rows)
    renamed = ({organize["renameByName"].get(name, name): value for name, value in row.items()} for row in kept)
    shown = [{name: _mapped(value, mappings.get(name, ())) for name, value in row.items()} for row in renamed]
    return sorted(shown, key=lambda row: str(sorted(each for each in row.values() if isinstance(each, str))))
