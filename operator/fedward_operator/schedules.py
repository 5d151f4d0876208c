"""When a hospital's schedule lets its trainers run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, time, timedelta
from zoneinfo import ZoneInfo

from fedward_operator.api.policy import Schedule

_DAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
_DAYS_AHEAD = 16
"""How many days are searched for the next window. A weekly window can be skipped once, when clocks go forward."""
_SEASONS = (datetime(2027, 1, 11, tzinfo=UTC), datetime(2027, 7, 12, tzinfo=UTC))
"""A day in winter and one in summer. Windows in two time zones can overlap in one season only."""


def next_opening(schedule: Schedule, now: datetime) -> datetime | None:
    """Return when the schedule's next time window for training starts; None if `now` lies within a window."""
    windows = list(_windows(schedule, now))
    if _is_open(windows, now):
        return None
    return min(start for start, _ in windows if start > now)


def closes_in(schedule: Schedule, now: datetime) -> float | None:
    """Return the seconds until the schedule's current time window for training ends, and trainers have to stop.

    Adjoining windows count as one. The result is None if they leave no gap within the next seven days.
    """
    end = now
    for start, until in sorted(_windows(schedule, now)):
        if start <= end < until:
            end = until
    if end - now > timedelta(days=7):
        return None
    return (end - now).total_seconds()


def have_common_time(schedules: Sequence[Schedule]) -> bool:
    """Return whether all schedules are open together at some time of every week."""
    return not schedules or all(_overlap(schedules, day) for day in _SEASONS)


def _overlap(schedules: Sequence[Schedule], day: datetime) -> bool:
    windows = [list(_windows(schedule, day)) for schedule in schedules]
    # A common time begins where one of the windows does.
    starts = {start for own in windows for start, _ in own}
    return any(all(_is_open(own, moment) for own in windows) for moment in starts)


def _is_open(windows: Sequence[tuple[datetime, datetime]], moment: datetime) -> bool:
    return any(start <= moment < end for start, end in windows)


def _windows(schedule: Schedule, now: datetime) -> Iterator[tuple[datetime, datetime]]:
    """Yield the start and the end of each window around `now`, in UTC."""
    zone = ZoneInfo(schedule.time_zone)
    today = now.astimezone(zone).date()
    # Yesterday is included, because its window can last past midnight.
    for offset in range(-1, _DAYS_AHEAD):
        day = today + timedelta(days=offset)
        for window in schedule.windows:
            if window.days and _DAYS[day.weekday()] not in window.days:
                continue
            start = time.fromisoformat(window.start)
            end = time.fromisoformat(window.end)
            last_day = day if end > start else day + timedelta(days=1)
            # In UTC, because a night in which clocks change is an hour longer or shorter.
            opens = datetime.combine(day, start, zone).astimezone(UTC)
            closes = datetime.combine(last_day, end, zone).astimezone(UTC)
            if opens < closes:
                yield opens, closes
