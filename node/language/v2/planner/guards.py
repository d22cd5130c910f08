"""Turns guards (`retry`, `timeout` and `try_catch` steps) into policies and error edges."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from node.language.definition import FlowEdge
from node.language.durations import duration_s
from node.language.messages import RetryPolicy, StepPolicy
from node.language.steps.base import Step
from node.language.v2.planner.step_graph import ERROR_PORT, StepGraph
from node.language.v2.step_types import SHAPES


class Guards:
    """Finds the step that each guard applies to, and reports invalid guards to the graph."""

    def __init__(self, graph: StepGraph) -> None:
        self._graph = graph
        self.feeder: dict[str, str] = {}
        self.downstream_guards: dict[str, list[str]] = {}
        self.guarded = self._find_guards()

    def _is_guard(self, step_id: str) -> bool:
        shape = SHAPES.get(self._graph.steps[step_id].type)
        return shape is not None and shape.guard

    def _find_guards(self) -> dict[str, list[Step]]:
        """Map each guarded step to its guards, nearest first. Report guards that do not guard exactly one step."""
        incoming: dict[str, list[FlowEdge]] = {}
        for edge in self._graph.flows:
            incoming.setdefault(edge.target, []).append(edge)
        for step_id in self._graph.steps:
            if not self._is_guard(step_id):
                continue
            kind, feeders = self._graph.steps[step_id].type, incoming.get(step_id, ())
            if len(feeders) != 1:
                text = (
                    f"a {kind} step must have exactly one incoming edge, from the step that it wraps; this one has "
                    f"{len(feeders)}"
                )
                self._graph.problem(self._graph.path_of(step_id), text)
            elif feeders[0].handle is not None:
                text = f"a {kind} step must be connected to the default port of the step that it wraps, not to the port"
                self._graph.problem(self._graph.path_of(step_id), f"{text} {feeders[0].handle!r}")
            else:
                self.feeder[step_id] = feeders[0].source
                self.downstream_guards.setdefault(feeders[0].source, []).append(step_id)
        guarded: dict[str, list[Step]] = {}
        for root in self.downstream_guards:
            if not self._is_guard(root):
                guarded[root] = self._guards_of(root)
        return guarded

    def _guards_of(self, root: str) -> list[Step]:
        found: list[Step] = []
        queue = list(self.downstream_guards[root])
        for guard in queue:
            found.append(self._graph.steps[guard])
            queue += self.downstream_guards.get(guard, ())
        for kind in ("retry", "timeout"):
            same = [step for step in found if step.type == kind]
            if len(same) > 1:
                text = (
                    f"{root!r} is wrapped by two {kind} steps, {same[0].id!r} and {same[1].id!r}; remove one"
                )
                self._graph.problem(self._graph.path_of(same[1].id), text)
            policy = self._graph.steps[root].policy
            if (
                same
                and policy is not None
                and (policy.retry if kind == "retry" else policy.timeout_s) is not None
            ):
                text = (
                    f"{root!r} already has this setting in its policy; use either the policy or a {kind} step, not "
                    "both"
                )
                self._graph.problem(self._graph.path_of(same[0].id), text)
        return found

    def _catches(self, step_id: str) -> bool:
        """Return whether this guard, or one downstream of it, continues after a failure."""
        step = self._graph.steps[step_id]
        data = step.data or {}
        if step.type == "try_catch":
            return True
        if step.type == "timeout" and data.get("timeout_action") not in (None, "error"):
            return True
        return any(map(self._catches, self.downstream_guards.get(step_id, ())))

    def is_error_edge(self, edge: FlowEdge) -> bool:
        if edge.handle == ERROR_PORT:
            return True
        return edge.handle is None and edge.target in self.feeder and self._catches(edge.target)

    def policy(self, step: Step) -> StepPolicy | None:
        policy = step.policy
        for guard in self.guarded.get(step.id, ()):
            data = guard.data or {}
            policy = policy or StepPolicy()
            if guard.type == "retry" and policy.retry is None:
                policy = msgspec.structs.replace(policy, retry=_retry_policy(data))
            elif guard.type == "timeout" and policy.timeout_s is None:
                policy = msgspec.structs.replace(policy, timeout_s=duration_s(data.get("timeout")))
        return policy


def _retry_policy(data: Mapping[str, Any]) -> RetryPolicy:
    strategy = data.get("backoff_strategy") or "exponential"
    multiplier = data.get("multiplier")
    return RetryPolicy(
        max_attempts=max(1, int(data.get("max_attempts") or 3)),
        initial_interval_s=_seconds(data.get("initial_delay"), 1.0),
        max_interval_s=_seconds(data.get("max_delay"), 30.0),
        multiplier=float(multiplier or 2.0) if strategy == "exponential" else 1.0,
        jitter=0.0 if strategy == "constant" else 1.0,
        retry_on=tuple(data.get("retry_on_errors") or ()),
        backoff="linear" if strategy == "linear" else "exponential",
    )


def _seconds(value: Any, default: float) -> float:
    seconds = duration_s(value) if value is not None else None
    return default if seconds is None else seconds
