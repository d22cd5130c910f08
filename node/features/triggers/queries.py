"""The leader queries and mutations for schedules and calendars."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.caller import resolve_actor
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.resources.workflows import resolve
from node.errors import AgreementNeeded, Conflict, NotFound, RequestInvalid
from node.features.triggers import state as commands
from node.features.triggers.backfills.queries import (
    BackfillView,
    ChangeBackfill,
    ListBackfills,
    PlanBackfill,
    PutBackfill,
)
from node.features.triggers.definition import (
    ScheduleDefinition,
    ScheduleInvalid,
    definition_of,
    with_interval_start,
)
from node.features.triggers.deliveries.queries import (
    AwaitDeliveryOutcome,
    EventMatch,
    FindSchedulesByEvent,
    GetDelivery,
    GetWebhook,
    RecordDeliveryResponse,
    RecordRejectedDelivery,
    RetryDelivery,
    WebhookView,
)
from node.features.triggers.failure_handlers.queries import GetFailureHandler as GetFailureHandler
from node.features.triggers.failure_handlers.queries import PutFailureHandler as PutFailureHandler
from node.features.triggers.field_errors import invalid_field
from node.features.triggers.input_mapping import DeclaredInputs, find_mapping_problems, inputs_error
from node.features.triggers.listeners.queries import CaptureTestCall, GetTestCall, OpenTestListener
from node.features.triggers.lookups import (
    declared_inputs,
    is_workflow_classified,
    load_timetable,
    possible_definitions,
    previous_scheduled_time,
)
from node.features.triggers.message_triggers.queries import (
    AdvanceLedger,
    ClearLoss,
    GetConsumerConfig,
    GetReadSessionProgress,
    GetRejectedMessage,
    OpenReadSession,
    PeekMessages,
    RecordLoss,
    ReleaseMessages,
    SeekTrigger,
    UpdatePartitions,
    ValidateTriggerInputs,
)
from node.features.triggers.message_triggers.rows import TRIGGERS
from node.features.triggers.message_triggers.validation import (
    PositionPolicy,
    build_trigger,
    should_reset_positions,
)
from node.features.triggers.planner import (
    AdvanceDecision,
    StartDecision,
    Timetable,
    next_step,
    skip_already_decided,
    skip_pending_times,
)
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.rules import RecurrenceRule, check_has_future_time
from node.features.triggers.recurrence.watermarks import Watermark, watermark_at, watermark_timestamp
from node.features.triggers.rows import (
    CALENDARS,
    INCOMPLETE_RUNS,
    NAME,
    SCHEDULE_PROGRESS,
    Key,
    Schedule,
    ScheduleLogEntry,
    ScheduleProgress,
    decode_log_entry,
    log_owner_of,
)
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.run_requests import format_local_time, render_inputs, schedule_variables
from node.features.triggers.runs.failure_handler import CLASSIFIED_HANDLER_ERROR
from node.features.triggers.runs.periods import next_since
from node.features.triggers.views import (
    CalendarView,
    ScheduledTimeView,
    ScheduleView,
    calendar_view,
    get_authorized_schedule,
    schedule_view,
    scheduled_time_views,
    schedules_by_calendar,
    visible_schedules,
)
from node.features.triggers.webhooks.queries import ListDeliveries
from node.language.inputs import declared_inputs_of
from node.schema.feature_levels import LEVEL_0_24
from node.schema.pages import Page
from node.values.encrypted_format import ENCRYPTED_MARKER
from node.values.fields import Plain, Value
from thaiyyal.api.workflows.names import VersionPin, split_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_DELIVERY_TYPES: Final = (
    WebhookView,
    GetWebhook,
    EventMatch,
    FindSchedulesByEvent,
    GetDelivery,
    RecordRejectedDelivery,
    AwaitDeliveryOutcome,
    RecordDeliveryResponse,
    RetryDelivery,
    ListDeliveries,
    OpenTestListener,
    CaptureTestCall,
    GetTestCall,
)
_BACKFILL_TYPES: Final = (BackfillView, PlanBackfill, ListBackfills, PutBackfill, ChangeBackfill)
_MESSAGE_TRIGGER_TYPES: Final = (
    SeekTrigger,
    UpdatePartitions,
    OpenReadSession,
    ReleaseMessages,
    AdvanceLedger,
    GetReadSessionProgress,
    GetRejectedMessage,
    GetConsumerConfig,
    ValidateTriggerInputs,
    PeekMessages,
    RecordLoss,
    ClearLoss,
)
_UPCOMING_COUNT: Final = 5
_UPCOMING_MAX: Final = 1000
_LIST_MAX: Final = 500
_LOG_MAX: Final = 500
_CALENDARS_BYTES_MAX: Final = 1024 * 1024
"""The size limit of a page of calendars. One calendar can list ten thousand days."""
_CHUNK_SIZE: Final = 50
"""The number of scheduled times that the leader computes before it yields to the event loop (about 2 ms)."""
_START_POLLS_MAX, _PAUSE_S = 20, 0.05
_TRIES: Final = 10
"""The most attempts at an update. An attempt fails if a concurrent decision has moved the watermark."""


class ScheduleLogPage(Struct, frozen=True, array_like=True):
    """A page of a schedule's log, newest first."""

    lines: list[ScheduleLogEntry]
    cursor: int | None


