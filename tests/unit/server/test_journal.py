"""Acknowledged events survive a kill at any time, and partial writes leave nothing."""

import shutil
import sqlite3
from contextlib import closing

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.unit.server.aggregator_bench import update_arrived

from fedward_protocol.reasons import Reason, RefusedError
from fedward_server import events
from fedward_server import journal as journal_module
from fedward_server.journal import Journal, JournalError, read_events


def arrived(number, loss=0.25):
    metrics = {"dice": events.Mean(sum=1.5, count=2)}
    return update_arrived(f"site-{number}", metrics, at=1000.0 + number, train_loss=loss)


def copy_as_after_a_kill(folder, to, keep=None):
    """Copy database and log, the log cut to `keep` bytes: the files that a killed process leaves."""
    to.mkdir()
    for path in folder.glob("journal.db*"):
        shutil.copyfile(path, to / path.name)
    if keep is not None:
        with (to / "journal.db-wal").open("r+b") as log:
            log.truncate(keep)
    return to / "journal.db"


async def test_acknowledged_events_survive_a_kill(tmp_path):
    async with Journal(tmp_path / "journal.db") as journal:
        await journal.open()
        for number in range(12):
            await journal.append(arrived(number))
            left = copy_as_after_a_kill(tmp_path, tmp_path / f"killed-{number}")
            async with Journal(left) as after:
                assert await after.open() == [arrived(each) for each in range(number + 1)]


@settings(max_examples=25)
@given(share=st.floats(0, 1, exclude_max=True))
async def test_a_partial_write_leaves_only_the_events_before_it(tmp_path_factory, share):
    folder = tmp_path_factory.mktemp("journal")
    async with Journal(folder / "journal.db") as journal:
        await journal.open()
        await journal.append(arrived(1))
        before = (folder / "journal.db-wal").stat().st_size
        await journal.append(arrived(2), arrived(3))
        grown = (folder / "journal.db-wal").stat().st_size - before
        left = copy_as_after_a_kill(folder, folder / "killed", keep=before + int(grown * share))
    async with Journal(left) as after:
        assert await after.open() == [arrived(1)]


async def test_a_full_disk_refuses_events_until_there_is_space(tmp_path):
    async with Journal(tmp_path / "journal.db") as journal:
        await journal.open()
        await journal.append(arrived(0))
        await journal._run(journal._connection.execute, "PRAGMA max_page_count=3")
        with pytest.raises(RefusedError) as refused:
            await journal.append(*(arrived(number) for number in range(1, 200)))
        assert refused.value.reason is Reason.STORAGE_FULL
        assert (await journal.read())[1] == [arrived(0)]
        await journal._run(journal._connection.execute, "PRAGMA max_page_count=1000000")
        await journal.append(arrived(1))
        assert await journal.read(after=1) == (2, [arrived(1)])


async def test_only_one_aggregator_can_open_a_journal(tmp_path, monkeypatch):
    monkeypatch.setattr(journal_module, "LOCK_WAIT_S", 0.05)
    async with Journal(tmp_path / "journal.db") as held:
        await held.open()
        async with Journal(tmp_path / "journal.db") as second:
            with pytest.raises(JournalError, match="locked"):
                await second.open()
    async with Journal(tmp_path / "journal.db") as following:
        assert await following.open() == []


async def test_a_journal_of_a_newer_version_is_refused_and_unchanged(tmp_path):
    with sqlite3.connect(tmp_path / "journal.db") as newer:
        newer.execute(f"PRAGMA user_version={journal_module.SCHEMA_VERSION + 1}")
    async with Journal(tmp_path / "journal.db") as journal:
        with pytest.raises(JournalError, match="schema"):
            await journal.open()
    with sqlite3.connect(tmp_path / "journal.db") as newer:
        assert newer.execute("PRAGMA user_version").fetchone() == (journal_module.SCHEMA_VERSION + 1,)


@pytest.mark.parametrize("event", ["", "[]", '{"kind": "UpdateArrived"}'])
async def test_a_journal_with_an_invalid_event_is_damaged(tmp_path, event):
    async with Journal(tmp_path / "journal.db") as journal:
        await journal.open()
    with closing(sqlite3.connect(tmp_path / "journal.db", isolation_level=None)) as damaged:
        damaged.execute("INSERT INTO events (event) VALUES (?)", (event,))
    async with Journal(tmp_path / "journal.db") as journal:
        with pytest.raises(JournalError, match=r"journal\.db is damaged \(.+\); restore it, or start the job anew"):
            await journal.open()


async def test_a_truncated_journal_is_damaged(tmp_path):
    async with Journal(tmp_path / "journal.db") as journal:
        await journal.open()
        await journal.append(*map(arrived, range(60)))
    with (tmp_path / "journal.db").open("r+b") as file:
        file.truncate(8192)
    async with Journal(tmp_path / "journal.db") as journal:
        with pytest.raises(JournalError, match="is damaged"):
            await journal.open()


@pytest.mark.parametrize("loss", [0.1, float("inf"), float("nan")])
def test_events_with_nan_and_infinity_are_read_back_unchanged(loss):
    written = arrived(7, loss)
    assert events.to_json(events.from_json(events.to_json(written))) == events.to_json(written)
    assert repr(events.from_json(events.to_json(written))) == repr(written)


async def test_a_closed_journal_is_read_one_event_at_a_time(tmp_path):
    async with Journal(tmp_path / "journal.db") as journal:
        await journal.open()
        await journal.append(*(arrived(number) for number in (1, 2, 3)))
    reading = read_events(tmp_path / "journal.db")
    assert next(reading) == arrived(1)
    assert list(reading) == [arrived(2), arrived(3)]


def test_an_empty_journal_has_no_events_and_a_newer_one_is_refused(tmp_path):
    path = tmp_path / "journal.db"
    with closing(sqlite3.connect(path)) as connection:
        assert list(read_events(path)) == []
        connection.execute("PRAGMA user_version=99")
    with pytest.raises(JournalError, match="has schema 99"):
        list(read_events(path))


@pytest.mark.parametrize(
    "event",
    [
        '{"kind": "RoundsAdded"}',
        '{"kind": "ModelMade", "at": 0, "model": {"round": 0, "digest": "00", "nbytes": 1}, "seconds": 0, '
        '"shares": {}, "rules": 99}',
    ],
)
async def test_an_unknown_kind_of_event_or_of_rules_asks_for_an_upgrade(tmp_path, event):
    async with Journal(tmp_path / "journal.db") as journal:
        await journal.open()
    with closing(sqlite3.connect(tmp_path / "journal.db", isolation_level=None)) as newer:
        newer.execute("INSERT INTO events (event) VALUES (?)", (event,))
    with pytest.raises(JournalError, match="newer release; upgrade"):
        list(journal_module.read_events(tmp_path / "journal.db"))
