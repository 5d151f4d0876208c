"""Long phases show their progress, and only an inspection that stands still is ended."""

from queue import SimpleQueue

from fedward_imaging.progress import Position, ProgressLines, phase, position, steps_as_phases, watched
from fedward_node.trainer.inspection import InspectionWatcher


def test_a_watcher_sees_the_steps_of_the_innermost_phase():
    seen = SimpleQueue()
    with phase("north"), steps_as_phases() as count:
        for title in ("listing", "reading", "reading"):
            count(title, 2000)
        with watched(seen.put, interval_s=0.001):
            assert str(seen.get()) == "north: reading: 2 of 2,000"
    assert position() is None


def test_only_work_of_ten_seconds_gets_lines():
    lines = []
    watcher = ProgressLines(lines.append)
    for seconds in (9, 45):
        for done in range(1, seconds + 1):
            watcher(Position("reading", done, seconds))
        watcher(None)
    assert lines == ["reading: 10 of 45", "reading: 40 of 45"]


def test_an_inspection_ends_four_hours_after_its_last_step():
    ended = []
    watcher = InspectionWatcher(lambda _: None, lambda: ended.append(second / 3600))
    for second in range(11 * 3600):
        watcher(Position("reading", min(second // 3600, 6), 100))
    assert ended == [10]
