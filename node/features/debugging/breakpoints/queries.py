"""The queries and mutations for breakpoints. Each is authorized by the caller's permissions on the workflow."""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Collection
from contextlib import suppress
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.api.shared.writes.repeated import check_edited_input
from node.authorization.caller import masked_reads, resolve_actor
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of
from node.cluster.classified_data import classified_data
from node.cluster.rpc.queries import LeaderCaller, Mutation, OnceKey, Query
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.operations.approval_bypass import check_edit
from node.coordinator.leader.operations.replacement_values import check_replacement_value
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.run import commands as c
from node.coordinator.run.interventions.operation_rules import is_repetition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.scopes import times_migrated
from node.coordinator.state.refusal import Refusal
from node.errors import (
    Conflict,
    ExpressionInvalid,
    Forbidden,
    NotFound,
    Problem,
    RequestInvalid,
    ThaiyyalError,
)
from node.features.debugging.breakpoints import state
from node.features.debugging.breakpoints.pausing import timer_of
from node.features.debugging.breakpoints.state import BreakpointView, Continue, not_found_message, view_of
from node.features.debugging.breakpoints.table import (
    BREAKPOINTS,
    Breakpoint,
    breakpoint_s_max,
    held_executions_max,
)
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression, references_in
from node.language.v2.expressions.scope import ExpressionError
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

DEFAULT_DURATION_S: Final = 3600.0
DEFAULT_PAUSED_MAX: Final = 10
"""The default number of executions that a breakpoint pauses at a time."""
condition_chars_max: Final = 2000
"""The length limit of a condition, which is sent along with tasks."""
_SHARED_STATE_NAMES: Final = frozenset({"variables", "context"})


def new_id(key: str | None = None) -> str:
    """Return a new breakpoint ID. The same idempotency key gives the same ID, and so the same breakpoint while it
    lasts.
    """
    digest = hashlib.sha256(key.encode(errors="replace")).hexdigest() if key else secrets.token_hex(6)
    return f"bp-{digest[:12]}"


class ListBreakpoints(Query[list[BreakpointView]], frozen=True, tag=1):
    """Lists the breakpoints that the caller may see, oldest first, optionally for one workflow."""

    method = "engine.breakpoints"
    allowed_callers = "any node"
    tenant: str
    workflow_id: str = ""

    async def execute(self, leader: Coordinator) -> list[BreakpointView]:
        sees = leader.authorizer.visibility_filter()
        found = [
            view_of(leader.state, key)
            for key, row in BREAKPOINTS.of(leader.state).items()
            if key[0] == self.tenant
            and row.expires_at > leader.state.now
            and self.workflow_id in ("", row.workflow_id)
            and (sees is None or sees(row.workflow_id))
        ]
        return sorted(found, key=lambda each: (each.created_at, each.id))


class GetBreakpoint(Query[BreakpointView], frozen=True, tag=2):
    """Returns one breakpoint. Raises `NotFound`."""

    method = "engine.breakpoints"
    allowed_callers = "any node"
    tenant: str
    id: str

    async def execute(self, leader: Coordinator) -> BreakpointView:
        _require_breakpoint(leader, self.tenant, self.id)
        return view_of(leader.state, (self.tenant, self.id))


