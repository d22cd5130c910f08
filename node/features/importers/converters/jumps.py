"""Converts a state graph with backward jumps to an acyclic graph of steps, for any engine.

States that can reach each other become the body of one `while_loop`. A backward jump ends the iteration, whose result
says where to continue: `{"next": state, "value": …}`. If an iteration can start at several states (nested loops, or a
loop with two entries), the body starts with a `switch`.

This converts every graph without duplicating a state, unless a loop would exceed the language's nesting limit.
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
"""The iteration limit of a loop, unless the importer passes its engine's limit.

An endless loop fails with `limit_exceeded`.
"""


class LoopNestingError(WorkflowError):
    """The jumps cannot be converted to a loop. The message is a sentence for the import report."""


@dataclass(frozen=True, slots=True)
class StateExit:
    """A transition from `port` of `step` to the state `to`, or to the end if `to` is None.

    `value` is an expression for the data that is passed on, in which `input` is the result of `step`. After a `switch`,
    it is `input.value`.
    """

    step: str
    to: str | None
    port: str = ""
    value: str = "input"


@dataclass(frozen=True, slots=True)
class JumpState:
    """A state whose steps have already been added.

    Only the step `entry` reads the state's input. Exactly one of `exits` is taken, or none if the state fails.
    """

    entry: str
    exits: Sequence[StateExit] = ()


@dataclass(frozen=True, slots=True)
class StateCycle:
    """A group of states that can reach each other. An iteration can start at any of `heads`."""

    states: tuple[str, ...]
    heads: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class WiredStates:
    """The result of `wire`.

    `ends` are the exits to the end, one of which is taken. `loops` maps each state in a loop to the id of its
    `while_loop`.
    """

    ends: list[StateExit]
    loops: dict[str, str]


def reachable_states(start: str, successors: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the reachable states, with `start` first."""
    found, seen = [start], {start}
    for name in found:
        for to in successors[name]:
            if to not in seen:
                seen.add(to)
                found.append(to)
    return found


def find_cycles(start: str, successors: Mapping[str, Sequence[str]]) -> list[StateCycle]:
    """Find the loops among the reachable states with Tarjan's algorithm.

    Removing the jumps to a loop's heads makes it acyclic.
    """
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
    """Connect the states with edges, starting with `first`, which leads to the initial state.

    All states must be reachable (see `reachable_states`). `depth` is the number of loops that enclose the deepest step
    so far. Raises `LoopNestingError` before anything is added.
    """
    assert first.to is not None
    successors = {
        name: [state_exit.to for state_exit in state.exits if state_exit.to is not None]
        for name, state in states.items()
    }
    loops = find_cycles(first.to, successors)
    if loops and depth >= LOOP_DEPTH_MAX:
        raise LoopNestingError(
            f"It jumps back from inside {LOOP_DEPTH_MAX} nested loops, which is the maximum depth."
        )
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
    """Return the step and port whose result is the exit's value, adding an `expression` step if necessary."""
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
    """Return the value as an expression literal, escaping `{{`, which would be rejected as a template."""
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
        """Connect an exit that starts outside of any loop body."""
        if state_exit.to is None:
            self.ends.append(state_exit)
        elif state_exit.to in self.loop_of:
            self._flow.edge(self._jump(state_exit), self.loop_of[state_exit.to])
        else:
            self._enter(state_exit)

    def close(self, loop: StateCycle, loop_id: str) -> None:
        """Connect the loop's body and the states that follow the loop."""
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
        """Return one exit for each target, selected by `next` in the iteration's value."""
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
