"""Accepts, skips or refuses the start of a run. The decision is in the same log entry as the start."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from node.coordinator.run.lifecycle.admission import unavailable_slots
from node.coordinator.run.lifecycle.triggers import TriggerStart
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Gate
from node.coordinator.state.executions.trigger_origin import UNLIMITED, TriggerOrigin
from node.coordinator.state.flow_control.slots import TURN
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State
from node.features.triggers.backlog import backlog_of, is_too_large
from node.features.triggers.message_triggers.ledger import LedgerStep
from node.features.triggers.message_triggers.losses import queues_everything
from node.features.triggers.message_triggers.state import apply_ledger_step, is_next_step
from node.features.triggers.rows import (
    BACKFILLS,
    NAME,
    SCHEDULE_PROGRESS,
    Key,
    RunClaim,
    ScheduleLogEntry,
    ScheduleProgress,
    WebhookDelivery,
)
from node.features.triggers.runs.periods import is_period_taken, take_period
from node.features.triggers.runs.progress import advance_progress, append_log_entry, save_progress
from node.features.triggers.runs.schedule_index import schedules_of
from node.features.triggers.runs.waiting import unblock_dependents
from node.features.triggers.stored_deliveries import record_resend, store_delivery
from node.features.triggers.time_format import time_text
from node.schema.feature_levels import LEVEL_0_24

PAUSED_PREFIX: Final = "paused by "
"""Every refusal that is caused by a pause starts with this text."""
NO_BACKLOG: Final = "schedules.paused"
"""The limit in the refusal of a delivery that a paused schedule cannot store."""
_KEY_GATES: Final = (Gate.WINDOW, Gate.KEY)
_decode_claim: Final = msgspec.msgpack.Decoder(RunClaim).decode


def claim_run(
    t: Transition, start: TriggerStart, starter: TriggerOrigin, full: str
) -> TriggerOrigin | CommandRefused:
    """Accept or reject the start of a run, and update the schedule's log and progress."""
    key = start.tenant, starter.name
    progress, claim = SCHEDULE_PROGRESS.of(t.state).get(key), _decode_claim(start.claim)
    if progress is None:
        return CommandRefused("not_found", f"there is no trigger {starter.name!r}")
    if claim.step is not None:
        return _claim_messages(t, start, starter, progress, claim.step, full)
    backfill = BACKFILLS.of(t.state).get((*key, starter.batch)) if starter.batch else None
    if claim.before is not None and claim.before != (
        backfill.mark if backfill is not None else progress.mark
    ):
        return CommandRefused("conflict", "another decision about this due time came first")
    if starter.batch and (backfill is None or backfill.status != "running"):
        return CommandRefused("conflict", f"the backfill {starter.batch} does not go on")
    if is_period_taken(t.state, progress, starter, claim, backfill):
        return CommandRefused("conflict", "another run has just taken a part of its period")
    is_delivery = claim.before is None and not claim.by and not level_19.applies(t.state)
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
        and schedules_of(t.state)[key].is_webhook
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
    if claim.method and not level_19.applies(t.state):
        delivery = WebhookDelivery(
            starter.time, claim.event, rejection, claim.method, id, claim.response, claim.workflow
        )
        store_delivery(t, key, claim.delivery, delivery)
    elif claim.event:
        store_delivery(t, key, claim.delivery, WebhookDelivery(starter.time, claim.event))
    elif claim.by and claim.delivery and schedules_of(t.state)[key].hook and not level_19.applies(t.state):
        record_resend(t, key, claim.delivery)
    before = progress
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
    if is_run:
        progress, starter = take_period(t.state, key, before, progress, starter, claim)
    save_progress(t, key, progress if backfill is not None else advance_progress(progress, claim.moved))
    if rejection:
        unblock_dependents(t, key)
        return CommandRefused("skipped", rejection)
    return replace(starter, line=progress.number, delivery=claim.delivery)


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
    if state.count_runs(NAME, *key) < limit:
        return ""
    # A business key has its own limit, so that one busy key does not block the others.
    runs = [x for x in state.waiting_runs_of(NAME, *key) if x.gate not in _KEY_GATES or x.paused is not None]
    if starter.most >= UNLIMITED:
        # The runs of this batch get their turn at its end. If no other run waits, they are only a burst.
        waiting = len(runs) if any(x.gate != Gate.TURN or x.paused is not None for x in runs) else 0
    elif schedules_of(state)[key].is_webhook:
        waiting = len(runs)
    else:  # Other schedules do not count the runs that wait for the workflow's limits.
        waiting = sum(x.gate in (Gate.TURN, Gate.AFTER, Gate.BUDGET) for x in runs)
    return f"{waiting} runs wait already (limit: schedules.waiting_max)" if waiting >= limit else ""


def count_waiting_runs(state: State, key: Key, limit: int | None) -> int:
    """Return the number of runs that wait for a concurrency slot.

    `limit` is the concurrency limit of the whole schedule. Pass None if the limit is per key. The runs are then counted
    individually, including those that a budget blocks, because otherwise every new key would be accepted.
    """
    if limit is None:
        return sum(x.gate in (Gate.TURN, Gate.BUDGET) for x in state.awake_runs_of(NAME, *key))
    excess = state.count_runs(NAME, *key) - limit
    if excess > 0 and not level_19.applies(state):  # Runs that began without a limit hold no slot.
        return min(excess, len(state.waiting_runs_of(NAME, *key)))
    return excess


def _claim_messages(
    t: Transition,
    start: TriggerStart,
    starter: TriggerOrigin,
    progress: ScheduleProgress,
    step: LedgerStep,
    full: str,
) -> TriggerOrigin | CommandRefused:
    """Implement `TriggerRows.claim` for a message trigger.

    Messages that exceed the capacity stay on the broker, unless the schedule's `on_full` is `reject`. If only the
    workflow's own limit rejects a start, the run waits for it, because a broker may delete a message that it retains.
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
    elif reason := (full if t.state.level < LEVEL_0_24 else "") or _queue_full_reason(t, key, starter):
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
    limit, runs = t.state.limits.schedules.waiting_max, t.state.count_runs(NAME, *key)
    is_shared = starter.key != f"{NAME}/{starter.name}"
    if runs < limit or (is_shared and runs % 64) or queues_everything(t.state, key):
        return ""
    if count_waiting_runs(t.state, key, None if is_shared else starter.most) < limit:
        return ""
    return f"{limit} runs wait for their turn (concurrency.max: {starter.most})"
