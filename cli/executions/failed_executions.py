"""Finds the executions that have failed at one step, and resolves their in-doubt writes."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from cli.common import exits
from cli.executions.write_advice import step_iteration_name
from cli.ui.output import note, print_table
from cli.ui.text import abbreviate_list
from thaiyyal.client import ApiError, Client, Execution
from thaiyyal.models import Write, parse_writes

_SCANNED_MAX: Final = 10_000
"""The number of failed executions that one search reads."""


@dataclass(frozen=True, slots=True)
class FailedExecution:
    """A failed execution. `in_doubt` has the in-doubt writes of the step, or of the children that it has started."""

    id: str
    business_key: str
    step: str
    path: tuple[int, ...]
    in_doubt: list[Write]


async def find_failed(
    client: Client, workflow: str, step: str, ids: Sequence[str], *, since: float | None, limit: int
) -> tuple[list[FailedExecution], bool]:
    """Return the newest executions that have failed at `step`, and whether there are more than `limit`.

    Raises `Stop` if one of `ids` has not failed there.
    """
    found: dict[str, FailedExecution] = {}
    others = Counter[str]()
    async for id, business_key in _candidates(client, workflow, ids, since):
        why = await client.why(id)
        if why["failed_step"] != step:
            if ids:
                raise exits.Stop(
                    f"execution {id} has not failed at step {step}; nothing was changed", exits.REFUSED
                )
            others[why["failed_step"] or "no step"] += 1
        elif len(found) == limit:
            return list(found.values()), True
        else:
            writes = [
                each
                for each in parse_writes(why)
                if each.resolve and each.in_doubt and (each.step == step or each.execution_id != id)
            ]
            found[id] = FailedExecution(id, business_key, step, tuple(why["failed_path"]), writes)
    if not found and not others:
        await client.get_workflow(workflow)  # A misspelled name is an error.
    if not found:
        elsewhere = abbreviate_list(f"{name} ({count})" for name, count in others.most_common())
        note(
            f"no execution of {workflow} has failed at step {step}"
            + f"; others failed at {elsewhere}" * bool(others)
        )
    return list(found.values()), False


async def _candidates(
    client: Client, workflow: str, ids: Sequence[str], since: float | None
) -> AsyncIterator[tuple[str, str]]:
    for id in ids:
        execution = await client.get(id)
        if execution.workflow_id != workflow:
            raise exits.Stop(f"execution {id} is not one of {workflow}; nothing was changed", exits.REFUSED)
        yield execution.id, execution.business_key or ""
    if ids:
        return
    start = None if since is None else datetime.fromtimestamp(since, UTC).isoformat()
    cursor, scanned = None, 0
    while scanned < _SCANNED_MAX:
        page = await client.list(status="failed", workflow=workflow, since=start, limit=500, cursor=cursor)
        for each in page.executions:
            yield each.id, each.business_key or ""
        if (cursor := page.cursor) is None:
            return
        scanned += len(page.executions)
    note(f"only the newest {_SCANNED_MAX:,} failed executions were searched")


def print_failed(found: Sequence[FailedExecution]) -> None:
    """Print a row for each in-doubt write, and for each execution that has none."""
    print_table(
        ("ID", "BUSINESS KEY", "STEP", "IN DOUBT WITH IDEMPOTENCY KEY"),
        [
            (each.id, each.business_key, step_iteration_name(step, path), key or "")
            for each in found
            for step, path, key in [(write.step, write.path, write.key) for write in each.in_doubt]
            or [(each.step, each.path, "")]
        ],
    )


async def resolve_writes(
    client: Client, failed: FailedExecution, *, took_effect: bool, result: Any, reason: str, by: str
) -> Execution:
    """Resolve the listed writes. If a child's write took effect, retry its parent, unless that needs consent."""
    for write in failed.in_doubt:
        await client.resolve(
            write.execution_id,
            write.step,
            took_effect=took_effect,
            result=result,
            path=write.path,
            reason=reason,
            by=by,
        )
    if took_effect and any(write.execution_id != failed.id and write.retry_key for write in failed.in_doubt):
        with suppress(ApiError):
            return await client.retry(failed.id, reason=reason, by=by)
    return await client.get(failed.id)
