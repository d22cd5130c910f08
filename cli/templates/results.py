"""The output of `templates use` and `templates update`: a workflow file, a schedule, and next steps."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

from cli.common.files import file_bytes_max, read_bytes, text_of
from cli.common.options import missing_inputs
from cli.ui.output import note
from cli.ui.text import one_line
from cli.workflows.definition_files import form_of, payload_tree, write_preserving_line_endings
from node.language.loading.source import SourceInvalid, read_source
from node.language.versions.layout import as_json, format_json_like, parse_tree
from thaiyyal.api.templates.calls import JsonObject
from thaiyyal.files import to_json


def write_workflow(path: Path, workflow: Any) -> None:
    """Write the workflow as JSON or YAML, depending on the file name.

    Unchanged parts of an existing file retain their formatting. Exits the command on failure.
    """
    tree = payload_tree(workflow)
    model = read_bytes(str(path), file_bytes_max) if path.is_file() else b""
    before = text_of(str(path), model).replace("\r\n", "\n") if model else ""
    if form_of(path) == "yaml":
        from node.language.versions.yaml_layout import as_yaml, merge_yaml_text, with_language

        tree = with_language(tree)
        new = as_yaml(tree, before)
        try:
            base = as_yaml(parse_tree(read_source(before, "yaml").json), before)
            text, lost = merge_yaml_text(tree, base, before, new) if before else (new, [])
        except SourceInvalid:
            text, lost = new, []
        if lost:
            note(one_line(f"warning: {path} lost {len(lost)} comments or anchors"))
    else:
        try:
            text = format_json_like(tree, before)
        except ValueError:  # the file is new, or was not JSON
            text = as_json(tree, "  ") + "\n"
    write_preserving_line_endings(path, text, model)


def schedule_line(workflow_id: str, schedule: JsonObject) -> str:
    """Return the shell command that creates the schedule."""
    text = shlex.quote(to_json(schedule, ascii_only=True))
    return f"printf %s {text} | thaiyyal-node schedules set {shlex.quote(workflow_id)} -"


def register_line(path: Path, workflow_id: str) -> str:
    """Return the shell command that registers the workflow file."""
    return one_line(f"thaiyyal-node workflows register {shlex.join([str(path), '--id', workflow_id])}")


def print_run_hint(registered: JsonObject, workflow: Any) -> None:
    """Print the command that runs the workflow, including its required inputs."""
    id, version = registered["id"], registered["version"]
    for text in registered.get("warnings", ()):
        note(one_line(f"warning: {text}"))
    declared = workflow.get("inputs")
    needed = [name for name in missing_inputs(workflow, ()) if "default" not in declared[name]]
    options = [
        f" {'--file' if declared[name].get('type') == 'bytes' else '-i'} {shlex.quote(name)}=…"
        for name in needed
    ]
    is_live = registered.get("live_version", version) == version
    note(one_line(f"run it: thaiyyal-node run --id {id}{'' if is_live else f'@{version}'}{''.join(options)}"))
    if not is_live:
        why = (
            "this version was rolled back earlier"
            if registered.get("turned_back")
            else "this version is not live"
        )
        note(f"{why}; release it: thaiyyal-node workflows release {id}@{version}")
