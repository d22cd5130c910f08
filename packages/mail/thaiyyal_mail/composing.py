"""Encodes an email message as ASCII bytes.

`EmailMessage` is not used, because it decodes `=?utf-8?q?=0A?=` in its input. Some Python versions then write the line
break, which allows header injection through the subject.
"""

from __future__ import annotations

import re
from base64 import encodebytes
from collections.abc import Mapping, Sequence
from email.header import Header
from email.message import Message
from email.mime.multipart import MIMEMultipart
from email.policy import compat32
from email.utils import quote
from html import escape, unescape
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

from thaiyyal import File
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.files import as_json, file_bytes_max, type_of
from thaiyyal_kit.sockets import excerpt

header_chars_max: Final = 2000

_LOCAL: Final = re.compile(r"[\w!#$%&'*+/=?^`{|}~.-]{1,64}", re.ASCII)
_DOMAIN: Final = re.compile(r"[\w-]+(\.[\w-]+)*", re.ASCII)
_CHARSET: Final = re.compile(r'(?i)charset="?([\w-]{1,40})', re.ASCII)
_CONTROL: Final = re.compile("[\x00-\x08\x0a-\x1f\x7f\x85\u2028\u2029]")
_CID_URL: Final = re.compile(
    r"""(?i)(?<=")cid:[^"<>]{1,800}|(?<=')cid:[^'<>]{1,800}|(?<=[=(])cid:[^\s"'()<>]{1,800}"""
)
"""Matches a `cid:` URL in an HTML attribute or in a CSS `url()`, with or without quotes."""
_UNQUOTED: Final = re.compile(r"""<[A-Za-z](?:[^<>"']|"[^"]*"|'[^']*')*\Z""")
_CONTENT_ID: Final = re.compile(r"[\w.+-]+", re.ASCII)
_OURS: Final = re.compile(
    r"from|to|b?cc|sender|reply-to|subject|date|message-id|mime-version|(content|resent)-.*"
)


class Mailbox(NamedTuple):
    name: str
    address: str

    def __str__(self) -> str:
        if not self.name:
            return self.address
        name = f'"{quote(self.name)}"' if _is_plain(self.name) else Header(self.name, "utf-8", 64).encode()
        return f"{name} <{self.address}>"


def mailboxes(given: str | Sequence[str] | None, field: str) -> list[Mailbox]:
    """Parse addresses. Each string is exactly one address, so that untrusted input cannot add recipients."""
    return [mailbox(each, field) for each in ([given] if given and isinstance(given, str) else given or ())]


def mailbox(text: str, field: str) -> Mailbox:
    named = re.fullmatch(r'("[^"]*"\s*|[^<>@]*)<([^<>]*)>', _one_line(text, field).strip())
    name, address = (named[1].strip(), named[2]) if named else ("", text.strip())
    local, _, domain = address.rpartition("@")
    try:
        coded = domain.encode("idna")
        is_same = (
            domain.isascii() or coded.decode("idna") == domain.lower()
        )  # IDNA would turn ß into ss, which is a different domain.
    except UnicodeError:
        coded, is_same = b"", False
    if not is_same or not _LOCAL.fullmatch(local) or "=?" in local or not _DOMAIN.fullmatch(coded.decode()):
        raise invalid(
            f"{field}: {excerpt(text)!r} is not one address: write ada@example.com or Ada <ada@example.com>, "
            "with the address in ASCII, and several as a list"
        )
    return Mailbox(re.sub(r'^"(.*)"$', r"\1", name), f"{local}@{coded.decode()}")


def header(name: str, text: str) -> str:
    """Encode a header value so that mail clients decode it to exactly this text."""
    is_plain = _is_plain(_one_line(text, name.lower()))
    return text if is_plain else Header(text, "utf-8", 76, name).encode()


def further_headers(given: Mapping[str, str]) -> dict[str, str]:
    for name in given:
        if not re.fullmatch(r"[A-Za-z0-9_-]{1,60}", name) or _OURS.fullmatch(name.lower()):
            raise invalid(
                f"headers cannot set {excerpt(name)!r}: use the step's fields, or a name such as X-Order"
            )
    return {name: header(name, value) for name, value in given.items()}


def filled(html: str | None, parameters: Mapping[str, Any] | None) -> str | None:
    """Replace each `%(name)s` with its escaped value. Without parameters, as in a forwarded mail, change nothing."""
    if parameters is None:
        return html
    if not html:
        raise invalid("parameters are for html: in the other fields use templates")
    size = 0

    def shown(place: re.Match[str]) -> str:
        nonlocal size
        if place[1] not in parameters:
            raise invalid(f"html has {place[0]}, and {place[1]} is not in parameters: add it there")
        value = "" if parameters[place[1]] is None else parameters[place[1]]
        text = escape(value if isinstance(value, str) else as_json(value, "parameters").strip('"'))
        if _UNQUOTED.search(
            html, max(place.start() - 200, 0), place.start()
        ):  # A space would end the attribute.
            text = re.sub(r"\s", lambda space: f"&#{ord(space[0])};", text)
        _check_size(size := size + len(text))
        return text

    return re.sub(r"%\(([^()%\n]{1,200})\)s", shown, html)


