"""Plans the changes that make a cluster's workflows match a folder. This module only reads.

cli/project/plan.py adds the other resources of a project to the plan.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final, Literal, NamedTuple

from cli.ui.text import abbreviate_list
from cli.workflows.definition_files import code_of, payload_tree
from cli.workflows.diff_and_merge import broken_callers, input_compatibility
from cli.workflows.folder_files import (
    WorkflowFile,
    WorkflowFolder,
    declared_id,
    exit_on_problems,
    unread_files,
)
from cli.workflows.folder_keys import FolderKeys
from cli.workflows.registered_definitions import RegisteredDefinitions
from cli.workflows.workflow_tree import WorkflowTree
from cli.workflows.workflow_validator import WorkflowValidator
from node.language.versions.calls import (
    describe_breakage,
    find_sub_workflow_calls,
    input_changes,
    surely_fails,
)
from node.language.versions.difference import DefinitionChange, Tree, diff_definitions, summarize_changes
from node.language.versions.layout import as_json
from thaiyyal._transport.paging import iterate_pages
from thaiyyal.client import ApiError, Client, Workflow

_OWNED_KINDS: Final = ("schedule", "calendar", "connection", "budget", "access", "steps")
SyncState = Literal[
    "unchanged",
    "new",
    "changed",
    "redrawn",
    "changed_by_hand",
    "held",
    "turned_back",
    "in_release",
    "no_file",
]
SyncAction = Literal["none", "adopt", "register", "delete"]
"""The action that `apply` takes. `adopt` registers the same version again, to record that it came from the file."""


class ProjectIdentity(NamedTuple):
    """The ID under which a project owns resources, and its current name."""

    id: str
    name: str


class FolderSyncOptions(NamedTuple):
    """The options that `plan` and `apply` share."""

    hold: bool
    prune: bool
    is_dev: bool = (
        False  # `dev` always deletes old versions of the steps, and follows a project that has moved.
    )
    project: ProjectIdentity | None = None  # Files without a project own nothing.
    takes_ownership: bool = False
    registered: RegisteredDefinitions | None = None  # the definitions that earlier plans have downloaded


@dataclass(slots=True)
class FolderSyncItem:
    """One workflow in a sync plan.

    `registered` and `tree` describe its current version. Any of the `obstacles` blocks the whole plan, and so does any
    of `needs_force` unless `--force` is given.
    """

    id: str
    file: WorkflowFile | None
    registered: Workflow | None = None
    tree: Tree = field(default_factory=dict)
    state: SyncState = "unchanged"
    action: SyncAction = "none"
    detail: str = ""
    changes: list[DefinitionChange] = field(default_factory=list)
    compatibility: dict[str, Any] = field(default_factory=input_compatibility({}, {}).copy)
    obstacles: list[str] = field(default_factory=list)
    needs_force: list[str] = field(default_factory=list)
    needs: set[str] = field(default_factory=set)  # the titles of the resources that it uses
    is_own: bool = False  # The project owns it.
    is_forced: bool = False  # It is deleted although it is in use.

    @property
    def title(self) -> str:
        return self.id

    @property
    def resource(self) -> tuple[str, str]:
        """The kind and name under which the cluster records its owner."""
        return "workflow", self.id

    @property
    def differs(self) -> bool:
        """Whether `--check` counts this workflow as different."""
        return self.action in ("register", "delete") or self.state in ("turned_back", "in_release")


@dataclass(slots=True)
class ResourceItem:
    """One resource of a project other than a workflow, such as a schedule.

    `send` applies the item, and returns the lines to print. `needs` has the titles of the items that it depends on.
    `obstacles`, `needs_force` and `is_forced` work as in `FolderSyncItem`.
    """

    kind: str
    name: str
    location: str
    state: Literal["unchanged", "new", "changed", "surplus"] = "unchanged"
    send: Callable[[], Awaitable[Sequence[str]]] | None = None
    changes: list[str] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)
    needs_force: list[str] = field(default_factory=list)
    needs: set[str] = field(default_factory=set)
    is_forced: bool = False
    replaces: str = ""  # the title of the item to delete first
    failures: list[str] = field(default_factory=list)  # added by `send`, and reported after all other items

    @property
    def resource(self) -> tuple[str, str] | None:
        """The kind and name under which the cluster records its owner, or None if projects share it."""
        kind = self.kind.replace("webhook", "schedule")
        return (kind, self.name) if kind in _OWNED_KINDS else None

    @property
    def title(self) -> str:
        """The item's name in messages. It contains a space, so it is never the ID of a workflow."""
        return f"{self.kind} {self.name}"

    @property
    def differs(self) -> bool:
        return self.state != "unchanged"


