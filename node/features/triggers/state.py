"""The commands that change schedules, backfills and calendars in the replicated state.

The tables are in rows.py, and the handling of runs is in runs/. The leader computes everything that depends
on a calendar or time zone and puts it in the command, because other replicas may have different time zone data.
"""

from __future__ import annotations

from typing import Literal

from msgspec.structs import replace

from node.authorization.tenants import key_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.references import check_unreferenced, report_deletion
from node.coordinator.state.refusal import Refusal
from node.features.triggers.backlog import release_backlog
from node.features.triggers.failure_handlers.state import HANDLER_SETTINGS as HANDLER_SETTINGS
from node.features.triggers.failure_handlers.state import PENDING_FAILURES as PENDING_FAILURES
from node.features.triggers.failure_handlers.state import RecordHandlerStarts as RecordHandlerStarts
from node.features.triggers.failure_handlers.state import SetDefaultFailureHandler as SetDefaultFailureHandler
from node.features.triggers.message_triggers.rows import PARTITIONS, TRIGGERS, MessageTrigger
from node.features.triggers.message_triggers.state import (
    AdvanceLedgerCommand,
    ClearLossCommand,
    OpenReadSessionCommand,
    RecordLossCommand,
    ReleaseMessagesCommand,
    SeekTriggerCommand,
    UpdatePartitionsCommand,
    check_trigger,
    clear_in_doubt,
    put_trigger,
)
from node.features.triggers.recurrence.watermarks import Watermark
from node.features.triggers.rows import (
    BACKFILLS,
    CALENDARS,
    DELIVERIES,
    INCOMPLETE_RUNS,
    RESENT_DELIVERIES,
    SCHEDULE_PROGRESS,
    Backfill,
    CalendarRow,
    DeliveryResponse,
    IncompleteRun,
    Schedule,
    ScheduleLogEntry,
    SchedulePosition,
    ScheduleProgress,
    WebhookDelivery,
    log_number_at,
)
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.runs.failure_handler import start_failure_handler
from node.features.triggers.runs.incomplete_runs import record_incomplete
from node.features.triggers.runs.progress import advance_progress, append_log_entry, close_log, save_progress
from node.features.triggers.runs.waiting import cancel_waiting, unblock_dependents, unblock_runs
from node.features.triggers.stored_deliveries import delete_requests, store_delivery
from thaiyyal.api.workflows.names import split_name

_TABLES = (
    SCHEDULES,
    SCHEDULE_PROGRESS,
    INCOMPLETE_RUNS,
    BACKFILLS,
    DELIVERIES,
    CALENDARS,
    TRIGGERS,
    PARTITIONS,
    RESENT_DELIVERIES,
)
_MESSAGE_TRIGGER_COMMANDS = (
    SeekTriggerCommand,
    UpdatePartitionsCommand,
    OpenReadSessionCommand,
    ReleaseMessagesCommand,
    AdvanceLedgerCommand,
    RecordLossCommand,
    ClearLossCommand,
)


