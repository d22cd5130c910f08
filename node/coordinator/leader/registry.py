"""Registered workflows and their versions, on the side of the leader."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.caller import acting_as, current_caller
from node.coordinator.definitions import Compiled, Need
from node.coordinator.engine import WorkflowView
from node.coordinator.leader.fitting import for_its_nodes
from node.coordinator.leader.marking import check_marks, marks_of
from node.coordinator.leader.views import workflow_view
from node.coordinator.run import commands as c
from node.coordinator.run.marking import is_from_before
from node.coordinator.state.state import State, Version
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotFound, Problem, RequestInvalid, Unavailable
from node.tenants import key_of, name_of, own_tenant
from node.values.binding import bind_beside_references
from node.values.marking import classes_in
from workflow.classes.written import workflow_classes_max
from workflow.messages import Marks

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


async def register_workflow(
    coordinator: Coordinator,
    *,
    workflow_id: str,
    payload: bytes,
    name: str = "",
    description: str = "",
    if_version: int | None = None,
    if_hash: str | None = None,
    signers: tuple[str, ...] = (),
) -> WorkflowView:
    """Equal content gives the same version again. `signers`: whose signatures of id and payload the leader has checked;
    what a caller says of that counts for nothing."""
    caller = current_caller()
    with acting_as(caller and replace(caller, signers=signers)):
        coordinator.rights.check_workflow(workflow_id)
    if signers:
        coordinator.check_level(7)
    compiled = await coordinator._definitions.compiled(payload)
    check_needs(coordinator, compiled)
    check_written(coordinator, own_tenant(), workflow_id if coordinator.state.level < 8 else "", compiled)
    if (marks := marks_of(coordinator.state, own_tenant(), "", compiled.control)) is not None:
        await check_marks(coordinator, own_tenant(), marks)
        _check_few_classes(coordinator.state, workflow_id, compiled.plan, marks)
    if caller is not None and caller.asks:
        coordinator.rights.check_started_by(caller, workflow_id, compiled)
    first = definition_to_put(coordinator, compiled)
    size = 0 if first is None else len(first.payload) + len(first.control)
    command = c.RegisterWorkflow(
        key_of(own_tenant(), workflow_id), compiled.plan, name, description, if_version, if_hash, signers
    )
    if why := command.why_late(coordinator.replica.state.workflows.get(command.workflow_id)):
        raise Conflict(why)
    if coordinator.cluster_level() < 6:  # other replicas would not read the fields
        command = replace(command, if_version=None, if_hash=None)
    version: Version = await coordinator.propose(
        command,
        size=size + len(name) + len(description),
        first=first,
    )
    return workflow_view(
        workflow_id, version, coordinator.replica.state.definitions[version.plan], payload=True
    )


def _check_few_classes(state: State, workflow_id: str, plan: bytes, own: Marks) -> None:
    """Of a new version; one that is there may be registered again."""
    workflow = state.workflows.get(key_of(own_tenant(), workflow_id))
    if workflow is not None and any(each.plan == plan for each in workflow.versions):
        return
    count = len(classes_in(own, state.marks.get((own_tenant(), workflow_id))))
    if count > workflow_classes_max:
        text = (
            f"with its kept marks the workflow has {count} classes (limit: {workflow_classes_max}); let some values "
            f"share one, or change the marks: thaiyyal-node data mark {workflow_id}"
        )
        raise RequestInvalid(text, code="workflow_invalid", status=422, problems=[Problem("", text)])


def check_needs(coordinator: Coordinator, compiled: Compiled) -> None:
    """Raises Conflict, Unavailable for what a member of an earlier release would not load, or would get wrong."""
    for need in compiled.needs:
        _check_need(coordinator, need)


def _check_need(coordinator: Coordinator, need: Need) -> None:
    try:
        coordinator.check_level(need.level)
    except (Conflict, Unavailable) as error:
        raise type(error)(f"{need.what}; {error.message}") from None


def check_written(coordinator: Coordinator, tenant: str, workflow_id: str, compiled: Compiled) -> None:
    """Raises RequestInvalid for wrong marks; Conflict, Unavailable for a subject that could not count yet. A version of
    this workflow from before the marks passes."""
    written, state = compiled.written, coordinator.state
    if not (written.wrong or written.subjects or written.item_subjects):
        return
    if state.level >= 8 and not written.wrong:
        return
    if is_from_before(state, tenant, workflow_id, compiled.plan):
        return
    if state.level >= 8:
        problems = [Problem(each.path, each.message) for each in written.wrong]
        text = f"{problems[0].path}: {problems[0].message}"
        raise RequestInvalid(text, code="workflow_invalid", status=422, problems=problems)
    if written.subjects or written.item_subjects:
        _check_need(coordinator, Need(8, "subject", "it has `subject`"))


def definition_to_put(
    coordinator: Coordinator, compiled: Compiled, *, anyway: bool = False
) -> c.PutDefinition | None:
    """None: the state has it, with its marks. Below level 8 it has none: older replicas would drop them."""
    state, marks = coordinator.state, compiled.control.marks
    is_there = not anyway and coordinator._leader.has_definition(compiled.plan)
    if is_there and (marks is None or state.level < 8 or state.definitions[compiled.plan].plan.marks):
        return None
    control = for_its_nodes(coordinator, compiled).control_bytes
    if marks is not None and state.level < 8:
        control = encode(replace(compiled.control, marks=None))
    return c.PutDefinition(compiled.plan, compiled.payload, control)


def get_workflow(coordinator: Coordinator, workflow_id: str, version: int | None = None) -> WorkflowView:
    """`version` None: the newest. Raises NotFound."""
    coordinator.rights.check_workflow(workflow_id)
    found = coordinator._version(own_tenant(), workflow_id, version)
    return workflow_view(workflow_id, found, coordinator.replica.state.definitions[found.plan], payload=True)


def list_workflows(
    coordinator: Coordinator, *, limit: int = 100, cursor: str | None = None
) -> tuple[list[WorkflowView], str | None]:
    """The newest version of each, by id, and where to go on."""
    state = coordinator.replica.state
    limit = max(1, min(limit, coordinator.settings.list_limit_max))
    own = own_tenant()
    kept = ((key, *name_of(key)) for key in state.workflows)
    names = sorted(name for _, tenant, name in kept if tenant == own and (cursor is None or name > cursor))
    sees = coordinator.rights.sees()
    if sees is not None:
        names = [name for name in names if sees(name)]
    page = names[:limit]
    views = []
    for name in page:
        newest = state.workflows[key_of(own, name)].versions[-1]
        views.append(workflow_view(name, newest, state.definitions[newest.plan], payload=False))
    return views, page[-1] if len(names) > limit else None


async def delete_workflow(coordinator: Coordinator, workflow_id: str) -> None:
    """Executions of it go on. Raises NotFound."""
    coordinator.rights.check_workflow(workflow_id)
    await coordinator.propose(c.DeleteWorkflow(key_of(own_tenant(), workflow_id)))


def version(coordinator: Coordinator, tenant: str, workflow_id: str, version: int | None) -> Version:
    """Of a registered workflow; None for the newest. Raises NotFound."""
    workflow = coordinator.replica.state.workflows.get(key_of(tenant, workflow_id))
    if workflow is None:
        raise NotFound(f"no workflow {workflow_id!r} is registered")
    if version is None:
        return workflow.versions[-1]
    for found in workflow.versions:
        if found.version == version:
            return found
    raise NotFound(f"workflow {workflow_id!r} has no version {version}")


async def check_inputs(
    coordinator: Coordinator, tenant: str, workflow_id: str, number: int | None, inputs: bytes | None
) -> None:
    """Raises what a start with these inputs would: NotFound, RequestInvalid."""
    compiled = await compiled_version(coordinator, version(coordinator, tenant, workflow_id, number))
    if compiled.bind is not None:
        bind_beside_references(compiled.bind, inputs)


async def compiled_version(coordinator: Coordinator, version: Version) -> Compiled:
    """As a start needs it."""
    payload = coordinator.replica.state.definitions[version.plan].payload
    return await coordinator._definitions.compiled(payload, version.plan)
