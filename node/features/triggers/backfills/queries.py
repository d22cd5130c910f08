"""The leader queries and mutations for backfills."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import resolve_actor
from node.authorization.permissions import Permission
from node.cluster.rpc.queries import Mutation, Query
from node.features.triggers import state as commands
from node.features.triggers.definition import definition_of
from node.features.triggers.field_errors import invalid_field
from node.features.triggers.lookups import completed_times, load_timetable, previous_scheduled_time
from node.features.triggers.recurrence.watermarks import watermark_at
from node.features.triggers.rows import BACKFILLS, SCHEDULE_PROGRESS, Backfill
from node.features.triggers.runs.periods import backfill_periods
from node.features.triggers.views import get_authorized_schedule

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_SHOWN_MAX: Final = 1000
_BACKFILL_MAX: Final = 100_000
"""The most scheduled times in one backfill: about a year of runs every five minutes."""


class BackfillView(Struct, frozen=True, array_like=True):
    """A backfill, or the plan for one. A plan has an empty `id`."""

    id: str
    backfill: Backfill
    times: list[float] = []  # The first times that a planned backfill would run.
    zone: str = "UTC"


class PlanBackfill(Query[BackfillView], frozen=True, tag=7):
    """Computes the runs that a backfill of a time range would start. Raises `NotFound` or `RequestInvalid`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str
    first: float
    last: float
    most: int
    again: bool

    async def execute(self, leader: Coordinator) -> BackfillView:
        key = self.tenant, self.name
        schedule = get_authorized_schedule(leader, key)
        timetable = load_timetable(leader.state, key, schedule)
        definition = timetable.definition
        if definition.rule is None:
            raise invalid_field(
                "from",
                f"{self.name!r} has no scheduled times: it is started by events, a webhook or messages",
            )
        last = min(self.last, leader.consensus_wall_time())
        completed = frozenset() if self.again else await completed_times(leader, key, self.first, last)
        progress = SCHEDULE_PROGRESS.of(leader.state)[key]
        watermark = first_watermark = watermark_at(self.first - 60.0, definition.zone)
        times: list[float] = []
        skipped = 0
        scanned = 0
        since = first_since = None
        while (due := timetable.after(watermark)) is not None and due.time <= last:
            watermark = due.mark
            if due.time < self.first:
                first_watermark = watermark
            elif due.closed:
                skipped += 1
            else:
                if since is None:
                    since = first_since = previous_scheduled_time(definition, due.time)
                periods = (
                    [(since, due.time)]
                    if self.again
                    else backfill_periods(progress, since, due.time, is_completed=due.time in completed)
                )
                times += [until for _, until in periods]
                skipped += not periods
                since = due.time
            if len(times) + skipped > _BACKFILL_MAX:
                raise invalid_field(
                    "to", f"the range has more than {_BACKFILL_MAX} scheduled times; choose a shorter range"
                )
            scanned += 1
            if scanned % 200 == 0:
                await asyncio.sleep(0)
        by = resolve_actor("")[0]
        backfill = Backfill(
            self.first,
            last,
            first_watermark,
            self.most,
            self.again,
            by,
            0.0,
            planned=len(times),
            left_out=skipped,
            since=self.first if first_since is None else first_since,
        )
        return BackfillView("", backfill, times[:_SHOWN_MAX], definition.zone)


class ListBackfills(Query[list[BackfillView]], frozen=True, tag=8):
    """Lists the backfills of a schedule, newest first. Raises `NotFound`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> list[BackfillView]:
        key, rows = (self.tenant, self.name), BACKFILLS.of(leader.state)
        zone = definition_of(get_authorized_schedule(leader, key).definition).zone
        ids = sorted(rows.keys_for(key), key=lambda id: -rows[(*key, id)].created_at)
        return [BackfillView(id, rows[(*key, id)], zone=zone) for id in ids]


class PutBackfill(Mutation[BackfillView], frozen=True, tag=126):
    """Starts a planned backfill. Raises `NotFound` or `Overloaded`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    id: str
    backfill: Backfill

    async def execute(self, leader: Coordinator, in_doubt: bool) -> BackfillView:
        schedule = get_authorized_schedule(leader, (self.tenant, self.name))
        leader.authorizer.check_workflow(schedule.workflow, also=Permission.START)
        backfill = replace(self.backfill, left_out=0)
        row = await leader.commands.propose(
            commands.PutBackfillCommand(self.tenant, self.name, self.id, backfill)
        )
        return BackfillView(self.id, row)


class ChangeBackfill(Mutation[BackfillView], frozen=True, tag=127):
    """Pauses, resumes or cancels a backfill. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    id: str
    status: Literal["running", "paused", "cancelled"]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> BackfillView:
        get_authorized_schedule(leader, (self.tenant, self.name))
        command = commands.ChangeBackfillCommand(self.tenant, self.name, self.id, self.status)
        return BackfillView(self.id, await leader.commands.propose(command))
