"""Turns an unexpected exception on the leader into the error that ends only its request."""

from __future__ import annotations

import logging

from node.authorization.caller import LoggedCaller
from node.errors import ThaiyyalError

log = logging.getLogger(__name__)


def request_fault(error: BaseException, operation: str, caller: LoggedCaller | None) -> ThaiyyalError:
    """Log the exception, and return an error with status 500. No node retries it, because the bug would recur."""
    log.error(
        "a request failed with an internal error",
        exc_info=error,
        extra={"event": "api.fault", "request_id": caller and caller.request_id, "operation": operation},
    )
    return ThaiyyalError(
        "an unexpected error occurred, and the request may have taken effect; the leader logged it under this "
        "request id"
    )
