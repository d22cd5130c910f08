"""Protobuf encoding of OpenTelemetry logs (OTLP 1.x, `ExportLogsServiceRequest`). Does no I/O.

No protobuf library is used. This lets a record's bytes be copied unchanged, and lets streams work on any leader, even
without the optional tracing dependencies. The tests decode the output with the official definitions.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import islice
from struct import Struct
from typing import Final

from node.features.audit.storage.stubs import parse_record_time
from node.features.audit.streams.formatter import are_refusals, parse_record_number

_NANOSECONDS: Final = Struct("<Q").pack
_FIELDS_MAX: Final = 32
"""The limit on fields parsed from a response. A valid one has two, and a megabyte of them would block the leader."""


@lru_cache(maxsize=4096)
def _length(value: int) -> bytes:
    return _varint(value)


def _varint(value: int) -> bytes:
    digits = bytearray()
    while value > 0x7F:
        digits.append(value & 0x7F | 0x80)
        value >>= 7
    digits.append(value)
    return bytes(digits)


def _field(number: int, content: bytes) -> bytes:
    """Encode a string or message field. `number` must be less than 16."""
    return b"%c%b%b" % (number << 3 | 2, _varint(len(content)), content)


def _attribute(key: str, text: str) -> bytes:
    return _field(1, key.encode()) + _field(2, _field(1, text.encode()))


# LogRecord: time_unix_nano = 1, severity_number = 2, severity_text = 3, body = 5, attributes = 6, event_name = 12
_DONE: Final = b"\x10\x09" + _field(3, b"INFO") + _field(12, b"thaiyyal.audit.record")
_REFUSED: Final = b"\x10\x0d" + _field(3, b"WARN") + _field(12, b"thaiyyal.audit.record")
_MARK: Final = b"\x10\x09" + _field(3, b"INFO") + _field(12, b"thaiyyal.audit.mark")
_NUMBER: Final = _field(1, b"thaiyyal.audit.number")


@lru_cache(maxsize=4096)
def _before_body(size: int) -> bytes:
    inner = b"\x0a" + _varint(size)
    return b"\x2a" + _varint(len(inner) + size) + inner


@lru_cache(maxsize=16)
def _before_number(size: int) -> bytes:
    return _field(6, _NUMBER + _field(2, b"\x18" + bytes(size)))[:-size]


def encode_records(texts: Sequence[bytes], bodies: Sequence[bytes]) -> list[bytes]:
    """Encode one `LogRecord` for each audit record, for use in `encode_request`."""
    found = []
    for text, body, is_refusal in zip(texts, bodies, are_refusals(texts), strict=True):
        number = _varint(parse_record_number(text))
        record = b"\x09%b%b%b%b%b%b" % (
            _NANOSECONDS(parse_record_time(text) * 1_000_000),
            _REFUSED if is_refusal else _DONE,
            _before_body(len(body)),
            body,
            _before_number(len(number)),
            number,
        )
        found.append(b"\x12%b%b" % (_length(len(record)), record))
    return found


def encode_mark(at: int, body: bytes) -> bytes:
    """Encode a checkpoint mark as a `LogRecord`."""
    return _field(2, b"\x09" + _NANOSECONDS(at * 1_000_000) + _MARK + _before_body(len(body)) + body)


def encode_request(cluster_id: str, messages: Sequence[bytes]) -> bytes:
    """Wrap log records in a request with one resource (the cluster) and one scope."""
    names = {"service.name": "thaiyyal-node", "thaiyyal.cluster.id": cluster_id}
    resource = b"".join(_field(1, _attribute(*each)) for each in names.items())
    scope_logs = b"".join([_field(1, _field(1, b"thaiyyal-node.audit")), *messages])
    return _field(1, _field(1, resource) + _field(2, scope_logs))


def parse_rejections(response: bytes) -> tuple[int, str]:
    """Return the number of rejected records in a success response, and the reason. A malformed response gives 0."""
    try:
        partial_success = dict(islice(_fields(response), _FIELDS_MAX)).get(1)
        fields = (
            dict(islice(_fields(partial_success), _FIELDS_MAX)) if isinstance(partial_success, bytes) else {}
        )
    except IndexError, ValueError:
        return 0, ""
    count, reason = fields.get(1, 0), fields.get(2, b"")
    if not isinstance(count, int) or not isinstance(reason, bytes) or count >> 63:
        return 0, ""
    return count, reason.decode("utf-8", "replace")


def _fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    at = 0
    while at < len(message):
        tag, at = _read_varint(message, at)
        value, at = _read_varint(message, at)
        if tag & 7 not in (0, 2):
            raise ValueError("the response has an unexpected field type")
        if tag & 7 == 0:
            yield tag >> 3, value
        else:
            yield tag >> 3, message[at : at + value]
            at += value


def _read_varint(message: bytes, at: int) -> tuple[int, int]:
    value = 0
    for size in range(10):
        value |= (message[at + size] & 0x7F) << 7 * size
        if message[at + size] < 0x80:
            return value, at + size + 1
    raise ValueError("a number is larger than 64 bits")
