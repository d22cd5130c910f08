"""The `plan`, `apply` and `workflows export` commands, which sync a cluster with a project or a folder of workflows."""

from __future__ import annotations

import os
import re
import shlex
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import InvalidDocumentFile, file_bytes_max, read_bytes
from cli.common.node_calls import call_node
from cli.common.node_labels import on_option
from cli.common.options import json_option, node_option
from cli.common.read_options import require_strong_reads
from cli.project.config import read_config
from cli.project.layout import PROJECT_FILE, Project, find_project
from cli.ui.hints import with_node
from cli.ui.output import note, print_json
from cli.ui.text import abbreviate_list, one_line
from cli.workflows.definition_files import (
    check_workflow,
    code_of,
    form_of,
    normalized_tree,
    payload_tree,
    write_preserving_line_endings,
)
from cli.workflows.diff_and_merge import (
    change_lines,
    compatibility_warning_lines,
    print_lines,
    print_tree,
    with_packages,
)
from cli.workflows.folder_apply import PlanApplier
from cli.workflows.folder_deletions import plan_deletions
from cli.workflows.folder_files import (
    exit_on_problems,
    file_names,
    id_of,
    is_project_workflows,
    list_folder_files,
    read_folder,
)
from cli.workflows.folder_owners import ResourceOwners
from cli.workflows.folder_plan import (
    FolderSyncItem,
    FolderSyncOptions,
    PlanItem,
    ProjectIdentity,
    ResourceItem,
    SyncPlan,
    describe_missing_secret,
    make_plan,
)
from cli.workflows.parsed_files import parse_file
from node.language.versions.difference import Tree, change_to_json
from node.language.versions.layout import as_json as json_of
from node.language.versions.layout import format_json_like
from thaiyyal._transport.paging import iterate_pages
from thaiyyal.client import Client, Workflow

if TYPE_CHECKING:
    from cli.project.files import ProjectFiles

Planner = Callable[[Client], Coroutine[Any, Any, SyncPlan]]

_STATE_LABELS: Final = {
    "redrawn": "layout changed",
    "changed_by_hand": "changed manually",
    "held": "staged",
    "turned_back": "rolled back",
    "in_release": "in a canary release",
    "surplus": "to delete",
}


@click.command("export")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.argument("ids", metavar="[ID]...", nargs=-1)
@click.option("--force", is_flag=True, help="Overwrite files that differ from the registered workflow.")
@node_option
@json_option
def export_command(
    folder: Path, ids: tuple[str, ...], force: bool, addresses: list[str], as_json: bool
) -> None:
    """Export the live versions of workflows to files in FOLDER.

    Without IDs, all workflows are exported.

    \b
    Example:
      thaiyyal-node workflows export workflows
      thaiyyal-node workflows export workflows order --force
    """
    found = call_node(addresses, lambda client: _with_payloads(client, ids))
    if code := [id for id, each in found.items() if code_of(each.payload)]:
        note(f"skipped these code workflows, which are deployed from Python files: {abbreviate_list(code)}")
        found = {id: each for id, each in found.items() if id not in code}
    paths = _paths_for(folder, found)
    _check_letter_case(addresses, paths, found)
    texts = {id: _text_for(paths[id], payload_tree(each.payload)) for id, each in found.items()}
    taken = [paths[id] for id, text in texts.items() if text is not None and os.path.exists(paths[id])]
    if not force:
        exit_on_problems(
            [f"{path} differs from the registered workflow; --force overwrites it" for path in taken]
        )
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise exits.Stop(f"{folder}: {error.strerror or error}", exits.USAGE) from None
    for id, text in texts.items():
        if text is None:
            continue
        path = paths[id]
        write_preserving_line_endings(
            path, text, read_bytes(str(path), file_bytes_max) if path in taken else b""
        )
        if not as_json:
            click.echo(one_line(str(path)))
        if found[id].signers or os.path.exists(f"{path}.sig"):
            note(one_line(f"{path} differs from the file that was signed; sign it again"))
        if found[id].live_version is None:
            note(f"{id} has no live version; apply will make this file live, unless you add --stage")
    if as_json:
        rows = [
            {"id": id, "version": each.version, "file": str(paths[id]), "written": texts[id] is not None}
            for id, each in found.items()
        ]
        print_json({"workflows": rows})
        return
    same = sum(text is None for text in texts.values())
    note(f"{len(texts) - same} written, {same} unchanged" if found or code else "no workflows are registered")


