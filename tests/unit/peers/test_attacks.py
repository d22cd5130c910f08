"""Tests that unauthenticated TLS clients on the cluster port get no peer connection and do not block nodes."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from node.identity.tls_contexts import joining_context
from node.peers import TrafficClass
from tests.unit.peers.rig import End, ends, mesh, quick
from tests.waiting import until

TASK = TrafficClass.TASK
ANYBODY = joining_context(None)  # TLS 1.3, no certificate, trusts whoever answers
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@asynccontextmanager
async def calling(end: End, context: ssl.SSLContext | None = ANYBODY) -> AsyncIterator[Connection]:
    host, port = end.address.split(":")
    reader, writer = await asyncio.open_connection(
        host, port, ssl=context, server_hostname="" if context is not None else None
    )
    try:
        yield reader, writer
    finally:
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()


async def read_until_closed(reader: asyncio.StreamReader) -> bytes:
    heard = b""
    async with asyncio.timeout(10):
        with contextlib.suppress(OSError):
            while chunk := await reader.read(65536):
                heard += chunk
    return heard


async def assert_accepts_nodes(end: End) -> None:
    """Assert that a node of the cluster can still connect."""
    other = End(mesh("zz", tls=True, settings=end.mesh.settings), TASK)
    try:
        other.mesh.set_address(end.mesh.node_id, end.address)
        other.mesh.want(end.mesh.node_id, TASK)
        await until(lambda: other.mesh.is_up(end.mesh.node_id, TASK))
    finally:
        await other.mesh.close()


@pytest.mark.parametrize("said", [b"", b"GET /cluster/ca HTTP/1.1\r\nX: ", b"\x00" * 100])
async def test_a_client_that_sends_no_request_after_the_handshake_is_disconnected(said: bytes) -> None:
    settings = quick(handshake_timeout_s=0.2, hello_timeout_s=0.1)
    async with ends("a", tls=True, settings=settings) as (a,), calling(a) as (reader, writer):
        writer.write(said)
        answer = await read_until_closed(reader)
        assert answer == b"" or answer.startswith(b"HTTP/1.0 400")
        await assert_accepts_nodes(a)


async def test_idle_anonymous_connections_are_limited_and_nodes_can_still_connect() -> None:
    settings = quick(strangers_max=4)
    async with ends("a", tls=True, settings=settings) as (a,), contextlib.AsyncExitStack() as crowd:
        callers = [await crowd.enter_async_context(calling(a)) for _ in range(12)]
        for reader, _ in callers[:8]:
            assert await read_until_closed(reader) == b"", "the oldest are closed"
        assert len(a.mesh._port._pending._silent) == 4
        await assert_accepts_nodes(a)


async def test_plain_text_and_old_tls_get_nothing() -> None:
    old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    old.check_hostname, old.verify_mode = False, ssl.CERT_NONE
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    async with ends("a", tls=True) as (a,):
        async with calling(a, None) as (reader, writer):
            writer.write(b"GET /cluster/ca HTTP/1.1\r\nHost: a\r\n\r\n")
            assert b"CERTIFICATE" not in await read_until_closed(reader)
        with pytest.raises((ssl.SSLError, ConnectionError)):
            async with calling(a, old):
                pass
        await assert_accepts_nodes(a)


@pytest.mark.parametrize("path", ["/cluster/link", "/cluster/gossip", "/cluster/trust", "/", "/v1/status"])
async def test_without_a_certificate_only_joining_is_allowed(path: str) -> None:
    async with ends("a", tls=True) as (a,), calling(a) as (reader, writer):
        writer.write(
            f"POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode()
        )
        status = (await read_until_closed(reader)).split(b" ", 2)[1]
        assert status in (b"403", b"404", b"405")


async def test_a_request_that_claims_to_be_huge_takes_no_memory() -> None:
    async with ends("a", tls=True) as (a,), calling(a) as (reader, writer):
        writer.write(
            b"POST /cluster/join HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999999999\r\n\r\n" + b"x" * 4096
        )
        assert (await read_until_closed(reader)).split(b" ", 2)[1] in (b"404", b"413")
