"""`optimize show --patch`: a suggestion as a change of the file that has the workflow, for `git apply`."""

from __future__ import annotations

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

from cli import exits
from cli.files import NoDocument, file_bytes_max, read_bytes, tell_warnings, text_of
from cli.output import note, one_line, shown, some
from cli.workflow_folder_files import file_names, id_of
from cli.workflow_git_files import check_workflow, form_of
from workflow.source import Source, SourceInvalid, encoding_of, read_source
from workflow.versions.difference import Tree, difference, is_graph, summary
from workflow.versions.layout import as_json, json_like, tree_of
from workflow.versions.merging import merged

_folders_max: Final = 2_000
"""That are searched for the file."""
_CONTEXT: Final = 3
_NOT_SEARCHED: Final = ("node_modules", "__pycache__")


class Patch(NamedTuple):
    """`file` None: it is of what `workflows export` writes. `folder`: where `git apply` takes it."""

    content: bytes
    file: Path | None
    folder: Path


def patch_for(workflow_id: str, before: Tree, after: Tree, file: str | None) -> Patch:
    """Of `file`, or of the one below this folder that is named after the workflow. Ends the command where the change
    does not fit it."""
    path = Path(file) if file is not None else _found(workflow_id)
    if path is None:
        name = file_names([workflow_id], ())[workflow_id]
        old, new = (f"{as_json(tree, '  ')}\n".encode() for tree in (before, after))
        folder, inner = _place_of(Path(name))
        return Patch(b"".join(_unified(inner, old, new)), None, folder)
    content = read_bytes(str(path), file_bytes_max)
    source = _source_of(str(path), content)
    changed = _as_saved(str(path), _changed_text(str(path), source, before, after), content)
    folder, inner = _place_of(path)
    return Patch(b"".join(_unified(inner, content, changed)), path, folder)


def print_patch(patch: Patch, workflow_id: str) -> None:
    """To a file or a pipe its very bytes; and how to go on."""
    if sys.stdout.isatty():
        for line in patch.content.decode(errors="replace").split("\n")[:-1]:
            click.secho(shown(line), fg={"+": "green", "-": "red"}.get(line[:1]))
    else:
        click.echo(patch.content, nl=False)
    if patch.file is None:
        note(f"no file below this folder is named after {workflow_id}: name yours behind --patch")
        note(f"this is for the one that is written by: thaiyyal-node workflows export . {workflow_id}")
    elif os.path.exists(f"{patch.file}.sig"):
        note(one_line(f"{patch.file} is signed: sign it again after the change"))
    if patch.folder != Path.cwd().resolve():
        note(one_line(f"apply it with: git -C {shlex.quote(str(patch.folder))} apply"))
    elif sys.stdout.isatty():
        note("to change the file, add: | git apply")


def _found(workflow_id: str) -> Path | None:
    found = []
    for place, folders, names in islice(os.walk("."), _folders_max):
        folders[:] = sorted(name for name in folders if name[0] != "." and name not in _NOT_SEARCHED)
        found += [
            Path(place, name) for name in sorted(names) if form_of(name) and id_of(Path(name)) == workflow_id
        ]
    if len(found) > 1:
        text = f"{some(map(str, found))} are named after {workflow_id}: name one behind --patch"
        raise exits.Stop(one_line(text), exits.USAGE)
    return found[0] if found else None


def _source_of(name: str, content: bytes) -> Source:
    try:
        source = read_source(text_of(name, content), form_of(name))
    except SourceInvalid as error:
        raise NoDocument(name, error.message, error.place) from None
    check_workflow(name, source)
    tell_warnings(name, source)
    return source


def _changed_text(name: str, source: Source, before: Tree, after: Tree) -> str:
    """The file may have gone on since it was registered: it keeps its own changes."""
    own = tree_of(source.json)
    if not all(map(is_graph, (before, own, after))):
        raise NoDocument(name, "a step has no id of its own, or an edge lacks an end", None)
    tree, conflicts = merged(before, own, after)
    if conflicts:
        places = some(
            ", ".join(filter(None, (each.step, each.field))) or "the workflow" for each in conflicts
        )
        text = f"it differs from the registered version where the change is ({places}): make it by hand"
        raise NoDocument(name, one_line(text), None)
    if not difference(own, tree):
        raise NoDocument(name, "it has this change already", None)
    if others := [each for each in difference(before, own) if not each.field.startswith("packages")]:
        note(one_line(f"{name} differs from the registered version ({summary(others)}); that stays"))
    if source.spot is None:
        return json_like(tree, source.text)
    from workflow.versions.yaml_editing import yaml_like  # YAML is slow to import
    from workflow.versions.yaml_layout import as_yaml

    if (edited := yaml_like(tree, source.text)) is None:
        note(
            one_line(f"{name} is written anew, without its comments and anchors: its lines could not be kept")
        )
    return edited or as_yaml(tree, source.text)


