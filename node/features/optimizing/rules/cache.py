"""A step that reads, and is asked the same again and again, gets `cache` steps around it.

    get ── hit ──────────────────────────────── value ── what followed the step
            └─ (input) ── the step ── keep ───────┘

The key is a hash of every value that the step's data and input are made of; the cache is one tenant's. A cache that is
full, or a key that cannot be made, is passed over by the error ports of `get` and `keep`.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from node.features.optimizing.outline import Placed
from node.features.optimizing.rules._gains import figure, percent
from node.features.optimizing.rules._graph import Graph, as_expression, new_step, steps_reshaped_max
from node.features.optimizing.rules._sooner import executions_min, is_worth
from node.features.optimizing.rules.rule import Asked, Look, quoted
from node.features.optimizing.suggestion import AddEdge, DropEdge, Edit, Found, Promise, SetField
from node.predicting.shares import Z_90, wilson
from workflow.level2.plan import ERROR_PORT
from workflow.renaming import renamed
from workflow.resources import MIB, memory_text

KEPT_S: Final = 600
_KEPT: Final = "10m"
_HITS_MIN: Final = 0.3
_OTHER_ANSWERS_MAX: Final = 0.05
"""Share of repeated questions whose answer had another size: above it the answers are known to change."""
_VALUE_BYTES_MAX: Final = MIB // 4
_HELD_BYTES_MAX: Final = 16 * MIB
"""A quarter of what a tenant's cache holds."""
_HAND_OUTS_OF_HIT: Final = 3
_HAND_OUTS_OF_MISS: Final = 7
"""More than the step has alone."""


def find(look: Look) -> Iterator[Found]:
    """The cache of level 1 ends with its execution."""
    if look.outline.level < 2 or len(look.outline.steps) > steps_reshaped_max:
        return
    graph = Graph(look.outline, look.given.takes)
    repeats = f"count(input_hash) - count(DISTINCT input_hash) >= {executions_min}"
    for step in look.busiest((each for each in graph.steps.values() if _may_be_kept(graph, each)), repeats):
        asked = _repetitions(look, step)
        if _is_worth(step, asked.rows[0]) and (edits := _edits(look.workflow, graph, step)) is not None:
            yield _found(look, graph, step, asked, edits)


def _may_be_kept(graph: Graph, step: Placed) -> bool:
    """Not what asks until the answer changes, nor what comes behind a write or a cache, nor cookies."""
    if step.effect != "read" or not (step.python or step.type in ("http", "analytics")):
        return False
    earlier = [graph.steps[id] for id in graph.before[step.id]]
    earlier += [
        each for loop in earlier if loop.id not in step.loops for each in graph.outline.body_of(loop.id)
    ]
    return (
        graph.outline.plan.marks is None
        and not (step.type == "http" and step.data.get("response", "body") not in ("body", None))
        and all(graph.steps[id].type == "for_each" for id in step.loops)
        and not any(each.effect == "write" or each.type in ("cache", "sub_workflow") for each in earlier)
    )


def _repetitions(look: Look, step: Placed) -> Asked:
    """A hit is a first attempt whose answer was there when it began. A value is kept from its miss on, so the true
    hits lie between those within fixed spans and those within a span that slides."""
    return look.ask(f"""\
WITH asked AS (
  SELECT *, min(ended_at) FILTER (status = 'completed') OVER (PARTITION BY input_hash ORDER BY ready_at
      RANGE INTERVAL {KEPT_S} SECONDS PRECEDING) AS known_recently,
    floor(epoch(ready_at - min(ready_at) OVER (PARTITION BY input_hash)) / {KEPT_S}) AS span
  FROM steps WHERE {look.attempts()}
  AND step = {quoted(step.id)}
), judged AS (
  SELECT *, attempt = 1 AS is_first,
    input_hash IS NOT NULL AND known_recently < ready_at AS may_hit,
    input_hash IS NOT NULL AND min(ended_at) FILTER (status = 'completed') OVER alike < ready_at AS hits,
    bytes_out <> min_by(bytes_out, (ended_at, execution_id, seq)) FILTER (status = 'completed') OVER alike AS differs
  FROM asked WINDOW alike AS (PARTITION BY input_hash, span)
), runs AS (
  SELECT count(*) AS executions, round(avg(duration_s), 4) AS mean_s FROM executions WHERE {look.executions()}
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
    GROUP BY floor(epoch(ready_at) / {KEPT_S}))) AS values_at_once
FROM judged, runs""")  # noqa: S608