class GetSchedule(Query[ScheduleView], frozen=True, tag=1):
    """Returns one schedule. Raises `NotFound`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> ScheduleView:
        return schedule_view(leader, (self.tenant, self.name), _UPCOMING_COUNT)


class ListSchedules(Query[Page[ScheduleView]], frozen=True, tag=2):
    """Lists the schedules of a tenant that the caller may see."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    limit: int
    cursor: str | None
    workflow: str | None = None
    only_webhooks: bool = False

    def _matches(self, schedule: Schedule) -> bool:
        return self.workflow in (None, schedule.workflow) and (bool(schedule.hook) or not self.only_webhooks)

    async def execute(self, leader: Coordinator) -> Page[ScheduleView]:
        limit = min(self.limit, _LIST_MAX)
        after, is_filtered = self.cursor or "", self.workflow is not None or self.only_webhooks
        schedules, sees = SCHEDULES.of(leader.state), leader.authorizer.visibility_filter()
        names = sorted(
            name
            for name in schedules.names(self.tenant)
            if name > after
            and (not is_filtered or self._matches(schedules[self.tenant, name]))
            and (sees is None or sees(schedules[self.tenant, name].workflow))
        )
        page = names[:limit]
        views = []
        for number, name in enumerate(page, start=1):
            with suppress(NotFound):  # deleted meanwhile
                views.append(schedule_view(leader, (self.tenant, name), 1, is_detailed=False))
            if number % _CHUNK_SIZE == 0:
                await asyncio.sleep(0)
        return Page(views, page[-1] if len(names) > limit else None)