async def _with_payloads(client: Client, names: tuple[str, ...]) -> dict[str, Workflow]:
    found: dict[str, Workflow] = {}
    for name in dict.fromkeys(names) or [each.id async for each in iterate_pages(client.list_workflows)]:
        if name in ("", ".", ".."):
            note(f"skipped {name!r}, because that ID cannot be used in a URL")
            continue
        workflow = await client.get_workflow(name)
        if found.setdefault(workflow.id, workflow).version != workflow.version:
            raise click.UsageError(f"{workflow.id} is exported to one file, so give only one of its versions")
    return found


def _paths_for(folder: Path, found: dict[str, Workflow]) -> dict[str, Path]:
    """Return the file path for each workflow, reusing its existing file if it has one."""
    paths: dict[str, Path] = {}
    ids = read_folder(folder, {}).ids if is_project_workflows(folder) else {}
    for path in filter(form_of, sorted({*ids, *(list_folder_files(folder) if folder.exists() else ())})):
        id = ids.get(path) or id_of(path)
        if paths.setdefault(id, path) != path and id in found:
            exit_on_problems([f"{paths[id]} and {path} are both named after the workflow {id}; remove one"])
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
        advice = "rename the file to match that ID exactly, or move it out of the folder"
        strays = sorted(alike - call_node(addresses, registered))
        exit_on_problems(
            [f"{paths[id]} seems to be the registered workflow {new[id.lower()]}; {advice}" for id in strays]
        )


def _text_for(path: Path, tree: Tree) -> str | None:
    """Return the text to write to the file, or None if it already has this definition."""
    from node.language.versions.yaml_layout import as_yaml, with_language  # YAML is slow to import

    model, is_yaml = "", form_of(path) == "yaml"
    tree = with_language(tree) if is_yaml else tree
    if os.path.exists(path):
        with suppress(InvalidDocumentFile):
            source = parse_file(path).source
            check_workflow(str(path), source)
            if _matches_registered(normalized_tree(str(path), source.json), tree):
                return None
            model = source.text
    if is_yaml:
        return as_yaml(tree, model)
    return format_json_like(tree, model) if model else json_of(tree, "  ") + "\n"


def _matches_registered(file: Tree, registered: Tree) -> bool:
    """Return whether a file matches the registered definition. The file may omit package versions."""
    written, pinned = file.get("packages") or {}, registered.get("packages")
    if isinstance(written, dict) and isinstance(pinned, dict):
        file, registered = with_packages(file, pinned | written), with_packages(registered, pinned)
    return json_of(file) == json_of(registered)


reason_option: Final = click.option(
    "--reason", default="", help="A note for the history of each workflow, such as the commit hash."
)


