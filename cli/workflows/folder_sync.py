"""The `workflows export`, `plan` and `apply` commands, which sync registered workflows with a folder of files."""

from __future__ import annotations

import os
import shlex
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click

from cli.approvals.change_request_output import next_steps_text, print_pending_approval
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import InvalidDocumentFile, file_bytes_max, read_bytes
from cli.common.node_calls import call_node
from cli.common.node_labels import on_option
from cli.common.options import Command, json_option, node_option
from cli.common.read_options import require_strong_reads
from cli.ui.hints import with_node
from cli.ui.output import abbreviate_list, note, one_line, print_json
from cli.workflows.definition_files import (
    check_workflow,
    form_of,
    normalized_tree,
    payload_tree,
    write_preserving_encoding,
)
from cli.workflows.diff_and_merge import (
    change_lines,
    compatibility_warning_lines,
    print_lines,
    print_tree,
    with_packages,
)
from cli.workflows.folder_files import (
    WorkflowFolder,
    exit_on_problems,
    file_names,
    id_of,
    list_folder_files,
    read_folder,
    source_in,
)
from cli.workflows.folder_plan import (
    FolderSyncItem,
    FolderSyncOptions,
    in_apply_order,
    iterate_pages,
    make_plan,
)
from node.feature_levels import LABELS_LEVEL
from node.language.versions.calls import find_sub_workflow_calls
from node.language.versions.difference import Tree, change_to_json
from node.language.versions.layout import as_json as json_of
from node.language.versions.layout import format_json_like
from thaiyyal.client import ApiError, Client, WaitsForAgreement, Workflow

_STATE_LABELS: Final = {"redrawn": "only redrawn", "in_release": "in a release"}


@click.command("export")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.argument("ids", metavar="[ID]...", nargs=-1)
@click.option("--force", is_flag=True, help="Write over files that say something else.")
@node_option
@json_option
def export_command(
    folder: Path, ids: tuple[str, ...], force: bool, addresses: list[str], as_json: bool
) -> None:
    """Export the live versions of workflows to files in FOLDER.

    Without IDs, all workflows are exported.
    """
    found = call_node(addresses, lambda client: _with_payloads(client, ids))
    paths = _paths_for(folder, found)
    _check_letter_case(addresses, paths, found)
    texts = {id: _text_for(paths[id], payload_tree(each.payload)) for id, each in found.items()}
    taken = [paths[id] for id, text in texts.items() if text is not None and os.path.exists(paths[id])]
    if not force:
        exit_on_problems(
            [f"{path} differs from the registered workflow; --force writes over it" for path in taken]
        )
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise exits.Stop(f"{folder}: {error.strerror or error}", exits.USAGE) from None
    for id, text in texts.items():
        if text is None:
            continue
        path = paths[id]
        write_preserving_encoding(path, text, read_bytes(str(path), file_bytes_max) if path in taken else b"")
        if not as_json:
            click.echo(one_line(str(path)))
        if found[id].signers or os.path.exists(f"{path}.sig"):
            note(one_line(f"{path} has other bytes than the file that was signed: sign it again"))
        if found[id].live_version is None and found[id].newest_version is not None:
            note(f"{id} has no live version: apply makes this file live, unless --hold is given")
    if as_json:
        rows = [
            {"id": id, "version": each.version, "file": str(paths[id]), "written": texts[id] is not None}
            for id, each in found.items()
        ]
        print_json({"workflows": rows})
        return
    same = sum(text is None for text in texts.values())
    note(f"{len(texts) - same} written, {same} unchanged" if found else "no workflows are registered")


async def _with_payloads(client: Client, names: tuple[str, ...]) -> dict[str, Workflow]:
    found: dict[str, Workflow] = {}
    for name in dict.fromkeys(names) or [each.id async for each in iterate_pages(client.list_workflows)]:
        if name in ("", ".", ".."):
            note(f"{name!r} is left out: no address can name it")
            continue
        workflow = await client.get_workflow(name)
        if found.setdefault(workflow.id, workflow).version != workflow.version:
            raise click.UsageError(f"{workflow.id} has one file: name one of its versions")
    return found


