"""Which web pages may change something here: those that this node serves, under every name that browsers have for it.

A browser names the page that asks in `Origin`, and the server that it asks in `Host`: for a node's own page they are
the same. A proxy may put a `Host` of its own there. Then two things still say whose page it is: `Sec-Fetch-Site`, which
no page can write, and which browsers send over https and to localhost; and the public URLs that the operator has named.
"""

from __future__ import annotations

import contextlib
import ipaddress
from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import urlsplit

from node.api.responses.problems import ApiError

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


def normalize_origin(url: str) -> str:
    """`https://flows.example.org` of `HTTPS://Flows.example.org:443/`, as browsers write it.

    Raises ValueError for what is no address of a whole server: a page of ours is at the root of one.
    """
    parts = urlsplit(url)
    host, port = parts.hostname, parts.port
    if (
        parts.scheme not in _DEFAULT_PORTS
        or not host
        or any(char.isspace() or not char.isprintable() for char in url)
    ):
        raise ValueError(
            f"{url[:200]!r} is no http:// or https:// address, such as https://flows.example.org"
        )
    if "@" in parts.netloc or parts.path not in ("", "/") or parts.query or parts.fragment:
        raise ValueError(
            f"{url[:200]!r} is more than a scheme, a host and a port: the console has to be at the root of its address"
        )
    name = f"[{host}]" if ":" in host else host
    return f"{parts.scheme}://{name}" + ("" if port in (None, _DEFAULT_PORTS[parts.scheme]) else f":{port}")


class OriginPolicy:
    """Of one node."""

    def __init__(self, public_urls: Sequence[str]) -> None:
        """Raises ValueError, see `origin_of`."""
        self._public = frozenset(normalize_origin(url) for url in public_urls)
        self._public_hosts = frozenset(urlsplit(url).hostname for url in self._public)

    def check_origin(self, headers: Mapping[str, str]) -> None:
        """A web page of another origin must not start or cancel anything here, whatever the browser sends along.

        Raises ApiError cross_origin.
        """
        page = headers.get("Origin")
        if page is None or headers.get("Sec-Fetch-Site") == "same-origin":
            return
        host = headers.get("Host", "")
        try:
            origin = normalize_origin(page)
        except ValueError:  # `null`, for one
            raise ApiError(
                "cross_origin",
                f"the request comes from a page of {page[:200]}; only this node's own pages may do that",
            ) from None
        if self._is_own(origin, host):
            return
        raise ApiError(
            "cross_origin",
            f"the request comes from a page of {origin[:200]}, and this node was called {host[:200] or 'nothing'}; "
            "only its own pages may do that",
            what_to_do=f"If {origin[:200]} is this node behind a proxy, start every node with `--public-url "
            f"{origin[:200]}`, or let the proxy pass the Host header on. Else call the API from a program.",
        )

    def check_site(self, headers: Mapping[str, str]) -> None:
        """The same where a GET counts, too: that of a picture or a link has no `Origin`. Raises ApiError
        cross_origin."""
        self.check_origin(headers)
        if "Origin" not in headers and headers.get("Sec-Fetch-Site") in ("cross-site", "same-site"):
            text = "the request comes from a page of another site; only this node's own pages may do that"
            raise ApiError("cross_origin", text)

    def redirect_origin(self, headers: Mapping[str, str]) -> str:
        """The origin of the page that asks, where browsers can be led back to: it is named here, or was called so.

        Raises ApiError cross_origin.
        """
        page, host = headers.get("Origin", ""), headers.get("Host", "")
        with contextlib.suppress(ValueError):
            origin = normalize_origin(page)
            if self._is_own(origin, host):
                return origin
        raise ApiError(
            "cross_origin",
            f"the request comes from {page[:200] or 'no page'}, and this node was called {host[:200] or 'nothing'}; "
            "only the console of this node can do that",
            what_to_do="If that is this node behind a proxy, start every node with `--public-url` and its address. "
            "Programs and commands log in by `thaiyyal-node login`.",
        )

    def _is_own(self, origin: str, host: str) -> bool:
        return origin in self._public or origin == _origin_of_host(host, urlsplit(origin).scheme)

    def check_host(self, headers: Mapping[str, str]) -> None:
        """Without a login, a page of another site could call this node by a name of its own that leads to loopback.

        Raises ApiError cross_origin.
        """
        host_header = headers.get("Host", "localhost")
        try:
            host = urlsplit(f"//{host_header}").hostname or ""
        except ValueError:
            host = host_header
        if "." not in host or _is_ip_address(host) or host in self._public_hosts:
            return  # nobody has pages at a name without a dot
        raise ApiError(
            "cross_origin",
            f"the API is open on this machine, and answers to localhost and addresses, not to {host[:200]}",
            what_to_do="If a proxy leads from that name to this node, start it with "
            f"`--public-url http://{host_header[:200]}`, and without `--api-open`: "
            "everybody who reaches the proxy may do everything here.",
        )


def _origin_of_host(host: str, scheme: str) -> str | None:
    try:
        return normalize_origin(f"{scheme}://{host}")
    except ValueError:
        return None


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
