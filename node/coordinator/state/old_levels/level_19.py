"""The rules of feature level 19, which is release 0.22.0.

They apply only to the part of a log that was written at that level or at level 1, and to recordings from it:

- Executions have no retry state, so in-doubt writes and loop progress follow simpler rules. The state is derived from
  the journal when such an execution is retried (node/coordinator/run/retries/legacy_retries.py).
- Concurrency slots are not lent to children, and a fork from a step ignores its workflow's limits.
- Executions never sleep on disk, and their active time is their whole duration.
- A cancelled child cannot be continued.
"""

from __future__ import annotations

from collections.abc import Container
from typing import TYPE_CHECKING, Final

from node.language.messages import StepError
from node.schema.feature_levels import LEVEL_0_23

if TYPE_CHECKING:
    from node.coordinator.state.state import State

NOT_SENT: Final = frozenset(
    {
        "address_refused",
        "connection_failed",
        "connection_missing",
        "erased",
        "expression",
        "expression_limit",
        "host_not_started",
        "http_client_unknown",
        "http_not_allowed",
        "invalid_data",
        "key_missing",
        "limit_exceeded",
        "no_case",
        "no_http_client",
        "no_input",
        "no_leader",
        "not_taken",
        "package_missing",
        "payload_lost",
        "plan_unavailable",
        "pool_closed",
        "runner_died",
        "runner_hung",
        "runner_replaced",
        "schedule_to_start",
        "seal_broken",
        "secret_denied",
        "secret_missing",
        "secret_place_invalid",
        "secret_unusable",
        "step_refused",
        "store_unknown",
        "subject_invalid",
        "task_too_large",
        "task_unreadable",
        "unknown_step_type",
        "url_refused",
        "wrong_type",
    }
)
"""Error codes of attempts that never reached the service, and so say nothing about earlier attempts.

The same applies to a status such as 503, which often comes from a proxy.
"""


def applies(state: State) -> bool:
    """Return whether the command that is being applied was logged at level 19 or at level 1."""
    return state.level < LEVEL_0_23


def leaves_doubt(was_in_doubt: bool, error: StepError, unknown_outcome: Container[str]) -> bool:
    """Return whether a write is in doubt after `error`. Unlike today, a refusal of a later attempt ends the doubt."""
    is_silent = error.code in NOT_SENT or (error.code == "http_status" and error.retryable)
    return error.code in unknown_outcome or (was_in_doubt and is_silent)
