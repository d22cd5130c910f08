"""Logs in at one broker and asks it for the others, without the library.

librdkafka dials the brokers that it is told of, with the password, before it lets us see their names; and of a wrong
field it only says that all brokers are down. The requests here are understood from Kafka 1.0 on.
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
iterations_max: Final = 1_000_000  # of SCRAM; Kafka itself allows 16,384

_METADATA, _HANDSHAKE, _AUTHENTICATE = (3, 4), (17, 1), (36, 0)  # key and version
_VERSIONS: Final = (18, 0)
_UNSUPPORTED_MECHANISM: Final = 33

NO_KAFKA: Final = (OSError, EOFError, ValueError, KeyError, struct.error)
"""What a greeting raises if the other side hangs up, or says something else."""


class NotLetIn(Exception):
    """User or password are wrong, or missing."""


class Greeting:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def brokers(self, mechanism: str, *, user: str, password: str) -> list[tuple[str, int]]:
        """Raises NotLetIn, ConnectionFailed, and NO_KAFKA."""
        await self._ask(_VERSIONS, b"")
        if user:
            await self._choose(mechanism)
            if mechanism == "PLAIN":
                await self._show(f"\0{user}\0{password}")
            else:
                await self._scram(f"sha{mechanism[-3:]}", user=user, password=password)
        try:
            await self._ask(_METADATA, struct.pack(">i?", 0, False))
        except (EOFError, ConnectionError):
            if user:
                raise
            raise NotLetIn from None  # it has told its versions, as it does to everybody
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
            raise wrong("mechanism", f"Kafka offers no login by {mechanism}: choose from {offered[:200]}")
        if code:
            raise wrong(
                "user", "Kafka takes no login at this port: leave user and password out, or change the port"
            )

    async def _scram(self, digest: str, *, user: str, password: str) -> None:
        """RFC 5802, section 3. The server's own proof is left to the library, which logs in anew."""
        name, nonce = user.replace("=", "=3D").replace(",", "=2C"), secrets.token_hex(16)
        challenge = await self._show(f"n,,n={name},r={nonce}")
        told = dict(part.split("=", 1) for part in challenge.split(","))
        if not told["r"].startswith(nonce) or not 4096 <= int(told["i"]) <= iterations_max:
            raise ValueError("no challenge of SCRAM")
        salting = (digest, password.encode(), b64decode(told["s"]), int(told["i"]))
        key = hmac.digest(await asyncio.to_thread(hashlib.pbkdf2_hmac, *salting), b"Client Key", digest)
        final = f"c=biws,r={told['r']}"
        signed = f"n={name},r={nonce},{challenge},{final}".encode()
        signature = hmac.digest(hashlib.new(digest, key).digest(), signed, digest)
        proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        await self._show(f"{final},p={b64encode(proof).decode()}")

    async def _show(self, text: str) -> str:
        await self._ask(_AUTHENTICATE, _sized("i", text))
        if self._number("h"):
            raise NotLetIn
        self._text()  # of the error
        return self._text("i")

    async def _ask(self, request: tuple[int, int], body: bytes) -> None:
        frame = struct.pack(">hhi", *request, 0) + _sized("h", "thaiyyal") + body
        self._writer.write(len(frame).to_bytes(4) + frame)
        size = int.from_bytes(await self._reader.readexactly(4))
        if size > answer_bytes_max:
            raise ValueError("no answer of Kafka")
        self._answer = io.BytesIO((await self._reader.readexactly(size))[4:])

    def _number(self, kind: str) -> Any:
        return struct.unpack(f">{kind}", self._answer.read(struct.calcsize(kind)))[0]

    def _text(self, kind: str = "h") -> str:
        return self._answer.read(max(self._number(kind), 0)).decode()


def _sized(kind: str, text: str) -> bytes:
    return struct.pack(f">{kind}", len(text.encode())) + text.encode()
