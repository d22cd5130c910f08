"""Parses the address of a node. Commands do this without loading the HTTP library."""

from __future__ import annotations

import re
from typing import Final

from thaiyyal._transport.credentials import is_loopback_host

DEFAULT_ADDRESS: Final = "http://127.0.0.1:7410"
_HOST_PORT: Final = re.compile(r"(\[[^\s/?#@\]]+\]|[^\s:/?#@\\\[\]]+)(?::([0-9]{0,5}))?", re.ASCII)


def normalize_address(address: str) -> str:
    """Convert `host`, `host:port`, a port or a URL to a URL with an explicit port.

    As on nodes, the scheme defaults to HTTPS, or to HTTP for this machine. The port defaults to 7410, but
    `https://host` is assumed to be a proxy on port 443. A path also indicates a proxy. A bare number is a local port.
    Anything else raises `ValueError`.
    """
    text = address.strip()
    if re.fullmatch(r"[0-9]+", text, re.ASCII):
        text = f"127.0.0.1:{text}"
    scheme, _, rest = text.partition("://") if "://" in text else ("", "", text)
    authority, _, path = rest.partition("/")
    path = path.rstrip("/")
    found = _HOST_PORT.fullmatch(authority)
    problem = ""
    if found is None or scheme.lower() not in ("", "http", "https") or re.search(r"[\s?#\\]", path):
        problem = "use host:port, for example 127.0.0.1:7410"
    elif path and not (found[2] or scheme.lower() == "https"):
        problem = f"a URL with a path needs https:// or a port, for example https://{found[1]}/{path}"
    elif found[2] and not 0 < int(found[2]) < 65536:
        problem = "the port must be between 1 and 65535"
    if found is None or problem:
        shown = re.sub(r"[^/@]*@", "…@", re.split(r"[?#]", address)[0])  # the omitted parts may be secret
        raise ValueError(f"{shown!r} is not a valid node address; {problem}")
    host = found[1]
    port = found[2] or ("443" if scheme.lower() == "https" else "7410")
    scheme = scheme.lower() or ("http" if is_loopback_host(host) else "https")
    return f"{scheme}://{host}:{port}" + (f"/{path}" if path else "")