def target_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the options that say where workflows are registered, and whether they become live."""
    for option in (
        on_option,
        click.option(
            "--take-ownership", is_flag=True, help="Take over the resources that belong to another project."
        ),
        click.option(
            "--tenant",
            "tenants",
            metavar="NAME",
            multiple=True,
            help="The tenant to sync instead of your own. Repeat it to sync several.",
        ),
        click.option("--stage", "hold", is_flag=True, help="Register new versions without making them live."),
    ):
        command = option(command)
    return command


def _plan_options[Command: Callable[..., Any]](command: Command) -> Command:
    for option in (
        target_options,
        click.option(
            "--prune",
            is_flag=True,
            help="Delete the project's own resources that have no file, and old versions of its code.",
        ),
        click.option(
            "--project",
            "project_id",
            metavar="ID",
            help="The project that owns the resources. The default is `id` or `name` in thaiyyal.toml.",
        ),
        click.argument(
            "folder", required=False, type=click.Path(exists=True, file_okay=False, path_type=Path)
        ),
    ):
        command = option(command)
    return command


@click.command("plan")
@_plan_options
@click.option("--check", is_flag=True, help="Exit with status 1 if there is any difference.")
@node_option
@json_option
def plan_command(
    folder: Path | None,
    prune: bool,
    project_id: str | None,
    take_ownership: bool,
    hold: bool,
    on: dict[str, str],
    tenants: tuple[str, ...],
    check: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Print the plan. The help text is in commands/plan.py."""
    project = _project_in(folder)
    options = _sync_options(
        folder, project, project_id, FolderSyncOptions(hold, prune, takes_ownership=take_ownership)
    )
    planner = _read(folder, project, on, options)
    require_strong_reads()
    differs = False
    with _TenantOutput(tenants, as_json=as_json) as output:
        for tenant in output:
            plan = call_node(addresses, planner, tenant=tenant)
            has_changes = any(item.differs for item in plan.items)
            differs |= has_changes
            if as_json:
                output.add(
                    {"differs": has_changes} | _plan_object(plan, lambda item: {}, is_project=bool(project))
                )
                continue
            _print_plan(plan)
            _print_missing_secrets(plan)
            for line in _blockers(plan, force=False):
                note(one_line(f"apply would stop at {line}"))
    if check and differs:
        raise SystemExit(exits.NOT_OK)


