"""States that may jump back, as steps that may not. It knows no engine.

States that can reach each other become the body of one `while_loop`. A jump back ends the round, and the value of a
round says where to go on: `{"next": state, "value": …}`. Where rounds begin at several states (loops in each other, a
loop with two ways in), the body begins with a `switch`. So every graph has a form, and no state is there twice; what
has none is a loop below as many others as the language nests.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from node.features.importers.converters.builder import FlowBuilder
from node.language.errors import WorkflowError
from node.language.v2.plan import LOOP_DEPTH_MAX

LOOP_ITERATIONS_MAX: Final = 25_000
"""Of one loop, unless its importer knows a bound of the engine: what jumps for ever fails, with `limit_exceeded`."""


class LoopNestingError(WorkflowError):
    """The jumps cannot become a loop. The text is a sentence for the report."""


@dataclass(frozen=True, slots=True)
class StateExit:
    """Out of a state: from `port` of `step` to the state `to`; None is the end.

    `value`: an expression of `input`, the result of `step`, for what is handed on; behind a switch `input.value`.
    """

    step: str
    to: str | None
    port: str = ""
    value: str = "input"


@dataclass(frozen=True, slots=True)
class JumpState:
    """Steps that are there already. Only `entry` reads the state's input, and one of `ways` is taken, or none if it
    fails."""

    entry: str
    exits: Sequence[StateExit] = ()


@dataclass(frozen=True, slots=True)
class StateCycle:
    """States that reach each other, and those of them at which a round may begin."""

    states: tuple[str, ...]
    heads: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class WiredStates:
    """`ends`: the ways to the end, of which one is taken. `loops`: for each state in a loop, the id of its
    `while_loop`."""

    ends: list[StateExit]
    loops: dict[str, str]


def reachable_states(start: str, successors: Mapping[str, Sequence[str]]) -> list[str]:
    """The states that can be reached, `start` first."""
    found, seen = [start], {start}
    for name in found:
        for to in successors[name]:
            if to not in seen:
                seen.add(to)
                found.append(to)
    return found


def find_cycles(start: str, successors: Mapping[str, Sequence[str]]) -> list[StateCycle]:
    """The loops among the states that can be reached, by Tarjan's algorithm. Without the jumps to its heads a loop has
    no cycle."""
    number = {start: 0}
    low = {start: 0}
    open_states, path = {start: None}, {start}
    stack: list[tuple[str, Iterator[str]]] = [(start, iter(successors[start]))]
    heads: set[str] = set()
    groups: list[list[str]] = []
    while stack:
        name, following = stack[-1]
        to = next(following, None)
        if to is None:
            stack.pop()
            path.remove(name)
            if stack:
                low[stack[-1][0]] = min(low[stack[-1][0]], low[name])
            if low[name] == number[name]:
                groups.append([])
                while name in open_states:
                    groups[-1].append(open_states.popitem()[0])
        elif to not in number:
            number[to] = low[to] = len(number)
            open_states[to] = None
            path.add(to)
            stack.append((to, iter(successors[to])))
        elif to in open_states:
            low[name] = min(low[name], number[to])
            if to in path:
                heads.add(to)
    cyclic = [group[::-1] for group in reversed(groups) if group[-1] in heads]
    group_of = {name: at for at, group in enumerate(cyclic) for name in group}
    heads |= {to for name in number for to in successors[name] if group_of.get(to) != group_of.get(name)}
    return [StateCycle(tuple(group), tuple(name for name in group if name in heads)) for group in cyclic]


def wire(
    flow: FlowBuilder,
    first: StateExit,
    states: Mapping[str, JumpState],
    *,
    depth: int = 0,
    rounds_max: int = LOOP_ITERATIONS_MAX,
) -> WiredStates:
    """Join the states by edges, from `first`, which leads to the first of them. Each must be one that `reached` gives.

    `depth`: how many loops are around the deepest of the steps so far. Raises NoLoop, before anything is added.
    """
    assert first.to is not None
    successors = {
        name: [state_exit.to for state_exit in state.exits if state_exit.to is not None]
        for name, state in states.items()
    }
    loops = find_cycles(first.to, successors)
    if loops and depth >= LOOP_DEPTH_MAX:
        raise LoopNestingError(f"It jumps back below {LOOP_DEPTH_MAX} loops, and loops nest no deeper.")
    connector = _StateConnector(flow, states)
    ids = [connector.open(loop, rounds_max) for loop in loops]
    connector.connect(first)
    for name, state in states.items():
        if name not in connector.loop_of:
            for state_exit in state.exits:
                connector.connect(state_exit)
    for loop, loop_id in zip(loops, ids, strict=True):
        connector.close(loop, loop_id)
    return WiredStates(connector.ends, connector.loop_of)


def materialize_exit(flow: FlowBuilder, state_exit: StateExit, name_hint: str = "") -> tuple[str, str]:
    """The step and port that give the value of a way as it is: its own, or a step that is added."""
    if state_exit.value == "input":
        return state_exit.step, state_exit.port
    step = flow.step(
        name_hint or f"{state_exit.step}_{state_exit.port or 'value'}",
        "expression",
        {"expression": state_exit.value},
    )
    flow.edge(state_exit.step, step, state_exit.port)
    return step, ""


def expression_literal(value: str | Sequence[str] | None) -> str:
    """Texts in an expression, where two braces would be refused as a template."""
    return json.dumps(value, ensure_ascii=False).replace("{{", "{\\u007b")


class _StateConnector:
    def __init__(self, flow: FlowBuilder, states: Mapping[str, JumpState]) -> None:
        self._flow = flow
        self._states = states
        self.ends: list[StateExit] = []
        self.loop_of: dict[str, str] = {}

    def open(self, loop: StateCycle, iterations_max: int) -> str:
        data = {
            "condition": f"input.next in {expression_literal(loop.heads)}",
            "max_iterations": iterations_max,
        }
        loop_id = self._flow.step(f"{self._states[loop.heads[0]].entry}_loop", "while_loop", data)
        self.loop_of |= dict.fromkeys(loop.states, loop_id)
        return loop_id

    def connect(self, state_exit: StateExit) -> None:
        """A way that begins in no body."""
        if state_exit.to is None:
            self.ends.append(state_exit)
        elif state_exit.to in self.loop_of:
            self._flow.edge(self._jump(state_exit), self.loop_of[state_exit.to])
        else:
            self._enter(state_exit)

    def close(self, loop: StateCycle, loop_id: str) -> None:
        """The body, and what follows it."""
        for state_exit in self._choice(StateExit(loop_id, None, "body"), loop.heads, f"{loop_id}_at"):
            self._enter(state_exit)
        heads = set(loop.heads)
        outside: dict[str | None, None] = {}
        for name in loop.states:
            for state_exit in self._states[name].exits:
                if state_exit.to is None or self.loop_of.get(state_exit.to) != loop_id:
                    outside[state_exit.to] = None
                elif state_exit.to not in heads:
                    self._enter(state_exit)
                    continue
                self._jump(state_exit)
        done = StateExit(loop_id, None, "done", "input.final_value")
        for state_exit in self._choice(done, list(outside), f"{loop_id}_then"):
            self.connect(state_exit)

    def _choice(self, source: StateExit, targets: Sequence[str | None], name_hint: str) -> list[StateExit]:
        """From the value of a round to the state that it names."""
        if len(targets) <= 1:
            return [StateExit(source.step, to, source.port, f"{source.value}.value") for to in targets]
        cases = [
            {"when": f"{source.value}.next == {expression_literal(to)}", "output_path": f"way_{at}"}
            for at, to in enumerate(targets, 1)
        ]
        switch = self._flow.step(name_hint, "switch", {"cases": cases})
        self._flow.edge(source.step, switch, source.port)
        value = f"input.value{source.value.removeprefix('input')}.value"
        return [StateExit(switch, to, f"way_{at}", value) for at, to in enumerate(targets, 1)]

    def _enter(self, state_exit: StateExit) -> None:
        assert state_exit.to is not None
        entry = self._states[state_exit.to].entry
        step, port = materialize_exit(self._flow, state_exit, f"to_{entry}")
        self._flow.edge(step, entry, port)

    def _jump(self, state_exit: StateExit) -> str:
        name_hint = "to_end" if state_exit.to is None else f"to_{self._states[state_exit.to].entry}"
        expression = f"{{next: {expression_literal(state_exit.to)}, value: {state_exit.value}}}"
        step = self._flow.step(name_hint, "expression", {"expression": expression})
        self._flow.edge(state_exit.step, step, state_exit.port)
        return step
