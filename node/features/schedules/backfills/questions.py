"""What any node may ask the leader about backfills."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.questions import Change, Question
from node.features.schedules import state as commands
from node.features.schedules.definition import (
    definition_of,
)
from node.features.schedules.looking import completed_times, due_before, outlook_of
from node.features.schedules.refusals import invalid_at
from node.features.schedules.rows import (
    BACKFILLS,
    Backfill,
)
from node.features.schedules.views import (
    schedule_of,
)
from node.features.schedules.when.marks import mark_at
from node.rights.permissions import Permission

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_SHOWN_MAX: Final = 1000
_BACKFILL_MAX: Final = 100_000
"""Due times of one backfill: a year of every five minutes."""


class BackfillView(Struct, frozen=True, array_like=True):
    """A backfill, or what one would do: then it has no id."""

    id: str
    backfill: Backfill
    times: list[float] = []  # the first due times that it starts
    zone: str = "UTC"


class PlanBackfill(Question[BackfillView], frozen=True, tag=7):
    """What a backfill from one time to another would start. Raises NotFound, RequestInvalid."""

    method = "engine.schedules"
    asked_by = "any node"
    tenant: str
    name: str
    first: float
    last: float
    most: int
    again: bool

    async def answer(self, leader: Coordinator) -> BackfillView:
        key = self.tenant, self.name
        schedule = schedule_of(leader, key)
        outlook = outlook_of(leader.state, key, schedule)
        definition = outlook.definition
        if definition.rule is None:
            raise invalid_at("from", f"{self.name!r} has no due times: events, a hook or messages start it")
        last = min(self.last, leader.judged_wall())
        completed = frozenset() if self.again else await completed_times(leader, key, self.first, last)
        mark = first_mark = mark_at(self.first - 60.0, definition.zone)
        times: list[float] = []
        left_out = 0
        looked_at = 0
        while (due := outlook.after(mark)) is not None and due.time <= last:
            mark = due.mark
            if due.time < self.first:
                first_mark = mark
            elif due.closed or due.time in completed:
                left_out += 1
            else:
                times.append(due.time)
            if len(times) + left_out > _BACKFILL_MAX:
                raise invalid_at("to", f"more than {_BACKFILL_MAX} due times; take a shorter part")
            looked_at += 1
            if looked_at % 200 == 0:
                await asyncio.sleep(0)
        since = due_before(definition, times[0]) if times else self.first
        by = leader.asker("")[0]
        backfill = Backfill(
            self.first,
            last,
            first_mark,
            self.most,
            self.again,
            by,
            0.0,
            planned=len(times),
            left_out=left_out,
            since=since,
        )
        return BackfillView("", backfill, times[:_SHOWN_MAX], definition.zone)


class ListBackfills(Question[list[BackfillView]], frozen=True, tag=8):
    """Of a schedule, newest first. Raises NotFound."""

    method = "engine.schedules"
    asked_by = "any node"
    tenant: str
    name: str

    async def answer(self, leader: Coordinator) -> list[BackfillView]:
        key, rows = (self.tenant, self.name), BACKFILLS.of(leader.state)
        zone = definition_of(schedule_of(leader, key).definition).zone
        ids = sorted(rows.of_schedule(key), key=lambda id: -rows[(*key, id)].created_at)
        return [BackfillView(id, rows[(*key, id)], zone=zone) for id in ids]


class PutBackfill(Change[BackfillView], frozen=True, tag=126):
    """Begin one that was planned. Raises NotFound, Overloaded."""

    asked_by = "any node"
    tenant: str
    name: str
    id: str
    backfill: Backfill

    async def answer(self, leader: Coordinator, in_doubt: bool) -> BackfillView:
        schedule = schedule_of(leader, (self.tenant, self.name))
        leader.rights.check_workflow(schedule.workflow, also=Permission.START)
        backfill = replace(self.backfill, left_out=0)
        row = await leader.propose(commands.PutBackfill(self.tenant, self.name, self.id, backfill))
        return BackfillView(self.id, row)


class ChangeBackfill(Change[BackfillView], frozen=True, tag=127):
    """Pause it, let it go on, or cancel it. Raises NotFound, Conflict."""

    asked_by = "any node"
    tenant: str
    name: str
    id: str
    status: Literal["running", "paused", "cancelled"]

    async def answer(self, leader: Coordinator, in_doubt: bool) -> BackfillView:
        schedule_of(leader, (self.tenant, self.name))
        command = commands.ChangeBackfill(self.tenant, self.name, self.id, self.status)
        return BackfillView(self.id, await leader.propose(command))
