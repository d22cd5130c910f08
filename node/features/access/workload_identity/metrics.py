"""Metrics for the credentials that this node signed or refused as the leader. `signer.py` counts them."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Workload identity",
    (
        Metric(
            "thaiyyal_step_names_signed",
            "counter",
            "voter",
            "Workload identity tokens and certificates that this node signed.",
            "step_names.signed_total",
        ),
        Metric(
            "thaiyyal_step_names_refused",
            "counter",
            "voter",
            "Workload identity requests that this node denied. See `signName` in the audit log.",
            "step_names.refused_total",
        ),
    ),
)
