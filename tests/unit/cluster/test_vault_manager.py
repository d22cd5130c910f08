"""Tests tenant keys and secrets on nodes with and without a replica, using one real coordinator."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from node.api.responses.problems import problem_object
from node.cluster.leader_watch import LeaderWatch
from node.cluster.rpc.leader_client import LeaderClient
from node.cluster.vault_manager import KeyMissing, VaultManager
from node.cluster.vault_rows import PUT
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.feature_levels import LEVEL
from node.errors import NotFound, RequestInvalid, Unavailable
from node.features.access.policies.state import PutPolicies
from node.identity.master_keys import MasterKeys
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import MemoryLog, running
from tests.waiting import until

OLD, NEW = b"o" * 32, b"n" * 32


class Wire:
    """An in-memory RPC transport to the leader. `broken` maps a method to the number of calls before it fails."""

    def __init__(self) -> None:
        self.methods: dict[str, Callable[[str, bytes], Awaitable[bytes]]] = {}
        self.broken: dict[str, int] = {}
        self.asked: list[str] = []

    def serve(self, method: str, handler: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        self.methods[method] = handler

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        self.asked.append(method)
        if peer == "dead":
            await asyncio.sleep(timeout_s or 0)
            raise Unavailable("there is no link to it")
        if method in self.broken:
            if not self.broken[method]:
                raise RequestInvalid("the operator pressed Ctrl-C")
            self.broken[method] -= 1
        return await self.methods[method](peer, payload)


class Cluster:
    """A leader, and a factory for other nodes."""

    def __init__(self, coordinator: Coordinator) -> None:
        self.wire = Wire()
        self.watch = LeaderWatch()
        self.watch.set("leader", 1)
        self.coordinator = coordinator
        self.leader = self.node(OLD, replica=True)

    def node(self, *keys: bytes, replica: bool = False, seed: int = 1) -> VaultManager:
        return VaultManager(
            calls=self.wire,
            leader_client=LeaderClient(self.wire, self.watch, rng=random.Random(seed)),
            coordinator=self.coordinator if replica else None,
            masters=MasterKeys(list(keys)) if keys else None,
            encrypts=True,
            rng=random.Random(seed),
        )


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with running(tmp_path, {}) as rig:
        yield Cluster(rig.engine)


async def test_two_nodes_that_encrypt_for_the_first_time_concurrently_share_one_key(cluster: Cluster) -> None:
    one, other = cluster.node(OLD, seed=2), cluster.node(OLD, seed=3)
    ciphers = await asyncio.gather(one.encryptor_for_new("shop"), other.encryptor_for_new("shop"))
    assert ciphers[0] is not None
    assert ciphers[1] is not None
    assert ciphers[1].decrypt(ciphers[0].encrypt(b"\xc0")) == b"\xc0"
    assert ciphers[0].hash_text("key", "a") == ciphers[1].hash_text("key", "a")
    assert cluster.leader.keys("shop") is not None
    assert cluster.leader.keys("another") is None


async def test_a_node_without_a_replica_knows_that_it_is_behind(cluster: Cluster) -> None:
    worker = cluster.node(OLD)
    assert not worker.is_behind("shop")
    await cluster.leader.set_secret("shop", "TOKEN", "secret-value")
    worker.changed_at(cluster.coordinator.replica.vault_index)
    assert worker.is_behind("shop")
    assert not cluster.leader.is_behind("shop")
    await worker.catch_up("shop")
    assert not worker.is_behind("shop")
    assert worker.secrets("shop", ["TOKEN", "OTHER"]) == {"TOKEN": "secret-value"}
    assert worker.secrets("another", ["TOKEN"]) == {}


async def test_removed_policies_are_dropped_even_if_the_leader_reports_no_change(
    tmp_path: Path,
) -> None:
    log, text = MemoryLog(), "permit (principal, action, resource);"
    async with running(tmp_path, {}, log=log, level=LEVEL) as rig:
        cluster = Cluster(rig.engine)
        worker = cluster.node(OLD)
        worker.changed_at(0)
        assert not worker.is_behind("shop")
        await rig.engine.commands.propose(PutPolicies("shop", text, 0, "ada"))
        worker.changed_at(rig.engine.replica.vault_index)
        assert worker.is_behind("shop")
        await worker.catch_up("shop")
        assert worker.rule_texts("shop") == (text,)
        await rig.engine.commands.propose(PutPolicies("shop", "", 1, "ada"))
        await rig.engine.replica.flush()
    async with running(tmp_path, {}, log=log) as rig:
        cluster.coordinator = rig.engine
        cluster.node(OLD, replica=True)
        worker.changed_at(rig.engine.replica.vault_index)
        assert worker.is_behind("shop")
        await worker.catch_up("shop")
        assert worker.rule_texts("shop") == ()


async def test_a_dead_leader_is_not_waited_for_when_there_is_another(cluster: Cluster) -> None:
    cluster.watch.set("dead", 2)
    async with asyncio.timeout(4):
        encrypting = asyncio.create_task(cluster.node(OLD).encryptor_for_new("shop"))
        await until(lambda: cluster.wire.asked, every_s=0)
        cluster.watch.set("leader", 3)
        assert await encrypting is not None


async def test_keys_are_the_same_object_until_they_change(cluster: Cluster) -> None:
    """Keys are sent to runners again whenever the object's identity changes."""
    await cluster.leader.encryptor_for_new("shop")
    before = cluster.leader.keys("shop")
    await cluster.leader.set_secret("shop", "TOKEN", "secret-value")
    assert cluster.leader.keys("shop") is before
    await cluster.leader.new_data_key("shop")
    after = cluster.leader.keys("shop")
    assert after is not None
    assert before is not None
    assert after.keys[0] == before.keys[0]
    assert after.current != before.current


