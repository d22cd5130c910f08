"""Creates forks: validates the request like a start, builds the fork's record, and proposes it.

A fork from a step is built here, from the record of the original execution. If that record is not enough, or the fork
starts from an event, another process computes it from the recording (see replay/forks/).
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec.structs import replace

from node.authorization.permissions import Permission
from node.caller import current_caller
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import DRAFT_SUFFIX, ExecutionView, StartRequest
from node.coordinator.leader.admission.inline_workflow import inline_workflow_identity
from node.coordinator.leader.admission.starts import may_create_tokens
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.leader.reads.write_report import report_writes, with_steps_in_doubt
from node.coordinator.leader.security.classification import (
    check_classification,
    check_fork_values,
    classification_of,
    forked_key,
)
from node.coordinator.leader.security.key_release import first_forbidden_class
from node.coordinator.leader.versions.registry import (
    check_analytics_access,
    check_declared_classification,
    check_feature_levels,
    definition_to_put,
)
from node.coordinator.operations import ForkOperation, ForkPreview
from node.coordinator.replay.forks.graph import parse_step_in_round
from node.coordinator.replay.forks.job import ForecastForkJob, PreparedFork, PrepareForkJob
from node.coordinator.run import commands as c
from node.coordinator.run.commands.executions import MESSAGE_REFUSED
from node.coordinator.run.commands.interventions import CHANGED, as_intervention
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.run.recordings.recorded_events import InheritedValues
from node.coordinator.state.effects import StartAccepted
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import Execution, decode_control, decode_execution, encode_execution
from node.coordinator.state.tables import encode as encode_control
from node.errors import Conflict, Forbidden, NotFound, NotRecorded, RequestInvalid, TooLarge
from node.feature_levels import EXTENDED_FIELDS_LEVEL, RECORDING_LEVEL
from node.language.analysis.state_uses import StateUse
from node.language.messages import ControlPlan, NewDataKey, WorkflowClassification
from node.language.packages.pins import missing_package_message
from node.telemetry.trace_ids import normalize_trace
from node.values.encrypted_format import is_opaque
from node.values.input_binding import bind_opaque_inputs
from node.values.policy_keys import compute_keys_or_shared, require_supplied_keys
from node.values.references import ReferenceInvalid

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


def check_not_refused(x: Execution) -> None:
    """Raise Conflict if steps would run with inputs that the workflow has rejected."""
    if x.starter is not None and x.error is not None and x.error.code == MESSAGE_REFUSED and not x.error.node:
        raise Conflict(
            f"the inputs of execution {x.id} were refused: fork it with others, or mend the schedule or the workflow "
            f"and then `thaiyyal-node schedules run {x.starter.name} --delivery {x.id}`"
        )


async def definition_to_restore(
    coordinator: Coordinator, x: Execution, plan: ControlPlan
) -> c.PutDefinition | None:
    """Return the definition that a retry or fork must propose first, or None if the state has it.

    Raises Conflict if the definition or one of its packages is no longer stored.
    """
    for pin in plan.packages:
        if pin not in coordinator.state.packages:
            raise Conflict(f"execution {x.id} cannot run again: {missing_package_message(pin)}")
    if coordinator._leader.has_definition(x.plan):
        return None
    return c.PutDefinition(x.plan, await _payload_of(coordinator, x), encode_control(plan))


async def _payload_of(coordinator: Coordinator, x: Execution) -> bytes:
    try:
        return await coordinator.fetch_plan(x.plan)
    except NotFound:
        raise Conflict(f"the definition of execution {x.id} is not kept any more") from None


async def fork(coordinator: Coordinator, id: str, operation: ForkOperation, key: str) -> ExecutionView:
    """Fork an execution, and return the view of the fork. See `Coordinator.operate`."""
    state = coordinator.replica.state
    if (existing := await _existing_fork(coordinator, operation.id)) is not None:
        return existing
    origin, plan = await _origin(coordinator, id, operation)
    refusal = coordinator._start_refusal(origin.tenant)
    if refusal is not None:
        raise refusal
    # A key with `~` was generated by the node that received the request.
    own_key = key if key and not key.startswith("~") else None
    digest, earlier = _digest(id, operation), state.dedupe.get((origin.tenant, own_key or ""))
    # Do not build the fork again: the recording may be gone by now.
    if own_key is not None and earlier is not None and earlier.digest == digest:
        known = state.executions.get(earlier.execution_id)
        return coordinator._view(known) if known else await coordinator._ended_view(earlier.execution_id)
    x, plan, row, made, compiled = await _prepare(coordinator, origin, plan, operation)
    by, claimed_by = coordinator.caller_names(operation.by)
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
        first = await definition_to_restore(coordinator, origin, plan)
    else:
        first = definition_to_put(coordinator, compiled)
    size += len(first.payload) + len(first.control) if first is not None else 0
    if made is not None and (existing := await _existing_fork(coordinator, operation.id)) is not None:
        return existing  # A retry of this request created it in the meantime.
    proposed: c.Command = command
    if operation.changes:
        about = (
            f"{CHANGED}{', '.join(operation.changes)}: execution {id}, {command.audit_description().about}"
        )
        proposed = as_intervention(command, about, coordinator.cluster_level())
    answer: StartAccepted = await coordinator.propose(proposed, size=size, first=first)
    if answer.execution is not None:
        return coordinator._view(answer.execution)
    return await coordinator._ended_view(answer.id)


async def _existing_fork(coordinator: Coordinator, id: str) -> ExecutionView | None:
    """Return the fork if it already exists. The command itself detects only a duplicate that is live."""
    known = coordinator.replica.state.executions.get(id)
    if known is not None:
        return coordinator._view(known)
    try:
        return view_of(*await coordinator._ended(id), nobody_runs)
    except NotFound:
        return None


async def forecast(coordinator: Coordinator, id: str, operation: ForkOperation) -> ForkPreview:
    """Preview a fork without changing anything. Raises the same errors as `fork`, except for capacity limits."""
    origin, own_plan = await _origin(coordinator, id, operation)
    x, plan, _, made, compiled = await _prepare(coordinator, origin, own_plan, operation)
    if compiled is None:
        await definition_to_restore(coordinator, origin, plan)
    if made is not None:
        found = made.forecast
    else:
        found = await coordinator.replays.run_job(
            ForecastForkJob(id, encode_execution(x), list(operation.results))
        )
    return with_steps_in_doubt(found, await report_writes(coordinator, origin, Program(own_plan)))


async def _origin(
    coordinator: Coordinator, id: str, operation: ForkOperation
) -> tuple[Execution, ControlPlan]:
    """Authorize the fork, and return a snapshot of the original execution with its plan."""
    origin, plan = await coordinator.live_or_ended(id)
    coordinator.authorizer.check_workflow(origin.workflow_id, also=Permission.START)
    if operation.changes:
        coordinator.authorizer.check_intervention(origin.workflow_id)
    if operation.needs_recording_level:
        coordinator.check_level(RECORDING_LEVEL)
    return decode_execution(encode_execution(origin)), plan


def _digest(id: str, operation: ForkOperation) -> bytes:
    """Return the request digest that is stored with the idempotency key."""
    values = [operation.inputs, sorted(operation.results.items())]
    fields = [id, operation.step, *([operation.digest] if operation.digest else values)]
    if operation.needs_recording_level:
        fields += [operation.at, operation.path, operation.workflow, operation.version, operation.is_paused]
    return hashlib.sha256(msgspec.msgpack.encode(fields)).digest()[:16]


async def _prepare(
    coordinator: Coordinator, origin: Execution, plan: ControlPlan, operation: ForkOperation
) -> _Prepared:
    if operation.inputs is None:
        check_not_refused(origin)
    own, state = Program(plan), coordinator.replica.state
    target = await _target(coordinator, origin, own, operation)
    program = target.program
    inputs, state_uses = await _bind_inputs(coordinator, origin, target, operation.inputs)
    results = await _replacement_results(coordinator, origin, target, operation.results)
    x: Execution | str = ""
    if not operation.needs_recording:
        x = build_fork(
            origin,
            own,
            operation.step,
            id=operation.id,
            inputs=inputs,
            results=results,
            state_uses=state_uses,
        )
    made = None
    if isinstance(x, str):
        made = await _fork_from_recording(
            coordinator, origin, target, replace(operation, results=results), inputs, refusal=x
        )
        x = decode_execution(made.record)
        await _check_decisions(coordinator, origin, own, target, made)
        x.id, x.workflow_id, x.workflow_version = operation.id, target.workflow_id, target.version
        if target.compiled is not None:
            x.timeout_s = program.plan.max_execution_time_s or 0.0
    else:
        await coordinator.signals.check_fork(origin, x, own, results)
    x.trace = normalize_trace(
        operation.trace, with_state=coordinator.cluster_level() >= EXTENDED_FIELDS_LEVEL
    )
    x.by_admin = x.by_admin or may_create_tokens(coordinator, current_caller())
    x.keys = _policy_keys(origin, own, x, program, operation)
    given = msgspec.msgpack.decode(operation.row, type=NewDataKey) if operation.row else None
    if operation.inputs is not None or operation.results:
        check_fork_values(state, origin, plan, given, has_results=bool(operation.results))
    return _Prepared(x, program.plan, forked_key(state, origin, x, given), made, target.compiled)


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
        compiled = await coordinator._definitions.compiled(operation.workflow)
        request = StartRequest(
            execution_id=operation.id, workflow=operation.workflow, tenant=tenant, by=caller
        )
        workflow_id, version = inline_workflow_identity(coordinator, request, compiled)
        check_declared_classification(coordinator, tenant, workflow_id, compiled)
        if caller is not None and caller.asks:
            coordinator.authorizer.check_sub_workflows(caller, "", compiled)
            check_analytics_access(coordinator, caller, compiled)
        if closed := first_forbidden_class(coordinator, origin.key_rows or ()):
            raise Forbidden(
                f"execution {origin.id} holds data of the class {closed}, which you may not see, and a definition of "
                "your own could send it anywhere: register it, and fork with its `version`"
            )
    elif operation.version is not None:
        if not origin.workflow_version or origin.workflow_id.endswith(DRAFT_SUFFIX):
            raise Conflict(
                f"the workflow of execution {origin.id} was sent along, and has no versions: send another"
            )
        workflow_id, version = origin.workflow_id, operation.version
        compiled = await coordinator._compiled_version(coordinator._version(tenant, workflow_id, version))
    else:
        return _Target(own, origin.workflow_id, origin.workflow_version)
    check_feature_levels(coordinator, compiled)
    stored, put = state.definitions.get(compiled.plan), definition_to_put(coordinator, compiled, anyway=True)
    assert put is not None
    program = Program(stored.plan if stored is not None else decode_control(put.control))
    await _check_classification(
        coordinator, origin, own.plan, classification_of(state, tenant, workflow_id, compiled.control)
    )
    return _Target(program, workflow_id, version, compiled)


async def _check_classification(
    coordinator: Coordinator, origin: Execution, plan: ControlPlan, new: WorkflowClassification | None
) -> None:
    """Raise Conflict if the new definition classifies its data differently.

    A fork inherits encrypted values unchanged, and its key row follows that of the original execution.
    """
    if new is not None:
        await check_classification(coordinator, origin.tenant, new)
    old = (
        classification_of(coordinator.replica.state, origin.tenant, origin.workflow_id, plan)
        or WorkflowClassification()
    )
    declared = new or WorkflowClassification()
    if (old.subjects, old.inputs) != (declared.subjects, declared.inputs) or (
        new is not None and not origin.key_rows
    ):
        raise Conflict(
            f"this definition marks its data otherwise than that of execution {origin.id} (`class`, `subject`), and a "
            "fork seals and unseals nothing: start it anew"
        )


async def _bind_inputs(
    coordinator: Coordinator, origin: Execution, target: _Target, given: bytes | None
) -> tuple[bytes | None, tuple[StateUse, ...]]:
    """Return the inputs with their defaults (None to keep the original ones), and the steps' uses of shared state."""
    program, compiled = target.program, target.compiled
    if compiled is not None and given is None:
        given = origin.context or (b"\x80" if compiled.bind is not None else None)
    if compiled is None:
        if given is None and not (program.level > 1 and any(each.shared_state for each in program.segments)):
            return None, ()
        compiled = await coordinator._definitions.compiled(
            await _payload_of(coordinator, origin), origin.plan
        )
    try:
        if given is not None and compiled.bind is not None:
            given = bind_opaque_inputs(compiled.bind, given)
    except ReferenceInvalid as error:
        raise RequestInvalid(f"the inputs are no value: {error}", status=400) from None
    return given, compiled.state_uses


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
                f"the policy key {missing[0]} is new, and the inputs are sealed or large: give them again"
            )
        return [known[text] for text in program.keys] or None
    return compute_keys_or_shared(program.keys, x.context, x.tenant, x.id) if program.keys else None


