"""Parses untrusted email into plain data. Parsing never raises, and `problems` lists the unreadable parts."""

from __future__ import annotations

import binascii
import codecs
import html
import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from email import message_from_bytes
from email.message import Message
from email.policy import Compat32
from email.utils import getaddresses, parsedate_to_datetime
from itertools import count, groupby
from typing import Any, Final, TypedDict

from thaiyyal import File

head_bytes_max: Final = 256 << 10
parts_max: Final = 500
lines_max: Final = 1_000_000  # The parser holds an object for each line.
depth_max: Final = 20  # The parser compares every line with the boundary of each level.
headers_max: Final = 2000  # Per part. The parser scans them again for each nested part.
people_chars_max: Final = 32_000  # For headers such as To, whose groups parse in quadratic time.
parameter_chars_max: Final = 4000  # For headers such as Content-Type, which parse in quadratic time.

# Maps declared charsets to the encodings that mail clients actually use.
_CHARSETS: Final = {
    "ascii": "utf-8",
    "iso8859-1": "cp1252",
    "gb2312": "gb18030",
    "gbk": "gb18030",
    "euc_kr": "cp949",
    "shift_jis": "cp932",
    "windows-31j": "cp932",
    "windows-874": "cp874",
    "iso-8859-8-i": "iso8859-8",
    # These are Python codecs, not mail charsets.
    **dict.fromkeys(("punycode", "idna", "unicode-escape", "raw-unicode-escape"), "utf-8"),
}
_WORD: Final = re.compile(r"=\?([\w.:-]+)(?:\*[\w-]+)?\?([bqBQ])\?([^?]*)\?=")
_WORDS: Final = re.compile(rf"{_WORD.pattern}(?:\s*{_WORD.pattern})*")


class Person(TypedDict):
    name: str
    address: str


class Content(TypedDict):
    message_id: str | None
    sender: Person
    reply_to: Person
    to: list[Person]
    cc: list[Person]
    subject: str
    date: datetime | None
    automatic: bool
    headers: dict[str, list[str]]
    text: str
    html: str | None
    attachments: list[bytes]
    problems: list[str]


class _AsItCame(Compat32):
    """A policy that returns each header as one line of text, even if it contains 8-bit characters."""

    def fold_binary(self, name: str, value: str) -> bytes:
        """Write a header of an attached mail unchanged, because refolding takes quadratic time."""
        return f"{name}: {value}\r\n".encode("utf-8", "surrogateescape")

    def header_fetch_parse(self, name: str, value: str) -> str:
        if name.lower().startswith("content-") and len(value) > parameter_chars_max:
            raise ValueError(f"a header of a part has more than {parameter_chars_max:,} characters")
        return _unfolded(value.encode("utf-8", "surrogateescape"))


def parse(raw: bytes) -> Content:
    content = parse_head(raw)
    problems = content["problems"]
    texts: list[str] = []
    pages: list[str] = []
    try:
        for part in _leaves(_tree(raw), problems):
            kind, name, body = part.get_content_type(), _file_name(part), _body(part)
            problems += [f"a part is malformed ({type(each).__name__})" for each in part.defects]
            is_text = kind in ("text/plain", "text/html") or kind.startswith("multipart/")
            if is_text and not name and part.get_content_disposition() != "attachment":
                text = _decoded(body, part.get_content_charset() or "utf-8", problems).replace("\r\n", "\n")
                (pages if kind == "text/html" else texts).append(text)
            else:
                kind = kind if re.fullmatch(r"[a-z0-9.+_/-]{3,200}", kind) else "application/octet-stream"
                name = (
                    name
                    or f"attachment-{len(content['attachments']) + 1}{'.eml' if kind == 'message/rfc822' else ''}"
                )
                content["attachments"].append(File(body, kind, name))
    except Exception as error:  # The parser does not document its exceptions.
        problems.append(f"its body was not read to the end ({ascii(str(error))[1:-1][:200]})")
    content["html"] = "\n".join(pages) if pages else None
    content["text"] = "\n".join(texts) if any(map(str.strip, texts)) else _without_tags(content["html"] or "")
    content["problems"] = list(dict.fromkeys(problems))
    return content


