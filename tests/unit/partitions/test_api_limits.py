"""A partition whose requests pile up, as they do without a quorum, leaves the others a part of the API's limits."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import MISSING, fields, replace

import pytest

from node.api.auth.authentication import Authenticator
from node.api.call import Call
from node.api.dependencies import ApiDependencies
from node.api.responses.event_streams import event_stream
from node.api.responses.replies import AnyReply, Reply
from node.api.router import Route
from node.api.server import ApiServer
from node.api.settings import ApiSettings
from node.authorization.permissions import Permission
from node.cluster.partitions.directory import Directory, Partition, TenantPlacement
from node.coordinator.loop_share import LONG_SLICE_UNITS, SLICE_UNITS, LoopShare
from node.features.graphql.background import GraphqlJobLimit
from tests.waiting import until

BUSY = Partition(1, "busy")


@Route("POST /v1/body", "body", Permission.READ, {200: "Body"})
async def body(call: Call) -> AnyReply:
    return Reply(await call.body())


@Route("POST /v1/stream", "stream", Permission.READ, {200: "Stream"})
async def stream(call: Call) -> AnyReply:
    async def events() -> AsyncIterator[bytes]:
        await asyncio.Event().wait()
        yield b""

    return event_stream(call, events())


class Served:
    """An API with the tenant `default` in `default`, and the tenant `busy` in `busy`."""

    def __init__(self, **limits: int) -> None:
        required = [
            each for each in fields(ApiDependencies) if each.default is each.default_factory is MISSING
        ]
        node = ApiDependencies(
            **dict.fromkeys(each.name for each in required)
            | {
                "settings": ApiSettings(port=0, **limits),
                "authenticator": Authenticator(open_to_all=True),
                "report_call": lambda call: None,
            }
        )
        node.partitions.update(Directory({"busy": BUSY}, {"busy": TenantPlacement("busy", 1)}))
        self.api = ApiServer(node, [body, stream], bytes)
        self.api.add_partition(replace(node, partition=BUSY, loop_share=LoopShare(node.loop_share)), None)
        self.busy = self.api.routing.servers["busy"]
        self.writers: list[asyncio.StreamWriter] = []

    async def __aenter__(self) -> Served:
        self.address = await self.api.start()
        return self

    async def __aexit__(self, *error: object) -> None:
        for writer in self.writers:
            writer.close()
        await self.api.close(0.1)

    async def send(self, tenant: str, path: str, size: int = 0) -> tuple[int, bool]:
        """Send a request without its body. Return the first status, and whether the connection stays open."""
        reader, writer = await asyncio.open_connection(*self.address)
        self.writers.append(writer)
        head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nX-Thaiyyal-Tenant: {tenant}\r\n"
        writer.write(f"{head}Expect: 100-continue\r\nContent-Length: {size}\r\n\r\n".encode())
        response = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 10)
        if response.startswith(b"HTTP/1.1 100"):
            writer.write(b"x" * size * (tenant != "busy"))
            if tenant == "busy" and self.busy.bodies.memory.used == size * len(self.writers):
                return 200, True  # The server waits for the body.
            response = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 10)
        return int(response[9:12]), b"connection: close" not in response.lower()


@pytest.mark.parametrize(
    ("limit", "path", "size"),
    [
        ({"connections_max": 2}, "/v1/body", 0),
        ({"streams_max": 2}, "/v1/stream", 0),
        ({"bodies_bytes_total_max": 20}, "/v1/body", 10),
    ],
)
async def test_a_partition_that_has_used_up_a_limit_leaves_another_its_share(limit, path, size) -> None:
    async with Served(**limit) as served:
        statuses = [(await served.send(tenant, path, size))[0] for tenant in ("busy",) * 3 + ("default",)]
        assert statuses == [200, 200, 429, 200]


async def test_a_rejected_connection_is_closed_and_a_closed_one_is_no_longer_counted() -> None:
    async with Served(connections_max=1) as served:
        assert await served.send("busy", "/v1/body") == (200, True)
        assert await served.send("busy", "/v1/body") == (429, False)
        served.writers[0].close()
        await until(lambda: not served.api.connections)
        assert await served.send("busy", "/v1/body") == (200, True)


async def test_a_request_shortens_the_slices_of_the_other_partitions_only() -> None:
    async with Served() as served:
        shares = served.api.node.loop_share, served.busy.node.loop_share
        for share in shares:
            share._clock = float
        await served.send("default", "/v1/body")
        assert [share.slice_units for share in shares] == [LONG_SLICE_UNITS, SLICE_UNITS]


async def test_each_partition_counts_its_own_graphql_requests() -> None:
    async with Served() as served:
        assert served.busy.singleton(GraphqlJobLimit) is not served.api.singleton(GraphqlJobLimit)
