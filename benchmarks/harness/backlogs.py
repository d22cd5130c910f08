"""Samples a node's backlogs and memory during a long run, to show whether the node postpones work."""

from __future__ import annotations

import asyncio
from typing import Final

from benchmarks.harness.load_client import get, send_request
from benchmarks.harness.node_under_test import Node
from benchmarks.harness.tree_meter import TreeMeter

_SAMPLES_PER_MINUTE: Final = 12
_METRICS: Final = {
    "executions": 'thaiyyal_executions_ended_total{status="completed"}',
    "history_waiting": "thaiyyal_history_waiting",
    "analytics_lag_s": "thaiyyal_analytics_behind_seconds",
    "audit_records": "thaiyyal_audit_records_total",
    "audit_segments": "thaiyyal_audit_segments",
}


async def record_peaks(node: Node, minutes: list[dict[str, int]]) -> None:
    """Append a row to `minutes` for each minute, with the highest value of each figure, until cancelled."""
    while node.pids:  # The processes of a node that is given by URL are not known.
        peaks: dict[str, int] = {}
        minutes.append(peaks)
        for _ in range(_SAMPLES_PER_MINUTE):
            await asyncio.sleep(60 / _SAMPLES_PER_MINUTE)
            for name, value in (await _sample(node)).items():
                peaks[name] = max(peaks.get(name, 0), round(value))


async def _sample(node: Node) -> dict[str, float]:
    _, body = await send_request(node.host, node.port, get("/metrics"))
    values = dict(line.rpartition(" ")[::2] for line in body.decode().splitlines())
    memory = TreeMeter({"memory_mib": node.pids}).memory_mib()
    return {name: float(values[metric]) for name, metric in _METRICS.items()} | memory
