"""Leader queries and mutations for the owners and the dependents of resources."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Struct

from node.authorization.evaluator import CLUSTER, TENANT, PolicyResource
from node.authorization.permissions import Permission
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.dependents import Dependents
from node.coordinator.state.references import row_references
from node.errors import AgreementNeeded, Forbidden, LoginTooOld, NotFound
from node.features.project import state
from node.features.project.state import OWNERS, ResourceOwner
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Doc, schema_name
from node.schema.pages import Page

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LIST_MAX: Final = 1000
_EXTRA_PERMISSIONS: Final = {
    "budget": (Permission.CLUSTER_ADMIN, CLUSTER),
    "access": (Permission.ACCESS, TENANT),
}


@schema_name("ProjectResource")
class ProjectResourceView(Struct, frozen=True, array_like=True):
    """A resource, and the project that owns it."""

    kind: str
    name: str
    project: Annotated[str, Doc("The ID of the project.")]
    project_name: Annotated[str, Doc("The name that the project had when it last applied the resource.")]


class ListProjectResources(Query[Page[ProjectResourceView]], frozen=True, tag=1):
    """Lists the resources that have an owner and that the caller may see, sorted by kind and name."""

    method = "engine.projects"
    allowed_callers = "any node"
    tenant: str
    limit: int
    cursor: str | None

    async def execute(self, leader: Coordinator) -> Page[ProjectResourceView]:
        rows, limit = OWNERS.of(leader.state), min(self.limit, _LIST_MAX)
        after, things = tuple((self.cursor or "").split(" ", 1)), _PolicyResources(leader, self.tenant)
        keys = sorted(
            [key async for key in scan_in_chunks(rows) if key[0] == self.tenant and key[1:] > after]
        )
        items: list[ProjectResourceView] = []
        async for key in scan_in_chunks(keys):
            if (row := rows.get(key)) is not None and leader.authorizer.may_read(things.of(key[1], key[2])):
                if len(items) == limit:
                    return Page(items, f"{items[-1].kind} {items[-1].name}")
                items.append(ProjectResourceView(key[1], key[2], row.project, row.project_name))
        return Page(items, None)


class ListDependents(Query[Dependents], frozen=True, tag=2):
    """Returns the dependents that would prevent the deletion of a resource. Raises `NotFound` or `Forbidden`."""

    method = "engine.projects"
    allowed_callers = "any node"
    tenant: str
    kind: str
    name: str

    async def execute(self, leader: Coordinator) -> Dependents:
        finder = leader.dependents
        if not leader.authorizer.may_read(_PolicyResources(leader, self.tenant).of(self.kind, self.name)):
            return finder.visible(())  # A hidden resource looks like one that does not exist.
        return finder.visible(await finder.references(self.tenant, self.kind, [self.name]))


class AssignResourcesMutation(Mutation[list[tuple[str, str]]], frozen=True, tag=660):
    """Assigns the resources that the caller may change, and returns the others. Raises `Conflict`.

    The owner's `apply --prune` may later delete a resource, so assigning it needs the same permission and approvals.
    """

    feature_level = LEVEL_0_24
    allowed_callers = "any node"
    tenant: str
    owner: ResourceOwner | None
    resources: list[tuple[str, str]]
    takes_ownership: bool

    async def execute(self, leader: Coordinator, in_doubt: bool) -> list[tuple[str, str]]:
        things = _PolicyResources(leader, self.tenant)
        allowed: list[tuple[str, str]] = []
        skipped: list[tuple[str, str]] = []
        for kind, name in self.resources:
            try:
                leader.authorizer.check(things.of(kind, name))
                is_allowed = kind not in _EXTRA_PERMISSIONS or leader.authorizer.may(
                    *_EXTRA_PERMISSIONS[kind]
                )
            except AgreementNeeded, LoginTooOld:
                raise
            except Forbidden, NotFound:
                is_allowed = False
            (allowed if is_allowed else skipped).append((kind, name))
        if allowed:
            command = state.AssignResources(self.tenant, self.owner, allowed, self.takes_ownership)
            await leader.commands.propose(command, size=len(repr(allowed)))
        return skipped


class _PolicyResources:
    """Maps a resource to the one on which access rules decide about it, such as a trigger to its workflow."""

    def __init__(self, leader: Coordinator, tenant: str) -> None:
        self._leader = leader
        self._tenant = tenant
        self._workflows: dict[tuple[str, str], str] | None = None

    def of(self, kind: str, name: str) -> PolicyResource:
        if kind in ("workflow", "connection", "secret"):
            return PolicyResource(kind.capitalize(), name)
        if kind == "budget":  # TENANT:PERIOD or TENANT:PERIOD:WORKFLOW
            workflow = "".join(name.split(":", 2)[2:])
        else:
            if self._workflows is None:
                self._workflows = {
                    (each.kind.replace("webhook", "schedule"), each.name): each.workflow
                    for each in row_references(self._leader.state, self._tenant, "workflow")
                }
            workflow = self._workflows.get((kind, name), "")
        return PolicyResource("Workflow", workflow) if workflow else TENANT
