"""`client.breakpoints`: pauses live executions before a step.

    point = await client.breakpoints.add("order", "charge", when="input.total > 1000", for_s=600)
    for paused in (await client.breakpoints.get(point.id)).paused:
        await client.breakpoints.resume(paused.execution_id, step=paused.step, path=paused.path)
    await client.breakpoints.remove(point.id)

Use `client.at` to inspect a paused step, and `client.skip` to skip it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._generated.debugging_breakpoints import Breakpoint as Breakpoint
from thaiyyal._generated.debugging_breakpoints import BreakpointRequests
from thaiyyal._generated.debugging_breakpoints import PausedStep as PausedStep
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.key_addresses import fixed_id
from thaiyyal._transport.payloads import upload_if_large
from thaiyyal.api.executions.starts import new_idempotency_key
from thaiyyal.models import Execution, parse_execution

_UNSET: Final = object()


class BreakpointCalls(BreakpointRequests):
    """The methods of `client.breakpoints`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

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
