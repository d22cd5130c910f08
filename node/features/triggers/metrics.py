"""The metrics of schedules, which `background.py` counts on the leader, and of message triggers."""

from __future__ import annotations

from typing import Final

from node.telemetry.metrics import Metric, MetricGroup

METRICS: Final = MetricGroup(
    "Schedules and message triggers",
    (
        Metric(
            "thaiyyal_schedule_runs",
            "counter",
            "leader",
            "Scheduled runs started.",
            "schedules.started_total",
        ),
        Metric(
            "thaiyyal_schedule_skipped",
            "counter",
            "leader",
            "Scheduled runs skipped because of a pause, a closed calendar day or an overlapping run.",
            "schedules.skipped_total",
        ),
        Metric(
            "thaiyyal_schedule_missed",
            "counter",
            "leader",
            "Scheduled runs missed, for example because it was too late or the workflow was deleted.",
            "schedules.missed_total",
        ),
        Metric(
            "thaiyyal_schedules_due",
            "gauge",
            "leader",
            "Schedules that are due and not yet processed.",
            "schedules.due",
        ),
        Metric(
            "thaiyyal_failure_handlers_pending",
            "gauge",
            "leader",
            "Failed executions whose failure handler has not started yet.",
            "schedules.failures_pending",
        ),
        Metric(
            "thaiyyal_failure_handlers_given_up",
            "counter",
            "leader",
            "Failed executions whose failure handler was never started.",
            "schedules.failures_given_up_total",
        ),
        Metric(
            "thaiyyal_trigger_messages",
            "counter",
            "node",
            "Trigger messages consumed.",
            "schedules.triggers.messages_total",
        ),
        Metric(
            "thaiyyal_trigger_refused",
            "counter",
            "node",
            "Consumed messages whose workflow inputs were rejected.",
            "schedules.triggers.refused_total",
        ),
        Metric(
            "thaiyyal_trigger_repeated",
            "counter",
            "node",
            "Duplicate messages, which started no execution.",
            "schedules.triggers.repeated_total",
        ),
        Metric(
            "thaiyyal_trigger_failures",
            "counter",
            "node",
            "Failed attempts to read messages or start their executions.",
            "schedules.triggers.failures_total",
        ),
        Metric(
            "thaiyyal_trigger_partitions",
            "gauge",
            "node",
            "Partitions assigned to this node.",
            "schedules.triggers.partitions",
        ),
        Metric(
            "thaiyyal_trigger_behind",
            "gauge",
            "leader",
            "Consumer lag in messages, for brokers that report it.",
            "schedules.triggers.behind",
        ),
        Metric(
            "thaiyyal_trigger_partitions_failing",
            "gauge",
            "leader",
            "Partitions that are failing or that no node can read.",
            "schedules.triggers.partitions_failing",
        ),
        Metric(
            "thaiyyal_trigger_partitions_held_back",
            "gauge",
            "leader",
            "Partitions waiting for capacity to start executions.",
            "schedules.triggers.partitions_held_back",
        ),
    ),
)
