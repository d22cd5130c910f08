"""A wish for the `class` of nodes on which a step is faster, and costs no more. A wish strands nothing: while those
nodes are full or away, the others take the step."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from node.features.optimizing.offers import NodeOffer
from node.features.optimizing.outline import Placed
from node.features.optimizing.rules._gains import TIME, figure, less, percent
from node.features.optimizing.rules._sooner import is_worth
from node.features.optimizing.rules.rule import Look, listed, quoted
from node.features.optimizing.suggestion import Found, Promise, SetField
from node.predicting.shares import Z_90
from workflow.policy import PREFER
from workflow.resources import CPU, KIND_LABEL, MEMORY

classes_compared_max: Final = 20
_ATTEMPTS_MIN: Final = 20
"""On the class that is wished for, and on the others together."""
_SURE: Final = 3.0
"""Standard errors: many steps are looked at, and the best of several classes is taken."""
_DEARER_MAX: Final = 1.05
_DRIFT: Final = 0.1

Row = Mapping[str, Any]


def find(look: Look) -> Iterator[Found]:
    """The class is known of the last step of a task."""
    steps = [
        step
        for step in look.outline.steps.values()
        if step.together[-1] == step.id
        and step.segment.effect != "wait"
        and step.type not in ("analytics", "retry", "timeout", "try_catch")
        and not any(name == KIND_LABEL or name.startswith(PREFER) for name in step.policy.labels)
    ]
    for step in look.busiest(steps if look.given.offers else (), "count(DISTINCT node_class) > 1"):
        offers: dict[str, list[NodeOffer]] = {}
        for offer in filter(lambda offer: offer.takes(step.policy), look.given.offers):
            offers.setdefault(offer.labels.get(KIND_LABEL, ""), []).append(offer)
        if 1 < len(offers) <= classes_compared_max and (found := _wish(look, step, offers)) is not None:
            yield found


def _wish(look: Look, step: Placed, offers: Mapping[str, Sequence[NodeOffer]]) -> Found | None:
    """Classes are compared in the hours in which several of them ran the step."""
    asked = look.ask(f"""\
WITH attempts AS (
  SELECT *, count(DISTINCT node_class) OVER (PARTITION BY date_trunc('hour', ended_at)) > 1 AS compared
  FROM steps WHERE {look.attempts()}
  AND step = {quoted(step.id)} AND node_class IN ({listed(offers)})
)
SELECT node_class AS class, count(*) AS attempts,
  count(*) FILTER (status <> 'completed') AS failed,
  round(avg(ran_s), 5) AS ran_s, round(stddev_pop(ran_s), 5) AS deviation_s,
  round(avg(queued_s), 5) AS queued_s, round(avg(bytes_in)) AS bytes_in,
  round(avg(coalesce(occupied['slots'], occupied['cpu'] / reserved['cpu'], 0)), 5) AS occupied_s
