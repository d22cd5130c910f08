"""The connection to an MQTT broker. Steps share one client; each trigger has its own, with a session."""

from __future__ import annotations

import asyncio
import hashlib
import re
import socket
import ssl
import uuid
from collections.abc import Sequence
from typing import Any, Final, Literal

from thaiyyal import ConnectionFailed
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.brokers import _Broker, no_handshake, wrong
from thaiyyal_kit.sockets import dial
from thaiyyal_kit.tls import SAID
from thaiyyal_mqtt.link import Broken, Link

_NO_CHARACTERS: Final = "".join(chr(plane << 16 | last) for plane in range(17) for last in (0xFFFE, 0xFFFF))
_FORBIDDEN: Final = re.compile(f"[\\x00-\\x1f\\x7f-\\x9f\\ud800-\\udfff\\ufdd0-\\ufdef{_NO_CHARACTERS}]")


class Mqtt(_Broker):
    """An MQTT broker.

    Attributes:
        port: The port. Defaults to 8883, or 1883 without TLS.
        protocol: The MQTT version. `v3.1.1` has no headers, and does not report rejected messages.
        client_prefix: The prefix of the client IDs. 15 characters are appended to it.
    """

    protocol: Literal["v5", "v3.1.1"] = "v5"
    client_prefix: str = "thaiyyal"

    @property
    def is_v5(self) -> bool:
        return self.protocol == "v5"

    def addresses(self) -> Sequence[tuple[str, int]]:
        return [(self.host, self.port or (1883 if self.tls == "off" else 8883))]

    async def open(self) -> None:
        self.prepare()
        self._renewing = asyncio.Lock()
        self._shared = await self.connect(self.link())

    async def close(self) -> None:
        self._shared.close()

    async def test(self) -> str:
        (await self.connect(self.link())).close()
        return f"MQTT {self.protocol[1:]}, {SAID[self.tls]}"

    async def shared(self) -> Link:
        async with self._renewing:
            if self._shared.ended.done():
                self._shared = await self.connect(self.link())
        return self._shared

    def link(self, session: str = "", session_s: int = 0) -> Link:
        """Return an unconnected client. The same `session` always gives the same client id."""
        name = self.client_prefix + hashlib.sha256(session.encode() or uuid.uuid4().bytes).hexdigest()[:15]
        return Link(name, is_v5=self.is_v5, session_s=session_s, timeout_s=self.timeout_s)

    async def connect(self, link: Link, prefetch: int = 1) -> Link:
        """Connect the client to the broker, and return it. Raises ConnectionFailed."""
        link.client.username_pw_set(self.user or None, self.password or None)
        dialled = await dial(self, *self.addresses()[0], self.timeout_s)
        if self.tls_context is not None:
            dialled = await asyncio.to_thread(self._secured, self.tls_context, dialled)
        try:
            reason = await link.connect(dialled, prefetch)
            if reason.is_failure:
                raise self._refusal(reason)
        except Broken:
            raise self.hung_up() from None
        except BaseException:
            link.close()
            raise
        return link

    def _secured(self, context: ssl.SSLContext, dialled: socket.socket) -> ssl.SSLSocket:
        dialled.settimeout(self.timeout_s)
        try:
            return context.wrap_socket(dialled, server_hostname=self.host)
        except OSError as error:
            raise no_handshake(self.host, error) from None

    def _refusal(self, reason: Any) -> ConnectionFailed:
        match str(reason):
            case "Bad user name or password" | "Not authorized":
                return self.not_let_in()
            case "Unsupported protocol version":
                return wrong("protocol", f"{self.host} does not speak MQTT {self.protocol}: choose the other")
            case "Client identifier not valid":
                return wrong(
                    "client_prefix", f"{self.host} refuses our client id: use a prefix that it accepts"
                )
        return ConnectionFailed(f"{self.host} rejected the connection: {str(reason).lower()}")


def checked_text(text: str, field: str) -> str:
    """Return the text if MQTT allows it. An invalid string makes the broker disconnect the client that steps share."""
    if _FORBIDDEN.search(text) or len(text.encode()) > 65_535:
        raise invalid(f"{field}: MQTT allows strings of up to 65,535 bytes without control characters")
    return text
