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
            "1 if the cluster would go on after the loss of any one region.",
            "regions.loss_survived",
        ),
        Metric(
            "thaiyyal_region_nodes_up",
            "gauge",
            "leader",
            "Nodes that are up.",
            "regions.nodes_up",
            ("region",),
        ),
        Metric(
            "thaiyyal_region_away",
            "gauge",
            "leader",
            "1 while a region is drained, or in a drill.",
            "regions.away",
            ("region",),
        ),
        Metric("thaiyyal_region_drill", "gauge", "leader", "1 while a drill runs.", "regions.drill"),
        Metric(
            "thaiyyal_region_round_trip_seconds",
            "gauge",
            "node",
            "From this node to the nearest one of another region, and back.",
            "regions.round_trips_s",
            ("region", "to"),
        ),
        Metric(
            "thaiyyal_region_commit_seconds",
            "gauge",
            "leader",
            "What a commit takes where the voters stand: the way to a majority and back, and a disk's sync.",
            "regions.commit_s",
        ),
    ),
)
