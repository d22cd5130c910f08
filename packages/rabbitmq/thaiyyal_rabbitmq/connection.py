"""The connection to RabbitMQ.

Steps share one socket. Each trigger has its own, so that it can still read when a full broker blocks publishers.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final
from urllib.parse import quote

import aio_pika
from aio_pika.abc import AbstractChannel
from aiormq import exceptions
from aiormq.connection import TransportFactory
from yarl import URL

from thaiyyal import ConnectionFailed, StepFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.brokers import _Broker
from thaiyyal_kit.effects import before_write, no_effect
from thaiyyal_kit.tls import SAID
from thaiyyal_rabbitmq.decoding import read_leniently

channels_max: Final = 64  # The limit for unconfirmed messages. Further steps wait.

_HEARTBEAT_S: Final = 15  # After two or three missed heartbeats, the broker requeues a node's messages.
_BROKEN: Final = (exceptions.AMQPError, OSError, RuntimeError, StopAsyncIteration)


class Broken(Exception):
    """The broker has not answered."""


class RabbitMQ(_Broker):
    """A RabbitMQ broker, accessed over AMQP 0-9-1.

    Attributes:
        port: The port. Defaults to 5671, or 5672 without TLS.
        user: The user name. Without it, the client certificate is used, or else RabbitMQ's `guest` user.
        vhost: The virtual host.
    """

    vhost: str = "/"

    def addresses(self) -> Sequence[tuple[str, int]]:
        return [(self.host, self.port or (5672 if self.tls == "off" else 5671))]

    async def open(self) -> None:
        self.prepare()
        read_leniently()
        self._idle: list[AbstractChannel] = []
        self._room = asyncio.Semaphore(channels_max)
        self._renewing = asyncio.Lock()
        self._shared = await self._connect("thaiyyal")

    async def close(self) -> None:
        await self._hang_up(self._shared)

    async def test(self) -> str:
        async with self.own("thaiyyal test") as link:
            assert link.transport is not None
            about = link.transport.connection.server_properties
            return f"{about.get('product')!s} {about.get('version')!s}, {SAID[self.tls]}"

    @asynccontextmanager
    async def own(self, name: str) -> AsyncIterator[aio_pika.Connection]:
        """Yield a dedicated connection, which the broker lists under `name`."""
        link = await self._connect(name)
        try:
            yield link
        finally:
            await self._hang_up(link)

    @asynccontextmanager
    async def channel(self) -> AsyncIterator[AbstractChannel]:
        """Lend a channel to a single step, because a wrong exchange closes it and fails all its pending messages."""
        async with self._room:
            try:
                async with self.asking():
                    with before_write():
                        channel = await self._free_channel()
            except Broken as error:
                text = f"{self.host} does not accept messages ({error}): it may be short of memory or disk"
                raise no_effect(ConnectionFailed(text)) from None
            try:
                yield channel
            finally:
                self._idle.append(channel)

    @asynccontextmanager
    async def asking(self) -> AsyncIterator[None]:
        """Apply `timeout_s` to the block.

        Raises StepFailed if the broker refuses, and Broken if it does not respond.
        """
        try:
            async with asyncio.timeout(self.timeout_s):
                yield
        except exceptions.ChannelNotFoundEntity as error:
            raise no_effect(
                StepFailed(f"{_said(error)}: create it, or correct the name", code="not_found")
            ) from None
        except exceptions.ChannelAccessRefused as error:
            text = f"{_said(error)}: check the user's permissions"
            raise no_effect(StepFailed(text, code="permission_denied", retryable=False)) from None
        except _BROKEN as error:
            raise Broken("no response in time" if isinstance(error, TimeoutError) else str(error)) from error
        except asyncio.CancelledError:
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            # The library cancels waiting callers when the connection closes.
            raise Broken("the connection has ended") from None

    async def _free_channel(self) -> AbstractChannel:
        async with self._renewing:
            if self._shared.transport is None or not self._shared.transport.connection.is_opened:
                await self._hang_up(self._shared)
                self._shared, self._idle = await self._connect("thaiyyal"), []
        while self._idle:
            if not (channel := self._idle.pop()).is_closed:
                return channel
        return await self._shared.channel(on_return_raises=True)

    async def _connect(self, name: str) -> aio_pika.Connection:
        how = "external" if self.certificate and not self.user else "plain"
        user, password, vhost = (
            quote(each or "", safe="") for each in (self.user, self.password, self.vhost)
        )
        url = URL(f"amqp://{user}:{password}@broker/{vhost}", encoded=True)  # `_Dialled` knows the host
        link = aio_pika.Connection(url.with_query(heartbeat=_HEARTBEAT_S, auth=how, name=name))
        link.kwargs["transport_factory"] = _Dialled(await self.streams(*self.addresses()[0]))
        try:
            await link.connect(self.timeout_s)
        except BaseException as error:
            await link.close()
            if isinstance(error, exceptions.ProbableAuthenticationError | exceptions.AuthenticationError):
                raise self.not_let_in() from None
            if "Connection.OpenOk" in str(error):
                text = (
                    f"{self.host} does not open the virtual host {self.vhost}: check its name and permissions"
                )
                raise ConnectionFailed(text, field="vhost") from None
            if isinstance(error, _BROKEN):
                raise self.hung_up() from None
            raise
        return link

    async def _hang_up(self, link: aio_pika.Connection) -> None:
        with suppress(Broken):
            async with self.asking():
                await link.close()


class _Dialled(TransportFactory):
    def __init__(self, streams: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> None:
        self._streams = streams

    async def create(self, url: URL, **_: Any) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        return self._streams


def check_names(**names: str | None) -> None:
    for field, name in names.items():
        if name and len(name.encode(errors="replace")) > 255:
            raise invalid(f"{field} is too long: AMQP allows 255 bytes")


def _said(error: Exception) -> str:
    return f"RabbitMQ says: {str(error.args[-1]).partition(' - ')[2]}"