# ---- Results -----------------------------------------------------------------------------------------------


async def _replacement_results(
    coordinator: Coordinator, origin: Execution, target: _Target, results: dict[str, bytes]
) -> dict[str, bytes]:
    """Validate and complete the supplied step results. Unknown step names are checked when the record is built."""
    program, signalling, found = target.program, coordinator.signals, dict(results)
    ids = program.plan.step_ids
    if target.compiled is not None and results:
        signalling.cache_awaited(program, target.compiled.payload)
        origin = replace(origin, plan=program.plan.hash, attempts={}, scopes=None)
    for name, value in results.items():
        id, path = parse_step_in_round(name, ids)
        if id in ids:
            found[name] = await signalling.prepare_replacement_result(
                origin, program, ids.index(id), value, path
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
    if refusal and (
        coordinator.cluster_level() < RECORDING_LEVEL or operation.step not in program.plan.step_ids
    ):
        raise Conflict(refusal)
    for name in operation.results:
        _check_result_name(program, name)
    if refusal and program.scope_of[program.segment_of(program.plan.step_ids.index(operation.step))]:
        raise Conflict(f"{refusal}, or say in which round, with `path`")
    job = PrepareForkJob(
        origin.id,
        await _payload_of(coordinator, origin) if target.compiled is None else target.compiled.payload,
        encode_control(program.plan),
        origin.context if inputs is None else inputs,
        operation.at,
        operation.step,
        operation.path,
        operation.results,
        operation.inputs is not None,
        coordinator.settings.limits.journal_max // 2,
        coordinator.settings.value_bytes_max,
    )
    try:
        return await coordinator.replays.run_job(job)
    except NotRecorded as error:
        if refusal:
            raise Conflict(f"{refusal} ({error.message})") from None
        raise


def _check_result_name(program: Program, name: str) -> None:
    ids = program.plan.step_ids
    id, path = parse_step_in_round(name, ids)
    if id not in ids:
        raise Conflict(f"the workflow has no step {id!r}: it cannot be given a result")
    depth, body = 0, program.scope_of[program.segment_of(ids.index(id))]
    while body:
        depth, body = depth + 1, program.scope_of[program.loop_of[body]]
    if depth != len(path):
        where = f"in {depth} loop{'s' * (depth > 1)}" if depth else "in no loop"
        raise Conflict(f"step {id} stands {where}: its result is named like {id}{'[0]' * depth}")


async def _check_decisions(
    coordinator: Coordinator, origin: Execution, own: Program, target: _Target, made: PreparedFork
) -> None:
    """Raise Conflict if the fork would reuse an approval for something other than what was decided."""
    bare = replace(origin, journal=[], origin=None)
    for each in made.decidable:
        is_known = not each.is_whole and each.step in own.plan.step_ids
        x, program = (origin, own) if is_known else (bare, target.program)
        if await coordinator.signals.was_decided(
            x, program, program.plan.step_ids.index(each.step), each.value
        ):
            name = each.step + "".join([f"[{index}]" for index in each.path])
            raise Conflict(
                f"step {name} was decided, and not for {each.what} like these: fork from {name}, or before it"
            )
