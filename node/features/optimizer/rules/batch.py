"""The `batch` rule: merges work into one task when dispatching it takes longer than running it.

A loop whose body only evaluates expressions becomes `map` steps, and the step with the loop's ID still gives the loop's
result. Pure built-in steps lose policies whose only effect was to put them in separate tasks.

Loops over Python steps or requests are ignored, because the language cannot run those for several items in one task.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from node.features.optimizer.outline import GUARDS, OutlineStep
from node.features.optimizer.patches import set_field
from node.features.optimizer.rules._gains import format_number
from node.features.optimizer.rules._graph import (
    DependencyGraph,
    GraphEdge,
    as_expression,
    new_step,
    steps_reshaped_max,
)
from node.features.optimizer.rules._speedup import estimate_speedup, sum_sql
from node.features.optimizer.rules.rule import RuleContext, sql_list, sql_literal, steps_looked_at_max
from node.features.optimizer.suggestion import AddEdge, DefinitionEdit, DropEdge, RuleFinding, SetField
from node.language.messages import StepPolicy
from node.language.policies.resources import MIB
from node.language.v2.expressions.scope import CALLS_MAX

_LOOP_FIELDS: Final = ("items", "null_items", "max_concurrency", "tolerated_failures")
_NAMES_CHANGED_BY_MAP: Final = frozenset({"items", "loop"})
_RESULT_BYTES_MAX: Final = 4 * MIB
_WORK_S_MAX: Final = 10.0
"""The most work of all items together. Longer work is better spread over workers and saved item by item."""
_NAMED_MAX: Final = 4


def find(context: RuleContext) -> Iterator[RuleFinding]:
    """Yield findings for loops, and then for steps."""
    if len(context.outline.steps) > steps_reshaped_max:
        return
    graph = DependencyGraph(context.outline, context.request.takes)
    is_plain = context.outline.language_version > 1 and context.outline.plan.classification is None
    for loop in context.busiest(
        each for each in graph.steps.values() if each.type == "for_each" and is_plain
    ):
        if (edits := _loop_to_map_edits(graph, loop)) is not None:
            yield from _suggest_map(context, graph, loop, edits)
    yield from _find_mergeable_steps(context, graph)


# ---- loops


def _loop_to_map_edits(graph: DependencyGraph, loop: OutlineStep) -> list[DefinitionEdit] | None:
    """Return edits that replace the loop with `map` steps, or None if that would change the result."""
    body = graph.outline.body_of(loop.id)
    formulas = [_map_expression(graph, step, is_first=not at) for at, step in enumerate(body)]
    chain = [GraphEdge(loop.id, body[0].id, "item"), *(GraphEdge(a.id, b.id) for a, b in pairwise(body))]
    has_limits = loop.data.get("tolerated_failures") or loop.data.get("max_iterations") is not None
    if None in formulas or has_limits or loop.is_caught or loop.guards or _has_policy(graph, loop):
        return None
    if any(graph.incoming[edge.target] != [edge] for edge in chain):
        return None
    items_expression, first = _items_expression(graph, loop), body[0].id
    if items_expression is None:
        return None
    entry = graph.unused_id(loop.id, "items") if items_expression else first
    incoming = graph.incoming[loop.id]
    edits: list[DefinitionEdit] = []
    if items_expression:
        edits = [new_step(entry, "expression", loop.id, expression=items_expression), AddEdge(entry, first)]
    edits += [
        *(DropEdge(*edge) for edge in dict.fromkeys([*incoming, chain[0]])),
        *(AddEdge(edge.source, entry, edge.port) for edge in incoming),
        AddEdge(body[-1].id, loop.id),
        *graph.rerouted((edge for edge in graph.outgoing[loop.id] if edge.port == "done"), loop.id, port=""),
        *_change_type_edits(loop, "expression", 'omit(input, ["output_count"])', _LOOP_FIELDS),
    ]
    for step, formula in zip(body, formulas, strict=True):
        edits += _change_type_edits(step, "map", formula or "", ("values",))
    after = graph.with_edits(edits)
    return edits if after is not None and graph.has_same_results(after, {}) else None


def _has_policy(graph: DependencyGraph, step: OutlineStep) -> bool:
    """Return whether the step has its own policy. Workflow-level labels do not count."""
    return any(each.id == step.id and each.policy is not None for each in graph.outline.plan.definition.steps)


def _map_expression(graph: DependencyGraph, step: OutlineStep, *, is_first: bool) -> str | None:
    """Return the `map` expression for a step of the loop body, or None if it has no equivalent.

    In a `map`, `item` is the previous step's result for the element.
    """
    expressions = graph.expressions(step.id)
    names = {name for each in expressions for name in each.names | each.unfilled}
    if step.type not in ("expression", "set") or _has_policy(graph, step) or names & _NAMES_CHANGED_BY_MAP:
        return None
    if ("item" in names and not is_first) or any(
        graph.steps[id].loops == step.loops for id in graph.referenced_steps(step.id)
    ):
        return None
    return str(step.data["expression"]) if step.type == "expression" else as_expression(step.data["values"])


def _items_expression(graph: DependencyGraph, loop: OutlineStep) -> str | None:
    """Return an expression for the loop's items, or an empty string if the edge delivers them unchanged."""
    null_items, has_items = loop.data.get("null_items") or "error", loop.data.get("items") is not None
    items = as_expression(loop.data["items"]) if has_items else "input"
    if items is None or null_items not in ("error", "empty") or not (has_items or graph.incoming[loop.id]):
        return None
    if null_items == "empty":
        return f"({items}) == null ? [] : ({items})"
    return items if has_items else ""


