"""Builds the result of a task that the leader fails itself."""

from __future__ import annotations

from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.state import State
from node.language.messages import SegmentResult, StepError


def failure_result(
    state: State,
    key: AttemptKey,
    code: str,
    text: str,
    *,
    retryable: bool = True,
    in_doubt: bool | None = None,
) -> SegmentResult:
    """Build a failed result for a task, attributed to its effectful step."""
    x = state.executions.get(key[0])
    node: str | None = None
    if x is not None:
        program = state.definitions[x.plan].program
        if 0 <= key[1] < len(program.segments):
            node = program.last_steps[key[1]]
    return SegmentResult({}, (), None, {}, StepError(code, text, node, retryable, in_doubt=in_doubt))