class AddBreakpointMutation(Mutation[BreakpointView], frozen=True, tag=412):
    """Adds a breakpoint with an ID from `new_id`.

    Raises `NotFound`, `Conflict`, or `RequestInvalid` with the field named in `problems`.
    """

    allowed_callers = "any node"
    tenant: str
    id: str
    workflow_id: str
    step: str
    when: str = ""
    for_s: float = DEFAULT_DURATION_S
    most: int = DEFAULT_PAUSED_MAX

    async def execute(self, leader: Coordinator, in_doubt: bool) -> BreakpointView:
        leader.authorizer.check_workflow(self.workflow_id)
        _check_time(self.for_s)
        if not 1 <= self.most <= held_executions_max:
            raise _invalid_field(
                "most", f"a breakpoint can pause 1 to {held_executions_max} executions at a time"
            )
        steps = self._sibling_steps(leader)
        row = Breakpoint(self.workflow_id, self.step, "", self.most, 0.0, resolve_actor("")[0], 0.0)
        if self.when.strip():
            if not leader.authorizer.may(Permission.READ, workflow_of(self.workflow_id)):
                raise Forbidden(
                    f"a condition reads values, so it requires the {Permission.READ} permission on the "
                    "workflow"
                )
            condition = _compile_condition(self.when, steps)
            row = replace(
                row,
                when=self.when,
                results=tuple(sorted(condition.nodes)),
                reads_state=not _SHARED_STATE_NAMES.isdisjoint(condition.names | condition.unfilled),
                classes=classified_data(leader.state).readable_classes(leader, self.tenant),
            )
        command = state.AddBreakpoint(self.tenant, self.id, row, self.for_s)
        view: BreakpointView = await leader.commands.propose(command, size=len(self.when))
        return view

    def _sibling_steps(self, leader: Coordinator) -> set[str]:
        """Return the steps of all versions that contain this step, since older versions may still be running."""
        workflow = leader.state.workflows.get(key_of(self.tenant, self.workflow_id))
        if workflow is None:
            raise NotFound(f"no workflow {self.workflow_id[:100]!r} is registered")
        plans = [leader.state.definitions[each.plan].plan for each in workflow.versions]
        versions = [plan.step_ids for plan in plans]
        if any(
            plan.code_step is not None and plan.step_ids[plan.code_step] == self.step for plan in plans[-1:]
        ):
            calls = ", ".join([id for id in versions[-1] if id != self.step][:10])
            raise _invalid_field(
                "step", f"{self.step} is the workflow function: pause one of its calls ({calls})"
            )
        steps = {step for ids in versions if self.step in ids for step in ids}
        if not steps:
            text = f"workflow {self.workflow_id} has no step {self.step[:100]!r}"
            raise _invalid_field("step", text + _suggestion(self.step[:100], versions[-1]))
        return steps


class ExtendBreakpointMutation(Mutation[BreakpointView], frozen=True, tag=413):
    """Extends a breakpoint to at least `for_s` from now, up to a day after its creation. Raises `NotFound`."""

    allowed_callers = "any node"
    tenant: str
    id: str
    for_s: float = DEFAULT_DURATION_S

    async def execute(self, leader: Coordinator, in_doubt: bool) -> BreakpointView:
        _require_breakpoint(leader, self.tenant, self.id)
        _check_time(self.for_s)
        command = state.ExtendBreakpoint(
            self.tenant,
            self.id,
            self.for_s,
            classified_data(leader.state).readable_classes(leader, self.tenant),
        )
        view: BreakpointView = await leader.commands.propose(command)
        return view


class RemoveBreakpointMutation(Mutation[BreakpointView | None], frozen=True, tag=414):
    """Removes a breakpoint and returns it with the steps that it had paused.

    The result is None if an earlier leader already removed it. Raises `NotFound`. See `remove`.
    """

    allowed_callers = "any node"
    tenant: str
    id: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> BreakpointView | None:
        try:
            _require_breakpoint(leader, self.tenant, self.id)
            command = state.RemoveBreakpoint(self.tenant, self.id, resolve_actor("")[0])
            view: BreakpointView = await leader.commands.propose(command)
        except NotFound:
            if in_doubt:
                return None
            raise
        if view.held:  # resume them before responding; if that fails, the timer does it
            timer = timer_of((self.tenant, self.id), 0.0).key
            with suppress(ThaiyyalError):
                await leader.commands.propose(
                    c.TimerFired(timer.id, timer.segment, timer.path, timer.attempt)
                )
        return view


async def remove(call_leader: LeaderCaller, tenant: str, id: str) -> BreakpointView:
    """Remove a breakpoint durably, and return it with the steps that it had paused. Raises `NotFound`."""
    with masked_reads():
        before = await call_leader(GetBreakpoint(tenant, id))
    return await call_leader(RemoveBreakpointMutation(tenant, id)) or before


