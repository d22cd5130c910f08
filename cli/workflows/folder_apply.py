"""Sends the items of a plan (folder_plan.py) to the cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from cli.approvals.change_request_output import next_steps_text, print_pending_approval
from cli.common import exits
from cli.ui.output import note
from cli.ui.text import abbreviate_list, one_line
from cli.workflows.folder_files import exit_on_problems
from cli.workflows.folder_owners import record_owner
from cli.workflows.folder_plan import (
    FolderSyncItem,
    FolderSyncOptions,
    PlanItem,
    ResourceItem,
    SyncPlan,
)
from node.language.versions.calls import find_sub_workflow_calls
from thaiyyal._transport.paging import iterate_pages
from thaiyyal.client import ApiError, ApprovalRequired, Client, Workflow


class PlanApplier:
    """Applies a plan and records the result of each item. `report` gets one line for each change.

    `blocked` has the titles of the items that wait for approval, and of those that depend on them. `failures` has
    the errors that did not stop the other items.
    """

    def __init__(
        self, client: Client, options: FolderSyncOptions, *, reason: str, report: Callable[[str], None]
    ) -> None:
        self.blocked: set[str] = set()
        self.failures: list[str] = []
        self._client = client
        self._options = options
        self._reason = reason
        self._report = report
        self._results: dict[str, dict[str, Any]] = {}

    def result_of(self, item: PlanItem) -> dict[str, Any]:
        has_action = item.differs if isinstance(item, ResourceItem) else item.action != "none"
        return self._results.get(item.title, {"result": "not_done" if has_action else "none"})

    async def apply(self, items: Sequence[PlanItem]) -> None:
        """Apply the items, stopping at the first error. An item that needs approval blocks only its dependents."""
        if not items:
            return
        now = {each.id: each async for each in iterate_pages(self._client.list_workflows)}
        exit_on_problems(
            [
                _stale_plan_message(item)
                for item in items
                if isinstance(item, FolderSyncItem)
                and _revision_key(now.get(item.id)) != _revision_key(item.registered)
            ]
        )
        try:
            for item in items:
                await self.apply_item(item)
        finally:
            if left := [item.title for item in items if item.title not in self._results]:
                note(f"not applied: {abbreviate_list(left)}; run the same command again to continue")

    async def apply_item(self, item: PlanItem) -> None:
        """Apply one item, unless it depends on a blocked one. An `ApiError` names the item's file."""
        if self._is_blocked(item):
            self.blocked.add(item.title)
            return
        try:
            if isinstance(item, ResourceItem):
                await self._send(item)
            else:
                await (self._register(item) if item.file else self._delete(item))
        except ApprovalRequired as pending:
            self.blocked.add(item.title)
            self._results[item.title] = {"result": "waits", "request": pending.request}
            print_pending_approval(pending)
            note(next_steps_text(pending))
        except ApiError as refusal:
            if isinstance(item, ResourceItem):
                refusal.detail = one_line(f"{item.location}: {refusal.detail}")
                raise
            if item.action == "adopt" and refusal.status == 403:  # The workflow already matches its file.
                self._results[item.id] = {"result": "none"}
                return
            if item.file and item.file.locate_refusal(refusal):
                raise
            for index, path in enumerate(item.file.signatures if item.file else ()):
                refusal.detail = refusal.detail.replace(f"signatures[{index}]", path)
            refusal.detail = one_line(f"{item.file.path if item.file else item.id}: {refusal.detail}")
            raise

    async def record_owner(self, plan: SyncPlan) -> None:
        """Record the project as the owner of the items that exist now. This can need an approval too."""
        items = [item for item in plan.unrecorded if item.title not in self.blocked]
        try:
            await record_owner(self._client, self._options, items)
        except ApprovalRequired as pending:
            self.blocked.add("project owner")
            print_pending_approval(pending)
            note(next_steps_text(pending))

    def _is_blocked(self, item: PlanItem) -> bool:
        if isinstance(item, ResourceItem):
            return bool(
                self.blocked if item.state == "surplus" else {*item.needs, item.replaces} & self.blocked
            )
        if item.file is None:
            return bool(self.blocked)
        callees = {call.workflow_id for call in item.file.definition.derive(find_sub_workflow_calls)}
        return item.action != "adopt" and not self.blocked.isdisjoint(item.needs | callees)

    async def _send(self, item: ResourceItem) -> None:
        assert item.send is not None
        for line in await item.send():
            self._report(one_line(line))
        self.failures += item.failures
        result = "not_done" if item.failures else "deleted" if item.state == "surplus" else "applied"
        self._results[item.title] = {"result": result}

    async def _register(self, item: FolderSyncItem) -> None:
        file, seen = item.file, item.registered
        assert file is not None
        version = await self._client.register_workflow(
            file.signed or file.definition.json,
            workflow_id=item.id,
            name=seen.name if seen else item.id,
            description=seen.description if seen else "",
            if_version=seen.version if seen else 0,
            if_hash=seen.hash if seen else None,
            signatures=list(file.signatures.values()),
            stage=self._options.hold,
            reason=self._reason,
            from_file=True,
            check_callers=False,  # The plan has checked them as they will be after all of its changes.
        )
        is_live = version.live_version == version.version
        if self._options.registered and is_live and version.version > ((seen and seen.newest_version) or 0):
            self._options.registered.add(version, file.definition)
        result, state = (
            ("live", "live")
            if is_live
            else ("turned_back", "rolled back")
            if version.rolled_back
            else ("held", "staged")
        )
        self._results[item.id] = {"result": result, "registered_version": version.version}
        if item.action != "adopt" or seen is None or seen.version != version.version:
            self._report(f"{item.id}@{version.version} is {state}")
        file.print_warnings(version.warnings)

    async def _delete(self, item: FolderSyncItem) -> None:
        try:
            if _revision_key(await self._client.get_workflow(item.id)) != _revision_key(item.registered):
                raise exits.Stop(_stale_plan_message(item), exits.NOT_OK)
            await self._client.delete_workflow(item.id, force=item.is_forced)
        except ApiError as refusal:
            if refusal.status != 404:
                raise
        self._results[item.id] = {"result": "deleted"}
        self._report(f"{item.id} is deleted")


def _revision_key(workflow: Workflow | None) -> object:
    return workflow and (workflow.version, workflow.hash, workflow.newest_version, workflow.releasing_version)


def _stale_plan_message(item: FolderSyncItem) -> str:
    return f"{item.id} changed on the cluster after the plan was made; run the command again"
