"""Reads CloudEvents 1.0 from an HTTP request in binary, structured or batched mode.

All attributes become strings, even JSON numbers and booleans. Intermediaries may change the mode, so an event must be
the same in each. An empty optional attribute counts as absent.
"""

from __future__ import annotations

import re
from binascii import a2b_base64
from collections.abc import Mapping
from typing import Final
from urllib.parse import unquote

from msgspec import Struct

from node.api.senders.parsing import begins_as_json, parse_body, parse_body_leniently
from node.language.datetimes import is_date_time
from node.language.v2.expressions.operators import kind_name, scalar_text
from node.language.v2.steps.http_response_bodies import media_type
from node.language.values import Bytes, Value

attribute_chars_max: Final = 2048
"""The longest attribute. `source` and `id` are stored for deduplication."""
attributes_max: Final = 64

_REQUIRED: Final = {
    "specversion": "the string 1.0",
    "id": "an id that is unique within the event's source, which is used to detect duplicates",
    "source": "the origin of the event, such as /shop",
    "type": "the kind of event, such as shop.order.paid",
}
_OPTIONAL: Final = ("subject", "time", "dataschema", "datacontenttype")
_NAME: Final = re.compile("[a-z0-9]+")
_CONTROL: Final = re.compile("[\x00-\x1f\x7f-\x9f]")


class EventInvalid(ValueError):
    """Raised for an invalid event. `path` is a header (`ce-id`) or a location in the body (`id`, `[3].id`)."""

    def __init__(self, path: str, message: str) -> None:
        super().__init__(f"{path}: {message}" if path else message)
        self.path = path
        self.message = message


class CloudEvent(Struct, frozen=True, kw_only=True):
    """A CloudEvent. Events with the same `source` and `id` are duplicates."""

    id: str
    source: str
    type: str
    subject: str | None = None
    time: str | None = None  # RFC 3339, as it was sent
    dataschema: str | None = None
    datacontenttype: str | None = None
    extensions: dict[str, str] = {}
    data: Value = None  # parsed JSON, text, or `Bytes`

    def as_value(self) -> dict[str, Value]:
        """Return the value that a workflow sees as `schedule.event`."""
        return {
            "id": self.id,
            "source": self.source,
            "type": self.type,
            "subject": self.subject,
            "time": self.time,
            "data": self.data,
            **self.extensions,
        }


def read_events(headers: Mapping[str, str], body: bytes, *, batch_max: int = 100) -> list[CloudEvent]:
    """Return the single event or the batch of a request. A batch may be empty.

    `headers` comes from `header_map`. One invalid event raises `EventInvalid`, which rejects them all.
    """
    content_type = headers.get("content-type", "")
    kind = media_type(content_type)
    if not kind.startswith("application/cloudevents") and any(name.startswith("ce-") for name in headers):
        return [_read_binary_mode(headers, body, content_type)]
    if kind.startswith("application/cloudevents") and "+" in kind and not kind.endswith("+json"):
        raise EventInvalid(
            "content-type", f"{kind[:100]} is not supported; send application/cloudevents+json"
        )
    try:
        sent = parse_body(body, f"application/json;{content_type.partition(';')[2]}")
    except ValueError as error:
        raise EventInvalid("", f"the body is not JSON: {error}") from None
    if not isinstance(sent, list):
        return [_read_structured_mode(sent, "")]
    if len(sent) > batch_max:
        raise EventInvalid(
            "", f"the batch has {len(sent)} events, but at most {batch_max} are allowed (limit: batch_max)"
        )
    return [_read_structured_mode(event, f"[{index}].") for index, event in enumerate(sent)]


def _read_binary_mode(headers: Mapping[str, str], body: bytes, content_type: str) -> CloudEvent:
    """Read an event whose attributes are headers and whose data is the body."""
    attributes: dict[str, Value] = {}
    for name, value in headers.items():
        if name.startswith("ce-"):
            attributes[name[3:]] = _header_text(name, value)
    if "datacontenttype" in attributes:
        raise EventInvalid(
            "ce-datacontenttype", "is not a valid event header; use content-type for the type of the data"
        )
    attributes["datacontenttype"] = content_type
    return _build_event(attributes, _parse_data(body, content_type, "the body"), "ce-")


