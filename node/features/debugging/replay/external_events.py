"""Re-applies recorded external events to a replay: signals, operator actions, granted slots and cancellations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.commands.approvals import PostApprovalMessage
from node.coordinator.run.interventions.operator_actions import release_blocked_attempt, terminate
from node.coordinator.run.lifecycle.admission import begin_again
from node.coordinator.run.lifecycle.children import has_compensations
from node.coordinator.run.lifecycle.limits import give_slot, reject_at_limit
from node.coordinator.run.lifecycle.resolution import reopen
from node.coordinator.run.lifecycle.termination import end_execution, leave_gate
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.run.retries.findings import add_to_record
from node.coordinator.run.retries.revival import revive
from node.coordinator.run.sagas.child_cleanup import child_settled, reopen_child
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import (
    Execution,
    Gate,
    Stage,
    decode_execution,
    encode_execution,
)
from node.coordinator.state.executions.journal import EntryKind, operation_of
from node.coordinator.state.executions.saga import Saga
from node.coordinator.state.executions.scopes import decided_status, times_migrated
from node.features.debugging.breakpoints import pausing as breakpoints
from node.features.debugging.breakpoints.state import Continue
from node.features.debugging.recordings.timeline import TimelineTurn
from node.features.debugging.replay import startup
from node.features.debugging.replay.definitions import DefinitionPairing
from node.features.debugging.replay.recording_index import StepInRound
from node.features.debugging.replay.rule import CallbackCommand
from node.features.debugging.replay.tasks import signal_name
from node.language.messages import StepError

if TYPE_CHECKING:
    from node.features.debugging.replay.driver import ReplayDriver


def apply_external_event(driver: ReplayDriver, number: int) -> bool:
    """Apply a turn that is not a task report.

    Return False if the replay is not ready for it. The driver then tries again after each action.
    """
    turn = driver.context.recording.timeline.turns[number]
    move = turn.move
    what: Any = move.command if isinstance(move, m.CommandApplied) else move
    if isinstance(what, m.RecordSnapshot):
        return _image(driver, number, turn)
    if isinstance(what, m.RulesChanged):
        driver.apply_command(CallbackCommand(lambda t: startup.apply_rules(t, what.rules)))
    if driver.x.status:
        return isinstance(what, m.PriorRecord | m.RulesChanged) or not _may_be_retried(driver.x)
    anchors = driver.context.recording.pairing_of(turn).anchors
    if isinstance(what, c.Cancel | c.Terminate | c.Pause | c.Resume):
        driver.apply_command(what)
    elif isinstance(what, c.TimerFired):
        _timer(driver, what, anchors)
    elif isinstance(what, c.Signal):
        return _signal(driver, number, what)
    elif isinstance(what, PostApprovalMessage):
        return _approval_message(driver, what, (anchors[what.place[0]], what.place[1]))
    elif number in driver.context.recording.resume_turns:
        _extend_deadline(driver, driver.context.recording.timeline.after(number))
    elif isinstance(what, c.SkipStep):
        return _skip(driver, what, (driver.context.recording.pairing_of(turn).names[what.step], what.path))
    elif isinstance(
        what, c.RedriveDeadLettersCommand | c.PurgeDeadLettersCommand | c.ResolveDeadLetterCommand
    ):
        return _dead_letter(driver, what)
    elif isinstance(what, m.WritesGranted):
        return False not in [
            release_waiting_step(driver, (anchors[at], path), Stage.QUEUED) for at, path in what.steps
        ]
    elif isinstance(what, m.SlotAcquired | m.BreakerReleased):
        stage = Stage.SLOT if isinstance(what, m.SlotAcquired) else Stage.BREAKER
        return release_waiting_step(driver, (anchors[what.segment], what.path), stage)
    elif isinstance(what, m.LimitRejected):
        found = driver.find((anchors[what.segment], what.path), Stage.SLOT, Stage.RATE)
        if found is not None:
            driver.apply_command(CallbackCommand(lambda t: reject_at_limit(t, *found, what.why)))
        return found is not None
    elif isinstance(what, Continue | m.BreakpointEnded):
        _resume_from_breakpoint(driver, what, anchors)
    elif isinstance(what, m.ChildEnded):
        return driver.end_child((anchors[what.segment], what.path), what)
    elif isinstance(what, m.ChildSettled):
        return _child_settled(driver, what)
    elif isinstance(what, c.ResolveWrite):
        return _resolve_write(driver, what, driver.context.recording.pairing_of(turn))
    return True


def _child_settled(driver: ReplayDriver, recorded: m.ChildSettled) -> bool:
    x, program = driver.x, driver.context.definition.program
    if x.saga is None or x.saga.running is None or not x.saga.running.child:
        return False
    outcome = driver.context.session.decryptor.value(recorded.outcome)
    event = replace(recorded, at=driver.context.now, taken=None, outcome=outcome)

    def settle(t: Transition) -> None:
        t.touch(x, event)
        child_settled(t, x, program, event)

    driver.apply_command(CallbackCommand(settle))
    return True


def _resolve_write(driver: ReplayDriver, resolve: c.ResolveWrite, pairing: DefinitionPairing) -> bool:
    value = driver.context.session.decryptor.value(resolve.value)
    again = replace(resolve, step=pairing.renamed.get(resolve.step, resolve.step), value=value)
    return not isinstance(driver.apply_command(again), CommandRefused)


def _may_be_retried(x: Execution) -> bool:
    return x.status == "failed" or (x.status == "cancelled" and x.parent is not None)


def release_waiting_step(driver: ReplayDriver, place: StepInRound, stage: Stage) -> bool:
    """Release a step that waits for a slot, a grant or a circuit breaker. Return False if it is not waiting."""
    found = driver.find(place, stage)
    if found is None:
        return False
    x, _, scope, attempt = found
    if stage == Stage.QUEUED:
        driver.apply_command(c.GrantWrites([(x.id, attempt.segment, scope.path, attempt.number)]))
    else:
        go = give_slot if stage == Stage.SLOT else release_blocked_attempt
        driver.apply_command(CallbackCommand(lambda t: go(t, *found)))
    return True


def _timer(driver: ReplayDriver, fired: c.TimerFired, anchors: list[str]) -> None:
    """Fire a recorded timer. The run rule ignores a timer that is not due."""
    if fired.segment < 0:
        driver.apply_command(fired)
    elif (found := driver.find((anchors[fired.segment], fired.path))) is not None:
        attempt = found[3]
        if not (attempt.wall and driver.has_own_timer(attempt.segment, fired.path)):
            driver.apply_command(replace(fired, segment=attempt.segment, attempt=attempt.number))


def _extend_deadline(driver: ReplayDriver, original: Execution) -> None:
    """Extend the execution's deadline by the time that a step was paused at a breakpoint."""
    if 0 < driver.x.deadline < original.deadline:
        driver.apply_command(CallbackCommand(lambda t: startup.restore_deadline(t, driver.x, original)))


