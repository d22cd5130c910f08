"""Describes in-doubt writes, and the writes that a retry would send."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

import click

from cli.common.node_calls import FAIL_FAST, call_node
from cli.ui.hints import with_node
from cli.ui.text import abbreviate_list, one_line
from thaiyyal.client import ApiError, Client, ClientError
from thaiyyal.models import Write, parse_writes

_WRITES_MAX: Final = 10
"""The number of writes of each kind that are printed. `--json` shows all that the node reports."""


def step_iteration_name(step: str, path: Sequence[int]) -> str:
    """Return the name of a step in a loop iteration, such as `pay[2]`."""
    return step + "".join(f"[{index}]" for index in path)


def write_lines(
    writes: Sequence[Write], execution_id: str, *, verb: str, has_more: bool = False
) -> list[str]:
    """Return the in-doubt writes with their `resolve` commands, then the writes that the command `verb` would send."""
    in_doubt = [write for write in writes if write.in_doubt]
    to_send = [write for write in writes if write.retry_key]
    lines: list[str] = []
    for write in in_doubt[:_WRITES_MAX]:
        key = f" under key {write.key}" if write.key else ""
        lines.append(f"in doubt: {_write_name(write, execution_id)} may have taken effect{key}")
        if write.resolve:
            then = "" if write.execution_id == execution_id else f" (before you {verb} the parent)"
            lines.append(f"  if it did, resolve it{then}: {with_node(write.resolve)}")
            if "--took-effect" in write.resolve:
                lines.append(
                    f"  if it did not: {with_node(write.resolve.partition('--took-effect')[0])}--no-effect"
                )
    if to_send:
        lines.append(f"a {verb} would send:")
    for write in to_send[:_WRITES_MAX]:
        which = "the same key" if write.retry_key == write.key else "key"
        where = (
            " in each remaining iteration,"
            if "*" in (write.retry_key or "").partition(f":{write.step}:")[2]
            else ""
        )
        lines.append(f"  {_write_name(write, execution_id)}{where} under {which} {write.retry_key}")
    if has_more or max(len(in_doubt), len(to_send)) > _WRITES_MAX:
        lines.append("more writes are not shown" + ("" if has_more else "; --json lists them"))
    return [one_line(line) for line in lines]


def _write_name(write: Write, execution_id: str) -> str:
    name = step_iteration_name(write.step, write.path)
    return name if write.execution_id == execution_id else f"{name} in child {write.execution_id}"


def note_in_doubt(addresses: list[str], execution_ids: Sequence[str]) -> None:
    """Print the in-doubt writes of each execution to standard error. A failed query is ignored."""

    async def query(client: Client) -> None:
        for id in execution_ids:
            with suppress(ApiError):
                why = await client.why(id)
                for line in _in_doubt_notes(why["execution_id"], parse_writes(why)):
                    click.echo(one_line(line), err=True)

    with suppress(ClientError):
        call_node(addresses, query, retry=FAIL_FAST, masked=True)


def _in_doubt_notes(execution_id: str, writes: Sequence[Write]) -> Iterator[str]:
    for is_sent, outcome in ((True, "a retry sends the same idempotency key"), (False, "not sent again")):
        found = [write for write in writes if write.in_doubt and bool(write.retry_key) == is_sent]
        if found:
            names = abbreviate_list(_write_name(write, execution_id) for write in found)
            yield f"{execution_id}: in doubt, and may have taken effect: {names} ({outcome})"


def note_failing_again(addresses: list[str], execution_ids: Sequence[str]) -> None:
    """Print to standard error why a retry of each execution would fail again. A failed query is ignored."""

    async def query(client: Client) -> None:
        for id in execution_ids:
            with suppress(ApiError):
                for reason in (await client.why(id))["reasons"]:
                    if reason["code"] == "fails_again":
                        text = f"{id}: {reason['step']}: {reason['text']}: {with_node(reason['to_change'])}"
                        click.echo(one_line(text), err=True)

    with suppress(ClientError):
        call_node(addresses, query, retry=FAIL_FAST, masked=True)
