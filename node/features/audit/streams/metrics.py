"""Audit stream metrics, reported by the leader. A tenant's stream is labelled `tenant/name`."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Kind, Metric, MetricGroup


def _stream_metric(name: str, kind: Kind, help: str, figure: str) -> Metric:
    return Metric(
        f"thaiyyal_audit_stream_{name}", kind, "leader", help, f"audit_streams.{figure}", ("stream",)
    )


METRICS: Final = MetricGroup(
    "Audit streams",
    (
        _stream_metric("down", "gauge", "1 if the stream has been failing for at least 30 seconds.", "down"),
        _stream_metric("paused", "gauge", "1 if the stream is paused.", "paused"),
        _stream_metric("behind_records", "gauge", "Records that the stream has not yet processed.", "behind"),
        _stream_metric("behind_seconds", "gauge", "Age of the oldest unprocessed record.", "behind_s"),
        _stream_metric(
            "refused_records", "gauge", "Total records that the receiver rejected.", "refused_total"
        ),
        _stream_metric(
            "gone_records", "gauge", "Total records deleted before the stream could read them.", "gone_total"
        ),
    ),
)
