"""The `cache` rule: wraps a read step in `cache` steps if it often gets the same input.

    get ── hit ──────────────────────────────── value ── the step's successors
            └─ (input) ── the step ── keep ───────┘

The key is a hash of every value that the step's data and input depend on. The cache belongs to one tenant. If it is
full, or the key cannot be computed, the error ports of the "get" and "keep" steps bypass it.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from node.coordinator.prediction.proportions import Z_90, wilson
from node.features.optimizer.outline import OutlineStep
from node.features.optimizer.rules._gains import format_number, format_percent
from node.features.optimizer.rules._graph import DependencyGraph, as_expression, new_step, steps_reshaped_max
from node.features.optimizer.rules._speedup import executions_min, is_worthwhile
from node.features.optimizer.rules.rule import RuleContext, RuleQueryResult, sql_literal
from node.features.optimizer.suggestion import (
    AddEdge,
    DefinitionEdit,
    DropEdge,
    PredictedImprovement,
    RuleFinding,
    SetField,
)
from node.language.analysis.renamer import with_steps_renamed
from node.language.policies.resources import MIB, memory_text
from node.language.v2.plan import ERROR_PORT

TTL_S: Final = 600
_TTL: Final = "10m"
_HITS_MIN: Final = 0.3
_CHANGED_RESPONSES_MAX: Final = 0.05
"""The highest share of repeated requests whose response size may differ. Above it, responses are not stable."""
_VALUE_BYTES_MAX: Final = MIB // 4
_CACHED_BYTES_MAX: Final = 16 * MIB
"""A quarter of the capacity of a tenant's cache."""
_DISPATCHES_PER_HIT: Final = 3
_DISPATCHES_PER_MISS: Final = 7
"""The extra dispatches, compared with the uncached step."""


def find(context: RuleContext) -> Iterator[RuleFinding]:
    """Yield findings for cacheable steps. Language version 1 is skipped, because its cache ends with the execution."""
    if context.outline.language_version < 2 or len(context.outline.steps) > steps_reshaped_max:
        return
    graph = DependencyGraph(context.outline, context.request.takes)
    repeats = f"count(input_hash) - count(DISTINCT input_hash) >= {executions_min}"
    for step in context.busiest(
        (each for each in graph.steps.values() if _is_cacheable(graph, each)), repeats
    ):
        result = _query_repetitions(context, step)
        if (
            _is_worth_caching(step, result.rows[0])
            and (edits := _edits(context.workflow, graph, step)) is not None
        ):
            yield _build_finding(context, graph, step, result, edits)


def _is_cacheable(graph: DependencyGraph, step: OutlineStep) -> bool:
    """Return whether the step's result may be cached.

    This excludes polling, steps downstream of a write or a cache, and responses that may include cookies.
    """
    if step.effect != "read" or not (step.python or step.type in ("http", "analytics")):
        return False
    earlier = [graph.steps[id] for id in graph.upstream[step.id]]
    earlier += [
        each for loop in earlier if loop.id not in step.loops for each in graph.outline.body_of(loop.id)
    ]
    return (
        graph.outline.plan.classification is None
        and not graph.outline.has_restart
        and not (step.type == "http" and step.data.get("response", "body") not in ("body", None))
        and all(graph.steps[id].type == "for_each" for id in step.loops)
        and not any(each.effect == "write" or each.type in ("cache", "sub_workflow") for each in earlier)
    )