def compose(
    headers: Mapping[str, str], text: str | None, html: str | None, attachments: Sequence[Any]
) -> bytes:
    """Return the encoded message.

    `headers` must already be encoded. A later header replaces one with the same name, and empty headers are omitted.
    """
    files = [_file(each, at) for at, each in enumerate(attachments, 1)]
    _check_size(sum(map(len, files)) + len(text or "") + len(html or ""))
    bodies = [_text(text or "", "plain")] if text or not html else []
    if html:
        body, files = _html_body(html, files)
        bodies.append(body)
    mail = MIMEMultipart("alternative", None, bodies) if len(bodies) > 1 else bodies[0]
    if files:
        mail = MIMEMultipart("mixed", None, [mail, *map(_attachment, files)])
    for name, value in {**headers, "MIME-Version": "1.0"}.items():
        del mail[name]
        if value:
            mail[name] = value
    return mail.as_bytes(policy=compat32.clone(linesep="\r\n", max_line_length=998))


def _html_body(html: str, files: list[File]) -> tuple[Message, list[File]]:
    """Return the HTML part with the files that it references as `cid:NAME`, and the remaining attachments."""
    positions = {file.name: at for at, file in reversed([*enumerate(files)])}
    content_ids: dict[int, str] = {}

    def resolved(url: re.Match[str]) -> str:
        name = unescape(url[0][len("cid:") :])
        at = positions.get(name, positions.get(unquote(name)))
        if at is None:
            return url[0]
        # A name with spaces or non-ASCII letters is not a valid Content-ID, so the file gets a generated one.
        name = str(files[at].name)
        content_ids[at] = name if _CONTENT_ID.fullmatch(name) else f"{at + 1}@inline.invalid"
        return f"cid:{content_ids[at]}"

    body = _text(_CID_URL.sub(resolved, html), "html")
    if content_ids:
        inline = [_attachment(files[at], content_id) for at, content_id in content_ids.items()]
        body = MIMEMultipart("related", None, [body, *inline], type="text/html")
    return body, [file for at, file in enumerate(files) if at not in content_ids]


def _check_size(size: int) -> None:
    if size > file_bytes_max:
        raise invalid(f"the mail has more than {file_bytes_max >> 20} MiB: send a link to its files instead")


def _one_line(text: Any, field: str) -> str:
    if not isinstance(text, str) or _CONTROL.search(text) or len(text) > header_chars_max:
        raise invalid(
            f"{field} goes into a header: give one line of text, of at most {header_chars_max:,} characters"
        )
    return text


def _is_plain(text: str) -> bool:
    return text.isascii() and "=?" not in text and len(text) <= 900


def _file(given: Any, at: int) -> File:
    named = given if isinstance(given, dict) else {"file": given}
    content = named.get("file")
    charsets = _CHARSET.findall(getattr(content, "type", None) or "")
    if content is None and isinstance(named.get("text"), str):
        content = File(
            named["text"].encode(), None, str(named.get("key", "")).rpartition("/")[2]
        )  # A result of `s3.read` has its name in `key`.
        charsets = ["utf-8"]
    if not isinstance(content, bytes):
        raise invalid(
            f'attachment {at} is not a file: use a file, {{"name": …, "file": …}} or {{"name": …, "text": …}}'
        )
    name = _one_line(
        named.get("name") or getattr(content, "name", None) or f"attachment-{at}", "a file's name"
    )
    if len(name.encode()) > 255:
        raise invalid(f"the name of attachment {at} has more than 255 bytes: shorten it")
    kind = (getattr(content, "type", None) or type_of(name)).partition(";")[0].strip().lower()
    is_leaf = re.fullmatch(
        r"(?!multipart/|message/)[\w.+-]+/[\w.+-]+", kind, re.ASCII
    )  # Multipart and message types do not allow base64.
    if charsets and kind.startswith("text/"):  # Text without a charset is read as ASCII.
        kind += f"; charset={charsets[0]}"
    return File(content, kind if is_leaf else "application/octet-stream", name)


def _text(text: str, kind: str) -> Message:
    return _part(re.sub(r"\r?\n", "\r\n", text).encode(), f"text/{kind}; charset=utf-8")


def _attachment(file: File, content_id: str = "") -> Message:
    part, name = _part(file, str(file.type)), str(file.name)
    if content_id:
        part["Content-ID"] = f"<{content_id}>"
    part.add_header(
        "Content-Disposition",
        "inline" if content_id else "attachment",
        filename=name if _is_plain(name) else ("utf-8", "", name),
    )
    return part


def _part(content: bytes, kind: str) -> Message:
    part = Message()
    part["Content-Type"], part["Content-Transfer-Encoding"] = kind, "base64"
    part.set_payload(encodebytes(content).decode())
    return part
