"""The call with which any node fetches the leader's `ResilienceReport`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from node.cluster.control import ClusterControl
from node.cluster.membership.facts import UnaryRpc
from node.cluster.rpc.leader_client import LeaderClient
from node.errors import NotLeader, OutcomeUnknown, Unavailable
from node.features.regions.autopilot.policy import RegionVoterPolicy
from node.features.regions.autopilot.resilience_report import ResilienceReport

METHOD: Final = "admin.regions"


def serve_report(calls: UnaryRpc, policy: RegionVoterPolicy, control: Callable[[], ClusterControl]) -> None:
    """Serve the report while this node leads."""

    async def handle(sender: str, payload: bytes) -> bytes:
        return msgspec.msgpack.encode(policy.resilience_report(*control().observe_as_leader()))

    calls.serve(METHOD, handle)


async def fetch_report(leader: LeaderClient, patience_s: float) -> ResilienceReport | None:
    """Return the report, or None if there is no leader."""
    try:
        response = await leader.call(
            METHOD, msgspec.msgpack.encode({}), patience_s=patience_s, repeatable=True
        )
    except Unavailable, NotLeader, OutcomeUnknown:
        return None
    return msgspec.msgpack.decode(response, type=ResilienceReport)
