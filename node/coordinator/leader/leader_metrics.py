"""Collects the metrics of the leader's components for node/telemetry/metrics.py."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.scheduling.queue_position import WaitingReason
from node.coordinator.state.executions.deadletters import FUNCTION_FAULTS
from node.coordinator.state.flow_control.breakers import CLOSED
from node.telemetry.metrics import DEAD_LETTER_CHANGES, SERIES_MAX


def coordinator_metrics(leader: Leader) -> dict[str, Any]:
    """Return the metrics of the replicated state and the leader that the coordinator's `stats` do not include."""
    state, scheduler = leader.state, leader.scheduler
    breakers = Counter("forced" if row.state == CLOSED else row.state for row in state.breakers.rows.values())
    dead_letters = state.deadletters.stats()
    return {
        "tasks": leader.dispatcher.metrics.snapshot(),
        "queue_ages_s": queue_ages(scheduler.inspector.waiting_reasons(), leader.cluster_time),
        "executions_by_status": leader.dispatcher.metrics.statuses,
        "workers_count": len(scheduler.workers),
        "queues_paused": len(state.paused_queues),
        "breakers": breakers,
        "breaker_tasks": sum(map(len, state.breakers.parked.values())),
        "dead_letters": {
            **dead_letters,
            "changes": {name: dead_letters[f"{name}_total"] for name in DEAD_LETTER_CHANGES},
            "faults": {name: state.deadletters.faults[name] for name in FUNCTION_FAULTS},
        },
    }


def queue_ages(reasons: Iterable[WaitingReason], now: float) -> dict[str, float]:
    """Return the wait in seconds of each queue's oldest task, for the `SERIES_MAX` queues with the longest waits."""
    ages: dict[str, float] = {}
    for reason in reasons:
        age = max(now - reason.waiting_since, 0.0) if reason.waiting_since else 0.0
        ages[reason.queue] = max(age, ages.get(reason.queue, 0.0))
    if len(ages) > SERIES_MAX:
        ages = dict(sorted(ages.items(), key=lambda item: (-item[1], item[0]))[:SERIES_MAX])
    return ages
