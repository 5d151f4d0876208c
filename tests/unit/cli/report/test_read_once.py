"""A report reads each record of its run once."""

from collections import Counter
from pathlib import Path

from tests.stored import runs

from fedward_cli.report import write_report


def test_a_report_opens_each_record_once(tmp_path, monkeypatch):
    out = runs.restore("run", "0.12.0", tmp_path)
    opened = Counter()
    read_bytes = Path.read_bytes

    def counting(path):
        opened[path.name] += 1
        return read_bytes(path)

    monkeypatch.setattr(Path, "read_bytes", counting)
    write_report(out)

    records = {name: count for name, count in opened.items() if name.endswith((".json", ".jsonl"))}
    assert records.keys() >= {"plan.json", "result.json", "metrics.jsonl"}
    assert records == dict.fromkeys(records, 1)
