"""What it takes to make a cluster's workflows those of a folder. Nothing here changes anything."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from graphlib import CycleError, TopologicalSorter
from typing import Any, Literal, NamedTuple, TypeVar

from cli.output import some
from cli.workflow_folder_files import Folder, WorkflowFile, stop_at, unread_files
from cli.workflow_git import as_registered, broken_callers, input_fit
from cli.workflow_git_files import as_received
from thaiyyal.client import ApiError, Client, Workflow
from workflow.versions.calls import calls_in, input_changes, surely_fails, why_broken
from workflow.versions.difference import Change, Tree, difference, summary
from workflow.versions.layout import as_json

T = TypeVar("T")
State = Literal[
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
Action = Literal["none", "adopt", "register", "delete"]
"""adopt: the same version is registered again, so that the cluster knows it as that of the file."""


class Wishes(NamedTuple):
    """The options that `plan` and `apply` share."""

    hold: bool
    prune: bool


@dataclass(slots=True)
class Item:
    """One workflow of a plan. `seen` and `tree`: its current version. `obstacles` keep the whole plan from being
    applied; `doubts` do so without --force."""

    id: str
    file: WorkflowFile | None
    seen: Workflow | None = None
    tree: Tree = field(default_factory=dict)
    state: State = "unchanged"
    action: Action = "none"
    detail: str = ""
    changes: list[Change] = field(default_factory=list)
    fit: dict[str, Any] = field(default_factory=lambda: input_fit({}, {}))
    obstacles: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)

    @property
    def differs(self) -> bool:
        """For --check."""
        return self.action in ("register", "delete") or self.state in ("turned_back", "in_release")


async def make_plan(client: Client, folder: Folder, wishes: Wishes) -> list[Item]:
    """By id. Ends the command if a file that would be sent is invalid."""
    registered = {each.id: each async for each in all_of(client.list_workflows)}
    stop_at(
        [
            f"{path} has no `nodes`, and {id} is a registered workflow: mend the file, or move it away"
            for id, path in folder.others.items()
            if id in registered and id not in folder.files
        ]
    )
    items = [
        Item(id, folder.files.get(id), registered.get(id)) for id in sorted({*registered, *folder.files})
    ]
    spare = {item.id.lower(): item.id for item in items if item.file is None}
    problems: list[str] = []
    for item in items:
        if item.file is None:
            item.state, item.action = "no_file", "delete" if wishes.prune else "none"
            continue
        if item.seen is None:
            _as_new(item, item.file, spare, wishes)
        else:
            await _compare(client, item, item.file, wishes)
        if item.action == "register":
            problems += await _problems_of(client, item.file)
    stop_at(problems)
    await _find_broken_callers(client, items, wishes)
    if any(item.action == "delete" for item in items):
        await _guard_deletions(client, items, folder, wishes)
    return items


async def all_of(page: Callable[..., Awaitable[tuple[Sequence[T], Any]]]) -> AsyncIterator[T]:
    """Of a list that comes in pages."""
    cursor = None
    while True:
        found, cursor = await page(limit=100, cursor=cursor)
        for each in found:
            yield each
        if cursor is None:
            return


def in_order(items: list[Item]) -> list[Item]:
    """Those with an action: the called before their callers, then deletions. What is only adopted comes last,
    where its wait for an agreement holds nothing back."""
    sent = {item.id: item for item in items if item.action == "register"}
    called = {
        id: sorted({call.workflow_id for call in calls_in(item.file.tree)} & sent.keys())
        for id, item in sent.items()
        if item.file
    }
    while True:
        try:
            order = [sent[id] for id in TopologicalSorter(called).static_order()]
        except CycleError as circle:
            callee, caller = circle.args[1][:2]
            called[caller].remove(callee)
        else:
            return order + [item for action in ("delete", "adopt") for item in items if item.action == action]


def _as_new(item: Item, file: WorkflowFile, spare: dict[str, str], wishes: Wishes) -> None:
    """`register Order.json` makes the id `order`, and a registration without a name takes the `workflow_id`."""
    item.state, item.action = "new", "register"
    for name in (item.id, str(file.tree.get("workflow_id", ""))):
        if other := spare.get(name.lower()):
            item.detail = f"if {file.path.name} is meant as the registered {other}, name the file so"
            if name == item.id or wishes.prune:
                fate = "be deleted with all its versions" if wishes.prune else "stay as it is"
                item.doubts.append(f"{item.detail}; else {other} would {fate}")
            return


async def _compare(client: Client, item: Item, file: WorkflowFile, wishes: Wishes) -> None:
    seen = item.seen = await client.get_workflow(item.id)
    item.tree = as_received(seen.payload)
    if as_json(item.tree) != as_json(file.tree):
        file = replace(file, tree=await as_registered(client, file.tree))
    item.changes = difference(item.tree, file.tree)
    item.detail = summary(item.changes)
    has_labels = seen.newest_version is not None
    releasing = await _going_live(client, seen)
    if not item.changes and (seen.live_version or not has_labels) and not releasing:
        if as_json(item.tree) != as_json(file.tree):
            item.state, item.action = "redrawn", "register"
        elif has_labels and _is_to_adopt(seen, file):
            item.action = "adopt"
        return
    item.state, item.action = "changed", "register"
    if not has_labels:
        return
    known = await _known_as(client, seen, file.tree) if item.changes else seen
    if known is not None and known.turned_back:
        item.state, item.action = "turned_back", "none"
        item.detail = (
            f"the file is version {known.version}: mend or revert it, or: "
            f"thaiyyal-node workflows release {item.id}@{known.version}"
        )
    elif releasing and known and known.version in (seen.version, releasing):
        item.state, item.action = "in_release", "none"
        item.detail = f"{item.id}@{releasing} is being released; the file is version {known.version}"
    elif releasing and not wishes.hold:
        item.state = "in_release"
        item.obstacles.append(
            f"{item.id}@{releasing} is being released: wait for its end, roll it back, or add --hold"
        )
    elif item.changes and (who := await _changed_by_hand(client, seen)):
        item.state, item.detail = "changed_by_hand", who
        item.doubts.append(
            f"{who}; to keep that: thaiyyal-node workflows export {file.path.parent} {item.id} --force"
        )
    elif known is not None:
        item.state, item.detail = "held", f"the file is version {known.version}, which is not live"
        if wishes.hold and as_json(as_received(known.payload)) == as_json(file.tree):
            item.action = "none"


async def _going_live(client: Client, seen: Workflow) -> int | None:
    """The version that is being released to `live`. A release to another label is in nobody's way."""
    release = (await client.releases.labels(seen.id)).release if seen.releasing_version else None
    return seen.releasing_version if release is not None and release.label == "live" else None