def _query_repetitions(context: RuleContext, step: OutlineStep) -> RuleQueryResult:
    """Query how often the step would have hit a cache.

    A hit is a first attempt whose result was already known when it started. The TTL starts at a miss, so the true hit
    count lies between the counts for fixed windows and for a sliding window.
    """
    return context.query(f"""\
WITH asked AS (
  SELECT *, min(ended_at) FILTER (status = 'completed') OVER (PARTITION BY input_hash ORDER BY ready_at
      RANGE INTERVAL {TTL_S} SECONDS PRECEDING) AS known_recently,
    floor(epoch(ready_at - min(ready_at) OVER (PARTITION BY input_hash)) / {TTL_S}) AS span
  FROM steps WHERE {context.attempts_filter()}
  AND step = {sql_literal(step.id)}
), judged AS (
  SELECT *, attempt = 1 AS is_first,
    input_hash IS NOT NULL AND known_recently < ready_at AS may_hit,
    input_hash IS NOT NULL AND min(ended_at) FILTER (status = 'completed') OVER alike < ready_at AS hits,
    bytes_out <> min_by(bytes_out, (ended_at, execution_id, seq)) FILTER (status = 'completed') OVER alike AS differs
  FROM asked WINDOW alike AS (PARTITION BY input_hash, span)
), runs AS (
  SELECT count(*) AS executions, round(avg(duration_s), 4) AS mean_s FROM executions WHERE {context.executions_filter()}
)
SELECT any_value(executions) AS executions, any_value(mean_s) AS mean_s,
  count(*) AS attempts,
  count(*) FILTER (is_first) AS calls,
  count(DISTINCT input_hash) AS different,
  count(*) FILTER (is_first AND hits) AS hits,
  count(*) FILTER (is_first AND may_hit) AS hits_at_most,
  count(DISTINCT execution_id) FILTER (hits) AS would_gain,
  count(*) FILTER (hits AND status = 'completed' AND differs) AS of_another_size,
  round(coalesce(sum(ran_s + limited_s + retried_s) FILTER (hits AND critical), 0), 3) AS waited_for_hits_s,
  count(*) FILTER (is_first AND critical) AS waited_for,
  round(quantile_disc(queued_s, 0.25), 4) AS hand_out_s,
  round(epoch(max(ready_at) - min(ready_at))) AS seen_for_s,
  max(bytes_out) AS largest_bytes,
  (SELECT max(held) FROM (SELECT count(DISTINCT input_hash) AS held FROM asked
    GROUP BY floor(epoch(ready_at) / {TTL_S}))) AS values_at_once
FROM judged, runs""")  # noqa: S608


def _saved_s(stats: Mapping[str, Any]) -> float:
    """Return the mean time saved per execution."""
    share = stats["hits"] / stats["calls"]
    dispatches = share * _DISPATCHES_PER_HIT + (1 - share) * _DISPATCHES_PER_MISS
    lost_s = stats["waited_for"] * dispatches * stats["hand_out_s"]
    return float((stats["waited_for_hits_s"] - lost_s) / stats["executions"])


def _is_worth_caching(step: OutlineStep, stats: Mapping[str, Any]) -> bool:
    """Return whether there are enough hits, and the results are small and stable enough.

    `bytes_out` covers the whole task, so it shows a changed response only if the step is alone in its task.
    """
    if stats["hits"] < max(executions_min, _HITS_MIN * stats["calls"]):
        return False
    changes = len(step.task_steps) == 1 and stats["of_another_size"] > _CHANGED_RESPONSES_MAX * stats["hits"]
    fits = stats["largest_bytes"] <= min(_VALUE_BYTES_MAX, _CACHED_BYTES_MAX / stats["values_at_once"])
    return fits and not changes and is_worthwhile(_saved_s(stats), stats["mean_s"])