def _paths_for(folder: Path, found: dict[str, Workflow]) -> dict[str, Path]:
    """Return the file path for each workflow, reusing its existing file if it has one."""
    paths: dict[str, Path] = {}
    for path in filter(form_of, list_folder_files(folder) if folder.exists() else ()):
        id = id_of(path)
        if paths.setdefault(id, path) != path and id in found:
            exit_on_problems([f"{paths[id]} and {path} are both named after the workflow {id}: keep one"])
    return paths | {id: folder / name for id, name in file_names(found.keys() - paths, paths).items()}


def _check_letter_case(addresses: list[str], paths: dict[str, Path], found: dict[str, Workflow]) -> None:
    """Reject an existing file whose name differs from an exported workflow's id only by case.

    `register Order.json` creates the id `order`. If export wrote a second file, `apply` would create two workflows.
    """
    new = {id.lower(): id for id in found if not os.path.exists(paths[id])}
    alike = {id for id in paths.keys() - found.keys() if id.lower() in new}

    async def registered(client: Client) -> set[str]:
        return {each.id async for each in iterate_pages(client.list_workflows)}

    if alike:
        advice = "name the file so, letter for letter, or move it away"
        strays = sorted(alike - call_node(addresses, registered))
        exit_on_problems(
            [f"{paths[id]} seems to be the registered {new[id.lower()]}: {advice}" for id in strays]
        )


def _text_for(path: Path, tree: Tree) -> str | None:
    """Return the text to write to the file, or None if it already has this definition."""
    model = ""
    if os.path.exists(path):
        with suppress(InvalidDocumentFile):
            source = source_in(path)
            check_workflow(str(path), source)
            if _matches_registered(normalized_tree(str(path), source.json), tree):
                return None
            model = source.text
    if form_of(path) == "yaml":
        from node.language.versions.yaml_layout import as_yaml  # YAML is slow to import

        return as_yaml(tree, model)
    return format_json_like(tree, model) if model else json_of(tree, "  ") + "\n"


def _matches_registered(file: Tree, registered: Tree) -> bool:
    """Return whether a file matches the registered definition. The file may omit package versions."""
    written, pinned = file.get("packages") or {}, registered.get("packages")
    if isinstance(written, dict) and isinstance(pinned, dict):
        file, registered = with_packages(file, pinned | written), with_packages(registered, pinned)
    return json_of(file) == json_of(registered)


def _plan_options(command: Command) -> Command:
    for option in (
        on_option,
        click.option("--stage", "hold", is_flag=True, help="Register new versions without making them live."),
        click.option("--prune", is_flag=True, help="Delete the workflows that have no file."),
        click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path)),
    ):
        command = option(command)
    return command


