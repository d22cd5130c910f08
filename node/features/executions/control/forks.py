"""Creates forks: validates the request like a start, builds the fork's record, and proposes it.

A fork from a step is built here, from the record of the original execution. If that record is not enough, or the fork
starts from an event, or the workflow is code, a `ForkPlanner` computes it from the recording.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakValueDictionary

import msgspec
from msgspec.structs import replace

from node.api.shared.function_replays import DATA_ERASED, FunctionReplayer
from node.api.shared.writes.repeated import check_fork, with_writes_of_relatives
from node.api.shared.writes.report import report_writes, with_steps_in_doubt
from node.authorization.caller import current_caller, resolve_actor
from node.authorization.permissions import Permission
from node.cluster.classified_data import classified_data
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import DRAFT_SUFFIX, ExecutionView, StartRequest
from node.coordinator.leader.operations.fork_planner import ForkPlanner, PreparedFork, parse_step_in_round
from node.coordinator.leader.operations.reruns import check_not_refused
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.leader.security.token_permission import may_create_tokens
from node.coordinator.leader.security.value_guard import ValueGuard
from node.coordinator.leader.versions.definition_checks import (
    check_analytics_access,
    check_feature_levels,
    check_no_mistakes,
    check_packages_usable,
)
from node.coordinator.operations import ForkOperation, ForkPreview
from node.coordinator.run import commands as c
from node.coordinator.run.commands.interventions import CHANGED, Intervene
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.run.lifecycle.business_keys import uncombined_inputs
from node.coordinator.run.recordings.recorded_events import InheritedValues
from node.coordinator.run.retries.findings import supplied_results
from node.coordinator.run.sagas.inheritance import handler_refusal
from node.coordinator.state.effects import StartAccepted
from node.coordinator.state.executions.execution import Execution, decode_execution, encode_execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.flow_control.slots import workflow_name
from node.coordinator.state.state import decode_control
from node.errors import Conflict, NotFound, NotRecorded, RequestInvalid, TooLarge
from node.language import codec
from node.language.analysis.state_uses import StateUse
from node.language.messages import ControlPlan, NewDataKey
from node.telemetry.trace_ids import normalize_trace
from node.values.encrypted_format import is_opaque
from node.values.input_binding import bind_opaque_inputs
from node.values.policy_keys import compute_keys_or_shared, require_supplied_keys
from node.values.references import ReferenceInvalid, fields_of, object_of
from thaiyyal.workflows.declarations import EXACT_RESULT

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class _Target(NamedTuple):
    """The definition that a fork runs. `compiled` is None if it is that of the original execution."""

    program: Program
    workflow_id: str
    version: int | None
    compiled: CompiledDefinition | None = None


class _Prepared(NamedTuple):
    """A fork that is ready to be proposed. `made` is None if it was built from a step, without the recording."""

    x: Execution
    plan: ControlPlan
    row: NewDataKey | None
    made: PreparedFork | None
    compiled: CompiledDefinition | None


class _OriginLocks:
    """Runs the forks of one execution in turn, so that the consent check of each sees the earlier ones."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def of(self, id: str) -> asyncio.Lock:
        """Return the lock of an execution, which exists for as long as a request uses it."""
        return self._locks.setdefault(id, asyncio.Lock())


async def fork(coordinator: Coordinator, id: str, operation: ForkOperation, key: str) -> ExecutionView:
    """Fork an execution, and return the view of the fork. Repeating it with the same key has no effect."""
    _, plan = await coordinator.executions.live_or_ended(id)  # Raises NotFound unless the caller can see it.
    is_checked = not operation.repeat_writes and any(Program(plan).has_effects)
    async with coordinator.singleton(_OriginLocks).of(id) if is_checked else nullcontext():
        return await _create(coordinator, id, operation, key)


