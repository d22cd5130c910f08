"""Faults that affect a whole region. Clients and the ledger have no region, and reach every powered host.

Only one region is affected at a time. The next fault waits until the previous region has caught up and the cluster
reports that it can survive any region loss. That must happen within `HEALTHY_S`.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Sequence
from typing import Final

from lab.faults.field import HEALTHY_S, Field
from lab.nodes import Node, wait_until
from node.cluster.membership.survival import RegionVote, fatal_regions

LEADERS_SHARE: Final = 0.5  # the chance of targeting the leader's region instead of a random one
SHORT_S: Final = (1.0, 6.0)  # ends during the election, or before leases expire
LONG_S: Final = (12.0, 20.0)  # longer than the allowed wait for a start
SLOWER_S: Final = (0.05, 0.1, 0.25)


async def region_lost(field: Field) -> None:
    """Cut the power of a region's hosts, and restore it later."""
    region = await _region(field)
    nodes = field.nodes.in_region(region)
    hosts = [node.host for node in nodes]
    async with contextlib.AsyncExitStack() as alone:
        for node in nodes:
            await alone.enter_async_context(field.alone(node))
        field.note(f"region lost: {region} {hosts}")
        await _power_off(field, nodes)
        await _hold(field)
        await asyncio.to_thread(field.network.forget_connections, hosts)
        field.network.power(hosts, on=True)
        for node in nodes:
            node.launch()
        for node in nodes:
            await asyncio.to_thread(node.wait_ready)


async def region_gone(field: Field) -> None:
    """Cut the power of the leader's region permanently."""
    await _recovered(field)
    region = (await field.leader()).region
    nodes = field.nodes.in_region(region)
    field.note(f"region gone for good: {region} {[node.host for node in nodes]}")
    field.nodes.give_up(nodes)
    await _power_off(field, nodes)


async def region_cut(field: Field) -> None:
    """Partition a running region: completely, inbound only, outbound only, or from just one other region."""
    region = await _region(field)
    net = field.network
    inside = net.hosts_in(region)
    outside = [host for host in net.hosts if host not in inside]
    other = field.rng.choice([name for name in _regions(field) if name != region])
    match field.rng.choice(("all", "all", "deaf", "mute", "one")):
        case "all":
            field.note(f"region cut off: {region}")
            net.cut_region(region)
        case "deaf":
            field.note(f"region deaf: {region}")
            net.cut([(source, target) for source in outside for target in inside])
        case "mute":
            field.note(f"region mute: {region}")
            net.cut([(source, target) for source in inside for target in outside])
        case "one":
            field.note(f"region cut off: {region} from {other} alone")
            net.cut_region(region, only_from=other)
    await _hold(field)
    net.heal()


async def region_slow(field: Field) -> None:
    """Add delay to and from a region. Half of the time, also add 10 % jitter and 2 % loss."""
    region = await _region(field)
    net = field.network
    inside = net.hosts_in(region)
    pairs = [pair for a in inside for b in net.hosts if b not in inside for pair in ((a, b), (b, a))]
    delay_s, is_rough = field.rng.choice(SLOWER_S), field.rng.random() < 0.5
    field.note(f"region slow: {region}, {delay_s * 2000:g} ms more{', rough' if is_rough else ''}")
    net.treat(pairs, delay_s=delay_s, jitter_s=delay_s / 10 * is_rough, loss=0.02 * is_rough)
    await _hold(field)
    net.heal()


def _regions(field: Field) -> list[str]:
    return list(dict.fromkeys(node.region for node in field.nodes.all))


async def _region(field: Field) -> str:
    is_leaders, any_other = field.rng.random() < LEADERS_SHARE, field.rng.choice(_regions(field))
    await _recovered(field)
    leader = await field.leader()
    return leader.region if is_leaders else any_other


async def _recovered(field: Field) -> None:
    """Wait until the cluster can survive any region loss. Raises `NodeTrouble`.

    If the layout makes that impossible, wait only for a leader.
    """
    nodes = field.nodes
    could = not fatal_regions(RegionVote(node.region, is_witness=node.is_witness) for node in nodes.voters)

    def says_so() -> bool:
        leader = nodes.leader()
        if leader is None or not could:
            return leader is not None
        others = leader.ask("GET", "/v1/cluster/partitions", timeout_s=10)["partitions"][1:]
        return leader.ask("GET", "/v1/regions")["survives_any_loss"] and all(
            each["as_requested"] for each in others
        )

    what = "the cluster does not say that it survives the loss of any region"
    await asyncio.to_thread(wait_until, says_so, HEALTHY_S, what, nodes.all[0])


async def _hold(field: Field) -> None:
    await asyncio.sleep(field.rng.uniform(*field.rng.choice((SHORT_S, LONG_S))))


async def _power_off(field: Field, nodes: Sequence[Node]) -> None:
    """Power off the nodes, cutting the network first so that peers do not see connections close."""
    field.network.power([node.host for node in nodes], on=False)
    for node in nodes:
        node.signal(signal.SIGKILL)
    for node in nodes:
        await asyncio.to_thread(node.kill)
    disks = [field.disks[node.host] for node in nodes if node.host in field.disks]
    await asyncio.gather(*(asyncio.to_thread(disk.lose_power) for disk in disks))
