"""The views of schedules and calendars that the leader builds for the API."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from statistics import median
from typing import TYPE_CHECKING, Annotated, Any, Final

from msgspec import Struct
from msgspec import json as msgspec_json

from node.authorization.permissions import Permission
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.executions.execution import Execution, Gate
from node.errors import NotFound
from node.features.triggers.backlog import backlog_of
from node.features.triggers.lookups import load_timetable
from node.features.triggers.message_triggers.rows import paused_of
from node.features.triggers.message_triggers.views import TriggerView, trigger_view
from node.features.triggers.planner import Timetable
from node.features.triggers.recurrence.watermarks import Watermark
from node.features.triggers.rows import (
    NAME,
    SCHEDULE_PROGRESS,
    CalendarRow,
    Key,
    Schedule,
    ScheduleLogEntry,
    ScheduleProgress,
)
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.time_format import time_text
from node.schema.json_fields import Convert, Doc, Ref, Schema, Timestamp, schema_name
from node.values.fields import Plain, Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_RUNS_CHECKED_MAX: Final = 200
"""The oldest runs of a schedule whose deadlines its view checks."""
_ETA_RUNS_MAX: Final = 3  # An ETA is computed only for this many of a schedule's oldest runs.


class ScheduledTimeView(Struct, frozen=True, array_like=True):
    """An upcoming scheduled time."""

    time: float
    start: float
    closed: str = ""
    moved: str = ""
    note: str = ""


class ScheduleView(Struct, frozen=True, array_like=True):
    """A schedule with its current status."""

    name: str
    definition: Plain
    inputs: Value | None
    revision: int
    changed_at: float
    changed_by: str
    next: list[ScheduledTimeView]
    paused: PauseInfo | None
    last: ScheduleLogEntry | None
    skipped: ScheduleLogEntry | None  # the last decision, if it was not a start
    failures: int
    running: list[str]  # The IDs of started runs, oldest first.
    waiting: int  # The number of runs that have not started.
    at_risk: str  # The reason why a run may end too late, or "".
    hook: Value | None = None  # The URL token. It is enough to start a run, so only editors get it.
    trigger: TriggerView | None = None
    backlog: int = 0  # The number of waiting runs that a pause has delayed.
    running_total: int = 0  # The number of started runs. `running` has only the first ten.


def _decode_definition(text: bytes) -> Any:
    return msgspec_json.decode(text)


@schema_name("Calendar")
class CalendarView(Struct, frozen=True, array_like=True):
    """A calendar with the schedules that use it."""

    name: str
    definition: Annotated[Plain, Convert(_decode_definition), Ref("CalendarBody")]
    revision: Annotated[int, Schema(minimum=1)]
    changed_at: Timestamp
    changed_by: str
    schedules: Annotated[list[str], Doc("The schedules that use this calendar.")]


def get_authorized_schedule(leader: Coordinator, key: Key) -> Schedule:
    """Return a schedule after checking the caller's access to its workflow. Raises `NotFound` or `Forbidden`."""
    schedule = SCHEDULES.of(leader.state).get(key)
    if schedule is None:
        raise NotFound(f"there is no trigger {key[1]!r}")
    try:
        leader.authorizer.check_workflow(schedule.workflow)
    except NotFound:
        raise NotFound(f"there is no trigger {key[1]!r}") from None
    return schedule


def scheduled_time_views(
    timetable: Timetable, watermark: Watermark, until: float | None = None
) -> Iterator[ScheduledTimeView]:
    """Yield the scheduled times after the watermark, up to `until`."""
    due = timetable.after(watermark)
    while due is not None and (until is None or due.time <= until):
        yield ScheduledTimeView(due.time, due.start, due.closed, due.moved, due.note)
        due = timetable.after(due.mark)


