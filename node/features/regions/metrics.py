"""Metrics for regions. `overview/collector.py` supplies the values.

None are exported if no node has a region.
"""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Regions",
    (
        Metric(
            "thaiyyal_region_loss_survived",
            "gauge",
            "leader",
            "1 if the cluster would survive the loss of any one region.",
            "regions.loss_survived",
        ),
        Metric(
            "thaiyyal_region_nodes_up",
            "gauge",
            "leader",
            "Nodes that are up in the region.",
            "regions.nodes_up",
            ("region",),
        ),
        Metric(
            "thaiyyal_region_away",
            "gauge",
            "leader",
            "1 if the region is drained or in a failover drill.",
            "regions.away",
            ("region",),
        ),
        Metric("thaiyyal_region_drill", "gauge", "leader", "1 during a failover drill.", "regions.drill"),
        Metric(
            "thaiyyal_region_round_trip_seconds",
            "gauge",
            "node",
            "Round-trip time from this node to the nearest node in the region `to`.",
            "regions.round_trips_s",
            ("region", "to"),
        ),
        Metric(
            "thaiyyal_region_commit_seconds",
            "gauge",
            "leader",
            "Estimated commit latency: a round trip to a majority of voters, plus a disk sync.",
            "regions.commit_s",
        ),
    ),
)
