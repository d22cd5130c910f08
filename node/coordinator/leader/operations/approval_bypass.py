"""Prevents users from bypassing an approval by skipping or editing a paused step.

Breakpoints and pauses give access to steps before they start. A step *needs approval* if it is an approval, or if it is
a loop or `sub_workflow` that may reach one, at any depth and in any version of the workflows that it starts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from node.authorization.tenants import key_of, name_of
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.operations.replacement_checks import ReplacementChecks
from node.coordinator.leader.versions.child_workflows import ChildWorkflow, child_workflows_of
from node.coordinator.run.approvals.decisions import APPROVAL
from node.coordinator.run.interventions.operation_rules import cannot_supply_result
from node.coordinator.state.executions.approval_request import DECIDED
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at, scopes_of
from node.coordinator.state.state import State, StoredDefinition
from node.errors import Conflict


def check_skip(
    state: State, x: Execution, step: int, path: tuple[int, ...], *, by_admin: bool = False
) -> None:
    """Raise Conflict if skipping the step could bypass an approval.

    One case is a step that has not started and would start a workflow with an approval. There is no child yet whose
    approvers could authorize the skip. An admin may skip such a step, unless it is paused at a breakpoint.

    The other case is a step at a breakpoint that chooses a port or feeds another step of its task, if any step of its
    execution or of an ancestor needs approval.
    """
    program = state.definitions[x.plan].program
    segment, id = program.segment_of(step), program.plan.step_ids[step]
    scope = scope_at(x, program, segment, path)
    attempt = scope.attempts.get(segment) if scope is not None else None
    if scope is None or attempt is None:
        return
    stop = attempt.stop if attempt.stop is not None and attempt.stop.step == id else None
    if stop is None and by_admin:
        return
    is_paused = stop is not None and bool(stop.by)
    has_started = attempt.stage in (Stage.CHILD, Stage.LOOP) or attempt.resume is not None or attempt.failures
    if (is_paused or not has_started) and _step_with_child_approval(state, x, _with_bodies(program, [step])):
        raise Conflict(
            f"step {id} cannot be skipped before it starts, because the workflow that it starts may require an "
            "approval; let it continue, and an approver can skip it then"
        )
    if is_paused and cannot_supply_result(program, segment, step, scope.outputs) is not None:
        for each, _ in _with_ancestors(state, x, path):
            if _step_needing_approval(state, each, set(state.definitions[each.plan].plan.step_ids)):
                raise Conflict(
                    f"step {id} cannot be skipped, because it decides which steps run next, and an approval is also "
                    "involved; let it continue unchanged, or fork the execution"
                )


def check_no_downstream_approval(state: State, x: Execution, step: int) -> None:
    """Raise Conflict if the paused step that is being edited, or a step that its result may reach, needs approval."""
    plan = state.definitions[x.plan].plan
    cannot = f"the input of step {plan.step_ids[step]} cannot be edited"
    if plan.step_types[step] == APPROVAL:
        raise Conflict(f"{cannot}: the approvers would see different data than the downstream steps receive")
    below = x
    for each, _ in _with_ancestors(state, x, ()):
        program = state.definitions[each.plan].program
        for at in [step] if each is x else _waiting_for(program, each, below.id):
            if found := _step_needing_approval(state, each, _reachable_steps(program, at)):
                raise Conflict(
                    f"{cannot}: that could bypass the approval at step {found}{_execution_suffix(each, x)}; fork the "
                    "execution with another result instead"
                )
        below = each


async def check_edit(
    state: State, replacements: ReplacementChecks, x: Execution, step: int, path: tuple[int, ...]
) -> None:
    """Raise Conflict if editing the step's input could bypass or invalidate an approval.

    In addition to `check_no_downstream_approval`, this looks for a decided approval outside loops or in an iteration
    that encloses the step, in this execution and its live ancestors. The approver decided on the basis of the original
    inputs.
    """
    check_no_downstream_approval(state, x, step)
    id = state.definitions[x.plan].plan.step_ids[step]
    for each, at in _with_ancestors(state, x, path):
        if decided := await _decided_approval_in_scope(state, replacements, each, at):
            raise Conflict(
                f"the input of step {id} cannot be edited: step {decided}{_execution_suffix(each, x)} was already "
                f"decided, based on the original input; let it continue unchanged, or fork from {decided} and cancel "
                "this execution"
            )


def _execution_suffix(each: Execution, x: Execution) -> str:
    return "" if each is x else f" of execution {each.id}"


def _with_ancestors(
    state: State, x: Execution, path: tuple[int, ...]
) -> Iterator[tuple[Execution, tuple[int, ...]]]:
    """Yield the execution and its live ancestors, each with the loop path at which it started its child."""
    yield x, path
    if x.parent is not None and x.parent.id in state.executions:
        yield from _with_ancestors(state, state.executions[x.parent.id], x.parent.path)


def _waiting_for(program: Program, x: Execution, child: str) -> list[int]:
    """Return the step that waits for this child's result, as a list that is empty if none does."""
    attempts = [attempt for scope in scopes_of(x) for attempt in scope.attempts.values()]
    waiting = [each for each in attempts if each.stage == Stage.CHILD and each.name == child]
    return [program.segments[each.segment].steps[0] for each in waiting]


