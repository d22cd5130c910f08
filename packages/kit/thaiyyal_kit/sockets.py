"""Connects to addresses that the node allows, and builds the errors for servers that do not respond."""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from thaiyyal import Connection, ConnectionFailed, StepFailed
from thaiyyal_kit import tls
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.retry_after import with_retry_after


class Unanswered(StepFailed):
    """A request was sent, but no response confirmed its outcome."""

    def __init__(self, message: str) -> None:
        super().__init__(message, code="unavailable")


@contextmanager
def writing(what: str) -> Iterator[None]:
    """Convert a missing or oversized response to `outcome_unknown`, so that the step retains its idempotency key."""
    try:
        yield
    except StepFailed as error:
        if not isinstance(error, Unanswered) and error.code != "result_too_large":
            raise
        text = f"{error.message}; {what} may have taken effect: check the server before you retry"
        in_doubt = StepFailed(text, code="outcome_unknown", retryable=error.retryable)
        raise with_retry_after(in_doubt, error.retry_after_s) from error


async def dial(connection: Connection, host: str, port: int, timeout_s: float) -> socket.socket:
    """Connect to an allowed address, and return a non-blocking socket. Raises ConnectionFailed."""

    async def connect(address: str) -> socket.socket:
        made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        try:
            made.setblocking(False)
            made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await asyncio.get_running_loop().sock_connect(made, (address, port))
        except BaseException:
            made.close()
            raise
        return made

    try:
        return await first_of(await connection.reach(host, port), connect, timeout_s)
    except (OSError, OverflowError) as error:
        field = "port" if isinstance(error, ConnectionRefusedError | OverflowError) else "host"
        raise unreached(host, port, error, field=field) from error


async def first_of[T](addresses: list[str], connect: Callable[[str], Awaitable[T]], timeout_s: float) -> T:
    """Try each address in turn with an equal share of the timeout. Raises the last OSError if all fail."""
    failure = OSError("it has no address")
    for address in addresses:
        try:
            async with asyncio.timeout(timeout_s / len(addresses)):
                return await connect(address)
        except OSError as error:
            failure = error
    raise failure


def unreached(host: str, port: int, error: BaseException, *, field: str) -> ConnectionFailed:
    """Return the error for a failed TCP connection, TLS handshake or protocol greeting."""
    for cause in _causes(error):
        if isinstance(cause, ssl.SSLCertVerificationError):
            return no_effect(tls.not_trusted(host, cause.verify_message))
    text = (
        f"{host}, port {port}, was not reached ({reason_of(error)}): check {field}, and that the server runs"
    )
    return no_effect(ConnectionFailed(text, field=field))


def reason_of(error: BaseException) -> str:
    """Return a short description of the error's cause, even if a library has wrapped it."""
    for cause in _causes(error):
        if isinstance(cause, TimeoutError):
            return "no response within timeout_s"
        if isinstance(cause, ssl.SSLError):
            return f"TLS: {getattr(cause, 'reason', None) or cause}"
        if isinstance(cause, ConnectionError) and cause.errno:
            return os.strerror(cause.errno).lower()
    return excerpt(str(error)) or type(error).__name__


def excerpt(said: str | bytes) -> str:
    """Shorten a server's message to one line. It is cut between words, because a partial secret would not be masked."""
    text = said.decode(errors="replace") if isinstance(said, bytes) else said
    words = text[:1000].encode(errors="replace").decode().split()
    return " ".join(words if len(text) <= 1000 else [*words[:-1], "…"])


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(8):
        if error is not None:
            yield error
            error = error.__cause__ or error.__context__
