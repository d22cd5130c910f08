"""Sends syslog over TLS: RFC 5424 messages with the length prefix of RFC 5425.

Syslog has no acknowledgements, and the kernel of a stalled receiver still accepts bytes. However, a receiver responds
to a TLS close only after reading all earlier data (RFC 5425, section 4.4), so `settle` closes the connection and
reconnects. TLS runs on a raw socket, because asyncio's transports do not distinguish an acknowledged close from an
abandoned one.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from node.features.audit.storage.stubs import parse_record_time
from node.features.audit.streams.destinations import describe_url_refusal
from node.features.audit.streams.formatter import are_refusals
from node.features.audit.streams.progress import RejectedRecords
from node.features.audit.streams.sink import (
    SinkConfig,
    SinkUnavailable,
    describe_connection_error,
    tls_context,
)
from node.language.steps.url_rules import UrlRefused
from node.worker.connections.resolver import addresses_of, check_addresses, lookup_addresses

_AUDIT: Final = 13 * 8  # The "log audit" facility.
_WARNING, _NOTICE, _INFORMATIONAL = 4, 5, 6
_WRITE_CHUNK_BYTES: Final = 256 * 1024
"""The bytes encrypted per event loop iteration. The socket buffers twice as many, so less than 1 MB is in flight."""
_REJECTION_WAIT_S: Final = 0.2
"""The time to wait for a rejection of the client certificate, which TLS 1.3 sends only after the handshake."""


class SyslogSink:
    """An `AuditSink` for syslog over TLS."""

    confirms = False

    def __init__(self, config: SinkConfig) -> None:
        self._config = config
        host = re.sub("[^!-~]", "", socket.gethostname())[:255] or "-"
        self._origin = f"{host} thaiyyal-node {config.cluster_id or '-'}".encode()
        self._second = (-1, b"")
        self._context: tuple[str, ssl.SSLContext] | None = None
        self._connection: _TlsConnection | None = None
        self._has_settled = False

    def frame_records(self, texts: Sequence[bytes], bodies: Sequence[bytes]) -> Sequence[bytes]:
        """Return length-prefixed messages. Consecutive records with the same time and severity reuse one header."""
        messages, known, head = [], (-1, False), b""
        for text, body, is_refusal in zip(texts, bodies, are_refusals(texts), strict=True):
            kind = parse_record_time(text), is_refusal
            if kind != known:
                known, head = (
                    kind,
                    self._header(_WARNING if is_refusal else _INFORMATIONAL, kind[0], b"record"),
                )
            messages.append(b"%d %b%b" % (len(head) + len(body), head, body))
        return messages

    def frame_mark(self, at: int, body: bytes) -> bytes:
        """Return the length-prefixed message for a mark."""
        message = self._header(_NOTICE, at, b"mark") + body
        return b"%d %b" % (len(message), message)

    def _header(self, severity: int, at: int, kind: bytes) -> bytes:
        second, rest = divmod(at, 1000)
        if second != self._second[0]:
            self._second = second, time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(second)).encode()
        return b"<%d>1 %b.%03dZ %b %b - " % (_AUDIT + severity, self._second[1], rest, self._origin, kind)

    async def send(
        self, texts: Sequence[bytes], messages: Sequence[bytes], mark: Callable[[], bytes]
    ) -> list[RejectedRecords]:
        """Write the messages. The result is always empty, because syslog cannot reject records."""
        await self.send_mark(b"".join(messages))
        return []

    async def send_mark(self, message: bytes) -> None:
        """Write framed data, connecting first if necessary."""
        connection, data = self._connection or await self._connect(), memoryview(message)
        for start in range(0, len(data), _WRITE_CHUNK_BYTES):
            with self._translate_errors("the receiver accepted no data"):
                async with asyncio.timeout(self._config.response_timeout_s):
                    await connection.write(data[start : start + _WRITE_CHUNK_BYTES])
            await asyncio.sleep(0)

    def check(self) -> None:
        """Raise `SinkUnavailable` if the receiver has disconnected."""
        if self._connection is not None:
            with self._translate_errors(""):
                self._connection.check()

    async def settle(self) -> None:
        """Close the connection cleanly to confirm that all data was read, then reconnect."""
        if self._connection is not None:
            with self._translate_errors("the receiver did not read the sent data"):
                async with asyncio.timeout(self._config.response_timeout_s):
                    await self._connection.shutdown()
            await self.close()
        self._has_settled = True
        await self._connect()

    async def close(self) -> None:
        """Close the socket immediately."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def _connect(self) -> _TlsConnection:
        config, address = self._config, self._config.address
        certificate = config.secret(config.spec.certificate_secret)
        if self._context is None or self._context[0] != certificate:
            try:
                self._context = certificate, await asyncio.to_thread(tls_context, config.spec.ca, certificate)
            except ValueError as error:
                raise SinkUnavailable(str(error)) from None
        with self._translate_errors("the receiver did not respond"):
            async with asyncio.timeout(config.response_timeout_s):
                found = await config.admit(False) or await addresses_of(
                    address.host, address.port, lookup_addresses
                )
                check_addresses(address.host, found, config.url_settings)
                plain = await _connect_any(found, address.port, config.response_timeout_s)
                self._connection = connection = _TlsConnection(plain, self._context[1], address.host)
                await connection.handshake()
            await asyncio.sleep(0 if self._has_settled else _REJECTION_WAIT_S)
            connection.check()
        return connection

    @contextlib.contextmanager
    def _translate_errors(self, timeout_message: str) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            raise SinkUnavailable(
                f"{timeout_message or 'the receiver did not respond'} for {self._config.response_timeout_s:g} s"
            ) from None
        except UrlRefused as error:
            raise SinkUnavailable(describe_url_refusal(error)) from None
        except OSError as error:
            may_lack_one = not (self._has_settled or self._config.spec.certificate_secret)
            raise SinkUnavailable(
                describe_connection_error(error, may_lack_certificate=may_lack_one)
            ) from None


