"""What `use` and `update` end with: a file, a schedule, and what to do next."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

from cli.files import file_bytes_max, read_bytes, text_of
from cli.options import missing_inputs
from cli.output import note, one_line
from cli.workflow_git_files import as_received, form_of, write_like
from thaiyyal.files import to_json
from thaiyyal.templates import Answer
from workflow.source import SourceInvalid, read_source
from workflow.versions.layout import as_json, json_like, tree_of


def write_workflow(path: Path, workflow: Any) -> None:
    """JSON or YAML, by its name. What a file there has alike keeps its layout. Ends the command where it cannot."""
    tree = as_received(workflow)
    model = read_bytes(str(path), file_bytes_max) if path.is_file() else b""
    before = text_of(str(path), model).replace("\r\n", "\n") if model else ""
    if form_of(path) == "yaml":
        from workflow.versions.yaml_layout import as_yaml, merged_yaml

        new = as_yaml(tree, before)
        try:
            base = as_yaml(tree_of(read_source(before, "yaml").json), before)
            text, lost = merged_yaml(tree, base, before, new) if before else (new, [])
        except SourceInvalid:
            text, lost = new, []
        if lost:
            note(one_line(f"warning: {path} has lost {len(lost)} comments or anchors"))
    else:
        try:
            text = json_like(tree, before)
        except ValueError:  # it is new, or was no JSON
            text = as_json(tree, "  ") + "\n"
    write_like(path, text, model)


def schedule_line(workflow_id: str, schedule: Answer) -> str:
    """The command that makes it."""
    text = shlex.quote(to_json(schedule, ascii_only=True))
    return f"printf %s {text} | thaiyyal-node schedules put {shlex.quote(workflow_id)} -"


def register_line(path: Path, workflow_id: str) -> str:
    """The command that registers a file that was written."""
    return one_line(f"thaiyyal-node workflows register {shlex.join([str(path), '--id', workflow_id])}")


def tell_how_to_run(registered: Answer, workflow: Any) -> None:
    """With the inputs that it cannot do without."""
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
        why = "it was turned back before" if registered.get("turned_back") else "it is not live"
        note(f"{why}; release it: thaiyyal-node workflows release {id}@{version}")