class PutScheduleCommand(Command, frozen=True, tag=121):
    """Creates or updates a schedule. `before` is the watermark that the leader saw, or None for a new schedule."""

    tenant: str
    name: str
    schedule: Schedule
    before: Watermark | None
    moved: SchedulePosition
    since: float
    passed: list[ScheduleLogEntry]
    """The log entries for pending times that this change skips. The schedule continues after them."""
    if_revision: int | None = None
    trigger: MessageTrigger | None = None
    forgets: bool = False  # Whether the trigger's stored positions are reset.

    def apply(self, t: Transition) -> Schedule:
        schedules, progress_rows, key = (
            SCHEDULES.of(t.state),
            SCHEDULE_PROGRESS.of(t.state),
            (self.tenant, self.name),
        )
        existing, progress, limits = schedules.get(key), progress_rows.get(key), t.state.limits.schedules
        revision = existing.revision if existing is not None else 0
        if self.if_revision is not None and self.if_revision != revision:
            raise Refusal("conflict", f"{self.name!r} has revision {revision} now: reload it, and try again")
        if self.before != (progress.mark if progress is not None else None):
            raise Refusal("conflict", "the schedule was changed in the meantime; try again")
        if existing is None and len(schedules) >= limits.schedules_max:
            text = f"the cluster has {len(schedules)} schedules"
            raise Refusal("overloaded", text, limit="schedules.schedules_max")
        if existing is None and len(schedules.names(self.tenant)) >= limits.per_tenant_max:
            text = f"there are {len(schedules.names(self.tenant))} schedules; delete some"
            raise Refusal("overloaded", text, limit="schedules.per_tenant_max")
        self._check_references(t)
        if self.trigger is not None:
            check_trigger(t.state, key, self.trigger)
        put_trigger(t, key, self.trigger, forgets=self.forgets)
        webhook_token = (
            existing.hook
            if existing is not None and existing.hook and self.schedule.hook
            else self.schedule.hook
        )
        schedule = replace(self.schedule, revision=revision + 1, changed_at=t.now, hook=webhook_token)
        schedules[key] = schedule
        if schedule.is_webhook and existing is not None and existing.workflow != schedule.workflow:
            delete_requests(t, key, DELIVERIES.of(t.state).keys_for(key))
        position = self.moved
        if progress is None:
            progress = ScheduleProgress(position.mark, 0.0, 0.0, "", self.since, log_number_at(t.now))
        for line in self.passed:
            progress = append_log_entry(t, key, progress, line)
        save_progress(t, key, advance_progress(progress, position))
        unblock_runs(t, key)  # The schedule may have fewer dependencies now.
        unblock_dependents(t, key)
        return schedule

    def _check_references(self, t: Transition) -> None:
        schedules, given = SCHEDULES.of(t.state), self.schedule
        for field, workflow in (("workflow", given.workflow), ("tell", split_name(given.tell)[0])):
            if workflow and key_of(self.tenant, workflow) not in t.state.workflows:
                raise Refusal("not_found", f"{field}: no workflow {workflow!r} is registered")
        for other in given.after:
            if (self.tenant, other) not in schedules and other != self.name:
                raise Refusal("not_found", f"after: there is no schedule {other!r}")
        cycle = schedules.find_cycle((self.tenant, self.name), given.after)
        if cycle:
            raise Refusal(
                "conflict", f"after: the schedules would wait for each other: {' after '.join(cycle)}"
            )
        if given.calendar and (self.tenant, given.calendar) not in CALENDARS.of(t.state):
            raise Refusal("not_found", f"calendar: there is no calendar {given.calendar!r}")

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putSchedule", self.name, self.schedule.workflow)


class RotateWebhookUrlCommand(Command, frozen=True, tag=133):
    """Replaces the secret token of a webhook, which invalidates its previous URL."""

    tenant: str
    name: str
    hook: bytes

    def apply(self, t: Transition) -> None:
        schedules, key = SCHEDULES.of(t.state), (self.tenant, self.name)
        existing = schedules.get(key)
        if existing is None or not existing.hook:
            raise Refusal("not_found", f"there is no webhook {self.name!r}")
        schedules[key] = replace(existing, hook=self.hook)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("replaceHookAddress", self.name)


class DeleteScheduleCommand(Command, frozen=True, tag=122):
    """Deletes a schedule. Queued runs are cancelled, unless they hold messages or other callers' starts."""

    tenant: str
    name: str
    protects_deliveries: bool = (
        False  # Refuse if acknowledged deliveries are queued. From feature level 21 on.
    )

    def apply(self, t: Transition) -> None:
        schedules, key = SCHEDULES.of(t.state), (self.tenant, self.name)
        if key not in schedules:
            raise Refusal("not_found", f"there is no trigger {self.name!r}")
        check_unreferenced(
            t.state, self.tenant, "schedule", self.name, only_required=not self.protects_deliveries
        )
        if key not in TRIGGERS.of(t.state):  # Acknowledged messages exist only in their runs.
            cancel_waiting(t, key, f"its schedule {self.name!r} was deleted before it began")
        progress = SCHEDULE_PROGRESS.of(t.state)[key]
        close_log(t, key, progress)
        save_progress(t, key, replace(progress, start=0.0))  # Clears the alarm.
        del SCHEDULE_PROGRESS.of(t.state)[key]
        for time in INCOMPLETE_RUNS.of(t.state).keys_for(key):
            del INCOMPLETE_RUNS.of(t.state)[(*key, time)]
        for id in BACKFILLS.of(t.state).keys_for(key):
            del BACKFILLS.of(t.state)[(*key, id)]
        for id in DELIVERIES.of(t.state).keys_for(key):
            del DELIVERIES.of(t.state)[(*key, id)]
        for id in RESENT_DELIVERIES.of(t.state).keys_for(key):
            del RESENT_DELIVERIES.of(t.state)[(*key, id)]
        put_trigger(t, key, None)
        del schedules[key]
        report_deletion(t.state, self.tenant, "schedule", self.name)
        release_backlog(t, key)  # The remaining runs must not wait for a schedule that is gone.
        unblock_runs(t, key)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteSchedule", self.name)


