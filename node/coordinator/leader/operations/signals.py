"""Validates signals before they are proposed, so that the sender learns of any problem.

A signal that no step will wait for is rejected, with a list of the expected signals. A signal for an approval is logged
only if it is a valid decision by an approver, and it then carries their login.

The steps that wait, or may still wait, can change before the command is applied. The command then has no effect, and
the signal is validated again (see `commands.Signal`).

This module is part of the coordinator and uses its private members.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from msgspec.structs import replace

from node.caller import Caller, acting_as, current_caller, resolve_actor
from node.coordinator.engine import ExecutionView, SignalView
from node.coordinator.leader.operations.decision_validation import check_decision, to_approval_result
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.leader.security.classification import inbound_encryption_for
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.approval_quorum import (
    PLAINTEXT_FIELDS,
    VoteObjection,
    is_surplus_vote,
    objection,
    why_not_buffered,
)
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    SignalStep,
    WaitingAttemptKey,
    awaited_now,
    current_approvers,
    format_names,
    has_ended_round,
    login_of,
    loop_contains,
    may_decide,
    may_still_wait,
    names_shown_max,
    signal_steps_in,
    waiting_attempt_key,
    waiting_for,
    with_decider,
)
from node.coordinator.run.lifecycle.loop_summaries import is_progress_entry
from node.coordinator.state.executions.journal import EntryKind, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import Attempt, Execution, Scope, Stage, scope_at, scopes_of, times_migrated
from node.errors import Conflict, NotFound, RequestInvalid, ThaiyyalError
from node.feature_levels import EXTENDED_FIELDS_LEVEL
from node.language import codec
from node.language.messages import ApproverRequirements, ControlPlan
from node.values.classified_format import mask_classified_text, may_contain_classified
from node.values.encrypted_format import blank_opaque_values
from node.values.references import fields_of, object_of, reference_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

TRIES_MAX: Final = 20
"""Maximum number of tries for a signal whose execution keeps advancing before the signal is applied."""
cached_definitions_max: Final = 10_000
"""Maximum number of definitions whose expected signals are cached, at a few hundred bytes each."""
StepLocation = tuple[str, tuple[int, ...]]
"""The id of a step, and its loop path."""


class SignalEncryptor(Protocol):
    """Encrypts a value. See node.values.encryption."""

    def encrypt(self, value: bytes) -> bytes: ...


class SignalEncryption(Protocol):
    """The part of `ValueCrypto` that is needed to read the decisions of tenants with encrypted values."""

    async def encryptor_for_new(self, tenant: str | None = None) -> SignalEncryptor | None: ...

    async def class_key(self, tenant: str) -> bytes: ...

    async def values(self, values: Sequence[bytes], tenant: str | None = None) -> list[bytes]: ...

    async def texts(self, found: list[str], tenant: str | None = None) -> list[str]: ...


class ClassifiedName(str):
    """An approver's name that was computed from classified values. Callers get only `encrypted`, or its mask."""

    __slots__ = ("encrypted",)
    encrypted: str

    @classmethod
    def of(cls, name: str, encrypted: str) -> ClassifiedName:
        found = cls(name)
        found.encrypted = encrypted
        return found


def approvers_for_callers(approvers: Sequence[str]) -> list[str]:
    """Return the distinct approvers, with classified names in their encrypted form."""
    return [name.encrypted if isinstance(name, ClassifiedName) else name for name in dict.fromkeys(approvers)]


class _ValidatedSignal(NamedTuple):
    """A signal that is ready to be proposed."""

    payload: bytes
    to: WaitingAttemptKey | None
    segments: list[int] | None