async def _create(coordinator: Coordinator, id: str, operation: ForkOperation, key: str) -> ExecutionView:
    state = coordinator.replica.state
    if (existing := await _existing_fork(coordinator, operation.id)) is not None:
        return existing
    origin, own_plan = await _origin(coordinator, id, operation)
    refusal = coordinator.starts.refusal(origin.tenant)
    if refusal is not None:
        raise refusal
    # A key with `~` was generated by the node that received the request.
    own_key = key if key and not key.startswith("~") else None
    digest, earlier = _digest(id, operation), state.dedupe.get((origin.tenant, own_key or ""))
    # Do not build the fork again: the recording may be gone by now.
    if own_key is not None and earlier is not None and earlier.digest == digest:
        known = state.executions.get(earlier.execution_id)
        return (
            coordinator.executions.view(known)
            if known
            else await coordinator.executions.ended_view(earlier.execution_id)
        )
    x, plan, row, made, compiled = await _prepare(coordinator, origin, own_plan, operation)
    if not operation.repeat_writes:
        await check_fork(
            coordinator,
            origin,
            Program(own_plan),
            x,
            Program(plan),
            known=made.forecast if made is not None else None,
            preview=lambda: _planner(coordinator).forecast(coordinator, id, x, list(operation.results)),
        )
    by, claimed_by = resolve_actor(operation.by)
    command = c.Fork(
        x.id,
        encode_execution(x),
        operation.step,
        x.tenant,
        by,
        operation.reason,
        own_key,
        digest,
        claimed_by,
        row,
    )
    size = len(command.record)
    if size > coordinator.settings.value_bytes_max:
        raise TooLarge(f"execution {x.id} holds {size} bytes (limit value_bytes_max)")
    if made is not None or operation.is_paused:
        command = c.ForkAt(**msgspec.structs.asdict(command), is_paused=operation.is_paused)
    if made is not None:
        inherited = msgspec.msgpack.decode(made.inherited, type=InheritedValues) if made.inherited else None
        at, reused, given = made.forecast.at, made.forecast.counts["kept"], tuple(operation.results)
        command = replace(command, at=at, kept=reused, given=given, inherited=inherited)
        size += len(made.inherited)
    if compiled is None:
        first = await coordinator.definitions.command_to_restore(origin, plan)
    else:
        first = coordinator.definitions.command_to_put(compiled)
    size += len(first.payload) + len(first.control) if first is not None else 0
    if (existing := await _existing_fork(coordinator, operation.id)) is not None:
        return existing  # A retry of this request created it in the meantime.
    proposed: c.Command = command
    if operation.changes:
        about = (
            f"{CHANGED}{', '.join(operation.changes)}: execution {id}, {command.audit_description().about}"
        )
        proposed = Intervene(command, about)
    answer: StartAccepted = await coordinator.commands.propose(proposed, size=size, first=first)
    if answer.execution is not None:
        return coordinator.executions.view(answer.execution)
    return await coordinator.executions.ended_view(answer.id)


async def _existing_fork(coordinator: Coordinator, id: str) -> ExecutionView | None:
    """Return the fork if it already exists. The command itself detects only a duplicate that is live."""
    known = coordinator.replica.state.executions.get(id)
    if known is not None:
        return coordinator.executions.view(known)
    try:
        return view_of(
            *await coordinator.executions.ended(id), nobody_runs, meters=coordinator.executions.meters
        )
    except NotFound:
        return None


async def forecast(coordinator: Coordinator, id: str, operation: ForkOperation) -> ForkPreview:
    """Preview a fork without changing anything. Raises the same errors as `fork`, except for capacity limits."""
    origin, own_plan = await _origin(coordinator, id, operation)
    x, plan, _, made, compiled = await _prepare(coordinator, origin, own_plan, operation)
    if compiled is None:
        await coordinator.definitions.command_to_restore(origin, plan)
    if made is not None:
        found = made.forecast
    else:
        found = await _planner(coordinator).forecast(coordinator, id, x, list(operation.results))
    found = await with_writes_of_relatives(coordinator, found, x, Program(plan))
    return with_steps_in_doubt(found, await report_writes(coordinator, origin, Program(own_plan)))


async def check_accepts_values(coordinator: Coordinator, id: str, operation: ForkOperation) -> None:
    """Raise the error of a fork whose definition is refused, or that may not be given inputs or results."""
    origin, plan = await _origin(coordinator, id, operation)
    await _target(coordinator, origin, Program(plan), operation)
    classified_data(coordinator.state).check_fork_accepts_values(coordinator.state, origin, plan)


def _planner(coordinator: Coordinator) -> ForkPlanner:
    planners = coordinator.state.extensions[ForkPlanner]
    if not planners:
        raise NotRecorded(
            "this node cannot read recordings, because it was built without the debugging feature"
        )
    return planners[0]


async def _origin(
    coordinator: Coordinator, id: str, operation: ForkOperation
) -> tuple[Execution, ControlPlan]:
    """Authorize the fork, and return a snapshot of the original execution with its plan."""
    origin, plan = await coordinator.executions.live_or_ended(id)
    coordinator.authorizer.check_workflow(origin.workflow_id, also=Permission.START)
    if operation.changes:
        coordinator.authorizer.check_intervention(origin.workflow_id)
    return decode_execution(encode_execution(origin)), plan


