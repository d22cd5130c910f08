"""Parses the destination URL of a stream and checks that it is allowed."""

from __future__ import annotations

import re
from typing import Final, Literal, NamedTuple
from urllib.parse import urlsplit

from node.features.audit.streams.state import AuditStreamSpec
from node.language.steps.base import Settings
from node.language.steps.url_rules import UrlRefused, check_host, parse_address

StreamProtocol = Literal["syslog", "lines", "otlp"]

_SCHEMES: Final[dict[str, tuple[StreamProtocol, bool, int]]] = {
    "syslog+tls": ("syslog", True, 6514),
    "https": ("lines", True, 443),
    "http": ("lines", False, 80),
    "otlp": ("otlp", True, 4318),
    "otlp+http": ("otlp", False, 4318),
}
"""The protocol, use of TLS and default port of each URL scheme."""
_NAME: Final = re.compile(r"([a-z0-9_-]{1,63}\.)*[a-z0-9_-]{1,63}\.?")
_OPERATOR_SETTINGS: Final = Settings(
    allow_http=True, allow_localhost=True, allow_private_ips=True, allow_link_local=True
)
_OPTIONS: Final = {
    "localhost addresses": "is on the node's own machine, and the nodes run without --allow-localhost",
    "private IP": "is private, and the nodes run without --allow-private",
}


class StreamDestination(NamedTuple):
    """The parsed URL of a stream's receiver."""

    scheme: str
    protocol: StreamProtocol
    has_tls: bool
    host: str
    port: int
    path_and_query: str

    @property
    def origin(self) -> str:
        """The URL without its path and query, which may contain a secret."""
        return f"{self.scheme}://{self.authority}"

    @property
    def url(self) -> str:
        """The HTTP URL that records are posted to."""
        is_default_port = self.port == (443 if self.has_tls else 80)
        authority = self.authority.rpartition(":")[0] if is_default_port else self.authority
        rest = (
            "/v1/logs"
            if self.protocol == "otlp" and self.path_and_query in ("", "/")
            else self.path_and_query
        )
        return f"{'https' if self.has_tls else 'http'}://{authority}{rest}"

    @property
    def is_loopback(self) -> bool:
        """Whether the destination is on the local machine."""
        literal = parse_address(self.host)
        return self.host == "localhost" or (literal is not None and literal.is_loopback)

    @property
    def authority(self) -> str:
        """The destination as `host:port`."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_destination(text: str) -> StreamDestination:
    """Parse a stream URL. Raises `ValueError`, whose message is worded to follow the field name and omits the URL."""
    if not (text.isascii() and text.isprintable()) or " " in text:
        raise ValueError("must not contain spaces or non-ASCII characters; percent-encode them")
    scheme = text.partition("://")[0].lower()
    if scheme not in _SCHEMES or "://" not in text:
        raise ValueError(f"must start with one of {', '.join(f'{each}://' for each in _SCHEMES)}")
    protocol, has_tls, default_port = _SCHEMES[scheme]
    try:
        parts = urlsplit(text)
        host, port = parts.hostname or "", default_port if parts.port is None else parts.port
    except ValueError:
        host, port = "", 0
    if not port or len(host) > 253 or not (_NAME.fullmatch(host) or parse_address(host) is not None):
        raise ValueError(
            f"must have a host, and optionally a port from 1 to 65535, such as {scheme}://siem.example.org"
        )
    if parts.username is not None:
        raise ValueError(
            "must not contain a user name or password, because admins could read it; use a header from a secret instead"
        )
    rest = parts.path + (f"?{parts.query}" if parts.query else "")
    if protocol == "syslog" and rest not in ("", "/"):
        raise ValueError("must not have a path, because syslog does not support one")
    return StreamDestination(scheme, protocol, has_tls, host, port, rest)


def checked_url_settings(spec: AuditStreamSpec, step_settings: Settings) -> Settings:
    """Check the stream's host, and return the settings for checking its resolved IP addresses. Raises `UrlRefused`."""
    rules = _OPERATOR_SETTINGS if spec.by_operator else step_settings
    if not rules.allow_http:
        raise UrlRefused("the nodes run without --allow-http")
    check_host(parse_destination(spec.to).host, rules)
    return rules


def describe_url_refusal(error: Exception) -> str:
    """Explain a `UrlRefused` error, naming the node option that is missing."""
    reason = next((f"its host {text}" for part, text in _OPTIONS.items() if part in str(error)), str(error))
    return (
        f"{reason} (a tenant's streams can reach only what `http` steps can; the cluster's operator can "
        "create streams to other destinations)"
    )
