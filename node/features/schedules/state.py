"""Schedules in the replicated state: the commands that change them. rows.py has their tables, deciding.py what becomes
of due times.

What needs a calendar or a time zone is computed by the leader and comes with the command: other replicas may know
other rules.
"""

from __future__ import annotations

from typing import ClassVar, Literal

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.members import Paused
from node.coordinator.state.refusal import Refusal
from node.features.schedules.backlog import release_backlog
from node.features.schedules.deciding import (
    SCHEDULES,
    add_line,
    cancel_waiting,
    close_log,
    keep_delivery,
    let_followers_go_on,
    let_go_on,
    moved_on,
    put_place,
    tell,
    unsettle,
)
from node.features.schedules.rows import (
    BACKFILLS,
    CALENDARS,
    DELIVERIES,
    PLACES,
    UNSETTLED,
    Backfill,
    Calendar,
    Delivery,
    Line,
    Moved,
    Place,
    Schedule,
    Unsettled,
    line_at,
)
from node.features.schedules.triggers.rows import PARTITIONS, TRIGGERS, Trigger
from node.features.schedules.triggers.state import (
    BeginElsewhere,
    ListPartitions,
    OpenReading,
    ReleaseMessages,
    TakeStep,
    check_trigger,
    end_doubt,
    put_trigger,
)
from node.features.schedules.when.marks import Mark
from node.tenants import key_of
from thaiyyal.names import split_name

_LEVEL = 4
_TABLES = (SCHEDULES, PLACES, UNSETTLED, BACKFILLS, DELIVERIES, CALENDARS, TRIGGERS, PARTITIONS)
_OF_TRIGGERS = (BeginElsewhere, ListPartitions, OpenReading, ReleaseMessages, TakeStep)


class PutSchedule(Command, frozen=True, tag=121):
    """Make a schedule, or another one of it. `before`: the mark that the leader has seen; None: there was none."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    schedule: Schedule
    before: Mark | None
    moved: Moved
    since: float
    passed: list[Line]
    """Due times that were to start later, and do not: the schedule goes on behind them."""
    if_revision: int | None = None
    trigger: Trigger | None = None  # from feature level 11 on
    forgets: bool = False  # its positions

    def apply(self, t: Transition) -> Schedule:
        schedules, places, key = SCHEDULES.of(t.state), PLACES.of(t.state), (self.tenant, self.name)
        known, place, limits = schedules.get(key), places.get(key), t.state.limits.schedules
        revision = known.revision if known is not None else 0
        if self.if_revision is not None and self.if_revision != revision:
            raise Refusal("conflict", f"{self.name!r} has revision {revision}: read it, and decide again")
        if self.before != (place.mark if place is not None else None):
            raise Refusal("conflict", "it has changed meanwhile; try again")
        if known is None and len(schedules) >= limits.schedules_max:
            text = f"the cluster has {len(schedules)} schedules"
            raise Refusal("overloaded", text, limit="schedules.schedules_max")
        if known is None and len(schedules.names(self.tenant)) >= limits.per_tenant_max:
            text = f"there are {len(schedules.names(self.tenant))} schedules; delete some"
            raise Refusal("overloaded", text, limit="schedules.per_tenant_max")
        self._check_others(t)
        if self.trigger is not None:
            check_trigger(t.state, key, self.trigger)
        put_trigger(t, key, self.trigger, forgets=self.forgets)
        hook = known.hook if known is not None and known.hook and self.schedule.hook else self.schedule.hook
        schedule = replace(self.schedule, revision=revision + 1, changed_at=t.now, hook=hook)
        schedules[key] = schedule
        moved = self.moved
        if place is None:
            place = Place(moved.mark, 0.0, 0.0, "", self.since, line_at(t.now))
        for line in self.passed:
            place = add_line(t, key, place, line)
        put_place(t, key, moved_on(place, moved))
        let_go_on(t, key)  # it may come after fewer others
        let_followers_go_on(t, key)
        return schedule

    def _check_others(self, t: Transition) -> None:
        schedules, given = SCHEDULES.of(t.state), self.schedule
        for field, workflow in (("workflow", given.workflow), ("tell", split_name(given.tell)[0])):
            if workflow and key_of(self.tenant, workflow) not in t.state.workflows:
                raise Refusal("not_found", f"{field}: no workflow {workflow!r} is registered")
        for other in given.after:
            if (self.tenant, other) not in schedules and other != self.name:
                raise Refusal("not_found", f"after: there is no schedule {other!r}")
        circle = schedules.circle((self.tenant, self.name), given.after)
        if circle:
            raise Refusal("conflict", f"after: they would wait for each other: {' after '.join(circle)}")
        if given.calendar and (self.tenant, given.calendar) not in CALENDARS.of(t.state):
            raise Refusal("not_found", f"calendar: there is no calendar {given.calendar!r}")

    def told(self) -> Told:
        return Told("putSchedule", self.name, self.schedule.workflow)


class NewAddress(Command, frozen=True, tag=133):
    """Another address for a hook: the one before leads nowhere."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    hook: bytes

    def apply(self, t: Transition) -> None:
        schedules, key = SCHEDULES.of(t.state), (self.tenant, self.name)
        known = schedules.get(key)
        if known is None or not known.hook:
            raise Refusal("not_found", f"there is no schedule {self.name!r} with a hook")
        schedules[key] = replace(known, hook=self.hook)

    def told(self) -> Told:
        return Told("replaceHookAddress", self.name)


