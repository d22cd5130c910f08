"""Parses, resolves and encodes URLs according to RFC 3986, without normalizing them.

The spelling of a URL is preserved, because a signature may cover it: `%2F` is not `/`, `%7E` is not `~`, and a lone `?`
is an empty query. Only characters that cannot be sent are encoded. `url_rules` decides whether a URL may be requested.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import unquote

_PARTS: Final = re.compile(
    r"(?:([A-Za-z][A-Za-z0-9+.-]*):)?(?://([^/?#]*))?([^?#]*)(?:\?([^#]*))?(?:#(.*))?", re.DOTALL
)
_LONE_PERCENT: Final = re.compile(r"%(?![0-9A-Fa-f]{2})")
_NOT_IN_URI: Final = re.compile(rf"[^A-Za-z0-9\-._~!$&'()*+,;=:@%/?]|{_LONE_PERCENT.pattern}")
"""Matches the characters that are not allowed in a path or query."""
_NOT_IN_SEGMENT: Final = re.compile(rf"[^A-Za-z0-9\-._~!$&'()*+,;=:@%]|{_LONE_PERCENT.pattern}")
_NOT_IN_FIELD: Final = re.compile(rf"[^A-Za-z0-9\-._~!$'()*,:@%/?]|{_LONE_PERCENT.pattern}")
"""Matches characters that are unsafe in a query name or value, including separators and `+` (a space)."""
_NOT_IN_ENCODED_FIELD: Final = re.compile(rf"[^A-Za-z0-9\-._~!$'()*+,:@%/?]|{_LONE_PERCENT.pattern}")
_VERBATIM_PATH: Final = re.compile(r"[A-Za-z0-9\-._~!$&'()*+,;=:@%/\[\]]*\Z")
_NOT_IN_PATH: Final = re.compile(r"[^A-Za-z0-9\-._~$&+,;=:@%/]")
"""Matches the characters that the original engine encodes in a path that cannot be sent verbatim."""
_BREAKS_LINE: Final = re.compile("[\x00-\x20\x7f\ud800-\udfff]")
"""Matches characters that would break the request line, and header bytes that were not valid UTF-8."""
_INVALID_PORT: Final = re.compile(r"[^\[:]*:(?![0-9]*\Z)")
"""Matches a host whose colon is followed by something other than a port number."""


class UriParts(NamedTuple):
    """The components of a URL or relative reference. An absent component is None, which differs from empty."""

    scheme: str | None
    authority: str | None
    path: str
    query: str | None
    fragment: str | None


def split(reference: str) -> UriParts:
    """Split a reference as in RFC 3986, appendix B. A `?` after the first one, or after `#`, is data."""
    found = _PARTS.match(reference)
    assert found is not None  # every text matches
    return UriParts(*found.groups())


def join(parts: UriParts) -> str:
    """Assemble a URL from its components (RFC 3986, section 5.3)."""
    scheme, authority, path, query, fragment = parts
    return "".join(
        (
            f"{scheme}:" if scheme is not None else "",
            f"//{authority}" if authority is not None else "",
            path,
            f"?{query}" if query is not None else "",
            f"#{fragment}" if fragment is not None else "",
        )
    )


def resolve(base: str, reference: str) -> str:
    """Resolve `reference` against the URL `base` (RFC 3986, section 5.2)."""
    base_parts, target = split(base), split(reference)
    if target.scheme is not None or target.authority is not None:
        return join(
            target._replace(scheme=target.scheme or base_parts.scheme, path=_remove_dot_segments(target.path))
        )
    if not target.path:
        return join(
            base_parts._replace(
                query=base_parts.query if target.query is None else target.query, fragment=target.fragment
            )
        )
    path = target.path
    if not path.startswith("/"):
        path = base_parts.path[: base_parts.path.rfind("/") + 1] + path
        if base_parts.authority is not None and not path.startswith("/"):
            path = f"/{path}"
    return join(
        target._replace(
            scheme=base_parts.scheme, authority=base_parts.authority, path=_remove_dot_segments(path)
        )
    )


def _remove_dot_segments(path: str) -> str:
    """Remove the `.` and `..` segments of an absolute path (RFC 3986, section 5.2.4)."""
    if "." not in path:
        return path
    output: list[str] = []
    segments = path.split("/")
    for segment in segments:
        if segment == "..":
            if len(output) > 1:
                output.pop()
        elif segment != ".":
            output.append(segment)
    if segments[-1] in (".", ".."):
        output.append("")
    return "/".join(output)


def has_path_traversal(path: str) -> bool:
    """Return whether a server might interpret any segment of the path as `..`.

    This includes percent-encoded forms, which some servers decode first, and forms with parameters (`..;a`), which some
    strip.
    """
    return any(segment.partition(";")[0] == ".." for segment in re.split(r"[/\\]", unquote(path)))


def request_target(url: str, *, strict: bool) -> str:
    """Return the path and query for the HTTP request line.

    With `strict`, exactly the characters that RFC 3986 does not allow are encoded. Otherwise the path is encoded as in
    the original engine, and the query only where it would break the request line, so non-ASCII characters are sent
    unchanged.
    """
    _, _, path, query, _ = split(url)
    if strict:
        path, query = encode_invalid_chars(path), query and encode_invalid_chars(query)
    else:
        path = path if _VERBATIM_PATH.match(path) else _NOT_IN_PATH.sub(_percent_encode, path)
        query = query and _BREAKS_LINE.sub(_percent_encode, query)
    if not path.startswith("/"):
        path = f"/{path}"
    return path if query is None else f"{path}?{query}"


def encode_invalid_chars(text: str) -> str:
    """Percent-encode only the characters that RFC 3986 does not allow in a path or query."""
    return _NOT_IN_URI.sub(_percent_encode, text)


def encode_path_segment(value: str) -> str:
    """Encode a value as one path segment. If it is already percent-encoded, its escapes are preserved."""
    return _NOT_IN_SEGMENT.sub(_percent_encode, value if _is_encoded(value) else value.replace("%", "%25"))


def encode_query_component(value: str) -> str:
    """Encode a query name or value. If it is already percent-encoded, its escapes and `+` (a space) are preserved."""
    if _is_encoded(value):
        return _NOT_IN_ENCODED_FIELD.sub(_percent_encode, value)
    return _NOT_IN_FIELD.sub(_percent_encode, value.replace("%", "%25"))


def _is_encoded(value: str) -> bool:
    """Return whether a value has escapes, and every `%` is part of an escaped UTF-8 character. `%desc` is text."""
    if "%" not in value or _LONE_PERCENT.search(value):
        return False
    try:
        unquote(value, errors="strict")
    except UnicodeDecodeError:
        return False
    return True


def with_query(url: str, pairs: str) -> str:
    """Return the URL with `pairs`, such as `a=1&b=2`, appended to its query."""
    parts = split(url)
    query = parts.query or ""
    separator = "&" if query and not query.endswith("&") else ""
    return join(parts._replace(query=query + separator + pairs))


def escape_lone_percents(reference: str) -> str:
    """Encode each `%` in the path that does not start an escape as `%25`."""
    parts = split(reference)
    return join(parts._replace(path=_LONE_PERCENT.sub("%25", parts.path)))


def redact_url(url: str, *, strict: bool) -> str:
    """Return the URL for an error message, with its password masked.

    `strict` removes everything that might be a credential:
    - The query, which may contain a signature, and the fragment.
    - The user name, which some services use as a token.
    - Everything from an invalid port on, which may be a password with an unescaped `/`, `?` or `#`.
    """
    parts = split(url)
    user, at, host = (parts.authority or "").rpartition("@")
    name, colon, _ = user.partition(":")
    if not strict:
        return join(parts._replace(authority=f"{name}:***@{host}")) if colon else url
    if _INVALID_PORT.match(host):
        return join(UriParts(parts.scheme, f"{host.partition(':')[0]}:***", "", None, None))
    authority = f"***@{host}" if at else parts.authority
    return join(parts._replace(authority=authority, query=None, fragment=None))


def _percent_encode(found: re.Match[str]) -> str:
    """Percent-encode the match as UTF-8. A surrogate-escaped header byte is encoded as that byte."""
    return "".join(f"%{byte:02X}" for byte in found[0].encode("utf-8", "surrogateescape"))
