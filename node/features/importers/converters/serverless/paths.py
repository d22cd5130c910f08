"""Builds control flow: tracks where the next step attaches, and adds branches, merges and loops.

A task list has three possible outcomes: it is `done`, it requests the `end` of the workflow, or it has an `error` that
an enclosing `try` may catch. No edge may leave a loop, so inside one the outcome is part of the iteration's value, and
a `switch` after the loop turns it back into branches.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from node.features.importers.converters.builder import FlowBuilder
from node.features.importers.converters.jumps import LOOP_ITERATIONS_MAX

DONE: Final = "done"
END: Final = "end"
ERROR: Final = "error"
AGAIN: Final = "again"
NO_CONTEXT: Final = "{}"


@dataclass(frozen=True, slots=True)
class FlowCursor:
    """The point where the next step attaches: `port` of `step`, or the start of the workflow if `step` is empty.

    `data` and `context` are expressions that do not read `input`. On an error path, `data` is the error.
    """

    step: str
    port: str
    data: str
    context: str


Outcomes = dict[str, list[FlowCursor]]


def merge_outcomes(*outcomes: Mapping[str, list[FlowCursor]]) -> Outcomes:
    merged: Outcomes = {}
    for each in outcomes:
        for kind, cursors in each.items():
            if cursors:
                merged.setdefault(kind, []).extend(cursors)
    return merged


class PathBuilder:
    """Adds steps to a workflow. `has_context` means that a task exports, so the context travels with the data."""

    def __init__(self, flow: FlowBuilder, *, has_context: bool) -> None:
        self.flow = flow
        self.has_context = has_context

    def add_step(
        self, cursor: FlowCursor, name_hint: str, step_type: str, data: dict[str, Any]
    ) -> FlowCursor:
        """Add a step, and return the cursor after it, whose data is the step's result."""
        step = self.flow.step(name_hint, step_type, data, after=cursor.step, port=cursor.port)
        return FlowCursor(step, "", f"node.{step}", cursor.context)

    def add_value(self, cursor: FlowCursor, name_hint: str, expression: str) -> FlowCursor:
        """Return a cursor after a step whose result is `expression`, reusing the last step if possible."""
        if expression == f"node.{cursor.step}" and not cursor.port:
            return replace(cursor, data=expression)
        return self.add_step(cursor, name_hint, "expression", {"expression": expression})

    def branch(self, cursor: FlowCursor, name_hint: str, condition: str) -> tuple[FlowCursor, FlowCursor]:
        """Add a condition, and return the cursors of its true and false branches."""
        step = self.add_step(cursor, name_hint, "condition", {"condition": condition}).step
        return replace(cursor, step=step, port="true"), replace(cursor, step=step, port="false")

    def pack(self, at: FlowCursor, **more: str) -> str:
        """Return one expression that holds the cursor's data, its context and the fields in `more`."""
        fields = {**more, "data": at.data, **({"context": at.context} if self.has_context else {})}
        return at.data if len(fields) == 1 else f"{{{', '.join(f'{k}: {v}' for k, v in fields.items())}}}"

    def unpack(self, step: str, port: str, value: str, *, has_more: bool = False) -> FlowCursor:
        if self.has_context:
            return FlowCursor(step, port, f"{value}.data", f"{value}.context")
        return FlowCursor(step, port, f"{value}.data" if has_more else value, NO_CONTEXT)

    def merge(self, cursors: list[FlowCursor], name_hint: str) -> FlowCursor:
        """Merge mutually exclusive branches, and return the cursor after the merge."""
        if len(cursors) == 1:
            return cursors[0]
        step = self._add_merge_step([(cursor, self.pack(cursor)) for cursor in cursors], name_hint)
        return self.unpack(step, "", f"node.{step}")

    def merge_with_outcome(self, outcomes: Outcomes, name_hint: str, **more: str) -> str:
        """Merge all outcomes in a step whose result names the one that occurred, and return its id."""
        branches = [
            (cursor, self.pack(cursor, outcome=f'"{kind}"', **more))
            for kind, cursors in outcomes.items()
            for cursor in cursors
        ]
        return self._add_merge_step(branches, name_hint)

    def _add_merge_step(self, branches: list[tuple[FlowCursor, str]], name_hint: str) -> str:
        if len(branches) == 1:
            return self.add_value(branches[0][0], name_hint, branches[0][1]).step
        sources = [self.add_value(cursor, f"to_{name_hint}", value).step for cursor, value in branches]
        step = self.flow.step(name_hint, "renderer", {})
        for source in sources:
            self.flow.edge(source, step)
        return step

    def split_by_outcome(
        self, step: str, port: str, value: str, kinds: Iterable[str], name_hint: str
    ) -> Outcomes:
        """Branch on the `outcome` field of `value`, which is one of `kinds`."""
        kinds = list(kinds) or [DONE]
        cursor = self.unpack(step, port, value, has_more=True)
        if len(kinds) == 1:
            return {kinds[0]: [cursor]}
        cases = [{"when": f'{value}.outcome == "{kind}"', "output_path": f"is_{kind}"} for kind in kinds]
        switch = self.add_step(cursor, f"{name_hint}_outcome", "switch", {"cases": cases}).step
        return {kind: [replace(cursor, step=switch, port=f"is_{kind}")] for kind in kinds}

    def loop(
        self, cursor: FlowCursor, name_hint: str, build_iteration: Callable[[FlowCursor, str], Outcomes]
    ) -> Outcomes:
        """Add a loop that repeats while the outcome is `again`.

        `build_iteration` adds the body. It receives a cursor, and an expression for the number of completed iterations.
        """
        start = self.add_value(
            cursor, f"{name_hint}_start", self.pack(cursor, outcome=f'"{AGAIN}"', rounds="0")
        )
        data = {"condition": f'input.outcome == "{AGAIN}"', "max_iterations": LOOP_ITERATIONS_MAX}
        loop = self.add_step(start, name_hint, "while_loop", data)
        first = self.add_step(replace(loop, port="body"), f"{name_hint}_round", "renderer", {})
        rounds = f"{first.data}.rounds"
        outcomes = build_iteration(self.unpack(first.step, "", first.data, has_more=True), rounds)
        for kind, cursors in outcomes.items():
            for each in cursors:
                self.add_value(
                    each, f"{name_hint}_{kind}", self.pack(each, outcome=f'"{kind}"', rounds=f"{rounds} + 1")
                )
        kinds = [kind for kind in outcomes if kind != AGAIN]
        return self.split_by_outcome(loop.step, "done", f"{loop.data}.final_value", kinds, name_hint)