class ListScheduledTimes(Query[list[ScheduledTimeView]], frozen=True, tag=3):
    """Lists the upcoming times of a schedule up to `until`. If `definition` is set, previews that instead."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str
    until: float | None
    limit: int
    definition: Plain = b""
    since: float | None = None

    async def execute(self, leader: Coordinator) -> list[ScheduledTimeView]:
        key, limit = (self.tenant, self.name), min(self.limit, _UPCOMING_MAX)
        if self.definition:
            definition = read_definition(self.definition)
            schedule = Schedule(
                self.definition, b"", 0, 0.0, "", "", (), "", 0, definition.body.calendar or ""
            )
        else:
            schedule = get_authorized_schedule(leader, key)
        progress = SCHEDULE_PROGRESS.of(leader.state).get(key)
        timetable = load_timetable(leader.state, key, schedule)
        zone = timetable.definition.zone
        watermark = watermark_at(self.since if self.since is not None else leader.consensus_wall_time(), zone)
        if self.since is None and not self.definition and progress is not None:
            watermark = progress.mark
        found: list[ScheduledTimeView] = []
        for due in islice(scheduled_time_views(timetable, watermark, self.until), limit):
            found.append(due)
            if len(found) % _CHUNK_SIZE == 0:
                await asyncio.sleep(0)
        return found


def _check_version_exists(leader: Coordinator, tenant: str, workflow_id: str, pin: VersionPin) -> None:
    """Raise `NotFound` if the workflow lacks the label or version. The command reports an unregistered workflow."""
    workflow = leader.state.workflows.get(key_of(tenant, workflow_id))
    if workflow is not None and isinstance(why := resolve(workflow, workflow_id, pin, 0), str):
        raise NotFound(why)


class ManualRunPlan(Struct, frozen=True, array_like=True):
    """The definition, inputs and period of a manually requested run."""

    definition: Plain
    inputs: Value | None
    time: float
    since: float
    declared: DeclaredInputs | None = None


class PlanManualRun(Query[ManualRunPlan], frozen=True, tag=6):
    """Plans a manual run for a past scheduled time or, without `time`, for the period since the last run.

    Raises `NotFound`, or `RequestInvalid` if `time` was not a scheduled time.
    """

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str
    time: float | None

    async def execute(self, leader: Coordinator) -> ManualRunPlan:
        key, now = (self.tenant, self.name), leader.consensus_wall_time()
        schedule = get_authorized_schedule(leader, key)
        leader.authorizer.check_workflow(schedule.workflow, also=Permission.START)
        definition = definition_of(schedule.definition)
        inputs = schedule.inputs or None
        row = INCOMPLETE_RUNS.of(leader.state).get((*key, self.time)) if self.time is not None else None
        if self.time is not None and row is not None:  # It was scheduled, possibly by an earlier rule.
            return ManualRunPlan(schedule.definition, inputs, self.time, row.since)
        if self.time is None or definition.rule is None:
            since = next_since(SCHEDULE_PROGRESS.of(leader.state)[key])
            declared = declared_inputs(leader.state, self.tenant, schedule.definition)
            return ManualRunPlan(schedule.definition, inputs, now, since, declared)
        due = definition.rule.after(watermark_at(self.time - 60.0, definition.zone))
        while due is not None and due[1] < self.time:
            due = definition.rule.after(due[0])
        if self.time > now or due is None or due[1] != self.time:
            zone = definition.zone
            hint = f"; the next one was at {format_local_time(due[1], zone)}" if due and due[1] <= now else ""
            raise invalid_field(
                "time", f"{self.name!r} was not due at {format_local_time(self.time, zone)}{hint}"
            )
        since = previous_scheduled_time(definition, self.time)
        return ManualRunPlan(schedule.definition, inputs, self.time, since)


class GetScheduleLog(Query[ScheduleLogPage], frozen=True, tag=4):
    """Returns a page of a schedule's log. `below` is the cursor of the previous page."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str
    limit: int
    below: int | None

    async def execute(self, leader: Coordinator) -> ScheduleLogPage:
        key, limit = (self.tenant, self.name), min(self.limit, _LOG_MAX)
        get_authorized_schedule(leader, key)
        progress = SCHEDULE_PROGRESS.of(leader.state)[key]
        below = self.below if self.below is not None else 1 << 62
        found = await leader.stores.recorded(log_owner_of(key), below=below, limit=limit + 1)
        rows = {row.line: decode_log_entry(row.row) for row in found}
        if progress.open is not None and progress.number < below:
            rows.setdefault(progress.number, progress.open)  # It may have been flushed in the meantime.
        numbers = sorted(rows, reverse=True)[:limit]
        return ScheduleLogPage(
            [rows[number] for number in numbers], numbers[-1] if len(rows) > limit else None
        )


class CheckScheduleInputs(Query[None], frozen=True, tag=17):
    """Raises `RequestInvalid` if a trigger could never start its workflow. It needs feature level 21.

    `PutSchedule` cannot make this check, because it may get the inputs encrypted. They are not stored here.
    """

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    definition: Plain
    inputs: Plain

    async def execute(self, leader: Coordinator) -> None:
        definition = read_definition(with_interval_start(self.definition, leader.consensus_wall_time()))
        id, version = definition.body.workflow, definition.body.version
        workflow = leader.state.workflows.get(key_of(self.tenant, id))
        if (
            workflow is None
            or not workflow.versions_for(version)
            or not leader.authorizer.may_read(workflow_of(id))
        ):
            return  # `PutSchedule` reports it.
        for each in possible_definitions(leader.state, self.tenant, id, version):
            if problems := list(
                find_mapping_problems(definition, self.inputs, declared_inputs_of(each.payload))
            ):
                raise inputs_error(problems)


