"""Metrics for the recording jobs that a voter ran as leader. `RecordingJobPool` counts them."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Time travel",
    (
        Metric(
            "thaiyyal_moments_jobs",
            "counter",
            "voter",
            "Time travel jobs run to compute past states, expressions, value lineage and forks.",
            "moments.jobs_total",
        ),
        Metric(
            "thaiyyal_moments_refused",
            "counter",
            "voter",
            "Time travel jobs rejected with a request to retry later.",
            "moments.refused_total",
        ),
        Metric(
            "thaiyyal_moments_seconds",
            "counter",
            "voter",
            "Time spent on time travel jobs.",
            "moments.seconds_total",
        ),
        Metric(
            "thaiyyal_moments_inexact",
            "counter",
            "voter",
            "Replays that did not match the execution's history.",
            "moments.inexact_total",
        ),
        Metric("thaiyyal_moments_processes", "gauge", "voter", "Time travel processes.", "moments.processes"),
    ),
)
