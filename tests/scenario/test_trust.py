"""Rotation of the CA and gossip keys by real node components, with leader failures and unreachable nodes.

Identities are real files. Only the peer connections and the log are in memory.
"""

from __future__ import annotations

import asyncio
import random
import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.cluster.leader_watch import LeaderWatch
from node.cluster.pki import certificate_signer, rotation_controller, trust_follower
from node.cluster.pki.certificate_signer import CertificateSigner
from node.cluster.pki.rotation_controller import RotationController
from node.cluster.pki.trust_follower import TrustFollower
from node.cluster.pki.trust_wire import TrustBundle, encode
from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.state.cluster.members import ClusterMember, MembershipTables, MembersLimits
from node.coordinator.state.cluster.trust import Trust
from node.errors import Conflict, Unavailable
from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster, load_ca_key, load_identity, store_identity
from node.identity.manager import IdentityManager
from tests.support.rigs.cluster_rig import Links, MemoryCalls
from tests.transcripts import transcribed
from tests.waiting import until

LIMITS = MembersLimits()


class Log:
    """The replicated state, shared by all nodes, and the current leader."""

    def __init__(self, links: Links) -> None:
        self.links = links
        self.membership = MembershipTables()
        self.nodes: dict[str, Node] = {}
        self.leader = ""

    def lead(self, name: str) -> None:
        self.leader = name
        term = 1 + max(node.watch.term for node in self.nodes.values())
        for node in self.nodes.values():
            node.watch.set(name, term)

    def say(self) -> None:
        for node in self.nodes.values():
            node.rotating.changed()

    def members(self) -> list[ClusterMember]:
        up = self.links.dead
        return [replace(member, up=member.id not in up) for member in self.membership.members.values()]

    def trust(self) -> Trust:
        return self.membership.trust

    async def set_trust(self, trust: Trust) -> None:
        self.membership.set_trust(trust)
        self.say()

    def removed_since(self, at: float, count_max: int) -> list[str]:
        return list(self.membership.removed)


class Node:
    """The identity, signing and rotation services of one node."""

    def __init__(self, log: Log, directory: Path, identity: NodeIdentity) -> None:
        self.name = identity.node_id
        self.watch = LeaderWatch()
        self.keeper = IdentityManager(directory, identity)
        self.removed: set[str] = set()
        calls = MemoryCalls(log.links, self.name)
        self.signing = CertificateSigner(
            identity_manager=self.keeper,
            calls=calls,
            watch=self.watch,
            members=log.members,
            voters=lambda: frozenset(log.nodes),
            trust=log.trust,
        )
        self.rotating = RotationController(
            identity_manager=self.keeper,
            signing=self.signing,
            calls=calls,
            coordinator=log,
            leads=lambda: log.leader == self.name and self.name not in log.links.dead,
            voters=lambda: frozenset(log.nodes),
            cluster_time=lambda: 0.0,
        )
        loop = asyncio.get_running_loop()
        self.follower = TrustFollower(
            identity_manager=self.keeper,
            watch=self.watch,
            leader_client=LeaderClient(calls, self.watch, clock=loop.time, rng=random.Random(1)),
            ask=self._ask,
            addresses=lambda: [name for name in log.nodes if name != self.name],
            signing=self.signing,
            on_removed=self._hear_removed,
        )
        self._log = log

    async def _hear_removed(self, removed: list[str]) -> None:
        self.removed.update(removed)

    async def _ask(self, address: str, path: str, body: bytes, *, answer_bytes_max: int) -> bytes:
        if {address, self.name} & self._log.links.dead:
            raise Unavailable("nobody is there")
        peer_identity = self._log.nodes[address].keeper.identity
        return encode(
            TrustBundle(
                revision=0, authorities=[peer_identity.ca_cert], gossip_keys=list(peer_identity.gossip_keys)
            )
        )

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        work = [self.follower.run(), self.rotating.run(), self.signing.run()]
        tasks = [asyncio.create_task(each) for each in work]
        try:
            yield
            assert not [task for task in tasks if task.done()], "a part has ended"
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


@pytest.fixture
async def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Log]:
    """Three voters, a, b and c, of which a leads."""
    for module, name in (
        (certificate_signer, "_CHECK_INTERVAL_S"), (rotation_controller, "CHECK_INTERVAL_S"),
        (rotation_controller, "KEY_PATIENCE_S"), (trust_follower, "PAUSE_S"),
        (trust_follower, "HOLD_S"), (trust_follower, "PATIENCE_S"),
    ):  # fmt: skip
        monkeypatch.setattr(module, name, 0.05)
    founder = bootstrap_cluster(tmp_path / "a", node_id="a")
    key = load_ca_key(tmp_path / "a")
    assert key is not None
    log = Log(Links())
    async with AsyncExitStack() as stack:
        for name in "abc":
            identity = founder
            if name != "a":
                own, csr = make_key_and_csr(name)
                certificate = CertificateAuthority.from_pem(founder.ca_cert, key).sign(
                    csr, name, role="voter"
                )
                identity = NodeIdentity(
                    name, founder.cluster_id, founder.ca_cert, certificate, own, founder.gossip_keys
                )
                store_identity(tmp_path / name, identity)
            log.membership.members[name] = ClusterMember(
                name, f"{name}:1", "", "voter", "1", 1, None, {}, up=True
            )
            log.nodes[name] = Node(log, tmp_path / name, identity)
        log.lead("a")
        for node in log.nodes.values():
            await stack.enter_async_context(node.running())
        yield log


