"""Gives each period of a schedule that reads `schedule.since` to one run at a time. From feature level 21.

A run takes its period when it is accepted or retried, and returns it unless it completes. A returned period is a *gap*.
The next run starts at a gap that it adjoins. Any other gap gets a catch-up run, because the period in between belongs
to another run.

The time before the schedule's first run is only covered on request, so it has no gaps. Its covered periods are stored
instead, in `backfilled`.

Runs of events and webhooks have no scheduled times, and can overlap. After a failure, only their `since` moves back.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from math import inf

from msgspec.structs import replace

from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.state import State
from node.features.triggers.message_triggers.rows import TRIGGERS
from node.features.triggers.rows import NAME, Backfill, Key, Period, RunClaim, ScheduleProgress
from node.features.triggers.runs.schedule_index import schedules_of
from node.features.triggers.time_format import time_text
from node.schema.feature_levels import LEVEL_0_24


def open_periods(progress: ScheduleProgress) -> tuple[Period, ...]:
    """Return the periods that belong to no run, in order. The last one has no end."""
    return _merged([*progress.gaps, (progress.since, inf)])


def next_since(progress: ScheduleProgress) -> float:
    """Return the start of the period of the schedule's next run."""
    return progress.since if progress.tracked_from is None else open_periods(progress)[-1][0]


def backfill_periods(
    progress: ScheduleProgress, since: float, time: float, *, is_completed: bool
) -> list[Period]:
    """Return the parts of a scheduled time's period that belong to no run. Each needs a run of its own.

    `is_completed` says that the schedule's log has a completed run for that time.
    """
    if progress.tracked_from is None:
        return [] if is_completed else [(since, time)]
    available = _available(progress)
    is_time_open = any(first < time <= last for first, last in available)
    if is_completed and is_time_open:  # That run is older than the tracking of periods.
        return []
    if since >= time:  # The first time of a rule has an empty period.
        return [(time, time)] if is_time_open else []
    return _within(available, (since, time))


def owed_periods(progress: ScheduleProgress) -> tuple[Period, ...]:
    """Return the past periods that a later run has to cover, because their runs failed or never started."""
    ends = [progress.last.time] if progress.last is not None else []
    if progress.open is not None and progress.open.what in ("skipped", "missed"):
        ends.append(progress.open.until)
    return _merged([*progress.gaps, *((progress.since, end) for end in ends)])


def is_period_taken(
    state: State,
    progress: ScheduleProgress,
    starter: TriggerOrigin,
    claim: RunClaim,
    backfill: Backfill | None,
) -> bool:
    """Return whether another run has taken a part of the period since the leader planned this run."""
    if state.level < LEVEL_0_24 or not claim.reads_since or claim.before is None:
        return False
    if backfill is not None and (backfill.again or progress.tracked_from is None):
        return False
    return not _is_open(progress, (starter.since, starter.time))


def take_period(
    state: State,
    key: Key,
    before: ScheduleProgress,
    progress: ScheduleProgress,
    starter: TriggerOrigin,
    claim: RunClaim,
) -> tuple[ScheduleProgress, TriggerOrigin]:
    """Give an accepted run the open parts of its period. `before` is the progress before the run was accepted."""
    if state.level < LEVEL_0_24:
        return progress, starter
    if not claim.reads_since:
        is_clear = progress.tracked_from is None and not progress.gaps
        return (
            progress if is_clear else replace(progress, gaps=(), tracked_from=None, backfilled=())
        ), starter
    if progress.tracked_from is None:
        running = [x.starter.since for x in state.runs_of(NAME, *key) if x.starter and not x.starter.by]
        progress = replace(progress, tracked_from=min([open_periods(before)[0][0], *running]))
    if not _has_times(state, key):
        return progress, starter
    period = starter.since, starter.time
    if starter.by or starter.batch:
        available = _available(replace(progress, since=before.since))
        starter = replace(starter, taken=tuple(_within(available, period)))
    last = max(before.since, starter.time)
    progress = replace(progress, since=last, gaps=(*before.gaps, (before.since, last)))
    return _covered(state, progress, period), starter


