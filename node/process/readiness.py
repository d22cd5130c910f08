"""Determines whether a node is ready to start executions, and logs advice while it is not."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from node.identity.join_client import ADVICE_S
from node.peers import TrafficClass
from node.process.advice import NotReadyState, advise
from node.process.assembly import NodeAssembly
from node.process.failures import FailureRemedy, PeerFailed
from node.system.beat import BEAT_S, until_beat

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 0.5
"""The interval between checks while the node is not ready."""
LEADERLESS_S_MAX: Final = 3.0
"""The time without an acknowledged heartbeat after which a partition is not ready.

It does not apply to `default`, whose leader `/readyz` calls directly.
"""


async def monitor_readiness(node: NodeAssembly, not_ready: Callable[[], str]) -> None:
    """Log what a node that is not ready waits for. Runs forever, or raises `PeerFailed` if waiting cannot help."""
    loop, watch = asyncio.get_running_loop(), node.links.watch
    since, last_topic, leader = loop.time(), "", watch.leader_id
    while True:
        reason = not_ready()
        if leader != watch.leader_id:  # A new leader restarts the wait.
            since, leader = loop.time(), watch.leader_id
        if not reason or watch.stopped or why_offline(node):  # These are not waits for other nodes.
            since, last_topic = loop.time(), ""
        elif loop.time() - since >= ADVICE_S:
            advice = advise(_not_ready_state(node, reason))
            if advice.is_final:
                raise PeerFailed(str(advice), FailureRemedy.DATA)
            if advice.topic != last_topic:
                last_topic = advice.topic
                log.warning(
                    "this node is waiting for other nodes: %s",
                    advice.text,
                    extra={
                        "event": "node.waits",
                        "about": advice.topic,
                        "what_to_type": "; ".join(advice.commands),
                    },
                )
        await until_beat(CHECK_INTERVAL_S if reason else BEAT_S)


def why_not_ready(node: NodeAssembly) -> str:
    """Return why a running node cannot start executions, or "" if it can."""
    network = node.links
    if reason := network.watch.stopped or why_offline(node):
        return reason
    if network.watch.vicinity is not None and (cut_off := network.watch.vicinity.cut_off()):
        return cut_off
    leader = network.watch.leader_id
    if leader is None:
        found = network.neighbours.join_error
        return "this node knows no leader" + (f" ({found})" if found else "")
    if node.partition.number and network.watch.leaderless_s() > LEADERLESS_S_MAX:
        return f"the leader ({leader}) is not responding"
    if leader == network.node_id:
        if node.voter is None or not node.voter.coordinator.is_leading:
            return "this node is taking over as leader"
        return ""
    return "" if network.mesh.is_up(leader, TrafficClass.API) else f"no connection to the leader {leader} yet"


def why_offline(node: NodeAssembly) -> str:
    """Return why a service has deliberately taken the node out of the cluster, or ""."""
    return next(filter(None, (service.why_offline() for service in node.background.values())), "")


def _not_ready_state(node: NodeAssembly, reason: str) -> NotReadyState:
    network, mesh = node.links, node.links.mesh
    log = node.voter.status() if node.voter is not None else None
    voters = log.voters if log is not None else {}
    addresses = network.neighbours.known_addresses()
    return NotReadyState(
        node_id=network.node_id,
        data_dir=node.settings.data_dir.resolve(),
        command=node.settings.command,
        reason=reason,
        removed=mesh.is_removed,
        api=node.api_endpoint.node_option(),
        places=addresses,
        refused_at=[known_address for known_address in addresses if mesh.is_refused_by(known_address)],
        foreign=network.streams.foreign(),
        alone=len(network.neighbours.live()) <= 1,
        last_error=network.neighbours.last_error,
        silent={
            voter: address
            for voter, address in voters.items()
            if voter != network.node_id and not mesh.is_up(voter, TrafficClass.RAFT)
        },
        voters=len(voters),
        is_spread=network.watch.vicinity is not None,
    )
