"""Validates signals before they are proposed, so that the sender learns of any problem.

A signal that no step will wait for is rejected, with a list of the expected signals. A signal for an approval is logged
only if it is a valid decision by an approver, and it then carries their login.

The steps that wait, or may still wait, can change before the command is applied. The command then has no effect, and
the signal is validated again (see `commands.Signal`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.authorization.caller import EXECUTION, current_caller, resolve_actor
from node.coordinator.engine import ExecutionView, SignalView
from node.coordinator.leader.admission.controller import AdmissionController
from node.coordinator.leader.admission.type_checks import TypeChecks
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.operations.approver_checks import (
    ApproverChecks,
    NotAnApprover,
    check_early,
    is_via_signed_link,
    not_an_approver_error,
)
from node.coordinator.leader.operations.callbacks import is_callback, is_callback_open
from node.coordinator.leader.operations.decision_validation import check_decision
from node.coordinator.leader.operations.signal_cipher import SignalCipher
from node.coordinator.leader.operations.signal_steps import SignalSteps
from node.coordinator.leader.reads.execution_reads import ExecutionReader
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.approval_quorum import (
    has_decided_another_step,
    is_surplus_vote,
    why_not_buffered,
)
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    SignalStep,
    WaitingAttemptKey,
    awaited_now,
    format_names,
    has_ended_round,
    may_still_wait,
    names_shown_max,
    waiting_at,
    waiting_attempt_key,
    waiting_for,
    with_decider,
)
from node.coordinator.run.interventions.operation_rules import ended_text
from node.coordinator.run.lifecycle.idempotency_keys import first_receiver, reused_signal_key
from node.coordinator.state.executions.approval_request import DECIDED
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.journal import EntryKind, operation_of
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import times_migrated
from node.errors import Conflict, NotFound, RequestInvalid, ThaiyyalError
from node.language.v2.steps.code import SIGNAL, UPDATE

TRIES_MAX: Final = 20
"""Maximum number of tries for a signal whose execution keeps advancing before the signal is applied."""
StepLocation = tuple[str, tuple[int, ...]]
"""The id of a step, and its loop path."""


class _ValidatedSignal(NamedTuple):
    """A signal that is ready to be proposed."""

    payload: bytes
    to: WaitingAttemptKey | None
    segments: list[int] | None


class SignalHandler:
    """Carries signals to the steps that wait for them, and decisions to approvals."""

    def __init__(
        self,
        *,
        replica: Replica,
        leadership: Leadership,
        admission: AdmissionController,
        commands: CommandLog,
        executions: ExecutionReader,
        signal_steps: SignalSteps,
        signal_cipher: SignalCipher,
        approvers: ApproverChecks,
        type_checks: TypeChecks,
    ) -> None:
        self._replica = replica
        self._leadership = leadership
        self._admission = admission
        self._commands = commands
        self._executions = executions
        self._signal_steps = signal_steps
        self._signal_cipher = signal_cipher
        self._approvers = approvers
        self._type_checks = type_checks

    async def send(
        self,
        id: str,
        name: str,
        payload: bytes,
        *,
        key: str | None = None,
        digest: str = "",
        at: StepLocation | None = None,
        by_key: bool = False,
    ) -> ExecutionView:
        """Send an encoded value to the step that waits for signal `name`. The signal is durable on return.

        It is buffered until a step waits, and repeating it with the same key has no effect. With `at`, it is only for
        that step and loop path, and is not buffered. Without `at`, an approval accepts it only if it cannot be the
        repetition of a decision for another round or step. With `by_key`, the idempotency key applies to all executions
        that have the same business key.

        Raises NotFound, Overloaded, or Conflict if the execution has ended or is ending. Raises RequestInvalid if no
        step will wait for the signal, if it does not have its declared type, if it is an invalid or unauthorized
        decision, or if the key was used with another `digest`.
        """
        x = await self._executions.load(id)  # A caller without access gets that error, even under overload.
        overloaded = self._admission.signal_refusal(self._replica.state)
        if overloaded is not None and self._leadership.is_leading:
            raise overloaded
        refusal: ThaiyyalError = Conflict(
            f"the steps that wait for signal {name} keep changing; send it again"
        )
        is_current = False
        for _ in range(TRIES_MAX):
            if by_key and (repeated := await self._repeated_by_key(id, key, digest)) is not None:
                return repeated
            x = self._executions.live(id)
            if x is not None and key is not None and key in (known := x.signal_ids or {}):
                self.check_repetition(x, known[key], digest)
                return self._view_with_signal(x, name)
            try:
                if x is None:
                    return await self._send_to_ended(id, key, digest)
                migrations = times_migrated(x)
                validated = await self._validate(x, name, payload, at)
            except NotFound, Conflict, RequestInvalid:
                if is_current:
                    raise
                await self._commands.read_barrier()  # This replica may lack an acknowledged write.
                is_current = True
                continue
            by = resolve_actor()[0]
            stored = self._signal_cipher.stored_digest(x.tenant, digest, is_classified=bool(x.key_rows))
            command = (c.SignalByKey if by_key else c.Signal)(
                id, name, validated.payload, key, by, validated.to, validated.segments, migrations, stored
            )
            try:
                x = await self._commands.propose(command, size=len(validated.payload) + len(name) + len(by))
            except Conflict as error:
                refusal = error
                continue
            return self._view_with_signal(x, name)
        raise refusal

    def check_repetition(self, x: Execution, earlier: str | None, digest: str) -> None:
        """Raise RequestInvalid if a signal differs from the earlier one with the same idempotency key."""
        stored = self._signal_cipher.stored_digest(x.tenant, digest, earlier, is_classified=bool(x.key_rows))
        if (refused := reused_signal_key(earlier, stored)) is not None:
            raise RequestInvalid(
                f"{refused.message}; use a different key for this request", code=Conflict.code
            )

    async def _repeated_by_key(self, id: str, key: str | None, digest: str) -> ExecutionView | None:
        """Return the view of the execution that has already received this signal by key, or None."""
        x = await self._executions.find(id)
        first, earlier = first_receiver(self._replica.state, business_key_of(x), key)
        if not first:
            return None
        self.check_repetition(x, earlier, digest)
        try:
            view = await self._executions.view_by_id(first)
        except NotFound:  # It is no longer retained.
            view = await self._executions.view_by_id(id)
        return replace(view, deduplicated=True)

    def _view_with_signal(self, x: Execution, name: str) -> ExecutionView:
        """Return the execution's view, including whether the signal was delivered or is buffered."""
        waits = sorted(awaited_now(x))[:names_shown_max]
        is_taken = name not in (x.signals or {})
        if x.mailbox is not None and any(each.name == name for each in x.mailbox.waiting):
            is_taken = name not in x.mailbox.blocked
        return replace(self._executions.view(x), signal=SignalView(is_taken, waits))

    async def _send_to_ended(self, id: str, key: str | None, digest: str) -> ExecutionView:
        """Acknowledge a repeated signal that the ended execution had received. Raises Conflict for a new one."""
        x, plan = await self._executions.ended(id)
        if key is not None and key in (known := _received_keys(x)):
            self.check_repetition(x, known[key], digest)
            return replace(
                view_of(x, plan, nobody_runs, meters=self._executions.meters), signal=SignalView(True, [])
            )
        if x.saga is not None and x.saga.restarted_as:
            raise Conflict(f"{ended_text(x)}; send the signal to that execution")
        raise Conflict(f"execution {id} is {x.status}, and accepts no more signals")

    async def _validate(
        self, x: Execution, name: str, payload: bytes, at: StepLocation | None
    ) -> _ValidatedSignal:
        """Validate a signal and choose its receiver. Raises RequestInvalid, which says what would be accepted."""
        state = self._replica.state
        program = state.definitions[x.plan].program
        if x.ending:
            raise Conflict(f"execution {x.id} is ending ({x.ending}), and accepts no more signals")
        if (kind := program.plan.message_handlers.get(name, SIGNAL)) != SIGNAL:
            text = (
                f"{name} is not a signal of execution {x.id}; send it with `thaiyyal-node executions {kind}`"
            )
            raise RequestInvalid(text, code="signal_unknown")
        if program.function_segment >= 0:
            await self._type_checks.check_signal(x, name, payload)
            _check_not_migrated(x, program)
        if x.key_rows:
            receivers = self._signal_steps.receivers(x, program.plan, name) if at is None else [at[0]]
            payload = await self._signal_cipher.encrypt_for_steps(x, program.plan, receivers, payload)
            _check_not_migrated(x, program)
        awaited = self._signal_steps.awaited(x.plan)
        if awaited is None:
            if APPROVAL in program.plan.step_types:
                raise Conflict(f"the approvers of execution {x.id} cannot be read from its definition")
            return _ValidatedSignal(payload, None, None)
        if is_callback(program, name):
            if not is_callback_open(x, program, name):
                text = f"{name} of execution {x.id} has already been answered or cancelled"
                raise RequestInvalid(text, code="not_waiting", status=409)
            first = next(waiting_for(x, name), None)
            return _ValidatedSignal(payload, first and waiting_attempt_key(*first), None)
        known = {each.segment: each for each in awaited}
        if at is not None:
            meant = {each.segment for each in awaited if each.step == at[0]}
            now = [found for each in sorted(meant) if (found := waiting_at(x, program, name, each, at[1]))]
            if not now:
                step = at[0] + "".join(f"[{index}]" for index in at[1])
                is_decided = any(
                    each.segment in meant and (each.path, each.signal, each.status) == (at[1], name, DECIDED)
                    for each in x.closed or ()
                )
                why = "was already decided" if is_decided else f"is not currently waiting for signal {name}"
                text = f"step {step} of execution {x.id} {why}"
                raise RequestInvalid(text, code="not_waiting", status=409)
        elif now := list(waiting_for(x, name)):
            now = _unambiguous(x, program, name, now)
        # A signal for one step is never buffered, so later receivers do not matter.
        named = {each.segment: each for each in awaited if at is None and each.may_wait_for(name)}
        later = [each for each in named.values() if may_still_wait(x, program, each.segment)]
        if not now and not later:
            raise _no_receiver_error(x, program, awaited, name, is_known=bool(named))
        segments = [each.segment for each in later]
        waiting_steps = [known.get(attempt.segment) for _, attempt in now]
        if at is None and not any(
            each is not None and each.type == APPROVAL for each in (*waiting_steps, *later)
        ):
            return _ValidatedSignal(payload, None, segments)
        if (caller := current_caller()) is not None and caller.method == EXECUTION:
            text = f"signal {name} decides an approval, which a workflow cannot do"
            raise RequestInvalid(text, code="not_an_approver", status=403)
        if now:
            places = list(zip(now, waiting_steps, strict=True))
            return await self._validate_for_waiting(x, name, payload, places, is_placed=at is not None)
        decision = await self._prepare_decision(
            x, name, payload, [each for each in later if each.type == APPROVAL]
        )
        _check_not_migrated(x, program)
        for each in later:
            if each.type == APPROVAL:
                check_early(each, name)
            if each.deciders is not None:
                self._approvers.check_vote(x, name, each.deciders, each.approvers or (), None)
        if problem := why_not_buffered(x, program, name, segments, resolve_actor()[0]):
            text = f"signal {name} was not accepted: {problem}. Decide a round while it waits, and send its `path`"
            raise RequestInvalid(text, code="not_waiting", status=409)
        if any(
            each.type == APPROVAL and has_decided_another_step(x, each.segment, name, resolve_actor()[0])
            for each in later
        ):
            text = f"signal {name} has already decided another step. Send `step` when the next one waits"
            raise RequestInvalid(text, code="not_waiting", status=409)
        if is_surplus_vote(x, program, name, segments, resolve_actor()[0]):
            raise Conflict(
                f"{resolve_actor()[0]} has already decided {name}, and the execution does not need a second decision"
            )
        return _ValidatedSignal(decision, None, segments)

    async def _validate_for_waiting(
        self,
        x: Execution,
        name: str,
        payload: bytes,
        places: list[tuple[tuple[Scope, Attempt], SignalStep | None]],
        *,
        is_placed: bool,
    ) -> _ValidatedSignal:
        """Address the signal to the first of these waiting steps that accepts it from the caller."""
        others: list[str] = []
        refusal: ThaiyyalError | None = None
        decisions: dict[int, bytes] = {}  # Cached, because thousands of loop iterations may wait.
        for (scope, attempt), each in places:
            to = waiting_attempt_key(scope, attempt)
            if each is None or each.type != APPROVAL:
                return _ValidatedSignal(payload, to, None)
            if each.segment not in decisions:
                decisions[each.segment] = await self._prepare_decision(x, name, payload, [each])
            try:
                await self._approvers.check_approver(x, each, attempt, is_placed=is_placed)
                return _ValidatedSignal(decisions[each.segment], to, None)
            except NotAnApprover as error:
                others += error.approvers
            except (Conflict, RequestInvalid) as error:
                refusal = error  # another step may wait for the same signal
        raise refusal or not_an_approver_error(name, others)

    async def _prepare_decision(
        self, x: Execution, name: str, payload: bytes, steps: Sequence[SignalStep]
    ) -> bytes:
        """Return the payload for these approvals, with the caller's login added. Raises RequestInvalid if it is
        invalid.

        The login stays unencrypted if the replicas need it to count votes.
        """
        plan = self._replica.state.definitions[x.plan].plan
        step_encryptor = await self._signal_cipher.step_encryptor(x, plan, [each.step for each in steps])
        plain = await self._signal_cipher.decrypt(x, payload)
        for each in steps:
            is_via_signed_link(each, name)  # Check first, so that errors do not reveal the form.
            check_decision(each, name, plain)
        decision, in_part = with_decider(plain, resolve_actor()[0]), any(each.deciders for each in steps)
        return await (
            self._signal_cipher.encrypt_fields(x, decision, step_encryptor)
            if in_part or step_encryptor
            else self._signal_cipher.encrypt(x, decision)
        )


