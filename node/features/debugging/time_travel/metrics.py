"""Metrics for the recording jobs that a voter ran as leader. `RecordingJobPool` counts them."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Moments",
    (
        Metric(
            "thaiyyal_moments_jobs",
            "counter",
            "voter",
            "Moments, expressions, origins and forks that were computed from recordings.",
            "moments.jobs_total",
        ),
        Metric(
            "thaiyyal_moments_refused",
            "counter",
            "voter",
            "Those that were told to ask again.",
            "moments.refused_total",
        ),
        Metric("thaiyyal_moments_seconds", "counter", "voter", "That they took.", "moments.seconds_total"),
        Metric(
            "thaiyyal_moments_inexact",
            "counter",
            "voter",
            "Executions that came out otherwise than their history has it.",
            "moments.inexact_total",
        ),
        Metric("thaiyyal_moments_processes", "gauge", "voter", "That compute them.", "moments.processes"),
    ),
)
