"""An HTTP client for an RFC 3161 timestamp authority (TSA), which certifies that a digest existed at a given time."""

from __future__ import annotations

import asyncio
import os
import secrets
from typing import Final

import aiohttp
from msgspec import Struct
from yarl import URL

from node.errors import Unavailable
from node.features.audit.log.timestamps.rfc3161 import TimestampInvalid, encode_request
from node.features.audit.log.verification.timestamp_verifier import verify_timestamp
from thaiyyal._tls import system_context

TIMEOUT_S: Final = 20.0
"""The timeout of a whole request. Public authorities take about a second."""
_RESPONSE_BYTES_MAX: Final = 64 * 1024  # A response with three RSA certificates has 6 kB.
_HEADERS: Final = {
    "Content-Type": "application/timestamp-query",
    "Accept": "application/timestamp-reply",
    "Accept-Encoding": "identity",
}


class GrantedTimestamp(Struct, frozen=True):
    """A timestamp that an authority has issued."""

    answer: bytes
    """The raw `TimeStampResp`."""
    at_ms: int
    """The authority's time, in Unix milliseconds."""


def validate_tsa_url(url: str) -> None:
    """Raise `ValueError` for an invalid authority URL. The message omits the URL, which may contain a password."""
    try:
        parsed = URL(url)
        is_good = parsed.scheme in ("http", "https") and bool(parsed.host) and parsed.port != 0
    except ValueError:
        is_good = False
    if not is_good or not url.isprintable() or " " in url:
        raise ValueError(
            "a timestamp authority must be a URL such as https://tsa.example.org or http://HOST:PORT/PATH"
        )


async def fetch_timestamp(url: str, digest: bytes, *, timeout_s: float = TIMEOUT_S) -> GrantedTimestamp:
    """Request a timestamp for a SHA-256 digest, without retrying. The digest is not hashed again.

    `url` must have passed `validate_tsa_url`. Raises `Unavailable`, whose message reveals only the scheme, host and
    port of the URL.
    """
    authority = f"the timestamp authority {URL(url).origin()}"
    nonce = secrets.randbits(63)
    try:
        async with asyncio.timeout(timeout_s):
            body = await _post(url, encode_request(digest, nonce), authority)
    except TimeoutError:
        raise Unavailable(f"{authority} did not respond within {timeout_s:g} s") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        # The original error may contain the URL.
        raise Unavailable(f"{authority} {_describe_error(error)}") from None
    try:
        token = verify_timestamp(body, digest, ())  # An invalid timestamp would stay in the archive forever.
        if token.nonce != nonce:
            raise TimestampInvalid("it is the response to another request (the nonce does not match)")
    except TimestampInvalid as error:
        raise Unavailable(f"the response from {authority} is invalid: {error}") from None
    return GrantedTimestamp(body, token.at_ms)


async def _post(url: str, request: bytes, authority: str) -> bytes:
    async with (
        aiohttp.ClientSession(trust_env=True, auto_decompress=False) as session,
        session.post(
            url, data=request, headers=_HEADERS, allow_redirects=False, ssl=system_context()
        ) as response,
    ):
        if response.status != 200:
            hint = ": use the URL that it redirects to" if 300 <= response.status < 400 else ""
            raise Unavailable(f"{authority} returned status {response.status}{hint}")
        body = b""
        async for part in response.content.iter_chunked(_RESPONSE_BYTES_MAX):
            body += part
            if len(body) > _RESPONSE_BYTES_MAX:
                raise Unavailable(f"{authority} returned more than {_RESPONSE_BYTES_MAX // 1024} kB")
        return body


def _describe_error(error: Exception) -> str:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        reason = getattr(error.certificate_error, "verify_message", "it cannot be verified")
        return (
            f"has a TLS certificate that is not trusted ({reason}): set SSL_CERT_FILE to its CA certificate"
        )
    if isinstance(error, aiohttp.ClientSSLError):
        return "does not use TLS: check whether its URL should start with http://"
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return "cannot be reached: its host name cannot be resolved"
    if isinstance(error, aiohttp.ClientConnectorError):
        return "cannot be reached" + (f": {os.strerror(error.errno)}" if error.errno else "")
    return f"sent an incomplete response ({type(error).__name__})"