class PauseScheduleCommand(Command, frozen=True, tag=123):
    """Pauses or resumes a schedule. `before` is the watermark up to which the leader has decided."""

    tenant: str
    name: str
    before: Watermark
    paused: PauseInfo | None  # None resumes. `since` is replaced with the time of the log entry.

    def apply(self, t: Transition) -> ScheduleProgress:
        key = self.tenant, self.name
        progress = SCHEDULE_PROGRESS.of(t.state).get(key)
        if progress is None:
            raise Refusal("not_found", f"there is no trigger {self.name!r}")
        if self.before != progress.mark:
            raise Refusal("conflict", "the schedule was changed in the meantime; try again")
        if self.paused is None:
            clear_in_doubt(t.state, key)
        if (self.paused is None) == (progress.paused is None):
            return progress
        paused = replace(self.paused, since=t.now) if self.paused is not None else None
        progress = replace(progress, paused=paused, failures=0)
        save_progress(t, key, progress)
        return progress

    def audit_description(self) -> AuditDescription:
        return AuditDescription("resumeSchedule" if self.paused is None else "pauseSchedule", self.name)


class AdvanceSchedule(InternalCommand, frozen=True, tag=124):
    """Records skipped or missed times, or a new next time. Runs that start use `commands.Start` instead."""

    tenant: str
    name: str
    before: Watermark
    lines: list[ScheduleLogEntry]
    moved: SchedulePosition

    def apply(self, t: Transition) -> None:
        key = self.tenant, self.name
        progress = SCHEDULE_PROGRESS.of(t.state).get(key)
        if progress is None or progress.mark != self.before:
            return
        missed = None
        for line in self.lines:
            progress = append_log_entry(t, key, progress, line)
            if line.what == "missed":
                missed = line
                if line.until > progress.since:  # Otherwise a manual run has covered it.
                    first = max(line.time, progress.since + 1.0)
                    record_incomplete(t, key, line.until, IncompleteRun("missed", progress.since, "", first))
        save_progress(t, key, advance_progress(progress, self.moved))
        if missed is not None:
            reason = missed.reason if missed.count == 1 else f"{missed.count} due times: {missed.reason}"
            start_failure_handler(t, key, missed.until, "missed", reason, "")
        unblock_dependents(t, key)


class ReportLateRun(InternalCommand, frozen=True, tag=125):
    """Starts the failure handler for a run that has not started and is past its deadline."""

    tenant: str
    name: str
    time: float
    reason: str

    def apply(self, t: Transition) -> None:
        key = self.tenant, self.name
        progress = SCHEDULE_PROGRESS.of(t.state).get(key)
        if progress is None or progress.told_late >= self.time or progress.time != self.time:
            return
        save_progress(t, key, replace(progress, told_late=self.time))
        start_failure_handler(t, key, self.time, "late", self.reason, "")


class PutBackfillCommand(Command, frozen=True, tag=126):
    """Creates a backfill."""

    tenant: str
    name: str
    id: str
    backfill: Backfill

    def apply(self, t: Transition) -> Backfill:
        key, rows = (self.tenant, self.name), BACKFILLS.of(t.state)
        if key not in SCHEDULES.of(t.state):
            raise Refusal("not_found", f"there is no trigger {self.name!r}")
        existing = rows.get((*key, self.id))
        if existing is not None:
            return existing
        ids = rows.keys_for(key)
        if len(ids) >= t.state.limits.schedules.backfills_max:
            ids.sort(key=lambda id: rows[(*key, id)].created_at)
            ended = [id for id in ids if rows[(*key, id)].status in ("done", "cancelled")]
            if not ended:
                text = f"{len(ids)} backfills of {self.name!r} are already running"
                raise Refusal("overloaded", text, limit="schedules.backfills_max")
            del rows[(*key, ended[0])]
        backfill = rows[(*key, self.id)] = replace(self.backfill, created_at=t.now)
        return backfill

    def audit_description(self) -> AuditDescription:
        return AuditDescription("startBackfill", self.name, self.id)


