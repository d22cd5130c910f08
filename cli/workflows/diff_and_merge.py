"""The `workflows diff` and `workflows merge` commands, which also work as Git drivers."""

from __future__ import annotations

import difflib
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from cli.common import exits
from cli.common.files import (
    InvalidDocumentFile,
    file_bytes_max,
    read_bytes,
    read_object,
)
from cli.common.node_calls import call_node
from cli.common.options import complete_file_path, json_option, node_option, parse_workflow_ref
from cli.ui.text import abbreviate_list, is_unicode_output, one_line, strip_control_chars
from cli.workflows.definition_files import (
    check_workflow,
    form_of,
    normalized_tree,
    payload_tree,
    write_preserving_line_endings,
)
from cli.workflows.release_output import compatibility_lines
from node.language.loading.source import (
    HAS_ZERO_BYTES,
    SourceInvalid,
    WorkflowSource,
    decode_text,
    read_source,
)
from node.language.versions.calls import input_changes
from node.language.versions.difference import (
    ABSENT,
    DefinitionChange,
    Tree,
    change_to_json,
    diff_definitions,
    is_graph,
    summarize_changes,
)
from node.language.versions.layout import as_json as json_of
from node.language.versions.layout import format_json_like, parse_tree
from node.language.versions.three_way_merge import MergeConflict, merge_definitions
from node.values.prefixes import common_prefix
from thaiyyal.client import ApiError, Client, Workflow
from thaiyyal.models import parse_compatibility

_COLOURS: Final = {"+": "green", "-": "red", "~": "yellow", "!": "red"}
_SIGNS: Final = {"added": "+", "removed": "-", "changed": "~"}
_context_chars_max: Final = 60
"""The most unchanged characters shown before and after a difference. The difference is never truncated."""


@click.command("diff")
@click.argument("names", metavar="BEFORE AFTER", nargs=-1, shell_complete=complete_file_path)
@click.option(
    "--check", is_flag=True, help="Exit with status 1 if the workflows differ in more than their layout."
)
@click.option("--git", "for_git", is_flag=True, help="Run as a Git diff driver.")
@node_option
@json_option
def diff_command(
    names: tuple[str, ...], check: bool, for_git: bool, addresses: list[str], as_json: bool
) -> None:
    """Compare two workflows by step and field, and list the callers that would break.

    BEFORE and AFTER are registered workflows (order, order@8, order@staging) or files (order.json, shop.py, ./order,
    -). Comparing two files needs no node.

    \b
    Example:
      thaiyyal-node workflows diff order order.json
      thaiyyal-node workflows diff order@7 order@8 --check
    """
    if for_git:
        print_lines(_git_driver_diff(names))
        return
    if len(names) != 2:
        raise click.UsageError("give two workflows to compare, such as `order order@8` or `order order.json`")
    is_local = all(map(_is_file, names))
    ids = {name.partition("@")[0] for name in names}
    before, after = (_side(name, addresses, ids, is_local=is_local) for name in names)
    if any(side.registered is None and side.title.endswith(".py") for side in (before, after)):
        # Code has no package version until it is deployed.
        before, after = (side._replace(tree=with_packages(side.tree, {})) for side in (before, after))
    elif any(side.registered and "packages" in side.tree for side in (before, after)):
        before, after = (_with_pins(side, addresses) for side in (before, after))
    changes = diff_definitions(before.tree, after.tree)
    compatibility = input_compatibility(before.tree, after.tree)
    if not is_local and (compatibility["required"] or compatibility["gone"]):
        compatibility |= call_node(addresses, lambda client: _callers(client, before, after))
    if as_json:
        document = {"before": before.title, "after": after.title, "changes": [*map(change_to_json, changes)]}
        is_redrawn = not changes and json_of(before.tree) != json_of(after.tree)
        print_tree(document | {"redrawn": is_redrawn, "compatibility": compatibility})
    else:
        print_lines(_report(before, after, changes, compatibility))
    if check and changes:
        raise SystemExit(exits.NOT_OK)


class _Side(NamedTuple):
    title: str
    tree: Tree
    registered: Workflow | None = None


def _is_file(name: str) -> bool:
    """Return whether the name looks like a path. The disk is ignored, so a stray file cannot shadow a workflow."""
    return name == "-" or "/" in name or "\\" in name or form_of(name) is not None or name.endswith(".py")


