"""Read the charts' alert rules."""

from __future__ import annotations

from pathlib import Path

import yaml
from tests.monitoring.prometheus import CHARTS

FOLDER = Path(__file__).parent
RULES = [
    rule
    for path in sorted(CHARTS.glob("*/rules/*.yaml"))
    for group in yaml.safe_load(path.read_text())["groups"]
    for rule in group["rules"]
    if "alert" in rule
]