def _saved_s(seen: Mapping[str, Any]) -> float:
    """Of the mean execution."""
    share = seen["hits"] / seen["calls"]
    hand_outs = share * _HAND_OUTS_OF_HIT + (1 - share) * _HAND_OUTS_OF_MISS
    lost_s = seen["waited_for"] * hand_outs * seen["hand_out_s"]
    return float((seen["waited_for_hits_s"] - lost_s) / seen["executions"])


def _is_worth(step: Placed, seen: Mapping[str, Any]) -> bool:
    """`bytes_out` is of the whole task: it tells of the answer only where the step has that to itself."""
    if seen["hits"] < max(executions_min, _HITS_MIN * seen["calls"]):
        return False
    changes = len(step.together) == 1 and seen["of_another_size"] > _OTHER_ANSWERS_MAX * seen["hits"]
    fits = seen["largest_bytes"] <= min(_VALUE_BYTES_MAX, _HELD_BYTES_MAX / seen["values_at_once"])
    return fits and not changes and is_worth(_saved_s(seen), seen["mean_s"])


def _found(look: Look, graph: Graph, step: Placed, asked: Asked, edits: list[Edit]) -> Found:
    [seen] = asked.rows
    calls, before = seen["calls"], seen["attempts"] / seen["executions"]
    # a history that is shorter than a value is kept has more than its share of first misses
    fewest = 0.8 * wilson(calls - seen["hits_at_most"], calls, Z_90)[0] * min(seen["seen_for_s"] / KEPT_S, 1)
    most = min(1.25 * wilson(calls - seen["hits"], calls, Z_90)[1], 1 - seen["hits"] / calls / 2)
    share = seen["would_gain"] / seen["executions"]
    spared = [math.floor(100 * (1 - left)) for left in (most, fewest)]
    text = f"-{spared[0]} to -{spared[1]} % calls, about -{figure(_saved_s(seen))} s"
    held = memory_text(max(seen["values_at_once"] * seen["largest_bytes"], 1024))
    writes = [id for id, each in graph.steps.items() if each.effect == "write"]
    unseen = ["the function depends on nothing but its input and data"] if step.python else []
    return look.found(
        step.id,
        f"{step.id}: keep its answers for 10 min",
        edits,
        Promise("attempts", step.id, before, before * fewest, before * most, share, text),
        asked.evidence(
            f"{calls:,} calls, {seen['different']:,} different; {percent(seen['hits'] / calls)} were answered in the "
            "10 min before",
            seen["hits"],
        ),
        steps=(step.id, *step.guards),
        needs_person="only a person knows how old an answer may be",
        assumes=(
            "questions go on repeating as they did",
            *unseen,
            f"whoever makes `{step.id}` ask for something else changes the key too",
        ),
        could_differ=(
            f"answers of `{step.id}` up to 10 min old"
            + (f", also after `{writes[0]}` has written" if writes else ""),
            f"where the answer is kept `{step.id}` is skipped: it cannot fail, and has no result of its own",
        ),
        costs=(
            f"a miss takes about {figure(_HAND_OUTS_OF_MISS * seen['hand_out_s'])} s longer",
            f"up to {held} of the tenant's cache, which all of its workflows can read and write",
        ),
    )


# ---- the patch


def _edits(workflow: str, graph: Graph, step: Placed) -> list[Edit] | None:
    """None: there is no patch that gives the same results."""
    row, key, brought = graph.with_guards(step.id), _key(workflow, graph, step), _brought(graph, step)
    if row is None or key is None or brought is None or not _has_one_result(graph, row):
        return None
    last = row[-1]
    get, hit, given, keep, value = (
        graph.free_id(step.id, word) for word in ("get", "hit", "input", "keep", "value")
    )
    references = _references(graph, last, value)
    if references is None:
        return None
    into, onward = graph.into[step.id], [link for link in graph.out[last] if link.port != ERROR_PORT]
    kept = f"node.{get}.value : node[{json.dumps(last, ensure_ascii=False)}]"
    edits: list[Edit] = [
        *references,
        new_step(value, "expression", last, expression=f"(node.{get}.found ?? false) ? {kept}"),
        new_step(keep, "cache", last, cache_op="set", cache_key=f"{{{{ node.{get}.key }}}}", ttl=_KEPT),
        *([new_step(given, "expression", step.id, expression=brought)] if brought else []),
        new_step(hit, "condition", step.id, condition="input.found ?? false"),
        new_step(get, "cache", step.id, cache_op="get", cache_key=key),
        *(DropEdge(*link) for link in dict.fromkeys(into)),
        *(AddEdge(link.source, get, link.port) for link in into),
        AddEdge(get, hit),
        AddEdge(get, hit, ERROR_PORT),
        AddEdge(hit, given if brought else step.id, "false"),
        *([AddEdge(given, step.id)] if brought else []),
        *graph.rerouted(onward, value),
        AddEdge(last, keep),
        AddEdge(hit, value, "true"),
        AddEdge(keep, value),
        AddEdge(keep, value, ERROR_PORT),
    ]
    after = graph.after(edits)
    return edits if after is not None and graph.has_same_ends(after, {value: last}) else None


