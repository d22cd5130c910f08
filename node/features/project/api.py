"""Routes for /v1/project-resources and /v1/dependents."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.query_parameters import Cursor, Limit
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.coordinator.leader.dependents import Dependents
from node.features.project.queries import (
    AssignResourcesMutation,
    ListDependents,
    ListProjectResources,
    ProjectResourceView,
)
from node.features.project.state import ResourceOwner
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Doc, Envelope
from node.schema.pages import Page

TAG: Final = "projects"
TAG_ABOUT: Final = "The projects that own resources, and the dependents of a resource"

_ProjectText = Annotated[str, Meta(min_length=1, max_length=100)]


class ResourceName(Struct, frozen=True, forbid_unknown_fields=True):
    """A resource that `apply` creates. The kind `schedule` includes webhooks and all other triggers."""

    kind: Literal["workflow", "schedule", "calendar", "connection", "budget", "access", "steps"]
    name: Annotated[str, Meta(min_length=1, max_length=400)]


class AssignmentBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The resources that the project with the ID `project` will own. If that is null, they will have no owner.

    `take_ownership` is needed for a resource that another project owns.
    """

    project: _ProjectText | None
    resources: Annotated[list[ResourceName], Meta(max_length=1000)]
    project_name: _ProjectText | None = None
    take_ownership: bool = False


class SkippedResource(Struct, frozen=True):
    """A resource whose owner stays as it is, because you may not change the resource."""

    kind: str
    name: str


@Route(
    "GET /v1/project-resources",
    "listProjectResources",
    Permission.WORKFLOWS,
    problems=(400, 409, 503),
    resource="Some",
)
async def list_project_resources(
    call: Call, *, limit: Limit = 100, cursor: Cursor = None
) -> Annotated[Page[ProjectResourceView], Envelope("ProjectResourcePage", "items")]:
    """List the resources that projects own, sorted by kind and name."""
    call.check_level(LEVEL_0_24, "the owners of resources")
    return await call.call_leader(ListProjectResources(call.caller.tenant, limit, cursor))


@Route(
    "POST /v1/project-resources:assign",
    "assignProjectResources",
    Permission.WRITE,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def assign_project_resources(
    call: Call, body: AssignmentBody
) -> Annotated[list[SkippedResource], Envelope("ProjectAssignment", "skipped")]:
    """Record the project that owns resources. `apply` calls this, and `apply --prune` deletes only what it owns."""
    call.check_level(LEVEL_0_24, "the owners of resources")
    owner = ResourceOwner(body.project, body.project_name or body.project) if body.project else None
    resources: list[tuple[str, str]] = [(each.kind, each.name) for each in body.resources]
    mutation = AssignResourcesMutation(call.caller.tenant, owner, resources, body.take_ownership)
    return [SkippedResource(*each) for each in await call.call_leader(mutation)]


@Route("GET /v1/dependents", "getDependents", Permission.WORKFLOWS, problems=(400, 409, 503), resource="Some")
async def get_dependents(
    call: Call,
    *,
    kind: Annotated[
        Literal["workflow", "schedule", "calendar", "connection", "secret"],
        Doc("The kind of resource. `schedule` includes webhooks and all other triggers."),
    ],
    name: Annotated[str, Doc("The name or ID of the resource.")],
) -> Dependents:
    """List the dependents of a resource, which prevent its deletion."""
    call.check_level(LEVEL_0_24, "lists of dependents")
    return await call.call_leader(ListDependents(call.caller.tenant, kind, name))
