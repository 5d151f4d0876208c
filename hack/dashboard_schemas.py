"""Compare the dashboards with the types that Grafana's Foundation SDK generates from Grafana's schemas.

    python3 -m pip install --target out/grafana-sdk 'grafana-foundation-sdk==1769699379!11.6.0'
    PYTHONPATH=out/grafana-sdk python3 hack/dashboard_schemas.py

The SDK's own `from_json` ignores unknown fields and accepts wrong values, so this walks its type annotations instead.
A field may be absent, because Grafana fills in defaults. The SDK has no types for the options of transformations,
for the values of overrides, or for the queries of variables.

The dashboards fit the schemas of Grafana 11.6. Those of 11.0 lack four options that they set: `allowCustomValue`,
`percentChangeColorMode`, `perPage` and a bar gauge's `legend`.
"""

import enum
import functools
import importlib
import inspect
import json
import re
import sys
import typing
from collections.abc import Iterator
from pathlib import Path
from typing import Any

CHARTS = Path(__file__).resolve().parents[1] / "charts"


def models(name: str) -> Any:
    """Import the SDK's types for dashboards, for a kind of panel or for a data source."""
    return importlib.import_module(f"grafana_foundation_sdk.models.{name.replace('-', '')}")


@functools.cache
def fields(model: Any) -> dict[str, Any]:
    """Return the type of each field of a model, by its name in JSON."""
    hints = typing.get_type_hints(model)
    names = re.findall(r'"(\w+)"(?::|\] =) self\.(\w+)', inspect.getsource(model.to_json))
    return {key: hints[attribute] for key, attribute in names}


def faults(value: Any, expected: Any, path: str) -> Iterator[str]:
    """Yield each unknown field and each wrong value in a part of a dashboard."""
    origin, arguments = typing.get_origin(expected), typing.get_args(expected)
    if origin is typing.Union:
        attempts = [list(faults(value, each, path)) for each in arguments if value is None or each is not type(None)]
        yield from min(attempts, key=len)
    elif origin is list and isinstance(value, list):
        for index, item in enumerate(value):
            yield from faults(item, arguments[0], f"{path}[{index}]")
    elif origin is dict and isinstance(value, dict):
        for key, item in value.items():
            yield from faults(item, arguments[1], f"{path}.{key}")
    elif expected.__module__.endswith(".variants"):
        yield from faults(value, models("prometheus").Dataquery, path)
    elif hasattr(expected, "to_json") and isinstance(value, dict):
        yield from _faults_of_fields(value, expected, path)
    elif not _is_allowed(value, expected):
        yield f"{path}: {value!r} does not fit {expected}"


def _faults_of_fields(value: dict[str, Any], model: Any, path: str) -> Iterator[str]:
    for key, item in value.items():
        if key in fields(model):
            yield from faults(item, fields(model)[key], f"{path}.{key}")
        else:
            yield f"{path}.{key}: {model.__name__} has no such field"


def _is_allowed(value: Any, expected: Any) -> bool:
    if typing.get_origin(expected) is typing.Literal:
        return value in typing.get_args(expected)
    if isinstance(expected, enum.EnumMeta):
        return value in expected.__members__.values()
    return expected in (object, type(value)) or (expected is float and type(value) is int)


def dashboard_faults(dashboard: dict[str, Any]) -> Iterator[str]:
    """Check a dashboard, and each of its panels with the options of that kind of panel."""
    common = models("dashboard")
    yield from faults(dashboard | {"panels": []}, common.Dashboard, "dashboard")
    for panel in (each for row in dashboard["panels"] for each in (row, *row.get("panels", ()))):
        title = panel["title"]
        if panel["type"] == "row":
            yield from faults(panel | {"panels": []}, common.RowPanel, title)
            continue
        plugin = models(panel["type"])
        yield from faults(panel, common.Panel, title)
        yield from faults(panel.get("options", {}), plugin.Options, f"{title}.options")
        if custom := panel["fieldConfig"]["defaults"].get("custom"):
            yield from faults(custom, plugin.FieldConfig, f"{title}.custom")


def main() -> int:
    """Print the faults of each dashboard, and return the exit code."""
    total = 0
    for path in sorted(CHARTS.glob("*/dashboards/*.json")):
        found = list(dashboard_faults(json.loads(path.read_text(encoding="utf-8"))))
        sys.stdout.write("\n  ".join([f"{path.name}: {len(found)} faults", *found]) + "\n")
        total += len(found)
    return int(total > 0)


if __name__ == "__main__":
    sys.exit(main())
