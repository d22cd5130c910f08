"""Disables a node's metrics when loaded with `--load`. This is the baseline for `benchmarks/features/telemetry.py`."""

from __future__ import annotations

import sys
from typing import Any


def _patch(owner: object, name: str, replacement: object) -> None:
    """Replace an attribute. Raise AttributeError if it is missing, because the patch would have no effect."""
    getattr(owner, name)
    setattr(owner, name, replacement)


def _nothing(*_: Any, **__: Any) -> None:
    """Counts nothing."""


if "node.coordinator.leader.task_metrics" in sys.modules:  # the node itself; its runners have no metrics
    from node.api.counters import RequestCounters
    from node.coordinator.leader.task_metrics import TaskMetrics
    from node.telemetry.histograms import Histogram
    from raft.driver import Raft

    for method in ("record_dispatch", "record_result", "record_loss", "record_status", "end_round"):
        _patch(TaskMetrics, method, _nothing)
    _patch(Histogram, "observe", _nothing)
    _patch(RequestCounters, "count", _nothing)
    _open = Raft.open.__func__  # type: ignore[attr-defined]
    _patch(Raft, "open", classmethod(lambda cls, **options: _open(cls, **{**options, "meter": None})))