def _digest(id: str, operation: ForkOperation) -> bytes:
    """Return the request digest that is stored with the idempotency key."""
    values = [operation.inputs, sorted(operation.results.items())]
    fields = [id, operation.step, *([operation.digest] if operation.digest else values)]
    if operation.needs_recording or operation.is_paused:
        fields += [operation.at, operation.path, operation.workflow, operation.version, operation.is_paused]
    return hashlib.sha256(msgspec.msgpack.encode(fields)).digest()[:16]


async def _prepare(
    coordinator: Coordinator, origin: Execution, plan: ControlPlan, operation: ForkOperation
) -> _Prepared:
    if operation.inputs is None:
        check_not_refused(origin)
    own, state = Program(plan), coordinator.replica.state
    if refusal := handler_refusal(own, operation.step):
        raise Conflict(refusal)
    if origin.saga is not None and origin.saga.outcome and not origin.status:
        raise Conflict(
            f"execution {origin.id} is running its compensations or finally steps: fork it when it has ended"
        )
    target = await _target(coordinator, origin, own, operation)
    program = target.program
    inputs, state_uses = await _bind_inputs(coordinator, origin, target, operation.inputs)
    results = await _replacement_results(coordinator, origin, target, operation.results)
    x: Execution | str = ""
    if not operation.needs_recording and own.function_segment < 0:
        x = build_fork(
            origin,
            own,
            operation.step,
            id=operation.id,
            inputs=inputs,
            results=results,
            state_uses=state_uses,
        )
    made, request = None, replace(operation, results=results)
    if isinstance(x, str):
        made = await _fork_from_recording(coordinator, origin, target, request, inputs, refusal=x)
    elif _loses_progress(origin, own, operation.step):
        with suppress(NotRecorded, Conflict):  # The fork then needs consent for the writes that it repeats.
            made = await _fork_from_recording(coordinator, origin, target, request, inputs, refusal="")
    if made is not None:
        x = decode_execution(made.record)
        await _check_decisions(coordinator, origin, own, target, made)
        x.id, x.workflow_id, x.workflow_version = operation.id, target.workflow_id, target.version
        if target.compiled is not None:
            x.timeout_s = program.plan.max_execution_time_s or 0.0
    assert not isinstance(x, str), "the recording has replaced a refusal"
    if made is None:
        await coordinator.replacements.check_fork(origin, x, own, results)
    x.trace = normalize_trace(operation.trace)
    x.by_admin = x.by_admin or may_create_tokens(coordinator.authorizer, current_caller())
    x.keys = _policy_keys(origin, own, x, program, operation)
    x.context = uncombined_inputs(program, _without_exact_result(x.context))
    key = classified_data(state).fork_key(state, origin, plan, x, operation)
    _set_business_key(coordinator, origin, own, x, program, is_classified=key is not None)
    if operation.inputs is not None and program.function_segment >= 0:
        compiled = target.compiled or await coordinator.definition_cache.compiled(
            await coordinator.definitions.payload_of(origin), origin.plan
        )
        await coordinator.type_checks.check_inputs(x.tenant, compiled, inputs, key)
    if x.calls is not None and x.calls.calls:
        await _check_replay(coordinator, origin, x, target, key)
    return _Prepared(x, program.plan, key, made, target.compiled)


def _loses_progress(origin: Execution, program: Program, step: str) -> bool:
    """Return whether `build_fork`, which inherits only finished tasks, would drop results that do not depend on `step`.

    These are supplied results, the iterations of unfinished loops, and a loop or child with writes in the step's task.
    """
    ids = program.plan.step_ids
    number = ids.index(step)
    segment = program.segments[program.segment_of(number)]
    loops = [*(origin.kept or ()), *[at for at, each in origin.attempts.items() if each.loop is not None]]
    loops += [segment.index] if segment.effect == "wait" and program.has_effects[segment.index] else []
    supplied = {id for id, _ in supplied_results(origin)}
    for each in program.segments if supplied else ():
        if not each.scope and each.body is not None and not supplied.isdisjoint(program.steps_in(each.body)):
            loops.append(each.index)
    steps = {program.segments[at].steps[0] for at in loops}
    steps.update(
        [each.steps[-1] for each in program.segments if not each.scope and ids[each.steps[-1]] in supplied]
    )
    return bool(steps - {number} - program.downstream_steps(number))


