"""`fork` of a `Client` or a `SyncClient`: what it takes, and what a dry run answers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypedDict
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.payloads import upload_large_fields
from thaiyyal.api.executions.starts import Payload, new_idempotency_key, parse_payload
from thaiyyal.models import Execution, parse_dataclass, parse_execution


class ForkFrom(TypedDict, total=False):
    """Where a fork begins, and with which definition."""

    at: int | None
    path: Sequence[int]
    workflow: Payload | None
    version: int | None
    paused: bool


class ForkOptions(ForkFrom, total=False):
    """See Client.fork."""

    inputs: Mapping[str, Any] | None
    results: Mapping[str, Any] | None
    reason: str
    by: str


@dataclass(frozen=True, slots=True)
class ForkPreviewStep:
    """A step in the round `path`.

    Of a kept one: `stale` names what it has read that is changed, `given` says that `results` has it. Of one that runs:
    `certain` is false where a branch or a list decides that. Of a write: `event` is where the origin has sent it.
    """

    step: str
    path: tuple[int, ...]
    stale: tuple[str, ...] = ()
    given: bool = False
    certain: bool = True
    event: int | None = None
    in_doubt: bool = False  # the write, or a write of the step's child, is in doubt in the origin


@dataclass(frozen=True, slots=True)
class ForkPreview:
    """What a fork would do; `lines` say it for people. The lists may be cut short, `counts` are whole."""

    at: int | None
    kept: tuple[ForkPreviewStep, ...]
    runs: tuple[ForkPreviewStep, ...]
    writes_again: tuple[ForkPreviewStep, ...]
    counts: Mapping[str, int]
    lines: tuple[str, ...]
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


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
) -> Execution | ForkPreview:
    """What is not given is not sent: a node of an earlier release refuses fields that it does not know."""
    if (from_step is None) == (at is None):
        raise ValueError(
            "a fork begins either before a step or at an event: give one of `from_step` and `at`"
        )
    key = new_idempotency_key()
    given = {
        "from_step": from_step,
        "at": at,
        "path": list(path) or None,
        "inputs": None if inputs is None else await upload_large_fields(connection, dict(inputs)),
        "results": None if results is None else await upload_large_fields(connection, dict(results)),
        "workflow": None if workflow is None else parse_payload(workflow),
        "version": version,
        "paused": paused or None,
        "dry_run": dry_run or None,
        "reason": reason,
        "by": by,
        "key": key,
    }
    body = {name: value for name, value in given.items() if value is not None}
    route = f"/v1/executions/{quote(execution_id, safe='')}/fork"
    response = await connection.call("POST", route, body=body, key=key)
    return _parse_preview(response) if dry_run else parse_execution(response)


def _parse_preview(item: Mapping[str, Any]) -> ForkPreview:
    kept, runs, writes = (tuple(map(_parse_step, item[name])) for name in ("kept", "runs", "writes_again"))
    return ForkPreview(item["at"], kept, runs, writes, item["counts"], tuple(item["lines"]), item)


def _parse_step(item: Mapping[str, Any]) -> ForkPreviewStep:
    return parse_dataclass(
        ForkPreviewStep, {**item, "path": tuple(item["path"]), "stale": tuple(item.get("stale", ()))}
    )
