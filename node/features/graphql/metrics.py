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
            "Documents that were resolved here: requests, and messages of subscriptions, equal ones once.",
            "graphql.jobs_total",
        ),
        Metric(
            "thaiyyal_graphql_process_starts",
            "counter",
            "node",
            "Of the process that resolves them.",
            "graphql.starts_total",
        ),
        Metric("thaiyyal_graphql_subscriptions", "gauge", "node", "That are open.", "graphql.subscriptions"),
        Metric(
            "thaiyyal_graphql_missed",
            "counter",
            "node",
            "Times that a subscriber's cursor was older than what the voters remember.",
            "graphql.missed_total",
        ),
        Metric("thaiyyal_feed_bytes", "gauge", "voter", "The last changes, in memory.", "graphql.feed_bytes"),
    ),
)
