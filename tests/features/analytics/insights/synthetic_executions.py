"""Synthetic executions for the insights tests. As in real ones, the step times match the time breakdown."""

from __future__ import annotations

from collections import Counter

from node.features.analytics.schema import ExecutionRow, StepRow

MONDAY = 1_793_577_600
"""2026-11-02."""
KINDS = ("queued_s", "limited_s", "waited_s", "ran_s", "retried_s")


def add(rows, ended_at, steps, *, workflow="order", version=1, kind="run", status="completed"):
    """Add an execution to `rows` and return its row.

    Each item of `steps` is (step, run time in seconds), optionally followed by a dict of other columns.
    """
    id, at = f"x{len(rows.executions):06}", round(ended_at * 1e6)
    whole = ExecutionRow(
        id, len(rows.executions) + 1, "default", workflow, version, kind, status, at, at, 0.0
    )
    begun = Counter()
    for seq, (step, ran_s, *more) in enumerate(steps, 1):
        given = {
            "attempt": 1,
            "status": "completed",
            "critical": True,
            "ran_s": ran_s,
            **(more[0] if more else {}),
        }
        row = StepRow(
            id, "default", workflow, version, kind, at, seq, step, None, (), ready_at=at, ended_at=at, **given
        )
        rows.steps.append(row)
        begun[step] += row.attempt == 1
        for name in KINDS if row.critical else ():
            into = "retried_s" if row.status in ("retried", "dead_letter") else name
            setattr(whole, into, getattr(whole, into) + getattr(row, name))
            whole.duration_s += getattr(row, name)
    whole.attempts = len(steps)
    whole.path, whole.path_counts = list(begun), list(begun.values())
    if kind == "imported":
        whole.path, whole.path_counts = [step[0] for step in steps], [1] * len(steps)
    rows.executions.append(whole)
    return whole
