"""Tracks the project that owns each resource, so that `apply` neither overwrites nor deletes those of another."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cli.ui.text import abbreviate_list
from cli.workflows.folder_plan import FolderSyncItem, FolderSyncOptions, PlanItem, SyncPlan
from thaiyyal._transport.paging import iterate_pages
from thaiyyal.api.project import ProjectResource
from thaiyyal.client import ApiError, Client

_BATCH_SIZE: Final = 1000


class ResourceOwners:
    """The owners of a tenant's resources, as seen by the project in `options`."""

    def __init__(self, options: FolderSyncOptions, found: Sequence[ProjectResource] | None) -> None:
        """`found` is None if the cluster does not record owners yet."""
        self._options = options
        self._is_supported = found is not None
        self._owners = {(each.kind, each.name): each for each in found or ()}
        self._own: dict[str, set[str]] = {}
        for each in found or ():
            if options.project and each.project == options.project.id:
                self._own.setdefault(each.kind, set()).add(each.name)

    @classmethod
    async def load(cls, client: Client, options: FolderSyncOptions) -> ResourceOwners:
        try:
            pages = iterate_pages(client.projects.resources)
            return cls(options, [each async for each in pages])
        except ApiError as refusal:
            if refusal.code not in ("no_such_route", "conflict"):  # Some nodes still run 0.23.0.
                raise
            return cls(options, None)

    def own(self, kind: str) -> set[str]:
        """Return the names of the project's resources of one kind."""
        return self._own.get(kind, set())

    def other_owner(self, kind: str, name: str) -> str:
        """Return the ID of a resource's owner if that is another project, and otherwise ""."""
        owner, project = self._owners.get((kind, name)), self._options.project
        return owner.project if owner and owner.project != (project and project.id) else ""

    def review(self, plan: SyncPlan) -> None:
        """Block the changes to resources of other projects, and list the resources whose owner must be recorded."""
        project, shared = self._options.project, []
        for item in plan.items:
            if item.resource is None or (item.state == "no_file" and not item.differs):
                continue
            owner, other = self._owners.get(item.resource), self.other_owner(*item.resource)
            if item.state in ("no_file", "surplus"):
                if owner and project and owner.project_name != project.name:
                    item.needs_force.append(
                        f"it was applied under the project name {owner.project_name}. If {project.name} is a copy of "
                        "that project, give it an `id` of its own in thaiyyal.toml"
                    )
            elif other and item.state != "new" and not self._options.takes_ownership:
                shared += self._protect(item, other)
            elif (owner and (owner.project, owner.project_name)) != project and self._is_supported:
                plan.unrecorded.append(item)
        if shared:
            plan.notes.append(
                f"these match their files, but belong to other projects: {abbreviate_list(shared)}"
            )
        if project and (adopted := [item.title for item in plan.unrecorded if item.state != "new"]):
            plan.notes.append(
                f"apply will record the project {project.id} as the owner of: {abbreviate_list(adopted)}"
            )
        if self._options.prune and project and not self._is_supported:
            plan.notes.append(
                "--prune deletes only old code until all nodes are upgraded, and can record owners"
            )

    def _protect(self, item: PlanItem, other: str) -> list[str]:
        """Block a change to another project's resource. Return its title if it needs no change."""
        if isinstance(item, FolderSyncItem) and item.action == "adopt":
            item.action = "none"
        if not item.differs:
            return [item.title]
        item.obstacles.append(
            f"it belongs to the project {other}. Give yours another name, or move it with --take-ownership. If this "
            f'is that project, write id = "{other}" in thaiyyal.toml, or pass --project'
        )
        return []


async def record_owner(client: Client, options: FolderSyncOptions, items: Sequence[PlanItem]) -> None:
    """Record the project as the owner of the items, as far as the caller may change them."""
    resources = [item.resource for item in items if item.resource is not None]
    id, name = options.project or (None, None)
    try:
        for first in range(0, len(resources), _BATCH_SIZE):
            batch = resources[first : first + _BATCH_SIZE]
            await client.projects.assign(id, batch, project_name=name, take_ownership=options.takes_ownership)
    except ApiError as refusal:
        if refusal.status != 403:
            raise
