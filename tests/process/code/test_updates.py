"""Checks that concurrent updates take effect once and get their own replies, while nodes are killed and restarted."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

import pytest

from tests.support.code_packages import deploy
from tests.support.nodes.cluster_load import PATIENT, check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.waiting import until
from thaiyyal import Rejected
from thaiyyal.client import Client

pytestmark = [pytest.mark.shard("code-handlers"), pytest.mark.timeout(400)]

ACCOUNTS, UPDATES, CLIENTS = 50, 1000, 21
PER_EXECUTION, PER_FAULT = 4, 140
SHOP = f"""
    import asyncio
    from pathlib import Path
    from thaiyyal import Rejected, step_type, workflow

    @step_type("book", effect="write", repeatable=True)
    async def book(*, number: int, folder: Path, ctx) -> int:
        with (folder / "ledger").open("a") as file:
            file.write(f"{{number}} {{ctx.idempotency_key}}\\n")
        # The test rations the bookings, so that every fault interrupts running and waiting updates.
        while len(set((folder / "ledger").read_text().splitlines())) > (folder / "allowed").stat().st_size:
            await asyncio.sleep(0.25)
        return number

    @workflow(policy={{"key": "inputs.name"}})
    async def account(ctx, name: str, folder: Path, booked: list[int] = [], restarts: int = 0):
        before = len(booked)

        @ctx.query
        def state() -> dict:
            return {{"booked": booked, "restarts": restarts}}

        @ctx.update
        async def deposit(number: int) -> list[int]:
            nonlocal booked
            if number % 7 == 0:
                booked = [*booked, number]  # The rejection must undo this.
                raise Rejected(f"refused {{number}}")
            booked = [*booked, await ctx.call(book, number=number, folder=folder)]  # Handlers must not overlap.
            return booked

        await ctx.wait_until(lambda: len(booked) >= before + {PER_EXECUTION})
        ctx.restart(booked=booked, restarts=restarts + 1)
"""


def name_of_leader(cluster: Cluster) -> str:
    return cluster.leader().data_dir.name


def kill_leader(cluster: Cluster) -> None:
    kill(cluster, name := name_of_leader(cluster))
    restart(cluster, name)


def restart_follower(cluster: Cluster) -> None:
    name = min(cluster.nodes.keys() - {name_of_leader(cluster)})
    cluster.nodes[name].stop()
    restart(cluster, name)


def kill_all(cluster: Cluster) -> None:
    kill(cluster, *cluster.nodes)
    restart(cluster, *cluster.nodes)


FAULTS = [kill_leader, restart_follower, kill_leader, kill_all, kill_leader]


async def deposit(client: Client, number: int, folder: str) -> Any:
    """Send an update that starts its account if necessary, and return its result or the message of its rejection."""
    name = f"a{number % ACCOUNTS}"
    start = {"inputs": {"name": name, "folder": folder}}
    try:
        return await client.update(f"account/{name}", "deposit", number, key=f"k{number}", start=start)
    except Rejected as error:
        return error.message


async def test_1000_concurrent_updates_take_effect_once_and_get_their_own_replies(tmp_path):
    ledger, allowed = tmp_path / "ledger", tmp_path / "allowed"
    ledger.touch()
    allowed.touch()

    def bookings() -> list[int]:
        """Return one number for each idempotency key in the ledger."""
        return sorted(int(line.split()[0]) for line in set(ledger.read_text().splitlines()))

    with running_cluster(tmp_path / "cluster", voters=3) as cluster:
        with cluster.client() as client:
            deploy(client, SHOP)
        addresses = [node.address for node in cluster.nodes.values()]
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            clients = [
                await stack.enter_async_context(
                    Client(addresses[n % 3 :] + addresses[: n % 3], retry=PATIENT)
                )
                for n in range(CLIENTS)
            ]

            def send_all() -> list[asyncio.Task[Any]]:
                return [
                    group.create_task(deposit(clients[n % CLIENTS], n, str(tmp_path))) for n in range(UPDATES)
                ]

            updates = send_all()
            for number, fault in enumerate(FAULTS, 1):
                allowed.write_bytes(bytes(number * PER_FAULT))
                await until(lambda n=number: len(bookings()) >= (n - 0.3) * PER_FAULT, every_s=0.05)
                assert sum(not each.done() for each in updates) >= 100
                await asyncio.to_thread(fault, cluster)
            allowed.write_bytes(bytes(UPDATES))
            replies = await asyncio.gather(*updates)
            assert await asyncio.gather(*send_all()) == replies
            states = [await clients[0].query(f"account/a{n}", "state") for n in range(ACCOUNTS)]

        accepted = [number for number in range(UPDATES) if number % 7]
        expected = {number: f"refused {number}" for number in range(0, UPDATES, 7)}
        for account, state in enumerate(states):
            booked = state["booked"]
            assert sorted(booked) == [number for number in accepted if number % ACCOUNTS == account]
            assert state["restarts"] == len(booked) // PER_EXECUTION
            expected |= {number: booked[: position + 1] for position, number in enumerate(booked)}
        assert dict(enumerate(replies)) == expected
        assert bookings() == accepted
        check_engines(cluster)
        check_logs(cluster)