def _is_to_adopt(seen: Workflow, file: WorkflowFile) -> bool:
    if seen.signers and not file.signatures:  # a rule would refuse it, or ask somebody
        return False
    return seen.applied_version != seen.version or len(file.signatures) > len(seen.signers)


async def _known_as(client: Client, seen: Workflow, tree: Tree) -> Workflow | None:
    """The version that this definition is, among those that are held, in a release or turned back."""
    special = (seen.applied_version, seen.releasing_version)
    async for each in all_of(
        lambda limit, cursor: client.list_workflow_versions(seen.id, limit=limit, before=cursor)
    ):
        if each.version != seen.version and (each.turned_back or each.version in special):
            whole = await client.get_workflow(seen.id, version=each.version)
            if not difference(as_received(whole.payload), tree):
                return whole
    return None


async def _changed_by_hand(client: Client, seen: Workflow) -> str:
    """Who has made the current version live since the last `apply`; "": nobody. That the applied version is not live
    does not tell: it may be held, or turned back."""
    if seen.applied_version in (None, seen.version) or seen.live_version is None:
        return ""
    since = ""
    with suppress(ApiError):  # the oldest versions go by themselves
        since = (await client.get_workflow(seen.id, version=seen.applied_version)).created_at
    for move in (await client.releases.labels(seen.id)).moves:
        if move.label != "live" or move.action not in ("register", "apply", "label", "release"):
            continue
        if move.action == "apply" or move.to_version == seen.applied_version or move.at < since:
            return ""
        if move.to_version == seen.version:
            reason = f" ({move.reason})" if move.reason else ""
            return f"{move.by or 'somebody'} made version {seen.version} live after the last apply{reason}"
    is_newer = seen.version > (seen.applied_version or 0)  # the move is forgotten
    return f"version {seen.version} was made live after the last apply" if is_newer else ""


