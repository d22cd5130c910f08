"""Reports the leader, the voters and the fault tolerance of a partition. Any node can call `fetch_health`."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec import Struct

from node.authorization.tenants import name_of
from node.cluster.background import NodeContext
from node.cluster.membership.autopilot import AutopilotMemory, ClusterObservation, losses_survived
from node.cluster.membership.survival import RegionVote, fatal_regions
from node.cluster.partitions.directory import Partition
from node.cluster.rpc.wire import decoded
from node.errors import ThaiyyalError

METHOD: Final = "admin.partition_health"
HEALTH_TIMEOUT_S: Final = 3.0
"""The wait for a partition's leader. It is short, because the report matters most during an outage."""


class VoterHealth(Struct, frozen=True):
    """One voter of a partition."""

    id: str
    region: str = ""
    is_live: bool = True  # alive and caught up
    is_witness: bool = False


class PartitionHealth(Struct, frozen=True, kw_only=True):
    """A partition as its leader sees it. If no leader responds, only `problem` is set."""

    problem: str = ""
    leader_id: str = ""
    leader_region: str = ""
    voters: tuple[VoterHealth, ...] = ()
    learners: tuple[str, ...] = ()
    survives: Literal["region", "node", "nothing"] = "nothing"  # the largest loss, with the live voters
    does_not_survive: str = ""  # a sentence
    is_as_requested: bool = False  # whether `survives` meets the partition's `survive` setting
    commit_s: float = 0.0
    active_tenants: int = 0  # with workflows or live executions
    executions_live: int = 0
    next: str = ""  # the change to the voters that is running or blocked


async def fetch_health(
    node: NodeContext, partition: Partition, timeout_s: float = HEALTH_TIMEOUT_S
) -> PartitionHealth:
    """Ask a partition's leader for its health. The response has no tenant data, and this never raises."""
    try:
        response = await node.partition_calls.call(partition.name, METHOD, b"", timeout_s=timeout_s)
        return decoded(response, PartitionHealth)
    except ThaiyyalError as error:
        return PartitionHealth(problem=_explain_silence(node, partition, error))


def _explain_silence(node: NodeContext, partition: Partition, error: ThaiyyalError) -> str:
    if not partition.founder:
        return f"the leader of partition {partition.name} does not respond: {error.message}"
    if node.discovery.is_alive(partition.founder):
        return f"node {partition.founder} is starting the partition {partition.name}"
    return (
        f"the partition {partition.name} has not started, because node {partition.founder} must create its log "
        "and is down. Restart that node, or delete the partition and create it again (thaiyyal-node cluster "
        f"partitions delete {partition.name} --force)"
    )


def serve_health(node: NodeContext) -> None:
    """Respond to `fetch_health` while this node leads the partition."""

    async def handle(sender: str, payload: bytes) -> bytes:
        control, coordinator, log = node.control(), node.coordinator, node.log()
        health = assess(node.partition, *control.observe_as_leader())
        assert coordinator is not None
        assert log is not None, "a leader has a log"
        status, round_trip_s = log.status(), coordinator.leader.proposer.way_s
        state = coordinator.state
        commit_s = status.sync_latency_s + round_trip_s
        return msgspec.msgpack.encode(
            msgspec.structs.replace(
                health,
                commit_s=commit_s if round_trip_s else max(commit_s, status.commit_latency_s),
                active_tenants=len({*state.tenants, *(name_of(key)[0] for key in state.workflows)}),
                executions_live=len(state.executions),
                next=control.membership.last_decision.next,
            )
        )

    node.calls.serve(METHOD, handle)


def assess(partition: Partition, now: ClusterObservation, memory: AutopilotMemory) -> PartitionHealth:
    """Return the health that follows from a leader's observation."""
    voters = tuple(
        VoterHealth(seat.id, seat.region, memory.health[seat.id].working, seat.is_witness)
        for seat in now.seats
        if seat.vote == "voter"
    )
    fatal, losses = fatal_regions_of(voters), losses_survived(now, memory)
    regions = sorted({voter.region for voter in voters} - {""})
    survives: Literal["region", "node", "nothing"] = "node" if fatal else "region"
    if not losses:
        survives = "nothing"
        limit = "the loss of its only voter" if len(voters) == 1 else "the loss of another voter"
    elif not fatal:
        limit = f"the loss of {losses + 1} voters in different regions"
    elif not regions:
        limit = f"the loss of {losses + 1} of its {len(voters)} voters"
    else:
        limit = f"the loss of {' or '.join(region or 'the nodes without a region' for region in fatal)}"
        limit += ", which has all copies of its data" if len({voter.region for voter in voters}) == 1 else ""
    return PartitionHealth(
        leader_id=now.leader_id,
        leader_region=next(seat.region for seat in now.seats if seat.id == now.leader_id),
        voters=voters,
        learners=tuple(seat.id for seat in now.seats if seat.vote == "learner"),
        survives=survives,
        does_not_survive=f"Partition {partition.name} does not survive {limit}.",
        is_as_requested=survives in ("region", partition.survive),
    )


def fatal_regions_of(voters: tuple[VoterHealth, ...]) -> list[str]:
    """Return the regions whose loss would stop a partition with these voters."""
    return fatal_regions(RegionVote(voter.region, voter.is_live, voter.is_witness) for voter in voters)