PlanItem = FolderSyncItem | ResourceItem


@dataclass(slots=True)
class SyncPlan:
    """A whole plan. A plain folder has only `workflows`. `before` and `after` are in the order of application.

    `surplus` has the resources that `--prune` deletes, and `deletions` orders them together with the deleted workflows.
    `missing_secrets` maps each secret that is not set to a file that uses it. `notes` are remarks for the user.
    `unrecorded` has the items whose owner `apply` records at the end.
    """

    workflows: list[FolderSyncItem] = field(default_factory=list)
    before: list[ResourceItem] = field(default_factory=list)
    after: list[ResourceItem] = field(default_factory=list)
    surplus: list[ResourceItem] = field(default_factory=list)
    deletions: list[PlanItem] = field(default_factory=list)
    missing_secrets: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    unrecorded: list[PlanItem] = field(default_factory=list)

    @property
    def items(self) -> list[PlanItem]:
        return [*self.before, *self.workflows, *self.after, *self.surplus]

    def actions(self) -> list[PlanItem]:
        """Return the items that `apply` must send, in an order that works.

        Deletions follow the changes that stop using them. Old code goes after the workflows that pin it. Adoptions come
        last, so that they block nothing if they need approval.
        """
        found: list[PlanItem] = [item for item in self.before if item.differs]
        found += _in_apply_order(self.workflows)
        deletions = {item.title: item for item in self.deletions}
        for item in self.after:
            found += [deletions.pop(item.replaces)] if item.replaces in deletions else []
            found += [item] if item.differs else []
        found += deletions.values()
        found += [item for item in self.surplus if item.resource is None]
        return found + [item for item in self.workflows if item.action == "adopt"]


def describe_missing_secret(name: str, file: str) -> str:
    return f"{file}: the secret {name} is not set; set it with: thaiyyal-node secrets set {name}"


async def make_plan(
    client: Client, folder: WorkflowFolder, options: FolderSyncOptions, own: Collection[str]
) -> list[FolderSyncItem]:
    """Return the plan's items, sorted by ID. End the command if a file that would be registered is invalid."""
    items = await plan_valid_workflows(WorkflowValidator(client), folder, options, own)
    exit_on_problems(folder.problems)
    for item in items:
        if item.action == "delete" and code_of((await client.get_workflow(item.id)).payload):
            item.needs_force.append("it would be deleted, because it is a code workflow and has no JSON file")
    return items


async def plan_valid_workflows(
    validator: WorkflowValidator,
    folder: WorkflowFolder,
    options: FolderSyncOptions,
    own: Collection[str] = (),
) -> list[FolderSyncItem]:
    """Return the plan's items, sorted by ID. Invalid files get no item, and are added to the folder's problems.

    `own` has the IDs of the workflows that the project owns. Only those can be deleted.
    """
    client = validator.client
    registered = {each.id: each async for each in iterate_pages(client.list_workflows)}
    for id, path in folder.others.items():
        if id in registered and id not in folder.files:
            folder.problems.append(
                f"{path} has no `nodes`, but {id} is a registered workflow; fix the file, or move it out of the folder"
            )
            folder.invalid.add(id)
    items = [
        FolderSyncItem(id, folder.files.get(id), registered.get(id), is_own=id in own)
        for id in sorted({*registered, *folder.files} - folder.invalid)
    ]
    without_file = {item.id.lower(): item for item in items if item.file is None}
    keys, definitions = FolderKeys(folder.files), options.registered or RegisteredDefinitions()
    definitions.retain(folder.files)
    for item in items:
        if item.file is None:
            item.state, item.action = "no_file", "delete" if options.prune and item.is_own else "none"
            continue
        if item.registered is None:
            _plan_new(item, item.file, without_file, options)
        else:
            item.registered, definition = await definitions.get(client, item.registered)
            await _compare(validator, item, item.file, definition, options)
        if item.action == "none":
            continue
        problems, warnings = await validator.findings(item.file)
        problems += _id_mismatch(item, item.file)
        if item.action == "register" and item.state != "held":
            problems += await keys.problems(client, item.id, item.file)
        if problems:
            folder.problems.extend(problems)
            folder.invalid.add(item.id)
        if not options.is_dev:  # `dev` plans repeatedly, so it prints them only when it registers the file.
            item.file.print_warnings(warnings)
    items = [item for item in items if item.id not in folder.invalid]
    await _find_broken_callers(client, items, options)
    if any(item.action == "delete" for item in items):
        _guard_deletions(items, folder)
    return items


