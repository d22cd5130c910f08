"""Metrics for the optimizer's work while this node was the leader. `background.py` supplies the values."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Suggestions and predictions",
    (
        Metric(
            "thaiyyal_suggestion_looks",
            "counter",
            "voter",
            "Workflow analyses run to find suggestions.",
            "optimizing.looks_total",
        ),
        Metric(
            "thaiyyal_suggestion_looks_put_off",
            "counter",
            "voter",
            "Times that the hourly analysis was postponed for lack of spare CPU.",
            "optimizing.put_off_total",
        ),
        Metric(
            "thaiyyal_suggestion_rule_faults",
            "counter",
            "voter",
            "Times that a suggestion rule failed, timed out or produced an invalid patch. See the node's log.",
            "optimizing.faults_total",
            ("rule",),
        ),
        Metric(
            "thaiyyal_suggestion_outcomes",
            "counter",
            "voter",
            "Suggestions tried, by outcome.",
            "optimizing.outcomes_total",
            ("outcome",),
        ),
        Metric(
            "thaiyyal_suggestions_trying",
            "gauge",
            "voter",
            "Workflows that are trying suggestions.",
            "optimizing.trying",
        ),
        Metric(
            "thaiyyal_usual_times_queries",
            "counter",
            "voter",
            "Analytics queries for typical durations, which ETAs and hedging use.",
            "optimizing.usual_queries_total",
        ),
        Metric(
            "thaiyyal_usual_times_bytes",
            "gauge",
            "voter",
            "Memory used by the leader's cache of typical durations.",
            "optimizing.usual_bytes",
        ),
    ),
)
