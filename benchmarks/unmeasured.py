"""Disables a node's metrics when loaded with `--load`. This is the baseline for `benchmarks/features/telemetry.py`."""

from __future__ import annotations

import sys
from typing import Any


def _nothing(*_: Any, **__: Any) -> None:
    """Counts nothing."""


if "node.coordinator.leader.task_metrics" in sys.modules:  # the node itself; its runners have no metrics
    from node.api.counters import RequestCounters
    from node.coordinator.leader.task_metrics import TaskMetrics
    from node.telemetry.histograms import Histogram
    from raft.driver import Raft

    for method in ("record_dispatch", "record_result", "record_loss", "record_status", "end_round"):
        setattr(TaskMetrics, method, _nothing)
    Histogram.observe = _nothing  # type: ignore[method-assign]
    RequestCounters.count = _nothing  # type: ignore[method-assign]
    _open = Raft.open.__func__  # type: ignore[attr-defined]
    Raft.open = classmethod(lambda cls, **options: _open(cls, **{**options, "meter": None}))  # type: ignore[assignment,method-assign]