class DeleteSchedule(Command, frozen=True, tag=122):
    """Forget a schedule. Its runs under way go on, but for those that have not begun and are of no trigger."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str

    def apply(self, t: Transition) -> None:
        schedules, key = SCHEDULES.of(t.state), (self.tenant, self.name)
        if key not in schedules:
            raise Refusal("not_found", f"there is no schedule {self.name!r}")
        followers = schedules.followers(key)
        if followers:
            names = ", ".join(followers[:5])
            raise Refusal(
                "conflict", f"its runs are waited for by {names}: take it out of `after` there first"
            )
        has_messages = key in TRIGGERS.of(t.state)  # acknowledged ones, which only their runs still have
        if not has_messages:
            cancel_waiting(t, key, f"its schedule {self.name!r} was deleted before it began")
        place = PLACES.of(t.state)[key]
        close_log(t, key, place)
        put_place(t, key, replace(place, start=0.0))  # no alarm rings
        del PLACES.of(t.state)[key]
        for time in UNSETTLED.of(t.state).of_schedule(key):
            del UNSETTLED.of(t.state)[(*key, time)]
        for id in BACKFILLS.of(t.state).of_schedule(key):
            del BACKFILLS.of(t.state)[(*key, id)]
        for id in DELIVERIES.of(t.state).of_schedule(key):
            del DELIVERIES.of(t.state)[(*key, id)]
        put_trigger(t, key, None)
        del schedules[key]
        if has_messages:
            release_backlog(t, key)  # The schedule may have been a webhook before it became a trigger.
            let_go_on(t, key)

    def told(self) -> Told:
        return Told("deleteSchedule", self.name)


class PauseSchedule(Command, frozen=True, tag=123):
    """Let no due time start, or let them start again. `before`: the mark up to which the leader has decided."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    before: Mark
    paused: Paused | None  # the moment is that of the entry

    def apply(self, t: Transition) -> Place:
        key = self.tenant, self.name
        place = PLACES.of(t.state).get(key)
        if place is None:
            raise Refusal("not_found", f"there is no schedule {self.name!r}")
        if self.before != place.mark:
            raise Refusal("conflict", "it has changed meanwhile; try again")
        if self.paused is None:
            end_doubt(t.state, key)
        if (self.paused is None) == (place.paused is None):
            return place
        paused = replace(self.paused, since=t.now) if self.paused is not None else None
        place = replace(place, paused=paused, failures=0)
        put_place(t, key, place)
        return place

    def told(self) -> Told:
        return Told("resumeSchedule" if self.paused is None else "pauseSchedule", self.name)


class Decide(Own, frozen=True, tag=124):
    """Due times that do not start, or another next one: what a start says of itself is in `commands.Start`."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    before: Mark
    lines: list[Line]
    moved: Moved

    def apply(self, t: Transition) -> None:
        key = self.tenant, self.name
        place = PLACES.of(t.state).get(key)
        if place is None or place.mark != self.before:
            return
        missed = None
        for line in self.lines:
            place = add_line(t, key, place, line)
            if line.what == "missed":
                missed = line
                if line.until > place.since:  # else a run that somebody has asked for has covered it
                    first = max(line.time, place.since + 1.0)
                    unsettle(t, key, line.until, Unsettled("missed", place.since, "", first))
        put_place(t, key, moved_on(place, self.moved))
        if missed is not None:
            reason = missed.reason if missed.count == 1 else f"{missed.count} due times: {missed.reason}"
            tell(t, key, missed.until, "missed", reason, "")
        let_followers_go_on(t, key)


class TellLate(Own, frozen=True, tag=125):
    """A due time has not started, and should have ended by now."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    time: float
    reason: str

    def apply(self, t: Transition) -> None:
        key = self.tenant, self.name
        place = PLACES.of(t.state).get(key)
        if place is None or place.told_late >= self.time or place.time != self.time:
            return
        put_place(t, key, replace(place, told_late=self.time))
        tell(t, key, self.time, "late", self.reason, "")


