"""Tests CloudEvents parsing against the specification and the output of the npm package `cloudevents` 10.0."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.api.senders.cloud_events import (
    CloudEvent,
    EventInvalid,
    attribute_chars_max,
    attributes_max,
    read_events,
)
from node.language.values import Bytes
from tests.transcripts import Transcribed, transcribed

ATTRIBUTES = {
    "id": "A-1",
    "time": "2027-03-04T05:06:07.000Z",
    "type": "shop.order.paid",
    "source": "/shop",
    "specversion": "1.0",
}
JSON = "application/json; charset=utf-8"
STRUCTURED = "application/cloudevents+json; charset=utf-8"
BATCH = "application/cloudevents-batch+json; charset=utf-8"
PAID = CloudEvent(id="A-1", source="/shop", type="shop.order.paid", time="2027-03-04T05:06:07.000Z")


def in_headers(body: bytes = b"", content_type: str = JSON, **more: str | None) -> CloudEvent:
    """Parse an event sent in binary mode."""
    attributes = {f"ce-{name}": value for name, value in {**ATTRIBUTES, **more}.items() if value is not None}
    [event] = read_events({**attributes, "content-type": content_type}, body)
    return event


def in_json(content_type: str = STRUCTURED, **more: object) -> CloudEvent:
    """Parse an event sent in structured mode."""
    [event] = read_events({"content-type": content_type}, json.dumps({**ATTRIBUTES, **more}).encode())
    return event


# --- Output of the npm package ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("body", "kind", "written", "data"),
    [
        (b'{"id":"or_1","total":12.5}', None, {"data": {"id": "or_1", "total": 12.5}}, {"id": "or_1", "total": 12.5}),
        (b"[1,2]", None, {"data": [1, 2]}, [1.0, 2.0]),
        (b"5", None, {"data": 5}, 5.0),
        (b"null", None, {"data": None}, None),
        (b"", None, {}, None),
        (b"hello", None, {"data": "hello"}, "hello"),  # unquoted, despite the JSON type
        ("Grüße".encode(), "text/plain", {"data": "Grüße"}, "Grüße"),
        (b'{"a": 1}', "text/plain", {"data": '{"a": 1}'}, '{"a": 1}'),
        (b"<a/>", "application/xml", {"data": "<a/>"}, "<a/>"),
        (b"\x00\xff\x10", None, {"data_base64": "AP8Q"}, Bytes(b"\x00\xff\x10")),
        (b"\x00\xff\x10", "image/png", {"data_base64": "AP8Q"}, Bytes(b"\x00\xff\x10", "image/png")),
        (b"abc", "application/octet-stream", {"data_base64": "YWJj"}, Bytes(b"abc", "application/octet-stream")),
    ],
)  # fmt: skip
def test_an_event_has_the_same_data_in_both_modes(
    body: bytes, kind: str | None, written: dict[str, Any], data: object
) -> None:
    typed = {} if kind is None else {"datacontenttype": kind}
    assert in_headers(body, kind or JSON).data == data
    assert in_json(**typed, **written).data == data


def test_an_event_has_the_same_attributes_in_both_modes() -> None:
    core = {"subject": "orders/1", "dataschema": "https://shop.example/order.json"}
    event = in_headers(b"{}", "application/json", **core, partitionkey="k 1", sampled="true", priority="5")
    assert event == in_json(
        **core, datacontenttype="application/json", data={}, partitionkey="k 1", sampled=True, priority=5
    )
    assert event.as_value() == {
        "id": "A-1",
        "source": "/shop",
        "type": "shop.order.paid",
        "subject": "orders/1",
        "time": "2027-03-04T05:06:07.000Z",
        "data": {},
        "partitionkey": "k 1",
        "sampled": "true",
        "priority": "5",
    }


# --- the specification -----------------------------------------------------------------------------------------


def test_numbers_keep_their_digits() -> None:
    written = b'{"id": 12345678901234567890, "price": 0.1, "digits": 9007199254740993}'
    numbers = {"id": 12345678901234567890, "price": 0.1, "digits": 9007199254740993}
    assert in_headers(written).data == numbers
    assert in_json(data=numbers).data == numbers


@pytest.mark.parametrize(
    ("sent", "text"),
    [
        ("Euro %E2%82%AC%F0%9F%98%80", "Euro €😀"),  # HTTP binding, section 3.1.3.2
        ("Euro%20%e2%82%ac", "Euro €"),
        ("Grüße 100%", "Grüße 100%"),  # as the npm package sends it
        (r'"a \"b\" c" d', 'a "b" c d'),
        ('5" pipe', "5 pipe"),
    ],
)
def test_attributes_in_headers_are_decoded(sent: str, text: str) -> None:
    assert in_headers(subject=sent).subject == text


@pytest.mark.parametrize("subject", ["%C0%A0", "%ff"])
def test_percent_escapes_that_are_not_utf_8_are_rejected(subject: str) -> None:
    with pytest.raises(EventInvalid, check=transcribed("ce-subject")):
        in_headers(subject=subject)


def test_attributes_that_are_null_or_empty_are_not_set() -> None:
    empty = {"subject": None, "time": None, "datacontenttype": None, "tracestate": None, "data_base64": None}
    bare = CloudEvent(id="A-1", source="/shop", type="shop.order.paid")
    assert in_json(**empty) == in_json(**dict.fromkeys(empty, "") | {"data_base64": None}) == bare
    assert in_headers(b"", "", subject="", time="") == bare


def test_a_json_string_is_not_parsed_twice() -> None:
    assert in_json(data='{"a": 1}').data == '{"a": 1}'
    assert in_headers(b'"{\\"a\\": 1}"').data == '{"a": 1}'


@pytest.mark.parametrize("content_type", [BATCH, STRUCTURED, "application/json", ""])
def test_a_batch_has_several_events_or_none(content_type: str) -> None:
    def read(*events: object, **more: int) -> list[CloudEvent]:
        return read_events({"content-type": content_type}, json.dumps(events).encode(), **more)

    other = {**ATTRIBUTES, "id": "A-2", "time": None, "data_base64": "AP8Q"}
    assert read(ATTRIBUTES, other) == [
        PAID,
        CloudEvent(id="A-2", source="/shop", type="shop.order.paid", data=Bytes(b"\x00\xff\x10")),
    ]
    assert read() == []
    assert len(read(*[ATTRIBUTES] * 3, batch_max=3)) == 3
    with pytest.raises(EventInvalid, check=transcribed("4", "3")):
        read(*[ATTRIBUTES] * 4, batch_max=3)
    with pytest.raises(EventInvalid, check=transcribed("[1].id")):
        read(ATTRIBUTES, {**ATTRIBUTES, "id": ""})
    with pytest.raises(EventInvalid, check=transcribed("[0]", "number")):
        read(5)


@pytest.mark.parametrize("content_type", ["application/json", "application/x-www-form-urlencoded", ""])
def test_a_structured_event_is_recognized_regardless_of_content_type(content_type: str) -> None:
    assert in_json(content_type) == PAID


def test_event_headers_are_ignored_in_structured_mode() -> None:
    headers = {"content-type": STRUCTURED, "ce-id": "B-2", "ce-type": "other"}
    assert read_events(headers, json.dumps(ATTRIBUTES).encode()) == [PAID]


@pytest.mark.parametrize("name", ["id", "source", "type", "specversion"])
def test_a_missing_required_attribute_is_reported_with_how_to_send_it(name: str) -> None:
    with pytest.raises(EventInvalid, check=transcribed("ce-", name)) as caught:
        in_headers(**{name: None})
    assert caught.value.path == f"ce-{name}"
    for value in (None, ""):
        with pytest.raises(EventInvalid, check=transcribed(name)):
            in_json(**{name: value})


@pytest.mark.parametrize(
    ("more", "path", "told"),
    [
        ({"specversion": "0.3"}, "specversion", transcribed('0.3')),
        ({"specversion": 1.0}, "specversion", transcribed('number')),
        ({"id": 17}, "id", transcribed('number')),
        ({"id": "a\nb"}, "id", transcribed()),
        ({"time": "2027-03-04"}, "time", transcribed('2027-03-04T05:06:07Z')),
        ({"time": "2027-02-30T05:06:07Z"}, "time", transcribed()),
        ({"orderId": "1"}, "orderId", transcribed()),
        ({"order-id": "1"}, "order-id", transcribed()),
        ({"order": {"id": 1}}, "order", transcribed('object')),
        ({"rate": 0.5}, "rate", transcribed()),
        ({"source": "/" * 2049}, "source", transcribed('2048')),
        ({f"x{number}": "" for number in range(60)}, "", transcribed('64')),
        ({"data": 1, "data_base64": "AP8Q"}, "data_base64", transcribed()),
        ({"data_base64": "AP8"}, "data_base64", transcribed()),
        ({"data_base64": "ü"}, "data_base64", transcribed()),
        ({"data_base64": 5}, "data_base64", transcribed()),
        ({"data_base64": "eyJhIjo=", "datacontenttype": "a/b+json"}, "", transcribed('data_base64')),
    ],
)  # fmt: skip
def test_an_invalid_structured_event_is_reported_with_its_path(
    more: dict[str, object], path: str, told: Transcribed
) -> None:
    with pytest.raises(EventInvalid) as caught:
        in_json(**more)
    assert caught.value.path == path
    assert str(caught.value) == told


def test_an_event_at_its_limits_is_read() -> None:
    more = {f"x{number}": "1" for number in range(attributes_max - len(ATTRIBUTES))}
    event = in_json(**more, source="/" * attribute_chars_max)
    assert event.extensions == more


@pytest.mark.parametrize(
    ("headers", "body", "path"),
    [
        ({"ce-my-extension": "1"}, b"", "ce-my-extension"),
        ({"ce-data": "1"}, b"", "ce-data"),
        ({"ce-datacontenttype": "text/plain"}, b"", "ce-datacontenttype"),
        ({}, b'{"a": 1', ""),
        ({"content-type": "application/cloudevents+avro"}, b"", "content-type"),
        ({"content-type": STRUCTURED}, b'{"id": 1', ""),
        ({"content-type": STRUCTURED}, b"", ""),
    ],
)  # fmt: skip
def test_an_invalid_request_is_reported_with_its_path(
    headers: dict[str, str], body: bytes, path: str
) -> None:
    sent = {f"ce-{name}": value for name, value in ATTRIBUTES.items()} | {"content-type": JSON} | headers
    with pytest.raises(EventInvalid) as caught:
        read_events(sent, body)
    assert caught.value.path == path
    assert str(caught.value) == transcribed()