def _resume_from_breakpoint(
    driver: ReplayDriver, what: Continue | m.BreakpointEnded, anchors: list[str]
) -> None:
    """Resume a paused step. A replay has paused steps only if it started with them, after a migration."""
    if isinstance(what, Continue):
        driver.apply_command(replace(what, input=driver.context.session.decryptor.value(what.input)))
    elif (found := driver.find((anchors[what.segment], what.path), Stage.BREAKPOINT)) is not None:
        driver.apply_command(
            CallbackCommand(
                lambda t: breakpoints.release_from_breakpoint(t, *found, replace(what, taken=None))
            )
        )


def _signal(driver: ReplayDriver, number: int, signal: c.Signal) -> bool:
    context, to = driver.context, None
    pairing = context.recording.pairing_of(context.recording.timeline.turns[number])
    if signal.to is not None:
        place = pairing.anchors[signal.to[0]], signal.to[1]
        found, next_visit = driver.find(place), context.recording.peek(place)
        if found is not None and found[3].stage == Stage.SIGNAL:
            to = found[3].segment, place[1], found[3].number
        elif next_visit is not None and (next_visit.report.turn < number or place in driver.ended_branches):
            return False  # the signal is addressed to that round only
    payload, name = context.session.decryptor.value(signal.payload), signal_name(pairing, signal.name)
    again = replace(
        signal, name=name, payload=payload, to=to, segments=None, migrations=times_migrated(driver.x)
    )
    driver.apply_command(again)
    return True


