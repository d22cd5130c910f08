"""Streams the traces of an XES (IEEE 1849) file, using bounded memory.

The reader accepts what real tools write: with or without gzip, in any encoding, and with or without a namespace. Nested
attributes are skipped. A DOCTYPE is rejected, so no entity is ever expanded or fetched.
"""

from __future__ import annotations

import codecs
import gzip
import hashlib
import re
import zlib
from collections.abc import Iterator
from io import BufferedIOBase
from pathlib import Path
from typing import Final, NamedTuple, NoReturn
from xml.parsers import expat

from node.errors import RequestInvalid, TooLarge
from node.features.analytics.exchange import limits

NAME: Final = "concept:name"
TIME: Final = "time:timestamp"
TRANSITION: Final = "lifecycle:transition"
RESOURCE: Final = "org:resource"
INSTANCE: Final = "concept:instance"
START_TIME: Final = "start_timestamp"
"""The start time attribute of PM4Py, which uses one event for a whole activity."""
_EVENT_KEYS: Final = frozenset((NAME, TIME, TRANSITION, RESOURCE, INSTANCE, START_TIME))
_KEYS_WITH_DEFAULTS: Final = (NAME, TRANSITION)
"""The keys whose global defaults are used. In most files the default time is 1970 and the resource is UNKNOWN."""
_TRACE_ATTRIBUTES_MAX: Final = 200
_NUMBERS: Final = ("int", "float")
_CHUNK_BYTES: Final = 256 * 1024
_ENCODING_SIGNATURES: Final = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
    (codecs.BOM_UTF8, "utf-8-sig"),
    (b"<\0", "utf-16-le"),
    (b"\0<", "utf-16-be"),
)
_DECLARED_ENCODING: Final = re.compile(
    rb"""\s*<\?xml[^>]{0,200}?encoding\s*=\s*["']([A-Za-z][\w.-]{0,40})["']"""
)


class XesEvent(NamedTuple):
    """An event's attributes, and the line on which it starts."""

    line: int
    attributes: dict[str, str]


class XesTrace(NamedTuple):
    """One case of the log. `numbers` has the keys of the attributes that are declared as numeric."""

    line: int
    attributes: dict[str, str]
    numbers: set[str]
    events: list[XesEvent]


def invalid_log_error(line: int, text: str) -> RequestInvalid:
    """Return the error for an invalid file. A `line` of 0 means that there is no specific position."""
    return RequestInvalid(f"the log cannot be read: {f'line {line}: ' if line else ''}{text}")


def log_limit_error(count_max: int, what: str, limit: str) -> TooLarge:
    """Return the error for a log that exceeds a limit."""
    return TooLarge(f"the log has more than {count_max} {what} (limit: {limit}); import only part of it")


