"""Measures the CPU time of list functions and list steps on 100,000 rows."""

from __future__ import annotations

import csv
import io
import json
import random
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from functools import partial
from time import process_time
from typing import Any, Final

from benchmarks.wide.row import Row
from node.language.steps.base import RunState, Services
from tests.unit.language.v2.step_runs import NOW, plan_step

ROWS: Final = 100_000

type _Table = list[dict[str, Any]]
type _Work = Callable[[Any], object]


def _table() -> _Table:
    rng = random.Random(1)
    rows = [
        {
            "id": number,
            "name": f"name {rng.randrange(ROWS)}",
            "city": f"city {rng.randrange(100)}",
            "age": rng.randrange(90),
            "price": rng.randrange(100_000) / 100,
            "score": rng.random() if number % 10 else None,
        }
        for number in range(ROWS)
    ]
    return list(json.loads(json.dumps(rows), parse_int=float))


def _grouped(field: str, rows: _Table) -> dict[Any, _Table]:
    groups: dict[Any, _Table] = {}
    for row in rows:
        groups.setdefault(row[field], []).append(row)
    return groups


def _sums(rows: _Table) -> dict[str, float]:
    return {city: sum(row["price"] for row in group) for city, group in _grouped("city", rows).items()}


def _sorted(field: str, rows: _Table) -> _Table:
    return sorted(rows, key=lambda row: row[field] or 0.0)


def _doubled(rows: _Table) -> list[float]:
    return [row["price"] * 2 for row in rows]


def _expensive(rows: _Table) -> _Table:
    return [row for row in rows if row["price"] > 500]


def _total(rows: _Table) -> float:
    return float(sum(row["price"] for row in rows))


def _unique(rows: _Table) -> _Table:
    return list({row["name"]: row for row in rows}.values())


def _csv_text(rows: _Table) -> str:
    text = io.StringIO()
    writer = csv.DictWriter(text, list(rows[0]))
    writer.writeheader()
    writer.writerows(rows)
    return text.getvalue()


_CITIES: Final = [f"city {number}" for number in range(20)]

# Each case has a name, an expression or the type and data of a step, the same work in Python, and a target.
_CASES: Final[list[tuple[str, str | tuple[str, dict[str, Any]], _Work, float | None]]] = [
    ("`sort` by a number", "sort(input, r => r.price)", partial(_sorted, "price"), 5),
    ("`sort` by a number", ("sort", {"field": "price"}), partial(_sorted, "price"), 5),
    ("`sort` by a string", ("sort", {"key": "item.name", "order": "desc"}), partial(_sorted, "name"), 5),
    ("`sort` with nulls", ("sort", {"field": "score"}), partial(_sorted, "score"), 5),
    ("`groupBy` a string", "groupBy(input, r => r.city)", partial(_grouped, "city"), 5),
    ("`group_by` a string", ("group_by", {"field": "city"}), partial(_grouped, "city"), 5),
    ("`group_by` a number", ("group_by", {"field": "age"}), partial(_grouped, "age"), 5),
    (
        "`group_by` with sums",
        ("group_by", {"field": "city", "aggregate": "sum", "value_field": "price"}),
        _sums,
        5,
    ),
    ("`map`", "map(input, r => r.price * 2)", _doubled, 10),
    ("`map`", ("map", {"expression": "item.price * 2"}), _doubled, 10),
    ("`filter`", "filter(input, r => r.price > 500)", _expensive, 10),
    ("`filter`", ("filter", {"condition": "item.price > 500"}), _expensive, 10),
    (
        "`filter` with `in`",
        f"filter(input, r => r.city in {json.dumps(_CITIES)})",
        lambda rows: [row for row in rows if row["city"] in _CITIES],
        None,
    ),
    (
        "`filter` with a function",
        "filter(input, r => r.name.endsWith('7'))",
        lambda rows: [row for row in rows if row["name"].endswith("7")],
        None,
    ),
    (
        "`map` with `round`",
        "map(input, r => round(r.price * 1.19, 2))",
        lambda rows: [round(row["price"] * 1.19, 2) for row in rows],
        None,
    ),
    ("`reduce`", "reduce(input, (sum, r) => sum + r.price, 0)", _total, None),
    ("`reduce`", ("reduce", {"expression": "accumulator + item.price"}), _total, None),
    ("`max`", "max(map(input, r => r.price))", lambda rows: max(row["price"] for row in rows), None),
    ("`unique`", ("unique", {"field": "name"}), _unique, None),
    (
        "`join` of numbers",
        "join(map(input, r => r.price), ',')",
        lambda rows: ",".join([str(row["price"]) for row in rows]),
        None,
    ),
    ("`format` as JSON", ("format", {"output_type": "JSON"}), json.dumps, None),
    ("`format` as JSON Lines", ("format", {"output_type": "JSONL"}), json.dumps, None),
    ("`format` as CSV", ("format", {"output_type": "CSV"}), _csv_text, None),
    ("List in a template", ("set", {"values": {"text": "Rows: {{ input }}"}}), json.dumps, None),
]

# Each format has functions that write and parse it in Python.
_FORMATS: Final[dict[str, tuple[Callable[[_Table], str], _Work]]] = {
    "JSON": (json.dumps, json.loads),
    "CSV": (_csv_text, lambda text: list(csv.DictReader(io.StringIO(text)))),
}


def _step(kind: str, data: dict[str, Any]) -> _Work:
    planned = plan_step(kind, data)
    assert planned.step_type is not None
    run = planned.step_type.run
    return lambda rows: run(planned.step, [rows], RunState("execution"), Services(now=lambda: NOW))


def _shortest_cpu_s(*works: Callable[[], object]) -> list[float]:
    """Run the functions in turn several times, and return the shortest time of each."""
    times: list[list[float]] = [[] for _ in works]
    for _ in range(3):
        for work, own in zip(works, times, strict=True):
            started = process_time()
            work()
            own.append(process_time() - started)
    return [min(own) for own in times]


def _times(ours: _Work, plain: _Work, whole: object, parts: Sequence[object]) -> tuple[float, float, float]:
    """Return our time, the time of plain Python, and our time for a tenth."""
    # All ten parts are timed, because a single part would stay in the CPU's cache.
    seconds, plain_s, parts_s = _shortest_cpu_s(
        partial(ours, whole), partial(plain, whole), partial(_for_each, ours, parts)
    )
    return seconds, plain_s, parts_s / len(parts)


def _for_each(work: _Work, parts: Sequence[object]) -> None:
    for part in parts:
        work(part)


async def rows() -> AsyncIterator[Row]:
    table = _table()
    parts = [table[at : at + ROWS // 10] for at in range(0, ROWS, ROWS // 10)]
    for case, what, plain, target in _CASES:
        ours = _step("expression", {"expression": what}) if isinstance(what, str) else _step(*what)
        seconds, plain_s, tenth_s = _times(ours, plain, table, parts)
        interface = "Expression" if isinstance(what, str) else "Step"
        row = Row(f"{case}, 100,000 rows", interface, seconds, "Python", plain_s, target, tenth_s)
        # The reference of the step types explains why these grow faster.
        yield replace(row, growth_max=25) if "sort" in case or "unique" in case else row
    for name, (write, parse) in _FORMATS.items():
        ours = _step("parse", {"input_type": name})
        seconds, plain_s, tenth_s = _times(ours, parse, write(table), list(map(write, parts)))
        yield Row(f"`parse` {name}, 100,000 rows", "Step", seconds, "Python", plain_s, None, tenth_s)