def _as_saved(name: str, text: str, model: bytes) -> bytes:
    """In the encoding of `model`; a line that stays keeps its own end."""
    encoding, mark_length = encoding_of(model)
    try:
        old = model[mark_length:].decode(encoding)
    except UnicodeDecodeError:
        encoding, mark_length, old = "cp1252", 0, model.decode("cp1252")
    had, has = (re.findall(r"[^\r\n]*(?:\r\n|\r|\n)|[^\r\n]+", each) for each in (old, text))
    end = max(("\n", "\r\n", "\r"), key=re.findall(r"\r\n|\r|\n", old).count)
    lines: list[str] = []
    for kind, start, stop, begin, finish in _opcodes([re.sub(r"\r\n?", "\n", each) for each in had], has):
        lines += (
            had[start:stop] if kind == "equal" else [each.replace("\n", end) for each in has[begin:finish]]
        )
    try:
        return model[:mark_length] + "".join(lines).encode(encoding)
    except UnicodeEncodeError:
        raise NoDocument(
            name, "its encoding lacks a character of the change: save it as UTF-8", None
        ) from None


def _opcodes(
    old: list[str] | list[bytes], new: list[str] | list[bytes]
) -> list[tuple[str, int, int, int, int]]:
    """What both begin and end with is not compared, which takes quadratic time at worst."""
    same = min(len(old), len(new))
    head = next((at for at in range(same) if old[at] != new[at]), same)
    tail = next((at for at in range(same - head) if old[-1 - at] != new[-1 - at]), same - head)
    between = SequenceMatcher(None, old[head : len(old) - tail], new[head : len(new) - tail]).get_opcodes()
    return [
        ("equal", 0, head, 0, head),
        *((kind, head + a, head + b, head + c, head + d) for kind, a, b, c, d in between),
        ("equal", len(old) - tail, len(old), len(new) - tail, len(new)),
    ]


def _place_of(path: Path) -> tuple[Path, bytes]:
    """(where to apply it, its name in the patch). Git goes by names from the top of a repository, and silently leaves
    out what is not below the folder in which it is called."""
    file, here = path.resolve(), Path.cwd().resolve()
    top = next((each for each in file.parents if (each / ".git").exists()), None)
    is_here = file.is_relative_to(here) and (top is None or here.is_relative_to(top))
    folder = here if is_here else top or file.parent
    return folder, os.fsencode(file.relative_to(top or folder).as_posix())


def _unified(name: bytes, old: bytes, new: bytes) -> Iterator[bytes]:
    """Git knows of no end of a line but \\n."""
    had, has = (re.findall(rb"[^\n]*\n|[^\n]+", each) for each in (old, new))
    a, b = _quoted(b"a/" + name), _quoted(b"b/" + name)
    yield b"diff --git %s %s\n--- %s\n+++ %s\n" % (a, b, a, b)
    hunks: list[list[tuple[int, int, int, int]]] = []
    for kind, start, stop, begin, end in _opcodes(had, has):
        if kind != "equal":
            if not hunks or start - hunks[-1][-1][1] > 2 * _CONTEXT:
                hunks.append([])
            hunks[-1].append((start, stop, begin, end))
    for hunk in hunks:
        first, last = max(hunk[0][0] - _CONTEXT, 0), min(hunk[-1][1] + _CONTEXT, len(had))
        grown = sum((end - begin) - (stop - start) for start, stop, begin, end in hunk)
        moved = hunk[0][2] - hunk[0][0]
        yield b"@@ -%d,%d +%d,%d @@\n" % (first + 1, last - first, first + moved + 1, last - first + grown)
        at = first
        for start, stop, begin, end in hunk:
            yield from _signed(b" ", had[at:start])
            yield from _signed(b"-", had[start:stop])
            yield from _signed(b"+", has[begin:end])
            at = stop
        yield from _signed(b" ", had[at:last])


def _signed(sign: bytes, lines: list[bytes]) -> Iterator[bytes]:
    for line in lines:
        yield sign + line + (b"" if line.endswith(b"\n") else b"\n\\ No newline at end of file\n")


def _quoted(name: bytes) -> bytes:
    """As Git writes a name that has more than plain characters."""
    if re.fullmatch(rb"[!#-\[\]-~]+", name):
        return name
    return b'"%s"' % re.sub(rb"[^ !#-\[\]-~]", lambda found: b"\\%03o" % found[0][0], name)