def _in_apply_order(items: list[FolderSyncItem]) -> list[FolderSyncItem]:
    """Return the items to register, with callees before their callers."""
    sent = {item.id: item for item in items if item.action == "register"}
    called = {
        id: sorted(
            {call.workflow_id for call in item.file.definition.derive(find_sub_workflow_calls)} & sent.keys()
        )
        for id, item in sent.items()
        if item.file
    }
    while True:
        try:
            return [sent[id] for id in TopologicalSorter(called).static_order()]
        except CycleError as cycle:
            callee, caller = cycle.args[1][:2]
            called[caller].remove(callee)


def _plan_new(
    item: FolderSyncItem,
    file: WorkflowFile,
    without_file: dict[str, FolderSyncItem],
    options: FolderSyncOptions,
) -> None:
    """Plan a new workflow, and warn if the file may be meant for one whose ID differs only in case.

    `register Order.json` creates the id `order`.
    """
    item.state, item.action = "new", "register"
    if other := without_file.get(item.id.lower()):
        item.detail = (
            f"if {file.path.name} is meant to be the registered workflow {other.id}, give it exactly that ID"
        )
        fate = "be deleted with all its versions" if options.prune and other.is_own else "stay as it is"
        item.needs_force.append(f"{item.detail}; otherwise {other.id} would {fate}")


def _id_mismatch(item: FolderSyncItem, file: WorkflowFile) -> list[str]:
    """Return a problem if the file's `workflow_id` is neither its ID nor that of the registered definition."""
    declared = declared_id(file.source)
    if declared in ("", item.id, item.tree.get("workflow_id")):
        return []
    text = (
        f"is {declared[:200]!r}, but the file would be registered as {item.id!r}; "
        "rename the file, or change or remove workflow_id"
    )
    return [file.describe("workflow_id", text)]


async def _compare(
    validator: WorkflowValidator,
    item: FolderSyncItem,
    file: WorkflowFile,
    registered: WorkflowTree,
    options: FolderSyncOptions,
) -> None:
    client, current = validator.client, item.registered
    assert current is not None
    item.tree = registered.tree
    if registered.json != file.definition.json:
        file = await validator.with_packages(file)
    if registered.json != file.definition.json:
        item.changes = diff_definitions(item.tree, file.tree)
        item.detail = summarize_changes(item.changes)
    releasing = await _version_in_release(client, current)
    if not item.changes and current.live_version and not releasing:
        if registered.json != file.definition.json:
            item.state, item.action = "redrawn", "register"
        elif _should_adopt(current, file):
            item.action = "adopt"
        return
    item.state, item.action = "changed", "register"
    known: Workflow | None = current
    if item.changes:
        is_new = validator.pins_new_package(file)
        known = None if is_new else await _matching_version(client, current, file.tree)
    if known is not None and known.rolled_back:
        item.state, item.action = "turned_back", "none"
        item.detail = (
            f"the file is version {known.version}; fix or revert the file, or release that version again: "
            f"thaiyyal-node workflows release {item.id}@{known.version}"
        )
    elif releasing and known and known.version in (current.version, releasing):
        item.state, item.action = "in_release", "none"
        item.detail = f"{item.id}@{releasing} is being released; the file is version {known.version}"
    elif releasing and not options.hold:
        item.state = "in_release"
        item.obstacles.append(
            f"{item.id}@{releasing} is being released; wait until the release ends, roll it back, or add --stage"
        )
    elif item.changes and (who := await _describe_manual_change(client, current)):
        item.state, item.detail = "changed_by_hand", who
        item.needs_force.append(
            f"{who}; to see that version: thaiyyal-node workflows show {item.id}"
            if file.package
            else f"{who}; to copy that change into the file: "
            f"thaiyyal-node workflows export {file.path.parent} {item.id} --force"
        )
    elif known is not None:
        item.state, item.detail = "held", f"the file is version {known.version}, which is not live"
        if options.hold and as_json(payload_tree(known.payload)) == file.definition.json:
            item.action = "none"


async def _version_in_release(client: Client, current: Workflow) -> int | None:
    """Return the version that is being released to `live`, if any. Releases to other labels do not conflict."""
    release = (await client.releases.labels(current.id)).release if current.releasing_version else None
    return current.releasing_version if release is not None and release.label == "live" else None


