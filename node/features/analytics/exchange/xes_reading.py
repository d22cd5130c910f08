"""The traces of a file in XES (IEEE 1849), one after the other, with bounded memory.

It is read as tools write it: packed by gzip or not, in any encoding, with or without a namespace. Attributes within
attributes are passed over. A document type is refused, and so no entity is ever expanded or fetched.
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
"""Of PM4Py, where one event stands for all of an activity."""
_OF_EVENTS: Final = frozenset((NAME, TIME, TRANSITION, RESOURCE, INSTANCE, START_TIME))
_DEFAULTED: Final = (NAME, TRANSITION)
"""Of globals. That of the time is 1970 in most files, and that of a resource UNKNOWN."""
_OF_TRACE_MAX: Final = 200
_NUMBERS: Final = ("int", "float")
_PIECE_BYTES: Final = 256 * 1024
_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
    (codecs.BOM_UTF8, "utf-8-sig"),
    (b"<\0", "utf-16-le"),
    (b"\0<", "utf-16-be"),
)
_DECLARED: Final = re.compile(rb"""\s*<\?xml[^>]{0,200}?encoding\s*=\s*["']([A-Za-z][\w.-]{0,40})["']""")


class Event(NamedTuple):
    """`line`: where it begins."""

    line: int
    attributes: dict[str, str]


class Trace(NamedTuple):
    """`numbers`: those of its attributes that say that they are."""

    line: int
    attributes: dict[str, str]
    numbers: set[str]
    events: list[Event]


def invalid(line: int, text: str) -> RequestInvalid:
    """What is wrong with a file, and where; 0: nowhere in particular."""
    return RequestInvalid(f"the log cannot be read: {f'line {line}: ' if line else ''}{text}")


def too_many(most: int, what: str, limit: str) -> TooLarge:
    """Of a log."""
    return TooLarge(f"the log has more than {most} {what} (limit: {limit}); import a part of it")


class XesReader:
    """For one file. `digest` and `stray_events`, those outside of any trace, hold when all was read."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._hash = hashlib.sha256()
        self.stray_events = 0
        self._depth = 0
        self._trace: Trace | None = None
        self._event: dict[str, str] | None = None
        self._is_in_globals = False
        self._defaults: dict[str, str] = {}
        self._whole: list[Trace] = []
        self._parser = expat.ParserCreate("utf-8")
        self._parser.StartElementHandler = self._on_start
        self._parser.EndElementHandler = self._on_end
        self._parser.StartDoctypeDeclHandler = self._on_document_type

    @property
    def digest(self) -> str:
        """Of the file, unpacked."""
        return self._hash.hexdigest()

    def traces(self) -> Iterator[Trace]:
        """Raises RequestInvalid and TooLarge."""
        fed_bytes = 0
        try:
            for text in self._texts():
                piece = (text if fed_bytes else text.lstrip("\ufeff \t\r\n")).encode("utf-8", "replace")
                fed_bytes += len(piece)
                self._parser.Parse(piece, False)
                if fed_bytes - self._parser.CurrentByteIndex > limits.element_chars_max:
                    raise too_many(limits.element_chars_max, "characters in one element", "element_chars_max")
                yield from self._whole
                self._whole.clear()
            if not fed_bytes:
                raise invalid(0, "the file is empty")
            self._parser.Parse(b"", True)
        except expat.ExpatError as error:
            text = f"column {error.offset + 1}: {expat.ErrorString(error.code)}"
            raise invalid(error.lineno, f"{text}; XES is XML, and this is none, or is cut off") from None
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise invalid(0, f"its gzip is damaged, or is cut off ({error})") from None
        yield from self._whole

    def _texts(self) -> Iterator[str]:
        with self._opened() as file:
            piece = file.read(_PIECE_BYTES)
            encoding, size = _encoding_of(piece), 0
            decoder = codecs.getincrementaldecoder(encoding)()
            try:
                while piece:
                    if (size := size + len(piece)) > limits.unpacked_bytes_max:
                        raise too_many(limits.unpacked_bytes_max, "bytes", "unpacked_bytes_max")
                    self._hash.update(piece)
                    yield decoder.decode(piece)
                    piece = file.read(_PIECE_BYTES)
                yield decoder.decode(b"", True)
            except UnicodeError as error:
                before = (
                    error.object[: error.start].count(b"\n") if isinstance(error, UnicodeDecodeError) else 0
                )
                text = f'it is not {encoding}; name its encoding in its first line, as encoding="ISO-8859-1"'
                raise invalid(self._parser.CurrentLineNumber + before, text) from None

    def _opened(self) -> BufferedIOBase:
        with self._path.open("rb") as file:
            head = file.read(4)
        if head == b"PK\x03\x04":
            raise invalid(0, "it is a ZIP archive; unpack it, and send the .xes or .xes.gz in it")
        return gzip.open(self._path) if head.startswith(b"\x1f\x8b") else self._path.open("rb")

    def _on_document_type(self, *_: object) -> NoReturn:
        raise invalid(self._parser.CurrentLineNumber, "XES has no <!DOCTYPE>, and none is read; take it out")

    def _on_start(self, tag: str, said: dict[str, str]) -> None:
        depth = self._depth = self._depth + 1
        if depth == 4:
            if self._event is not None and (key := said.get("key")) in _OF_EVENTS and "value" in said:
                self._event[key] = said["value"]
        elif depth == 3:
            self._on_within(tag.rpartition(":")[2], said)
        elif depth == 2:
            self._on_of_log(tag.rpartition(":")[2], said)
        elif depth == 1 and tag.rpartition(":")[2] != "log":
            raise invalid(
                self._parser.CurrentLineNumber, f"XES begins with <log>, and this with <{tag[:50]}>"
            )
        elif depth > limits.depth_max:
            raise too_many(limits.depth_max, "elements within each other", "depth_max")

    def _on_of_log(self, tag: str, said: dict[str, str]) -> None:
        self._is_in_globals = tag == "global" and said.get("scope", "event") == "event"
        self.stray_events += tag == "event"
        if tag == "trace":
            self._trace = Trace(self._parser.CurrentLineNumber, {}, set(), [])

    def _on_within(self, tag: str, said: dict[str, str]) -> None:
        trace, key, value = self._trace, said.get("key"), said.get("value")
        if trace is not None and tag == "event":
            if len(trace.events) == limits.events_of_case_max:
                raise too_many(limits.events_of_case_max, "events in one case", "events_of_case_max")
            self._event = dict(self._defaults)
            trace.events.append(Event(self._parser.CurrentLineNumber, self._event))
        elif key is None or value is None:
            return
        elif trace is not None and (len(trace.attributes) < _OF_TRACE_MAX or key == NAME):
            trace.attributes[key] = value
            if tag in _NUMBERS:
                trace.numbers.add(key)
        elif self._is_in_globals and key in _DEFAULTED:
            self._defaults[key] = value

    def _on_end(self, tag: str) -> None:
        depth = self._depth = self._depth - 1
        if depth == 2:
            self._event = None
        elif depth == 1 and self._trace is not None:
            self._whole.append(self._trace)
            self._trace = None


def _encoding_of(head: bytes) -> str:
    """A mark at the beginning knows better than the declaration, which editors leave as it is."""
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding
    declared = _DECLARED.match(head)
    encoding = declared[1].decode() if declared else "UTF-8"
    try:
        is_like_ascii = b"<log>".decode(encoding) == "<log>"
    except LookupError:
        raise invalid(1, f"the encoding {encoding} is not known; save it as UTF-8") from None
    except UnicodeError:
        is_like_ascii = False
    return encoding if is_like_ascii else "UTF-8"  # writers into strings declare UTF-16