def _build_finding(
    context: RuleContext,
    graph: DependencyGraph,
    step: OutlineStep,
    result: RuleQueryResult,
    edits: list[DefinitionEdit],
) -> RuleFinding:
    [stats] = result.rows
    calls, before = stats["calls"], stats["attempts"] / stats["executions"]
    # A history that is shorter than the TTL overstates the share of first misses.
    fewest = 0.8 * wilson(calls - stats["hits_at_most"], calls, Z_90)[0] * min(stats["seen_for_s"] / TTL_S, 1)
    most = min(1.25 * wilson(calls - stats["hits"], calls, Z_90)[1], 1 - stats["hits"] / calls / 2)
    share = stats["would_gain"] / stats["executions"]
    spared = [math.floor(100 * (1 - left)) for left in (most, fewest)]
    text = f"-{spared[0]} to -{spared[1]} % calls, about -{format_number(_saved_s(stats))} s"
    cache_size = memory_text(max(stats["values_at_once"] * stats["largest_bytes"], 1024))
    writes = [id for id, each in graph.steps.items() if each.effect == "write"]
    python_assumptions = ["the function depends only on its input and data"] if step.python else []
    return context.make_finding(
        step.id,
        f"{step.id}: cache its responses for 10 min",
        edits,
        PredictedImprovement("attempts", step.id, before, before * fewest, before * most, share, text),
        result.evidence(
            f"{calls:,} calls, {stats['different']:,} distinct; {format_percent(stats['hits'] / calls)} "
            "repeated a call from the previous 10 min",
            stats["hits"],
        ),
        steps=(step.id, *step.guards),
        needs_person="a person must decide how stale a response may be",
        assumes=(
            "requests keep repeating as they did",
            *python_assumptions,
            f"anyone who changes the request of `{step.id}` also changes the cache key",
        ),
        could_differ=(
            f"responses of `{step.id}` can be up to 10 min old"
            + (f", even after `{writes[0]}` has written" if writes else ""),
            f"on a cache hit, `{step.id}` is skipped: it cannot fail and has no result of its own",
        ),
        costs=(
            f"a cache miss takes about {format_number(_DISPATCHES_PER_MISS * stats['hand_out_s'])} s longer",
            f"uses up to {cache_size} of the tenant's cache",
        ),
    )


# ---- the patch


def _edits(workflow: str, graph: DependencyGraph, step: OutlineStep) -> list[DefinitionEdit] | None:
    """Return edits that add the cache steps, or None if no patch preserves the results."""
    chain, key, input_expression = (
        graph.with_guards(step.id),
        _cache_key(workflow, graph, step),
        _input_expression(graph, step),
    )
    if chain is None or key is None or input_expression is None or not _has_one_result(graph, chain):
        return None
    last = chain[-1]
    get, hit, given, keep, value = (
        graph.unused_id(step.id, word) for word in ("get", "hit", "input", "keep", "value")
    )
    references = _redirect_references(graph, last, value)
    if references is None:
        return None
    incoming, onward = (
        graph.incoming[step.id],
        [edge for edge in graph.outgoing[last] if edge.port != ERROR_PORT],
    )
    branches = f"node.{get}.value : node[{json.dumps(last, ensure_ascii=False)}]"
    edits: list[DefinitionEdit] = [
        *references,
        *_drop_input_field(graph, step),
        new_step(value, "expression", last, expression=f"(node.{get}.found ?? false) ? {branches}"),
        new_step(keep, "cache", last, cache_op="set", cache_key=f"{{{{ node.{get}.key }}}}", ttl=_TTL),
        *([new_step(given, "expression", step.id, expression=input_expression)] if input_expression else []),
        new_step(hit, "condition", step.id, condition="input.found ?? false"),
        new_step(get, "cache", step.id, cache_op="get", cache_key=key),
        *(DropEdge(*edge) for edge in dict.fromkeys(incoming)),
        *(AddEdge(edge.source, get, edge.port) for edge in incoming),
        AddEdge(get, hit),
        AddEdge(get, hit, ERROR_PORT),
        AddEdge(hit, given if input_expression else step.id, "false"),
        *([AddEdge(given, step.id)] if input_expression else []),
        *graph.rerouted(onward, value),
        AddEdge(last, keep),
        AddEdge(hit, value, "true"),
        AddEdge(keep, value),
        AddEdge(keep, value, ERROR_PORT),
    ]
    after = graph.with_edits(edits)
    return edits if after is not None and graph.has_same_results(after, {value: last}) else None


def _has_one_result(graph: DependencyGraph, chain: list[str]) -> bool:
    """Return whether other steps use only the result of the chain's last step, apart from failures.

    A chain with a fallback value is rejected, because a fallback must not be cached.
    """
    last, guards = chain[-1], [graph.steps[id] for id in chain[1:]]
    if any(
        each.type == "try_catch" or each.data.get("timeout_action") not in (None, "error") for each in guards
    ):
        return False
    ports = {edge.port for edge in graph.outgoing[last]}
    if ports == {ERROR_PORT} or ports - {"", ERROR_PORT}:
        return False
    facts = json.dumps(json.loads(graph.outline.payload).get("facts"), ensure_ascii=False)
    readers = {id: graph.referenced_steps(id).intersection(chain) for id in graph.steps}
    return not any(id in facts for id in chain[:-1]) and all(
        not named or (named == {last} and (ERROR_PORT not in ports or (last, "") in graph.required_ports[id]))
        for id, named in readers.items()
    )


