"""The call with which a replica asks the leader how far the log is applied. Add new fields last, with defaults."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.cluster.rpc import wire
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.reads.eta_source import EtaRange
from node.coordinator.state.executions.execution import AttemptKey
from node.errors import NotLeader

LEADER_PROGRESS: Final = "engine.pace"  # to the leader: LeaderProgressRequest -> LeaderProgress

running_reported_max: Final = 20_000
"""The maximum running attempts that the leader reports. Above it, reads that depend on them go to the leader."""
etas_requested_max: Final = 100
"""The maximum executions whose ETAs are requested per poll. The most recently read ones are chosen."""


class LeaderProgressRequest(Struct, frozen=True, array_like=True):
    """A replica's poll of the leader. `expected` lists the executions whose ETAs it wants."""

    wants_running: bool = False
    expected: list[str] = []


class LeaderProgress(Struct, frozen=True, array_like=True):
    """The leader's applied index, and state that is not in the log. `running` is None if not requested or
    too large.
    """

    applied_index: int
    running: list[AttemptKey] | None = None
    ends: dict[str, EtaRange] = {}


async def report_progress(coordinator: Coordinator, caller: str, payload: bytes) -> bytes:
    """Handle `LEADER_PROGRESS`. Raises `NotLeader`."""
    call = wire.decoded(payload, LeaderProgressRequest)
    if not coordinator.is_leading:
        raise NotLeader("this node is not the leader")
    scheduler, live = coordinator.leader.scheduler, coordinator.state.executions
    include_running = call.wants_running and scheduler.running <= running_reported_max
    ends = {id: coordinator.expected_end(live[id]) for id in call.expected[:etas_requested_max] if id in live}
    return wire.encode(
        LeaderProgress(
            coordinator.replica.applied_index,
            scheduler.assignments.running_keys() if include_running else None,
            {id: end for id, end in ends.items() if end is not None},
        )
    )