class PutSchedule(Mutation[ScheduleView], frozen=True, tag=121):
    """Creates or updates a schedule. Raises `RequestInvalid`, `NotFound`, `Conflict` or `Overloaded`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    definition: Plain
    inputs: Value | None
    if_revision: int | None = None
    hook: Value | None = None  # The token for the webhook URL, used only if there is none yet.
    positions: PositionPolicy = ""
    only_webhook: bool = False  # Do not replace a trigger of another kind.

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ScheduleView:
        key = self.tenant, self.name
        await _wait_for_cluster_time(leader)
        existing = SCHEDULES.of(leader.state).get(key)
        text = with_interval_start(
            self.definition,
            leader.consensus_wall_time(),
            existing.definition if existing is not None else None,
        )
        definition = read_definition(text)
        body, subscription = definition.body, definition.subscription
        # Require approval only after checking that the caller can see everything.
        with suppress(AgreementNeeded):
            leader.authorizer.check_workflow(body.workflow)
        if existing is not None:
            get_authorized_schedule(leader, key)
            if self.only_webhook and not existing.hook:
                raise Conflict(f"a trigger of another kind is named {self.name!r}; choose another name")
        handler, handler_pin = split_name(body.tell or "")
        for workflow in filter(None, (body.workflow, handler)):  # The schedule starts both.
            leader.authorizer.check_workflow(workflow)
            leader.authorizer.check_workflow(workflow, also=Permission.START)
        if body.operates:
            leader.authorizer.check_workflow(body.workflow, also=Permission.OPERATE)
        if body.on_conflict == "use_existing":  # A webhook can respond with that execution's result.
            leader.authorizer.check_workflow(body.workflow, also=Permission.READ)
        if body.signal is not None:
            version = leader.workflows.version_for_start(self.tenant, body.workflow, body.version)
            leader.signal_steps.readers([version.plan], body.signal.name, required=version.plan)
        if isinstance(body.version, str):
            _check_version_exists(leader, self.tenant, body.workflow, body.version)
        _check_version_exists(leader, self.tenant, handler, handler_pin)
        if handler and is_workflow_classified(leader, self.tenant, handler, handler_pin):
            raise RequestInvalid(f"tell: {CLASSIFIED_HANDLER_ERROR}")
        for other in body.after:
            first = SCHEDULES.of(leader.state).get((self.tenant, other))
            if first is not None and not leader.authorizer.may_read(workflow_of(first.workflow)):
                raise NotFound(f"after: there is no schedule {other!r}")
        schedule = Schedule(
            text,
            self.inputs or b"",
            0,
            0.0,
            resolve_actor("")[0],
            body.workflow,
            tuple(body.after),
            body.tell or "",
            body.pause_after,
            body.calendar or "",
            body.when.get("event", ""),
            (self.hook or b"") if "hook" in body.when else b"",
            subscription.connection if subscription else "",
            "hook" in body.when and (self.only_webhook or (existing is not None and existing.is_webhook)),
        )
        trigger, old_trigger = (
            build_trigger(leader, self.tenant, subscription) if subscription else None,
            TRIGGERS.of(leader.state).get(key),
        )
        is_same = existing is not None and (existing.definition, existing.inputs) == (text, schedule.inputs)
        if is_same and existing is not None:
            is_same = not leader.deferred_starts.takes_over(
                self.tenant, existing.changed_by, schedule.changed_by
            )
        if is_same and (old_trigger and old_trigger.pin) == (trigger and trigger.pin):
            return schedule_view(leader, key, _UPCOMING_COUNT)  # Nothing has changed.
        # Inputs from events cannot be checked in advance.
        if definition.rule is not None and ENCRYPTED_MARKER not in schedule.inputs:
            now = leader.consensus_wall_time()
            given = render_inputs(schedule.inputs, schedule_variables(self.name, definition, now, now))
            await leader.workflows.check_inputs(self.tenant, body.workflow, body.version, given)
        for _ in range(_TRIES):
            before, existing = await wait_until_caught_up(leader, key), SCHEDULES.of(leader.state).get(key)
            now = wall = leader.consensus_wall_time()
            # No time may run twice, even if the clock went back.
            if before is not None and existing is not None:
                now = max(now, watermark_timestamp(before.mark, definition_of(existing.definition).zone))
            timetable = load_timetable(leader.state, key, schedule)
            watermark = _watermark_after_save(timetable, existing, before, now)
            due, skipped = timetable.after(watermark), list[ScheduleLogEntry]()
            if before is not None and existing is not None:
                old = load_timetable(leader.state, key, existing)
                if watermark != before.mark:
                    skipped = skip_pending_times(old, before.mark, now)
                if now > wall:
                    skipped += skip_already_decided(timetable, old, existing.revision + 1, wall, now)
            if definition.rule is not None:
                _check_has_future_time(definition.rule, now)
            command = commands.PutScheduleCommand(
                *key,
                schedule,
                before.mark if before is not None else None,
                timetable.position_at(watermark, due),
                min(now, previous_scheduled_time(definition, due.time))
                if due is not None and before is None
                else now,
                skipped,
                self.if_revision,
                trigger,
                bool(
                    trigger
                    and subscription
                    and should_reset_positions(leader.state, key, trigger, subscription, self.positions)
                ),
            )
            try:
                await leader.commands.propose(command, size=len(text) + len(schedule.inputs))
            except Conflict:
                if before is not None and _current_watermark(leader, key) != before.mark:
                    continue
                raise
            return schedule_view(leader, key, _UPCOMING_COUNT)
        raise Conflict(f"{self.name!r} is being changed concurrently; try again")


class RotateWebhookUrl(Mutation[ScheduleView], frozen=True, tag=133):
    """Replaces the secret URL of a webhook. Raises `NotFound`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    hook: Value

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ScheduleView:
        schedule = get_authorized_schedule(leader, (self.tenant, self.name))
        leader.authorizer.check_workflow(schedule.workflow, also=Permission.START)
        await leader.commands.propose(commands.RotateWebhookUrlCommand(self.tenant, self.name, self.hook))
        return schedule_view(leader, (self.tenant, self.name), _UPCOMING_COUNT)


