"""What all ways to a receiver have in common."""

from __future__ import annotations

import errno
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from node.descriptors import open_memory
from node.features.audit.streams.destinations import StreamDestination
from node.features.audit.streams.progress import RejectedRecords
from node.features.audit.streams.state import AuditStreamSpec
from node.language.steps.base import Settings
from node.worker.http_steps.proxies import Proxies

in_flight_bytes_max: Final = 1_000_000
"""Sent to a receiver and not yet taken by it; the rest waits in the log."""
response_chars_max: Final = 200
"""Of what a receiver says."""


class SinkUnavailable(Exception):
    """Nothing is known to have arrived. `rest_s`: the receiver wants to be left alone for so long."""

    def __init__(self, text: str, retry_after_s: float = 0.0) -> None:
        super().__init__(text)
        self.text = text
        self.retry_after_s = retry_after_s


@dataclass(frozen=True, slots=True, kw_only=True)
class SinkConfig:
    """What an outlet is made of. `secret` gives the present value of one by its name, and raises Away. `admit` looks
    the receiver up, for a proxy or not, where access rules decide on its addresses; else None. It raises Away,
    UrlRefused and OSError."""

    spec: AuditStreamSpec
    address: StreamDestination
    url_settings: Settings
    proxies: Proxies
    cluster_id: str
    secret: Callable[[str], str]
    admit: Callable[[bool], Awaitable[list[str] | None]]
    response_timeout_s: float


class AuditSink(Protocol):
    """To one receiver. After Away it is closed, and another one is made."""

    @property
    def confirms(self) -> bool:
        """What `send` has returned from has arrived. Else only `settle` tells something."""
        ...

    def frame_records(self, texts: Sequence[bytes], bodies: Sequence[bytes]) -> Sequence[bytes]:
        """A message for each record; `bodies` is what it says of them."""
        ...

    def frame_mark(self, at: int, body: bytes) -> bytes:
        """The message of a mark."""
        ...

    async def send(
        self, texts: Sequence[bytes], messages: Sequence[bytes], mark: Callable[[], bytes]
    ) -> list[RejectedRecords]:
        """Hand over the messages of these records. `mark` makes one that a sound receiver takes. Raises Away."""
        ...

    async def send_mark(self, message: bytes) -> None:
        """Raises Away."""
        ...

    def check(self) -> None:
        """Raises Away when the receiver has gone meanwhile."""
        ...

    async def settle(self) -> None:
        """Until the receiver has read all that was sent. Raises Away."""
        ...

    async def close(self) -> None:
        """At once."""
        ...


def tls_context(ca: str, certificate: str) -> ssl.SSLContext:
    """Blocks. `certificate`: ours and its key, in PEM. Raises ValueError, whose text has nothing of either."""
    try:
        context = ssl.create_default_context(cadata=ca or None)
    except (ssl.SSLError, TypeError, ValueError):
        raise ValueError("the authority is no certificate in PEM (-----BEGIN CERTIFICATE-----)") from None
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an authority in the middle may be named
    if certificate:
        with os.fdopen(open_memory("certificate"), "wb") as file:  # OpenSSL reads keys from files only
            file.write(certificate.encode("utf-8", "replace"))
            file.flush()
            try:
                context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")
            except ssl.SSLError:
                text = "the secret with the certificate needs it and its key in PEM, without a password"
                raise ValueError(f"{text}: cat client.crt client.key") from None
    return context


def describe_connection_error(error: BaseException, *, may_lack_certificate: bool) -> str:
    """Why a connection has failed, by the deepest cause; not the error's own text, which may have the address."""
    while error.__cause__ is not None:
        error = error.__cause__
    hint = "; if it wants a certificate: --certificate-secret" if may_lack_certificate else ""
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"its certificate is not accepted ({sanitize_response(error.verify_message)}); "
            "`--ca` names its authority"
        )
    if isinstance(error, ssl.SSLError):
        reason = (getattr(error, "reason", None) or "no reason").lower().replace("_", " ")
        return (
            "it speaks no TLS at this port"
            if reason == "wrong version number"
            else f"TLS has failed ({reason}){hint}"
        )
    if isinstance(error, socket.gaierror):
        return "its name is not found"
    if isinstance(error, OSError) and error.errno not in (None, errno.ECONNRESET, errno.EPIPE):
        return os.strerror(error.errno or 0).lower()
    return f"it has closed the connection{hint}"


def sanitize_response(text: str, secret: str = "", path_and_query: str = "") -> str:
    """What a receiver has said, as one short line without the secret, the path and the query that it was sent."""
    for part in (secret, *secret.split()[-1:], path_and_query, *path_and_query.split("?", 1)):
        text = text.replace(part, "…") if part not in ("", "/") else text
    line = "".join(char for char in " ".join(text.split())[: response_chars_max + 1] if char.isprintable())
    return line if len(line) <= response_chars_max else line[:response_chars_max] + "…"
