"""References between a tenant's resources, such as that of a schedule to its workflow.

Each table reports the references of its rows in `Rows.references`. The leader adds those of workflows and executions,
and refuses to delete a resource that has any (leader/dependents.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from node.coordinator.state.refusal import Refusal

if TYPE_CHECKING:
    from node.authorization.permissions import Permission
    from node.language.versions.calls import SubWorkflowCall


class Reference(NamedTuple):
    """The use of the resource `target` by a dependent, which has a `kind` and a `name`."""

    target: str
    kind: str
    name: str
    workflow: str = ""
    """The workflow that a caller must be allowed to read, to learn the dependent's name."""
    permission: Permission | None = None
    """The permission on the tenant that a caller needs, to learn the dependent's name."""
    is_required: bool = False
    """Whether the dependent cannot exist without the target, so that not even `force` deletes the target."""
    call: SubWorkflowCall | None = None
    """The start that the dependent makes, if the target is a workflow."""
    anonymous: str = ""
    """A description without the name, for those who can read the target workflow but perhaps not the dependent."""
    is_active_trigger: bool = False
    """Whether the dependent would start any later workflow with the same ID, without a person's decision."""
    number: int = 1
    """The number of similar dependents that this one stands for."""

    @property
    def title(self) -> str:
        """The dependent's name in messages."""
        return f"{self.kind} {self.name}".rstrip()


class FeatureTables(Protocol):
    """The part of `State` that this module needs. It cannot import `State`, whose tables import this module."""

    @property
    def more(self) -> Mapping[str, Any]: ...


def row_references(
    state: FeatureTables, tenant: str, kind: str, name: str | None = None
) -> Iterator[Reference]:
    """Yield the references of all tables to one resource, or to all of a tenant's resources of that kind."""
    for rows in state.more.values():
        for each in rows.references(state, tenant, kind, name):
            if name in (None, each.target):
                yield each


def check_unreferenced(
    state: FeatureTables, tenant: str, kind: str, name: str, *, only_required: bool = True
) -> None:
    """Raise `Refusal` inside `apply` if a row has started to use the resource since the leader's check."""
    if any(each.is_required or not only_required for each in row_references(state, tenant, kind, name)):
        raise Refusal(
            "conflict", f"the {kind} {name} is in use; send the request again to see its dependents"
        )


def report_deletion(state: FeatureTables, tenant: str, kind: str, name: str) -> None:
    """Tell all tables that a resource was deleted, so that nothing of it passes to a later one with the same name."""
    for rows in state.more.values():
        rows.resource_deleted(tenant, kind, name)