def parse_head(raw: bytes) -> Content:
    """Parse the headers of a mail, and leave the body fields empty."""
    head = re.split(rb"(?:^|\n)\r?\n", raw[:head_bytes_max], maxsplit=1)[0]
    problems = (
        [f"only {head_bytes_max >> 10} KiB of its headers were read"] if len(head) == head_bytes_max else []
    )
    given: dict[str, list[str]] = {}
    for name, value in re.findall(rb"(?m)^([A-Za-z0-9][!-9;-~]*)[ \t]*:(.*(?:\n[ \t].*)*)", head):
        given.setdefault(name.decode().lower(), []).append(_unfolded(value))
    headers = {name: [_words(each) for each in values] for name, values in given.items()}
    first = {name: values[0] for name, values in headers.items()}
    people = {name: _people(name, given.get(name, []), problems) for name in ("from", "reply-to", "to", "cc")}
    sender = next(iter(people["from"]), Person(name="", address=""))
    return {
        "message_id": first.get("message-id"),
        "sender": sender,
        "reply_to": next(iter(people["reply-to"]), sender),
        "to": people["to"],
        "cc": people["cc"],
        "subject": first.get("subject", ""),
        "date": _date(first.get("date", "")),
        "automatic": first.get("auto-submitted", "no").lower() != "no"
        or first.get("precedence", "").lower() in ("bulk", "junk", "list")
        or first.get("return-path") == "<>",
        "headers": headers,
        "text": "",
        "html": None,
        "attachments": [],
        "problems": problems,
    }


def _tree(raw: bytes) -> Message:
    if raw.count(b"\n") + raw.count(b"\r") - raw.count(b"\r\n") > lines_max:
        raise ValueError(f"it has more than {lines_max:,} lines")
    parts = count(1)

    class Part(Message):
        depth = 0

        def set_raw(self, name: str, value: str) -> None:
            if len(self) >= headers_max:
                raise ValueError(f"a part has more than {headers_max:,} headers")
            super().set_raw(name, value)

        def attach(self, payload: Any) -> None:
            payload.depth = self.depth + 1
            if next(parts) > parts_max or payload.depth > depth_max:
                raise ValueError(
                    f"it has more than {parts_max} parts, or more than {depth_max} levels of nesting"
                )
            super().attach(payload)

    return message_from_bytes(raw, Part, policy=_AsItCame(linesep="\r\n", max_line_length=None))


def _leaves(part: Any, problems: list[str]) -> Iterator[Message]:
    """Yield the leaf parts of a MIME tree. An attached mail counts as one leaf."""
    if part.is_multipart() and part.get_content_maintype() == "multipart":
        problems += [f"a part is malformed ({type(each).__name__})" for each in part.defects]
        for inner in part.get_payload():
            yield from _leaves(inner, problems)
    else:
        yield part


def _body(part: Any) -> bytes:
    if part.is_multipart():
        raw = b"".join(inner.as_bytes() for inner in part.get_payload())
        # An attached mail must not use base64, but some clients use it anyway, and others declare it without using it.
        is_coded = part.get("content-transfer-encoding", "").lower() == "base64" and b":" not in raw
        return binascii.a2b_base64(raw.partition(b"=")[0], padded=False) if is_coded else raw
    if str(part.get("content-transfer-encoding", "")).strip().lower() == "base64":
        # Padding ends the data. Python would also decode what follows it, such as the footer of a mailing list.
        text = part.get_payload()
        if end := re.search(r"=(?=\s*+[^=\s])", text):
            part.set_payload(text[: end.end()])
    return part.get_payload(decode=True) or b""


def _file_name(part: Message) -> str:
    """Return the file name without directories, because workflows append it to their own paths."""
    name = re.split(r"[/\\]", _words(_clean(part.get_filename() or "")))[-1].strip()
    return name.encode()[-255:].decode(errors="ignore") if name.strip(".") else ""