def _header_text(name: str, value: str) -> str:
    """Unquote and percent-decode a header value."""
    value = _QUOTED.sub(lambda found: _BACKSLASHED.sub(r"\1", found[1]), value)
    try:
        return unquote(value, errors="strict")
    except UnicodeDecodeError:
        raise EventInvalid(name, "has percent-encoded bytes that are not valid UTF-8") from None


_QUOTED: Final = re.compile(r'"((?:[^"\\]|\\.)*)"?')
"""Matches a quoted string. An unclosed one extends to the end, which avoids quadratic scanning."""
_BACKSLASHED: Final = re.compile(r"\\(.)")


def _read_structured_mode(sent: Value, prefix: str) -> CloudEvent:
    """Read an event from a JSON object, which may be part of a batch."""
    if not isinstance(sent, dict):
        raise EventInvalid(prefix.rstrip("."), f"an event must be an object, not {kind_name(sent)}")
    attributes = dict(sent)
    data, encoded = attributes.pop("data", None), attributes.pop("data_base64", None)
    if encoded is None:
        return _build_event(attributes, data, prefix)
    if data is not None:
        raise EventInvalid(f"{prefix}data_base64", "cannot be combined with `data`; send only one of them")
    try:
        content = a2b_base64(encoded, strict_mode=True)
    except ValueError, TypeError:
        raise EventInvalid(f"{prefix}data_base64", "is not valid Base64") from None
    kind = attributes.get("datacontenttype")
    if not kind or not isinstance(kind, str):
        return _build_event(attributes, Bytes(content), prefix)
    return _build_event(attributes, _parse_data(content, kind, f"{prefix}data_base64"), prefix)


def _parse_data(content: bytes, content_type: str, location: str) -> Value:
    """Parse the data of an event by its content type.

    Data that is labelled as JSON but does not start like JSON becomes text or an untyped file, because the JavaScript
    SDK sends them that way.
    """
    try:
        return parse_body(content, content_type or "application/json")
    except ValueError as error:
        if content_type and begins_as_json(content):
            raise EventInvalid(
                "", f"{location} is not valid JSON, although its content type is JSON: {error}"
            ) from None
        return parse_body_leniently(content, content_type or "application/json")


def _build_event(attributes: dict[str, Value], data: Value, prefix: str) -> CloudEvent:
    """Validate attributes and build the event. `prefix` precedes attribute names in errors."""
    if len(attributes) > attributes_max:
        raise EventInvalid("", f"an event may have up to {attributes_max} attributes (limit: attributes_max)")
    texts = {
        name: text for name, value in attributes.items() if (text := _attribute_text(name, value, prefix))
    }
    for name, description in _REQUIRED.items():
        if name not in texts:
            where = "a header" if prefix == "ce-" else "an event field"
            raise EventInvalid(
                f"{prefix}{name}", f"is missing; send it as {where} that contains {description}"
            )
    if texts["specversion"] != "1.0":
        raise EventInvalid(f"{prefix}specversion", f"must be 1.0, not {texts['specversion'][:20]}")
    if "time" in texts and not is_date_time(texts["time"]):
        raise EventInvalid(
            f"{prefix}time", "must be a timestamp with a time zone, such as 2027-03-04T05:06:07Z"
        )
    del texts["specversion"]
    known = {name: texts.pop(name) for name in (*_REQUIRED, *_OPTIONAL) if name in texts}
    return CloudEvent(**known, extensions=texts, data=data)


def _attribute_text(name: str, value: Value, prefix: str) -> str:
    """Return an attribute as a string, which is empty if it is unset. Raises `EventInvalid`."""
    path = f"{prefix}{name[:100]}"
    if not _NAME.fullmatch(name) or name == "data":
        raise EventInvalid(
            path, "is not a valid attribute name; use lowercase letters and digits, such as orderid"
        )
    if value is None:
        return ""
    is_core = name in _REQUIRED or name in _OPTIONAL
    is_whole = type(value) is int or (type(value) is float and value.is_integer())
    if not (type(value) is str or (not is_core and (is_whole or type(value) is bool))):
        allowed = "a string" if is_core else "a string, an integer or a boolean"
        hint = "" if is_core else "; put other values in `data`"
        raise EventInvalid(path, f"must be {allowed}, not {kind_name(value)}{hint}")
    text = scalar_text(value) or ""
    if len(text) > attribute_chars_max:
        raise EventInvalid(
            path, f"has more than {attribute_chars_max} characters (limit: attribute_chars_max)"
        )
    if _CONTROL.search(text):
        raise EventInvalid(path, "contains a control character")
    return text
