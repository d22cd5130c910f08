"""Data for the analytics page: finished executions of two workflow versions, and a four-week event log."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any
from xml.sax.saxutils import quoteattr

from tests.waiting import eventually
from thaiyyal.client import Start, SyncClient

HOSTILE = '<img src=x onerror="alert(1)">'
EACH_VERSION = 32
"""The number of executions per version. Eight of them are big orders, and two fail."""
LAST_MONDAY = datetime(2024, 3, 25, 9, tzinfo=UTC)
EACH_WEEK = 60


def order(pack: str) -> dict[str, Any]:
    """Return the order workflow. Only big orders pass through `review`, and none reaches `refused`."""
    steps = {
        "check": ("expression", {"expression": "1 / inputs.items.length()"}),
        "is_big": ("condition", {"condition": "inputs.items.length() > 2"}),
        "review": ("expression", {"expression": "1", "label": HOSTILE}),
        "is_fraud": ("condition", {"condition": "false"}),
        "refused": ("fail", {"code": "fraud", "message": "no"}),
        "pack": ("delay", {"duration": pack}),
        "each": ("for_each", {"items": "{{ inputs.items }}"}),
        "item": ("delay", {"duration": "1ms"}),
    }
    edges = [
        ("check", None, "is_big"),
        ("is_big", "true", "review"),
        ("is_big", "false", "pack"),
        ("review", None, "is_fraud"),
        ("is_fraud", "true", "refused"),
        ("is_fraud", "false", "pack"),
        ("pack", None, "each"),
        ("each", "item", "item"),
    ]
    return {
        "language": 2,
        "nodes": [{"id": id, "type": type, "data": data} for id, (type, data) in steps.items()],
        "edges": [
            {"source": a, "target": b} | ({"sourceHandle": port} if port else {}) for a, port, b in edges
        ],
    }


def workshop() -> bytes:
    """Return an XES log of the same hour on four Mondays. On the last, one activity takes five times as long."""

    def event(name: str, transition: str, at: datetime) -> str:
        return (
            f'<event><string key="concept:name" value={quoteattr(name)}/>'
            f'<string key="lifecycle:transition" value="{transition}"/>'
            f'<date key="time:timestamp" value="{at.isoformat()}"/></event>'
        )

    traces = []
    for week in range(4):
        for number in range(EACH_WEEK):
            began = LAST_MONDAY - timedelta(weeks=week) + timedelta(seconds=number)
            ended = began + timedelta(seconds=2 if week else 10)
            events = [event("receive", "complete", began)]
            events += [event(HOSTILE, "start", began), event(HOSTILE, "complete", ended)]
            events += [event("receive", "complete", ended)] * (number % 4 == 0)
            traces.append(
                f'<trace><string key="concept:name" value="r{week}-{number}"/>{"".join(events)}</trace>'
            )
    return f"<log>{''.join(traces)}</log>".encode()


def fill(client: SyncClient) -> None:
    """Create the data, and wait until it is in the analytics tables."""
    sizes = [0] * 2 + [3, 5] * 4 + [1] * (EACH_VERSION - 10)
    for pack in ("1ms", "1s"):
        client.register_workflow(order(pack), workflow_id="order")
        client.batch([Start(workflow_id="order", inputs={"items": [0] * size}) for size in sizes])
    client.analytics.import_log("workshop", workshop())

    def is_there() -> bool:
        found = client.analytics.sql("select count(*) from executions where workflow = 'order'")
        return found.rows[0][0] == 2 * EACH_VERSION

    eventually(is_there, what="all orders in the tables")
