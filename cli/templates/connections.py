"""Creates a connection interactively, and tests it before saving it."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

import click

from cli.common.node_calls import call_node
from cli.integrations.connection_fields import is_secret, read_connection_fields
from cli.templates.packages import is_cluster_admin
from cli.ui.output import note
from cli.ui.text import one_line, value_text
from thaiyyal.api.integrations.connections import ConnectionType
from thaiyyal.client import ApiError


def prompt_new_connection(addresses: list[str], name: str, type_name: str) -> None:
    """Prompt for a connection and save it, unless the user cancels or no package provides the type."""
    types = call_node(addresses, lambda client: client.connections.types())
    type = next((each for each in types if each.name == type_name), None)
    if type is None or not click.confirm(
        one_line(f"Create the connection {name} ({type_name})?"), True, err=True
    ):
        return
    note("  Press Enter to leave a field unchanged; @FILE reads a value from a file")
    fields: dict[str, Any] = {}
    while True:
        fields = _prompt_for_fields(type, fields)
        try:
            if _check_and_save(addresses, name, type, fields):
                return
        except ApiError as refusal:
            if refusal.status not in (400, 422):
                raise
            note(one_line(f"  {refusal.detail}"))
            if not click.confirm("  Correct it?", True, err=True):
                return


def _check_and_save(addresses: list[str], name: str, type: ConnectionType, fields: Mapping[str, Any]) -> bool:
    """Test the connection and save it unless the user declines. Return False to prompt for the fields again."""
    found = call_node(addresses, lambda client: client.connections.test(name, fields, type=type.name))
    failed = [each for each in found.nodes if not each.ok]
    for each in failed or found.nodes[:1]:
        note(one_line(f"  {each.node}: {f'failed at {each.field}: ' * bool(each.field)}{each.text}"))
    destinations = sorted({each.allow for each in failed if each.allow})
    prompt = one_line(f"  Allow {name} to reach {', '.join(destinations)}?")
    is_allowed = bool(destinations) and is_cluster_admin(addresses) and click.confirm(prompt, False, err=True)
    if failed and not is_allowed:
        is_field_error = not destinations and any(each.field for each in failed)
        if click.confirm("  Correct it?", is_field_error, err=True):
            return False
        if not click.confirm("  Save it anyway?", not is_field_error, err=True):
            return True
    call_node(addresses, lambda client: client.connections.set(name, fields, type=type.name, only_new=True))
    note(one_line(f"  saved the connection {name}"))
    if is_allowed:
        call_node(addresses, lambda client: client.connections.allow(name, *destinations))
        again = call_node(addresses, lambda client: client.connections.test(name))
        for each in [each for each in again.nodes if not each.ok] or again.nodes[:1]:
            note(one_line(f"  {each.node}: {each.text}"))
        if not again.ok:
            note(one_line(f"  correct it with: thaiyyal-node connections set {name} -f FIELD=VALUE"))
    elif destinations:
        note(
            one_line(
                "  an admin can allow this destination: "
                f"thaiyyal-node connections allow {name} {' '.join(destinations)}"
            )
        )
    return True


def _prompt_for_fields(type: ConnectionType, before: Mapping[str, Any]) -> dict[str, Any]:
    fields = dict(before)
    for name, schema in type.schema.get("properties", {}).items():
        is_required = name in type.schema.get("required", ()) and name not in fields
        while True:
            text = click.prompt(
                _label(name, schema, fields), "", is_secret(schema), show_default=False, err=True
            )
            if not text and not is_required:
                break
            try:
                if text:
                    fields |= _parse_field(type, name, text, secret=is_secret(schema))
                    break
            except click.UsageError as error:
                note(one_line(f"  {error.message}"))
    return fields


def _label(name: str, schema: Mapping[str, Any], fields: Mapping[str, Any]) -> str:
    value = fields.get(name, schema.get("default"))
    offer = (
        ""
        if value in (None, "", [], {})
        else " [unchanged]"
        if is_secret(schema)
        else f" [{value_text(value)}]"
    )
    about = " | ".join(map(str, schema.get("enum", ()))) or schema.get("description", "").rstrip(".")
    return one_line(f"  {name}{f' ({about})' * bool(about)}{offer}")


def _parse_field(type: ConnectionType, name: str, text: str, *, secret: bool) -> dict[str, Any]:
    """Parse one field value. Raises `click.UsageError`.

    A password may start with `@`, so a secret is read as `@FILE` only if that file exists.
    """
    if secret and not (text.startswith("@") and os.path.isfile(text[1:])):
        if text.startswith("-----BEGIN"):
            raise click.UsageError("a key has several lines: give it as @FILE")
        return {name: text}
    return read_connection_fields(type, [f"{name}={text}"], (), ())
