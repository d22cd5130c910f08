"""Chooses the HTTP proxy for the requests of `http` steps.

`start --http-proxy URL` applies to all requests. `--http-proxy environment` uses HTTP_PROXY or HTTPS_PROXY, depending
on the URL's scheme. Hosts in NO_PROXY and loopback hosts are reached directly. Lowercase variables take precedence.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from typing import Final
from urllib.parse import unquote_to_bytes, urlsplit

from node.language.steps.url_rules import parse_address

FROM_ENVIRONMENT: Final = "environment"


class ProxyInvalid(ValueError):
    """The proxy URL is invalid. The message never contains a password."""


@dataclass(frozen=True, slots=True)
class Proxies:
    """The proxy URLs for steps, which may contain passwords. An empty string means no proxy."""

    http: str = field(default="", repr=False)
    """URL of the proxy for steps' requests to `http://` URLs."""
    https: str = field(default="", repr=False)
    """URL of the proxy for steps' requests to `https://` URLs."""
    direct: tuple[str, ...] = ()
    """Hosts that steps reach without a proxy, taken from `NO_PROXY`."""

    def for_host(self, scheme: str, host: str, port: int | None) -> str:
        """Return the proxy URL for a request, or "" for a direct connection."""
        chosen = self.https if scheme == "https" else self.http
        if not chosen or is_direct(host.lower().strip("[]").rstrip("."), port, self.direct):
            return ""
        return chosen


NO_PROXIES: Final = Proxies()


def basic_auth_header(name: str, password: str) -> str:
    """Return the Basic Authorization header for the percent-encoded credentials of a URL."""
    credentials = b64encode(unquote_to_bytes(name) + b":" + unquote_to_bytes(password))
    return f"Basic {credentials.decode()}"


def is_direct(host: str, port: int | None, entries: tuple[str, ...]) -> bool:
    """Return whether a host is a loopback host or matches one of the NO_PROXY `entries`.

    An entry is `*`, a host or domain name (`.example.com` matches only subdomains), an IP address, or a network
    (`10.0.0.0/8`), each with an optional port.
    """
    address = parse_address(host)
    if host == "localhost" or host.endswith(".localhost") or (address is not None and address.is_loopback):
        return True
    for entry in entries:
        name, colon, number = entry.rpartition(":")
        if colon and number.isdigit() and (":" not in name or name.startswith("[")):
            if int(number) != port:
                continue
            entry = name
        entry = entry.strip("[]")
        if address is not None:
            if _network_contains(entry, str(address)):
                return True
        elif entry == "*" or host == entry or host.endswith("." + entry.removeprefix("*").removeprefix(".")):
            return True
    return "*" in entries


def _network_contains(network: str, address: str) -> bool:
    try:
        return ip_address(address) in ip_network(network, strict=False)
    except ValueError:
        return False


def read_proxies(option: str | None, environment: Mapping[str, str]) -> Proxies:
    """Parse the value of `--http-proxy`. Raises `ProxyInvalid`."""
    if not option:
        return NO_PROXIES

    def variable(name: str) -> str:
        return environment.get(name.lower()) or environment.get(name) or ""

    entries = tuple(entry for entry in variable("NO_PROXY").lower().replace(",", " ").split() if entry)
    if option != FROM_ENVIRONMENT:
        url = _validate_proxy_url(option, "the proxy")
        return Proxies(url, url, entries)
    http, https = (
        variable(name) and _validate_proxy_url(variable(name), name) for name in ("HTTP_PROXY", "HTTPS_PROXY")
    )
    return Proxies(http, https, entries)


def _validate_proxy_url(text: str, what: str) -> str:
    url = text if "://" in text else f"http://{text}"
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid:
        raise ProxyInvalid(f"{what} must be the URL of an HTTP proxy, such as http://proxy.example.com:3128")
    return url