def schedule_view(leader: Coordinator, key: Key, count: int, *, is_detailed: bool = True) -> ScheduleView:
    """Return the view of a schedule with `count` upcoming times. Raises `NotFound`."""
    schedule, progress = get_authorized_schedule(leader, key), SCHEDULE_PROGRESS.of(leader.state)[key]
    try:
        timetable = load_timetable(leader.state, key, schedule)
        upcoming = list(islice(scheduled_time_views(timetable, progress.mark), count))
    except ValueError:  # The definition needs a newer release or newer time zone data.
        upcoming = []
    runs = list(islice(leader.state.runs_of(NAME, *key), _RUNS_CHECKED_MAX))
    waiting = len(leader.state.waiting_runs_of(NAME, *key))
    return ScheduleView(
        key[1],
        schedule.definition,
        schedule.inputs or None,
        schedule.revision,
        schedule.changed_at,
        schedule.changed_by,
        upcoming,
        paused_of(leader.state, key),
        progress.last,
        progress.open,
        progress.failures,
        [x.id for x in runs if x.gate == Gate.OPEN][:10],
        waiting,
        _deadline_warning(progress, runs, leader.consensus_wall_time())
        or _eta_warning(leader, runs, upcoming),
        (schedule.hook or None)
        if leader.authorizer.may(Permission.WRITE, workflow_of(schedule.workflow))
        and leader.authorizer.may_start(schedule.workflow)
        else None,
        trigger_view(leader, key, is_detailed=is_detailed),
        sum(x.gate != Gate.OPEN for x in backlog_of(leader.state, key)),
        leader.state.count_runs(NAME, *key) - waiting,
    )


def _deadline_warning(progress: ScheduleProgress, runs: list[Execution], now: float) -> str:
    """Return a warning if a run is past its deadline or would miss it with the median duration, or else ""."""
    usual_s = median(progress.took_s) if progress.took_s else 0.0
    for x in runs:
        deadline = x.starter.late if x.starter is not None else 0.0
        if deadline and now > deadline:
            return f"execution {x.id} should have ended by {time_text(deadline)}"
        if deadline and (x.started_at or now) + usual_s > deadline:
            usual = f"runs usually take {usual_s:.0f} s from their first step"
            return f"execution {x.id} should end by {time_text(deadline)}, but {usual}"
    return ""


def _eta_warning(leader: Coordinator, runs: list[Execution], upcoming: list[ScheduledTimeView]) -> str:
    """Return a warning if a run's ETA may miss its deadline or would block the next run, or else ""."""
    clock_offset_s = leader.consensus_wall_time() - leader.cluster_clock.now()
    running = [x for x in runs if x.gate == Gate.OPEN]
    due = next((each for each in upcoming if not each.closed), None)
    for x in running[:_ETA_RUNS_MAX]:
        starter = x.starter
        if starter is None or not leader.authorizer.may(Permission.READ, workflow_of(x.workflow_id)):
            continue
        blocks_next = starter.on_full == "reject" and starter.most == 1 and not starter.batch
        end = leader.expected_end(x) if starter.late or (blocks_next and due) else None
        if end is None:
            continue
        earliest, latest = end[0] + clock_offset_s, end[1] + clock_offset_s
        text = f"execution {x.id} is expected to end between {time_text(earliest)} and {time_text(latest)}"
        if starter.late and latest > starter.late:
            return f"{text}, but should end by {time_text(starter.late)}"
        if blocks_next and due is not None and earliest > due.start:
            return f"{text}: the run at {time_text(due.time)} would be skipped"
    return ""


def schedules_by_calendar(leader: Coordinator, tenant: str) -> dict[str, list[str]]:
    """Return the names of the schedules that use each calendar."""
    schedules = SCHEDULES.of(leader.state)
    found: dict[str, list[str]] = {}
    for name in sorted(schedules.names(tenant)):
        if calendar := schedules[tenant, name].calendar:
            found.setdefault(calendar, []).append(name)
    return found


def visible_schedules(leader: Coordinator, tenant: str, names: list[str]) -> list[str]:
    """Return the schedules among `names` that the caller may see."""
    schedules, sees = SCHEDULES.of(leader.state), leader.authorizer.visibility_filter()
    return [name for name in names if sees is None or sees(schedules[tenant, name].workflow)]


def calendar_view(name: str, row: CalendarRow, users: list[str]) -> CalendarView:
    """Return the view of a calendar, with the schedules that use it."""
    return CalendarView(name, row.definition, row.revision, row.changed_at, row.changed_by, users)
