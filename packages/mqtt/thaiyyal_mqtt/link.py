"""Runs a paho client on the event loop for the lifetime of one socket. It uses no thread, and never reconnects."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from paho.mqtt import properties
from paho.mqtt.client import Client, MQTTv5, MQTTv311
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes

unconfirmed_max: Final = 20  # In-flight messages, unless the broker allows fewer. Further steps wait.

_KEEPALIVE_S: Final = 30
_CONNECT: Final = 0  # no packet has this id


class Broken(Exception):
    """The broker has not answered."""


class _Client(Client):
    dialled: socket.socket

    def _create_socket(self) -> socket.socket:
        """Return the connected socket. paho would resolve the name again, and use a proxy from the environment."""
        return self.dialled


class Link:
    """One MQTT client connection. The future `ended` resolves to the reason when the connection closes."""

    def __init__(self, client_id: str, *, is_v5: bool, session_s: int, timeout_s: float) -> None:
        properties.readUTF = _read_text
        self._loop = asyncio.get_running_loop()
        self._is_v5, self._session_s, self._timeout_s = is_v5, session_s, timeout_s
        self._answers: dict[int | None, asyncio.Future[Any]] = {}
        self.ended: asyncio.Future[str] = self._loop.create_future()
        self.had_session = False
        self.messages = 0  # The subscriber counts them here.
        self.client = client = _Client(
            CallbackAPIVersion.VERSION2,
            client_id,
            clean_session=None if is_v5 else not session_s,
            protocol=MQTTv5 if is_v5 else MQTTv311,
            reconnect_on_failure=False,
            manual_ack=True,
        )
        client.on_connect = self._on_connect
        client.on_disconnect = self._on_disconnect
        client.on_publish = client.on_subscribe = client.on_unsubscribe = self._on_answer
        client.on_socket_register_write = lambda *_: self._loop.add_writer(
            self._fd, self._do, client.loop_write
        )
        client.on_socket_unregister_write = self._on_written
        client.on_socket_close = self._on_socket_close

    async def connect(self, dialled: socket.socket, prefetch: int) -> Any:
        """Connect, store the broker's limits in `offers`, and return its reason code. Raises Broken."""
        self.client.dialled, self._fd = dialled, dialled.fileno()
        wishes = properties_of(
            PacketTypes.CONNECT, SessionExpiryInterval=self._session_s, ReceiveMaximum=prefetch
        )
        how: dict[str, Any] = (
            {"clean_start": not self._session_s, "properties": wishes} if self._is_v5 else {}
        )
        self._timer = self._loop.call_later(1, self._tick)
        self.client.connect("broker", keepalive=_KEEPALIVE_S, **how)
        self._loop.add_reader(self._fd, self._do, self._read)
        return await self.answer(_CONNECT)

    async def answer(self, packet_id: int | None) -> Any:
        """Wait for the response to the packet that was just queued. Raises Broken."""
        answer = self._answers[packet_id] = self._loop.create_future()
        try:
            messages = -1
            # A response arrives after the messages that the broker has already sent, which can be many.
            while messages != self.messages and not answer.done() and not self.ended.done():
                messages = self.messages
                await asyncio.wait(
                    [answer, self.ended], timeout=self._timeout_s, return_when="FIRST_COMPLETED"
                )
        finally:
            self._answers.pop(packet_id, None)
        if not answer.done():
            self.close("no response in time")
            raise Broken(self.ended.result())
        return answer.result()

    def request_more_data(self) -> None:
        """Send the TCP acknowledgement now. A broker with Nagle's algorithm would wait 40 ms for it."""
        with suppress(OSError, AttributeError):  # The option exists only on Linux.
            self.client.dialled.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def close(self, why: str = "it was closed") -> None:
        if self.ended.done():
            return
        self.ended.set_result(why)
        self._timer.cancel()
        if self.client.socket() is not None:
            self.client.disconnect()
            self.client.loop_write()
            self.client._sock_close()  # Close even if DISCONNECT could not be written.
        self.client.dialled.close()

    def _do(self, work: Callable[[], object]) -> None:
        try:
            work()
        except Exception as error:
            self.close(f"{type(error).__name__}: {error}")

    def _read(self) -> None:
        self.client.loop_read()
        while isinstance(secured := self.client.socket(), ssl.SSLSocket) and secured.pending():
            self.client.loop_read()

    def _tick(self) -> None:
        self._timer = self._loop.call_later(1, self._tick)
        self._do(self.client.loop_misc)

    def _on_connect(self, client: Client, _: object, flags: Any, reason: Any, offers: Any) -> None:
        self.had_session, self.offers = flags.session_present, offers
        self.room = asyncio.Semaphore(
            min(getattr(offers, "ReceiveMaximum", unconfirmed_max), unconfirmed_max)
        )
        client._keepalive = getattr(offers, "ServerKeepAlive", 0) or _KEEPALIVE_S
        self._on_answer(client, None, _CONNECT, reason, None)

    def _on_answer(self, _client: Client, _: object, packet_id: int, reason: Any, _more: object) -> None:
        if answer := self._answers.pop(packet_id, None):
            answer.set_result(reason)

    def _on_disconnect(self, _client: Client, _: object, flags: Any, reason: Any, _more: object) -> None:
        is_told = flags.is_disconnect_packet_from_server and reason.is_failure
        self._loop.call_soon(
            self.close, str(reason).lower() if is_told else "the broker closed the connection"
        )

    def _on_written(self, *_: object) -> None:
        self._loop.remove_writer(self._fd)

    def _on_socket_close(self, *_: object) -> None:
        self._loop.remove_reader(self._fd)


def properties_of(packet: int, **values: object) -> Any:
    """Build the properties of a packet, omitting values that are None."""
    made = properties.Properties(packet)  # type: ignore[no-untyped-call]
    for name, value in values.items():
        if value is not None:
            setattr(made, name, value)
    return made


def _read_text(buffer: bytes, maxlen: int) -> tuple[str, int]:
    """Decode an MQTT string. This replaces paho's decoder, which raises on a byte order mark.

    Brokers forward such strings, so the message would be redelivered forever.
    """
    end = 2 + int.from_bytes(buffer[:2])
    if end > maxlen:
        raise ValueError("a text is longer than its packet")
    return buffer[2:end].decode(errors="replace"), end