class XesReader:
    """Reads one XES file.

    `digest` and `stray_events` (the count of events outside any trace) are valid once the whole file has been read.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._hash = hashlib.sha256()
        self.stray_events = 0
        self._depth = 0
        self._trace: XesTrace | None = None
        self._event: dict[str, str] | None = None
        self._is_in_globals = False
        self._defaults: dict[str, str] = {}
        self._completed_traces: list[XesTrace] = []
        self._parser = expat.ParserCreate("utf-8")
        self._parser.StartElementHandler = self._on_start
        self._parser.EndElementHandler = self._on_end
        self._parser.StartDoctypeDeclHandler = self._on_document_type

    @property
    def digest(self) -> str:
        """The SHA-256 hash of the uncompressed file."""
        return self._hash.hexdigest()

    def traces(self) -> Iterator[XesTrace]:
        """Yield the traces in file order. Raises RequestInvalid or TooLarge."""
        fed_bytes = 0
        try:
            for text in self._texts():
                chunk = (text if fed_bytes else text.lstrip("\ufeff \t\r\n")).encode("utf-8", "replace")
                fed_bytes += len(chunk)
                self._parser.Parse(chunk, False)
                if fed_bytes - self._parser.CurrentByteIndex > limits.element_chars_max:
                    raise log_limit_error(
                        limits.element_chars_max, "characters in one element", "element_chars_max"
                    )
                yield from self._completed_traces
                self._completed_traces.clear()
            if not fed_bytes:
                raise invalid_log_error(0, "the file is empty")
            self._parser.Parse(b"", True)
        except expat.ExpatError as error:
            text = f"column {error.offset + 1}: {expat.ErrorString(error.code)}"
            raise invalid_log_error(
                error.lineno, f"{text}; the file is not valid XML, or is truncated"
            ) from None
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise invalid_log_error(0, f"the gzip data is damaged or truncated ({error})") from None
        yield from self._completed_traces

    def _texts(self) -> Iterator[str]:
        with self._open() as file:
            chunk = file.read(_CHUNK_BYTES)
            encoding, size = _encoding_of(chunk), 0
            decoder = codecs.getincrementaldecoder(encoding)()
            try:
                while chunk:
                    if (size := size + len(chunk)) > limits.unpacked_bytes_max:
                        raise log_limit_error(limits.unpacked_bytes_max, "bytes", "unpacked_bytes_max")
                    self._hash.update(chunk)
                    yield decoder.decode(chunk)
                    chunk = file.read(_CHUNK_BYTES)
                yield decoder.decode(b"", True)
            except UnicodeError as error:
                before = (
                    error.object[: error.start].count(b"\n") if isinstance(error, UnicodeDecodeError) else 0
                )
                text = f'it is not {encoding}; declare its encoding in the first line, such as encoding="ISO-8859-1"'
                raise invalid_log_error(self._parser.CurrentLineNumber + before, text) from None

    def _open(self) -> BufferedIOBase:
        with self._path.open("rb") as file:
            head = file.read(4)
        if head == b"PK\x03\x04":
            raise invalid_log_error(0, "it is a ZIP archive; extract it, and send the .xes or .xes.gz file")
        return gzip.open(self._path) if head.startswith(b"\x1f\x8b") else self._path.open("rb")

    def _on_document_type(self, *_: object) -> NoReturn:
        raise invalid_log_error(self._parser.CurrentLineNumber, "<!DOCTYPE> is not allowed in XES; remove it")

    def _on_start(self, tag: str, attributes: dict[str, str]) -> None:
        depth = self._depth = self._depth + 1
        if depth == 4:
            if (
                self._event is not None
                and (key := attributes.get("key")) in _EVENT_KEYS
                and "value" in attributes
            ):
                self._event[key] = attributes["value"]
        elif depth == 3:
            self._on_nested_element(tag.rpartition(":")[2], attributes)
        elif depth == 2:
            self._on_log_child(tag.rpartition(":")[2], attributes)
        elif depth == 1 and tag.rpartition(":")[2] != "log":
            raise invalid_log_error(
                self._parser.CurrentLineNumber, f"an XES file must start with <log>, not <{tag[:50]}>"
            )
        elif depth > limits.depth_max:
            raise log_limit_error(limits.depth_max, "levels of nested elements", "depth_max")

    def _on_log_child(self, tag: str, attributes: dict[str, str]) -> None:
        self._is_in_globals = tag == "global" and attributes.get("scope", "event") == "event"
        self.stray_events += tag == "event"
        if tag == "trace":
            self._trace = XesTrace(self._parser.CurrentLineNumber, {}, set(), [])

    def _on_nested_element(self, tag: str, attributes: dict[str, str]) -> None:
        trace, key, value = self._trace, attributes.get("key"), attributes.get("value")
        if trace is not None and tag == "event":
            if len(trace.events) == limits.events_of_case_max:
                raise log_limit_error(limits.events_of_case_max, "events in one case", "events_of_case_max")
            self._event = dict(self._defaults)
            trace.events.append(XesEvent(self._parser.CurrentLineNumber, self._event))
        elif key is None or value is None:
            return
        elif trace is not None and (len(trace.attributes) < _TRACE_ATTRIBUTES_MAX or key == NAME):
            trace.attributes[key] = value
            if tag in _NUMBERS:
                trace.numbers.add(key)
        elif self._is_in_globals and key in _KEYS_WITH_DEFAULTS:
            self._defaults[key] = value

    def _on_end(self, tag: str) -> None:
        depth = self._depth = self._depth - 1
        if depth == 2:
            self._event = None
        elif depth == 1 and self._trace is not None:
            self._completed_traces.append(self._trace)
            self._trace = None


def _encoding_of(head: bytes) -> str:
    """Detect a file's encoding. A BOM overrides the XML declaration, which editors do not update."""
    for signature, encoding in _ENCODING_SIGNATURES:
        if head.startswith(signature):
            return encoding
    declared = _DECLARED_ENCODING.match(head)
    encoding = declared[1].decode() if declared else "UTF-8"
    try:
        is_like_ascii = b"<log>".decode(encoding) == "<log>"
    except LookupError:
        raise invalid_log_error(
            1, f"the encoding {encoding} is not supported; save the file as UTF-8"
        ) from None
    except UnicodeError:
        is_like_ascii = False
    return encoding if is_like_ascii else "UTF-8"  # Tools that write XML to a string declare UTF-16.
