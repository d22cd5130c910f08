"""Read and write the key-value store, for flags and cursors."""

from __future__ import annotations

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.files import json_or_text
from cli.common.node_calls import call_node
from cli.common.options import cursor_option, json_option, node_option
from cli.common.read_options import why_option
from cli.ui.output import note, print_json, print_table
from cli.ui.paging import note_next_page
from cli.ui.text import json_text
from thaiyyal.api.kv import Value

SECTION = "Build"
ORDER = 70

command = CommandGroup()

_stale_option = click.option(
    "--stale", is_flag=True, help="Read this node's copy, which works without a leader but may be outdated."
)


@command.command("show")
@click.argument("key")
@_stale_option
@why_option
@node_option
@json_option
def get_command(key: str, stale: bool, addresses: list[str], as_json: bool) -> None:
    """Print the value of KEY as JSON. Add --json to include its revision.

    \b
    Example:
      thaiyyal-node kv show flags/checkout
    """
    found = call_node(addresses, lambda client: client.kv.get(key, stale=stale))
    print_json(_object(found) if as_json else found.value)


@command.command("set")
@click.argument("key")
@click.argument("value")
@click.option(
    "--if-revision",
    type=int,
    help="Write only if the current revision is this one. 0 means that the key must not exist.",
)
@click.option(
    "--class",
    "classes",
    multiple=True,
    metavar="CLASS",
    help="Data class, which masks the value for users without access. `none` removes it.",
)
@click.option(
    "--subject",
    "subjects",
    multiple=True,
    metavar="NAME",
    help="Data subject, for `privacy find` and `privacy erase`. '' removes it.",
)
@change_request_options
@node_option
@json_option
def set_command(
    key: str,
    value: str,
    if_revision: int | None,
    classes: tuple[str, ...],
    subjects: tuple[str, ...],
    addresses: list[str],
    as_json: bool,
) -> None:
    """Store VALUE under KEY, as JSON if it is valid and otherwise as text.

    \b
    Example:
      thaiyyal-node kv set flags/checkout true
    """
    about = list(filter(None, subjects)) if subjects else None
    stored = call_node(
        addresses,
        lambda client: client.kv.put(
            key, json_or_text(value), if_revision=if_revision, classes=classes or None, subject=about
        ),
    )
    if as_json:
        print_json(_object(stored))
    else:
        note(f"{key} has revision {stored.revision}")


@command.command("list")
@click.argument("prefix", default="")
@click.option(
    "--limit", type=click.IntRange(1, 500), default=100, show_default=True, help="Maximum number of results."
)
@cursor_option
@_stale_option
@why_option
@node_option
@json_option
def list_command(
    prefix: str, limit: int, cursor: str | None, stale: bool, addresses: list[str], as_json: bool
) -> None:
    """List the values whose key starts with PREFIX, sorted by key.

    \b
    Example:
      thaiyyal-node kv list flags/
    """
    values, next_cursor = call_node(
        addresses, lambda client: client.kv.list(prefix=prefix, limit=limit, cursor=cursor, stale=stale)
    )
    note_next_page(next_cursor)
    if as_json:
        print_json({"items": list(map(_object, values)), "cursor": next_cursor})
        return
    if not values:
        note(
            "no values"
            + (" match" if prefix or cursor else " yet; store one with: thaiyyal-node kv set KEY VALUE")
        )
        return
    rows = [(value.key, value.revision, value.changed_at, json_text(value.value)) for value in values]
    print_table(("KEY", "REVISION", "CHANGED", "VALUE"), rows)


@command.command("delete")
@click.argument("key")
@click.option(
    "--if-revision", type=click.IntRange(1), help="Delete only if the current revision is this one."
)
@change_request_options
@node_option
@json_option
def delete_command(key: str, if_revision: int | None, addresses: list[str], as_json: bool) -> None:
    """Delete the value of KEY.

    \b
    Example:
      thaiyyal-node kv delete flags/checkout
    """
    call_node(addresses, lambda client: client.kv.delete(key, if_revision=if_revision))
    if as_json:
        print_json({"deleted": key})


def _object(value: Value) -> dict[str, object]:
    return {
        "key": value.key,
        "value": value.value,
        "revision": value.revision,
        "changed_at": value.changed_at,
    } | ({"class": list(value.classes)} if value.classes else {})
