"""Which of its timeouts ends an attempt of a step."""

from __future__ import annotations

from typing import Final, NamedTuple

from node.features.optimizing.outline import Placed
from workflow.level2.shapes import duration_s
from workflow.steps.base import Settings

OF_A_NODE_S: Final = 300.0
"""What a task without a timeout has, unless `task_wall_s_max` of its node says otherwise."""


class Bound(NamedTuple):
    """`code`: of the error that follows. `where`: `policy`, also by a guard; `http`, the request's own; `node`."""

    seconds: float
    code: str
    where: str


def bound_of(step: Placed, level: int) -> Bound | None:
    """The one that runs out first; None where a template gives one."""
    own = step.policy.timeout_s
    found = Bound(OF_A_NODE_S, "timeout", "node") if own is None else Bound(own, "timeout", "policy")
    if step.type != "http":
        return found
    written = step.data.get("timeout") if level > 1 else None
    seconds = Settings().http_timeout_ns / 1e9 if written is None else duration_s(written)
    if seconds is None:
        return None
    of_request = Bound(seconds, "http_failed" if level > 1 else "step_failed", "http")
    return of_request if seconds < found.seconds else found
