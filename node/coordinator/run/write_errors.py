"""Decides whether an error proves that a write did not take effect.

These functions are part of `apply`, so a change to a result needs a new cluster feature level.
"""

from __future__ import annotations

from typing import Final

from workflow.messages import StepError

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


def may_have_taken_effect(error: StepError, step: str) -> bool:
    """Return whether the write `step` may have taken effect in an attempt that ended with `error`."""
    if error.node not in (None, step):
        return False  # An earlier step of the same task failed, so the write was not sent.
    if error.in_doubt is not None:
        return error.in_doubt
    if error.code == "http_status":
        return error.retryable  # Earlier versions did not say which status it was, so it may have been 504.
    is_unhandled_exception = error.code == "step_failed" and error.type not in ("", "StepFailed")
    return error.code in UNKNOWN_OUTCOME or is_unhandled_exception
