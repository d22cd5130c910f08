"""TLS client contexts that verify a server's certificate chain and host name as curl does.

Python's default context sets `VERIFY_X509_STRICT`, which rejects many private CAs, such as one that a plain
`openssl req -x509` creates. Pass one of these contexts to every library that would otherwise use the default.
"""

from __future__ import annotations

import os
import ssl
from functools import cache
from typing import Final

VERIFY_FLAGS: Final = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
"""The verification flags of every client. They allow the trusted CA to be an intermediate one."""


def client_context(
    *, cafile: str | os.PathLike[str] | None = None, cadata: str | None = None
) -> ssl.SSLContext:
    """Return a new context that trusts `cafile` and `cadata`, or by default the system's CAs or `SSL_CERT_FILE`."""
    context = ssl.create_default_context(cafile=cafile, cadata=cadata)
    context.verify_flags = VERIFY_FLAGS
    return context


@cache
def system_context() -> ssl.SSLContext:
    """Return the shared context for HTTPS requests that trust the system's CAs. The first call reads them."""
    context = client_context()
    context.set_alpn_protocols(["http/1.1"])
    return context