async def _check_replay(
    coordinator: Coordinator, origin: Execution, x: Execution, target: _Target, key: NewDataKey | None
) -> None:
    """Raise Conflict unless the function of the fork makes the calls whose results it inherits."""
    payload = target.compiled.payload if target.compiled else await coordinator.definitions.payload_of(origin)
    error = (await coordinator.singleton(FunctionReplayer).replay(x, payload, new_key=key)).error
    if error is not None and error.code == DATA_ERASED:
        raise Conflict(f"execution {origin.id} cannot be forked: {error.message}")
    if error is not None:
        first = target.program.first_steps[target.program.function_segment]
        raise Conflict(
            "the fork would not make the calls whose results it reuses: fork from the first call that differs, or "
            f"from {first} to start again ({error.message})"
        )


# ---- The definition ----------------------------------------------------------------------------------------


async def _target(
    coordinator: Coordinator, origin: Execution, own: Program, operation: ForkOperation
) -> _Target:
    """Resolve the definition that the fork runs.

    A different definition must pass the checks of a start. An inline one gets the permissions of an inline workflow.
    """
    state, caller, tenant = coordinator.replica.state, current_caller(), origin.tenant
    if operation.workflow is not None:
        # The new steps can read the original values.
        coordinator.authorizer.check_workflow(origin.workflow_id, also=Permission.READ)
        compiled = await coordinator.definition_cache.compiled(operation.workflow)
        if compiled.plan != origin.plan:
            check_no_mistakes(state, tenant, compiled)
            check_packages_usable(state, tenant, compiled)
        request = StartRequest(
            execution_id=operation.id, workflow=operation.workflow, tenant=tenant, by=caller
        )
        workflow_id, version = coordinator.inline_workflows.identity(request, compiled)
        state.extensions.only(ValueGuard).check_definition(coordinator.state, tenant, workflow_id, compiled)
        if caller is not None and caller.permission:
            coordinator.authorizer.check_sub_workflows(caller, "", compiled)
            check_analytics_access(coordinator.authorizer, caller, compiled)
        classified_data(state).check_inline_fork(coordinator, origin)
    elif operation.version is not None:
        if not origin.workflow_version or origin.workflow_id.endswith(DRAFT_SUFFIX):
            raise Conflict(
                f"execution {origin.id} ran an inline workflow, which has no versions; send a workflow "
                "definition instead"
            )
        workflow_id, version = origin.workflow_id, operation.version
        compiled = await coordinator.workflows.compiled_version(
            coordinator.workflows.version_for_start(tenant, workflow_id, version)
        )
    else:
        return _Target(own, origin.workflow_id, origin.workflow_version)
    check_feature_levels(coordinator.state, compiled)
    stored, put = (
        state.definitions.get(compiled.plan),
        coordinator.definitions.command_to_put(compiled, anyway=True),
    )
    assert put is not None
    program = Program(stored.plan if stored is not None else decode_control(put.control))
    await classified_data(state).check_fork_classification(
        coordinator,
        origin,
        own.plan,
        classified_data(state).classification_of(state, tenant, workflow_id, compiled.control),
    )
    return _Target(program, workflow_id, version, compiled)


async def _bind_inputs(
    coordinator: Coordinator, origin: Execution, target: _Target, given: bytes | None
) -> tuple[bytes | None, tuple[StateUse, ...]]:
    """Return the inputs with their defaults (None to keep the original ones), and the steps' uses of shared state."""
    program, compiled, is_stored = target.program, target.compiled, given is None
    if compiled is not None and given is None:
        given = origin.context or (b"\x80" if compiled.bind is not None else None)
    if compiled is None:
        if given is None and not (
            program.language_version > 1 and any(each.shared_state for each in program.segments)
        ):
            return None, ()
        compiled = await coordinator.definition_cache.compiled(
            await coordinator.definitions.payload_of(origin), origin.plan
        )
    try:
        if given is not None and compiled.bind is not None:
            given = bind_opaque_inputs(compiled.bind, given, is_stored=is_stored)
    except ReferenceInvalid as error:
        raise RequestInvalid(f"the inputs are not a valid value: {error}", status=400) from None
    return given, compiled.state_uses


def _without_exact_result(inputs: bytes | None) -> bytes | None:
    """Remove the mark of node/language/exact_results.py, because a fork has no parent."""
    name = codec.encode(EXACT_RESULT)
    fields = fields_of(inputs) if inputs is not None and name in inputs else None
    return inputs if fields is None else object_of([each for each in fields if each[0] != name])


