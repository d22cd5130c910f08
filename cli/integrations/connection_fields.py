"""Reads the fields of a connection from `-f`, `--ask` and `--unset`. Error messages never include a value."""

from __future__ import annotations

import difflib
import json
import sys
from collections.abc import Mapping, Sequence
from typing import Any, Final

import click

from cli.ui.wait_notices import waiting_for
from thaiyyal.api.integrations.connections import ConnectionType

_FILE_BYTES: Final = 1024 * 1024
_TERMINAL_LINE_BYTES: Final = 4095  # Linux truncates longer terminal lines.


def read_connection_fields(
    type: ConnectionType, written: Sequence[str], prompted: Sequence[str], unset: Sequence[str]
) -> dict[str, Any]:
    """Return the field values, converted to the types in the connection's schema.

    `written`, `prompted` and `unset` come from `-f`, `--ask` and `--unset`. All field names are checked before any
    file is read or any prompt is shown.
    """
    properties = type.schema.get("properties", {})
    if not all("=" in each for each in written):
        raise click.UsageError("-f takes NAME=VALUE, NAME=@FILE or NAME=@- for standard input")
    pairs = [(name, text) for name, _, text in (each.partition("=") for each in written)]
    names = [*(name for name, _ in pairs), *prompted]
    for name in names:
        if name not in properties:
            near = difflib.get_close_matches(name, properties, n=1)
            hint = f"did you mean {near[0]}?" if near else f"its fields are {', '.join(properties)}"
            raise click.UsageError(f"a connection of type {type.name} has no such field; {hint}")
        if [*names, *unset].count(name) > 1:
            raise click.UsageError(f"{name} is given twice")
    for name, text in pairs:
        if is_secret(properties[name]) and not _is_file(text):
            raise click.UsageError(
                f"{name} is a secret, and other users can see command lines: pass it with `--ask {name}`, "
                f"`-f {name}=@FILE`, or `-f {name}=@-` from standard input"
            )
    if sum(text == "@-" for _, text in pairs) + bool(prompted and not sys.stdin.isatty()) > 1:
        raise click.UsageError("standard input can be read only once; pass the other field as NAME=@FILE")
    texts = {
        name: _read(name, text[1:]) if _is_file(text) else text.removeprefix("@") for name, text in pairs
    }
    texts |= {name: _prompt(name, is_only=len(prompted) == 1) for name in prompted}
    return {
        name: _value(text, json_types_of(properties[name])) for name, text in texts.items()
    } | dict.fromkeys(unset)


def is_secret(schema: Mapping[str, Any]) -> bool:
    """Return whether a field is a secret or contains one."""
    return '"x-secret": true' in json.dumps(schema)


def json_types_of(schema: Mapping[str, Any]) -> list[str]:
    """Return the JSON types that a field accepts, excluding null."""
    own = schema.get("type", [])
    kinds = [own] if isinstance(own, str) else list(own)
    kinds += ["string" for each in schema.get("enum", ()) if isinstance(each, str)]
    kinds += [kind for each in schema.get("anyOf", ()) for kind in json_types_of(each)]
    return [kind for kind in dict.fromkeys(kinds) if kind != "null"]


def _value(text: str, kinds: Sequence[str]) -> Any:
    """Convert text to one of the JSON types. Invalid text is left as it is, for the node to report."""
    is_array = "array" in kinds and text.lstrip().startswith("[")
    if "string" in kinds and not is_array:
        return text
    if "array" in kinds and not is_array:
        return [each.strip() for each in text.split(",") if each.strip()]
    try:
        return json.loads(text, parse_constant=str)
    except ValueError:
        return text


def _is_file(text: str) -> bool:
    return text.startswith("@") and not text.startswith("@@")


def _read(name: str, path: str) -> str:
    try:
        with click.open_file(path, "rb") as file:
            return _text(name, file.read(_FILE_BYTES + 1))
    except OSError as error:
        raise click.UsageError(f"cannot read the file for {name}: {error.strerror}") from None


def _prompt(name: str, *, is_only: bool) -> str:
    if sys.stdin.isatty():
        typed = str(click.prompt(name, hide_input=True, err=True))
        if typed.startswith("-----BEGIN"):
            raise click.UsageError(f"a key has several lines, so pass it as a file: `-f {name}=@FILE`")
        if len(typed.encode(errors="replace")) >= _TERMINAL_LINE_BYTES:
            raise click.UsageError(
                f"the terminal truncates a line of this length, so pass it as a file: `-f {name}=@FILE`"
            )
        return typed
    with waiting_for(f"the value of {name} on standard input"):
        return _read(name, "-") if is_only else _text(name, sys.stdin.buffer.readline(_FILE_BYTES + 1))


def _text(name: str, data: bytes) -> str:
    if len(data) > _FILE_BYTES:
        raise click.UsageError(f"{name} is larger than {_FILE_BYTES} bytes")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise click.UsageError(f"{name} is not valid UTF-8 text; save the file as UTF-8") from None
    if text := text.removesuffix("\n").removesuffix("\r"):
        return text
    raise click.UsageError(f"the value of {name} is empty; to remove the field, use `--unset {name}`")