def end_period(
    state: State, key: Key, progress: ScheduleProgress, starter: TriggerOrigin, *, is_completed: bool
) -> ScheduleProgress:
    """Return the period of a run that has ended to its schedule, unless the run has completed."""
    if state.level < LEVEL_0_24:
        return progress
    if is_completed:
        return _covered(state, progress, (starter.since, starter.time))
    if _has_times(state, key):
        returned = list(_periods_of(progress, starter))
        if (tracked_from := progress.tracked_from) is not None:
            for period in returned:
                progress = replace(progress, backfilled=_without(progress.backfilled, period))
            returned = _within(returned, (tracked_from, inf))
        return _with_gaps(state, progress, [*progress.gaps, *returned])
    if progress.tracked_from is None:
        return progress
    return replace(progress, since=min(progress.since, starter.since))


def retake_period(state: State, progress: ScheduleProgress, starter: TriggerOrigin) -> ScheduleProgress:
    """Give a retried run its period again."""
    for period in _periods_of(progress, starter):
        progress = _covered(state, progress, period)
    return progress


def why_covered(state: State, key: Key, progress: ScheduleProgress, starter: TriggerOrigin) -> str:
    """Return why a retry of an ended run would cover a period twice, or "" if it would not."""
    if progress.tracked_from is None or not _has_times(state, key):
        return ""
    if all(_is_open(progress, period) for period in _periods_of(progress, starter)):
        return ""
    return (
        f"another run of schedule {key[1]!r} has taken over its period, which starts at {time_text(starter.since)}. "
        f"See `thaiyyal-node schedules log {key[1]}`. To process the period twice, use `schedules run --time`"
    )


def _has_times(state: State, key: Key) -> bool:
    schedule = schedules_of(state)[key]
    return not (schedule.hook or schedule.event or key in TRIGGERS.of(state))


def _periods_of(progress: ScheduleProgress, starter: TriggerOrigin) -> Iterable[Period]:
    """Return the periods that belong to a run. A requested run has only those that no other run had."""
    if starter.by or starter.batch:
        return starter.taken
    is_tracked = progress.tracked_from is None or progress.tracked_from < starter.time
    return [(starter.since, starter.time)] if is_tracked else []


def _is_open(progress: ScheduleProgress, period: Period) -> bool:
    first, last = period
    return first >= last or any(since <= first and last <= until for since, until in _available(progress))


def _available(progress: ScheduleProgress) -> tuple[Period, ...]:
    """Return the open periods, and those before the schedule's first run that no requested run has taken."""
    if progress.tracked_from is None:
        return open_periods(progress)
    edges = [-inf, *chain.from_iterable(progress.backfilled), progress.tracked_from]
    return _merged([*zip(edges[::2], edges[1::2], strict=True), *open_periods(progress)])


def _covered(state: State, progress: ScheduleProgress, period: Period) -> ScheduleProgress:
    """Record that a period belongs to a run. Above the limit, the oldest backfilled periods are forgotten."""
    if progress.tracked_from is not None and period[0] < progress.tracked_from:
        backfilled = _merged([*progress.backfilled, *_within([period], (-inf, progress.tracked_from))])
        progress = replace(progress, backfilled=backfilled[-max(state.limits.schedules.unsettled_max, 1) :])
    return _with_gaps(state, progress, _without(progress.gaps, period)) if progress.gaps else progress


def _with_gaps(state: State, progress: ScheduleProgress, periods: Iterable[Period]) -> ScheduleProgress:
    """Store the gaps. Above the limit, the oldest are joined, because covering a period twice loses nothing."""
    gaps = _merged(periods)
    if (excess := len(gaps) - max(state.limits.schedules.unsettled_max, 1)) > 0:
        gaps = ((gaps[0][0], gaps[excess][1]), *gaps[excess + 1 :])
    return replace(progress, gaps=gaps)


def _merged(periods: Iterable[Period]) -> tuple[Period, ...]:
    merged: list[Period] = []
    for since, until in sorted(periods):
        if merged and since <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(until, merged[-1][1])
        elif since < until:
            merged.append((since, until))
    return tuple(merged)


def _within(periods: Iterable[Period], bounds: Period) -> list[Period]:
    parts = ((max(since, bounds[0]), min(until, bounds[1])) for since, until in periods)
    return [part for part in parts if part[0] < part[1]]


def _without(periods: Iterable[Period], removed: Period) -> tuple[Period, ...]:
    return _merged(
        part
        for since, until in periods
        for part in ((since, min(until, removed[0])), (max(since, removed[1]), until))
        if part[0] < part[1]
    )