async def test_an_interrupted_rotation_can_be_resumed(cluster: Cluster) -> None:
    for tenant in ("a", "b", "c"):
        await cluster.leader.set_secret(tenant, "TOKEN", f"secret of {tenant}")
    both = cluster.node(NEW, OLD)
    cluster.wire.broken[PUT] = 1
    with pytest.raises(RequestInvalid, match="Ctrl-C"):
        await both.rewrap()
    assert sorted((await both.overview()).in_use.values()) == [1, 2]
    del cluster.wire.broken[PUT]
    assert await both.rewrap() == 2
    assert await both.rewrap() == 0
    newest = cluster.node(NEW)
    await newest.catch_up("b")
    assert newest.secrets("b", ["TOKEN"]) == {"TOKEN": "secret of b"}
    with pytest.raises(KeyMissing, check=transcribed()):
        cluster.leader.secrets("b", ["TOKEN"])


async def test_a_missing_master_key_is_reported_with_advice(cluster: Cluster) -> None:
    bare = cluster.node()
    with pytest.raises(KeyMissing, check=transcribed()) as refused:
        await bare.set_secret("shop", "TOKEN", "secret-value")
    problem = problem_object(refused.value)
    assert (problem["status"], problem["code"]) == (503, "key_missing")
    assert "--master-key-file" in problem["what_to_do"]
    with pytest.raises(Unavailable, match="--master-key-file"):
        await bare.encryptor_for_new("shop")


@pytest.mark.parametrize(
    ("name", "value", "code"),
    [("a-b", "secret-value", "secret_name_invalid"), ("1A", "secret-value", "secret_name_invalid"),
     ("A", "a1b2c", "secret_too_short"), ("A", "x" * 70_000, "secret_too_long")],
)  # fmt: skip
async def test_an_invalid_secret_is_rejected(cluster: Cluster, name: str, value: str, code: str) -> None:
    with pytest.raises(RequestInvalid) as refused:
        await cluster.leader.set_secret("shop", name, value)
    assert refused.value.detail_code == code
    assert value not in refused.value.message


async def test_a_deleted_secret_is_gone(cluster: Cluster) -> None:
    await cluster.leader.set_secret("shop", "TOKEN", "secret-value")
    assert [secret.name for secret in await cluster.leader.list_secrets("shop")] == ["TOKEN"]
    await cluster.leader.delete_secret("shop", "TOKEN")
    assert await cluster.leader.list_secrets("shop") == []
    with pytest.raises(NotFound):
        await cluster.leader.delete_secret("shop", "TOKEN")


async def test_nodes_that_create_the_signed_link_key_concurrently_get_the_same_key(cluster: Cluster) -> None:
    nodes = [cluster.node(OLD, seed=2), cluster.node(OLD, seed=3), cluster.leader]
    assert [node.link_key() for node in nodes] == [None, None, None]
    await asyncio.gather(*[node.ready_link_key() for node in nodes])
    [key] = {node.link_key() for node in nodes}
    assert key is not None
    assert all(key not in row.value for row in cluster.coordinator.state.vault.rows.values())


async def test_a_signed_link_key_created_without_a_master_key_can_be_encrypted_later(
    cluster: Cluster,
) -> None:
    bare, keyed = cluster.node(), cluster.node(OLD)
    await bare.ready_link_key()
    key = bare.link_key()
    await keyed.ready_link_key()
    assert keyed.link_key() == key
    assert (await keyed.overview()).in_use == {}
    assert await keyed.rewrap() == 1
    assert keyed.link_key() == key
    assert len((await keyed.overview()).in_use) == 1
    await bare.catch_up("shop")
    with pytest.raises(KeyMissing, check=transcribed()):
        bare.link_key()


async def test_a_new_signed_link_key_reaches_a_worker_with_its_next_task(cluster: Cluster) -> None:
    worker = cluster.node(OLD, seed=2)
    await worker.ready_link_key()
    before = worker.link_key()
    await cluster.leader.new_link_key()
    worker.changed_at(cluster.coordinator.replica.vault_index)
    assert worker.is_behind("shop")
    await worker.catch_up("shop")
    assert worker.link_key() == cluster.leader.link_key() != before
