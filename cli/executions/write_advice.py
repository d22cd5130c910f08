"""Describes in-doubt writes, and warns before a command sends a write again under a new idempotency key.

Nodes of release 0.22.0 do not report writes, so every field that describes them is optional here.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import click

from cli.common.node_calls import FAIL_FAST, WAIT_FOR_DIAGNOSIS, call_node
from cli.common.options import confirm
from cli.debugging.paused_steps import BREAKPOINT
from cli.ui.hints import with_node
from cli.ui.output import abbreviate_list, one_line
from thaiyyal.api.dead_letters import DeadLetter
from thaiyyal.api.executions.forks import ForkPreview, ForkPreviewStep
from thaiyyal.client import ApiError, Client, ClientError
from thaiyyal.models import Write, parse_writes

_WRITES_MAX: Final = 10
"""The number of writes of each kind that are printed. `--json` shows all that the node reports."""
_REFUSALS: Final = frozenset({400, 401, 404, 409, 422})
"""The statuses of a check that the request itself gets too. Its error is then clearer without a warning."""
_NEW_CHILD: Final = (
    "the edited input starts a new child execution for {step}, which sends all of its writes under new idempotency "
    "keys, including those that have succeeded or are in doubt"
)
_NEW_KEY: Final = (
    "the write of {step} is in doubt, and the edited input sends it under a new idempotency key, so it may take "
    "effect twice"
)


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
    """Print the in-doubt writes of each execution to standard error, and why a retry would fail again.

    A failed query does not fail the command.
    """

    async def query(client: Client) -> None:
        for id in execution_ids:
            with suppress(ApiError):
                why = await client.why(id)
                for line in _in_doubt_notes(why["execution_id"], parse_writes(why)):
                    click.echo(one_line(line), err=True)
                for reason in why["reasons"]:
                    if reason["code"] == "fails_again":
                        text = f"{id}: {reason['step']}: {reason['text']}: {with_node(reason['to_change'])}"
                        click.echo(one_line(text), err=True)

    with suppress(ClientError):
        call_node(addresses, query, retry=FAIL_FAST, masked=True)


def _in_doubt_notes(execution_id: str, writes: Sequence[Write]) -> Iterator[str]:
    for is_sent, outcome in ((True, "a retry sends the same idempotency key"), (False, "not sent again")):
        found = [write for write in writes if write.in_doubt and bool(write.retry_key) == is_sent]
        if found:
            names = abbreviate_list(_write_name(write, execution_id) for write in found)
            yield f"{execution_id}: in doubt, and may have taken effect: {names} ({outcome})"


def warn_first(
    addresses: list[str],
    check: Callable[[Client], Coroutine[Any, Any, str]],
    *,
    yes: bool,
    masked: bool = True,
) -> None:
    """Print the warning that `check` returns, if any, to standard error.

    The user must then confirm, but only if all standard streams are terminals, so that no script is stopped.
    """
    try:
        warning = call_node(addresses, check, retry=WAIT_FOR_DIAGNOSIS, masked=masked)
    except ClientError as error:
        if isinstance(error, ApiError) and error.status in _REFUSALS:
            return
        warning = "this may send writes again under new idempotency keys; the check for them has failed"
    if warning:
        click.echo(f"warning: {one_line(warning)}", err=True)
        if all(map(os.isatty, (0, 1, 2))):
            confirm("Continue?", yes)


def fork_warning(forecast: ForkPreview) -> str:
    """Return the warning about the writes and child executions that a fork repeats, or "" if there are none."""

    def name(write: ForkPreviewStep) -> str:
        return step_iteration_name(write.step, write.path) + (" (in doubt)" if write.in_doubt else "")

    writes = sorted(forecast.writes_again, key=lambda write: not write.in_doubt)[:_WRITES_MAX]
    if not writes:
        return ""
    more = forecast.counts["writes_again"] - len(writes)
    names = ", ".join(map(name, writes)) + (f" and {more} more" if more else "")
    return f"the fork repeats these steps under new idempotency keys, so their writes may take effect twice: {names}"


def redrive_warning(dead_letter: DeadLetter) -> str:
    """Return the warning for a redrive with an edited input, or "" if it cannot repeat a write."""
    if dead_letter.input_fixed_because:  # The node refuses the edit.
        return ""
    text = _NEW_CHILD if dead_letter.step_type == "sub_workflow" else _NEW_KEY if dead_letter.in_doubt else ""
    return text.format(step=step_iteration_name(dead_letter.step, dead_letter.path))


async def breakpoint_warning(
    execution_id: str, step: str | None, path: Sequence[int] | None, client: Client
) -> str:
    """Return the warning for an input that is edited at a breakpoint, or "" if it cannot repeat a write."""
    paused: list[Mapping[str, Any]] = [
        reason
        for reason in (await client.why(execution_id))["reasons"]
        if reason["code"] == BREAKPOINT
        and step in (None, reason["step"])
        and (path is None or list(path) == reason["path"])
    ]
    if len(paused) != 1:  # The node accepts an input only for a single step.
        return ""
    detail = paused[0]["detail"]
    text = _NEW_CHILD if detail.get("child") else _NEW_KEY if detail.get("in_doubt") else ""
    return text.format(step=step_iteration_name(paused[0]["step"], paused[0]["path"]))
