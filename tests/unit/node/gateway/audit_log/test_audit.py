"""The audit log keeps acknowledged records and detects tampering."""

import errno
import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from fedward_node.gateway.audit_log.audit import MAX_LINE, NO_RECORD, AuditLog, read_record, verify, write_record
from fedward_protocol.reasons import Reason, RefusedError

ORIGIN = {"site": "north", "federation": "example.org"}
START = datetime(2026, 3, 1, 22, 0, tzinfo=UTC)


class Clock:
    """Advances by two hours at each call."""

    def __init__(self):
        self.time = START

    def __call__(self):
        self.time += timedelta(hours=2)
        return self.time


def lines(folder):
    return [line for path in sorted(folder.glob("*.jsonl")) for line in path.read_bytes().splitlines(keepends=True)]


def events(folder):
    return [read_record(line)["event"] for line in lines(folder)]


def write(folder, count=5):
    """Write a log of `count` records and return its head."""
    with AuditLog(folder, ORIGIN, Clock()) as log:
        for number in range(count - 1):
            log.append("update", {"round": number, "metrics": {"dice": [4.5, 5]}})
        return log.head


def test_a_log_has_a_file_a_day_and_one_chain(tmp_path):
    head = write(tmp_path, 30)
    assert [path.name for path in sorted(tmp_path.glob("*.jsonl"))] == [f"2026-03-0{day}.jsonl" for day in (2, 3, 4)]
    first, second = (json.loads(line) for line in lines(tmp_path)[:2])
    assert (first["number"], first["event"], first["facts"], first["previous"]) == (0, "genesis", ORIGIN, NO_RECORD)
    assert second["facts"] == {"round": 0, "metrics": {"dice": [4.5, 5]}}
    found = verify(tmp_path, head)
    assert (found.is_intact, found.records, found.head) == (True, 30, head)
    assert (found.first, found.last) == (START + timedelta(hours=2), START + timedelta(hours=60))


def test_a_restart_continues_the_chain_even_if_the_clock_was_set_back(tmp_path):
    head, clock = write(tmp_path), Clock()
    clock.time -= timedelta(days=3)
    with AuditLog(tmp_path, ORIGIN, clock) as log:
        log.append("update")
    assert events(tmp_path)[-3:] == ["update", "started", "update"]
    assert [path.name for path in tmp_path.glob("*.jsonl")] == ["2026-03-02.jsonl"]
    assert verify(tmp_path, head).is_intact, "a head noted before the log grew is still in it"


# ---------------------------------------------------------------- tampering


def test_every_changed_bit_is_detected(tmp_path):
    write(tmp_path, 3)
    (path,) = tmp_path.glob("*.jsonl")
    whole = path.read_bytes()
    for position in range(len(whole)):
        path.write_bytes(whole[:position] + bytes([whole[position] ^ 1 << position % 8]) + whole[position + 1 :])
        number = whole[:position].count(b"\n")
        found = verify(tmp_path)
        assert str(found.broken).startswith(f"{path}:{number + 1}:"), position
        assert found.records == number


def forge(old):
    """Replace a record by another one with a valid seal."""
    record = read_record(old[2])
    return [*old[:2], write_record(2, datetime.fromisoformat(record["time"]), "x", {}, record["previous"]), *old[3:]]


@pytest.mark.parametrize(
    ("change", "line", "problem"),
    [
        pytest.param(lambda old: [*old[:3], *old[4:]], 4, "removed", id="removed"),
        pytest.param(lambda old: [*old[:2], old[3], old[2], *old[4:]], 3, "moved", id="moved"),
        pytest.param(lambda old: [*old[:3], old[2], *old[3:]], 4, "moved", id="repeated"),
        pytest.param(lambda old: old[1:], 1, "removed", id="first one removed"),
        pytest.param(lambda old: [*old[:-1], old[-1][:-1]], 8, "incomplete", id="end cut off"),
        pytest.param(lambda old: [*old[:2], b"\n", *old[2:]], 3, "altered", id="empty line"),
        pytest.param(lambda old: [b"x" * (MAX_LINE + 9), *old], 1, "altered", id="endless line"),
        pytest.param(forge, 4, "replaced", id="replaced and sealed"),
    ],
)
def test_tampering_is_found_at_its_line_and_stops_the_gateway(tmp_path, change, line, problem):
    write(tmp_path, 8)
    (path,) = tmp_path.glob("*.jsonl")
    path.write_bytes(b"".join(change(path.read_bytes().splitlines(keepends=True))))
    found = verify(tmp_path)
    assert found.broken.startswith(f"{path}:{line}:")
    assert problem in found.broken
    if problem != "incomplete":
        with pytest.raises(RefusedError, match=problem) as refused:
            AuditLog(tmp_path)
        assert refused.value.reason is Reason.AUDIT_FAILED


