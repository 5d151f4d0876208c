"""When a silent training program counts as hanging."""

import pytest

from fedward_node.trainer.watchdog import Watchdog

STEPS = [(1, "train", 0.1), (1, "train", 0.2), (1, "train", 0.3)]
TRAINS, EVALUATES = "trains", "evaluates"


def watchdog_after(*tasks):
    """Play tasks of a kind with reports (seconds before, stage, fraction); all but the last are completed."""
    now = [0.0]
    watchdog = Watchdog(60, lambda: now[0])
    for number, (kind, reports) in enumerate(tasks, 1):
        watchdog.begin(kind)
        for seconds, stage, fraction in reports:
            now[0] += seconds
            watchdog.report(stage, fraction)
        if number < len(tasks):
            watchdog.complete()
    return watchdog


LIMITS = {
    "before the first step": ([(TRAINS, [])], None),
    "after one step": ([(TRAINS, STEPS[:1])], None),
    "between quick steps": ([(TRAINS, STEPS)], 60),
    "after a slow first step": ([(TRAINS, [(100, "train", 0.05), *STEPS])], 2000),
    "in the first evaluation": ([(TRAINS, [(1, "evaluate", 0.1)] * 5)], None),
    "after the last step of the first task": ([(TRAINS, [*STEPS, (1, "train", 1.0)])], None),
    "anywhere in a task like a completed one": ([(TRAINS, [(10, "evaluate", 1), *STEPS]), (TRAINS, [])], 200),
    "in a new kind of task": ([(TRAINS, STEPS), (EVALUATES, [])], None),
    "in a program that never reports": ([(TRAINS, []), (TRAINS, [])], None),
}


@pytest.mark.parametrize(("tasks", "limit_s"), LIMITS.values(), ids=LIMITS)
def test_silence_is_limited_only_where_the_program_has_shown_its_pace(tasks, limit_s):
    assert watchdog_after(*tasks).limit_s() == limit_s


def test_an_alarm_raises_the_limit_so_that_a_false_one_does_not_repeat_for_ever():
    watchdog = watchdog_after((TRAINS, STEPS))
    watchdog.alarm()
    assert watchdog.limit_s() == 240
