"""`client.projects`: the projects that own resources, and the dependents of a resource."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode, decode_all
from thaiyyal._transport.paging import page_query


@dataclass(frozen=True, slots=True)
class ResourceName:
    """The kind of a resource, such as `workflow` or `schedule`, and its name."""

    kind: str
    name: str


@dataclass(frozen=True, slots=True)
class ProjectResource:
    """A resource, with the ID and the name of the project that owns it."""

    kind: str
    name: str
    project: str
    project_name: str


@dataclass(frozen=True, slots=True)
class Dependents:
    """The dependents of a resource. `others` counts those that you may not see, or that exceed the limit."""

    items: tuple[ResourceName, ...]
    others: int
    can_force: bool
    """False if a dependent cannot exist without the resource, so that not even `force` deletes it."""


class ProjectCalls:
    """The methods of `client.projects`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def resources(
        self, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[ProjectResource, ...], str | None]:
        """Return a page of the resources that projects own, and the cursor for the next page."""
        response = await self._connection.call(
            "GET", "/v1/project-resources", query=page_query(limit, cursor)
        )
        return decode_all(ProjectResource, response["items"]), response["cursor"]

    async def assign(
        self,
        project: str | None,
        resources: Sequence[tuple[str, str]],
        *,
        project_name: str | None = None,
        take_ownership: bool = False,
    ) -> tuple[ResourceName, ...]:
        """Make a project the owner of up to 1,000 resources, given as (kind, name). With None, they get no owner.

        Returns those that were skipped, because you may not change them. Without `take_ownership`, the call fails with
        `conflict` if another project owns one.
        """
        body = {
            "project": project,
            "project_name": project_name,
            "resources": [{"kind": kind, "name": name} for kind, name in resources],
            "take_ownership": take_ownership,
        }
        response = await self._connection.call("POST", "/v1/project-resources:assign", body=body)
        return decode_all(ResourceName, response["skipped"])

    async def dependents(self, kind: str, name: str) -> Dependents:
        """Return the dependents of a `workflow`, `schedule`, `calendar`, `connection` or `secret`."""
        query = {"kind": kind, "name": name}
        return decode(Dependents, await self._connection.call("GET", "/v1/dependents", query=query))
