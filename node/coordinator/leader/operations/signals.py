"""Signals on the side of the leader: each is judged before it is proposed, so that its sender hears what is wrong.

Nobody waits for it: refused, with what does wait. It is for an approval: only a decision of somebody who may decide
gets into the log, with the login that it is of. Which steps wait, and which may yet, can change before the command is
applied: then it counts for nothing there, and is judged anew (`commands.Signal`).

Part of the coordinator, in a file of its own: it uses the coordinator's parts.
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
from node.language import codec
from node.language.messages import ApproverRequirements, ControlPlan
from node.values.classified_format import mask_classified_text, may_contain_classified
from node.values.encrypted_format import blank_opaque_values
from node.values.references import fields_of, object_of, reference_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

TRIES_MAX: Final = 20
"""Of a signal whose steps go on while it is on its way into the log."""
cached_definitions_max: Final = 10_000
"""Definitions of which it is remembered what their steps wait for: some hundred bytes each."""
StepLocation = tuple[str, tuple[int, ...]]
"""The id of a step, and its loop path."""


class SignalEncryptor(Protocol):
    """See node.values.sealing."""

    def encrypt(self, value: bytes) -> bytes: ...


class SignalEncryption(Protocol):
    """What is needed of `cluster.payloads.opening.Opening`, to read decisions of tenants whose values are sealed."""

    async def encryptor_for_new(self, tenant: str | None = None) -> SignalEncryptor | None: ...

    async def class_key(self, tenant: str) -> bytes: ...

    async def values(self, values: Sequence[bytes], tenant: str | None = None) -> list[bytes]: ...

    async def texts(self, found: list[str], tenant: str | None = None) -> list[str]: ...


class ClassifiedName(str):
    """An approver who was computed of marked values. Callers get `sealed`, or its mask."""

    __slots__ = ("encrypted",)
    encrypted: str

    @classmethod
    def of(cls, name: str, encrypted: str) -> ClassifiedName:
        found = cls(name)
        found.encrypted = encrypted
        return found


def approvers_for_callers(approvers: Sequence[str]) -> list[str]:
    """Each of these once, the marked ones sealed again."""
    return [name.encrypted if isinstance(name, ClassifiedName) else name for name in dict.fromkeys(approvers)]


class _ValidatedSignal(NamedTuple):
    """What may go into the log."""

    payload: bytes
    to: WaitingAttemptKey | None
    segments: list[int] | None


class SignalHandler:
    """Carries signals to the steps that wait for them, and decisions to approvals."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self.encryption: SignalEncryption | None = None
        """None: nothing is sealed here."""
        self._awaited_cache: dict[bytes, tuple[SignalStep, ...] | None] = {}

    def awaited(self, plan: bytes) -> tuple[SignalStep, ...] | None:
        """What the steps of a definition wait for; None when it cannot be told."""
        if plan not in self._awaited_cache:
            definition = self._coordinator.replica.state.definitions.get(plan)
            if definition is None:
                return None
            self.cache_awaited(definition.program, definition.payload)
        return self._awaited_cache[plan]

    def cache_awaited(self, program: Program, payload: bytes) -> None:
        """For `awaited`, also of a definition that the state has not got yet."""
        if len(self._awaited_cache) >= cached_definitions_max:
            self._awaited_cache.clear()
        self._awaited_cache[program.plan.hash] = signal_steps_in(program, payload)

    def receivers(self, x: Execution, plan: ControlPlan, name: str) -> Sequence[str]:
        """Ids of the steps that may take a signal."""
        awaited = self.awaited(x.plan)
        return (
            plan.step_ids if awaited is None else [each.step for each in awaited if each.may_wait_for(name)]
        )

    # ---- signals ----------------------------------------------------------------------------------------------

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
        """Hand an encoded value to the step that waits for `name`; durable when it returns, kept until a step waits. A
        repetition under the same key changes nothing. `at`: it is for this step and loop path alone, and not kept.
        With `require_path` and no `at`, an approval in a loop accepts the signal only in its first round, and only
        while no other round is waiting.

        Raises NotFound; Conflict when the execution has ended or is ending; Overloaded; RequestInvalid when no step
        will wait for it, and when it is to decide an approval and does not, or may not."""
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
                await self._coordinator.read_barrier()  # what was acknowledged may not be known here yet
                is_current = True
                continue
            by = resolve_actor()[0] if self._coordinator.cluster_level() >= 2 else ""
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
        """The execution, and what has become of a signal that it has."""
        waits = sorted(awaited_now(x))[:names_shown_max]
        return replace(self._coordinator._view(x), signal=SignalView(name not in (x.signals or {}), waits))

    async def _send_to_ended(self, id: str, key: str | None) -> ExecutionView:
        """The execution has ended. Whoever repeats what it has taken is told so."""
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
        has_level = state.level >= 2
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
        """For the first of these steps that takes it from whoever sends it."""
        has_level = self._coordinator.replica.state.level >= 2
        others: list[str] = []
        refusal: ThaiyyalError | None = None
        decisions: dict[int, bytes] = {}  # in a loop thousands may wait for it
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
                break  # the first one gets the signal, whoever else waits
        raise refusal or _not_an_approver_error(name, others)

    async def check_approver(
        self, x: Execution, each: SignalStep, attempt: Attempt, *, is_placed: bool
    ) -> None:
        """Raises RequestInvalid if whoever asks may not decide this approval, which waits; Conflict if they have.
        `is_placed`: they mean this one question, and no other with its signal."""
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
        """Who may decide a step that waits, sealed for some tenants. Nobody in particular: whoever may send signals."""
        return current_approvers(self.awaited_by(x, attempt), attempt.approvers, attempt.asked)

    def awaited_by(self, x: Execution, attempt: Attempt) -> SignalStep | None:
        """What the definition says of a step that waits."""
        return next((each for each in self.awaited(x.plan) or () if each.segment == attempt.segment), None)

    async def decrypt_approvers(self, x: Execution, approvers: list[str]) -> list[str]:
        """Opened, for the node itself to compare."""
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

    # ---- values in the place of results -----------------------------------------------------------------------

    async def prepare_replacement_result(
        self, x: Execution, program: Program, step: int, value: bytes, path: tuple[int, ...] = ()
    ) -> bytes:
        """A value that is to take the place of a step's result. That of an approval says who has decided: only who may
        decide gives one, or an admin, and it has their login. Nor does anybody else give that of a loop or a
        sub-workflow, which would pass over the approvals in it. Where several decide, nobody does so alone."""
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
                # computed ones are kept while it waits; deputies may have come in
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
        """Raises RequestInvalid if whoever asks may not decide an approval in this loop, or in its child."""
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
        """Raises RequestInvalid if whoever asks may not decide this approval. `approvers` None: nobody can tell before
        it waits."""
        self._check_alone(x, step, deciders, approvers)
        caller = current_caller()
        if not _is_admin(caller) and (approvers is None or not may_decide(approvers, caller)):
            raise _not_an_approver_error(f"approval {step}", [*(approvers or ()), "admins"])

    def _check_alone(
        self, x: Execution, step: str, deciders: ApproverRequirements | None, approvers: Sequence[str] | None
    ) -> None:
        """Raises RequestInvalid if whoever asks is not enough to decide this approval, whatever role they have."""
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
        """Raises RequestInvalid if whoever asks may not be one of those who decide, Conflict if they have already."""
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
        """Where it matters who is somebody else: a token that a person has made may be that person once more."""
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
        """Raises Conflict when an approval would stand for something else than what was decided: other inputs, or
        another result of a step that does not follow it."""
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
        """Has somebody decided this step, or one that it holds: of its loop, of a sub-workflow?"""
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
            return True  # a loop was summed up: nobody knows any more which executions were started in it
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
                continue  # not kept any more
            if APPROVAL in plan.step_types:
                return True
            inner = Program(plan)
            for each, output in child.outputs.items():
                if await self.was_decided(child, inner, each, output):
                    return True
        if starts_others and x.origin is not None:  # a fork has the result of the loop, and not its history
            with contextlib.suppress(NotFound):
                origin, plan = await self._coordinator.live_or_ended(x.origin)
                if plan.hash != program.plan.hash:
                    return True  # one of them has migrated since: its loop may have been another
                return await self.was_decided(origin, program, step, value)
        return False

    async def _decrypt(self, x: Execution, value: bytes) -> bytes:
        with acting_as(None):  # nothing of it goes to whoever asks
            return value if self.encryption is None else (await self.encryption.values([value], x.tenant))[0]

    async def encrypt_classified(
        self, x: Execution, plan: ControlPlan, steps: Sequence[str] | None, value: bytes
    ) -> bytes:
        """A value for these steps (`marking.entry_of`). The node that took it has sealed it, unless that had not heard
        yet that its tenant marks anything."""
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
        """The payload as these approvals get it: with the login that it is of, which is not sealed where replicas count
        it. Raises RequestInvalid for what decides nothing."""
        plan = self._coordinator.replica.state.definitions[x.plan].plan
        class_encryptor = await self._class_encryptor(x, plan, [each.step for each in steps])
        plain = await self._decrypt(x, payload)
        for each in steps:
            _is_via_signed_link(each, name)  # a stranger learns nothing of a form that is not for them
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
    """Is it by a link to a question that takes one? Raises RequestInvalid where that has not said so."""
    caller = current_caller()
    if caller is None or caller.method != "link" or each.asks is None:
        return False
    if not each.asks.link:
        text = f'{name} takes the login of whoever decides: step {each.step} does not say "link": true'
        raise RequestInvalid(text, code="not_an_approver", status=403)
    return True


def _check_not_migrated(x: Execution, program: Program) -> None:
    """After a wait."""
    if x.plan != program.plan.hash:
        raise Conflict(f"execution {x.id} has migrated meanwhile: send the signal again")


def _has_taken(x: Execution, key: str) -> bool:
    """Does the history have a signal under this key?"""
    return any(
        entry.kind == EntryKind.OPERATION and operation_of(entry).get("_key") == key for entry in x.journal
    )


def _check_early(each: SignalStep, name: str) -> None:
    """Raises RequestInvalid if whoever asks may not decide a step that does not wait yet, or nobody can tell."""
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
    """Whoever asks is none of these approvers."""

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