def _cache_key(workflow: str, graph: DependencyGraph, step: OutlineStep) -> str | None:
    """Return the template of the cache key, or None if no safe key exists.

    Secrets are left out. They are the same for all executions of a tenant, and must not appear in a key.
    """
    parts = []
    for each in graph.expressions(step.id):
        is_volatile = "execution" in each.names or any(call.name in ("now", "link") for call in each.calls)
        if is_volatile or each.begins_with_sign or (each.secrets and (each.names or each.nodes)):
            return None
        if not each.secrets:
            parts.append(each.text)
    takes = graph.takes.get(step.id)
    if step.python and graph.incoming[step.id] and (takes is None or takes.inputs != "none"):
        parts.append("input")
    fixed = json.dumps(
        [workflow, step.id, step.type, step.data, graph.outline.plan.definition.packages], default=repr
    )
    prefix = f"{graph.unused_id(step.id, 'answers')}/{hashlib.sha256(fixed.encode()).hexdigest()[:16]}"
    return f"{prefix}/{{{{ sha256(toJson([{', '.join(dict.fromkeys(parts))}])) }}}}" if parts else prefix


def _input_expression(graph: DependencyGraph, step: OutlineStep) -> str | None:
    """Return an expression for the step's original input, because the patch puts cache steps before it.

    The result is empty if the step ignores its input, and None if one edge cannot deliver the same input.
    """
    incoming, takes = graph.incoming[step.id], graph.takes.get(step.id)
    if not graph.uses_edge_input(step.id):
        return ""
    if incoming:
        source = incoming[0].source
        own = "loop.item" if source in step.loops else f"node[{json.dumps(source, ensure_ascii=False)}]"
        return own if len(incoming) == 1 else None
    if not step.python or (takes is not None and not takes.field and takes.inputs != "first"):
        return "null"
    fields = step.data.get("args") if step.type == "task" else step.data
    if takes is None or takes.field == "inputs" or not isinstance(fields, dict) or takes.field not in fields:
        return None
    names = {name for each in graph.expressions(step.id) for name in each.names}
    is_alone = names <= {"inputs", "context", "variables"}  # Otherwise it would see itself as `input`.
    has_secrets = any(each.secrets for each in graph.expressions(step.id))
    return as_expression(fields[takes.field]) if is_alone and not has_secrets else None


def _drop_input_field(graph: DependencyGraph, step: OutlineStep) -> Iterator[DefinitionEdit]:
    """Remove the field that holds a function's first argument, because the patch passes it along an edge."""
    if (takes := graph.takes.get(step.id)) and takes.field and not graph.incoming[step.id]:
        parent = ("data", "args") if step.type == "task" else ("data",)
        yield SetField(step.id, (*parent, takes.field), "")


def _redirect_references(graph: DependencyGraph, old: str, new: str) -> list[DefinitionEdit] | None:
    """Return edits that make expressions and facts refer to `new` instead of `old`, or None if some cannot."""
    tree = json.loads(graph.outline.payload)
    changed, left = with_steps_renamed(tree, {old: new})
    edits = list(_changes("", ("facts",), tree.get("facts"), changed.get("facts")))
    for was, now in zip(tree["nodes"], changed["nodes"], strict=True):
        edits += _changes(was["id"], ("data",), was.get("data"), now.get("data"))
    return None if left else edits


def _changes(step: str, path: tuple[str, ...], was: Any, now: Any) -> Iterator[DefinitionEdit]:
    if isinstance(was, dict):
        for name in was:
            yield from _changes(step, (*path, name), was[name], now[name])
    elif was != now:
        yield SetField(step, path, json.dumps(now, ensure_ascii=False))
