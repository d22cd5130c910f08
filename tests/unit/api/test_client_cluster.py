"""Tests the client's failover and cluster administration, including the calls that it must not repeat."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime

import pytest

from node.errors import NotLeader, OutcomeUnknown, Overloaded, Unavailable
from tests.support.nodes.api_cluster import leader as leader
from tests.support.nodes.api_cluster import members_of, override_member, settled
from tests.support.nodes.api_cluster import rig as rig
from tests.support.nodes.api_server import DEAD, Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.cluster_rig import Rig
from tests.waiting import until
from thaiyyal._transport.connection import AddressSelector, parse_retry_after
from thaiyyal.client import ApiError, Client, RetrySettings, SyncClient, Unreachable

NUMBER = {"workflow_id": "w", "nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}
QUICK = RetrySettings(attempts_max=4, delay_first_s=0.001, delay_max_s=0.002, connect_timeout_s=1.0)


@contextlib.asynccontextmanager
async def unresponsive_node() -> AsyncIterator[tuple[str, Callable[[], int]]]:
    """Run a server that accepts connections but never responds. Yield its address and a connection counter."""
    taken = 0
    closing = asyncio.Event()

    async def take(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal taken
        taken += 1
        await reader.read(1)
        writer.transport.abort()

    server = await asyncio.start_server(take, "127.0.0.1", 0)
    yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", lambda: taken
    server.close()
    closing.set()
    await server.wait_closed()


# --- Address selection --------------------------------------------------------------------------------------


def test_calls_that_fail_together_move_to_the_next_address_once() -> None:
    addresses = AddressSelector(["a", "b", "c"], rest_s=5.0)
    assert addresses.choose(0.0) == "a"
    for _ in range(64):
        addresses.failed("a", 0.0)
    assert addresses.choose(0.0) == "b"
    assert addresses.choose(6.0) == "b"  # no failback while "b" works


def test_a_failed_address_is_retried_only_after_its_cooldown_or_if_no_other_is_left() -> None:
    addresses = AddressSelector(["a", "b"], rest_s=5.0)
    addresses.failed("a", 0.0)
    assert addresses.choose(1.0) == "b"
    addresses.failed("b", 1.0)
    assert addresses.choose(1.5) == "a"  # both failed, and this cooldown ends first
    addresses.failed("a", 1.5)
    assert addresses.choose(1.6) == "b"
    addresses.answered("b")
    assert addresses.choose(100.0) == "b"


async def test_concurrent_calls_stop_using_a_dead_node(tenant: Tenant) -> None:
    async with (
        serve(tenant) as second,
        unresponsive_node() as (address, taken),
        Client([address, DEAD, second.address], retry=QUICK) as client,
    ):
        executions = await asyncio.gather(*(client.start(NUMBER) for _ in range(20)))
        assert {second.wait(execution.id)["status"] for execution in executions} == {"completed"}
        assert len(second.execution_ids()) == 20
        before = taken()
        await client.start(NUMBER)
        assert taken() == before


@pytest.mark.parametrize("refusal", [NotLeader("not I"), Unavailable("stopping"), OutcomeUnknown("perhaps")])
async def test_a_start_that_one_node_cannot_take_goes_to_the_next_at_once(
    tenant: Tenant, refusal: Unavailable
) -> None:
    async with (
        serve(tenant) as first,
        serve(tenant) as second,
        Client([first.address, second.address], retry=QUICK) as client,
    ):
        first.engine.fail_with = refusal
        starting = asyncio.create_task(client.start(NUMBER))
        await until(lambda: second.engine.requests, timeout_s=0.9)  # The first node sends Retry-After: 1.
        executions = [await starting, await client.start(NUMBER)]
        assert [second.wait(each.id)["status"] for each in executions] == ["completed"] * 2
        assert first.api.counters.by_route[("/v1/executions", 503)] == 1
        assert all(request.idempotency_key for request in second.engine.requests)


async def test_an_overloaded_node_is_retried_without_failover(tenant: Tenant) -> None:
    async with (
        serve(tenant) as first,
        serve(tenant) as second,
        Client([first.address, second.address], retry=QUICK) as client,
    ):
        first.engine.fail_with = Overloaded("full", limit="x", retry_after_s=0.001)
        with pytest.raises(ApiError, match="full"):
            await client.start(NUMBER)
        assert second.engine.requests == []


def test_retry_after_may_be_seconds_or_a_date() -> None:
    assert parse_retry_after(None) == 0.0
    assert parse_retry_after("7") == 7.0
    assert parse_retry_after("soon") == 0.0
    later = datetime.now(UTC) + timedelta(seconds=90)
    assert parse_retry_after(format_datetime(later, usegmt=True)) == pytest.approx(89.5, abs=1.5)
    assert parse_retry_after(format_datetime(later - timedelta(hours=1), usegmt=True)) == 0.0


# --- Cluster administration ---------------------------------------------------------------------------------


@pytest.fixture
async def client(leader: Served) -> AsyncIterator[Client]:
    async with Client(leader.address, retry=QUICK) as client:
        yield client


async def test_the_cluster_and_its_members_are_typed(leader: Served, client: Client) -> None:
    override_member(leader, "w4aa", queues=["gpu"])
    view = await client.cluster.view()
    assert (view.losses_survived, view.leader_id, view.served_by) == (1, "n1", "n1")
    members = await client.cluster.members()
    assert [member.id for member in members] == ["n1", "n2", "n3", "w4aa"]
    assert members[3].queues == ("gpu",)
    assert members[0].queues is None


async def test_tokens_drains_removal_and_leadership(leader: Served, client: Client) -> None:
    made = await client.cluster.create_token(role="worker", ttl_s=60)
    assert made.text is not None
    assert made.text not in repr(made)
    assert [token.id for token in await client.cluster.tokens()] == [made.id]
    await client.cluster.revoke_token(made.id)
    assert await client.cluster.tokens() == ()
    assert (await client.cluster.drain("w4aa.test:7411")).draining
    assert not (await client.cluster.drain("w4aa", on=False)).draining
    with pytest.raises(ApiError) as caught:
        await client.cluster.remove("w4aa")
    assert caught.value.code == "conflict"
    await client.cluster.remove("w4aa", force=True)
    assert "w4aa" not in members_of(leader)
    assert await client.cluster.transfer_leadership("n3") == "n3"
    await settled(leader)
    assert await client.cluster.transfer_leadership() in ("n1", "n2")


async def test_token_creation_is_not_retried_when_the_response_is_lost(served: Served) -> None:
    async with unresponsive_node() as (address, taken):
        quick = RetrySettings(attempts_max=4, delay_first_s=0.001, delay_max_s=0.002, response_timeout_s=0.05)
        async with Client([address, served.address], retry=quick) as client:
            with pytest.raises(Unreachable):
                await client.cluster.create_token()
        assert taken() == 1
    assert served.admin.calls == []


async def test_token_creation_is_retried_when_it_certainly_had_no_effect(leader: Served) -> None:
    async with Client([DEAD, leader.address], retry=QUICK) as client:
        await client.cluster.create_token()
        assert len(await client.cluster.tokens()) == 1
    leader.admin.fail_with = OutcomeUnknown("perhaps")
    async with Client(leader.address, retry=QUICK) as client:
        with pytest.raises(ApiError, match="perhaps"):
            await client.cluster.create_token()
        assert leader.admin.calls.count("create_token") == 2
    leader.admin.fail_with = Unavailable("no leader")
    async with Client(leader.address, retry=RetrySettings(attempts_max=2, delay_first_s=0.001)) as client:
        with pytest.raises(ApiError, match="no leader"):
            await client.cluster.create_token()
    assert leader.admin.calls.count("create_token") == 4


async def test_leave_is_sent_only_to_the_first_address(tenant: Tenant) -> None:
    async with (
        serve(tenant) as second,
        Client([DEAD, second.address], retry=QUICK) as client,
    ):
        await client.cluster.view()  # the client stays with the second from here on
        with pytest.raises(Unreachable):
            await client.cluster.leave()
    assert "leave" not in second.admin.calls


async def test_a_backup_comes_from_the_next_node_when_the_first_is_dead(leader: Served) -> None:
    async with Client([DEAD, leader.address], retry=QUICK) as client:
        content = b"".join([part async for part in client.cluster.backup()])
    assert content == b"backup of n1"


async def test_an_interrupted_backup_fails_and_is_not_restarted(leader: Served, client: Client) -> None:
    leader.admin.backup_parts = [b"head", Unavailable("gone")]
    with pytest.raises(Unreachable):
        _ = [part async for part in client.cluster.backup()]
    assert leader.admin.calls.count("backup") == 1


async def test_a_backup_that_cannot_start_is_retried(leader: Served, client: Client) -> None:
    leader.admin.backup_parts = [Unavailable("no leader")]

    async def first_part() -> bytes:
        return await anext(client.cluster.backup())

    reading = asyncio.create_task(first_part())
    await until(lambda: leader.admin.backups_closed)
    leader.admin.backup_parts = [b"all"]
    assert await reading == b"all"


async def test_the_blocking_client_operates_a_cluster_too(rig: Rig, leader: Served) -> None:
    def blocking() -> None:
        with SyncClient(leader.address, retry=QUICK) as client:
            assert client.cluster.view().members == 4
            assert len(client.cluster.members()) == 4
            made = client.cluster.create_token(note="x")
            assert client.cluster.tokens()[0].note == "x"
            client.cluster.revoke_token(made.id)
            assert client.cluster.drain("w4aa").draining
            client.cluster.remove("w4aa", force=True)
            assert client.cluster.transfer_leadership() in ("n2", "n3")
            assert client.cluster.leave(reduce_fault_tolerance=True) == "n1"

    await asyncio.to_thread(blocking)
    await until(lambda: rig.nodes["n1"].left)
