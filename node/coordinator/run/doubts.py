"""Writes that may have taken effect although their step did not end well: what tries them again uses the same
idempotency key, so that the other side has the effect once. Only where the step itself has said that it failed does
another try, which a person asks for, get a key of its own: under the old one it would hear the old answer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.coordinator.run.write_errors import UNKNOWN_OUTCOME
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Execution, Scope
from workflow.messages import StepError

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

_NOT_SENT: Final = frozenset(
    {
        "limit_exceeded",
        "no_leader",
        "not_taken",
        "payload_lost",
        "plan_unavailable",
        "pool_closed",
        "runner_died",
        "runner_hung",
        "runner_replaced",
        "schedule_to_start",
        "seal_broken",
        "task_too_large",
        "task_unreadable",
        "url_refused",
    }
)
"""Codes of attempts that did not get as far as the other side: they say nothing of those before. Nor does a status such
as 503, which often comes from something in front of it."""
_NOT_MADE: Final = frozenset(
    {
        "erased",
        "expression",
        "expression_limit",
        "http_client_unknown",
        "http_not_allowed",
        "invalid_data",
        "no_case",
        "no_http_client",
        "no_input",
        "secret_denied",
        "secret_missing",
        "secret_place_invalid",
        "secret_unusable",
        "step_refused",
        "store_unknown",
        "subject_invalid",
        "unknown_step_type",
        "wrong_type",
    }
)
"""The same from feature level 10 on: after a migration a step may fail to make the request that it has sent before."""
_NOT_CONNECTED: Final = frozenset(
    {
        "address_refused",
        "connection_failed",
        "connection_missing",
        "host_not_started",
        "key_missing",
        "package_missing",
    }
)
"""The same from feature level 11 on, of the steps of packages."""


def leaves_doubt(level: int, attempt: Attempt, error: StepError) -> bool:
    """May a write have taken effect under the key of this attempt, the last try of which ended with this error?"""
    is_silent = (
        error.code in _NOT_SENT
        or (error.code == "http_status" and error.retryable)
        or (error.code in _NOT_MADE and level >= 10)
        or (error.code in _NOT_CONNECTED and level >= 11)
    )
    return level >= 3 and (error.code in UNKNOWN_OUTCOME or (attempt.is_unsure and is_silent))


def is_still_away(attempt: Attempt, error: StepError) -> bool:
    """Nobody knows what came of a repeatable write, and its repetition has not found out: it has not reached the other
    side, or has let an exception through, which may be that of a broken socket."""
    return attempt.is_unsure and (
        error.code in _NOT_CONNECTED
        or error.code == "store_unavailable"
        or error.type == "ConnectionFailed"
        or (error.code == "step_failed" and error.type not in ("", "StepFailed"))
    )


def has_used_its_key(x: Execution, attempt: Attempt) -> bool:
    """May an attempt that waits for its next try have been sent before? A migration redrives under the same key."""
    return bool(attempt.failures or attempt.is_unsure or (attempt.generation and x.migrated is not None))


def key_end(x: Execution, scope: Scope, attempt: Attempt) -> str:
    """The end of the idempotency key of an attempt: which generation it is of."""
    known = scope.doubts.get(attempt.segment) if scope.doubts else None
    if known is None:
        known = f":g{x.generation}" if x.generation else ""
    return f"{known}:r{attempt.generation}" if attempt.generation else known


def note_doubt(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, error: StepError | None
) -> None:
    """The attempts of a segment end with this error; None: before the next of them."""
    if t.state.level < 3 or not program.writes[attempt.segment]:
        return
    if error is None or leaves_doubt(t.state.level, attempt, error):
        end = key_end(x, scope, attempt)
        scope.doubts = scope.doubts or {}
        scope.doubts[attempt.segment] = end
    elif scope.doubts:
        scope.doubts.pop(attempt.segment, None)
