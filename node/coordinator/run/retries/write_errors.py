"""Decides whether an error proves that a write did not take effect.

These functions are part of `apply`, so a change to a result needs a new cluster feature level.
"""

from __future__ import annotations

import re
from typing import Final

from node.language.messages import StepError

UNKNOWN_OUTCOME: Final = frozenset(
    {
        "cancelled",
        "http_bad_json",
        "http_failed",
        "internal",
        "out_of_memory",
        "outcome_unknown",
        "output_too_large",
        "result_invalid",
        "result_not_encodable",
        "result_not_stored",
        "timeout",
        "too_deep",
        "value_too_large",
    }
)
"""Error codes after which a write may have taken effect, or certainly has."""

_FAILED_MIDWAY: Final = frozenset({"command_failed", "connection_lost", "meter_invalid", "partly_written"})
"""Further error codes that leave a write in doubt from feature level 20. The step had started its work."""

_STATUS: Final = re.compile(r"\S+ \S+ answered ([0-9]{3}): ")


def may_have_taken_effect(error: StepError, step: str) -> bool:
    """Return whether the write `step` may have taken effect in an attempt that ended with `error`."""
    if error.code == "output_too_large":
        return True  # The task has run. The error names the step with the largest result, which may be an earlier one.
    if error.node not in (None, step):
        return False  # An earlier step of the same task failed, so the write was not sent.
    if error.code == "outcome_unknown":
        return True
    if error.in_doubt is not None:
        return error.in_doubt
    if error.code == "http_status":
        return error.retryable or _names_uncertain_status(error.message)
    is_unhandled_exception = error.code == "step_failed" and error.type not in ("", "StepFailed")
    return error.code in UNKNOWN_OUTCOME or error.code in _FAILED_MIDWAY or is_unhandled_exception


def is_undeclared_failure(error: StepError, step: str) -> bool:
    """Return whether the code of the write `step` raised the error, without saying whether it had an effect."""
    return (
        error.in_doubt is None
        and error.type in ("StepFailed", "ConnectionFailed")
        and error.node in (None, step)
    )


def _names_uncertain_status(message: str) -> bool:
    """Return whether the message names a status that does not prove a refusal, such as 303 or 524.

    Errors that were stored before feature level 20 have the status only in their message, which may be encrypted.
    """
    found = _STATUS.match(message)
    return found is not None and int(found[1]) not in (*range(400, 499), 501, 505)