def test_a_missing_or_foreign_file_is_found(tmp_path):
    write(tmp_path, 30)
    (tmp_path / "old.jsonl").touch()
    assert "old.jsonl" in verify(tmp_path).broken
    (tmp_path / "old.jsonl").unlink()
    (tmp_path / "2026-03-03.jsonl").unlink()
    assert verify(tmp_path).broken.startswith(f"{tmp_path / '2026-03-04.jsonl'}:1:")
    assert "there is no audit log" in verify(tmp_path / "empty").broken


def test_truncation_is_found_with_the_recorded_head(tmp_path):
    head = write(tmp_path)
    (path,) = tmp_path.glob("*.jsonl")
    path.write_bytes(b"".join(lines(tmp_path)[:-2]))
    assert verify(tmp_path).is_intact
    assert "expected head" in verify(tmp_path, head).broken


# ---------------------------------------------------------------- power loss and broken disks


def test_a_line_torn_at_any_byte_is_removed_and_recorded(tmp_path):
    write(tmp_path / "whole", 3)
    (whole,) = (tmp_path / "whole").glob("*.jsonl")
    *first, last = lines(tmp_path / "whole")
    for cut in range(1, len(last), 7):
        folder = tmp_path / str(cut)
        folder.mkdir()
        (folder / whole.name).write_bytes(b"".join(first) + last[:cut])
        AuditLog(folder, ORIGIN, Clock()).close()
        assert events(folder) == ["genesis", "update", "started", "recovered"]
        assert read_record(lines(folder)[-1])["facts"]["nbytes"] == cut
        assert verify(folder).is_intact


@pytest.mark.parametrize("heals", [True, False])
@pytest.mark.parametrize("fails_at", range(1, 9))
def test_a_record_that_cannot_be_written_is_refused_and_not_in_the_log(tmp_path, monkeypatch, fails_at, heals):
    """The n-th operation fails after half of its data, and so do all later ones unless the disk recovers."""
    operations = 0
    write_, sync = os.write, os.fsync

    def failing():
        nonlocal operations
        operations += 1
        return operations == fails_at or (operations > fails_at and not heals)

    def broken_write(fd, data):
        if failing():
            write_(fd, data[: len(data) // 2])
            raise OSError(errno.ENOSPC, "No space left on device")
        return write_(fd, data[:200])

    def broken_sync(fd):
        if failing():
            raise OSError(errno.EIO, "Input/output error")
        sync(fd)

    accepted = []
    with AuditLog(tmp_path, ORIGIN, Clock()) as log, monkeypatch.context() as patch:
        patch.setattr(os, "write", broken_write)
        patch.setattr(os, "fsync", broken_sync)
        for number in range(4):
            try:
                log.append("update", {"round": number})
                accepted.append(number)
            except RefusedError as refused:
                assert refused.reason is Reason.AUDIT_FAILED  # noqa: PT017
    assert 4 - len(accepted) > 0
    AuditLog(tmp_path, ORIGIN, Clock()).close()
    assert verify(tmp_path).is_intact
    records = map(read_record, lines(tmp_path))
    assert [record["facts"]["round"] for record in records if record["event"] == "update"] == accepted


@pytest.mark.parametrize("fact", [float("nan"), object(), "x" * MAX_LINE], ids=["NaN", "object", "too long"])
def test_invalid_records_are_refused(tmp_path, fact):
    with AuditLog(tmp_path, ORIGIN, Clock()) as log:
        with pytest.raises(RefusedError):
            log.append("update", {"fact": fact})
        log.append("update")
    assert verify(tmp_path).records == 2


def test_only_one_process_writes_and_its_threads_write_one_chain(tmp_path):
    with AuditLog(tmp_path) as log, ThreadPoolExecutor(8) as pool:
        with pytest.raises(RefusedError, match="another process writes"):
            AuditLog(tmp_path)
        list(pool.map(lambda number: log.append("update", {"round": number}), range(64)))
    with pytest.raises(RefusedError, match="closed"):
        log.append("update")
    assert verify(tmp_path).records == 65


_WRITE = """
import sys
from pathlib import Path
from fedward_node.gateway.audit_log.audit import AuditLog
log = AuditLog(Path(sys.argv[1]))
for number in range(100000):
    log.append("update", {"round": number})
    print(number, flush=True)
"""


@pytest.mark.process
def test_a_kill_loses_no_record_that_was_acknowledged(tmp_path):
    with subprocess.Popen([sys.executable, "-c", _WRITE, tmp_path], stdout=subprocess.PIPE, text=True) as process:
        for _ in range(20):
            process.stdout.readline()
        process.kill()
        count = 20 + len(process.stdout.read().splitlines())
    AuditLog(tmp_path, ORIGIN).close()
    assert verify(tmp_path).is_intact
    assert count <= events(tmp_path).count("update") <= count + 1
