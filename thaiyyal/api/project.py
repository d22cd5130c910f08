"""`client.projects`: the projects that own resources, and the dependents of a resource."""

from __future__ import annotations

from collections.abc import Sequence

from thaiyyal._generated.project import Dependents as Dependents
from thaiyyal._generated.project import ProjectRequests
from thaiyyal._generated.project import ProjectResource as ProjectResource
from thaiyyal._generated.project import ResourceName as ResourceName
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode_all


class ProjectCalls(ProjectRequests):
    """The methods of `client.projects`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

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
