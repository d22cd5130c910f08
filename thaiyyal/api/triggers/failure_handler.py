"""`client.failure_handler`: the workflow that starts when an execution fails, unless it has `policy.on_failure`."""

from __future__ import annotations

from dataclasses import dataclass

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode


@dataclass(frozen=True, slots=True)
class UnhandledFailure:
    """A failed execution whose handler could not be started yet."""

    execution_id: str
    failed_at: str
    handler: str
    problem: str


@dataclass(frozen=True, slots=True)
class FailureHandler:
    """A tenant's default failure handler, and the failures for which no handler has started."""

    workflow: str | None
    changed_by: str | None
    pending: int
    unhandled: tuple[UnhandledFailure, ...]
    given_up: int
    last_given_up: str | None
    truncated: bool = False
    """Whether `unhandled` omits newer failures."""


class FailureHandlerCalls:
    """The methods of `client.failure_handler`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def get(self) -> FailureHandler:
        """Return the default failure handler, and the failures for which no handler has started."""
        return decode(FailureHandler, await self._connection.call("GET", "/v1/failure-handler"))

    async def put(self, workflow: str) -> FailureHandler:
        """Set the default failure handler. `workflow` may have a version or label, as in `alert@8`."""
        response = await self._connection.call("PUT", "/v1/failure-handler", body={"workflow": workflow})
        return decode(FailureHandler, response)

    async def delete(self) -> None:
        """Remove the default failure handler."""
        await self._connection.call("DELETE", "/v1/failure-handler")
