"""`client.failure_handler`: the workflow that starts when an execution fails, unless it has `policy.on_failure`."""

from __future__ import annotations

from thaiyyal._generated.triggers_failure_handler import FailureHandler as FailureHandler
from thaiyyal._generated.triggers_failure_handler import FailureHandlerRequests
from thaiyyal._generated.triggers_failure_handler import UnhandledFailure as UnhandledFailure
from thaiyyal._transport.connection import ClusterConnection


class FailureHandlerCalls(FailureHandlerRequests):
    """The methods of `client.failure_handler`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection
