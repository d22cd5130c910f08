"""Metrics for the credentials that this node signed or refused as the leader. `signer.py` counts them."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Names of steps",
    (
        Metric(
            "thaiyyal_step_names_signed",
            "counter",
            "voter",
            "Tokens and certificates that were signed here.",
            "step_names.signed_total",
        ),
        Metric(
            "thaiyyal_step_names_refused",
            "counter",
            "voter",
            "Names that a node asked for and was refused: see `signName` in the audit log.",
            "step_names.refused_total",
        ),
    ),
)