class PutBackfill(Command, frozen=True, tag=126):
    """Go through due times of the past."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    id: str
    backfill: Backfill

    def apply(self, t: Transition) -> Backfill:
        key, rows = (self.tenant, self.name), BACKFILLS.of(t.state)
        if key not in SCHEDULES.of(t.state):
            raise Refusal("not_found", f"there is no schedule {self.name!r}")
        known = rows.get((*key, self.id))
        if known is not None:
            return known
        ids = rows.of_schedule(key)
        if len(ids) >= t.state.limits.schedules.backfills_max:
            ids.sort(key=lambda id: rows[(*key, id)].created_at)
            ended = [id for id in ids if rows[(*key, id)].status in ("done", "cancelled")]
            if not ended:
                text = f"{len(ids)} backfills of {self.name!r} are under way"
                raise Refusal("overloaded", text, limit="schedules.backfills_max")
            del rows[(*key, ended[0])]
        backfill = rows[(*key, self.id)] = replace(self.backfill, created_at=t.now)
        return backfill

    def told(self) -> Told:
        return Told("startBackfill", self.name, self.id)


class ChangeBackfill(Command, frozen=True, tag=127):
    """Pause it, let it go on, or end it. What runs of it goes on; what waits for its turn is cancelled with it."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    id: str
    status: Literal["running", "paused", "cancelled"]

    def apply(self, t: Transition) -> Backfill:
        rows, key = BACKFILLS.of(t.state), (self.tenant, self.name, self.id)
        known = rows.get(key)
        if known is None:
            raise Refusal("not_found", f"{self.name!r} has no backfill {self.id!r}")
        if known.status in ("done", "cancelled"):
            if known.status == self.status:
                return known
            raise Refusal("conflict", f"the backfill {self.id} is {known.status} already")
        backfill = rows[key] = replace(known, status=self.status)
        if self.status == "running":
            let_go_on(t, key[:2])
        elif self.status == "cancelled":
            cancel_waiting(t, key[:2], f"its backfill {self.id} was cancelled", self.id)
        return backfill

    def told(self) -> Told:
        action = {"running": "resumeBackfill", "paused": "pauseBackfill", "cancelled": "cancelBackfill"}
        return Told(action[self.status], self.name, self.id)


class StepBackfill(Own, frozen=True, tag=128):
    """Due times of it that are left out, or its end."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    id: str
    before: Mark
    mark: Mark
    since: float
    left_out: int
    is_done: bool

    def apply(self, t: Transition) -> None:
        rows, key = BACKFILLS.of(t.state), (self.tenant, self.name, self.id)
        known = rows.get(key)
        if known is None or known.status != "running" or known.mark != self.before:
            return
        rows[key] = replace(
            known,
            mark=self.mark,
            since=self.since,
            left_out=known.left_out + self.left_out,
            status="done" if self.is_done else known.status,
        )


class KeepDelivery(Own, frozen=True, tag=131):
    """What was sent and refused: into the log, and kept. What has started something comes with its start."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    id: str
    delivery: Delivery

    def apply(self, t: Transition) -> None:
        key, given = (self.tenant, self.name), self.delivery
        place = PLACES.of(t.state).get(key)
        if place is None or (*key, self.id) in DELIVERIES.of(t.state):
            return
        keep_delivery(t, key, self.id, given)
        line = Line("refused", given.at, given.at, reason=given.reason, delivery=self.id)
        put_place(t, key, add_line(t, key, place, line))


class PutCalendar(Command, frozen=True, tag=129):
    """Say which days are closed."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str
    definition: bytes
    by: str
    if_revision: int | None = None

    def apply(self, t: Transition) -> Calendar:
        rows, key = CALENDARS.of(t.state), (self.tenant, self.name)
        known = rows.get(key)
        revision = known.revision if known is not None else 0
        if known is not None and known.definition == self.definition:
            return known
        if self.if_revision is not None and self.if_revision != revision:
            raise Refusal("conflict", f"{self.name!r} has revision {revision}: read it, and decide again")
        if known is None:
            count = sum(tenant == self.tenant for tenant, _ in rows)
            if count >= t.state.limits.schedules.calendars_max:
                text = f"there are {count} calendars; delete some"
                raise Refusal("overloaded", text, limit="schedules.calendars_max")
        calendar = rows[key] = Calendar(self.definition, revision + 1, t.now, self.by)
        return calendar

    def told(self) -> Told:
        return Told("putCalendar", self.name)


class DeleteCalendar(Command, frozen=True, tag=130):
    """Forget it, unless a schedule needs it."""

    feature_level: ClassVar[int] = _LEVEL
    tenant: str
    name: str

    def apply(self, t: Transition) -> None:
        rows, key = CALENDARS.of(t.state), (self.tenant, self.name)
        if key not in rows:
            raise Refusal("not_found", f"there is no calendar {self.name!r}")
        schedules = SCHEDULES.of(t.state)
        users = [
            name
            for name in schedules.names(self.tenant)
            if schedules[self.tenant, name].calendar == self.name
        ]
        if users:
            raise Refusal("conflict", f"{', '.join(sorted(users)[:5])} go by it: change them first")
        del rows[key]

    def told(self) -> Told:
        return Told("deleteCalendar", self.name)