def _policy_keys(
    origin: Execution, own: Program, x: Execution, program: Program, operation: ForkOperation
) -> list[str] | None:
    """Return the values of the fork's policy keys."""
    if operation.keys is not None:
        return require_supplied_keys(program.keys, operation.keys, operation.inputs, x.context) or None
    if operation.inputs is None and x.context is not None and is_opaque(x.context):
        # The inputs are unchanged but unreadable here, so reuse their keys.
        known = dict(zip(own.keys, origin.keys or (), strict=False))
        if missing := [text for text in program.keys if text not in known]:
            raise Conflict(
                f"the policy key {missing[0]} is new, and the inputs are encrypted or large; send the inputs again"
            )
        return [known[text] for text in program.keys] or None
    return compute_keys_or_shared(program.keys, x.context, x.tenant, x.id) if program.keys else None


def _set_business_key(
    coordinator: Coordinator,
    origin: Execution,
    own: Program,
    x: Execution,
    program: Program,
    *,
    is_classified: bool,
) -> None:
    """Give the fork the key that its origin was started with, or else the value of `policy.key` for its inputs."""
    is_inherited = bool(origin.business_key) and not own.business_key_in(origin.keys)
    key = origin.business_key if is_inherited else program.business_key_in(x.keys)
    if program.plan.key is not None and not key and origin.business_key:
        raise RequestInvalid(f"the inputs give no valid value for policy.key ({program.plan.key})")
    workflow = workflow_name(x.workflow_id, program.plan.hash)
    x.business_key = coordinator.starts.options.stored_key(
        x.tenant, workflow, key, is_classified=is_classified
    )
    if program.plan.key is not None and x.keys:
        x.keys = [*x.keys[:-1], "" if is_inherited else x.business_key]


# ---- Results -----------------------------------------------------------------------------------------------


async def _replacement_results(
    coordinator: Coordinator, origin: Execution, target: _Target, results: dict[str, bytes]
) -> dict[str, bytes]:
    """Validate and complete the supplied step results. Unknown step names are checked when the record is built."""
    program, found = target.program, dict(results)
    ids = program.plan.step_ids
    if target.compiled is not None and results:
        coordinator.signal_steps.cache_awaited(program, target.compiled.payload)
        origin = replace(origin, plan=program.plan.hash, attempts={}, scopes=None)
    for name, value in results.items():
        id, path = parse_step_in_round(name, ids)
        if id in ids:
            found[name] = await coordinator.replacements.prepare_replacement_result(
                origin, program, ids.index(id), value, path, compiled=target.compiled
            )
    return found


async def _fork_from_recording(
    coordinator: Coordinator,
    origin: Execution,
    target: _Target,
    operation: ForkOperation,
    inputs: bytes | None,
    *,
    refusal: str,
) -> PreparedFork:
    """Build the fork from the recording. `refusal` explains why the original record was not enough."""
    program = target.program
    if refusal and operation.step not in program.plan.step_ids:
        raise Conflict(refusal)
    for name in operation.results:
        _check_result_name(program, name)
    if refusal and program.scope_of[program.segment_of(program.plan.step_ids.index(operation.step))]:
        raise Conflict(f"{refusal}, or specify the loop iteration with `path`")
    compiled, bound = target.compiled, origin.context if inputs is None else inputs
    payload = await coordinator.definitions.payload_of(origin) if compiled is None else compiled.payload
    try:
        return await _planner(coordinator).prepare(
            coordinator, origin.id, operation, payload, program.plan, bound
        )
    except NotRecorded as error:
        if refusal:
            raise Conflict(f"{refusal} ({error.message})") from None
        raise


def _check_result_name(program: Program, name: str) -> None:
    ids = program.plan.step_ids
    id, path = parse_step_in_round(name, ids)
    if id not in ids:
        raise Conflict(f"cannot set a result for step {id!r}: the workflow has no such step")
    depth, body = 0, program.scope_of[program.segment_of(ids.index(id))]
    while body:
        depth, body = depth + 1, program.scope_of[program.loop_of[body]]
    if depth != len(path):
        where = f"in {depth} loop{'s' * (depth > 1)}" if depth else "not in a loop"
        raise Conflict(f"step {id} is {where}, so its result must be named like {id}{'[0]' * depth}")


async def _check_decisions(
    coordinator: Coordinator, origin: Execution, own: Program, target: _Target, made: PreparedFork
) -> None:
    """Raise Conflict if the fork would reuse an approval for something other than what was decided."""
    bare = replace(origin, journal=[], origin=None)
    for each in made.decidable:
        is_known = not each.is_whole and each.step in own.plan.step_ids
        x, program = (origin, own) if is_known else (bare, target.program)
        if await coordinator.replacements.was_decided(
            x, program, program.plan.step_ids.index(each.step), each.value
        ):
            name = each.step + "".join([f"[{index}]" for index in each.path])
            raise Conflict(
                f"step {name} was decided before your change to {each.what}: fork from {name} or from an earlier step"
            )
