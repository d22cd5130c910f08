"""The GraphQL metrics, whose values come from `background.py`."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "GraphQL",
    (
        Metric(
            "thaiyyal_graphql_jobs",
            "counter",
            "node",
            "GraphQL requests and subscription messages resolved. Identical messages count once.",
            "graphql.jobs_total",
        ),
        Metric(
            "thaiyyal_graphql_process_starts",
            "counter",
            "node",
            "Starts of the GraphQL resolver process.",
            "graphql.starts_total",
        ),
        Metric(
            "thaiyyal_graphql_subscriptions", "gauge", "node", "Open subscriptions.", "graphql.subscriptions"
        ),
        Metric(
            "thaiyyal_graphql_missed",
            "counter",
            "node",
            "Times that a subscriber missed changes because its cursor was too old.",
            "graphql.missed_total",
        ),
        Metric(
            "thaiyyal_feed_bytes", "gauge", "voter", "Memory used by the change feed.", "graphql.feed_bytes"
        ),
    ),
)
