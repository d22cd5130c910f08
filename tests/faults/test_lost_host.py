"""Tests the Python client against hosts that go silent without closing or refusing connections.

The hosts of a lost region behave like this.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field, replace
from socket import create_server, socket

import pytest
from aiohttp import web

from tests.support.rigs.regions_rig import LabRefused, Network, enter, network
from thaiyyal import Unreachable
from thaiyyal._transport.connection import ClusterConnection, RetrySettings

HASTY = RetrySettings(
    liveness_check_after_s=0.05, connect_timeout_s=1.0, response_timeout_s=600.0, attempts_max=2
)
"""Settings with a single retry, which therefore has to reach a live host. A slow response never times out."""


@dataclass
class Hosts:
    """Three hosts that respond with their number after `pause_s`."""

    net: Network
    headers: dict[str, str]
    addresses: list[str] = field(default_factory=list)
    asked: list[tuple[int, str]] = field(default_factory=list)  # host, idempotency key
    pause_s: float = 0.0

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse:
        host = int(request.host.partition(":")[0].rpartition(".")[2])
        if request.path == "/events":
            stream = web.StreamResponse(headers=self.headers)
            await stream.prepare(request)
            for pause_s in (0.2, 600.0):
                await stream.write(b'event: step\ndata: {"host": %d}\n\n' % host)
                await asyncio.sleep(pause_s)
            return stream
        self.asked.append((host, request.headers["Idempotency-Key"]))
        await asyncio.sleep(self.pause_s)
        return web.json_response(host, headers=self.headers)


@pytest.fixture(scope="module")
def net() -> Iterator[Network]:
    with contextlib.ExitStack() as stack:
        try:
            made = stack.enter_context(network(3, seed=1))
        except LabRefused as error:
            pytest.skip(f"hosts of their own are not possible here: {error}")
        yield made


def listening(net: Network, host: int) -> socket:
    enter(os.open(net.namespace(host), os.O_RDONLY))
    try:
        return create_server((net.address(host), 0))
    finally:
        enter(os.open(net.namespace(net.client), os.O_RDONLY))


@contextlib.asynccontextmanager
async def served(
    net: Network, *, region: bool = True, retry: RetrySettings = HASTY
) -> AsyncIterator[tuple[Hosts, ClusterConnection]]:
    hosts = Hosts(net, {"X-Thaiyyal-Region": "eu-west"} if region else {})
    runner = web.ServerRunner(web.Server(hosts.answer), shutdown_timeout=0.1)
    await runner.setup()
    for host in net.hosts:
        listener = listening(net, host)
        await web.SockSite(runner, listener).start()
        hosts.addresses.append("http://{}:{}".format(*listener.getsockname()))
    connection = ClusterConnection(hosts.addresses, token="t", tenant=None, ca=None, retry=retry)
    try:
        yield hosts, connection
    finally:
        net.power(net.hosts, on=True)
        await connection.close()
        await runner.cleanup()


@pytest.mark.parametrize("is_first", [False, True])
async def test_calls_to_a_silent_host_fail_over_to_a_live_one(net: Network, is_first: bool) -> None:
    async with served(net) as (hosts, connection), asyncio.timeout(60):
        if not is_first:
            assert await connection.call("POST", "/", key="before") == 1
        net.power([1, 2], on=False)
        assert await asyncio.gather(*(connection.call("POST", "/", key=key) for key in "ab")) == [3, 3]
        assert sorted(hosts.asked[-2:]) == [(3, "a"), (3, "b")]


async def test_a_stream_may_be_idle_but_ends_when_its_host_goes_silent(net: Network) -> None:
    async with (
        served(net, retry=replace(HASTY, connect_timeout_s=0.5)) as (hosts, connection),
        contextlib.aclosing(connection.events(hosts.addresses[0], "/events", {})) as stream,
    ):
        assert [await anext(stream), await anext(stream)] == [("step", {"host": 1})] * 2
        net.power([1], on=False)
        following = asyncio.ensure_future(anext(stream))
        await asyncio.wait([following], timeout=30)
        assert not following.cancel()
        assert isinstance(following.exception(), TimeoutError)


async def test_a_host_that_is_only_slow_is_waited_for(net: Network) -> None:
    async with served(net) as (hosts, connection):
        hosts.pause_s = 1.3
        assert await connection.call("POST", "/", key="a") == 1
        assert hosts.asked == [(1, "a")]


@pytest.mark.parametrize(("region", "repeatable"), [(False, True), (True, False)])
async def test_the_client_waits_for_the_response_without_regions_or_if_it_cannot_retry(
    net: Network, region: bool, repeatable: bool
) -> None:
    retry = RetrySettings(liveness_check_after_s=0.01, connect_timeout_s=0.2, attempts_max=2)
    async with served(net, region=region, retry=retry) as (hosts, connection):
        await connection.call("POST", "/", key="before")
        net.power([1], on=False)
        asyncio.get_running_loop().call_later(0.5, lambda: net.power([1], on=True))
        assert await connection.call("POST", "/", key="a", repeatable=repeatable) == 1
        assert hosts.asked == [(1, "before"), (1, "a")]


async def test_a_call_fails_when_all_hosts_are_silent(net: Network) -> None:
    retry = RetrySettings(
        liveness_check_after_s=0.01, connect_timeout_s=0.2, response_timeout_s=600.0, attempts_max=2
    )
    async with served(net, retry=retry) as (hosts, connection), asyncio.timeout(60):
        await connection.call("POST", "/", key="before")
        net.power(net.hosts, on=False)
        with pytest.raises(Unreachable) as caught:
            await connection.call("POST", "/", key="a")
        assert caught.type is Unreachable
        assert all(address in str(caught.value) for address in hosts.addresses), caught.value