@click.command("apply")
@_plan_options
@click.option(
    "--force",
    is_flag=True,
    help="Apply even if that overwrites a manual change, breaks a caller, deletes a resource that is in use, "
    "cancels queued deliveries, "
    "removes an access rule, changes a connection's type or database file, or duplicates a schedule.",
)
@reason_option
@change_request_options
@node_option
@json_option
def apply_command(
    folder: Path | None,
    prune: bool,
    project_id: str | None,
    take_ownership: bool,
    hold: bool,
    on: dict[str, str],
    tenants: tuple[str, ...],
    force: bool,
    reason: str,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Apply the plan. The help text is in commands/apply.py."""
    project = _project_in(folder)
    options = _sync_options(
        folder, project, project_id, FolderSyncOptions(hold, prune, takes_ownership=take_ownership)
    )
    planner = _read(folder, project, on, options)
    apply_plan(
        planner,
        addresses,
        tenants,
        options=options,
        force=force,
        reason=reason,
        as_json=as_json,
        is_project=bool(project),
    )


def apply_plan(
    planner: Planner,
    addresses: list[str],
    tenants: tuple[str, ...],
    *,
    options: FolderSyncOptions,
    force: bool,
    reason: str,
    as_json: bool,
    is_project: bool,
) -> None:
    """Make and apply a plan for each tenant, and print the result. With `is_project`, the JSON lists all resources."""

    async def plan_and_apply(client: Client) -> bool:
        plan = await planner(client)
        applier = PlanApplier(client, options, reason=reason, report=_ignore if as_json else click.echo)
        if not as_json:
            _print_plan(plan, is_brief=True)
        try:
            exit_on_problems(list(_blockers(plan, force=force)))
            await applier.apply(plan.actions())
            if not applier.blocked:
                await applier.record_owner(plan)
        finally:
            if as_json:
                output.add(_plan_object(plan, applier.result_of, is_project=is_project))
        _print_missing_secrets(plan)
        failures.extend(applier.failures)
        return bool(applier.blocked)

    failures: list[str] = []
    output = _TenantOutput(tenants, as_json=as_json)
    if output.has_several:  # An obstacle in one tenant must stop the command before it changes another.
        require_strong_reads()
        plans = {tenant: call_node(addresses, planner, tenant=tenant) for tenant in tenants}
        exit_on_problems(
            [
                f"tenant {tenant}: {line}"
                for tenant, plan in plans.items()
                for line in _blockers(plan, force=force)
            ]
        )
    with output:
        waits = [call_node(addresses, plan_and_apply, tenant=tenant) for tenant in output]
    if failures:
        raise exits.Stop("\n".join(map(one_line, dict.fromkeys(failures))), exits.NOT_OK)
    if any(waits):
        raise SystemExit(exits.WAITS)


class _TenantOutput:
    """Iterates over the selected tenants, and labels the output of each if there are several."""

    def __init__(self, tenants: tuple[str, ...], *, as_json: bool) -> None:
        if "" in tenants:  # An unset shell variable must not select the caller's own tenant.
            raise click.BadParameter("the name is empty", param_hint="--tenant")
        for name in tenants:
            if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}", name):
                rule = "use at most 63 letters, digits, '.', '_' and '-', starting with a letter or digit"
                raise click.BadParameter(
                    f"{name!r} is not a valid tenant name: {rule}", param_hint="--tenant"
                )
        self._tenants: list[str | None] = [*dict.fromkeys(tenants)] or [None]
        self.has_several = len(self._tenants) > 1
        self._as_json = as_json
        self._current: str | None = None
        self._documents: dict[str, Any] = {}

    def __iter__(self) -> Iterator[str | None]:
        for tenant in self._tenants:
            self._current = tenant
            if self.has_several and not self._as_json:
                click.echo(one_line(f"Tenant {tenant}:"))
            yield tenant

    def add(self, document: dict[str, Any]) -> None:
        """Print the current tenant's JSON, or collect it for one document that has all tenants."""
        if self.has_several:
            self._documents[str(self._current)] = document
        else:
            print_tree(document)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        if self._documents:
            print_tree({"tenants": self._documents})


def _ignore(line: str) -> None:
    pass


def _project_in(folder: Path | None) -> Project | None:
    """Return the project that FOLDER names, or None for a plain folder of workflows."""
    if folder is None:
        if (found := find_project()) is None:
            raise click.UsageError(
                f"there is no {PROJECT_FILE} in this folder or above it. Give a FOLDER, or create a project: "
                "thaiyyal-node init NAME"
            )
        return Project(Path(os.path.relpath(found.root)))
    project = Project(folder)
    # Before projects existed, a plain folder of workflows could hold an unrelated file of that name.
    is_plain = not project.workflows.is_dir() and any(map(form_of, list_folder_files(folder)))
    return project if project.config.is_file() and not is_plain else None


def _sync_options(
    folder: Path | None, project: Project | None, id: str | None, options: FolderSyncOptions
) -> FolderSyncOptions:
    """Add the identity of the project to the options. The workflows/ folder of a project belongs to that project."""
    if project is None and folder is not None and is_project_workflows(folder):
        project = find_project(folder)
    if id is not None and not 0 < len(id) <= 100:  # An unset shell variable must not select the default.
        raise click.BadParameter("must have 1 to 100 characters", param_hint="--project")
    identity = ProjectIdentity(id, id) if id else None
    if project is not None:
        config = read_config(project)
        identity = (
            ProjectIdentity(id, config.identity.name)
            if id and config.identity
            else identity or config.identity
        )
        if identity is None and options.prune:
            exit_on_problems(config.problems)
    if identity is None and options.prune:
        how = f'write name = "NAME" in {project.config}' if project else "add --project ID"
        raise click.UsageError(
            f"--prune deletes only the resources of one project, and these files belong to none: {how}"
        )
    return options._replace(project=identity)


def _read(
    path: Path | None, project: Project | None, on: dict[str, str], options: FolderSyncOptions
) -> Planner:
    """Read the files, and return a function that plans them. Both end the command if a file is invalid."""
    if project is not None:
        from cli.project.files import read_project  # This imports much of the node.

        return project_planner(read_project(project, on), options)
    assert path is not None
    folder = read_folder(path, on)
    exit_on_problems(folder.problems)
    if folder.others:
        names = abbreviate_list(each.name for each in folder.others.values())
        note(one_line(f"ignored files that have no `nodes`: {names}"))
    if not folder.files:
        raise exits.Stop(
            f"{path} has no workflow files (ID.json or ID.yaml; subfolders are not read). Create them with: "
            f"thaiyyal-node workflows export {shlex.quote(str(path))}",
            exits.USAGE,
        )

    async def plan_workflows(client: Client) -> SyncPlan:
        owners = await ResourceOwners.load(client, options)
        plan = SyncPlan(await make_plan(client, folder, options, owners.own("workflow")))
        owners.review(plan)
        await plan_deletions(client, plan, options)
        return plan

    return plan_workflows


def project_planner(files: ProjectFiles, options: FolderSyncOptions) -> Planner:
    """Return a function that plans a project's files. Both end the command if a file is invalid."""
    from cli.project.plan import plan_project

    exit_on_problems(files.problems)

    async def plan_whole_project(client: Client) -> SyncPlan:
        plan = await plan_project(client, files, options)
        exit_on_problems(files.problems)
        return plan

    return plan_whole_project


def _blockers(plan: SyncPlan, *, force: bool) -> Iterator[str]:
    for item in plan.items:
        yield from (f"{item.title}: {text}" for text in item.obstacles)
        yield from (
            f"{item.title}, unless --force is given: {text}" for text in item.needs_force if not force
        )


def _state_label(item: PlanItem) -> str:
    if isinstance(item, FolderSyncItem) and item.action == "delete":
        return "to delete"
    return _STATE_LABELS.get(item.state, item.state.replace("_", " "))


def _print_plan(plan: SyncPlan, *, is_brief: bool = False) -> None:
    """Print the items that differ. `is_brief` omits the fields of new resources."""
    for item in plan.items:
        if not item.differs:
            continue
        head = f"{item.title}: {_state_label(item)}"
        if isinstance(item, ResourceItem):
            lines = [] if is_brief and item.state == "new" else item.changes
        else:
            head += f" ({item.detail})" if item.detail else ""
            lines = [*change_lines(item.changes), *compatibility_warning_lines(item.compatibility)]
            lines = lines if item.action != "none" else []
        print_lines([with_node(head), *(f"  {line}" for line in lines)])
    counts = Counter(_state_label(item) for item in plan.items if item.state != "no_file" or item.differs)
    note(", ".join(f"{count} {word}" for word, count in counts.items()) or "the project has nothing to apply")
    if adopted := [item.id for item in plan.workflows if item.action == "adopt"]:
        note(f"apply will record that these workflows are managed by their files: {abbreviate_list(adopted)}")
    if spare := [item.id for item in plan.workflows if item.is_own and not item.file and not item.differs]:
        note(f"registered without a file: {abbreviate_list(spare)}; --prune deletes them")
    for text in plan.notes:
        note(one_line(text))


def _print_missing_secrets(plan: SyncPlan) -> None:
    for name, file in plan.missing_secrets.items():
        note(one_line(describe_missing_secret(name, file)))


def _plan_object(
    plan: SyncPlan, result_of: Callable[[PlanItem], dict[str, Any]], *, is_project: bool
) -> dict[str, Any]:
    document: dict[str, Any] = {
        "workflows": [_item_object(item) | result_of(item) for item in plan.workflows]
    }
    if is_project:
        fields = ("kind", "name", "location", "state", "changes", "obstacles", "needs_force")
        document["resources"] = [
            {name: getattr(item, name) for name in fields} | result_of(item)
            for item in (*plan.before, *plan.after, *plan.surplus)
        ]
        document["missing_secrets"] = list(plan.missing_secrets)
    return document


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
