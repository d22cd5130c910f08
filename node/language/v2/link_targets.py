"""Resolves the name in `link(…)` to an approval or a signal of the workflow, without side effects."""

from __future__ import annotations

from collections import Counter
from typing import Final

from node.language.plan import Plan, StepPlan
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.steps.approval_decisions import signal_name

WAITING_TYPES: Final = ("wait_signal", "approval")


def signal_of(step: StepPlan) -> object:
    """Return the unrendered signal name of a waiting step. It is a string unless the step is invalid."""
    return signal_name(step.id, step.type, step.step.data or {})


def has_link(step: StepPlan) -> bool:
    """Return whether the step is an approval that anyone with its signed link may read and decide."""
    return step.type == "approval" and (step.step.raw or {}).get("link") is True


class LinkedApprovals:
    """An index of the approvals in a plan that have `"link": true`.

    An approval can be named by its ID, unless a signal has that name. It can also be named by its signal, unless
    another step waits for the same signal.
    """

    def __init__(self, plan: Plan) -> None:
        waiting = [step for step in plan.steps if step.type in WAITING_TYPES]
        signals = Counter(str(signal_of(step)) for step in waiting)
        linked = [step for step in waiting if has_link(step)]
        self.by_name = {step.id: step for step in linked if step.id not in signals}
        self.by_name |= {name: step for step in linked if signals[name := str(signal_of(step))] == 1}
        self._approvals = {
            name: step
            for step in waiting
            if step.type == "approval" and signals[name := str(signal_of(step))] == 1
        }
        self._body_of = {step: segment.scope for segment in plan.segments for step in segment.steps}
        self._parent_scope = {
            segment.body: segment.scope for segment in plan.segments if segment.body is not None
        }
        self._parent_scope |= {  # Like a loop, a handler adds an entry to the path.
            body.index: 0 if body.undoes is None else self._body_of[body.undoes]
            for body in plan.bodies
            if body.is_finally or body.undoes is not None
        }

    def depth(self, approval: StepPlan, step: int) -> int:
        """Return the number of loops that enclose an approval.

        That many entries of the loop path of `step` identify the approval. Raises `ExpressionError` if `step` is
        outside one of those loops.
        """
        approval_loops = self._loops(approval.index)
        if self._loops(step)[: len(approval_loops)] != approval_loops:
            raise ExpressionError(
                f"the approval {approval.id!r} runs once for each item of a loop, so its link must be created inside "
                "that loop"
            )
        return len(approval_loops)

    def round_of(self, signal: str, step: int, path: tuple[int, ...]) -> tuple[str, tuple[int, ...]] | None:
        """Return the id and loop path of the approval that a link to `signal` decides, if `step` creates it at `path`.

        The result is None unless the approval is in a loop that also contains `step`.
        """
        approval = self._approvals.get(signal)
        if approval is None:
            return None
        loops = self._loops(approval.index)
        return (
            (approval.id, path[: len(loops)]) if loops and self._loops(step)[: len(loops)] == loops else None
        )

    def _loops(self, step: int) -> list[int]:
        bodies, body = [], self._body_of[step]
        while body:
            bodies.append(body)
            body = self._parent_scope[body]
        return bodies[::-1]
