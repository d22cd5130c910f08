"""Work that takes less than its hand-out is done in one task.

A loop whose body only evaluates expressions becomes `map` steps; the step with the loop's id gives the loop's result.
Built-in steps that only compute lose policies that have done nothing but keep them apart. The language has no way to
run a Python step or a request for several items in one task: of such loops nothing is said.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from node.features.optimizing.outline import GUARDS, Placed
from node.features.optimizing.patches import set_field
from node.features.optimizing.rules._gains import figure
from node.features.optimizing.rules._graph import Graph, Link, as_expression, new_step, steps_reshaped_max
from node.features.optimizing.rules._sooner import sooner, total
from node.features.optimizing.rules.rule import Look, listed, quoted, steps_looked_at_max
from node.features.optimizing.suggestion import AddEdge, DropEdge, Edit, Found, SetField
from workflow.level2.scope import CALLS_MAX
from workflow.messages import StepPolicy
from workflow.resources import MIB

_OF_LOOP: Final = ("items", "null_items", "max_concurrency", "tolerated_failures")
_OTHER_IN_A_MAP: Final = frozenset({"items", "loop"})
_RESULT_BYTES_MAX: Final = 4 * MIB
_WORK_S_MAX: Final = 10.0
"""Of all items: longer work is better spread over workers, and kept item by item."""
_NAMED_MAX: Final = 4


def find(look: Look) -> Iterator[Found]:
    """Loops first."""
    if len(look.outline.steps) > steps_reshaped_max:
        return
    graph = Graph(look.outline, look.given.takes)
    is_plain = look.outline.level > 1 and look.outline.plan.marks is None
    for loop in look.busiest(each for each in graph.steps.values() if each.type == "for_each" and is_plain):
        if (edits := _as_maps(graph, loop)) is not None:
            yield from _in_one_step(look, graph, loop, edits)
    yield from _in_one_task(look, graph)


# ---- loops


def _as_maps(graph: Graph, loop: Placed) -> list[Edit] | None:
    """None: it would not give the same."""
    body = graph.outline.body_of(loop.id)
    formulas = [_formula(graph, step, is_first=not at) for at, step in enumerate(body)]
    row = [Link(loop.id, body[0].id, "item"), *(Link(a.id, b.id) for a, b in pairwise(body))]
    has_terms = loop.data.get("tolerated_failures") or loop.data.get("max_iterations") is not None
    if None in formulas or has_terms or loop.is_caught or loop.guards or _has_policy(graph, loop):
        return None
    if any(graph.into[link.target] != [link] for link in row):
        return None
    front, first = _front(graph, loop), body[0].id
    if front is None:
        return None
    entry = graph.free_id(loop.id, "items") if front else first
    into = graph.into[loop.id]
    edits: list[Edit] = []
    if front:
        edits = [new_step(entry, "expression", loop.id, expression=front), AddEdge(entry, first)]
    edits += [
        *(DropEdge(*link) for link in dict.fromkeys([*into, row[0]])),
        *(AddEdge(link.source, entry, link.port) for link in into),
        AddEdge(body[-1].id, loop.id),
        *graph.rerouted((link for link in graph.out[loop.id] if link.port == "done"), loop.id, port=""),
        *_retyped(loop, "expression", 'omit(input, ["output_count"])', _OF_LOOP),
    ]
    for step, formula in zip(body, formulas, strict=True):
        edits += _retyped(step, "map", formula or "", ("values",))
    after = graph.after(edits)
    return edits if after is not None and graph.has_same_ends(after, {}) else None


def _has_policy(graph: Graph, step: Placed) -> bool:
    """Beside the labels of the whole workflow."""
    return any(each.id == step.id and each.policy is not None for each in graph.outline.plan.definition.steps)


def _formula(graph: Graph, step: Placed, *, is_first: bool) -> str | None:
    """Of a step of the body, for a `map`. There `item` is what the step before has made of the element."""
    expressions = graph.expressions(step.id)
    names = {name for each in expressions for name in each.names | each.unfilled}
    if step.type not in ("expression", "set") or _has_policy(graph, step) or names & _OTHER_IN_A_MAP:
        return None
    if ("item" in names and not is_first) or any(
        graph.steps[id].loops == step.loops for id in graph.named_by(step.id)
    ):
        return None
    return str(step.data["expression"]) if step.type == "expression" else as_expression(step.data["values"])


def _front(graph: Graph, loop: Placed) -> str | None:
    """An expression that gives the items. Empty: they come by the edge as they are."""
    null_items, has_items = loop.data.get("null_items") or "error", loop.data.get("items") is not None
    items = as_expression(loop.data["items"]) if has_items else "input"
    if items is None or null_items not in ("error", "empty") or not (has_items or graph.into[loop.id]):
        return None
    if null_items == "empty":
        return f"({items}) == null ? [] : ({items})"
    return items if has_items else ""


def _retyped(step: Placed, type: str, expression: str, without: Sequence[str]) -> Iterator[Edit]:
    yield set_field(step.id, "type", type)
    yield from (SetField(step.id, ("data", name), "") for name in without if name in step.data)
    if step.data.get("expression") != expression:
        yield SetField(step.id, ("data", "expression"), json.dumps(expression, ensure_ascii=False))


def _in_one_step(look: Look, graph: Graph, loop: Placed, edits: list[Edit]) -> Iterator[Found]:
    body = [step.id for step in graph.outline.body_of(loop.id)]
    steps = [*loop.together, *body]
    among = f"FILTER (step IN ({listed(steps)}))"
    took, work = f"epoch(max(ended_at) {among} - min(ready_at) {among})", total("wall_us / 1e6", steps)
    gain = sooner(
        look,
        graph,
        steps,
        f"{took} - {work} - {total('queued_s', loop.together)}",
        took,
        {
            "items": total("items", [loop.id]),
            "loop_s": took,
            "work_s": work,
            "result_bytes": total("bytes_out", loop.together),
        },
    )
    [seen] = gain.asked.rows
    if not gain.is_worth or seen["work_s"] > min(seen["loop_s"] / 2, _WORK_S_MAX):
        return
    if seen["result_bytes"] * (len(body) + 1) > _RESULT_BYTES_MAX or not seen["items"]:
        return
    has_functions = any("=>" in each.text for id in body for each in graph.expressions(id))
    yield look.found(
        loop.id,
        f"{loop.id}: all items in one task, by `map`",
        edits,
        gain.promise(),
        gain.asked.evidence(
            f"{gain.hit:,} loops of {figure(seen['items'])} items took {figure(seen['loop_s'])} s, "
            f"of which {figure(seen['work_s'])} s were work",
            gain.hit,
        ),
        steps=(loop.id, *body),
        needs_person="the history would no longer have each item",
        assumes=("the items stay about as many and as small",),
        could_differ=(
            "an error names its element in the text, not as `place` and `item`; a retry computes all items again",
            *[f"all items together may run {CALLS_MAX:,} bodies of functions"] * has_functions,
        ),
        costs=("one worker does all items of a loop",),
    )


# ---- steps


def _is_kept_apart(step: Placed, policy: StepPolicy | None) -> bool:
    """By nothing but what a built-in step that computes has no use for."""
    if policy is None or step.python or step.effect != "pure" or step.type in GUARDS or step.guards:
        return False
    return replace(policy, retry=None, timeout_s=None, hedge=False, effect=None) == StepPolicy()


def _in_one_task(look: Look, graph: Graph) -> Iterator[Found]:
    policies = {step.id: step.policy for step in look.outline.plan.definition.steps}
    apart = [id for id, step in graph.steps.items() if _is_kept_apart(step, policies[id])]
    if not apart:
        return
    needed = look.tables.rows(
        f"SELECT DISTINCT step FROM steps WHERE {look.attempts()} "  # noqa: S608
        f"AND step IN ({listed(apart)}) AND (attempt > 1 OR error_code = {quoted('timeout')})"
    )
    drops = {id: set_field(id, "policy", None) for id in apart if (id,) not in needed}
    after = graph.after(list(drops.values()))
    groups = dict.fromkeys(after.steps[id].together for id in drops) if after is not None else {}
    for together in list(groups)[:steps_looked_at_max]:
        tasks = len({graph.steps[id].together for id in together})
        if tasks > 1:
            yield from _together(look, graph, together, tasks, [drops[id] for id in together if id in drops])


def _together(
    look: Look, graph: Graph, steps: Sequence[str], tasks: int, edits: Sequence[SetField]
) -> Iterator[Found]:
    queued = total("queued_s", steps)
    longest = f"max(queued_s) FILTER (step IN ({listed(steps)}))"
    shown = {"handed_out_s": queued, "work_s": total("ran_s", steps)}
    gain = sooner(look, graph, steps, f"{queued} - {longest}", queued, shown)
    if not gain.is_worth:
        return
    [seen] = gain.asked.rows
    named = ", ".join(steps) if len(steps) <= _NAMED_MAX else f"{steps[0]} to {steps[-1]}"
    yield look.found(
        edits[0].step,
        f"{named}: one task instead of {tasks}",
        edits,
        gain.promise(),
        gain.asked.evidence(
            f"in {gain.hit:,} executions they ran {figure(seen['work_s'])} s and waited "
            f"{figure(seen['handed_out_s'])} s for workers; no policy of theirs was ever used",
            gain.hit,
        ),
        steps=tuple(steps),
        needs_person="it takes away policies that somebody has written",
        assumes=("workers stay as busy as they were",),
        could_differ=("they have no time limit and no further attempts of their own",),
    )
