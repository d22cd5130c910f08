"""The metrics of schedules, which `background.py` counts on the leader, and of message triggers."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Schedules",
    (
        Metric(
            "thaiyyal_schedule_runs",
            "counter",
            "leader",
            "Due times that this node has started.",
            "schedules.started_total",
        ),
        Metric(
            "thaiyyal_schedule_skipped",
            "counter",
            "leader",
            "Due times that it has skipped: paused, closed, or a run was in the way.",
            "schedules.skipped_total",
        ),
        Metric(
            "thaiyyal_schedule_missed",
            "counter",
            "leader",
            "Due times for which it was too late, or whose workflow is gone.",
            "schedules.missed_total",
        ),
        Metric(
            "thaiyyal_schedules_due",
            "gauge",
            "leader",
            "Schedules that are due and not decided.",
            "schedules.due",
        ),
        Metric(
            "thaiyyal_trigger_messages",
            "counter",
            "node",
            "Messages that this node has taken from triggers.",
            "schedules.triggers.messages_total",
        ),
        Metric(
            "thaiyyal_trigger_refused",
            "counter",
            "node",
            "Of these, those whose inputs were refused.",
            "schedules.triggers.refused_total",
        ),
        Metric(
            "thaiyyal_trigger_repeated",
            "counter",
            "node",
            "Messages that came again, and started nothing.",
            "schedules.triggers.repeated_total",
        ),
        Metric(
            "thaiyyal_trigger_failures",
            "counter",
            "node",
            "Tries to read or start messages that have failed here.",
            "schedules.triggers.failures_total",
        ),
        Metric(
            "thaiyyal_trigger_partitions",
            "gauge",
            "node",
            "Partitions that this node holds.",
            "schedules.triggers.partitions",
        ),
        Metric(
            "thaiyyal_trigger_behind",
            "gauge",
            "leader",
            "Messages that wait at servers which say that.",
            "schedules.triggers.behind",
        ),
        Metric(
            "thaiyyal_trigger_partitions_failing",
            "gauge",
            "leader",
            "Partitions that fail, or that no node can read.",
            "schedules.triggers.partitions_failing",
        ),
        Metric(
            "thaiyyal_trigger_partitions_held_back",
            "gauge",
            "leader",
            "Partitions whose starts have no room.",
            "schedules.triggers.partitions_held_back",
        ),
    ),
)
