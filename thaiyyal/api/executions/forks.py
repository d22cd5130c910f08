"""The implementation of `Client.fork`, with its options and its dry-run result."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypedDict
from urllib.parse import quote

from thaiyyal._generated.executions_forks import ForkPreview as ForkPreview
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal._transport.key_addresses import fixed_id
from thaiyyal._transport.payloads import upload_large_fields
from thaiyyal._transport.receivers import Receivers
from thaiyyal.api.executions.starts import Payload, new_idempotency_key, parse_payload
from thaiyyal.models import Execution, parse_execution


class ForkFrom(TypedDict, total=False):
    """The options that select a fork's starting point and workflow definition."""

    at: int | None
    path: Sequence[int]
    workflow: Payload | None
    version: int | None
    paused: bool


class ForkOptions(ForkFrom, total=False):
    """See `Client.fork`."""

    inputs: Mapping[str, Any] | None
    results: Mapping[str, Any] | None
    reason: str
    by: str
    repeat_writes: bool


@dataclass(frozen=True, slots=True)
class ForkPreviewStep:
    """A step in a fork preview, in the loop iteration `path`.

    - For a reused step, `stale` names the changed values that it read, and `given` means that its result comes from
      `results`.
    - For a step that would run, `certain` is false if that depends on a branch or a list.
    - For a write, `event` is the event at which the original execution sent it.
    """

    step: str
    path: tuple[int, ...]
    stale: tuple[str, ...] = ()
    given: bool = False
    certain: bool = True
    event: int | None = None
    in_doubt: bool = False  # its write, or a write of its child, is in doubt in the original execution


async def fork(
    connection: ClusterConnection,
    execution_id: str,
    from_step: str | None,
    *,
    dry_run: bool,
    at: int | None = None,
    path: Sequence[int] = (),
    inputs: Mapping[str, Any] | None = None,
    results: Mapping[str, Any] | None = None,
    workflow: Payload | None = None,
    version: int | None = None,
    paused: bool = False,
    reason: str = "",
    by: str = "",
    repeat_writes: bool = False,
) -> Execution | ForkPreview:
    """Fork an execution. Unset options are not sent."""
    if (from_step is None) == (at is None):
        raise ValueError(
            "a fork starts either before a step or at an event; pass exactly one of `from_step` and `at`"
        )
    key = new_idempotency_key()
    definition = None if workflow is None else parse_payload(workflow)
    target = {"inputs": inputs, "workflow": definition, "version": version}
    receivers = Receivers(connection)
    inputs = await receivers.inputs(target, execution_id)
    results = results and await receivers.result(execution_id, results, "results")
    given = {
        "from_step": from_step,
        "at": at,
        "path": list(path) or None,
        "inputs": None if inputs is None else await upload_large_fields(connection, dict(inputs)),
        "results": None if results is None else await upload_large_fields(connection, dict(results)),
        "workflow": definition,
        "version": version,
        "paused": paused or None,
        "dry_run": dry_run or None,
        "repeat_writes": repeat_writes or None,
        "reason": reason,
        "by": by,
        "key": key,
    }
    body = {name: value for name, value in given.items() if value is not None}
    route = f"/v1/executions/{quote(await fixed_id(connection, execution_id), safe='')}/fork"
    response = await connection.call("POST", route, body=body, key=key)
    return decode(ForkPreview, response) if dry_run else parse_execution(response)
