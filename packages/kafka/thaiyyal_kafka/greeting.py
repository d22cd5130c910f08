"""Logs in to one broker and requests the broker list, without using librdkafka.

librdkafka connects to advertised brokers with the password before their addresses can be checked. It also reports a
wrong field only as "all brokers are down". The requests in this module work with Kafka 1.0 and later.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import io
import secrets
import struct
from base64 import b64decode, b64encode
from typing import Any, Final

from thaiyyal_kit.brokers import wrong

answer_bytes_max: Final = 1 << 20
iterations_max: Final = 1_000_000  # The limit for SCRAM. Kafka itself allows 16,384.

_METADATA, _HANDSHAKE, _AUTHENTICATE = (3, 4), (17, 1), (36, 0)  # API key and version.
_VERSIONS: Final = (18, 0)
_UNSUPPORTED_MECHANISM: Final = 33

NO_KAFKA: Final = (OSError, EOFError, ValueError, KeyError, struct.error)
"""The errors that `Greeting` raises if the server disconnects or does not speak the Kafka protocol."""


class NotLetIn(Exception):
    """The user or the password is wrong or missing."""


class Greeting:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def brokers(self, mechanism: str, *, user: str, password: str) -> list[tuple[str, int]]:
        """Log in, and return the brokers' addresses. Raises NotLetIn, ConnectionFailed or one of NO_KAFKA."""
        await self._ask(_VERSIONS, b"")
        if user:
            await self._choose(mechanism)
            if mechanism == "PLAIN":
                await self._show(f"\0{user}\0{password}")
            else:
                await self._scram(f"sha{mechanism[-3:]}", user=user, password=password)
        try:
            await self._ask(_METADATA, struct.pack(">i?", 0, False))
        except EOFError, ConnectionError:
            if user:
                raise
            raise NotLetIn from None  # The broker served only the version request, which needs no login.
        self._number("i")  # throttle time
        listed = [
            (self._number("i"), self._text(), self._number("i"), self._text())
            for _ in range(self._number("i"))
        ]
        return [(host, port) for _id, host, port, _rack in listed]

    async def _choose(self, mechanism: str) -> None:
        await self._ask(_HANDSHAKE, _sized("h", mechanism))
        code = self._number("h")
        if code == _UNSUPPORTED_MECHANISM:
            offered = ", ".join(self._text() for _ in range(self._number("i")))
            raise wrong(
                "mechanism", f"Kafka does not support the mechanism {mechanism}: choose from {offered[:200]}"
            )
        if code:
            raise wrong(
                "user",
                "Kafka does not accept a login on this port: omit user and password, or change the port",
            )

    async def _scram(self, digest: str, *, user: str, password: str) -> None:
        """Log in with SCRAM (RFC 5802, section 3). The library verifies the server's proof during its own login."""
        name, nonce = user.replace("=", "=3D").replace(",", "=2C"), secrets.token_hex(16)
        challenge = await self._show(f"n,,n={name},r={nonce}")
        attributes = dict(part.split("=", 1) for part in challenge.split(","))
        if not attributes["r"].startswith(nonce) or not 4096 <= int(attributes["i"]) <= iterations_max:
            raise ValueError("invalid SCRAM challenge")
        salting = (digest, password.encode(), b64decode(attributes["s"]), int(attributes["i"]))
        key = hmac.digest(await asyncio.to_thread(hashlib.pbkdf2_hmac, *salting), b"Client Key", digest)
        final = f"c=biws,r={attributes['r']}"
        signed = f"n={name},r={nonce},{challenge},{final}".encode()
        signature = hmac.digest(hashlib.new(digest, key).digest(), signed, digest)
        proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        await self._show(f"{final},p={b64encode(proof).decode()}")

    async def _show(self, text: str) -> str:
        await self._ask(_AUTHENTICATE, _sized("i", text))
        if self._number("h"):
            raise NotLetIn
        self._text()  # Skip the error message.
        return self._text("i")

    async def _ask(self, request: tuple[int, int], body: bytes) -> None:
        frame = struct.pack(">hhi", *request, 0) + _sized("h", "thaiyyal") + body
        self._writer.write(len(frame).to_bytes(4) + frame)
        size = int.from_bytes(await self._reader.readexactly(4))
        if size > answer_bytes_max:
            raise ValueError("not a Kafka response")
        self._answer = io.BytesIO((await self._reader.readexactly(size))[4:])

    def _number(self, kind: str) -> Any:
        return struct.unpack(f">{kind}", self._answer.read(struct.calcsize(kind)))[0]

    def _text(self, kind: str = "h") -> str:
        return self._answer.read(max(self._number(kind), 0)).decode()


def _sized(kind: str, text: str) -> bytes:
    return struct.pack(f">{kind}", len(text.encode())) + text.encode()