async def _problems_of(client: Client, file: WorkflowFile) -> list[str]:
    try:
        answer = await client.validate(as_json(file.tree))
    except ApiError as refusal:
        if refusal.status not in (400, 413, 422):
            raise
        return [f"{file.path}: {refusal.detail}"]
    found = []
    for problem in answer["problems"]:
        place = file.source.place_of(problem["path"])
        at = f":{place.line}:{place.column}" if place else ""
        found.append(f"{file.path}{at}: {problem['path'] or 'workflow'}: {problem['message']}")
    return found


async def _find_broken_callers(client: Client, items: list[Item], wishes: Wishes) -> None:
    """A caller that this plan replaces is judged by its file, and one that it deletes is none."""
    sent = [(item, item.file) for item in items if item.file and item.action == "register"]
    deleted = {item.id for item in items if item.action == "delete"}
    replaced = {f"{item.id}@{item.seen.version}" for item, _ in sent if item.seen}
    calls = [(item.id, file, call) for item, file in sent for call in calls_in(file.tree) if call.pin is None]
    for item, file in sent:
        inputs = input_changes(item.tree, file.tree)
        if item.seen is None or not (inputs.required or inputs.gone):
            continue
        fit = item.fit = await broken_callers(client, item.seen, file.tree)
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
            if call.workflow_id == item.id and (why := why_broken(call, inputs))
        ]
        certain = [each["caller"] for each in fit["callers"] if each["certain"]]
        if (certain or fit["hidden_callers"]) and not wishes.hold:
            names = some(certain) or "callers that you may not see"
            item.doubts.append(f"it breaks {names}")


async def _guard_deletions(client: Client, items: list[Item], folder: Folder, wishes: Wishes) -> None:
    """A deletion takes all versions along, and nothing brings them back."""
    starters: dict[str, list[str]] = {}
    for who, id in _calls_that_stay(items, wishes):
        starters.setdefault(id, []).append(who)
    try:
        async for schedule in all_of(client.schedules.list):
            id = str(schedule.definition["workflow"]).partition("@")[0]
            starters.setdefault(id, []).append(f"schedule {schedule.name}")
    except ApiError as refusal:
        if refusal.status != 403:
            raise
    unread = unread_files(folder.path)
    is_foreign = not any(item.file and item.seen for item in items)
    for item in items:
        if item.action != "delete" or item.seen is None:
            continue
        if is_foreign:
            item.doubts.append(
                f"no file in {folder.path} is of a registered workflow: is it the right folder?"
            )
        if item.id in starters:
            item.doubts.append(f"it has no file, but is started by {some(starters[item.id])}")
        if item.id in unread:
            item.doubts.append(
                f"it would be deleted, as {unread[item.id]} is not read: it is in a subfolder, or has another ending"
            )
        if item.seen.releasing_version:
            item.doubts.append(
                f"it has no file, but {item.id}@{item.seen.releasing_version} is being released"
            )


def _calls_that_stay(items: list[Item], wishes: Wishes) -> Iterator[tuple[str, str]]:
    for item in items:
        if item.file is not None:
            stays = item.tree if wishes.hold or item.action != "register" else {}
            for call in (*calls_in(item.file.tree), *calls_in(stays)):
                yield item.id, call.workflow_id
