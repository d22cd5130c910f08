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

from workflow.errors import WorkflowError
from workflow.importing.building import Flow
from workflow.level2.plan import LOOP_DEPTH_MAX

ROUNDS_MAX: Final = 25_000
"""Of one loop, unless its importer knows a bound of the engine: what jumps for ever fails, with `limit_exceeded`."""


class NoLoop(WorkflowError):
    """The jumps cannot become a loop. The text is a sentence for the report."""


@dataclass(frozen=True, slots=True)
class Way:
    """Out of a state: from `port` of `step` to the state `to`; None is the end.

    `value`: an expression of `input`, the result of `step`, for what is handed on; behind a switch `input.value`.
    """

    step: str
    to: str | None
    port: str = ""
    value: str = "input"


@dataclass(frozen=True, slots=True)
class State:
    """Steps that are there already. Only `entry` reads the state's input, and one of `ways` is taken, or none if it
    fails."""

    entry: str
    ways: Sequence[Way] = ()


@dataclass(frozen=True, slots=True)
class Loop:
    """States that reach each other, and those of them at which a round may begin."""

    states: tuple[str, ...]
    heads: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Wired:
    """`ends`: the ways to the end, of which one is taken. `loops`: for each state in a loop, the id of its
    `while_loop`."""

    ends: list[Way]
    loops: dict[str, str]


def reached(start: str, nexts: Mapping[str, Sequence[str]]) -> list[str]:
    """The states that can be reached, `start` first."""
    found, seen = [start], {start}
    for name in found:
        for to in nexts[name]:
            if to not in seen:
                seen.add(to)
                found.append(to)
    return found


def loops_of(start: str, nexts: Mapping[str, Sequence[str]]) -> list[Loop]:
    """The loops among the states that can be reached, by Tarjan's algorithm. Without the jumps to its heads a loop has
    no cycle."""
    number = {start: 0}
    low = {start: 0}
    open_states, path = {start: None}, {start}
    stack: list[tuple[str, Iterator[str]]] = [(start, iter(nexts[start]))]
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
            stack.append((to, iter(nexts[to])))
        elif to in open_states:
            low[name] = min(low[name], number[to])
            if to in path:
                heads.add(to)
    cyclic = [group[::-1] for group in reversed(groups) if group[-1] in heads]
    group_of = {name: at for at, group in enumerate(cyclic) for name in group}
    heads |= {to for name in number for to in nexts[name] if group_of.get(to) != group_of.get(name)}
    return [Loop(tuple(group), tuple(name for name in group if name in heads)) for group in cyclic]


def wire(
    flow: Flow, first: Way, states: Mapping[str, State], *, depth: int = 0, rounds_max: int = ROUNDS_MAX
) -> Wired:
    """Join the states by edges, from `first`, which leads to the first of them. Each must be one that `reached` gives.

    `depth`: how many loops are around the deepest of the steps so far. Raises NoLoop, before anything is added.
    """
    assert first.to is not None
    nexts = {name: [way.to for way in state.ways if way.to is not None] for name, state in states.items()}
    loops = loops_of(first.to, nexts)
    if loops and depth >= LOOP_DEPTH_MAX:
        raise NoLoop(f"It jumps back below {LOOP_DEPTH_MAX} loops, and loops nest no deeper.")
    wiring = _Wiring(flow, states)
    ids = [wiring.open(loop, rounds_max) for loop in loops]
    wiring.lead(first)
    for name, state in states.items():
        if name not in wiring.loop_of:
            for way in state.ways:
                wiring.lead(way)
    for loop, loop_id in zip(loops, ids, strict=True):
        wiring.close(loop, loop_id)
    return Wired(wiring.ends, wiring.loop_of)


def handed_on(flow: Flow, way: Way, wish: str = "") -> tuple[str, str]:
    """The step and port that give the value of a way as it is: its own, or a step that is added."""
    if way.value == "input":
        return way.step, way.port
    step = flow.step(wish or f"{way.step}_{way.port or 'value'}", "expression", {"expression": way.value})
    flow.edge(way.step, step, way.port)
    return step, ""


def constant(value: str | Sequence[str] | None) -> str:
    """Texts in an expression, where two braces would be refused as a template."""
    return json.dumps(value, ensure_ascii=False).replace("{{", "{\\u007b")


class _Wiring:
    def __init__(self, flow: Flow, states: Mapping[str, State]) -> None:
        self._flow = flow
        self._states = states
        self.ends: list[Way] = []
        self.loop_of: dict[str, str] = {}

    def open(self, loop: Loop, rounds_max: int) -> str:
        data = {"condition": f"input.next in {constant(loop.heads)}", "max_iterations": rounds_max}
        loop_id = self._flow.step(f"{self._states[loop.heads[0]].entry}_loop", "while_loop", data)
        self.loop_of |= dict.fromkeys(loop.states, loop_id)
        return loop_id

    def lead(self, way: Way) -> None:
        """A way that begins in no body."""
        if way.to is None:
            self.ends.append(way)
        elif way.to in self.loop_of:
            self._flow.edge(self._jump(way), self.loop_of[way.to])
        else:
            self._enter(way)

    def close(self, loop: Loop, loop_id: str) -> None:
        """The body, and what follows it."""
        for way in self._choice(Way(loop_id, None, "body"), loop.heads, f"{loop_id}_at"):
            self._enter(way)
        heads = set(loop.heads)
        outside: dict[str | None, None] = {}
        for name in loop.states:
            for way in self._states[name].ways:
                if way.to is None or self.loop_of.get(way.to) != loop_id:
                    outside[way.to] = None
                elif way.to not in heads:
                    self._enter(way)
                    continue
                self._jump(way)
        done = Way(loop_id, None, "done", "input.final_value")
        for way in self._choice(done, list(outside), f"{loop_id}_then"):
            self.lead(way)

    def _choice(self, source: Way, targets: Sequence[str | None], wish: str) -> list[Way]:
        """From the value of a round to the state that it names."""
        if len(targets) <= 1:
            return [Way(source.step, to, source.port, f"{source.value}.value") for to in targets]
        cases = [
            {"when": f"{source.value}.next == {constant(to)}", "output_path": f"way_{at}"}
            for at, to in enumerate(targets, 1)
        ]
        switch = self._flow.step(wish, "switch", {"cases": cases})
        self._flow.edge(source.step, switch, source.port)
        value = f"input.value{source.value.removeprefix('input')}.value"
        return [Way(switch, to, f"way_{at}", value) for at, to in enumerate(targets, 1)]

    def _enter(self, way: Way) -> None:
        assert way.to is not None
        entry = self._states[way.to].entry
        step, port = handed_on(self._flow, way, f"to_{entry}")
        self._flow.edge(step, entry, port)

    def _jump(self, way: Way) -> str:
        wish = "to_end" if way.to is None else f"to_{self._states[way.to].entry}"
        expression = f"{{next: {constant(way.to)}, value: {way.value}}}"
        step = self._flow.step(wish, "expression", {"expression": expression})
        self._flow.edge(way.step, step, way.port)
        return step
