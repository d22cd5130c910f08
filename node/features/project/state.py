"""The replicated table of the resources that projects own, and the command that assigns them."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.row_movers import RowLimit, RowMover
from node.coordinator.state.tables import Rows, Table
from node.schema.feature_levels import LEVEL_0_24

project_resources_max: Final = 200_000
"""The limit on resources that have an owner, across all tenants."""


class ResourceOwner(Struct, frozen=True, array_like=True, gc=False):
    """The ID of the project that owns a resource, and the name that the project had when it last applied it."""

    project: str
    project_name: str


class _OwnerRows(Rows[tuple[str, str, str], ResourceOwner]):
    __slots__ = ()

    def resource_deleted(self, tenant: str, kind: str, name: str) -> None:
        self.drop((tenant, kind, name))


OWNERS: Final = Table(
    "project_resources",
    "tenant TEXT, kind TEXT, name TEXT, row BLOB",
    _OwnerRows,
    home="tenant",
    mover=RowMover(limit=RowLimit("project_resources_max", lambda _: project_resources_max)),
)


class AssignResources(Command, frozen=True, tag=660):
    """Makes a project the owner of resources, given as (kind, name). Without `owner`, they get no owner."""

    feature_level = LEVEL_0_24
    tenant: str
    owner: ResourceOwner | None
    resources: list[tuple[str, str]]
    takes_ownership: bool

    def apply(self, context: ApplyContext) -> None:
        rows, project = OWNERS.of(context.state), self.owner.project if self.owner else None
        keys = [(self.tenant, kind, name) for kind, name in self.resources]
        for key in () if self.takes_ownership else keys:
            if (row := rows.get(key)) is not None and row.project != project:
                text = f"the {key[1]} {key[2]} belongs to the project {row.project}"
                raise Refusal("conflict", f"{text}; to change that, use --take-ownership (`take_ownership`)")
        if self.owner and len(rows) + sum(key not in rows for key in keys) > project_resources_max:
            text = f"projects already own {len(rows)} resources; delete some"
            raise Refusal("overloaded", text, limit="project_resources_max")
        for key in keys:
            if self.owner is None:
                rows.drop(key)
            else:
                rows[key] = self.owner

    def audit_description(self) -> AuditDescription:
        about = ", ".join(map(" ".join, self.resources))[:1000]
        return AuditDescription("assignProjectResources", self.owner.project if self.owner else "", about)