class ChangeBackfillCommand(Command, frozen=True, tag=127):
    """Pauses, resumes or cancels a backfill. Started runs continue; cancelling also cancels the queued runs."""

    tenant: str
    name: str
    id: str
    status: Literal["running", "paused", "cancelled"]

    def apply(self, t: Transition) -> Backfill:
        rows, key = BACKFILLS.of(t.state), (self.tenant, self.name, self.id)
        existing = rows.get(key)
        if existing is None:
            raise Refusal("not_found", f"{self.name!r} has no backfill {self.id!r}")
        if existing.status in ("done", "cancelled"):
            if existing.status == self.status:
                return existing
            raise Refusal("conflict", f"the backfill {self.id} is already {existing.status}")
        backfill = rows[key] = replace(existing, status=self.status)
        if self.status == "cancelled":
            cancel_waiting(t, key[:2], f"its backfill {self.id} was cancelled", self.id)
        if self.status == "running" or (self.status == "cancelled" and not level_19.applies(t.state)):
            unblock_runs(t, key[:2])
        return backfill

    def audit_description(self) -> AuditDescription:
        action = {"running": "resumeBackfill", "paused": "pauseBackfill", "cancelled": "cancelBackfill"}
        return AuditDescription(action[self.status], self.name, self.id)


class AdvanceBackfill(InternalCommand, frozen=True, tag=128):
    """Moves a backfill past times that it skips, or finishes it."""

    tenant: str
    name: str
    id: str
    before: Watermark
    mark: Watermark
    since: float
    left_out: int
    is_done: bool

    def apply(self, t: Transition) -> None:
        rows, key = BACKFILLS.of(t.state), (self.tenant, self.name, self.id)
        existing = rows.get(key)
        if existing is None or existing.status != "running" or existing.mark != self.before:
            return
        rows[key] = replace(
            existing,
            mark=self.mark,
            since=self.since,
            left_out=existing.left_out + self.left_out,
            status="done" if self.is_done else existing.status,
        )


class RecordRejectedDeliveryCommand(InternalCommand, frozen=True, tag=131):
    """Logs and stores a rejected delivery. An accepted delivery is stored with the start of its run."""

    tenant: str
    name: str
    id: str
    delivery: WebhookDelivery

    def apply(self, t: Transition) -> None:
        key, given = (self.tenant, self.name), self.delivery
        progress = SCHEDULE_PROGRESS.of(t.state).get(key)
        if progress is None or (*key, self.id) in DELIVERIES.of(t.state):
            return
        store_delivery(t, key, self.id, given)
        line = ScheduleLogEntry("refused", given.at, given.at, reason=given.reason, delivery=self.id)
        save_progress(t, key, append_log_entry(t, key, progress, line))


class RecordDeliveryResponseCommand(InternalCommand, frozen=True, tag=494):
    """Stores the response to a delivery whose sender has waited for the workflow."""

    tenant: str
    name: str
    id: str
    response: DeliveryResponse

    def apply(self, t: Transition) -> None:
        rows, key = DELIVERIES.of(t.state), (self.tenant, self.name, self.id)
        if (row := rows.get(key)) is not None:
            rows[key] = replace(row, response=self.response)


class DeleteRequestsCommand(InternalCommand, frozen=True, tag=496):
    """Deletes the stored requests of deliveries whose workflow has become classified."""

    tenant: str
    name: str
    ids: list[str]

    def apply(self, t: Transition) -> None:
        delete_requests(t, (self.tenant, self.name), self.ids)


class PutCalendarCommand(Command, frozen=True, tag=129):
    """Creates or updates a calendar."""

    tenant: str
    name: str
    definition: bytes
    by: str
    if_revision: int | None = None

    def apply(self, t: Transition) -> CalendarRow:
        rows, key = CALENDARS.of(t.state), (self.tenant, self.name)
        existing = rows.get(key)
        revision = existing.revision if existing is not None else 0
        if existing is not None and existing.definition == self.definition:
            return existing
        if self.if_revision is not None and self.if_revision != revision:
            raise Refusal("conflict", f"{self.name!r} has revision {revision} now: reload it, and try again")
        if existing is None:
            count = sum(tenant == self.tenant for tenant, _ in rows)
            if count >= t.state.limits.schedules.calendars_max:
                text = f"there are {count} calendars; delete some"
                raise Refusal("overloaded", text, limit="schedules.calendars_max")
        calendar = rows[key] = CalendarRow(self.definition, revision + 1, t.now, self.by)
        return calendar

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putCalendar", self.name)


class DeleteCalendarCommand(Command, frozen=True, tag=130):
    """Deletes a calendar, unless a schedule uses it."""

    tenant: str
    name: str

    def apply(self, t: Transition) -> None:
        rows, key = CALENDARS.of(t.state), (self.tenant, self.name)
        if key not in rows:
            raise Refusal("not_found", f"there is no calendar {self.name!r}")
        check_unreferenced(t.state, self.tenant, "calendar", self.name)
        del rows[key]
        report_deletion(t.state, self.tenant, "calendar", self.name)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteCalendar", self.name)