def _round_of(program: Program, scope: Scope, attempt: Attempt) -> StepLocation:
    return program.plan.step_ids[program.segments[attempt.segment].steps[0]], scope.path


def _unambiguous(
    x: Execution, program: Program, name: str, waiting: Sequence[tuple[Scope, Attempt]]
) -> list[tuple[Scope, Attempt]]:
    """Return the waiting attempts that may receive a signal without a path. Raises RequestInvalid if there are none.

    An approval qualifies if no other round has waited for this signal, and the caller has not decided another step
    with it.
    """
    ambiguous = {
        segment
        for segment, count in Counter(attempt.segment for _, attempt in waiting).items()
        if program.plan.step_types[program.segments[segment].steps[0]] == APPROVAL
        and (
            (program.scope_of[segment] and (count > 1 or has_ended_round(x, program, segment, name)))
            or has_decided_another_step(x, segment, name, resolve_actor()[0])
        )
    }
    if found := [each for each in waiting if each[1].segment not in ambiguous]:
        return found
    places = [_round_of(program, *each) for each in waiting]
    shown = format_names(
        [f"step {step}" + (f" at path {','.join(map(str, path))}" if path else "") for step, path in places]
    )
    what = "a round of the loop" if places[0][1] else "the step that it decides"
    what = what if x.calls is None else "the call that it decides"
    text = f"signal {name} was not accepted, because it does not name {what}. Waiting now: {shown}"
    raise RequestInvalid(text, code="path_required", status=409)


