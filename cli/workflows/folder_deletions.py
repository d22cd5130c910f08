"""Orders the deletions of a plan, and finds the dependents that would remain after them."""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter

from cli.ui.text import abbreviate_list
from cli.workflows.folder_plan import FolderSyncItem, FolderSyncOptions, PlanItem, SyncPlan
from node.language.versions.calls import find_sub_workflow_calls
from thaiyyal.client import Client


async def plan_deletions(client: Client, plan: SyncPlan, options: FolderSyncOptions) -> None:
    """Fill `plan.deletions`, with each item after those that use it. An item that stays in use needs `--force`."""
    candidates: list[PlanItem] = [
        *plan.surplus,
        *(item for item in plan.workflows if item.action == "delete"),
    ]
    deleted = {item.resource: item for item in candidates if item.resource}
    if not deleted:
        return
    remaining = [item for item in plan.items if item.state not in ("no_file", "surplus")]
    replaced = {
        item.resource
        for item in remaining
        if (
            item.action == "register" and not options.hold
            if isinstance(item, FolderSyncItem)
            else item.differs
        )
    }
    uses = [(item, _titles_used_by(item)) for item in remaining]
    first: dict[tuple[str, str], set[tuple[str, str]]] = {resource: set() for resource in deleted}
    for (kind, name), item in deleted.items():
        if kind == "budget":
            continue
        found = await client.projects.dependents(kind, name)
        titles = {item.title, f"{kind} {name}"}
        users = {_describe(each) for each, used in uses if not titles.isdisjoint(used)}
        is_required = bool(users) and kind in ("calendar", "schedule")
        for each in found.items:
            resource = each.kind.replace("webhook", "schedule"), each.name
            if resource in deleted:
                first[kind, name].add(resource)
            elif resource not in replaced:
                users.add(f"{each.kind} {each.name}".rstrip())
                is_required |= not found.can_force and resource[0] == "schedule"
        names = [*sorted(users), *[f"{found.others} that are not listed"] * bool(found.others)]
        if names:
            text = f"it has no file, but is in use. Its dependents: {abbreviate_list(names)}"
            (item.obstacles if is_required else item.needs_force).append(text)
            item.is_forced = True
    while True:
        try:
            plan.deletions = [deleted[each] for each in TopologicalSorter(first).static_order()]
            return
        except CycleError as cycle:  # Workflows can call each other, so one must go while it is in use.
            user, used_one = cycle.args[1][:2]
            first[used_one].remove(user)
            deleted[used_one].is_forced = True


def _titles_used_by(item: PlanItem) -> set[str]:
    if isinstance(item, FolderSyncItem) and item.file:
        return item.needs | {call.workflow_id for call in find_sub_workflow_calls(item.file.tree)}
    return item.needs


def _describe(item: PlanItem) -> str:
    return f"workflow {item.id}" if isinstance(item, FolderSyncItem) else item.title