def _change_type_edits(
    step: OutlineStep, type: str, expression: str, without: Sequence[str]
) -> Iterator[DefinitionEdit]:
    yield set_field(step.id, "type", type)
    yield from (SetField(step.id, ("data", name), "") for name in without if name in step.data)
    if step.data.get("expression") != expression:
        yield SetField(step.id, ("data", "expression"), json.dumps(expression, ensure_ascii=False))


def _suggest_map(
    context: RuleContext, graph: DependencyGraph, loop: OutlineStep, edits: list[DefinitionEdit]
) -> Iterator[RuleFinding]:
    body = [step.id for step in graph.outline.body_of(loop.id)]
    steps = [*loop.task_steps, *body]
    among = f"FILTER (step IN ({sql_list(steps)}))"
    took, work = f"epoch(max(ended_at) {among} - min(ready_at) {among})", sum_sql("wall_us / 1e6", steps)
    gain = estimate_speedup(
        context,
        graph,
        steps,
        f"{took} - {work} - {sum_sql('queued_s', loop.task_steps)}",
        took,
        {
            "items": sum_sql("items", [loop.id]),
            "loop_s": took,
            "work_s": work,
            "result_bytes": sum_sql("bytes_out", loop.task_steps),
        },
    )
    [stats] = gain.result.rows
    if not gain.is_worthwhile or stats["work_s"] > min(stats["loop_s"] / 2, _WORK_S_MAX):
        return
    if stats["result_bytes"] * (len(body) + 1) > _RESULT_BYTES_MAX or not stats["items"]:
        return
    has_functions = any("=>" in each.text for id in body for each in graph.expressions(id))
    yield context.make_finding(
        loop.id,
        f"{loop.id}: process all items in one task with `map`",
        edits,
        gain.to_prediction(),
        gain.result.evidence(
            f"{gain.affected:,} loops of {format_number(stats['items'])} "
            f"items took {format_number(stats['loop_s'])} s, "
            f"of which {format_number(stats['work_s'])} s were work",
            gain.affected,
        ),
        steps=(loop.id, *body),
        needs_person="the history would no longer record each item",
        assumes=("the number and size of the items stay about the same",),
        could_differ=(
            "an error identifies its element in the message, not in `place` and `item`; a retry recomputes "
            "all items",
            *[f"all items together can make at most {CALLS_MAX:,} function calls"] * has_functions,
        ),
        costs=("a single worker processes all items of a loop",),
    )


# ---- steps


def _has_needless_policy(step: OutlineStep, policy: StepPolicy | None) -> bool:
    """Return whether a pure built-in step has its own task only because of policy fields that it does not need."""
    if policy is None or step.python or step.effect != "pure" or step.type in GUARDS or step.guards:
        return False
    return replace(policy, retry=None, timeout_s=None, hedge=False, effect=None) == StepPolicy()


def _find_mergeable_steps(context: RuleContext, graph: DependencyGraph) -> Iterator[RuleFinding]:
    policies = {step.id: step.policy for step in context.outline.plan.definition.steps}
    apart = [id for id, step in graph.steps.items() if _has_needless_policy(step, policies[id])]
    if not apart:
        return
    needed = context.tables.rows(
        f"SELECT DISTINCT step FROM steps WHERE {context.attempts_filter()} "  # noqa: S608
        f"AND step IN ({sql_list(apart)}) AND (attempt > 1 OR error_code = {sql_literal('timeout')})"
    )
    drops = {id: set_field(id, "policy", None) for id in apart if (id,) not in needed}
    after = graph.with_edits(list(drops.values()))
    groups = dict.fromkeys(after.steps[id].task_steps for id in drops) if after is not None else {}
    for task_steps in list(groups)[:steps_looked_at_max]:
        tasks = len({graph.steps[id].task_steps for id in task_steps})
        if tasks > 1:
            yield from _suggest_merge(
                context, graph, task_steps, tasks, [drops[id] for id in task_steps if id in drops]
            )


def _suggest_merge(
    context: RuleContext, graph: DependencyGraph, steps: Sequence[str], tasks: int, edits: Sequence[SetField]
) -> Iterator[RuleFinding]:
    queued = sum_sql("queued_s", steps)
    longest = f"max(queued_s) FILTER (step IN ({sql_list(steps)}))"
    shown = {"handed_out_s": queued, "work_s": sum_sql("ran_s", steps)}
    gain = estimate_speedup(context, graph, steps, f"{queued} - {longest}", queued, shown)
    if not gain.is_worthwhile:
        return
    [stats] = gain.result.rows
    named = ", ".join(steps) if len(steps) <= _NAMED_MAX else f"{steps[0]} to {steps[-1]}"
    yield context.make_finding(
        edits[0].step,
        f"{named}: one task instead of {tasks}",
        edits,
        gain.to_prediction(),
        gain.result.evidence(
            f"in {gain.affected:,} executions they ran {format_number(stats['work_s'])} s and waited "
            f"{format_number(stats['handed_out_s'])} s for workers; their policies never took effect",
            gain.affected,
        ),
        steps=tuple(steps),
        needs_person="it removes policies that someone wrote",
        assumes=("workers stay as busy as they were",),
        could_differ=("the steps no longer have their own timeouts or retries",),
    )