@click.command("plan")
@_plan_options
@click.option("--check", is_flag=True, help="Exit status 1 for any difference.")
@node_option
@json_option
def plan_command(
    folder: Path,
    prune: bool,
    hold: bool,
    on: dict[str, str],
    check: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Show what `apply` would do with the files in FOLDER."""
    files = _read(folder, on)
    require_strong_reads()
    items = call_node(addresses, lambda client: make_plan(client, files, FolderSyncOptions(hold, prune)))
    differs = any(item.differs for item in items)
    if as_json:
        print_tree({"differs": differs, "workflows": [*map(_item_object, items)]})
    else:
        _print_plan(items)
        for line in _blockers(items, force=False):
            note(one_line(f"apply would stop at {line}"))
    if check and differs:
        raise SystemExit(exits.NOT_OK)


@click.command("apply")
@_plan_options
@click.option(
    "--force",
    is_flag=True,
    help="Also replace what was changed by hand, break callers, and delete what is in use.",
)
@click.option("--reason", default="", help="Kept with each move of a label, such as the commit.")
@change_request_options
@node_option
@json_option
def apply_command(
    folder: Path,
    prune: bool,
    hold: bool,
    on: dict[str, str],
    force: bool,
    reason: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Register the new and changed workflow files in FOLDER.

    All files are validated before the first one is registered.
    """
    files = _read(folder, on)

    async def plan_and_apply(client: Client) -> bool:
        await _check_level(client)
        items = await make_plan(client, files, FolderSyncOptions(hold, prune))
        applier = _PlanApplier(client, hold=hold, reason=reason, is_quiet=as_json)
        if not as_json:
            _print_plan(items)
        try:
            exit_on_problems(list(_blockers(items, force=force)))
            await applier.apply(in_apply_order(items))
        finally:
            if as_json:
                print_tree({"workflows": [_item_object(item) | applier.result_of(item) for item in items]})
        return bool(applier.waiting)

    if call_node(addresses, plan_and_apply):
        raise SystemExit(exits.WAITS)


def _read(path: Path, on: dict[str, str]) -> WorkflowFolder:
    folder = read_folder(path, on)
    if folder.others:
        note(
            one_line(
                f"left out, without `nodes`: {abbreviate_list(each.name for each in folder.others.values())}"
            )
        )
    if not folder.files:
        raise exits.Stop(
            f"{path} has no workflow files (ID.json, ID.yaml; subfolders are not read). Write them with: "
            f"thaiyyal-node workflows export {shlex.quote(str(path))}",
            exits.USAGE,
        )
    return folder


async def _check_level(client: Client) -> None:
    with suppress(ApiError):  # A caller who may not view the cluster finds out from the first registration.
        level = (await client.cluster.view()).feature_level
        if level is not None and level < LABELS_LEVEL:  # Reverting a file would have no effect.
            raise exits.Stop(
                f"apply needs feature level {LABELS_LEVEL}, "
                f"and the cluster speaks {level}: upgrade all its nodes. "
                "Until then: thaiyyal-node workflows register FILE",
                exits.REFUSED,
            )


def _blockers(items: list[FolderSyncItem], *, force: bool) -> Iterator[str]:
    for item in items:
        yield from (f"{item.id}: {text}" for text in item.obstacles)
        yield from (f"{item.id}, unless --force is given: {text}" for text in item.needs_force if not force)


def _state_label(item: FolderSyncItem) -> str:
    return (
        "to delete"
        if item.action == "delete"
        else _STATE_LABELS.get(item.state, item.state.replace("_", " "))
    )


def _print_plan(items: list[FolderSyncItem]) -> None:
    for item in items:
        if item.differs:
            head = with_node(
                f"{item.id}: {_state_label(item)}" + (f" ({item.detail})" if item.detail else "")
            )
            lines = (
                [*change_lines(item.changes), *compatibility_warning_lines(item.compatibility)]
                if item.action != "none"
                else []
            )
            print_lines([head, *(f"  {line}" for line in lines)])
    counts = Counter(_state_label(item) for item in items if item.file or item.differs)
    note(", ".join(f"{count} {word}" for word, count in counts.items()))
    if adopted := [item.id for item in items if item.action == "adopt"]:
        note(f"apply registers again, to note them as those of their files: {abbreviate_list(adopted)}")
    if spare := [item.id for item in items if not item.file and not item.differs]:
        note(f"registered without a file: {abbreviate_list(spare)}; --prune deletes them")


def _item_object(item: FolderSyncItem) -> dict[str, Any]:
    return {
        "id": item.id,
        "file": item.file and str(item.file.path),
        "version": item.registered and item.registered.version,
        "state": item.state,
        "action": item.action,
        "detail": item.detail,
        "changes": [*map(change_to_json, item.changes)],
        "compatibility": item.compatibility,
        "obstacles": item.obstacles,
        "needs_force": item.needs_force,
    }


class _PlanApplier:
    """Applies a sync plan and records the result of each item."""

    def __init__(self, client: Client, *, hold: bool, reason: str, is_quiet: bool) -> None:
        self.waiting: set[str] = set()
        self._client = client
        self._hold = hold
        self._reason = reason
        self._is_quiet = is_quiet
        self._results: dict[str, dict[str, Any]] = {}

    def result_of(self, item: FolderSyncItem) -> dict[str, Any]:
        return self._results.get(item.id, {"result": "none" if item.action == "none" else "not_done"})

    async def apply(self, items: list[FolderSyncItem]) -> None:
        """Apply the items, stopping at the first error. An item that needs approval blocks only its dependents."""
        if not items:
            return
        now = {each.id: each async for each in iterate_pages(self._client.list_workflows)}
        exit_on_problems(
            [
                _stale_plan_message(item)
                for item in items
                if _revision_key(now.get(item.id)) != _revision_key(item.registered)
            ]
        )
        try:
            for item in items:
                await self._apply_item(item)
        finally:
            if left := [item.id for item in items if item.id not in self._results]:
                note(f"not done: {abbreviate_list(left)}; the same command goes on from there")

    async def _apply_item(self, item: FolderSyncItem) -> None:
        needs = (
            {call.workflow_id for call in find_sub_workflow_calls(item.file.tree)}
            if item.file
            else self.waiting
        )
        if needs & self.waiting and item.action != "adopt":
            self.waiting.add(item.id)
            return
        try:
            await (self._register(item) if item.file else self._delete(item))
        except WaitsForAgreement as pending:
            self.waiting.add(item.id)
            self._results[item.id] = {"result": "waits", "request": pending.request}
            print_pending_approval(pending)
            note(next_steps_text(pending))
        except ApiError as refusal:
            if item.action == "adopt" and refusal.status == 403:  # The workflow already matches its file.
                self._results[item.id] = {"result": "none"}
                return
            for index, path in enumerate(item.file.signatures if item.file else ()):
                refusal.detail = refusal.detail.replace(f"signatures[{index}]", path)
            refusal.detail = one_line(f"{item.file.path if item.file else item.id}: {refusal.detail}")
            raise

    async def _register(self, item: FolderSyncItem) -> None:
        file, seen = item.file, item.registered
        assert file is not None
        version = await self._client.register_workflow(
            file.signed or json_of(file.tree),
            workflow_id=item.id,
            name=seen.name if seen else item.id,
            description=seen.description if seen else "",
            if_version=seen.version if seen else 0,
            if_hash=seen.hash if seen else None,
            signatures=list(file.signatures.values()),
            hold=self._hold,
            reason=self._reason,
            from_file=True,
        )
        is_live = version.live_version == version.version
        result = "live" if is_live else "turned_back" if version.turned_back else "held"
        self._results[item.id] = {"result": result, "registered_version": version.version}
        if item.action != "adopt" or seen is None or seen.version != version.version:
            self._print(f"{item.id}@{version.version} is {result.replace('_', ' ')}")
        for text in version.warnings:
            note(one_line(f"warning: {item.id}: {text}"))

    async def _delete(self, item: FolderSyncItem) -> None:
        try:
            if _revision_key(await self._client.get_workflow(item.id)) != _revision_key(item.registered):
                raise exits.Stop(_stale_plan_message(item), exits.NOT_OK)
            await self._client.delete_workflow(item.id)
        except ApiError as refusal:
            if refusal.status != 404:
                raise
        self._results[item.id] = {"result": "deleted"}
        self._print(f"{item.id} is deleted")

    def _print(self, line: str) -> None:
        if not self._is_quiet:
            click.echo(line)


def _revision_key(workflow: Workflow | None) -> object:
    return workflow and (workflow.version, workflow.hash, workflow.newest_version, workflow.releasing_version)


def _stale_plan_message(item: FolderSyncItem) -> str:
    return f"{item.id} has changed on the cluster since the plan was made: plan again"