def _approval_message(driver: ReplayDriver, message: PostApprovalMessage, place: StepInRound) -> bool:
    found = driver.find(place, Stage.SIGNAL)
    if found is not None:
        text = driver.context.session.decryptor.value(message.text)
        driver.apply_command(replace(message, place=(found[3].segment, place[1], found[3].number), text=text))
    return found is not None


def _skip(driver: ReplayDriver, skip: c.SkipStep, place: StepInRound) -> bool:
    context = driver.context
    if driver.find(place) is None:
        return place[0] not in context.numbers
    value, migrations = context.session.decryptor.value(skip.value), times_migrated(driver.x)
    _apply_operator_command(
        driver, place, replace(skip, step=context.numbers[place[0]], value=value, migrations=migrations)
    )
    return True


def _dead_letter(
    driver: ReplayDriver,
    decided: c.RedriveDeadLettersCommand | c.PurgeDeadLettersCommand | c.ResolveDeadLetterCommand,
) -> bool:
    decrypt = driver.context.session.decryptor.value
    was = decided.number if isinstance(decided, c.ResolveDeadLetterCommand) else decided.numbers[0]
    place = driver.context.recording.dead_letters.get(was)
    found = driver.find(place, Stage.DEAD) if place is not None else None
    if place is None or found is None:
        return place is None
    number = found[3].dead
    if isinstance(decided, c.ResolveDeadLetterCommand):
        _apply_operator_command(driver, place, c.ResolveDeadLetterCommand(number, decrypt(decided.value)))
    elif isinstance(decided, c.RedriveDeadLettersCommand):
        _apply_operator_command(driver, place, c.RedriveDeadLettersCommand([number], decrypt(decided.edited)))
    else:
        _apply_operator_command(driver, place, c.PurgeDeadLettersCommand([number]))
    return True


def _apply_operator_command(driver: ReplayDriver, place: StepInRound, command: Command) -> None:
    answer = driver.apply_command(command)
    if isinstance(answer, CommandRefused):
        driver.end_branch(place, f"an operator's action could not be replayed: {answer.message}")
    else:
        driver.ended_branches.pop(place, None)


def _image(driver: ReplayDriver, number: int, turn: TimelineTurn) -> bool:
    """Re-apply an operation that was recorded as a snapshot, inferring it from its journal entries."""
    context, timeline = driver.context, driver.context.recording.timeline
    entries = timeline.record.journal[timeline.turns[number - 1].entries : turn.entries]
    done = {
        about["event"]: about
        for about in map(operation_of, [e for e in entries if e.kind == EntryKind.OPERATION])
    }
    original, x = timeline.after(number), driver.x
    if "execution_retried" in done:
        parent = done["execution_retried"].get("parent")
        _copy_findings(driver, original, context.recording.pairing_of(turn))
        if parent is not None and _may_be_retried(x):
            driver.ended_branches.clear()
            driver.apply_command(CallbackCommand(lambda t: _continue_as_child(t, x, parent)))
        elif x.status == "failed":
            _retry(driver, original, done, context.recording.pairing_of(turn).names, turn)
        _admit_retried(driver, original)
        return bool(x.status)
    if "execution_reopened" in done:
        parent_id = done["execution_reopened"]["parent"]
        if has_compensations(x):
            again = decode_execution(encode_execution(x))
            driver.apply_command(
                CallbackCommand(lambda t: reopen_child(t, parent_id, again, t.state.definitions[x.plan]))
            )
        return bool(x.status)
    if x.status:
        return True
    if x.saga is None and original.saga is not None and not context.pairing.program.has_cleanup:
        driver.apply_command(CallbackCommand(lambda t: _give_cleanup(t, x)))
    _admit_retried(driver, original)
    if not driver.has_started and startup.is_admitted(original):
        driver.has_started = True
        driver.apply_command(CallbackCommand(lambda t: startup.admit_execution(t, context, x, original)))
    elif (
        (status := decided_status(original) or original.status)
        and not decided_status(x)
        and status != "completed"
    ):
        driver.apply_command(
            CallbackCommand(
                lambda t: _end(
                    t, driver, original, status, [e for e in entries if e.kind == EntryKind.CANCELLING]
                )
            )
        )
    elif original.calls and original.calls.cancellation and x.calls and not x.calls.cancellation:
        # The function handles the cancellation, so the execution has no final status yet.
        cancelled = replace(
            original, error=StepError("cancelled", original.calls.cancellation, None, retryable=False)
        )
        asked = [e for e in entries if e.kind == EntryKind.CANCELLING]
        driver.apply_command(CallbackCommand(lambda t: _end(t, driver, cancelled, "cancelled", asked)))
    elif original.status == "terminated":
        driver.apply_command(CallbackCommand(lambda t: _end(t, driver, original, "terminated", [])))
    return True


