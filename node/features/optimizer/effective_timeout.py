"""Which of its timeouts ends an attempt of a step."""

from __future__ import annotations

from typing import Final, NamedTuple

from node.features.optimizer.outline import OutlineStep
from node.language.steps.base import Settings
from node.language.v2.shapes import duration_s

NODE_TIMEOUT_S: Final = 300.0
"""What a task without a timeout has, unless `task_wall_s_max` of its node says otherwise."""


class EffectiveTimeout(NamedTuple):
    """`code`: of the error that follows. `where`: `policy`, also by a guard; `http`, the request's own; `node`."""

    seconds: float
    code: str
    where: str


def effective_timeout(step: OutlineStep, level: int) -> EffectiveTimeout | None:
    """The one that runs out first; None where a template gives one."""
    policy_timeout_s = step.policy.timeout_s
    found = (
        EffectiveTimeout(NODE_TIMEOUT_S, "timeout", "node")
        if policy_timeout_s is None
        else EffectiveTimeout(policy_timeout_s, "timeout", "policy")
    )
    if step.type != "http":
        return found
    written = step.data.get("timeout") if level > 1 else None
    seconds = Settings().http_timeout_ns / 1e9 if written is None else duration_s(written)
    if seconds is None:
        return None
    request_timeout = EffectiveTimeout(seconds, "http_failed" if level > 1 else "step_failed", "http")
    return request_timeout if seconds < found.seconds else found