def settled(log: Log) -> bool:
    """Return whether rotation has finished, and all nodes share one CA and one gossip key and have matching
    certificates.
    """
    trust = log.trust()
    rings = (trust.authority, trust.gossip)
    identities = [node.keeper.identity for node in log.nodes.values()]
    return (
        not any(ring.next or ring.before or ring.again for ring in rings)
        and {(one.ca_cert, one.also_trusted) for one in identities} == {(trust.authority.now, ())}
        and len({one.gossip_keys for one in identities}) == 1
        and all(len(one.gossip_keys) == 1 and one.issuer() == one.ca_cert for one in identities)
    )


async def test_every_node_has_the_new_ca_and_its_key_before_the_old_one_is_retired(log: Log) -> None:
    before = log.nodes["a"].keeper.identity
    progress = await log.nodes["a"].rotating.replace_ca(finish=False)
    assert re.sub(r"\b[abc](, [abc])*\b", "<nodes>", progress) == transcribed()
    assert await log.nodes["a"].rotating.replace_ca(finish=False), "asked twice it is one replacement"
    await until(lambda: settled(log))
    for node in log.nodes.values():
        assert node.keeper.identity.ca_cert != before.ca_cert
        assert load_identity(node.keeper.data_dir) == node.keeper.identity
        assert load_ca_key(node.keeper.data_dir) is not None
    with pytest.raises(Conflict, check=transcribed()):
        await log.nodes["a"].rotating.replace_ca(finish=True)


async def test_the_next_leader_regenerates_keys_that_only_the_lost_leader_had(log: Log) -> None:
    log.links.dead |= {"b", "c"}
    await log.nodes["a"].rotating.replace_ca(finish=False)
    await log.nodes["a"].rotating.replace_gossip_keys()
    lost = log.trust()
    log.links.dead = {"a"}
    log.lead("b")
    await until(lambda: log.trust().authority.next not in (b"", lost.authority.next))
    assert log.trust().gossip.now != lost.gossip.next
    assert "a (away)" in log.nodes["b"].rotating.explain(), "without it a could not come back"
    log.links.dead = set()
    await until(lambda: settled(log))
    assert log.trust().authority.now != lost.authority.next


async def test_the_next_leader_continues_an_interrupted_rotation(log: Log) -> None:
    await log.nodes["a"].rotating.replace_ca(finish=False)
    await until(lambda: log.trust().authority.before)
    log.lead("c")
    await until(lambda: settled(log))


async def test_a_rotation_finishes_without_an_absent_node_only_when_forced(log: Log) -> None:
    log.links.dead = {"c"}
    await log.nodes["a"].rotating.replace_ca(finish=False)
    await until(lambda: "c (away)" in log.nodes["a"].rotating.explain())
    assert log.trust().authority.next
    await log.nodes["a"].rotating.replace_ca(finish=True)
    await until(lambda: not log.nodes["a"].rotating.explain())
    assert not log.trust().hurry
    assert log.nodes["c"].keeper.identity.ca_cert != log.trust().authority.now, "it has to join anew"


async def test_a_revoked_node_gets_no_updates_and_the_keys_it_knows_are_rotated(log: Log) -> None:
    thief = log.nodes.pop("c")
    log.links.dead = {"c"}  # the others refuse it
    known = thief.keeper.identity
    log.membership.remove("c", 1.0, LIMITS, revoked=True)
    log.say()
    await until(lambda: settled(log) and log.trust().authority.now)
    for node in log.nodes.values():
        assert node.removed == {"c"}
        assert node.keeper.identity.ca_cert != known.ca_cert
        assert not set(node.keeper.identity.gossip_keys) & set(known.gossip_keys)
    assert thief.keeper.identity == known


async def test_a_node_without_a_leader_gets_the_gossip_keys_from_any_peer(log: Log) -> None:
    away = log.nodes["c"]
    log.links.dead = {"c"}
    await log.nodes["a"].rotating.replace_gossip_keys()
    await until(lambda: not log.nodes["a"].rotating.explain())
    key = log.nodes["a"].keeper.identity.gossip_keys[0]
    assert key not in away.keeper.identity.gossip_keys
    away.watch.set(None, away.watch.term + 1)
    log.links.dead = set()
    await until(lambda: away.keeper.identity.gossip_keys[0] == key)


async def test_a_certificate_that_is_invalid_by_the_local_clock_is_not_installed(
    log: Log, caplog: pytest.LogCaptureFixture
) -> None:
    """The leader's clock is a year behind this node's clock. The existing identity stays in use."""
    node = log.nodes["c"]
    before = node.keeper.identity
    node.follower._wall = lambda: datetime.now(UTC) + timedelta(days=400)

    def reasons_with_a_date() -> list[str]:
        failures = [
            each for each in caplog.records if getattr(each, "event", "") == "security.renewal_failed"
        ]
        return [each.reason for each in failures if re.search(r"\d{4}-\d\d-\d\d", each.reason)]

    assert (await until(reasons_with_a_date))[0] == transcribed()
    assert node.keeper.identity == before
