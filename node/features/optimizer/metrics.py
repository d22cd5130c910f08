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
            "Of the rules at a workflow.",
            "optimizing.looks_total",
        ),
        Metric(
            "thaiyyal_suggestion_looks_put_off",
            "counter",
            "voter",
            "Times that no processor was to spare for the hourly looks.",
            "optimizing.put_off_total",
        ),
        Metric(
            "thaiyyal_suggestion_rule_faults",
            "counter",
            "voter",
            "A rule has raised, run out of time, or made a patch that is refused; the log has each.",
            "optimizing.faults_total",
            ("rule",),
        ),
        Metric(
            "thaiyyal_suggestion_outcomes",
            "counter",
            "voter",
            "Suggestions that were tried, by what came of it.",
            "optimizing.outcomes_total",
            ("outcome",),
        ),
        Metric(
            "thaiyyal_suggestions_trying",
            "gauge",
            "voter",
            "Workflows that try suggestions.",
            "optimizing.trying",
        ),
        Metric(
            "thaiyyal_usual_times_queries",
            "counter",
            "voter",
            "Of the tables, for expected ends and hedging.",
            "optimizing.usual_queries_total",
        ),
        Metric(
            "thaiyyal_usual_times_bytes",
            "gauge",
            "voter",
            "Memory that the leader has for their answers.",
            "optimizing.usual_bytes",
        ),
    ),
)
