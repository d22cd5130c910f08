"""Steps in a row that use nothing of each other may run at once.

A row is cut into lanes. Each lane gets the edges that led to the row, so it runs in the same cases as before. Only
steps that compute or read change their turn: an edge at a write or a wait is there for the order, used or not.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from node.features.optimizing.outline import GUARDS, Placed
from node.features.optimizing.rules._gains import TIME, figure
from node.features.optimizing.rules._graph import Graph, new_step, steps_reshaped_max
from node.features.optimizing.rules._sooner import sooner, total
from node.features.optimizing.rules.rule import Look, steps_looked_at_max
from node.features.optimizing.suggestion import AddEdge, DropEdge, Edit, Found
from workflow.level2.plan import ERROR_PORT

lanes_max: Final = 8

Lanes = Sequence[Sequence[str]]


def find(look: Look) -> Iterator[Found]:
    """Level 1 runs one step at a time, whatever its edges are."""
    if look.outline.level < 2 or len(look.outline.steps) > steps_reshaped_max:
        return
    graph = Graph(look.outline, look.given.takes)
    for lanes in list(_rows(graph))[:steps_looked_at_max]:
        for count in range(len(lanes), 1, -1):
            if (edits := _edits(graph, lanes[:count])) is not None:
                yield from _at_once(look, graph, lanes[:count], edits)
                break


def _may_move(step: Placed) -> bool:
    """A limit may be meant as a lock, and a line of the log tells of an order."""
    is_limited = step.policy.concurrency is not None or step.policy.rate is not None
    has_effect = step.effect not in ("pure", "read") or step.type in ("fail", "log")
    return not (has_effect or is_limited or step.segment.shared_state)


def _rows(graph: Graph) -> Iterator[list[list[str]]]:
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
        while (following := _following(graph, lanes[-1][-1])) is not None:
            named = graph.named_by(following)
            if any(named.intersection(lane) for lane in lanes[:-1]):
                break
            if graph.sees_edges(following) or named.intersection(lanes[-1]):
                lanes[-1].append(following)
            elif len(lanes) < lanes_max:
                lanes.append([following])
            else:
                break
        if len(lanes) > 1:
            seen.update(*lanes)
            yield lanes


def _following(graph: Graph, id: str) -> str | None:
    """The step that runs whenever this one has, and for no other reason."""
    if any(link.port == ERROR_PORT for link in graph.out[id]):
        return None
    alone = [link.target for link in graph.out[id] if not link.port and len(graph.into[link.target]) == 1]
    return alone[0] if len(alone) == 1 and _may_move(graph.steps[alone[0]]) else None


def _edits(graph: Graph, lanes: Lanes) -> list[Edit] | None:
    """Without a step that brings the lanes together, where what follows waits for them anyway."""
    apart: list[Edit] = []
    for lane in lanes[1:]:
        apart.append(DropEdge(*graph.into[lane[0]][0]))
        apart += [AddEdge(link.source, lane[0], link.port) for link in graph.into[lanes[0][0]]]
    if _is_the_same(graph, apart, {}):
        return apart
    last = lanes[-1][-1]
    onward = graph.out[last]
    is_watched = any(link.port == ERROR_PORT or graph.steps[link.target].type in GUARDS for link in onward)
    if is_watched or graph.outline.plan.marks is not None:  # its result would get the classes of all lanes
        return None
    meeting = graph.free_id(last, "done")
    together = [
        *apart,
        new_step(meeting, "renderer", last),
        *graph.rerouted(onward, meeting),
        *(AddEdge(lane[-1], meeting) for lane in (lanes[-1], *lanes[:-1])),
    ]
    return together if _is_the_same(graph, together, {meeting: last}) else None


def _is_the_same(graph: Graph, edits: Sequence[Edit], stands_for: dict[str, str]) -> bool:
    after = graph.after(edits)
    return (
        after is not None
        and graph.has_same_ends(after, stands_for)
        and all(_may_move(step) or graph.before[id] <= after.before[id] for id, step in graph.steps.items())
    )


def _at_once(look: Look, graph: Graph, lanes: Lanes, edits: list[Edit]) -> Iterator[Found]:
    heads, steps = [lane[0] for lane in lanes], [id for lane in lanes for id in lane]
    longest = f"greatest({', '.join(total('ran_s', lane) for lane in lanes)})"
    in_slots = total("coalesce(occupied['slots'], 0)", steps)
    policies = [graph.steps[id].policy for id in heads]
    slots = sum(each.slots * each.count for each in look.given.offers if any(map(each.takes, policies)))
    if 0 < slots < len(lanes):  # Graham's bound for a list of jobs
        longest = f"greatest({longest}, ({in_slots} + {slots - 1} * {longest}) / {slots})"
    gain = sooner(
        look,
        graph,
        steps,
        f"{total('ran_s', steps)} - {longest} - least({total('queued_s', steps)}, {in_slots})",
        f"{total(TIME, steps)} - greatest({', '.join(total(TIME, lane) for lane in lanes)})",
        {f"lane_{at}_s": total("ran_s", lane) for at, lane in enumerate(lanes, 1)},
    )
    if not gain.is_worth:
        return
    [seen] = gain.asked.rows
    times = ", ".join(f"{id} {figure(seen[f'lane_{at}_s'])} s" for at, id in enumerate(heads, 1))
    later = ", ".join(f"`{id}`" for id in heads[1:])
    yield look.found(
        heads[1],
        f"{', '.join(heads)}: at once, not one after the other",
        edits,
        gain.promise(),
        gain.asked.evidence(
            f"{gain.hit:,} executions waited for {times}; none uses another's result", gain.hit
        ),
        steps=tuple(steps),
        needs_person="only a person knows whether the order is meant",
        assumes=(
            f"nothing outside needs `{heads[0]}` to come first, as a login or a check of rights would",
            "workers and services take them side by side as fast as in a row",
        ),
        could_differ=(
            f"{later} would also be asked where a step that came before fails",
            "where several of them fail, the first to do so is named",
        ),
        costs=(f"up to {len(lanes)} of these steps of an execution run at once",),
    )
