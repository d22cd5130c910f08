"""The `--on` option, which adds required node labels such as `code=42` to a workflow definition."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Final

import click

from cli.common import exits
from cli.server.cluster_options import read_labels

_SEPARATORS: Final = re.compile(r"[\s,:]*")
_DECODER: Final = json.JSONDecoder(parse_int=str)  # Only used to find where values end.


def _read(context: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    try:
        return read_labels(values)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


on_option = click.option(
    "--on",
    metavar="NAME=VALUE,…",
    multiple=True,
    callback=_read,
    help="Run all steps on nodes that have these --labels, such as code=42.",
)


def with_node_labels(json_text: str, on: Mapping[str, str]) -> str:
    """Add the labels to a workflow's `policy.labels`, and set `language`, without which they are ignored.

    All other values are preserved as text, because in language version 1 number formats and repeated keys carry meaning
    that a parser would lose. The command ends if `policy` or its labels have the wrong type.
    """
    if not on:
        return json_text
    workflow = _members(json_text, "the workflow")
    policy = _members(dict(workflow).get("policy", "null"), "`policy`")
    labels = _members(dict(policy).get("labels", "null"), "`policy.labels`")
    if not all(value.startswith('"') for name, value in labels if name not in on):
        raise exits.Stop(
            "--on: the values of `policy.labels` must be strings; correct the file", exits.NOT_OK
        )
    labelled = _object(labels, {name: json.dumps(value) for name, value in on.items()})
    level = {"language": "1"} if dict(workflow).get("language", "null") == "null" else {}
    return _object(workflow, {**level, "policy": _object(policy, {"labels": labelled})})


def _members(text: str, what: str) -> list[tuple[str, str]]:
    """Split a valid JSON object into (key, raw value) pairs. `null` gives an empty list."""
    text = text.strip()
    if text == "null":
        return []
    if not text.startswith("{"):
        raise exits.Stop(f"--on: {what} must be an object to take labels; correct the file", exits.NOT_OK)
    found, at = [], _skip(text, 1)
    while text[at] != "}":
        key, at = _DECODER.raw_decode(text, at)
        start = _skip(text, at)
        _, end = _DECODER.raw_decode(text, start)
        found.append((key, text[start:end]))
        at = _skip(text, end)
    return found


def _skip(text: str, at: int) -> int:
    found = _SEPARATORS.match(text, at)
    assert found is not None
    return found.end()


def _object(members: list[tuple[str, str]], changes: Mapping[str, str]) -> str:
    there = dict(members)
    new = [(key, value) for key, value in changes.items() if key not in there]
    return (
        "{" + ",".join(f"{json.dumps(key)}:{changes.get(key, value)}" for key, value in new + members) + "}"
    )