class ContinueExecutionMutation(Mutation[ExecutionView], frozen=True, tag=410):
    """Resumes an execution's paused steps: all of them, or those selected by `step` or `path`.

    If exactly one is selected, `input` replaces its input. Raises `NotFound`, or a `Conflict` that lists the paused
    steps or explains why the input cannot be edited.
    """

    allowed_callers = "any node"
    execution_id: str
    step: str = ""
    path: tuple[int, ...] | None = None
    input: BigValue | None = None
    by: str = ""
    reason: str = ""
    key: OnceKey = ""
    repeat_writes: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        id = self.execution_id
        x = await leader.executions.find(id)
        if not x.status and not is_repetition(x, self.key):
            command = await self._command(leader, x)
            try:
                x = await leader.commands.propose(command, size=len(command.input or b"") + len(self.reason))
            except NotFound:
                x = await leader.executions.find(id)
            else:
                return await leader.executions.view_by_id(id)
        if not is_repetition(x, self.key):
            raise Conflict(f"execution {id} is already {x.status}")
        return await leader.executions.view_by_id(id)

    async def _command(self, leader: Coordinator, x: Execution) -> Continue:
        by, claimed_by = resolve_actor(self.by)
        selection = self.step, self.path, self.input
        command = Continue(x.id, *selection, by, self.reason, self.key, claimed_by, times_migrated(x))
        if self.input is None:
            return command
        check_replacement_value(self.input, leader.settings.value_bytes_max)
        program = leader.state.definitions[x.plan].program
        try:
            [(scope, attempt, step)] = command.selected_attempts(x, program)
        except Refusal as refusal:
            raise Conflict(refusal.message) from None
        number = program.plan.step_ids.index(step)
        await check_edit(leader.state, leader.replacements, x, number, scope.path)
        leader.authorizer.check_intervention(x.workflow_id)
        place = program.paused_input_source(number)
        if isinstance(place, int) and place >= 0:
            value = await leader.replacements.prepare_replacement_result(
                x, program, place, self.input, scope.path
            )
        else:
            value = await leader.signal_cipher.encrypt_for_steps(x, program.plan, None, self.input)
        if not self.repeat_writes:
            await check_edited_input(leader, x, program, attempt.segment, scope.path)
        # pin the step that the edit was authorized for
        return replace(command, step=step, path=scope.path, input=value)


# ---- helpers that run on the leader ------------------------------------------------------------------------


def _require_breakpoint(leader: Coordinator, tenant: str, id: str) -> None:
    row = BREAKPOINTS.of(leader.state).get_active((tenant, id), leader.state.now)
    if row is None:
        raise NotFound(not_found_message(id))
    try:
        leader.authorizer.check_workflow(row.workflow_id)
    except NotFound:
        raise NotFound(not_found_message(id)) from None


def _invalid_field(field: str, text: str) -> RequestInvalid:
    return RequestInvalid(f"{field}: {text}", problems=[Problem(field, text)])


def _check_time(for_s: float) -> None:
    if not 0 < for_s <= breakpoint_s_max:
        raise _invalid_field(
            "for_s", f"a breakpoint must last more than 0 and at most {breakpoint_s_max:.0f} seconds"
        )


def _suggestion(step: str, steps: Collection[str]) -> str:
    matches = get_close_matches(step, sorted(steps), n=3)
    if matches:
        return f"; did you mean {' or '.join(matches)}?"
    return f"; it has {', '.join(list(steps)[:10])}{' …' if len(steps) > 10 else ''}"


def _compile_condition(text: str, steps: Collection[str]) -> CompiledExpression:
    """Compile a condition. Raises `RequestInvalid`, or `ExpressionInvalid` with the position of the error."""
    if len(text) > condition_chars_max:
        raise _invalid_field(
            "when", f"it has {len(text)} characters (limit condition_chars_max: {condition_chars_max})"
        )
    try:
        condition = compile_expression(text)
        if condition.secrets:
            raise ExpressionError("a condition cannot read secrets", max(text.find("secrets"), 0))
        for step, start, *_ in references_in(text):
            if step not in steps:
                raise ExpressionError(
                    f"the workflow has no step {step!r}{_suggestion(step, sorted(steps))}", start
                )
    except ExpressionError as error:
        raise ExpressionInvalid(error.reason, position=error.position, field="when") from None
    return condition
