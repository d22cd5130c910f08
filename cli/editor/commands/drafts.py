"""List, show or delete unsaved drafts from the console's editor."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import age_text
from thaiyyal.api.editor.drafts import Draft

PARENT = "workflows"

command = CommandGroup()


@command.command("list")
@click.option("--workflow", "workflow_id", metavar="ID", help="List all users' drafts of this workflow.")
@node_option
@json_option
def list_command(workflow_id: str | None, addresses: list[str], as_json: bool) -> None:
    """List your drafts, most recently changed first.

    \b
    Example:
      thaiyyal-node workflows drafts list --workflow order
    """
    drafts = call_node(addresses, lambda client: client.drafts.list(workflow_id=workflow_id))
    if as_json:
        print_json({"drafts": list(map(_object, drafts))})
    elif not drafts:
        note("no drafts; the console's editor creates them: thaiyyal-node console")
    else:
        print_table(
            ("ID", "OF", "STEPS", "CHANGED", "BY", "NAME"),
            [
                (one.id, _base_version_text(one), one.steps_total, age_text(one.changed_at), one.by, one.name)
                for one in drafts
            ],
        )


@command.command("show")
@click.argument("draft_id", metavar="ID")
@node_option
@json_option
def show_command(draft_id: str, addresses: list[str], as_json: bool) -> None:
    """Print a draft as a workflow file.

    \b
    Example:
      thaiyyal-node workflows drafts show ID > order.json
    """
    draft = call_node(addresses, lambda client: client.drafts.get(draft_id))
    if as_json:
        print_json(asdict(draft))
        return
    note(f"a draft of {_base_version_text(draft)} by {draft.by}, changed {age_text(draft.changed_at)}")
    print_json(draft.workflow)


@command.command("delete")
@click.argument("draft_id", metavar="ID")
@node_option
@json_option
def discard_command(draft_id: str, addresses: list[str], as_json: bool) -> None:
    """Permanently delete one of your drafts, including browser copies.

    \b
    Example:
      thaiyyal-node workflows drafts delete ID
    """
    call_node(addresses, lambda client: client.drafts.discard(draft_id))
    report_result(f"the draft {draft_id} is deleted", {"deleted": draft_id}, as_json=as_json)


def _base_version_text(draft: Draft) -> str:
    return f"{draft.workflow_id} version {draft.version}" if draft.workflow_id else "a new workflow"


def _object(draft: Draft) -> dict[str, Any]:
    document = asdict(draft)
    del document["workflow"]
    return document