def _side(name: str, addresses: list[str], wanted: set[str], *, is_local: bool) -> _Side:
    if name.endswith(".py") and Path(name).is_file():
        return _Side(name, _function_in(Path(name), wanted))
    if _is_file(name):
        source = read_object(name, "a workflow is a JSON object")
        check_workflow(name, source)
        return _Side(name, parse_tree(source.json) if is_local else normalized_tree(name, source.json))
    id, pin = parse_workflow_ref(name)
    try:
        found = call_node(addresses, lambda client: client.get_workflow(id, version=pin))
    except ApiError as refusal:
        if refusal.status == 404 and len(name) < 200 and Path(name).is_file():
            refusal.what_to_do = f"To compare the file with that name, write ./{name}"
        raise
    return _Side(f"{found.id}@{found.version}", payload_tree(found.payload), found)


def _function_in(path: Path, wanted: set[str]) -> Tree:
    """Return the definition of a Python file's only workflow, or of the one whose ID is in `wanted`."""
    from cli.executions.local_packages import LocalPackages

    found = LocalPackages(None).workflows_in(path)
    ids = [id for id in found if id in wanted or len(found) == 1]
    if not ids:
        raise click.UsageError(
            f"{path} has several workflows; compare it with one of: {abbreviate_list(found)}"
        )
    return found[ids[0]].tree


def _with_pins(side: _Side, addresses: list[str]) -> _Side:
    if side.registered is not None:
        return side
    return side._replace(tree=call_node(addresses, lambda client: with_resolved_packages(client, side.tree)))


async def with_resolved_packages(client: Client, tree: Tree) -> Tree:
    """Return the definition with the package versions that registration would pin, or unchanged if it is invalid."""
    try:
        response = await client.validate(json_of(tree))
    except ApiError as refusal:
        if refusal.status not in (400, 403, 413, 422):
            raise
        return tree
    return with_packages(tree, response["packages"]) if "packages" in response else tree


def with_packages(tree: Tree, versions: Tree) -> Tree:
    """Return the definition with `packages` as its first key, as in a registered workflow."""
    return {"packages": versions} | {key: value for key, value in tree.items() if key != "packages"}


async def _callers(client: Client, before: _Side, after: _Side) -> dict[str, Any]:
    """Return the compatibility report for the change, or nothing if `before` is a file, which has no callers."""
    if before.registered is None:
        return {}
    return await broken_callers(client, before.registered, after.tree)


async def broken_callers(client: Client, registered: Workflow, tree: Tree) -> dict[str, Any]:
    """Return the compatibility report, including the callers that would break if `tree` replaced this version."""
    found = await client.releases.compatibility(
        registered.id, workflow=json_of(tree), against=registered.version
    )
    return asdict(found)


def input_compatibility(before: Tree, after: Tree) -> dict[str, Any]:
    """Return the part of the API's `Compatibility` that can be computed without a node."""
    inputs = input_changes(before, after)
    return {"required": [*inputs.required], "gone": [*inputs.gone], "callers": [], "hidden_callers": 0}


def compatibility_warning_lines(compatibility: dict[str, Any]) -> Iterator[str]:
    """Format a compatibility report as lines that start with `!`."""
    return (f"! {line}" for line in compatibility_lines(parse_compatibility(compatibility)))


def _report(
    before: _Side, after: _Side, changes: list[DefinitionChange], compatibility: dict[str, Any]
) -> Iterator[str]:
    yield f"--- {before.title}"
    yield f"+++ {after.title}"
    yield from change_lines(changes)
    yield from compatibility_warning_lines(compatibility)
    is_same = json_of(before.tree) == json_of(after.tree)
    yield summarize_changes(changes) or (
        "no difference" if is_same else "the same version, with a different layout or formatting"
    )


