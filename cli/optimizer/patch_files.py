"""Implements `workflows optimizations show --patch`, which prints a suggestion as a file patch for `git apply`."""

from __future__ import annotations

import codecs
import os
import re
import shlex
import sys
from collections.abc import Iterator
from difflib import SequenceMatcher
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import click

from cli.common import exits
from cli.common.files import InvalidDocumentFile, file_bytes_max, read_bytes, text_of
from cli.ui.output import note
from cli.ui.text import abbreviate_list, one_line, strip_control_chars
from cli.workflows.definition_files import check_workflow, form_of
from cli.workflows.folder_files import file_names, id_of
from node.language.loading.source import SourceInvalid, WorkflowSource, read_source
from node.language.versions.difference import Tree, diff_definitions, is_graph, summarize_changes
from node.language.versions.layout import as_json, format_json_like, parse_tree
from node.language.versions.three_way_merge import merge_definitions

_folders_max: Final = 2_000
"""The most folders that are searched for the workflow's file."""
_CONTEXT: Final = 3
_NOT_SEARCHED: Final = ("node_modules", "__pycache__")


class SuggestionPatch(NamedTuple):
    """A patch, and the `folder` in which to run `git apply`.

    If `file` is None, the patch is for the file that `workflows export` writes.
    """

    content: bytes
    file: Path | None
    folder: Path


def patch_for(workflow_id: str, before: Tree, after: Tree, file: str | None) -> SuggestionPatch:
    """Return a patch for `file`, or else for the file under the current folder that is named after the workflow.

    The command exits if the change does not apply to that file.
    """
    path = Path(file) if file is not None else _find_workflow_file(workflow_id)
    if path is None:
        name = file_names([workflow_id], ())[workflow_id]
        old, new = (f"{as_json(tree, '  ')}\n".encode() for tree in (before, after))
        folder, inner = _patch_location(Path(name))
        return SuggestionPatch(b"".join(_unified_diff(inner, old, new)), None, folder)
    content = read_bytes(str(path), file_bytes_max)
    source = _source_of(str(path), content)
    changed = _with_line_endings_of(content, _changed_text(str(path), source, before, after))
    folder, inner = _patch_location(path)
    return SuggestionPatch(b"".join(_unified_diff(inner, content, changed)), path, folder)


def print_patch(patch: SuggestionPatch, workflow_id: str) -> None:
    """Print the patch and how to apply it. A file or pipe receives its exact bytes."""
    if sys.stdout.isatty():
        for line in patch.content.decode(errors="replace").split("\n")[:-1]:
            click.secho(strip_control_chars(line), fg={"+": "green", "-": "red"}.get(line[:1]))
    else:
        click.echo(patch.content, nl=False)
    if patch.file is None:
        note(f"no file below this folder is named after {workflow_id}; give your file after --patch")
        note(f"this patch is for the file from: thaiyyal-node workflows export . {workflow_id}")
    elif os.path.exists(f"{patch.file}.sig"):
        note(one_line(f"{patch.file} is signed: sign it again after the change"))
    if patch.folder != Path.cwd().resolve():
        note(one_line(f"apply it with: git -C {shlex.quote(str(patch.folder))} apply"))
    elif sys.stdout.isatty():
        note("to change the file, add: | git apply")


def _find_workflow_file(workflow_id: str) -> Path | None:
    found = []
    for parent, folders, names in islice(os.walk("."), _folders_max):
        folders[:] = sorted(name for name in folders if name[0] != "." and name not in _NOT_SEARCHED)
        found += [
            Path(parent, name) for name in sorted(names) if form_of(name) and id_of(Path(name)) == workflow_id
        ]
    if len(found) > 1:
        text = f"{abbreviate_list(map(str, found))} are named after {workflow_id}; give one of them after --patch"
        raise exits.Stop(one_line(text), exits.USAGE)
    return found[0] if found else None


def _source_of(name: str, content: bytes) -> WorkflowSource:
    try:
        source = read_source(text_of(name, content), form_of(name))
    except SourceInvalid as error:
        raise InvalidDocumentFile(name, error.message, error.position) from None
    check_workflow(name, source)
    return source


def _changed_text(name: str, source: WorkflowSource, before: Tree, after: Tree) -> str:
    """Return the file's text with the change merged in. Edits made since registration are preserved."""
    own = parse_tree(source.json)
    if not all(map(is_graph, (before, own, after))):
        raise InvalidDocumentFile(
            name, "a step has no unique id, or an edge lacks its source or target", None
        )
    tree, conflicts = merge_definitions(before, own, after)
    if conflicts:
        places = abbreviate_list(
            ", ".join(filter(None, (each.step, each.field))) or "the workflow" for each in conflicts
        )
        text = f"it differs from the registered version where the change applies ({places}); make the change manually"
        raise InvalidDocumentFile(name, one_line(text), None)
    if not diff_definitions(own, tree):
        raise InvalidDocumentFile(name, "it has this change already", None)
    if others := [each for each in diff_definitions(before, own) if not each.field.startswith("packages")]:
        note(
            one_line(
                f"{name} differs from the registered version ({summarize_changes(others)}); those differences remain"
            )
        )
    if source.positions is None:
        return format_json_like(tree, source.text)
    from node.language.versions.yaml_editor import edit_yaml_to_match  # YAML is slow to import
    from node.language.versions.yaml_layout import as_yaml

    if (edited := edit_yaml_to_match(tree, source.text)) is None:
        note(
            one_line(
                f"{name} is rewritten without its comments and anchors, because its layout could not be preserved"
            )
        )
    return edited or as_yaml(tree, source.text)