def _should_adopt(current: Workflow, file: WorkflowFile) -> bool:
    if current.signers and not file.signatures:  # A policy would reject it or require approval.
        return False
    return current.applied_version != current.version or len(file.signatures) > len(current.signers)


async def _matching_version(client: Client, current: Workflow, tree: Tree) -> Workflow | None:
    """Return the staged, releasing or rolled-back version that equals this definition, if any."""
    special = (current.applied_version, current.releasing_version)
    async for each in iterate_pages(
        lambda limit, cursor: client.list_workflow_versions(current.id, limit=100, before=cursor)
    ):
        if each.version != current.version and (each.rolled_back or each.version in special):
            whole = await client.get_workflow(current.id, version=each.version)
            if not diff_definitions(payload_tree(whole.payload), tree):
                return whole
    return None


async def _describe_manual_change(client: Client, current: Workflow) -> str:
    """Describe who made the current version live after the last `apply`, or return "" if nobody did.

    It is not enough to see that the applied version is not live, because it may be staged or rolled back.
    """
    if current.applied_version in (None, current.version) or current.live_version is None:
        return ""
    since = ""
    with suppress(ApiError):  # The oldest versions are pruned automatically.
        since = (await client.get_workflow(current.id, version=current.applied_version)).created_at
    for move in (await client.releases.labels(current.id)).moves:
        if move.label != "live" or move.action not in ("register", "apply", "label", "release"):
            continue
        if move.action == "apply" or move.to_version == current.applied_version or move.at < since:
            return ""
        if move.to_version == current.version:
            reason = f" ({move.reason})" if move.reason else ""
            return f"{move.by or 'somebody'} made version {current.version} live after the last apply{reason}"
    is_newer = current.version > (current.applied_version or 0)  # The move is no longer in the history.
    return f"version {current.version} was made live after the last apply" if is_newer else ""


async def _find_broken_callers(
    client: Client, items: list[FolderSyncItem], options: FolderSyncOptions
) -> None:
    """Record the callers that each change breaks. Updated callers are checked by their files, and deleted
    ones ignored.
    """
    sent = [(item, item.file) for item in items if item.file and item.action == "register"]
    deleted = {item.id for item in items if item.action == "delete"}
    replaced = {f"{item.id}@{item.registered.version}" for item, _ in sent if item.registered}
    calls = [
        (item.id, file, call)
        for item, file in sent
        for call in file.definition.derive(find_sub_workflow_calls)
        if call.pin is None
    ]
    for item, file in sent:
        inputs = input_changes(item.tree, file.tree)
        if item.registered is None or not (inputs.required or inputs.gone):
            continue
        fit = item.compatibility = await broken_callers(client, item.registered, file.tree)
        fit["callers"] = [
            each
            for each in fit["callers"]
            if each["caller"] not in replaced and each["workflow_id"] not in deleted
        ] + [
            {
                "caller": caller.path.name,
                "workflow_id": id,
                "step": call.step,
                "why": why,
                "certain": surely_fails(call, inputs),
            }
            for id, caller, call in calls
            if call.workflow_id == item.id and (why := describe_breakage(call, inputs))
        ]
        certain = [each["caller"] for each in fit["callers"] if each["certain"]]
        if (certain or fit["hidden_callers"]) and not options.hold:
            names = abbreviate_list(certain) or "callers that you lack permission to view"
            item.needs_force.append(f"it breaks {names}")


def _guard_deletions(items: list[FolderSyncItem], folder: WorkflowFolder) -> None:
    """Require `--force` for suspicious deletions, because a deletion permanently removes all versions."""
    unread = unread_files(folder.path)
    ids = {file.path: id for id, file in folder.files.items()}
    is_foreign = not any(item.file and item.registered for item in items)
    for item in items:
        if item.action != "delete" or item.registered is None:
            continue
        if is_foreign:
            item.needs_force.append(
                f"no file in {folder.path} matches a registered workflow; is this the right folder?"
            )
        if item.id in unread:
            path = unread[item.id]
            reason = (
                f"has the workflow_id {ids[path]}"
                if path in ids
                else "is ignored: that file is in a subfolder, or has an unsupported extension"
            )
            item.needs_force.append(f"it would be deleted, because {path} {reason}")
        if item.registered.releasing_version:
            item.needs_force.append(
                f"it has no file, but {item.id}@{item.registered.releasing_version} is being released"
            )
