"""Generated files are up to date, and metrics follow Prometheus' naming rules."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
METRICS = re.findall(
    r"^\| `(\w+)` \| (\w+) \| (.*?) \| ", (ROOT / "docs/reference/metrics.md").read_text(), re.MULTILINE
)
RESERVED = {"job", "namespace", "pod", "container", "instance", "endpoint", "service", "node"}
PERSONAL = {"patient", "case", "file", "path", "subject", "study", "series", "user"}


@pytest.mark.parametrize(
    ("target", "folder"),
    [
        ("crds", "charts/common/files/crds"),
        ("dicts", "operator/fedward_operator/api"),
        ("metrics", "docs/reference"),
        ("reference", "docs/reference"),
        ("wire", "protocol"),
    ],
)
def test_generated_files_are_current(target, folder, tmp_path):
    subprocess.run([sys.executable, ROOT / "scripts/generate.py", target, tmp_path], check=True)
    generated = [path.relative_to(tmp_path) for path in tmp_path.rglob("*") if path.is_file()]
    assert generated
    stale = [str(path) for path in generated if (tmp_path / path).read_text() != (ROOT / folder / path).read_text()]
    assert not stale, f"run `make {target}`"


def test_metric_names_end_with_their_type_and_base_unit():
    assert METRICS
    for name, kind, _ in METRICS:
        assert re.fullmatch(r"fedward_(aggregator|gateway|trainer|tracker|operator)_[a-z0-9_]+", name)
        assert name.endswith("_total") == (kind == "counter"), name
        assert not re.search(r"_(ms|minutes|hours|days|kb|mb|gb|percent)(_|$)", name), name


def test_labels_neither_clash_with_prometheus_nor_name_a_patient():
    labels = {label for _, _, cell in METRICS for label in re.findall(r"`(\w+)`", cell)}
    assert labels
    assert not labels & (RESERVED | PERSONAL)
