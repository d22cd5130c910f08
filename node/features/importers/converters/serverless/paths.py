"""Where the steps so far have led, and how ways part, meet and go round.

A list of tasks has outcomes: it is `done`, it says that the workflow is to `end`, or it has an `error` that a `try`
around it may catch. No edge leaves a loop, so there the outcome is part of a round's value, and a `switch` behind the
loop makes ways of it again.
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
    """Behind the `port` of `step`; without a step, at the start. `data`, `context`: expressions that do not read
    `input`. With an error, `data` is that."""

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
    """Adds steps to a workflow. `has_context`: some task exports, so the context goes along with the data."""

    def __init__(self, flow: FlowBuilder, *, has_context: bool) -> None:
        self.flow = flow
        self.has_context = has_context

    def add_step(
        self, cursor: FlowCursor, name_hint: str, step_type: str, data: dict[str, Any]
    ) -> FlowCursor:
        """Behind a new step, whose result is the data."""
        step = self.flow.step(name_hint, step_type, data, after=cursor.step, port=cursor.port)
        return FlowCursor(step, "", f"node.{step}", cursor.context)

    def add_value(self, cursor: FlowCursor, name_hint: str, expression: str) -> FlowCursor:
        """Behind a step whose result is this value; the last one, if it is."""
        if expression == f"node.{cursor.step}" and not cursor.port:
            return replace(cursor, data=expression)
        return self.add_step(cursor, name_hint, "expression", {"expression": expression})

    def branch(self, cursor: FlowCursor, name_hint: str, condition: str) -> tuple[FlowCursor, FlowCursor]:
        """Where it holds, and where not."""
        step = self.add_step(cursor, name_hint, "condition", {"condition": condition}).step
        return replace(cursor, step=step, port="true"), replace(cursor, step=step, port="false")

    def pack(self, at: FlowCursor, **more: str) -> str:
        """An expression of all that goes along a way."""
        fields = {**more, "data": at.data, **({"context": at.context} if self.has_context else {})}
        return at.data if len(fields) == 1 else f"{{{', '.join(f'{k}: {v}' for k, v in fields.items())}}}"

    def unpack(self, step: str, port: str, value: str, *, has_more: bool = False) -> FlowCursor:
        if self.has_context:
            return FlowCursor(step, port, f"{value}.data", f"{value}.context")
        return FlowCursor(step, port, f"{value}.data" if has_more else value, NO_CONTEXT)

    def merge(self, cursors: list[FlowCursor], name_hint: str) -> FlowCursor:
        """Where ways meet, of which one is taken."""
        if len(cursors) == 1:
            return cursors[0]
        step = self._add_merge_step([(cursor, self.pack(cursor)) for cursor in cursors], name_hint)
        return self.unpack(step, "", f"node.{step}")

    def merge_with_outcome(self, outcomes: Outcomes, wish: str, **more: str) -> str:
        """A step whose result says which outcome it was."""
        branches = [
            (cursor, self.pack(cursor, outcome=f'"{kind}"', **more))
            for kind, cursors in outcomes.items()
            for cursor in cursors
        ]
        return self._add_merge_step(branches, wish)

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
        """The ways of a `value` that tells one of these outcomes."""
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
        """Rounds, while their outcome is `again`. `round_of` gets the expression of how many were before."""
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
