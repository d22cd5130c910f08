"""Builds the span attributes of HTTP requests, following OpenTelemetry's conventions (stable since 1.23).

Possible secrets are removed from URLs: credentials, query parameters with sensitive names, and the long path segments
of webhook URLs, which are credentials themselves. The conventions name four sensitive parameters, and this module
redacts more. The functions are pure.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from node.language.steps import uris

Attributes = dict[str, str | int]

TEXT_CHARS_MAX: Final = 2048
"""The maximum length of one attribute. A URL can be megabytes long."""
_HIDDEN: Final = "REDACTED"
_SECRET_NAME: Final = re.compile(
    "auth|code|credential|hmac|jwt|key|login|pass|pwd|secret|session|sig|ticket|token", re.IGNORECASE
)
_CAPABILITY_URL: Final = re.compile("hook|/v1/links/", re.IGNORECASE)
"""Matches URLs that authorize whoever knows them, such as the webhooks of Slack, Discord and nodes."""
_LONG_PART: Final = re.compile("(?<=/)[^/]{16,}")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


def server_attributes(
    *,
    method: str,
    scheme: str,
    host: str,
    target: str,
    route: str,
    status: int,
    version: str,
    client: str,
    user_agent: str,
) -> Attributes:
    """Return the attributes of a served request. `target` is the raw path and query, `host` the header."""
    path, mark, query = target.partition("?")
    found: Attributes = {
        "http.request.method": method,
        "http.route": route,
        "http.response.status_code": status,
        "url.scheme": scheme,
        "url.path": path,
        "network.protocol.version": version,
        **_server(scheme, host),
    }
    if mark:
        found["url.query"] = redact_query(query)
    if client:
        found["client.address"] = client
    if user_agent:
        found["user_agent.original"] = user_agent
    return _sanitize(found)


def client_attributes(
    *, method: str, url: str, status: int = 0, version: str = "", redirects: int = 0
) -> Attributes:
    """Return the attributes of an outgoing request.

    `status` is 0 if there was no response. `redirects` is the number of redirects that led to `url`.
    """
    parts = uris.split(url)
    user, at, host = (parts.authority or "").rpartition("@")
    query = None if parts.query is None else redact_query(parts.query)
    hidden = f"{_HIDDEN}:{_HIDDEN}@" if user and at else ""
    path = _LONG_PART.sub(_HIDDEN, parts.path) if _CAPABILITY_URL.search(host + parts.path) else parts.path
    redacted = parts._replace(authority=hidden + host, path=path, query=query, fragment=None)
    found: Attributes = {
        "http.request.method": method,
        "url.full": uris.join(redacted),
        **_server((parts.scheme or "").lower(), host),
    }
    if status:
        found["http.response.status_code"] = status
    if version:
        found["network.protocol.version"] = version
    if redirects:
        found["http.request.resend_count"] = redirects
    return _sanitize(found)


def redact_query(query: str) -> str:
    """Return the query with the values of sensitive parameters replaced by `REDACTED`."""
    fields = [field.partition("=") for field in query.split("&")]
    return "&".join(
        f"{name}={_HIDDEN}" if equals and _SECRET_NAME.search(name) else f"{name}{equals}{value}"
        for name, equals, value in fields
    )


@lru_cache(maxsize=256)  # The same few hosts recur.
def _server(scheme: str, host: str) -> Attributes:
    name, _, port = host.rpartition(":")
    if not name or not port.isdecimal():  # `host`, `[::1]`, `host:`
        name, port = host.removesuffix(":"), ""
    found: Attributes = {"server.address": name.strip("[]")}
    number = int(port[:6]) if port else _DEFAULT_PORTS.get(scheme)
    return found if number is None else {**found, "server.port": number}


def _sanitize(found: Attributes) -> Attributes:
    """Truncate long strings, and replace the invalid UTF-8 that headers and paths may contain."""
    for name, value in found.items():
        if type(value) is str and (len(value) > TEXT_CHARS_MAX or not value.isascii()):
            found[name] = value[:TEXT_CHARS_MAX].encode(errors="replace").decode()
    return found