def _retry(
    driver: ReplayDriver, original: Execution, done: dict[str, Any], names: list[str], turn: TimelineTurn
) -> None:
    context, retry, step, value = driver.context, done["execution_retried"], -1, b""
    if "step_skipped" in done:
        was = turn.base.definition.plan.step_ids.index(done["step_skipped"]["step"])
        step, value = (
            context.numbers.get(names[was], -1),
            context.session.decryptor.value(original.outputs[was]),
        )
    by, reason, claimed_by = (retry.get(name, "") for name in ("by", "reason", "claimed_by"))
    key = f"retry {retry.get('generation')}"
    driver.ended_branches.clear()
    driver.apply_command(
        c.Revive(driver.x.id, encode_execution(driver.x), by, reason, key, step, value, claimed_by)
    )


def _copy_findings(driver: ReplayDriver, original: Execution, pairing: DefinitionPairing) -> None:
    """Give the replay's ended record the results that people had supplied before the original was retried."""
    context = driver.context
    for finding in original.retry_state.findings.values() if original.retry_state and driver.x.status else ():
        step = pairing.renamed.get(finding.step, finding.step)
        if step in context.numbers:
            value = context.session.decryptor.value(finding.value)
            copy = replace(finding, step=step, value=value, is_journaled=False)
            add_to_record(driver.x, context.definition.program, copy)


def _give_cleanup(t: Transition, x: Execution) -> None:
    """Give the execution a cleanup, as a descendant with compensations did when it started."""
    t.touch(x)
    x.saga = Saga()


def _continue_as_child(t: Transition, ended: Execution, parent_id: str) -> None:
    x, definition = decode_execution(encode_execution(ended)), t.state.definitions[ended.plan]
    revive(t, x, definition, {"parent": parent_id})
    begin_again(t, x, definition.program)


def _admit_retried(driver: ReplayDriver, original: Execution) -> None:
    """Restore the time limit of a retried execution that waits for its limits, and admit it if `original` was."""
    x = driver.x

    def admit(t: Transition) -> None:
        startup.restore_deadline(t, x, original)
        if original.attempts or original.status == "completed":
            leave_gate(t, x)
            reopen(t, x, driver.context.definition.program, x)

    if x.gate != Gate.OPEN:
        driver.apply_command(CallbackCommand(admit))


def _end(t: Transition, driver: ReplayDriver, original: Execution, status: str, entries: list[Any]) -> None:
    """End the execution as its parent, an execution that took its slot, or an erasure originally did."""
    x, program = driver.x, driver.context.definition.program
    error = driver.context.session.decryptor.error(original.error)
    t.touch(x)
    x.journal += entries
    if status == "terminated" and error is not None:
        terminate(t, x, program, error)
    else:
        end_execution(t, x, program, status, error)