def _reachable_steps(program: Program, step: int) -> set[str]:
    """Return the step and all steps downstream. In a loop, these include later iterations and the steps after it."""
    while body := program.scope_of[program.segment_of(step)]:
        step = program.segments[program.loop_of[body]].steps[0]
    return _with_bodies(program, [step, *program.downstream_steps(step)])


def _with_bodies(program: Program, steps: Iterable[int]) -> set[str]:
    found = set()
    for step in steps:
        found.add(program.plan.step_ids[step])
        segment = program.segments[program.segment_of(step)]
        if segment.body is not None and step == segment.steps[0]:
            found.update(program.steps_in(segment.body))
    return found


def _step_needing_approval(state: State, x: Execution, steps: set[str]) -> str:
    """Return one of the steps that is an approval or starts a workflow with one, or ""."""
    plan = state.definitions[x.plan].plan
    types = zip(plan.step_ids, plan.step_types, strict=True)
    return next(
        (id for id, type in types if type == APPROVAL and id in steps), ""
    ) or _step_with_child_approval(state, x, steps)


def _step_with_child_approval(state: State, x: Execution, steps: set[str]) -> str:
    """Return one of the steps that starts a workflow with an approval, or ""."""
    pending = [(child.step, child) for child in _children(state.definitions[x.plan]) if child.step in steps]
    seen: set[bytes] = set()
    while pending:
        step, child = pending.pop()
        for plan in _plans_of(state, x.tenant, child) - seen:
            seen.add(plan)
            if APPROVAL in state.definitions[plan].plan.step_types:
                return step
            pending += [(step, each) for each in _children(state.definitions[plan])]
    return ""


def _children(definition: StoredDefinition) -> list[ChildWorkflow]:
    return child_workflows_of(
        CompiledDefinition(definition.plan.hash, definition.payload, definition.plan, b"", "")
    )


def _plans_of(state: State, tenant: str, child: ChildWorkflow) -> set[bytes]:
    """Return the plans of all versions that the child may run. A computed name matches any workflow with
    its prefix.
    """
    names = [child.name]
    if child.name is None:
        names = [id for owner, id in map(name_of, state.workflows) if owner == tenant and child.may_be(id)]
    found = [state.workflows.get(key_of(tenant, name)) for name in names if name]
    return {version.plan for each in found if each is not None for version in each.versions}


async def _decided_approval_in_scope(
    state: State, replacements: ReplacementChecks, x: Execution, path: tuple[int, ...]
) -> str:
    """Return a step in the enclosing scopes that is or contains a decided approval, or ""."""
    program = state.definitions[x.plan].program
    ids = program.plan.step_ids
    for approval in x.closed or ():  # Includes approvals whose task has not reported yet.
        if approval.status == DECIDED and approval.path == path[: len(approval.path)]:
            return ids[program.segments[approval.segment].steps[0]]
    enclosing = [scope for scope in scopes_of(x) if scope.path == path[: len(scope.path)]]
    for step, value in [each for scope in enclosing for each in scope.outputs.items()]:
        if await replacements.was_decided(x, program, step, value):
            return ids[step]
    return ""
