"""Checks that every route and every command with a limit can say that its list is incomplete."""

from __future__ import annotations

import inspect
import re

import click

from tests.support.command_tree import leaves
from tools.graphql_schema import openapi

MARKERS = {"cursor", "next_cursor", "next_after", "next_before", "truncated"}
# These routes count or sum what the limit excludes, in the given field.
COUNTED_IN = {
    "getAnalyticsAnomalies": "found",
    "getAnalyticsPaths": "rare",
    "getCost": "lines",
    "getLogs": "omitted",
    "groupDeadLetters": "groups_total",
}
# These commands print one more row, which sums the rest.
SUMMING_COMMANDS = {"analytics paths", "analytics time", "cost report"}


def test_every_route_with_a_limit_says_whether_there_is_more() -> None:
    document, silent = openapi(), []
    for operation in (each for methods in document["paths"].values() for each in methods.values()):
        if any(each["name"] == "limit" for each in operation.get("parameters", ())):
            schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
            if "$ref" in schema:
                schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
            name = operation["operationId"]
            if not schema["properties"].keys() & {*MARKERS, COUNTED_IN.get(name)}:
                silent.append(name)
    assert not silent, "add `cursor` or `truncated` to the response"


def test_every_command_with_a_limit_says_whether_there_is_more() -> None:
    silent = {
        path
        for path, command in leaves().items()
        if any("--limit" in each.opts and isinstance(each.type, click.IntRange) for each in command.params)
        and not re.search(r"note_(next_page|limit_reached)\(", inspect.getsource(command.callback))
    }
    assert silent == SUMMING_COMMANDS, "call a function of cli/ui/paging.py"
