"""The `order` rule: runs sequential steps in parallel if they do not depend on each other.

A chain of steps is split into lanes. Each lane gets the chain's incoming edges, so it runs under the same conditions as
before. Only pure and read steps are reordered. An edge at a write or a wait defines an order, even if its value is
unused.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from node.features.optimizer.outline import GUARDS, OutlineStep
from node.features.optimizer.rules._gains import STEP_TIME_SQL, format_number
from node.features.optimizer.rules._graph import DependencyGraph, new_step, steps_reshaped_max
from node.features.optimizer.rules._speedup import estimate_speedup, sum_sql
from node.features.optimizer.rules.rule import RuleContext, steps_looked_at_max
from node.features.optimizer.suggestion import AddEdge, DefinitionEdit, DropEdge, RuleFinding
from node.language.definition import ALWAYS_PORT
from node.language.v2.plan import ERROR_PORT

lanes_max: Final = 8
"""Parallel branches that one `order` suggestion creates."""

Lanes = Sequence[Sequence[str]]


def find(context: RuleContext) -> Iterator[RuleFinding]:
    """Yield findings for chains of independent steps. Language version 1 always runs one step at a time."""
    if context.outline.language_version < 2 or len(context.outline.steps) > steps_reshaped_max:
        return
    graph = DependencyGraph(context.outline, context.request.takes)
    for lanes in list(_find_chains(graph))[:steps_looked_at_max]:
        for count in range(len(lanes), 1, -1):
            if (edits := _edits(graph, lanes[:count])) is not None:
                yield from _suggest_parallel(context, graph, lanes[:count], edits)
                break


def _may_move(step: OutlineStep) -> bool:
    """Return whether the step may be reordered. A limit may serve as a lock, and log lines reveal their order."""
    is_limited = step.policy.concurrency is not None or step.policy.rate is not None
    has_effect = step.effect not in ("pure", "read") or step.type in ("fail", "log", "restart")
    return not (has_effect or is_limited or step.segment.shared_state or step.policy.undo or step.is_handler)


def _find_chains(graph: DependencyGraph) -> Iterator[list[list[str]]]:
    seen: set[str] = set()
    for id, step in graph.steps.items():
        if (
            id in seen
            or not _may_move(step)
            or step.type in GUARDS
            or not (step.python or step.effect == "read")
        ):
            continue
        lanes = [[id]]
        while (following := _sole_successor(graph, lanes[-1][-1])) is not None:
            named = graph.referenced_steps(following)
            if any(named.intersection(lane) for lane in lanes[:-1]):
                break
            if graph.uses_edge_input(following) or named.intersection(lanes[-1]):
                lanes[-1].append(following)
            elif len(lanes) < lanes_max:
                lanes.append([following])
            else:
                break
        if len(lanes) > 1:
            seen.update(*lanes)
            yield lanes


def _sole_successor(graph: DependencyGraph, id: str) -> str | None:
    """Return the movable step that runs if and only if this one has run, or None."""
    if any(edge.port == ERROR_PORT for edge in graph.outgoing[id]):
        return None
    alone = [
        edge.target for edge in graph.outgoing[id] if not edge.port and len(graph.incoming[edge.target]) == 1
    ]
    return alone[0] if len(alone) == 1 and _may_move(graph.steps[alone[0]]) else None


def _edits(graph: DependencyGraph, lanes: Lanes) -> list[DefinitionEdit] | None:
    """Return edits that run the lanes in parallel, or None if that would change the result.

    A join step is added unless the downstream steps wait for all lanes anyway.
    """
    split_edits: list[DefinitionEdit] = []
    for lane in lanes[1:]:
        split_edits.append(DropEdge(*graph.incoming[lane[0]][0]))
        split_edits += [AddEdge(edge.source, lane[0], edge.port) for edge in graph.incoming[lanes[0][0]]]
    if _preserves_behavior(graph, split_edits, {}):
        return split_edits
    last = lanes[-1][-1]
    onward = graph.outgoing[last]
    has_error_handling = any(
        edge.port == ERROR_PORT or graph.steps[edge.target].type in GUARDS for edge in onward
    )
    # The join would get the data classes of all lanes.
    if has_error_handling or graph.outline.plan.classification is not None:
        return None
    join_step = graph.unused_id(last, "done")
    joined_edits = [
        *split_edits,
        new_step(join_step, "renderer", last),
        *graph.rerouted(onward, join_step),
        AddEdge(last, join_step, ALWAYS_PORT if graph.steps[last].type in ("condition", "switch") else ""),
        *(AddEdge(lane[-1], join_step) for lane in lanes[:-1]),
    ]
    return joined_edits if _preserves_behavior(graph, joined_edits, {join_step: last}) else None


def _preserves_behavior(
    graph: DependencyGraph, edits: Sequence[DefinitionEdit], substitutes: dict[str, str]
) -> bool:
    after = graph.with_edits(edits)
    return (
        after is not None
        and graph.has_same_results(after, substitutes)
        and all(
            _may_move(step) or graph.upstream[id] <= after.upstream[id] for id, step in graph.steps.items()
        )
    )


def _suggest_parallel(
    context: RuleContext, graph: DependencyGraph, lanes: Lanes, edits: list[DefinitionEdit]
) -> Iterator[RuleFinding]:
    heads, steps = [lane[0] for lane in lanes], [id for lane in lanes for id in lane]
    longest = f"greatest({', '.join(sum_sql('ran_s', lane) for lane in lanes)})"
    in_slots = sum_sql("coalesce(occupied['slots'], 0)", steps)
    policies = [graph.steps[id].policy for id in heads]
    slots = sum(
        each.slots * each.count for each in context.request.offers if any(map(each.can_run, policies))
    )
    if 0 < slots < len(lanes):  # Graham's bound for list scheduling.
        longest = f"greatest({longest}, ({in_slots} + {slots - 1} * {longest}) / {slots})"
    gain = estimate_speedup(
        context,
        graph,
        steps,
        f"{sum_sql('ran_s', steps)} - {longest} - least({sum_sql('queued_s', steps)}, {in_slots})",
        f"{sum_sql(STEP_TIME_SQL, steps)} - greatest({', '.join(sum_sql(STEP_TIME_SQL, lane) for lane in lanes)})",
        {f"lane_{at}_s": sum_sql("ran_s", lane) for at, lane in enumerate(lanes, 1)},
    )
    if not gain.is_worthwhile:
        return
    [stats] = gain.result.rows
    times = ", ".join(f"{id} {format_number(stats[f'lane_{at}_s'])} s" for at, id in enumerate(heads, 1))
    later = ", ".join(f"`{id}`" for id in heads[1:])
    yield context.make_finding(
        heads[1],
        f"{', '.join(heads)}: run in parallel instead of in sequence",
        edits,
        gain.to_prediction(),
        gain.result.evidence(
            f"{gain.affected:,} executions waited for {times}; none uses another's result", gain.affected
        ),
        steps=tuple(steps),
        needs_person="a person must decide whether the order is intentional",
        assumes=(
            f"no external system needs `{heads[0]}` to run first, as a login or a permission check would",
            "workers and services handle these steps as fast in parallel as in sequence",
        ),
        could_differ=(
            f"{later} would run even if a step that used to precede it fails",
            "if several of these steps fail, the first failure is reported",
        ),
        costs=(f"up to {len(lanes)} of these steps run concurrently in each execution",),
    )
