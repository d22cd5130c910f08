"""Where the steps so far have led, and how ways part, meet and go round.

A list of tasks has outcomes: it is `done`, it says that the workflow is to `end`, or it has an `error` that a `try`
around it may catch. No edge leaves a loop, so there the outcome is part of a round's value, and a `switch` behind the
loop makes ways of it again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from workflow.importing.building import Flow
from workflow.importing.jumps import ROUNDS_MAX

DONE: Final = "done"
END: Final = "end"
ERROR: Final = "error"
AGAIN: Final = "again"
NO_CONTEXT: Final = "{}"


@dataclass(frozen=True, slots=True)
class At:
    """Behind the `port` of `step`; without a step, at the start. `data`, `context`: expressions that do not read
    `input`. With an error, `data` is that."""

    step: str
    port: str
    data: str
    context: str


Outcomes = dict[str, list[At]]


def joined(*outcomes: Mapping[str, list[At]]) -> Outcomes:
    together: Outcomes = {}
    for each in outcomes:
        for kind, ats in each.items():
            if ats:
                together.setdefault(kind, []).extend(ats)
    return together


class Paths:
    """Adds steps to a workflow. `has_context`: some task exports, so the context goes along with the data."""

    def __init__(self, flow: Flow, *, has_context: bool) -> None:
        self.flow = flow
        self.has_context = has_context

    def after(self, at: At, wish: str, step_type: str, data: dict[str, Any]) -> At:
        """Behind a new step, whose result is the data."""
        step = self.flow.step(wish, step_type, data, after=at.step, port=at.port)
        return At(step, "", f"node.{step}", at.context)

    def giving(self, at: At, wish: str, expression: str) -> At:
        """Behind a step whose result is this value; the last one, if it is."""
        if expression == f"node.{at.step}" and not at.port:
            return replace(at, data=expression)
        return self.after(at, wish, "expression", {"expression": expression})

    def either(self, at: At, wish: str, condition: str) -> tuple[At, At]:
        """Where it holds, and where not."""
        step = self.after(at, wish, "condition", {"condition": condition}).step
        return replace(at, step=step, port="true"), replace(at, step=step, port="false")

    def packed(self, at: At, **more: str) -> str:
        """An expression of all that goes along a way."""
        fields = {**more, "data": at.data, **({"context": at.context} if self.has_context else {})}
        return at.data if len(fields) == 1 else f"{{{', '.join(f'{k}: {v}' for k, v in fields.items())}}}"

    def unpacked(self, step: str, port: str, value: str, *, has_more: bool = False) -> At:
        if self.has_context:
            return At(step, port, f"{value}.data", f"{value}.context")
        return At(step, port, f"{value}.data" if has_more else value, NO_CONTEXT)

    def met(self, ats: list[At], wish: str) -> At:
        """Where ways meet, of which one is taken."""
        if len(ats) == 1:
            return ats[0]
        step = self._meeting([(at, self.packed(at)) for at in ats], wish)
        return self.unpacked(step, "", f"node.{step}")

    def told(self, outcomes: Outcomes, wish: str, **more: str) -> str:
        """A step whose result says which outcome it was."""
        ways = [
            (at, self.packed(at, outcome=f'"{kind}"', **more)) for kind, ats in outcomes.items() for at in ats
        ]
        return self._meeting(ways, wish)

    def _meeting(self, ways: list[tuple[At, str]], wish: str) -> str:
        if len(ways) == 1:
            return self.giving(ways[0][0], wish, ways[0][1]).step
        sources = [self.giving(at, f"to_{wish}", value).step for at, value in ways]
        step = self.flow.step(wish, "renderer", {})
        for source in sources:
            self.flow.edge(source, step)
        return step

    def parted(self, step: str, port: str, value: str, kinds: Iterable[str], wish: str) -> Outcomes:
        """The ways of a `value` that tells one of these outcomes."""
        kinds = list(kinds) or [DONE]
        at = self.unpacked(step, port, value, has_more=True)
        if len(kinds) == 1:
            return {kinds[0]: [at]}
        cases = [{"when": f'{value}.outcome == "{kind}"', "output_path": f"is_{kind}"} for kind in kinds]
        switch = self.after(at, f"{wish}_outcome", "switch", {"cases": cases}).step
        return {kind: [replace(at, step=switch, port=f"is_{kind}")] for kind in kinds}

    def loop(self, at: At, wish: str, round_of: Callable[[At, str], Outcomes]) -> Outcomes:
        """Rounds, while their outcome is `again`. `round_of` gets the expression of how many were before."""
        start = self.giving(at, f"{wish}_start", self.packed(at, outcome=f'"{AGAIN}"', rounds="0"))
        data = {"condition": f'input.outcome == "{AGAIN}"', "max_iterations": ROUNDS_MAX}
        loop = self.after(start, wish, "while_loop", data)
        first = self.after(replace(loop, port="body"), f"{wish}_round", "renderer", {})
        rounds = f"{first.data}.rounds"
        outcomes = round_of(self.unpacked(first.step, "", first.data, has_more=True), rounds)
        for kind, ats in outcomes.items():
            for each in ats:
                self.giving(
                    each, f"{wish}_{kind}", self.packed(each, outcome=f'"{kind}"', rounds=f"{rounds} + 1")
                )
        kinds = [kind for kind in outcomes if kind != AGAIN]
        return self.parted(loop.step, "done", f"{loop.data}.final_value", kinds, wish)
