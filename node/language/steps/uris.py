"""Addresses as they are written: RFC 3986, letter by letter.

What an address says stays as it stands (`%2F` is no `/`, `%7E` no `~`, `?` alone is a query that is empty), because a
signature may cover it. Only what cannot be sent is encoded. Whether an address may be asked is for `url_rules`.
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
"""Of path and query."""
_NOT_IN_SEGMENT: Final = re.compile(rf"[^A-Za-z0-9\-._~!$&'()*+,;=:@%]|{_LONE_PERCENT.pattern}")
_NOT_IN_FIELD: Final = re.compile(rf"[^A-Za-z0-9\-._~!$'()*,:@%/?]|{_LONE_PERCENT.pattern}")
"""What would end a name or a value in a query, or is read as a blank there, as `+` is."""
_NOT_IN_ENCODED_FIELD: Final = re.compile(rf"[^A-Za-z0-9\-._~!$'()*+,:@%/?]|{_LONE_PERCENT.pattern}")
_ESCAPE: Final = re.compile("%[0-9A-Fa-f]{2}")
_VERBATIM_PATH: Final = re.compile(r"[A-Za-z0-9\-._~!$&'()*+,;=:@%/\[\]]*\Z")
_NOT_IN_PATH: Final = re.compile(r"[^A-Za-z0-9\-._~$&+,;=:@%/]")
"""What the original encodes in a path that cannot go as it is."""
_BREAKS_LINE: Final = re.compile("[\x00-\x20\x7f\ud800-\udfff]")
"""What would end or break the request line, and bytes of a header that were no UTF-8."""
_INVALID_PORT: Final = re.compile(r"[^\[:]*:(?![0-9]*\Z)")
"""A host with something behind its colon that is no port."""


class UriParts(NamedTuple):
    """Of an address or a reference; None is what it does not have, "" what is there and empty."""

    scheme: str | None
    authority: str | None
    path: str
    query: str | None
    fragment: str | None


def split(reference: str) -> UriParts:
    """By appendix B of RFC 3986: a `?` behind the first one is data, and one behind `#` too."""
    found = _PARTS.match(reference)
    assert found is not None  # every text matches
    return UriParts(*found.groups())


def join(parts: UriParts) -> str:
    """The address of its parts (section 5.3)."""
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
    """What a reference means that was found at `base` (section 5.2)."""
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
    """`remove_dot_segments` of section 5.2.4, for a path that begins with `/`."""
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
    """Whether a server could read a step up in a path: `..`, also in escapes, which some decode first, or with the
    parameters (`..;a`) that some cut off."""
    return any(segment.partition(";")[0] == ".." for segment in re.split(r"[/\\]", unquote(path)))


def request_target(url: str, *, strict: bool) -> str:
    """What stands between the method and the version in the request line: path and query, as they are written.

    `strict` encodes what RFC 3986 has no place for, and nothing else. Without it a path has the letters that the
    original sends, and a query goes as it is, with letters beyond ASCII too, as long as it does not break the line.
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
    """A part of an address with what RFC 3986 has no place for encoded, and nothing else."""
    return _NOT_IN_URI.sub(_percent_encode, text)


def encode_path_segment(value: str) -> str:
    """A value as one segment of a path. Escapes in it stay."""
    return _NOT_IN_SEGMENT.sub(_percent_encode, value)


def encode_query_component(value: str) -> str:
    """A value, or its name, in a query. Escapes in it stay, and with them the `+` of forms, a blank."""
    unsafe = _NOT_IN_ENCODED_FIELD if _ESCAPE.search(value) else _NOT_IN_FIELD
    return unsafe.sub(_percent_encode, value)


def with_query(url: str, pairs: str) -> str:
    """The address with further fields, written `a=1&b=2`, at the end of its query."""
    parts = split(url)
    query = parts.query or ""
    separator = "&" if query and not query.endswith("&") else ""
    return join(parts._replace(query=query + separator + pairs))


def escape_lone_percents(reference: str) -> str:
    """A reference that somebody wrote with a lone `%` in its path, which stands for itself."""
    parts = split(reference)
    return join(parts._replace(path=_LONE_PERCENT.sub("%25", parts.path)))


def redact_url(url: str, *, strict: bool) -> str:
    """An address in an error text: never with a password.

    `strict` leaves out whatever may let somebody in: the query, which may sign the address, and the user as well, which
    is a token at some services. So it does all behind a port that is none: a password with a bare `/`, `?` or `#`.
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
    """The escapes of a letter; that of a header's byte is the byte's."""
    return "".join(f"%{byte:02X}" for byte in found[0].encode("utf-8", "surrogateescape"))
