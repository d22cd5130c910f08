"""Finds the predecessors of a step. Pure.

Comparing requests does not reveal a changed order, such as a payment that now precedes its approval.
"""

from __future__ import annotations

from collections import defaultdict

from node.coordinator.state.executions.program import Program


def steps_before(program: Program, step: int) -> set[int]:
    """Return the steps that end before this step starts."""
    sources: dict[int, list[int]] = defaultdict(list)
    for each in program.segments:
        for edge in program.edges_out[each.index]:
            sources[edge.target].append(each.index)
    segment = program.segment_of(step)
    steps = [at for at in program.segments[segment].steps if at < step]
    pending = list(sources[segment])
    while (scope := program.scope_of[segment]) and scope not in program.handlers:
        segment = program.loop_of[scope]
        pending += sources[segment]
    seen: set[int] = set()
    while pending:
        segment = pending.pop()
        if segment not in seen:
            seen.add(segment)
            found = program.segments[segment]
            steps += found.steps
            pending += sources[segment]
            pending += program.bodies[found.body].segments if found.body is not None else ()
    return set(steps)
