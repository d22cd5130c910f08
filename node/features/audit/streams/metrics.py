"""Audit stream metrics, reported by the leader. A tenant's stream is labelled `tenant/name`."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Kind, Metric, MetricGroup


def _stream_metric(name: str, kind: Kind, help: str, figure: str) -> Metric:
    return Metric(
        f"thaiyyal_audit_stream_{name}", kind, "leader", help, f"audit_streams.{figure}", ("stream",)
    )


METRICS: Final = MetricGroup(
    "Streams of the audit log",
    (
        _stream_metric("down", "gauge", "1: it has been failing for half a minute or longer.", "down"),
        _stream_metric("paused", "gauge", "1: somebody has paused it.", "paused"),
        _stream_metric("behind_records", "gauge", "Records that it has not looked at yet.", "behind"),
        _stream_metric("behind_seconds", "gauge", "The age of the oldest of them.", "behind_s"),
        _stream_metric(
            "refused_records", "gauge", "Records that its receiver has refused, ever.", "refused_total"
        ),
        _stream_metric(
            "gone_records", "gauge", "Records that were gone before it came to them.", "gone_total"
        ),
    ),
)
