"""Network faults. The switch drops frames per pair and direction, so it can create any partition that a
firewall could.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterable

from lab.faults.field import Field
from lab.nodes import CLUSTER_PORT


async def partition_halves(field: Field) -> None:
    """Partition the nodes into two groups, one of which has a majority."""
    hosts = _shuffled(field)
    await _isolated(field, set(hosts[: len(hosts) // 2]), "halves")


async def partition_leader(field: Field) -> None:
    """Isolate the leader from the other nodes. Clients still reach it."""
    await _isolated(field, {(await field.leader()).host}, "leader alone")


async def _isolated(field: Field, group: set[int], what: str) -> None:
    field.note(f"partition: {what}: {sorted(group)}")
    field.network.isolate(group)
    await field.hold()
    field.network.heal()


async def partition_bridge(field: Field) -> None:
    """Partition the nodes into two groups, with one voter that reaches both."""
    bridge = field.rng.choice(field.nodes.voters).host
    hosts = [host for host in _shuffled(field) if host != bridge]
    left, right = hosts[: len(hosts) // 2], hosts[len(hosts) // 2 :]
    field.note(f"partition: bridge: {sorted(left)} and {sorted(right)} over node {bridge} alone")
    field.network.isolate(left, right)
    await field.hold()
    field.network.heal()


async def partition_ring(field: Field) -> None:
    """Connect five voters in a ring, so that each reaches only two others. With three, cut one pair of nodes."""
    voters = [node.host for node in field.nodes.voters]
    if len(voters) < 5:
        apart = {tuple(_shuffled(field)[:2])}
    else:
        apart = {(a, b) for i, a in enumerate(voters) for b in (voters[i - 2], voters[i - len(voters) + 2])}
    apart |= {(b, a) for a, b in apart}
    field.note(f"partition: ring, without {sorted(apart)}")
    field.network.cut(apart)
    await field.hold()
    field.network.heal()


async def partition_one_way(field: Field) -> None:
    """Drop either all of the leader's inbound traffic from other nodes or all of its outbound traffic."""
    leader = (await field.leader()).host
    others = [host for host in field.network.hosts if host != leader]
    deaf = field.rng.random() < 0.5
    field.note(f"one way: node {leader} is {'deaf' if deaf else 'mute'}")
    field.network.cut([(host, leader) if deaf else (leader, host) for host in others])
    await field.hold()
    field.network.heal()


async def partition_workers(field: Field) -> None:
    """Partition the workers from the leader. All other nodes reach both."""
    leader = (await field.leader()).host
    workers = [node.host for node in field.nodes.workers if node.host != leader]
    others = workers or [host for host in _shuffled(field) if host != leader][:1]
    field.note(f"partition: workers: node {leader} and {others} do not hear each other")
    field.network.isolate({leader}, others)
    await field.hold()
    field.network.heal()


async def slow_network(field: Field) -> None:
    """Add 50 ms of delay in each direction, with jitter."""
    await _degrade(field, "slow: 50 ± 50 ms", delay_s=0.05, jitter_s=0.05)


async def lossy_network(field: Field) -> None:
    """Drop 10 % of the frames and duplicate 10 %."""
    await _degrade(field, "lossy: 10 %, and 10 % twice", loss=0.1, duplicate=0.1, jitter_s=0.002)


async def reordered_network(field: Field) -> None:
    """Delay 30 % of the frames by 10 ms, so that later ones overtake them."""
    await _degrade(field, "reordered: 30 %", reorder=0.3)


async def narrow_network(field: Field) -> None:
    """Limit each direction between two hosts to 2 Mbit/s, dropping the excess."""
    await _degrade(field, "narrow: 2 Mbit/s", bytes_per_s=250_000)


async def _degrade(field: Field, what: str, **rule: float) -> None:
    field.note(what)
    field.network.treat(_pairs(field.network.hosts), **rule)
    await field.hold()
    field.network.heal()


def _pairs(hosts: Iterable[int]) -> list[tuple[int, int]]:
    hosts = list(hosts)
    return [(a, b) for a in hosts for b in hosts if a != b]


def _shuffled(field: Field) -> list[int]:
    hosts = [node.host for node in field.nodes.all]
    return field.rng.sample(hosts, len(hosts))


async def garbage(field: Field) -> None:
    """Send random datagrams to the gossip ports of the lab's nodes."""
    field.note("garbage on the gossip port")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as out:
        for _ in range(300):
            host = field.rng.choice(field.network.hosts)
            size = field.rng.choice((0, 1, 20, 400, 1400))
            out.sendto(field.rng.randbytes(size), (field.network.address(host), CLUSTER_PORT))
            await asyncio.sleep(0.005)