def change_lines(changes: list[DefinitionChange]) -> Iterator[str]:
    """Format changes as lines that start with `+`, `-` or `~`."""
    sources = [each for each in changes if each.of == "workflow" and each.field.startswith("source.")]
    for change in changes:
        if sources and (change.of, change.field) == (
            "step",
            "location",
        ):  # The source diff shows the moved lines.
            continue
        if change in sources and change.kind == "changed":
            yield f"~ {change.field.removeprefix('source.')}"
            old, new = (str(text).splitlines() for text in (change.before, change.after))
            yield from (f"    {each}" for each in [*difflib.unified_diff(old, new, lineterm="", n=1)][2:])
            continue
        line = f"{_SIGNS[change.kind]} {change.of} {change.name}".rstrip()
        line += f", {change.field}" if change.field else ""
        value = change.before if change.after is ABSENT else change.after
        if change.kind == "changed":
            before, after = _side_by_side(change.before, change.after)
            yield from (line, f"    - {before}", f"    + {after}")
        elif change.field:
            yield f"{line}: {json_of(value)}"
        elif change.of == "step":
            yield f"{line}: {json_of({name: each for name, each in value.items() if name != 'id'})}"
        else:
            yield line


def _side_by_side(*values: Any) -> list[str]:
    texts = ["(removed)" if value is ABSENT else json_of(value) for value in values]
    start = len(common_prefix(texts))
    end = len(common_prefix([text[start:][::-1] for text in texts]))
    start, end = (same - _context_chars_max // 2 if same > _context_chars_max else 0 for same in (start, end))
    return ["…" * bool(start) + text[start : len(text) - end] + "…" * bool(end) for text in texts]


def _present(found: MergeConflict) -> dict[str, Any]:
    return {name: value for name, value in found._asdict().items() if value is not ABSENT}


def print_tree(document: Any) -> None:
    """Print a document like `print_json`, preserving how its numbers were written."""
    text = json_of(document, "  " if sys.stdout.isatty() else None)
    if not is_unicode_output():
        text = re.sub(r"[^\x00-\x7f]+", lambda found: json.dumps(found[0])[1:-1], text)
    click.echo(text)


def print_lines(lines: Iterable[str], *, err: bool = False) -> None:
    """Print lines coloured by their leading sign, with control characters and line breaks removed."""
    for line in lines:
        text = strip_control_chars(line.replace("\n", " ")).encode(errors="backslashreplace").decode()
        click.secho(text, fg=_COLOURS.get(line.lstrip()[:1]), err=err)


# --- Git diff driver: accepts temporary files of any content, because Git stops if it fails


def _git_driver_diff(arguments: tuple[str, ...]) -> Iterator[str]:
    """Yield the diff for the arguments that Git passes to a diff driver.

    They are PATH OLD-FILE HASH MODE NEW-FILE HASH MODE, plus NEW-PATH HEADER after a rename. An unmerged file has only
    PATH.
    """
    if len(arguments) == 1:
        yield f"* Unmerged path {arguments[0]}"
        return
    if len(arguments) not in (7, 8, 9):
        raise click.UsageError(
            "--git needs the arguments that Git passes to a diff driver. Set it up with: "
            "git config diff.thaiyyal.command 'thaiyyal-node workflows diff --git --'"
        )
    old_name, old_file, _, old_mode, new_file, _, new_mode = arguments[:7]
    new_name = arguments[7] if len(arguments) > 7 else old_name
    old_title = "/dev/null" if old_mode == "." else f"a/{old_name}"
    new_title = "/dev/null" if new_mode == "." else f"b/{new_name}"
    try:
        old, new = (read_bytes(file, file_bytes_max) for file in (old_file, new_file))
    except exits.Stop as error:
        yield f"{new_name} was not compared ({error.message}); see: git diff --no-ext-diff"
        return
    if b"\0" in old or b"\0" in new:
        yield f"{new_name} was not compared ({HAS_ZERO_BYTES})"
        return
    try:
        sources = _source_of(old, old_name), _source_of(new, new_name)
    except InvalidDocumentFile:
        yield from difflib.unified_diff(_lines_of(old), _lines_of(new), old_title, new_title, lineterm="")
        return
    before, after = (parse_tree(source.json) for source in sources)
    # Only comments or layout differ.
    if json_of(before) == json_of(after) and _lines_of(old) != _lines_of(new):
        yield from difflib.unified_diff(_lines_of(old), _lines_of(new), old_title, new_title, lineterm="")
        return
    compatibility = input_compatibility(before, after) if old and new else input_compatibility({}, {})
    yield from _report(
        _Side(old_title, before), _Side(new_title, after), diff_definitions(before, after), compatibility
    )


def _lines_of(content: bytes) -> list[str]:
    try:
        return decode_text(content).splitlines()
    except SourceInvalid:
        return content.decode(errors="backslashreplace").splitlines()


def _source_of(content: bytes, name: str) -> WorkflowSource:
    """Parse a workflow, treating empty content as a missing file. Raises `InvalidDocumentFile`."""
    if not content:
        return WorkflowSource("", "{}", {})
    try:
        source = read_source(decode_text(content), form_of(name))
    except SourceInvalid as error:
        raise InvalidDocumentFile(name, error.message, error.position) from None
    check_workflow(name, source)
    return source


@click.command("merge")
@click.argument("base", shell_complete=complete_file_path)
@click.argument("ours", type=click.Path(exists=True, dir_okay=False))
@click.argument("theirs", shell_complete=complete_file_path)
@click.argument("name", required=False)
@json_option
def merge_command(base: str, ours: str, theirs: str, name: str | None, as_json: bool) -> None:
    """Merge two changed copies of the file BASE, by step and field, into OURS.

    If a field conflicts, OURS retains its own value, and the exit status is 1. NAME is the file name to show in
    messages.

    \b
    To use it as a Git merge driver:
      git config merge.thaiyyal.driver \\
        'thaiyyal-node workflows merge -- %O %A %B %P'

    \b
    Example:
      thaiyyal-node workflows merge base.json order.json theirs.json
    """
    name = name or ours
    contents = [read_bytes(path, file_bytes_max) for path in (base, ours, theirs)]
    try:
        text, conflicts = _merged_text(name, *(_source_of(content, name) for content in contents))
    except InvalidDocumentFile as error:
        conflicts = _merge_lines(base, ours, theirs, why=error.message)
    else:
        write_preserving_line_endings(Path(ours), text, contents[1])
        if conflicts and not as_json:
            print_lines(_conflict_lines(name, conflicts), err=True)
    if as_json:
        print_tree({"file": name, "conflicts": [*map(_present, conflicts)]})
    if conflicts:
        raise SystemExit(exits.NOT_OK)


def _merged_text(
    name: str, base: WorkflowSource, ours: WorkflowSource, theirs: WorkflowSource
) -> tuple[str, list[MergeConflict]]:
    """Return the merged text and its conflicts. Raises `InvalidDocumentFile` if a structural merge is impossible."""
    trees = [parse_tree(source.json) for source in (base, ours, theirs)]
    if not ours.text or not theirs.text:
        raise InvalidDocumentFile(name, "one side is empty", None)
    if not all(map(is_graph, trees)):
        raise InvalidDocumentFile(name, "a step has no unique ID, or an edge has no source or target", None)
    tree, conflicts = merge_definitions(*trees)
    if ours.positions is None and theirs.positions is None:
        return format_json_like(tree, ours.text, theirs.text), conflicts
    from node.language.versions.yaml_layout import merge_yaml_text  # YAML is slow to import

    text, lost = merge_yaml_text(tree, base.text, ours.text, theirs.text)
    if lost:
        conflicts.append(
            MergeConflict("", "", f"comments or anchors could not be preserved: {abbreviate_list(lost)}")
        )
    return text, conflicts


def _conflict_lines(name: str, conflicts: list[MergeConflict]) -> Iterator[str]:
    for each in conflicts:
        location = (f"step {each.step}" if each.step else "the workflow") + (each.field and f", {each.field}")
        yield f"{name}: conflict in {location}: {each.why}"
        if each.ours is not ABSENT or each.theirs is not ABSENT:
            ours, theirs = _side_by_side(each.ours, each.theirs)
            yield from (f"    ours:   {ours}", f"    theirs: {theirs}")
    yield (
        f"{name} has no conflict markers. It has our value at each conflict, and the rest is merged. "
        "Edit it, then run git add"
    )


def _merge_lines(base: str, ours: str, theirs: str, *, why: str) -> list[MergeConflict]:
    """Fall back to Git's default line-based merge."""
    git = shutil.which("git")
    if git is None:
        raise exits.Stop(f"{one_line(why)}; install git to merge the file line by line", exits.NOT_OK)
    click.echo(f"{one_line(why)}; merging the file line by line", err=True)
    command = [git, "merge-file", "-L", "ours", "-L", "base", "-L", "theirs", "--", ours, base, theirs]
    status = subprocess.run(command, check=False).returncode  # noqa: S603 - no shell
    return [MergeConflict("", "", "the line-by-line merge has conflicts")] if status else []
