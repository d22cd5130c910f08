"""Writes executions as OCEL 2.0 JSON.

The objects are each `execution`, its `parent` and each `child` if these are not exported themselves, and each value of
a selected tag (`tag:NAME`).

Each attempt is an event, related to its execution, parent and tags, and to the child that it waited for. The end of
each execution is also an event, related to all of these. This gives every object an event, because OCEL readers drop
objects that have none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from node.features.analytics.exchange.table_export import ExportSelection, format_timestamp, write_texts
from node.features.analytics.process.engine import sql_literals
from node.features.analytics.schema import EXECUTIONS, STEPS, WAITS

END_EVENT_TYPE: Final = "execution ended"
_EXECUTION_ATTRIBUTES: Final = {
    "workflow": "string",
    "version": "integer",
    "status": "string",
    "duration_s": "float",
}
_EVENT_ATTRIBUTES: Final = {
    "status": "string",
    "error_code": "string",
    "attempt": "integer",
    "node": "string",
    "queued_s": "float",
    "limited_s": "float",
    "waited_s": "float",
    "ran_s": "float",
    "retried_s": "float",
}
_encode: Final = msgspec.json.Encoder().encode


def write_ocel(selection: ExportSelection, tags: Sequence[str], path: Path) -> dict[str, int]:
    """Write an OCEL file, and return the number of objects and events."""
    counts = Counter({"objects": 0, "events": 0})
    write_texts(path, _texts(selection, _with_clause(selection, tags), counts))
    return dict(counts)


def _with_clause(selection: ExportSelection, tags: Sequence[str]) -> str:
    """Return a WITH clause that defines `chosen`: the selected executions, with `its_tags` and `children` added."""
    awaited = (
        f"SELECT execution_id, seq, name AS child FROM {selection.subquery(WAITS)} WHERE waited_for = 'child'"  # noqa: S608
    )
    started = f"SELECT parent, id FROM {selection.subquery(EXECUTIONS, of_any_workflow=True)} WHERE parent IS NOT NULL"  # noqa: S608
    return f"""
        WITH awaited AS ({awaited} AND name IS NOT NULL),
        families AS (
            SELECT execution_id AS id, list_sort(list(child)) AS children
            FROM (SELECT execution_id, child FROM awaited UNION {started}) GROUP BY ALL),
        chosen AS NOT MATERIALIZED (
            SELECT *,
              list_filter(map_entries(tags), lambda tag: list_contains([{sql_literals(tags)}]::VARCHAR[], tag.key))
                AS its_tags
            FROM {selection.subquery(EXECUTIONS)} LEFT JOIN families USING (id))
    """  # noqa: S608


def _texts(selection: ExportSelection, with_clause: str, counts: Counter[str]) -> Iterator[str]:
    object_types: set[str] = set()
    event_types: set[str] = set()
    for name, items, types in (
        ("objects", _objects(selection, with_clause), object_types),
        ("events", _events(selection, with_clause), event_types),
    ):
        yield f'{"{" if name == "objects" else ""}"{name}":['
        for item in items:
            types.add(item["type"])
            yield f"{',' if counts[name] else ''}\n{_encode(item).decode()}"
            counts[name] += 1
        yield "],\n"
    declared = {
        "objectTypes": [
            _type(name, _EXECUTION_ATTRIBUTES if name == "execution" else {}) for name in sorted(object_types)
        ],
        "eventTypes": [_type(name, _EVENT_ATTRIBUTES) for name in sorted(event_types)],
    }
    yield _encode(declared).decode().removeprefix("{") + "\n"


def _type(name: str, attributes: dict[str, str]) -> dict[str, Any]:
    return {"name": name, "attributes": [{"name": key, "type": kind} for key, kind in attributes.items()]}


def _objects(selection: ExportSelection, with_clause: str) -> Iterator[dict[str, Any]]:
    select = (
        "SELECT id, epoch_us(accepted_at), parent, children, its_tags, "  # noqa: S608
        f"{', '.join(_EXECUTION_ATTRIBUTES)} FROM chosen"
    )
    for id, at, parent, children, tags, *values in selection.rows(
        f"{with_clause} {select} ORDER BY ended_at, id"
    ):
        time = format_timestamp(at)
        attributes = [{**each, "time": time} for each in _attributes(_EXECUTION_ATTRIBUTES, values)]
        related = _related(parent, children, tags)
        yield {"id": id, "type": "execution", "attributes": attributes, "relationships": related}
    others = """
        SELECT id, max(type) FROM (
            SELECT parent AS id, 'parent' AS type FROM chosen WHERE parent IS NOT NULL
            UNION ALL SELECT unnest(children), 'child' FROM chosen
        ) ANTI JOIN chosen USING (id) GROUP BY id
        UNION ALL
        SELECT 'tag:' || tag.key || '=' || tag.value, min('tag:' || tag.key)
        FROM (SELECT unnest(its_tags) AS tag FROM chosen) GROUP BY 1
    """
    for id, kind in selection.rows(f"{with_clause} FROM ({others}) ORDER BY 2, 1"):
        yield {"id": id, "type": kind, "attributes": [], "relationships": []}


def _events(selection: ExportSelection, with_clause: str) -> Iterator[dict[str, Any]]:
    step_columns = ", ".join(f"step.{name}" for name in _EVENT_ATTRIBUTES)
    end_columns = ", ".join("NULL" if name in ("attempt", "node") else name for name in _EVENT_ATTRIBUTES)
    select = f"""
        SELECT epoch_us(step.ended_at) AS at_us, id, seq, step.step, parent, its.children, its_tags, {step_columns}
        FROM {selection.subquery(STEPS)} step
        LEFT JOIN (SELECT execution_id, seq, list_sort(list(DISTINCT child)) AS children FROM awaited GROUP BY ALL) its
            USING (execution_id, seq)
        JOIN chosen ON id = execution_id
        UNION ALL
        SELECT epoch_us(ended_at), id, NULL, '{END_EVENT_TYPE}', parent, children, its_tags, {end_columns} FROM chosen
    """  # noqa: S608
    found = selection.rows(f"{with_clause} FROM ({select}) ORDER BY at_us, id, seq NULLS LAST")
    for at, id, seq, step, parent, children, tags, *values in found:
        yield {
            "id": f"{id}#{seq or 'end'}",
            "type": step,
            "time": format_timestamp(at),
            "attributes": _attributes(_EVENT_ATTRIBUTES, values),
            "relationships": [{"objectId": id, "qualifier": "execution"}, *_related(parent, children, tags)],
        }


def _attributes(names: Iterable[str], values: list[Any]) -> list[dict[str, str]]:
    """Return the non-null attributes. The OCEL schema requires string values, whatever their type."""
    pairs = zip(names, values, strict=True)
    return [{"name": name, "value": str(value)} for name, value in pairs if value is not None]


def _related(
    parent: str | None, children: list[str] | None, tags: list[dict[str, str]] | None
) -> list[dict[str, str]]:
    related = [] if parent is None else [{"objectId": parent, "qualifier": "parent"}]
    related += [{"objectId": child, "qualifier": "child"} for child in children or ()]
    return related + [{"objectId": f"tag:{t['key']}={t['value']}", "qualifier": t["key"]} for t in tags or ()]
