"""A `sub_workflow` that is held at a breakpoint has no child yet, by whose approvals a skip would be judged."""

from __future__ import annotations

from node.coordinator.definitions import Compiled
from node.coordinator.leader.started import Child, children_of
from node.coordinator.run.breakpoints import held_in
from node.coordinator.run.decisions import APPROVAL
from node.coordinator.state.state import Definition, Execution, State
from node.errors import Conflict
from node.tenants import key_of, name_of


def check_no_approval_ahead(state: State, x: Execution, step: str, path: tuple[int, ...]) -> None:
    """Raises Conflict if this step is held, and some version of what it would start, however deep, has an approval."""
    if not any(stop.step == step and scope.path == path for scope, _, stop in held_in(x)):
        return
    ahead = [child for child in _children(state.definitions[x.plan]) if child.step == step]
    seen: set[bytes] = set()
    while ahead:
        for plan in _plans_of(state, x.tenant, ahead.pop()) - seen:
            seen.add(plan)
            if APPROVAL in state.definitions[plan].plan.step_types:
                raise Conflict(
                    f"step {step} is not skipped while it is held: what it starts may ask for an approval; "
                    "let it go on, and whoever may decide that can skip it then"
                )
            ahead += _children(state.definitions[plan])


def _children(definition: Definition) -> list[Child]:
    return children_of(Compiled(definition.plan.hash, definition.payload, definition.plan, b"", ""))


def _plans_of(state: State, tenant: str, child: Child) -> set[bytes]:
    """A computed name may be that of any workflow that begins so."""
    names = [child.name]
    if child.name is None:
        names = [id for owner, id in map(name_of, state.workflows) if owner == tenant and child.may_be(id)]
    found = [state.workflows.get(key_of(tenant, name)) for name in names if name]
    return {version.plan for each in found if each is not None for version in each.versions}