class _TlsConnection:
    """A TLS connection on a raw socket. Every method except `close` can raise `OSError`."""

    def __init__(self, plain: socket.socket, context: ssl.SSLContext, host: str) -> None:
        self._plain = plain
        self._loop = asyncio.get_running_loop()
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._in, self._out, server_hostname=host.rstrip("."))

    async def handshake(self) -> None:
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                await self._flush()
                if not await self._receive():
                    raise ConnectionError from None
            else:
                return await self._flush()

    async def write(self, data: memoryview) -> None:
        self.check()
        self._tls.write(data)
        await self._flush()

    def check(self) -> None:
        """Process incoming data without blocking: session tickets, an alert, or a close."""
        try:
            data = self._plain.recv(65536)
        except BlockingIOError:
            data = None
        self._in.write(data or b"")
        if self._has_ended() or data == b"":
            raise ConnectionError

    async def shutdown(self) -> None:
        """Close TLS and wait for the receiver to do so too. A receiver with unread data resets the
        connection instead.
        """
        self.check()
        with contextlib.suppress(ssl.SSLWantReadError):
            self._tls.unwrap()
        await self._flush()
        with contextlib.suppress(OSError):  # The receiver has already closed.
            self._plain.shutdown(socket.SHUT_WR)
        while await self._receive():
            if self._has_ended():
                return
            await asyncio.sleep(0)

    def close(self) -> None:
        self._plain.close()

    def _has_ended(self) -> bool:
        try:
            while self._tls.read(65536):
                pass
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLZeroReturnError:
            pass
        return True

    async def _receive(self) -> bool:
        data = await self._loop.sock_recv(self._plain, 65536)
        self._in.write(data)
        return bool(data)

    async def _flush(self) -> None:
        if data := self._out.read():
            await self._loop.sock_sendall(self._plain, data)


async def _connect_any(addresses: Sequence[str], port: int, within_s: float) -> socket.socket:
    """Connect to the first address that responds. Each gets an equal share of the timeout."""
    failure: OSError = socket.gaierror()
    for address in addresses:
        with contextlib.ExitStack() as undo:
            try:
                plain = undo.enter_context(
                    socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
                )
                plain.setblocking(False)
                plain.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _WRITE_CHUNK_BYTES)
                async with asyncio.timeout(within_s / len(addresses)):
                    await asyncio.get_running_loop().sock_connect(plain, (address, port))
            except OSError as error:
                failure = error
                continue
            undo.pop_all()
            return plain
    raise failure
