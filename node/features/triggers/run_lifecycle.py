"""Tracks the runs of schedules in the replicated state. This code runs inside `apply`.

Each scheduled time gets exactly one decision, which is in the same log entry as the start of its run. The coordinator
notifies `ScheduleRows` when a run starts or ends (node/coordinator/run/lifecycle/triggers.py). The consequences are
applied immediately: dependent runs are unblocked, and failure handlers are started.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable
from math import nextafter
from typing import Final

import msgspec
from msgspec.structs import replace

from node.cluster.classified_data import classified_data
from node.coordinator.interface.commands import MESSAGE_REFUSED
from node.coordinator.interface.executions import TURN, EntryKind, JournalEntry, TriggerOrigin, decided_status
from node.coordinator.interface.members import PauseInfo
from node.coordinator.interface.resources import draw_of, resolve
from node.coordinator.interface.rules import (
    PausedTrigger,
    Transition,
    TriggerOwner,
    TriggerRows,
    TriggerStart,
    TriggerText,
    accept,
    begin,
    check_dependencies,
    end_execution,
    record_routing,
    unavailable_slots,
    uncombined_inputs,
)
from node.coordinator.interface.state import CommandRefused, Execution, FeatureRecord, Gate, State
from node.coordinator.interface.tables import PackedRows, Table, encode
from node.feature_levels import LEVEL_0_23
from node.features.triggers.backlog import add_to_backlog, backlog_of, is_too_large, release_backlog
from node.features.triggers.definition import UNLIMITED
from node.features.triggers.descriptions import paused_trigger, trigger_owners, trigger_text
from node.features.triggers.failure_handlers.extension import failure_handler_of
from node.features.triggers.message_triggers.ledger import LedgerStep
from node.features.triggers.message_triggers.rows import TRIGGERS, paused_of
from node.features.triggers.message_triggers.state import apply_ledger_step, is_next_step
from node.features.triggers.rows import (
    BACKFILLS,
    INCOMPLETE_RUNS,
    NAME,
    SCHEDULE_PROGRESS,
    IncompleteRun,
    Key,
    RunClaim,
    Schedule,
    ScheduleLogEntry,
    SchedulePosition,
    ScheduleProgress,
    WebhookDelivery,
    log_number_at,
    log_owner_of,
    timer_of,
)
from node.features.triggers.stored_deliveries import move_deliveries, record_resend, store_delivery
from node.features.triggers.time_format import time_text
from node.language import codec
from node.language.messages import StepError
from node.language.versions.calls import SubWorkflowCall
from node.tenants import key_of
from node.values.classified_format import mask_classified_text
from node.values.encrypted_format import is_opaque
from node.values.policy_keys import ROUTING_KEY_PREFIX, compute_keys_or_shared
from thaiyyal.api.workflows.names import VersionPin, split_name

PAUSED_PREFIX: Final = "paused by "
"""Every refusal that is caused by a pause starts with this text, also on a leader of release 0.22.0."""
NO_BACKLOG: Final = "schedules.paused"
"""The limit in the refusal of a delivery that a paused schedule cannot store."""
_DURATIONS_MAX: Final = 5
_KEY_GATES: Final = (Gate.WINDOW, Gate.KEY)
_GATE_TEXTS: Final[dict[int, str]] = {
    Gate.BUDGET: "a budget holds it",
    Gate.WINDOW: "it still collects starts",
    Gate.KEY: "another execution holds its business key",
}
_decode_claim: Final = msgspec.msgpack.Decoder(RunClaim).decode


class _VersionField(msgspec.Struct):
    version: VersionPin = None


_decode_version_field: Final = msgspec.json.Decoder(_VersionField).decode
_FAILURE_HANDLER_INPUTS: Final = ("schedule", "time", "what", "reason", "execution_id")


class ScheduleRows(PackedRows[Key, Schedule], TriggerRows[Key, Schedule]):
    """The rows of all schedules, indexed by tenant, event type and `after` dependency."""

    __slots__ = ("_dependents", "_events", "_names")

    decoder = msgspec.msgpack.Decoder(Schedule)

    def __init__(self) -> None:
        super().__init__()
        self._dependents: dict[Key, dict[str, None]] = {}  # schedule -> names of its dependents
        self._events: dict[Key, dict[str, None]] = {}  # (tenant, event type) -> schedule names
        self._names: dict[str, dict[str, None]] = {}  # tenant -> schedule names

    def __setitem__(self, key: Key, schedule: Schedule) -> None:
        self._remove_from_indexes(key)
        self._add_to_indexes(key, schedule)
        super().__setitem__(key, schedule)

    def __delitem__(self, key: Key) -> None:
        self._remove_from_indexes(key)
        super().__delitem__(key)

    def load(self, rows: Iterable[tuple[Key, Schedule]]) -> None:
        super().load(rows)
        for key, schedule in self.items():
            self._add_to_indexes(key, schedule)

    def calls(self, tenant: str) -> Iterable[tuple[str, SubWorkflowCall]]:
        """Yield the workflow calls that a tenant's schedules make.

        The call of a failure handler does not name its schedule, because a user who can see the handler may have no
        access to the schedule.
        """
        for name in self._names.get(tenant, ()):
            row = self[tenant, name]
            given = (
                None if is_opaque(row.inputs) else frozenset(codec.decode(row.inputs) if row.inputs else ())
            )
            yield (
                f"schedule {name}",
                SubWorkflowCall("", row.workflow, pinned_version(row), given),
            )
            if row.tell:
                yield (
                    "`tell` of a schedule",
                    SubWorkflowCall("", *split_name(row.tell), frozenset(_FAILURE_HANDLER_INPUTS)),
                )

    def _add_to_indexes(self, key: Key, schedule: Schedule) -> None:
        self._names.setdefault(key[0], {})[key[1]] = None
        for name in schedule.after:
            self._dependents.setdefault((key[0], name), {})[key[1]] = None
        if schedule.event:
            self._events.setdefault((key[0], schedule.event), {})[key[1]] = None

    def _remove_from_indexes(self, key: Key) -> None:
        known = self.get(key)
        if known is None:
            return
        del self._names[key[0]][key[1]]
        if not self._names[key[0]]:
            del self._names[key[0]]
        for name in known.after:
            del self._dependents[key[0], name][key[1]]
            if not self._dependents[key[0], name]:
                del self._dependents[key[0], name]
        if known.event:
            del self._events[key[0], known.event][key[1]]
            if not self._events[key[0], known.event]:
                del self._events[key[0], known.event]

    def names(self, tenant: str) -> Collection[str]:
        """Return the names of a tenant's schedules, in no particular order."""
        return self._names.get(tenant, {})

    def dependents(self, key: Key) -> list[str]:
        """Return the names of the schedules that list this one in `after`."""
        return sorted(self._dependents.get(key, ()))

    def started_by(self, tenant: str, event: str) -> list[str]:
        """Return the names of the schedules that events of this type start."""
        return sorted(self._events.get((tenant, event), ()))

    def find_cycle(self, key: Key, after: Iterable[str]) -> list[str]:
        """Return the dependency cycle that giving the schedule this `after` list would create, or [] if none."""
        tenant, name = key
        dependent = dict.fromkeys(after, name)  # visited schedule -> one of its dependents
        found = list(dependent)
        while found:
            at = found.pop()
            if at == name:
                path = [name, dependent[name]]
                while path[-1] != name:
                    path.append(dependent[path[-1]])
                return path[::-1]
            known = self.get((tenant, at))
            for other in known.after if known is not None else ():
                if other not in dependent:
                    dependent[other] = at
                    found.append(other)
        return []

    def check_invariants(self) -> None:
        rebuilt = ScheduleRows()
        rebuilt.load(self.items())
        assert (rebuilt._names, rebuilt._dependents) == (self._names, self._dependents)
        assert rebuilt._events == self._events

    # ---- implementation of `TriggerRows` -------------------------------------------------------------------

    def owner(self, tenant: str, name: str) -> str:
        """Return the user who saved the schedule last."""
        schedule = self.get((tenant, name))
        return schedule.changed_by if schedule is not None else ""

    def claim(
        self, t: Transition, start: TriggerStart, starter: TriggerOrigin, full: str
    ) -> TriggerOrigin | CommandRefused:
        """Accept or reject the start of a run, and update the schedule's log and progress."""
        key = start.tenant, starter.name
        progress, claim = SCHEDULE_PROGRESS.of(t.state).get(key), _decode_claim(start.claim)
        if progress is None:
            return CommandRefused("not_found", f"there is no schedule {starter.name!r}")
        if claim.step is not None:
            return _claim_messages(t, start, starter, progress, claim.step, full)
        backfill = BACKFILLS.of(t.state).get((*key, starter.batch)) if starter.batch else None
        if claim.before is not None and claim.before != (
            backfill.mark if backfill is not None else progress.mark
        ):
            return CommandRefused("conflict", "another decision about this due time came first")
        if starter.batch and (backfill is None or backfill.status != "running"):
            return CommandRefused("conflict", f"the backfill {starter.batch} does not go on")
        is_delivery = claim.before is None and not claim.by and t.state.level >= LEVEL_0_23
        if is_delivery and progress.paused is not None and start.acts_now:
            return CommandRefused("overloaded", paused_text(progress.paused), limit=NO_BACKLOG)
        if start.obstacle is not None:
            if claim.before is None:
                return start.obstacle
            full = start.obstacle.message  # A scheduled time is skipped.
        if is_delivery and starter.on_full != "queue" and (progress.paused or backlog_of(t.state, key)):
            starter = replace(starter, on_full="queue")  # An overlap that a pause has caused drops nothing.
        if (
            is_delivery
            and progress.paused is None
            and not start.joins
            and starter.on_full == "reject"
            and self[key].is_webhook
            and (reason := _waiting_limit_reason(t.state, key, starter))
        ):
            # A run that gets a slot of the webhook can still wait for the workflow's limits.
            return CommandRefused("overloaded", reason, limit="schedules.waiting_max")
        if progress.paused is None or claim.by:
            rejection = full or _rejection_reason(t, start, starter)
        elif not is_delivery:
            rejection = paused_text(progress.paused)
        elif _rejection_reason(t, start, starter) or is_too_large(t.state, key):
            return CommandRefused("overloaded", paused_text(progress.paused), limit="schedules.waiting_max")
        else:
            rejection = ""
        if rejection and claim.by:
            return CommandRefused("conflict", rejection)
        if rejection and claim.before is None and starter.on_full != "reject" and progress.paused is None:
            return CommandRefused("overloaded", rejection, limit="schedules.waiting_max")
        what, id = ("skipped", "") if rejection else (start.joins or "started", start.id)
        is_run = what == "started"
        line = ScheduleLogEntry(
            what,
            starter.time,
            starter.time,
            reason=rejection,
            execution_id=id,
            since=starter.since if id else 0.0,
            batch=starter.batch,
            by=claim.by,
            delivery=claim.delivery,
        )
        progress = append_log_entry(t, key, progress, line)
        if claim.method and t.state.level >= LEVEL_0_23:
            delivery = WebhookDelivery(
                starter.time, claim.event, rejection, claim.method, id, claim.response, claim.workflow
            )
            store_delivery(t, key, claim.delivery, delivery)
        elif claim.event:
            store_delivery(t, key, claim.delivery, WebhookDelivery(starter.time, claim.event))
        elif claim.by and claim.delivery and self[key].hook and t.state.level >= LEVEL_0_23:
            record_resend(t, key, claim.delivery)
        if backfill is not None:
            position = claim.moved
            assert position is not None, "a backfill moves its own mark"
            BACKFILLS.of(t.state)[(*key, starter.batch)] = replace(
                backfill,
                mark=position.mark,
                since=starter.time,
                started=backfill.started + is_run,
                left_out=backfill.left_out + (not is_run),
            )
        elif is_run and starter.since <= progress.since < starter.time:
            # Advance `since` only if this leaves no gap. Otherwise the next run covers the gap.
            progress = replace(progress, since=starter.time, last=line)
        save_progress(t, key, progress if backfill is not None else advance_progress(progress, claim.moved))
        if rejection:
            unblock_dependents(t, key)
            return CommandRefused("skipped", rejection)
        return replace(starter, line=progress.number, delivery=claim.delivery)

    def accepted(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Add a new run to the backlog if its schedule is paused."""
        if SCHEDULE_PROGRESS.of(t.state)[x.tenant, starter.name].paused is not None:
            add_to_backlog(t, x)

    def joined(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Unblock the runs that have waited for a scheduled time, which now gets no run of its own."""
        unblock_dependents(t, (x.tenant, starter.name))

    def restarted(self, t: Transition, x: Execution, successor: Execution, starter: TriggerOrigin) -> None:
        """Point the log, the latest run and the stored deliveries at the successor."""
        key = x.tenant, starter.name
        _record_run(t, key, successor, starter)
        progress = SCHEDULE_PROGRESS.of(t.state).get(key)
        if progress is not None and progress.last is not None and progress.last.execution_id == x.id:
            save_progress(t, key, replace(progress, last=replace(progress.last, execution_id=successor.id)))
        # A delivery stays with the execution from which its response can be built again.
        if not any(step in x.outputs for step in t.state.definitions[x.plan].plan.responders):
            move_deliveries(t, key, x.id, successor.id)

    def waits_for(self, state: State, x: Execution, starter: TriggerOrigin) -> str:
        """Describe the paused backfill or the dependency that the run waits for, or return "" if there is none."""
        if starter.batch:
            backfill = BACKFILLS.of(state).get((x.tenant, starter.name, starter.batch))
            if backfill is not None and backfill.status == "paused":
                return f"for its backfill {starter.batch}, which is paused"
        schedule = self.get((x.tenant, starter.name))
        for other in schedule.after if schedule is not None else ():
            why = _dependency_wait_reason(state, (x.tenant, other), *_period(starter))
            if why:
                return why
        return ""

    def wait_needs_action(self, state: State, x: Execution, starter: TriggerOrigin) -> bool:
        """Return whether the run waits for a paused backfill, or for a run that failed or was missed."""
        backfill = BACKFILLS.of(state).get((x.tenant, starter.name, starter.batch))
        if backfill is not None and backfill.status == "paused":
            return True
        schedule, rows = self.get((x.tenant, starter.name)), INCOMPLETE_RUNS.of(state)
        since, until = _period(starter)
        return any(
            since < time and (rows[x.tenant, other, time].first or time) <= until
            for other in (schedule.after if schedule is not None else ())
            for time in rows.keys_for((x.tenant, other))
        )

    def describe(self, tenant: str, name: str) -> TriggerText:
        return trigger_text(name, self.get((tenant, name)))

    def paused_trigger(self, state: State, key: Key) -> PausedTrigger | None:
        paused = paused_of(state, key) if key in self else None
        return None if paused is None else paused_trigger(key, self[key], paused)

    def trigger_owners(self, state: State, key: Key) -> list[TriggerOwner]:
        return trigger_owners(state, key, self[key]) if key in self else []

    def late(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Start the failure handler for a run that has missed its deadline."""
        if x.gate == Gate.OPEN:
            reason = f"it has not ended by {time_text(starter.late)}"
        else:
            waits = self.waits_for(t.state, x, starter) if x.gate == Gate.AFTER else "it waits for its turn"
            if x.gate in _GATE_TEXTS:
                waits = _GATE_TEXTS[x.gate]
            elif starter.is_backlog and x.paused is not None:
                waits = "it is paused"
            reason = f"it has not begun by {time_text(starter.late)}: {waits}"
        start_failure_handler(t, (x.tenant, starter.name), starter.time, "late", reason, x.id)

    def ended(self, t: Transition, x: Execution, starter: TriggerOrigin) -> None:
        """Record the outcome of a run, handle a failure, and unblock dependent runs."""
        key = x.tenant, starter.name
        _record_run(t, key, x, starter)
        progress = SCHEDULE_PROGRESS.of(t.state).get(key)
        if progress is None:
            return  # The schedule was deleted. A later one with the same name inherits its log.
        has_times = key not in TRIGGERS.of(t.state)  # Dependents wait for scheduled times, not for messages.
        if x.status == "completed":
            if has_times:
                clear_incomplete(t, key, *_period(starter))
            duration_s = x.finished_at - (x.started_at or x.created_at)
            failures = progress.failures if starter.batch else 0
            progress = replace(
                progress, failures=failures, took_s=(*progress.took_s, duration_s)[-_DURATIONS_MAX:]
            )
        elif x.status == "failed":
            if has_times:
                record_incomplete(t, key, starter.time, IncompleteRun(x.status, starter.since, x.id))
            reason = x.error.message if x.error is not None else ""
            reason = mask_classified_text(reason) if x.key_rows else reason
            # Backfills do not count: old data may be gone, which says nothing about the next run.
            if not starter.batch:
                progress = self._pause_if_failing(t, key, replace(progress, failures=progress.failures + 1))
            # If both name the same workflow, it starts once, with the additional inputs of `on_failure`.
            if self[key].tell.partition("@")[0] != failure_handler_of(t.state, x).partition("@")[0]:
                start_failure_handler(t, key, starter.time, "failed", reason, x.id)
        else:  # The run was stopped on purpose, so dependents do not wait for it.
            abandon_failed_run(t, key, starter.time, x.id)
        if progress.last is not None and progress.last.execution_id == x.id:
            progress = replace(progress, last=replace(progress.last, status=x.status, ended_at=x.finished_at))
        save_progress(t, key, progress)
        _count_in_backfill(t, key, x, starter)
        unblock_dependents(t, key)

    def _pause_if_failing(self, t: Transition, key: Key, progress: ScheduleProgress) -> ScheduleProgress:
        schedule = self[key]
        if progress.paused is not None or not 0 < schedule.pause_after <= progress.failures:
            return progress
        reason = f"{progress.failures} runs in a row have failed"
        return replace(progress, paused=PauseInfo(t.now, "pause_after", reason))


SCHEDULES: Final = Table("schedules", "tenant TEXT, name TEXT, row BLOB", ScheduleRows, home="slice")


def pinned_version(schedule: Schedule) -> VersionPin:
    """Return the version or label of the workflow that a schedule starts, without parsing its whole definition."""
    return _decode_version_field(schedule.definition).version


def paused_text(paused: PauseInfo) -> str:
    """Return the reason that is reported when a pause prevents a run."""
    return PAUSED_PREFIX + paused.by + (f": {paused.reason}" if paused.reason else "")


def _rejection_reason(t: Transition, start: TriggerStart, starter: TriggerOrigin) -> str:
    """Return why a run can neither start nor be queued, or "" if it can."""
    if start.joins:
        return ""
    if starter.on_full == "reject":
        count, oldest = unavailable_slots(t, (start.tenant, starter.key), TURN)
        early = [  # These runs have not asked for their slots yet.
            x.id
            for x in t.state.waiting_runs_of(NAME, start.tenant, starter.name)
            if x.gate in _KEY_GATES and x.starter is not None and x.starter.key == starter.key
        ]
        if count + len(early) < starter.most:
            return ""
        x = t.state.executions[oldest or min(early)]
        due = f", due at {time_text(x.starter.time)}," if x.starter is not None else ""
        return f"execution {x.id}{due} is still under way (concurrency.max: {starter.most})"
    return _waiting_limit_reason(t.state, (start.tenant, starter.name), starter)


def _waiting_limit_reason(state: State, key: Key, starter: TriggerOrigin) -> str:
    """Return a reason if too many runs wait before their first step, or "" otherwise."""
    limit = state.limits.schedules.waiting_max
    if len(state.runs_of(NAME, *key)) < limit:
        return ""
    # A business key has its own limit, so that one busy key does not block the others.
    runs = [x for x in state.waiting_runs_of(NAME, *key) if x.gate not in _KEY_GATES or x.paused is not None]
    if starter.most >= UNLIMITED:
        # The runs of this batch get their turn at its end. If no other run waits, they are only a burst.
        waiting = len(runs) if any(x.gate != Gate.TURN or x.paused is not None for x in runs) else 0
    elif SCHEDULES.of(state)[key].is_webhook:
        waiting = len(runs)
    else:  # Other schedules do not count the runs that wait for the workflow's limits.
        waiting = sum(x.gate in (Gate.TURN, Gate.AFTER, Gate.BUDGET) for x in runs)
    return f"{waiting} runs wait already (limit: schedules.waiting_max)" if waiting >= limit else ""


def count_waiting_runs(state: State, key: Key, limit: int | None) -> int:
    """Return the number of runs that wait for a concurrency slot.

    `limit` is the concurrency limit of the whole schedule. Pass None if the limit is per key. The runs are then counted
    individually, including those that a budget blocks, because otherwise every new key would be accepted.
    """
    runs = state.runs_of(NAME, *key)
    if limit is not None:
        return len(runs) - limit
    return sum(x.gate in (Gate.TURN, Gate.BUDGET) for x in runs.values())


def _claim_messages(
    t: Transition,
    start: TriggerStart,
    starter: TriggerOrigin,
    progress: ScheduleProgress,
    step: LedgerStep,
    full: str,
) -> TriggerOrigin | CommandRefused:
    """Implement `TriggerRows.claim` for a message trigger.

    Messages that exceed the capacity stay on the broker, unless the schedule's `on_full` is `reject`.
    """
    key = start.tenant, starter.name
    if progress.paused is not None or not is_next_step(t.state, key, step):
        return CommandRefused("conflict", "it is not the next step of the partition's holder")
    if start.obstacle is not None:
        return start.obstacle
    if start.refused:
        what, reason = "refused", start.refused
    elif start.joins:
        what, reason = start.joins, ""
    elif starter.on_full == "reject":
        reason = full or _rejection_reason(t, start, starter)
        what = "skipped" if reason else "started"
    elif reason := full or _queue_full_reason(t, key, starter):
        return CommandRefused("overloaded", reason, limit="schedules.waiting_max")
    else:
        what = "started"
    apply_ledger_step(t, key, step, start)
    if what == "skipped":
        save_progress(
            t,
            key,
            append_log_entry(
                t, key, progress, ScheduleLogEntry(what, starter.time, starter.time, reason=reason)
            ),
        )
        return CommandRefused("skipped", reason)
    line = ScheduleLogEntry(what, starter.time, starter.time, 1, reason, start.id, starter.since)
    progress = append_log_entry(t, key, progress, line)
    SCHEDULE_PROGRESS.of(t.state)[key] = (
        progress if start.joins else replace(progress, since=starter.time, last=line)
    )
    return replace(starter, line=progress.number)


def _queue_full_reason(t: Transition, key: Key, starter: TriggerOrigin) -> str:
    """Return a reason if too many runs are queued, or "" otherwise.

    With a concurrency key, the runs must be counted. That is done only for every 64th run, so the queue can exceed its
    limit by that many.
    """
    limit, runs = t.state.limits.schedules.waiting_max, len(t.state.runs_of(NAME, *key))
    is_shared = starter.key != f"{NAME}/{starter.name}"
    if runs < limit or (is_shared and runs % 64):
        return ""
    if count_waiting_runs(t.state, key, None if is_shared else starter.most) < limit:
        return ""
    return f"{limit} runs wait for their turn (concurrency.max: {starter.most})"


def _period(starter: TriggerOrigin) -> tuple[float, float]:
    """Return the interval (since, until] that a run covers. It always includes the run's own scheduled time."""
    return min(starter.since, nextafter(starter.time, 0.0)), starter.time


def _dependency_wait_reason(state: State, key: Key, since: float, until: float) -> str:
    """Describe a run of this schedule in (since, until] that has not completed, or return "" if all have."""
    progress, name = SCHEDULE_PROGRESS.of(state).get(key), key[1]
    if progress is None:
        return ""
    for x in state.runs_of(NAME, *key).values():
        if x.starter is not None and since < x.starter.time <= until:
            return f"for execution {x.id} of {name!r}, due at {time_text(x.starter.time)}"
    if progress.start and since < progress.time <= until:
        return f"for the run of {name!r} that is due at {time_text(progress.time)}"
    rows = INCOMPLETE_RUNS.of(state)
    for time in rows.keys_for(key):
        row = rows[(*key, time)]
        first = row.first or time
        if since < time and first <= until:
            at = f"{name!r} that was due at {time_text(time if time <= until else first)}"
            if row.execution_id:
                return f"for the run of {at}: execution {row.execution_id} is {row.what}; retry it"
            run = f"thaiyyal-node schedules run {name} --time {time_text(time)}"
            return f"for a run of {at} and was missed: {run}"
    return ""


def unblock_dependents(t: Transition, key: Key) -> None:
    """Start the runs of dependent schedules that no longer wait, after a change to this schedule."""
    for name in SCHEDULES.of(t.state).dependents(key):
        unblock_runs(t, (key[0], name))


def unblock_runs(t: Transition, key: Key) -> None:
    """Start the schedule's runs that have a concurrency slot and no longer wait for anything."""
    schedules = SCHEDULES.of(t.state)
    for x in list(t.state.runs_of(NAME, *key).values()):
        if x.gate != Gate.AFTER or x.starter is None or schedules.waits_for(t.state, x, x.starter):
            continue
        t.touch(x)
        check_dependencies(t, x, t.state.definitions[x.plan].program)


def cancel_waiting(t: Transition, key: Key, why: str, backfill_id: str = "") -> None:
    """Cancel the runs that have not started. If `backfill_id` is given, cancel only that backfill's runs.

    A run that other callers have joined is spared, because their requests were acknowledged.
    """
    for x in list(t.state.runs_of(NAME, *key).values()):
        if (
            x.gate == Gate.OPEN
            or decided_status(x)
            or x.starter is None
            or x.starter.has_other_callers
            or (backfill_id and x.starter.batch != backfill_id)
        ):
            continue
        t.touch(x)
        x.journal.append(JournalEntry(EntryKind.CANCELLING, t.now, text=why))
        error = StepError("cancelled", f"cancelled: {why}", None, retryable=False)
        end_execution(t, x, t.state.definitions[x.plan].program, "cancelled", error)


# ---- schedule progress -------------------------------------------------------------------------------------


def save_progress(t: Transition, key: Key, progress: ScheduleProgress) -> None:
    """Store a schedule's progress, and update the alarm for its next scheduled time."""
    progress_rows = SCHEDULE_PROGRESS.of(t.state)
    before = progress_rows.get(key)
    previous_start = before.start if before is not None else 0.0
    if previous_start != progress.start:
        if previous_start:
            t.fx.timers_cleared.append(timer_of(key, previous_start))
        if progress.start:
            t.fx.timers.append(timer_of(key, progress.start))
    progress_rows[key] = progress
    if before is not None and before.paused != progress.paused:
        _pause_changed(t, key, is_paused=progress.paused is not None)


def _pause_changed(t: Transition, key: Key, *, is_paused: bool) -> None:
    """Stop or restart the processing of messages, deliveries and events."""
    if key in TRIGGERS.of(t.state):
        TRIGGERS.of(t.state).on_change()
    schedule = SCHEDULES.of(t.state)[key]
    if not is_paused:
        release_backlog(t, key)
    elif (schedule.hook or schedule.event) and t.state.level >= LEVEL_0_23:
        for x in t.state.runs_of(NAME, *key).values():
            add_to_backlog(t, x)


def advance_progress(progress: ScheduleProgress, position: SchedulePosition | None) -> ScheduleProgress:
    """Return the progress with the watermark and next time of `position`, or unchanged if that is None."""
    if position is None:
        return progress
    return replace(
        progress, mark=position.mark, start=position.start, time=position.time, rules=position.rules
    )


def append_log_entry(
    t: Transition, key: Key, progress: ScheduleProgress, line: ScheduleLogEntry
) -> ScheduleProgress:
    """Append an entry to a schedule's log, and return the updated progress.

    Consecutive entries with the same outcome and reason are merged. An entry that can still grow stays in the progress
    row until a different one follows.
    """
    last = progress.open
    if last is not None:
        same = (last.what, last.reason, last.batch) == (line.what, line.reason, line.batch)
        if same and not line.delivery and not line.execution_id:
            merged = replace(last, until=line.until, count=last.count + line.count)
            return replace(progress, open=merged)
        _record(t, key, progress.number, last)
    number = max(progress.number + 1, log_number_at(t.now))
    if line.execution_id:
        _record(t, key, number, line)
        return replace(progress, number=number, open=None)
    return replace(progress, number=number, open=line)


def _record(t: Transition, key: Key, number: int, line: ScheduleLogEntry) -> None:
    t.fx.recorded.append(FeatureRecord(log_owner_of(key), number, t.state.accepted, t.now, encode(line)))


def close_log(t: Transition, key: Key, progress: ScheduleProgress) -> None:
    """Flush the pending log entry of a schedule that is being deleted."""
    if progress.open is not None:
        _record(t, key, progress.number, progress.open)


def _record_run(t: Transition, key: Key, x: Execution, starter: TriggerOrigin) -> None:
    """Update a run's log entry with its current execution and, once that has ended, its final status."""
    error = x.error
    refused = error.message if error is not None and error.code == MESSAGE_REFUSED and not error.node else ""
    line = ScheduleLogEntry(
        "refused" if refused else "started",
        starter.time,
        starter.time,
        reason=refused,
        execution_id=x.id,
        since=starter.since,
        status=x.status,
        ended_at=x.finished_at,
        batch=starter.batch,
        by=starter.by,
        delivery=starter.delivery,
    )
    _record(t, key, starter.line, line)


def record_incomplete(t: Transition, key: Key, time: float, row: IncompleteRun) -> None:
    """Record that a scheduled time has no completed run.

    Above the limit, the oldest record is dropped, and dependents no longer wait for it.
    """
    rows = INCOMPLETE_RUNS.of(t.state)
    known = rows.get((*key, time))
    if known is not None and known.first:  # A manual run of missed times has failed.
        row = replace(row, first=known.first)
    rows[(*key, time)] = row
    times = rows.keys_for(key)
    if len(times) > t.state.limits.schedules.unsettled_max:
        del rows[(*key, times[0])]


def abandon_failed_run(t: Transition, key: Key, time: float, execution_id: str) -> None:
    """Forget a failed run that will not be retried. Missed times that it was meant to cover remain missed."""
    rows = INCOMPLETE_RUNS.of(t.state)
    row = rows.get((*key, time))
    if row is None or row.execution_id != execution_id:
        return
    if row.first:
        rows[(*key, time)] = replace(row, what="missed", execution_id="")
    else:
        del rows[(*key, time)]


def clear_incomplete(t: Transition, key: Key, since: float, until: float) -> None:
    """Clear the incomplete times in (since, until], which a completed run has covered.

    A range of consecutive missed times is split if the run covered only a part of it.
    """
    rows = INCOMPLETE_RUNS.of(t.state)
    for time in rows.keys_for(key):
        row = rows[(*key, time)]
        first = row.first or time
        if time <= since or until < first:
            continue
        del rows[(*key, time)]
        if first <= since:
            rows[(*key, since)] = row
        if until < time:
            rows[(*key, time)] = replace(row, first=until + 1.0)  # Scheduled times are whole seconds.


def _count_in_backfill(t: Transition, key: Key, x: Execution, starter: TriggerOrigin) -> None:
    rows = BACKFILLS.of(t.state)
    backfill = rows.get((*key, starter.batch)) if starter.batch else None
    if backfill is not None:
        completed, failed = x.status == "completed", x.status == "failed"
        rows[(*key, starter.batch)] = replace(
            backfill, completed=backfill.completed + completed, failed=backfill.failed + failed
        )


# ---- failure handlers --------------------------------------------------------------------------------------


CLASSIFIED_HANDLER_ERROR: Final = (
    "a workflow with `class` or `subject` cannot be told: tell one that starts it as a sub-workflow"
)


def start_failure_handler(
    t: Transition, key: Key, time: float, what: str, reason: str, execution_id: str
) -> None:
    """Start the schedule's failure handler (`tell`) for a run that failed, is late or was missed.

    The handler's execution is not a run of the schedule, so its own failure starts no handler.
    """
    state, (tenant, name) = t.state, key
    schedule = SCHEDULES.of(state).get(key)
    if schedule is None or not schedule.tell:
        return
    workflow_id, pin = split_name(schedule.tell)
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    if workflow is None:
        return
    digest = hashlib.sha256(f"{tenant}/{name}/{time}/{what}/{execution_id}/{state.accepted}".encode())
    id = f"00{int(t.now * 1000) & 0xFFFFFFFFFFFF:012x}{digest.hexdigest()[:12]}"
    values = name, time_text(time), what, reason, execution_id or None
    inputs, routing_key = codec.encode(dict(zip(_FAILURE_HANDLER_INPUTS, values, strict=True))), id
    if (release := workflow.release_of(pin)) is not None and release.terms.by_key:
        [routing_key] = compute_keys_or_shared(
            [ROUTING_KEY_PREFIX + release.terms.by_key], inputs, tenant, ""
        )
    draw = draw_of(routing_key)
    chosen = resolve(workflow, workflow_id, pin, draw)
    if isinstance(chosen, str):
        return
    definition = state.definitions[chosen.version.plan]
    x = accept(
        t,
        id,
        definition,
        workflow_id=workflow_id,
        version=chosen.version.version,
        context=uncombined_inputs(definition.program, inputs),
        priority=5,
        tags={},
        tenant=tenant,
        timeout_s=definition.plan.max_execution_time_s or 0.0,
    )
    x.skips_failure_handler = state.level >= LEVEL_0_23
    record_routing(t, x, chosen.label, draw)
    begin(t, x, definition.program)
    if (
        not x.status
        and classified_data(state).classification_of(state, tenant, workflow_id, definition.plan) is not None
    ):
        # An encryption key cannot be created inside `apply`.
        error = StepError("workflow_invalid", CLASSIFIED_HANDLER_ERROR, None, retryable=False)
        end_execution(t, x, definition.program, "failed", error)