def _with_line_endings_of(original: bytes, text: str) -> bytes:
    """Encode the text so that unchanged lines keep their bytes, and so stay out of the patch."""
    mark = codecs.BOM_UTF8 if original.startswith(codecs.BOM_UTF8) else b""
    old = original.decode("utf-8-sig")
    old_lines, new_lines = (re.findall(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+", each) for each in (old, text))
    end = max(("\n", "\r\n", "\r"), key=re.findall(r"\r\n|\r|\n", old).count)
    lines: list[str] = []
    for kind, start, stop, begin, finish in _opcodes(
        [re.sub(r"\r\n?", "\n", each) for each in old_lines], new_lines
    ):
        lines += (
            old_lines[start:stop]
            if kind == "equal"
            else [each.replace("\n", end) for each in new_lines[begin:finish]]
        )
    return mark + "".join(lines).encode(errors="backslashreplace")  # A lone surrogate stays an escape.


def _opcodes(
    old: list[str] | list[bytes], new: list[str] | list[bytes]
) -> list[tuple[str, int, int, int, int]]:
    """Return the diff opcodes. The common prefix and suffix are skipped, because diffing can take quadratic time."""
    same = min(len(old), len(new))
    head = next((at for at in range(same) if old[at] != new[at]), same)
    tail = next((at for at in range(same - head) if old[-1 - at] != new[-1 - at]), same - head)
    between = SequenceMatcher(None, old[head : len(old) - tail], new[head : len(new) - tail]).get_opcodes()
    return [
        ("equal", 0, head, 0, head),
        *((kind, head + a, head + b, head + c, head + d) for kind, a, b, c, d in between),
        ("equal", len(old) - tail, len(old), len(new) - tail, len(new)),
    ]


def _patch_location(path: Path) -> tuple[Path, bytes]:
    """Return the folder in which to apply the patch, and the file's name in the patch.

    Git resolves names from the repository root, and silently skips files outside the folder in which it runs.
    """
    file, here = path.resolve(), Path.cwd().resolve()
    top = next((each for each in file.parents if (each / ".git").exists()), None)
    is_here = file.is_relative_to(here) and (top is None or here.is_relative_to(top))
    folder = here if is_here else top or file.parent
    return folder, os.fsencode(file.relative_to(top or folder).as_posix())


def _unified_diff(name: bytes, old: bytes, new: bytes) -> Iterator[bytes]:
    """Yield a unified diff. Lines are split only at LF, as in Git."""
    old_lines, new_lines = (re.findall(rb"[^\n]*\n|[^\n]+", each) for each in (old, new))
    a, b = _quoted(b"a/" + name), _quoted(b"b/" + name)
    yield b"diff --git %s %s\n--- %s\n+++ %s\n" % (a, b, a, b)
    hunks: list[list[tuple[int, int, int, int]]] = []
    for kind, start, stop, begin, end in _opcodes(old_lines, new_lines):
        if kind != "equal":
            if not hunks or start - hunks[-1][-1][1] > 2 * _CONTEXT:
                hunks.append([])
            hunks[-1].append((start, stop, begin, end))
    for hunk in hunks:
        first, last = max(hunk[0][0] - _CONTEXT, 0), min(hunk[-1][1] + _CONTEXT, len(old_lines))
        grown = sum((end - begin) - (stop - start) for start, stop, begin, end in hunk)
        moved = hunk[0][2] - hunk[0][0]
        yield b"@@ -%d,%d +%d,%d @@\n" % (first + 1, last - first, first + moved + 1, last - first + grown)
        at = first
        for start, stop, begin, end in hunk:
            yield from _prefixed(b" ", old_lines[at:start])
            yield from _prefixed(b"-", old_lines[start:stop])
            yield from _prefixed(b"+", new_lines[begin:end])
            at = stop
        yield from _prefixed(b" ", old_lines[at:last])


def _prefixed(sign: bytes, lines: list[bytes]) -> Iterator[bytes]:
    for line in lines:
        yield sign + line + (b"" if line.endswith(b"\n") else b"\n\\ No newline at end of file\n")


def _quoted(name: bytes) -> bytes:
    """Quote a file name as Git does if it has special characters."""
    if re.fullmatch(rb"[!#-\[\]-~]+", name):
        return name
    return b'"%s"' % re.sub(rb"[^ !#-\[\]-~]", lambda found: b"\\%03o" % found[0][0], name)