class DeleteSchedule(Mutation[None], frozen=True, tag=122):
    """Deletes a schedule. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    force: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        advice = (
            "Nothing else will process them. Let the trigger run them first, and resume it if it is paused. "
            "To delete it anyway, use --force (`force=true`)"
        )
        try:
            noun = "webhook" if get_authorized_schedule(leader, (self.tenant, self.name)).hook else "schedule"
            await leader.dependents.check_unused(
                self.tenant, "schedule", self.name, force=self.force, advice=advice, noun=noun
            )
            protects = not self.force and leader.state.level >= LEVEL_0_24
            await leader.commands.propose(commands.DeleteScheduleCommand(self.tenant, self.name, protects))
        except NotFound:
            if not in_doubt:
                raise


class PauseSchedule(Mutation[ScheduleView], frozen=True, tag=123):
    """Pauses or resumes a schedule. Raises `NotFound`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    pause: bool
    reason: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ScheduleView:
        key = self.tenant, self.name
        get_authorized_schedule(leader, key)
        paused = PauseInfo(0.0, resolve_actor("")[0], self.reason) if self.pause else None
        for _ in range(_TRIES):
            before = await wait_until_caught_up(leader, key)
            if before is None:
                break
            try:
                await leader.commands.propose(commands.PauseScheduleCommand(*key, before.mark, paused))
            except Conflict:
                continue
            return schedule_view(leader, key, _UPCOMING_COUNT)
        raise Conflict(f"{self.name!r} is being changed concurrently; try again")


class PutCalendar(Mutation[CalendarView], frozen=True, tag=129):
    """Creates or updates a calendar. Raises `Overloaded`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    definition: Plain
    if_revision: int | None = None

    async def execute(self, leader: Coordinator, in_doubt: bool) -> CalendarView:
        by = resolve_actor("")[0]
        command = commands.PutCalendarCommand(self.tenant, self.name, self.definition, by, self.if_revision)
        await leader.commands.propose(command, size=len(self.definition))
        users = schedules_by_calendar(leader, self.tenant).get(self.name, [])
        if listener := leader.leader.timers.listeners.get(NAME):
            listener([f"{self.tenant}/{name}" for name in users])
        row = CALENDARS.of(leader.state)[self.tenant, self.name]
        return calendar_view(self.name, row, visible_schedules(leader, self.tenant, users))


class DeleteCalendar(Mutation[None], frozen=True, tag=130):
    """Deletes a calendar. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.dependents.check_unused(self.tenant, "calendar", self.name)
        try:
            await leader.commands.propose(commands.DeleteCalendarCommand(self.tenant, self.name))
        except NotFound:
            if not in_doubt:
                raise