def _check_not_migrated(x: Execution, program: Program) -> None:
    """Raise Conflict if the execution was migrated during an `await`."""
    if x.plan != program.plan.hash:
        raise Conflict(f"execution {x.id} was migrated in the meantime; send the signal again")


def _received_keys(x: Execution) -> dict[str, str | None]:
    """Return the digest of each signal that an ended execution has received, by idempotency key."""
    entries = (operation_of(entry) for entry in x.journal if entry.kind == EntryKind.OPERATION)
    return {each["_key"]: each.get("_digest") for each in entries if "_key" in each} | (x.signal_ids or {})


def _no_receiver_error(
    x: Execution, program: Program, awaited: Sequence[SignalStep], name: str, *, is_known: bool
) -> RequestInvalid:
    waits = sorted(awaited_now(x))
    text = f"it waits for {format_names(waits)} now" if waits else "it waits for no signal now"
    if is_known:
        text = f"no step of execution {x.id} will wait for signal {name} any more; {text}"
        code, status = "not_waiting", 409
    else:
        text = f"no step of execution {x.id} ever waits for signal {name}; {text}"
        code, status = "signal_unknown", 422
    coming = {
        each.display_name()
        for each in awaited
        if each.type != UPDATE and may_still_wait(x, program, each.segment)
    } - set(waits)
    if coming:
        text += f", and may later wait for {format_names(sorted(coming))}"
    return RequestInvalid(text, code=code, status=status)
