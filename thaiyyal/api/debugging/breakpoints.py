"""`client.breakpoints`: pauses live executions before a step.

    point = await client.breakpoints.add("order", "charge", when="input.total > 1000", for_s=600)
    for paused in (await client.breakpoints.get(point.id)).paused:
        await client.breakpoints.resume(paused.execution_id, step=paused.step, path=paused.path)
    await client.breakpoints.remove(point.id)

Use `client.at` to inspect a paused step, and `client.skip` to skip it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, decode_all, json_key
from thaiyyal._transport.key_addresses import fixed_id
from thaiyyal._transport.payloads import upload_if_large
from thaiyyal.api.executions.starts import new_idempotency_key
from thaiyyal.models import Execution, parse_execution

_UNSET: Final = object()


@dataclass(frozen=True, slots=True)
class PausedStep:
    """A step that is paused at a breakpoint before it starts. `path` is its index in each enclosing loop."""

    execution_id: str
    step: str
    path: tuple[int, ...]
    since: str


@dataclass(frozen=True, slots=True)
class Breakpoint:
    """A breakpoint, which pauses up to `paused_max` executions at a time.

    `problem` is the first error from evaluating `when`. `raw` is the full response.
    """

    id: str
    workflow_id: str
    step: str
    when: str | None
    paused_max: int = field(metadata=json_key("most"))
    created_at: str
    created_by: str
    expires_at: str
    problem: str | None
    paused: tuple[PausedStep, ...] = field(metadata=json_key("held"))
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


class BreakpointCalls:
    """The methods of `client.breakpoints`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def add(
        self,
        workflow_id: str,
        step: str,
        *,
        when: str | None = None,
        for_s: float | None = None,
        paused_max: int | None = None,
    ) -> Breakpoint:
        """Pause the workflow's executions before `step` if the expression `when` is true.

        By default, the breakpoint lasts an hour and pauses up to 10 executions at a time. An invalid expression is
        rejected with the `position` of the error.
        """
        given = {"when": when, "for_s": for_s, "most": paused_max}
        body = {"workflow_id": workflow_id, "step": step} | {k: v for k, v in given.items() if v is not None}
        return decode(Breakpoint, await self._connection.call("POST", "/v1/breakpoints", body=body))

    async def list(self, *, workflow_id: str | None = None) -> tuple[Breakpoint, ...]:
        """List the active breakpoints with their paused steps, oldest first."""
        query = {} if workflow_id is None else {"workflow_id": workflow_id}
        response = await self._connection.call("GET", "/v1/breakpoints", query=query)
        return decode_all(Breakpoint, response["breakpoints"])

    async def get(self, breakpoint_id: str) -> Breakpoint:
        """Return a breakpoint, or fail with `not_found` if it has ended."""
        return decode(Breakpoint, await self._connection.call("GET", _path(breakpoint_id)))

    async def extend(self, breakpoint_id: str, *, for_s: float) -> Breakpoint:
        """Keep a breakpoint active for at least `for_s` more seconds, up to one day after it was added."""
        path = f"{_path(breakpoint_id)}/extend"
        return decode(Breakpoint, await self._connection.call("POST", path, body={"for_s": for_s}))

    async def remove(self, breakpoint_id: str) -> Breakpoint:
        """Remove a breakpoint, or fail with `not_found` if it has ended.

        Its paused steps resume, and the result lists them in `paused`.
        """
        return decode(Breakpoint, await self._connection.call("DELETE", _path(breakpoint_id)))

    async def resume(
        self,
        execution_id: str,
        *,
        step: str | None = None,
        path: Sequence[int] | None = None,
        input: Any = _UNSET,
        reason: str = "",
        by: str = "",
        repeat_writes: bool = False,
    ) -> Execution:
        """Resume steps that are paused at a breakpoint.

        Without `step`, all paused steps resume. Without `path`, the step resumes in every paused loop iteration.
        `input` replaces the input of a single step. A write then gets a new idempotency key. If it may have taken
        effect, the call fails with `consent_required` unless you pass `repeat_writes`.

        This fails with `conflict` if nothing is paused or the input cannot be edited. The error message gives the
        reason.
        """
        key = new_idempotency_key()
        body: dict[str, Any] = {
            "reason": reason,
            "by": by,
            "key": key,
            **consent(repeat_writes=repeat_writes),
        }
        if step is not None:
            body["step"] = step
        if path is not None:
            body["path"] = [*path]
        if input is not _UNSET:
            body["input"] = await upload_if_large(self._connection, input)
        execution_id = await fixed_id(self._connection, execution_id)
        route = f"/v1/executions/{quote(execution_id, safe='')}/continue"
        return parse_execution(await self._connection.call("POST", route, body=body, key=key))


def _path(breakpoint_id: str) -> str:
    return f"/v1/breakpoints/{quote(breakpoint_id, safe='')}"