class ListCalendars(Query[Page[CalendarView]], frozen=True, tag=5):
    """Lists a tenant's calendars by name, or only the one called `name`. Raises `NotFound`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str | None = None
    limit: int = 1
    cursor: str | None = None

    async def execute(self, leader: Coordinator) -> Page[CalendarView]:
        rows, users = CALENDARS.of(leader.state), schedules_by_calendar(leader, self.tenant)
        if self.name is not None:
            if (self.tenant, self.name) not in rows:
                raise NotFound(f"there is no calendar {self.name!r}")
            names = [self.name]
        else:
            names = sorted(
                name for tenant, name in rows if tenant == self.tenant and name > (self.cursor or "")
            )
        items: list[CalendarView] = []
        size = 0
        for name in names[: min(self.limit, _LIST_MAX)]:
            row = rows[self.tenant, name]
            size += len(row.definition)
            if items and size > _CALENDARS_BYTES_MAX:
                break
            items.append(
                calendar_view(name, row, visible_schedules(leader, self.tenant, users.get(name, [])))
            )
        return Page(items, items[-1].name if len(items) < len(names) else None)


# ---- on the leader ----------------------------------------------------------------------------------------------


async def wait_until_caught_up(leader: Coordinator, key: Key) -> ScheduleProgress | None:
    """Return a schedule's progress once all its times up to now are decided, or None if it does not exist.

    A run that is about to start gets a short grace period, and is then recorded as missed.
    """
    await _wait_for_cluster_time(leader)
    polls_left = _START_POLLS_MAX
    while True:
        schedule, progress = SCHEDULES.of(leader.state).get(key), SCHEDULE_PROGRESS.of(leader.state).get(key)
        if schedule is None or progress is None:
            return None
        step = next_step(load_timetable(leader.state, key, schedule), progress, leader.consensus_wall_time())
        if step is None:
            return progress
        if isinstance(step, AdvanceDecision):
            await leader.commands.propose(
                commands.AdvanceSchedule(*key, progress.mark, step.lines, step.position)
            )
        elif polls_left:
            polls_left -= 1
            await asyncio.sleep(_PAUSE_S)
        elif isinstance(step, StartDecision):
            line = ScheduleLogEntry(
                "missed", step.due.time, step.due.time, reason="the schedule was changed before it started"
            )
            await leader.commands.propose(
                commands.AdvanceSchedule(*key, progress.mark, [line], step.position)
            )


async def _wait_for_cluster_time(leader: Coordinator) -> None:
    """Wait until the leader has compared its clock with those of the other voters.

    For about a second, a new leader has only its own clock. If that is wrong, future times would be treated as past.
    """
    while leader.is_leading and leader.leader.timers.wall() < 0.0:  # noqa: ASYNC110 - no event to await
        await asyncio.sleep(_PAUSE_S)


def _watermark_after_save(
    timetable: Timetable, existing: Schedule | None, before: ScheduleProgress | None, now: float
) -> Watermark:
    """Return the watermark for a schedule that is being saved.

    If the rule is unchanged, the watermark stays, so that a run delayed by `spread` or a calendar still starts.
    """
    definition = timetable.definition
    if (
        existing is not None
        and before is not None
        and definition_of(existing.definition).rule == definition.rule
    ):
        due = timetable.after(before.mark)
        if due is None or due.start > now:
            return before.mark
    return watermark_at(now, definition.zone)


def read_definition(text: bytes) -> ScheduleDefinition:
    """Parse a schedule definition. Raises `RequestInvalid` with the path of the invalid field."""
    try:
        return definition_of(text)
    except ScheduleInvalid as error:
        raise invalid_field(error.path, str(error)) from None


def _check_has_future_time(rule: RecurrenceRule, now: float) -> None:
    try:
        check_has_future_time(rule, now)
    except WhenInvalid as error:
        raise invalid_field(error.path, str(error)) from None


def _current_watermark(leader: Coordinator, key: Key) -> object:
    progress = SCHEDULE_PROGRESS.of(leader.state).get(key)
    return progress.mark if progress is not None else None