def _decoded(raw: bytes, charset: str, problems: list[str]) -> str:
    try:
        name = codecs.lookup(_CHARSETS.get(charset, charset)).name
        name = _CHARSETS.get(name, name)
        with suppress(UnicodeError):
            return _clean(raw.decode(name))
        text = raw.decode(name, "replace")
    except LookupError, ValueError:
        text = raw.decode(errors="replace")
    problems.append("a text part does not match its declared charset, and may have wrong characters")
    return _clean(text)


def _clean(text: str) -> str:
    """Replace unpaired surrogates, which break JSON, and NUL characters, which databases reject."""
    return re.sub("[\0\ud800-\udfff]", "\ufffd", text)


def _unfolded(value: bytes) -> str:
    return _decoded(re.sub(rb"[\r\n]", b"", value), "utf-8", []).strip()


def _words(value: str) -> str:
    """Decode RFC 2047 words into one line. Adjacent words are joined first, as clients can split inside a character."""

    def bytes_of(kind: str, text: str) -> bytes:
        return (
            binascii.a2b_base64(text + "==") if kind in "bB" else binascii.a2b_qp(text.encode(), header=True)
        )

    def decoded(run: re.Match[str]) -> str:
        try:
            return "".join(
                _decoded(b"".join(bytes_of(kind, text) for _, kind, text in words), charset, [])
                for charset, words in groupby(_WORD.findall(run[0]), lambda word: word[0].lower())
            )
        except ValueError:
            return run[0]

    return re.sub("[\x00-\x1f\x7f\x85\u2028\u2029]+", " ", _WORDS.sub(decoded, value))


def _people(header: str, values: list[str], problems: list[str]) -> list[Person]:
    """Parse an address header. Names are decoded last, so that a name cannot be mistaken for an address."""
    if sum(map(len, values)) > people_chars_max:
        problems.append(
            f"its header {header} has more than {people_chars_max:,} characters, and is only in headers"
        )
        return []
    found: list[Person] = []
    with suppress(RecursionError):
        pairs = [pair for each in values for pair in _pairs(each)]
        found = [{"name": _words(name), "address": address} for name, address in pairs if "@" in address]
    if not found and any("@" in each for each in values):
        problems.append(f"the addresses of its header {header} cannot be read")
    return found


def _pairs(value: str) -> list[tuple[str, str]]:
    """Return the (name, address) pairs of a header.

    Some clients do not quote a name such as `Shop [DE]`, or separate addresses with `;`. Python's parser alone returns
    nothing for such a header.
    """
    one = re.fullmatch(r'([^"<>]*)<([^\s"<>@,:]+@[^\s"<>@,:]+)>', value)
    if one and not ("@" in one[1] and re.search("[,;]", one[1])):
        return [(one[1].strip(), one[2])]
    if ":" not in value:  # After a colon, `;` may end an address group.
        value = re.sub(r'("[^"]*")|;', lambda found: found[1] or ",", value)
    return getaddresses([value.strip(", ")])


def _date(text: str) -> datetime | None:
    try:
        moment = parsedate_to_datetime(text)
        moment = moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)
    except ValueError, OverflowError, IndexError:
        return None
    return moment if 1900 < moment.year < 2200 else None


def _without_tags(page: str) -> str:
    """Extract the plain text from an HTML body in linear time."""
    page = re.sub(r"(?is)<(style|script|title)\b.*?(?:</\1\s*>|\Z)|<!--.*?(?:-->|\Z)", "", page)
    page = re.sub(
        r"(?i)<(?:br|/?(?:p|div|tr|li|h\d))\b[^<>]*>", "\n", re.sub(r"(?i)(?:\s|</t[dh]>)++", " ", page)
    )
    page = html.unescape(re.sub(r"<[^<>]*>|&#\d{10,};?", "", page))
    return re.sub(r" *+\n\s*", "\n", re.sub(" +", " ", page)).strip()
