"""Tests that states with backward jumps are visited in the same order after conversion to steps."""

from __future__ import annotations

import random

import pytest

from node.features.importers.converters.builder import ImportBuilder
from node.features.importers.converters.jumps import (
    JumpState,
    LoopNestingError,
    StateCycle,
    StateExit,
    find_cycles,
    materialize_exit,
    reachable_states,
    wire,
)
from node.features.importers.converters.report import ImportResult
from tests.importers.runner import run
from tests.transcripts import transcribed

Graph = dict[str, list[str | None]]


def wired(graph: Graph, **options: int) -> ImportResult:
    """Convert a graph in which each state records its name, and follows the branch that `inputs.ways` selects next."""
    building = ImportBuilder("test")
    flow = building.workflow("test")
    start = flow.step("start", "expression", {"expression": "[]"})
    states = {}
    for name in reachable_states("a", {name: [to for to in ways if to] for name, ways in graph.items()}):
        ways = graph[name]
        chosen = f"inputs.ways[length(input)] % {len(ways)}"
        cases = [{"when": f"{chosen} == {at}", "output_path": f"way_{at}"} for at in range(len(ways))]
        step = flow.step(name, "switch", {"cases": cases})
        states[name] = JumpState(
            step,
            [StateExit(step, to, f"way_{at}", f'input.value + ["{name}"]') for at, to in enumerate(ways)],
        )
    for way in wire(flow, StateExit(start, "a"), states, **options).ends:
        materialize_exit(flow, way)
    return building.imported


@pytest.mark.parametrize("seed", range(12))
def test_any_graph_visits_its_states_in_the_order_of_its_jumps(seed: int) -> None:
    chance = random.Random(seed)
    graph: Graph = {name: [*chance.sample("abcdef", chance.randint(1, 3)), None] for name in "abcdef"}
    visited, ways, at = [], [], graph and "a"
    while at:
        visited.append(at)
        ways.append(chance.randrange(len(graph[at]) - 1) if len(visited) < 12 else len(graph[at]) - 1)
        at = graph[at][ways[-1]]  # type: ignore[assignment]
    assert run(wired(graph), {"ways": ways}).output == visited


def test_only_states_that_reach_each_other_are_a_loop() -> None:
    nexts = {"a": ["b", "c"], "b": ["c"], "c": ["b", "d"], "d": ["e"], "e": ["e", "f"], "f": []}
    assert find_cycles("a", nexts) == [StateCycle(("b", "c"), ("b", "c")), StateCycle(("e",), ("e",))]
    assert find_cycles("a", {"a": ["b", "c"], "b": ["c"], "c": []}) == []


def test_a_long_ring_needs_no_recursion() -> None:
    (loop,) = find_cycles("0", {str(at): [str((at + 1) % 5000)] for at in range(5000)})
    assert (len(loop.states), loop.heads) == (5000, ("0",))


def test_an_endless_cycle_fails() -> None:
    ran = run(wired({"a": ["a"]}, rounds_max=5), {"ways": [0] * 9})
    assert ran.error is not None
    assert ran.error.code == "limit_exceeded"


def test_a_jump_below_too_many_loops_is_refused() -> None:
    wired({"a": [None]}, depth=16)
    with pytest.raises(LoopNestingError, check=transcribed("16")):
        wired({"a": ["a", None]}, depth=16)