class SignalHandler:
    """Carries signals to the steps that wait for them, and decisions to approvals."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self.encryption: SignalEncryption | None = None
        """Access to the encryption keys, or None if this node encrypts nothing."""
        self._awaited_cache: dict[bytes, tuple[SignalStep, ...] | None] = {}

    def awaited(self, plan: bytes) -> tuple[SignalStep, ...] | None:
        """Return the signals that a definition's steps wait for, or None if they cannot be determined."""
        if plan not in self._awaited_cache:
            definition = self._coordinator.replica.state.definitions.get(plan)
            if definition is None:
                return None
            self.cache_awaited(definition.program, definition.payload)
        return self._awaited_cache[plan]

    def cache_awaited(self, program: Program, payload: bytes) -> None:
        """Fill the cache of `awaited` for a definition, which need not be in the state yet."""
        if len(self._awaited_cache) >= cached_definitions_max:
            self._awaited_cache.clear()
        self._awaited_cache[program.plan.hash] = signal_steps_in(program, payload)

    def receivers(self, x: Execution, plan: ControlPlan, name: str) -> Sequence[str]:
        """Return the ids of the steps that may receive the signal."""
        awaited = self.awaited(x.plan)
        return (
            plan.step_ids if awaited is None else [each.step for each in awaited if each.may_wait_for(name)]
        )

    # ---- Signals -------------------------------------------------------------------------------------------

    async def send(
        self,
        id: str,
        name: str,
        payload: bytes,
        key: str | None,
        at: StepLocation | None = None,
        *,
        require_path: bool = False,
    ) -> ExecutionView:
        """Send an encoded value to the step that waits for signal `name`. The signal is durable on return.

        It is buffered until a step waits, and repeating it with the same key has no effect. With `at`, it is only for
        that step and loop path, and is not buffered. With `require_path` and no `at`, an approval in a loop accepts the
        signal only in its first round, and only while no other round is waiting.

        Raises NotFound, Overloaded, or Conflict if the execution has ended or is ending. Raises RequestInvalid if no
        step will wait for the signal, or if it is an invalid or unauthorized decision.
        """
        refusal: ThaiyyalError = Conflict(f"what waits for signal {name} changes all the time: send it again")
        is_current = False
        rounds: Collection[StepLocation] | None = () if require_path and at is None else None
        for _ in range(TRIES_MAX):
            x = self._coordinator._live(id)
            if x is not None and key is not None and key in (x.signal_ids or {}):
                return self._view_with_signal(x, name)
            try:
                if x is None:
                    return await self._send_to_ended(id, key)
                migrations = times_migrated(x)
                waiting = self._waiting_rounds(x, name)
                validated = await self._validate(x, name, payload, at, rounds)
            except (NotFound, Conflict, RequestInvalid):
                if is_current:
                    raise
                await self._coordinator.read_barrier()  # This replica may lack an acknowledged write.
                is_current = True
                continue
            by = resolve_actor()[0] if self._coordinator.cluster_level() >= EXTENDED_FIELDS_LEVEL else ""
            command = c.Signal(
                id, name, validated.payload, key, by, validated.to, validated.segments, migrations
            )
            try:
                x = await self._coordinator.propose(
                    command, size=len(validated.payload) + len(name) + len(by)
                )
            except Conflict as error:
                refusal = error
                if rounds is None:  # the next try must not reach a round that began after the signal arrived
                    rounds = waiting
                continue
            return self._view_with_signal(x, name)
        raise refusal

    def _waiting_rounds(self, x: Execution, name: str) -> set[StepLocation]:
        program = self._coordinator.replica.state.definitions[x.plan].program
        return {_round_of(program, scope, attempt) for scope, attempt in waiting_for(x, name)}

    def _view_with_signal(self, x: Execution, name: str) -> ExecutionView:
        """Return the execution's view, including whether the signal was delivered or is buffered."""
        waits = sorted(awaited_now(x))[:names_shown_max]
        return replace(self._coordinator._view(x), signal=SignalView(name not in (x.signals or {}), waits))

    async def _send_to_ended(self, id: str, key: str | None) -> ExecutionView:
        """Acknowledge a repeated signal that the ended execution had received. Raises Conflict for a new one."""
        x, plan = await self._coordinator._ended(id)
        if key is not None and (key in (x.signal_ids or {}) or _has_taken(x, key)):
            return replace(view_of(x, plan, nobody_runs), signal=SignalView(True, []))
        raise Conflict(f"execution {id} is {x.status}, and takes no more signals")

    async def _validate(
        self,
        x: Execution,
        name: str,
        payload: bytes,
        at: StepLocation | None,
        rounds: Collection[StepLocation] | None,
    ) -> _ValidatedSignal:
        """Validate a signal and choose its receiver. Raises RequestInvalid, which says what would be accepted.

        If the signal could be for several rounds of an approval, only a round in `rounds` accepts it. If `rounds` is
        None, any waiting round does.
        """
        state = self._coordinator.replica.state
        program = state.definitions[x.plan].program
        has_level = state.level >= EXTENDED_FIELDS_LEVEL
        if x.ending:
            raise Conflict(f"execution {x.id} is ending ({x.ending}), and takes no more signals")
        if x.key_rows:
            receivers = self.receivers(x, program.plan, name) if at is None else [at[0]]
            payload = await self.encrypt_classified(x, program.plan, receivers, payload)
            _check_not_migrated(x, program)
        awaited = self.awaited(x.plan)
        if awaited is None:
            if APPROVAL in program.plan.step_types:
                raise Conflict(f"who may decide steps of execution {x.id} cannot be read from its definition")
            return _ValidatedSignal(payload, None, None)
        now = list(waiting_for(x, name))
        known = {each.segment: each for each in awaited}
        if at is not None:
            meant = {each.segment for each in awaited if each.step == at[0]}
            now = [(scope, one) for scope, one in now if one.segment in meant and scope.path == at[1]]
            if not now:
                step = at[0] + "".join(f"[{index}]" for index in at[1])
                text = f"step {step} of execution {x.id} does not wait for signal {name} now"
                raise RequestInvalid(text, code="not_waiting", status=409)
        elif now and rounds is not None:
            now = _unambiguous(x, program, name, now, rounds)
        named = {each.segment: each for each in awaited if each.may_wait_for(name)}
        later = [each for each in named.values() if may_still_wait(x, program, each.segment)]
        if not now and not later:
            raise _no_receiver_error(x, program, awaited, name, is_known=bool(named))
        segments = [each.segment for each in later] if has_level else None
        waiting_steps = [known.get(attempt.segment) for _, attempt in now]
        if at is None and not any(
            each is not None and each.type == APPROVAL for each in (*waiting_steps, *later)
        ):
            return _ValidatedSignal(payload, None, segments)
        if now:
            places = list(zip(now, waiting_steps, strict=True))
            return await self._validate_for_waiting(x, name, payload, places, is_placed=at is not None)
        decision = await self._prepare_decision(
            x, name, payload, [each for each in later if each.type == APPROVAL]
        )
        _check_not_migrated(x, program)
        for each in later:
            if each.type == APPROVAL:
                _check_early(each, name)
            if each.deciders is not None:
                self._check_vote(x, name, each.deciders, each.approvers or (), None)
        upcoming = [each.segment for each in later]
        if problem := why_not_buffered(x, program, name, upcoming, resolve_actor()[0]):
            text = f"signal {name} was not accepted: {problem}. Decide a round while it waits, and send its `path`"
            raise RequestInvalid(text, code="not_waiting", status=409)
        if is_surplus_vote(x, program, name, upcoming, resolve_actor()[0]):
            raise Conflict(
                f"{resolve_actor()[0]} has decided {name} already, and it waits for no second time"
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
        has_level = self._coordinator.replica.state.level >= EXTENDED_FIELDS_LEVEL
        others: list[str] = []
        refusal: ThaiyyalError | None = None
        decisions: dict[int, bytes] = {}  # Cached, because thousands of loop iterations may wait.
        for (scope, attempt), each in places:
            to = waiting_attempt_key(scope, attempt) if has_level else None
            if each is None or each.type != APPROVAL:
                return _ValidatedSignal(payload, to, None)
            if each.segment not in decisions:
                decisions[each.segment] = await self._prepare_decision(x, name, payload, [each])
            try:
                await self.check_approver(x, each, attempt, is_placed=is_placed)
                return _ValidatedSignal(decisions[each.segment], to, None)
            except _NotAnApprover as error:
                others += error.approvers
            except (Conflict, RequestInvalid) as error:
                refusal = error  # another step may wait for the same signal
            if not has_level:
                break  # At this feature level, the first step always gets the signal.
        raise refusal or _not_an_approver_error(name, others)

    async def check_approver(
        self, x: Execution, each: SignalStep, attempt: Attempt, *, is_placed: bool
    ) -> None:
        """Raise RequestInvalid if the caller may not decide this waiting approval, or Conflict if they already have.

        `is_placed` means that the caller addresses exactly this request, and no other with the same signal name.
        """
        name = attempt.name or ""
        if _is_via_signed_link(each, name) and is_placed:
            return
        approvers = current_approvers(each, attempt.approvers, attempt.asked)
        named = current_approvers(each, attempt.approvers, attempt.asked, named=True)
        approvers = await self.decrypt_approvers(x, approvers)
        if not may_decide(approvers, current_caller()):
            raise _NotAnApprover(name, approvers)
        if each.deciders is not None:
            self._check_vote(x, name, each.deciders, await self.decrypt_approvers(x, named), attempt)

    def approvers(self, x: Execution, attempt: Attempt) -> list[str]:
        """Return a waiting step's approvers, which may be encrypted. If empty, anyone who may send signals
        can decide.
        """
        return current_approvers(self.awaited_by(x, attempt), attempt.approvers, attempt.asked)

    def awaited_by(self, x: Execution, attempt: Attempt) -> SignalStep | None:
        """Return the definition's description of a waiting step."""
        return next((each for each in self.awaited(x.plan) or () if each.segment == attempt.segment), None)

    async def decrypt_approvers(self, x: Execution, approvers: list[str]) -> list[str]:
        """Decrypt the approvers' names, for comparison within the node only."""
        with acting_as(None):
            decrypted = (
                approvers if self.encryption is None else await self.encryption.texts(approvers, x.tenant)
            )
        if not x.key_rows:
            return decrypted
        pairs = zip(decrypted, approvers, strict=True)
        return [
            ClassifiedName.of(name, stored) if mask_classified_text(stored) != stored else name
            for name, stored in pairs
        ]

    # ---- Replacement results -------------------------------------------------------------------------------

    async def prepare_replacement_result(
        self, x: Execution, program: Program, step: int, value: bytes, path: tuple[int, ...] = ()
    ) -> bytes:
        """Authorize a value that replaces a step's result, and return it in the form that is stored.

        An approval's result is a decision. Only an approver or an admin may supply it, and it records their login. The
        same people may replace the result of a loop or sub-workflow that contains approvals. If an approval needs
        several approvers, nobody can replace its result alone.
        """
        if program.plan.step_types[step] != APPROVAL:
            segment = program.segment_of(step)
            if step == program.segments[segment].steps[0]:
                await self._check_nested_approvals(x, program, segment, path)
            return await self.encrypt_classified(x, program.plan, None, value)
        awaited = (
            self.awaited(x.plan) or signal_steps_in(program, await self._coordinator.fetch_plan(x.plan)) or ()
        )
        approval = next(each for each in awaited if step in program.step_sets[each.segment])
        self._check_alone(x, approval.step, approval.deciders, approval.approvers)
        caller = current_caller()
        if not _is_admin(caller):
            approvers = approval.approvers
            scope = None if x.status else scope_at(x, program, approval.segment, path)
            attempt = scope.attempts.get(approval.segment) if scope is not None else None
            if attempt is not None and (approvers is not None or attempt.approvers is not None):
                # Computed approvers are stored while the step waits, and deputies may have been added.
                approvers = tuple(await self.decrypt_approvers(x, self.approvers(x, attempt)))
            if approvers is None or not may_decide(approvers, caller):
                raise _not_an_approver_error(f"approval {approval.step}", [*(approvers or ()), "admins"])
        plain = await self._decrypt(x, value)
        if reference_of(plain) is not None:
            text = f"the result of approval {approval.step} is sent as it is, not by the name of a payload"
            raise RequestInvalid(text)
        result = with_decider(to_approval_result(approval, plain), resolve_actor()[0])
        return await self._encrypt(x, await self.encrypt_classified(x, program.plan, None, result))

    async def _check_nested_approvals(
        self, x: Execution, program: Program, segment: int, path: tuple[int, ...]
    ) -> None:
        """Raise RequestInvalid if the caller may not decide an approval in this loop or child execution."""
        if program.segments[segment].body is not None and APPROVAL in program.plan.step_types:
            for each in (
                self.awaited(x.plan)
                or signal_steps_in(program, await self._coordinator.fetch_plan(x.plan))
                or ()
            ):
                if each.type == APPROVAL and loop_contains(program, segment, each.segment):
                    self._check_may_bypass(x, each.step, each.deciders, each.approvers)
        scope = None if x.status else scope_at(x, program, segment, path)
        attempt = scope.attempts.get(segment) if scope is not None else None
        if attempt is not None and attempt.stage == Stage.CHILD:
            await self._check_child(attempt.name or "")

    async def _check_child(self, id: str) -> None:
        state = self._coordinator.replica.state
        child = state.executions.get(id)
        if child is None:
            return
        program = state.definitions[child.plan].program
        for each in self.awaited(child.plan) or ():
            if each.type == APPROVAL and may_still_wait(child, program, each.segment):
                self._check_may_bypass(child, each.step, each.deciders, each.approvers)
        for attempt in [attempt for scope in scopes_of(child) for attempt in scope.attempts.values()]:
            step = program.segments[attempt.segment].steps[0]
            if attempt.stage == Stage.SIGNAL and program.plan.step_types[step] == APPROVAL:
                approvers = await self.decrypt_approvers(child, self.approvers(child, attempt))
                deciders = program.plan.deciders.get(step)
                self._check_may_bypass(child, program.plan.step_ids[step], deciders, approvers)
            elif attempt.stage == Stage.CHILD:
                await self._check_child(attempt.name or "")

    def _check_may_bypass(
        self, x: Execution, step: str, deciders: ApproverRequirements | None, approvers: Sequence[str] | None
    ) -> None:
        """Raise RequestInvalid if the caller may not decide this approval. `approvers` is None if not computed yet."""
        self._check_alone(x, step, deciders, approvers)
        caller = current_caller()
        if not _is_admin(caller) and (approvers is None or not may_decide(approvers, caller)):
            raise _not_an_approver_error(f"approval {step}", [*(approvers or ()), "admins"])

    def _check_alone(
        self, x: Execution, step: str, deciders: ApproverRequirements | None, approvers: Sequence[str] | None
    ) -> None:
        """Raise RequestInvalid if the caller cannot decide this approval alone, regardless of their role."""
        if deciders is None:
            return
        if deciders.needed > 1:
            text = (
                f"{deciders.needed} people decide approval {step}, and nobody does so alone: they agree or refuse "
                "(`thaiyyal-node decisions`); or cancel the execution"
            )
            raise RequestInvalid(text, code="not_an_approver", status=403)
        self._check_vote(x, f"approval {step}", deciders, approvers or (), None)

    def _check_vote(
        self,
        x: Execution,
        name: str,
        deciders: ApproverRequirements,
        approvers: Sequence[str],
        attempt: Attempt | None,
    ) -> None:
        """Raise RequestInvalid if the caller's vote would not count, or Conflict if they have already voted."""
        caller = current_caller()
        if caller is None or not caller.role:
            why = (
                "several people decide it"
                if deciders.needed > 1
                else "who has started the execution does not decide it"
            )
            text = f"{name} takes the login of whoever decides, and a link has none: {why}"
            raise RequestInvalid(text, code="not_an_approver", status=403)
        problem = objection(x, deciders, caller.subject, attempt) or self.token_objection(caller, approvers)
        if problem is not None and problem.is_duplicate:
            raise Conflict(f"{name}: {problem.text}")
        if problem is not None:
            text = f"{caller.subject} may not decide {name}: {problem.text}"
            raise RequestInvalid(text, code="not_an_approver", status=403)

    def token_objection(self, caller: Caller, approvers: Sequence[str]) -> VoteObjection | None:
        """Object to a user-created token unless `approvers` lists it by its id.

        This is for approvals that need distinct people: the token may be its creator under another login.
        """
        token = self._coordinator.authorizer.token_of(caller.subject)
        if token is None or not token.external_creator or login_of(caller.subject) in approvers:
            return None
        return VoteObjection(
            f"{token.external_creator} has made this token, and could make more: "
            "it counts only where `approvers` has it by its "
            f"id, as {login_of(caller.subject)}"
        )

    async def check_fork(
        self, origin: Execution, fork: Execution, program: Program, results: Collection[str]
    ) -> None:
        """Raise Conflict if the fork would reuse an approval for something other than what was decided.

        That is the case if the inputs differ, or the result of a step that is not downstream of the approval.
        """
        ids = program.plan.step_ids
        has_other_inputs = fork.context != origin.context
        if not has_other_inputs and not results:
            return
        for step, value in fork.outputs.items():
            if ids[step] in results:
                continue
            after = program.downstream_steps(step)
            others = [name for name in results if ids.index(name) not in after]
            if not has_other_inputs and not others:
                continue
            if await self.was_decided(origin, program, step, value):
                what = "inputs" if has_other_inputs else f"a result of {others[0]}"
                raise Conflict(
                    f"step {ids[step]} was decided, and not for {what} like these: fork from {ids[step]}, or before it"
                )

    async def was_decided(self, x: Execution, program: Program, step: int, value: bytes) -> bool:
        """Return whether the step is a decided approval, or a loop or sub-workflow that may contain one."""
        type_, segment = program.plan.step_types[step], program.segment_of(step)
        has_body = program.segments[segment].body is not None and program.segments[segment].steps[0] == step
        if type_ not in (APPROVAL, "sub_workflow") and not has_body:
            return False
        result = codec.decode(blank_opaque_values(await self._decrypt(x, value)))
        about = result if type(result) is dict else {}
        if type_ == APPROVAL:
            return about.get("by") is not None
        types = program.plan.step_types
        inside = {k for k in range(len(program.segments)) if loop_contains(program, segment, k)}
        if any(types[each] == APPROVAL for k in inside for each in program.segments[k].steps):
            return True
        starts_others = any(types[s] == "sub_workflow" for k in inside for s in program.segments[k].steps)
        if starts_others and any(is_progress_entry(entry) for entry in x.journal):
            return True  # A loop's history was summarized, so its children are unknown.
        texts = [
            e.text or "" for e in x.journal if e.kind == EntryKind.WAITING and e.segment in {segment, *inside}
        ]
        children = {text.removeprefix("child ") for text in texts if text.startswith("child ")}
        if type_ == "sub_workflow" and type(about.get("execution_id")) is str:
            children.add(about["execution_id"])
        for id in sorted(children):
            try:
                child, plan = await self._coordinator.live_or_ended(id)
            except NotFound:
                continue  # The child is no longer stored.
            if APPROVAL in plan.step_types:
                return True
            inner = Program(plan)
            for each, output in child.outputs.items():
                if await self.was_decided(child, inner, each, output):
                    return True
        if starts_others and x.origin is not None:  # A fork inherits the loop's result, but not its history.
            with contextlib.suppress(NotFound):
                origin, plan = await self._coordinator.live_or_ended(x.origin)
                if plan.hash != program.plan.hash:
                    return True  # One of them was migrated, so the loop may have differed.
                return await self.was_decided(origin, program, step, value)
        return False

    async def _decrypt(self, x: Execution, value: bytes) -> bytes:
        with acting_as(None):  # The plaintext is never returned to the caller.
            return value if self.encryption is None else (await self.encryption.values([value], x.tenant))[0]

    async def encrypt_classified(
        self, x: Execution, plan: ControlPlan, steps: Sequence[str] | None, value: bytes
    ) -> bytes:
        """Encrypt a value with the data classes of these steps, unless that was done (see `inbound_encryption_for`).

        The node that received the request normally encrypts it, but may not have known yet that the tenant classifies
        data.
        """
        encryptor = (
            await self._class_encryptor(x, plan, steps)
            if x.key_rows and not may_contain_classified(value)
            else None
        )
        return value if encryptor is None else encryptor.encrypt(await self._decrypt(x, value))

    async def _class_encryptor(
        self, x: Execution, plan: ControlPlan, steps: Sequence[str] | None
    ) -> SignalEncryptor | None:
        entry = inbound_encryption_for(self._coordinator.replica.state, x, plan, steps)
        if entry is None or self.encryption is None:
            return None
        return entry.encryptor(await self.encryption.class_key(x.tenant))

    async def _encrypt(self, x: Execution, value: bytes) -> bytes:
        encryptor = None if self.encryption is None else await self.encryption.encryptor_for_new(x.tenant)
        return value if encryptor is None else encryptor.encrypt(value)

    async def _encrypt_fields(
        self, x: Execution, decision: bytes, encryptor: SignalEncryptor | None
    ) -> bytes:
        if encryptor is None and self.encryption is not None:
            encryptor = await self.encryption.encryptor_for_new(x.tenant)
        fields = fields_of(decision)
        if encryptor is None or fields is None:
            return decision
        return object_of(
            [
                (field, value if field in PLAINTEXT_FIELDS else encryptor.encrypt(value))
                for field, value in fields
            ]
        )

    async def _prepare_decision(
        self, x: Execution, name: str, payload: bytes, steps: Sequence[SignalStep]
    ) -> bytes:
        """Return the payload for these approvals, with the caller's login added. Raises RequestInvalid if it is
        invalid.

        The login stays unencrypted if the replicas need it to count votes.
        """
        plan = self._coordinator.replica.state.definitions[x.plan].plan
        class_encryptor = await self._class_encryptor(x, plan, [each.step for each in steps])
        plain = await self._decrypt(x, payload)
        for each in steps:
            _is_via_signed_link(each, name)  # Check first, so that errors do not reveal the form.
            check_decision(each, name, plain)
        decision, in_part = with_decider(plain, resolve_actor()[0]), any(each.deciders for each in steps)
        return await (
            self._encrypt_fields(x, decision, class_encryptor)
            if in_part or class_encryptor
            else self._encrypt(x, decision)
        )


def _round_of(program: Program, scope: Scope, attempt: Attempt) -> StepLocation:
    return program.plan.step_ids[program.segments[attempt.segment].steps[0]], scope.path


def _unambiguous(
    x: Execution,
    program: Program,
    name: str,
    waiting: Sequence[tuple[Scope, Attempt]],
    rounds: Collection[StepLocation],
) -> list[tuple[Scope, Attempt]]:
    """Return the waiting attempts that may receive a signal without a path. Raises RequestInvalid if there are none.

    An approval in a loop qualifies if the round is in `rounds`, or if no other round has waited for this signal.
    """
    ambiguous = {
        segment
        for segment, count in Counter(attempt.segment for _, attempt in waiting).items()
        if program.scope_of[segment]
        and program.plan.step_types[program.segments[segment].steps[0]] == APPROVAL
        and (count > 1 or has_ended_round(x, program, segment, name))
    }
    found = [
        each for each in waiting if each[1].segment not in ambiguous or _round_of(program, *each) in rounds
    ]
    if found:
        return found
    places = [_round_of(program, *each) for each in waiting]
    shown = format_names([f"step {step} at path {','.join(map(str, path))}" for step, path in places])
    text = (
        f"signal {name} was not accepted, because it does not name a round of the loop. Waiting now: {shown}"
    )
    raise RequestInvalid(text, code="path_required", status=409)


def _is_via_signed_link(each: SignalStep, name: str) -> bool:
    """Return whether the caller uses a signed link. Raises RequestInvalid if the approval does not allow that."""
    caller = current_caller()
    if caller is None or caller.method != "link" or each.asks is None:
        return False
    if not each.asks.link:
        text = f'{name} takes the login of whoever decides: step {each.step} does not say "link": true'
        raise RequestInvalid(text, code="not_an_approver", status=403)
    return True


def _check_not_migrated(x: Execution, program: Program) -> None:
    """Raise Conflict if the execution was migrated during an `await`."""
    if x.plan != program.plan.hash:
        raise Conflict(f"execution {x.id} has migrated meanwhile: send the signal again")


def _has_taken(x: Execution, key: str) -> bool:
    """Return whether the history contains a signal with this idempotency key."""
    return any(
        entry.kind == EntryKind.OPERATION and operation_of(entry).get("_key") == key for entry in x.journal
    )


def _check_early(each: SignalStep, name: str) -> None:
    """Raise RequestInvalid unless the caller is known to be an approver of a step that does not wait yet."""
    if each.approvers is None:
        text = (
            f"signal {name} was not taken: who may decide step {each.step} is computed when it begins to wait, and it "
            "does not wait yet; send it again then"
        )
        raise RequestInvalid(text, code="not_waiting", status=409)
    if not may_decide(each.approvers, current_caller()):
        raise _not_an_approver_error(name, each.approvers)


def _is_admin(caller: Caller | None) -> bool:
    return caller is not None and caller.role == "admin"


class _NotAnApprover(RequestInvalid):
    """The caller is not one of the approvers."""

    def __init__(self, name: str, approvers: Sequence[str]) -> None:
        super().__init__(_not_an_approver_error(name, approvers).message, code="not_an_approver", status=403)
        self.approvers = approvers


def _not_an_approver_error(name: str, approvers: Sequence[str]) -> RequestInvalid:
    who = resolve_actor()[0]
    text = (
        f"{who} may not decide {name}: "
        f"that is for {mask_classified_text(format_names(approvers_for_callers(approvers)))}"
    )
    return RequestInvalid(text, code="not_an_approver", status=403)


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
    coming = {each.display_name() for each in awaited if may_still_wait(x, program, each.segment)} - set(
        waits
    )
    if coming:
        text += f", and may later wait for {format_names(sorted(coming))}"
    return RequestInvalid(text, code=code, status=status)