FROM attempts WHERE compared GROUP BY class ORDER BY class""")  # noqa: S608
    rows = asked.rows
    prices = {name: _price(step, some) for name, some in offers.items()}
    is_priced = any(price is not None for price in prices.values())
    if is_priced and any(prices[row["class"]] is None for row in rows):
        return None

    def cost(row: Row) -> float:
        return float(row["occupied_s"] * (prices[row["class"]] or 0.0))

    count = sum(row["attempts"] for row in rows)
    usual = sum(cost(row) * row["attempts"] for row in rows) / (count or 1)
    fit = [
        row
        for row in rows
        if row["class"] and cost(row) <= _DEARER_MAX * usual and _is_better(row, rows, offers[row["class"]])
    ]
    if not fit:
        return None
    best = min(fit, key=lambda row: row["ran_s"])
    promise = _promise(look, step, best, rows, offers[best["class"]])
    if promise is None:
        return None
    name, others = best["class"], [row for row in rows if row is not best]
    price = "nodes have no prices, and count as equally dear"
    if is_priced:
        price = f"at today's prices an attempt costs {percent(cost(best) / usual if usual else 1)} of what it does"
    return look.found(
        step.id,
        f"{step.id}: prefer nodes with class={name}",
        [SetField(step.id, ("policy", "labels", PREFER + KIND_LABEL), json.dumps(name))],
        promise,
        asked.evidence(
            f"{count:,} attempts: {figure(best['ran_s'])} s on {name}, {figure(_mean(others, 'ran_s'))} s elsewhere",
            count - best["attempts"],
        ),
        assumes=(price, "other work leaves these nodes room, and they have the same code as the others"),
        costs=(f"other steps find less room on nodes with class={name}",),
    )


def _mean(rows: Sequence[Row], column: str) -> float:
    return float(sum(row[column] * row["attempts"] for row in rows) / sum(row["attempts"] for row in rows))


def _price(step: Placed, offers: Sequence[NodeOffer]) -> float | None:
    """Of an hour of what the step occupies, on the dearest of these; as `cost` shares it out. None: one has none."""
    prices = []
    for offer in offers:
        if not offer.per_hour:
            return None
        if step.policy.resources is None or offer.size is None:
            prices.append(sum(offer.per_hour.get(name, 0.0) for name in (CPU, MEMORY)) / offer.slots)
        else:
            prices.append(
                sum(offer.per_hour.get(name, 0.0) * part for name, part in _parts(step, offer).items())
            )
    return max(prices)


def _parts(step: Placed, offer: NodeOffer) -> dict[str, float]:
    """Of a node that takes the step, by name."""
    assert step.policy.resources is not None
    assert offer.size is not None
    size, has = step.policy.resources.size, offer.size
    counted = {name: count / dict(has.counts)[name] for name, count in size.counts if count}
    return {CPU: size.millicpu / has.millicpu, MEMORY: size.memory / has.memory, **counted}


def _is_better(row: Row, rows: Sequence[Row], offers: Sequence[NodeOffer]) -> bool:
    """Faster for sure, not by failing or by smaller inputs, on nodes that stay."""
    others = [each for each in rows if each is not row]
    count = sum(each["attempts"] for each in others)
    if min(row["attempts"], count) < _ATTEMPTS_MIN:
        return False
    spread = max(each["deviation_s"] for each in others)
    error = math.hypot(row["deviation_s"] / math.sqrt(row["attempts"]), spread / math.sqrt(count))
    return bool(
        _mean(others, "ran_s") - row["ran_s"] > _SURE * error
        and row["failed"] / row["attempts"] <= sum(each["failed"] for each in others) / count + 0.02
        and row["bytes_in"] >= _mean(others, "bytes_in") / 2
        and not any(each.labels.get("preemptible") == "true" for each in offers)
    )


def _room(step: Placed, best: Row, offers: Sequence[NodeOffer]) -> int:
    """Attempts that these nodes run at once. One that awaits holds its slot for a part of its time only."""
    if step.policy.resources is not None:
        return sum(each.count * math.floor(1 / max(_parts(step, each).values())) for each in offers)
    held = max(best["occupied_s"] / max(best["ran_s"], 1e-6), 0.01)
    return sum(each.count * max(each.slots, math.floor(each.slots / held)) for each in offers)


def _promise(
    look: Look, step: Placed, best: Row, rows: Sequence[Row], offers: Sequence[NodeOffer]
) -> Promise | None:
    """Only attempts move that would find room: where all come at once, the wish changes nothing."""
    room, stay_us = _room(step, best, offers), math.ceil(1e6 * (best["ran_s"] + best["queued_s"])) + 1
    [(executions, reached, attempts, fitting, there, before, mean_s)] = look.tables.rows(f"""
        WITH attempts AS (
          SELECT *, row_number() OVER (ORDER BY ready_at, execution_id, seq) - count(*) OVER (
            ORDER BY epoch_us(ready_at) RANGE BETWEEN UNBOUNDED PRECEDING AND {stay_us} PRECEDING) AS under_way
          FROM steps WHERE {look.attempts()} AND step = {quoted(step.id)}
        ), own AS (
          SELECT execution_id AS id, count(*) AS tried, count(*) FILTER (under_way <= {room}) AS fitting,
            count(*) FILTER (node_class = {quoted(best["class"])}) AS there, sum({TIME}) AS took
          FROM attempts GROUP BY ALL
        )
        SELECT count(*), count(took), sum(tried), sum(fitting), sum(there), avg(coalesce(took, 0)), avg(duration_s)
        FROM executions LEFT JOIN own USING (id) WHERE {look.executions()}""")  # noqa: S608
    others = [row for row in rows if row is not best]
    faster_s, queued_s = _mean(others, "ran_s") - best["ran_s"], _mean(others, "queued_s")
    each, moved, away = (count / executions for count in (attempts, fitting - there, attempts - there))
    # A step with a policy has a task to itself, and the way to the wished node may be longer.
    lost = moved * max(best["queued_s"] - queued_s, 0.0) + each * best["queued_s"] * (len(step.together) > 1)
    surely, at_most = moved * faster_s - lost, away * (faster_s + queued_s)
    if not is_worth(surely, mean_s) or surely > before:
        return None
    chance = each * best["deviation_s"] * math.sqrt(2 / best["attempts"])
    margin = Z_90 * math.hypot(chance, _DRIFT * (before - surely))
    low, high = max(before - at_most - margin, 0.0), min(before - 0.7 * surely + margin, before - surely / 3)
    share = reached / executions
    text = f"{less((before - high) / share, (before - low) / share, 's')} for {percent(share)}"
    return Promise("mean_s", step.id, before, low, high, share, text)