def _has_one_result(graph: Graph, row: list[str]) -> bool:
    """Whether all that others get of it, but for its failures, is the result of the last of the row. A fallback is not
    to be kept."""
    last, guards = row[-1], [graph.steps[id] for id in row[1:]]
    if any(
        each.type == "try_catch" or each.data.get("timeout_action") not in (None, "error") for each in guards
    ):
        return False
    ports = {link.port for link in graph.out[last]}
    if ports == {ERROR_PORT} or ports - {"", ERROR_PORT}:
        return False
    facts = json.dumps(json.loads(graph.outline.payload).get("facts"), ensure_ascii=False)
    readers = {id: graph.named_by(id).intersection(row) for id in graph.steps}
    return not any(id in facts for id in row[:-1]) and all(
        not named or (named == {last} and (ERROR_PORT not in ports or (last, "") in graph.ports_before[id]))
        for id, named in readers.items()
    )


def _key(workflow: str, graph: Graph, step: Placed) -> str | None:
    """A secret is the same for all executions of a tenant, and may stand in no key."""
    parts = []
    for each in graph.expressions(step.id):
        is_of_the_moment = "execution" in each.names or any(
            call.name in ("now", "link") for call in each.calls
        )
        if is_of_the_moment or each.begins_with_sign or (each.secrets and (each.names or each.nodes)):
            return None
        if not each.secrets:
            parts.append(each.text)
    takes = graph.takes.get(step.id)
    if step.python and graph.into[step.id] and (takes is None or takes.inputs != "none"):
        parts.append("input")
    fixed = json.dumps(
        [workflow, step.id, step.type, step.data, graph.outline.plan.definition.packages], default=repr
    )
    begin = f"{graph.free_id(step.id, 'answers')}/{hashlib.sha256(fixed.encode()).hexdigest()[:16]}"
    return f"{begin}/{{{{ sha256(toJson([{', '.join(dict.fromkeys(parts))}])) }}}}" if parts else begin


def _brought(graph: Graph, step: Placed) -> str | None:
    """An expression for what the step got by its edge, which comes from the cache's steps after the patch. Empty: it
    does not look at that. None: one edge cannot bring the same."""
    into, takes = graph.into[step.id], graph.takes.get(step.id)
    if not graph.sees_edges(step.id):
        return ""
    if into:
        source = into[0].source
        own = "loop.item" if source in step.loops else f"node[{json.dumps(source, ensure_ascii=False)}]"
        return own if len(into) == 1 else None
    if not step.python or (takes is not None and not takes.field and takes.inputs != "first"):
        return "null"
    fields = step.data.get("args") if step.type == "task" else step.data
    if takes is None or takes.field == "inputs" or not isinstance(fields, dict) or takes.field not in fields:
        return None
    names = {name for each in graph.expressions(step.id) for name in each.names}
    is_alone = names <= {"inputs", "context", "variables"}  # else it would see itself as `input`
    has_secrets = any(each.secrets for each in graph.expressions(step.id))
    return as_expression(fields[takes.field]) if is_alone and not has_secrets else None


def _references(graph: Graph, old: str, new: str) -> list[Edit] | None:
    """Expressions and facts that name the one step name the other."""
    tree = json.loads(graph.outline.payload)
    changed, left = renamed(tree, {old: new})
    edits = list(_changes("", ("facts",), tree.get("facts"), changed.get("facts")))
    for was, now in zip(tree["nodes"], changed["nodes"], strict=True):
        edits += _changes(was["id"], ("data",), was.get("data"), now.get("data"))
    return None if left else edits


def _changes(step: str, path: tuple[str, ...], was: Any, now: Any) -> Iterator[Edit]:
    if isinstance(was, dict):
        for name in was:
            yield from _changes(step, (*path, name), was[name], now[name])
    elif was != now:
        yield SetField(step, path, json.dumps(now, ensure_ascii=False))
