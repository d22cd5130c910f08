"""Checks that JSON, schemas and query parsers are derived from the same declarations."""

from __future__ import annotations

import json
from typing import Annotated, Any, Literal, NotRequired, TypedDict

import jsonschema
import pytest
from msgspec import UNSET, Meta, Struct, UnsetType, msgpack

from node.api.openapi.type_schemas import SchemaBuilder
from node.api.requests.query_parameters import Limit, Parse
from node.api.responses.json_types import render
from node.api.responses.problems import ApiError
from node.api.responses.replies import Reply, as_json
from node.api.signatures import HandlerSignature, Response
from node.language.codec import encode
from node.schema.json_fields import (
    After,
    Envelope,
    Flattened,
    Internal,
    JsonName,
    NullIfEmpty,
    OmitIfEmpty,
    OmitIfNone,
    Rounded,
    Timestamp,
    schema_name,
)
from node.schema.pages import Page
from node.values.fields import Plain, Value, mapper_of, values_in

EPOCH = "1970-01-01T00:00:00.000Z"


class Note(Struct, array_like=True):
    at: Timestamp
    author: Annotated[NullIfEmpty[str], JsonName("by")] = ""
    tags: OmitIfEmpty[list[str]] = []
    values: OmitIfNone[list[Value]] = None
    score: Annotated[float, Rounded(1), After("at")] = 0.26
    password: Internal[str] = "secret"


class Edit(TypedDict):
    at: NotRequired[Timestamp]


@schema_name("Thread")
class Thread(Struct):
    note: Flattened[Note | None] = None
    reply: Thread | Edit | UnsetType | None = UNSET


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        (Note, Note(0), {"at": EPOCH, "score": 0.3, "by": None}),
        (
            Note,
            Note(0, "me", ["a"], []),
            {"at": EPOCH, "score": 0.3, "by": "me", "tags": ["a"], "values": []},
        ),
        (Thread, Thread(Note(0), None), {"at": EPOCH, "score": 0.3, "by": None, "reply": None}),
        (Thread, Thread(reply=Thread(reply={"at": 0})), {"reply": {"reply": {"at": EPOCH}}}),
        (Thread, Thread(), {}),
        (Edit, {}, {}),
        (dict[str, Timestamp | None], {"a": 0, "b": None}, {"a": EPOCH, "b": None}),
        (
            Annotated[Page[Value], Envelope("Values", "all")],
            Page([encode(1.0)], "c"),
            {"all": [1], "cursor": "c"},
        ),
    ],
)
def test_a_value_is_rendered_as_its_schema_describes(kind: Any, value: Any, expected: Any) -> None:
    assert as_json(render(value, kind)) == as_json(expected)
    builder = SchemaBuilder()
    jsonschema.validate(expected, builder.response(kind) | {"components": {"schemas": builder.named}})


def test_a_schema_requires_the_fields_that_are_never_omitted() -> None:
    schema = SchemaBuilder().schema(Note)
    assert schema["required"] == ["at", "score", "by"]
    assert list(schema["properties"]) == ["at", "score", "by", "tags", "values"]


def test_annotations_do_not_change_the_bytes_of_a_message() -> None:
    assert msgpack.encode(Note(1.5)) == msgpack.encode([1.5, "", [], None, 0.26, "secret"])


def test_user_values_are_found_for_decryption_inside_pages_and_annotated_fields() -> None:
    mapper = mapper_of(Page[Note])
    assert mapper is not None
    assert values_in(Page([Note(0), Note(0, values=[b"v"])], None), mapper) == [(b"v", False)]


def test_a_type_without_a_json_form_and_a_duplicate_schema_name_are_rejected() -> None:
    with pytest.raises(TypeError):
        SchemaBuilder().schema(Plain)
    with pytest.raises(ValueError, match="Thread"):
        SchemaBuilder().schema(Annotated[list[Thread], Envelope("Thread", "items")])


class Filters(Struct):
    kind: Literal["a", "b"]
    text: Annotated[str, Meta(max_length=2)] = ""


async def handler(
    call: Any,
    *,
    filters: Filters,
    limit: Limit = 5,
    full: bool = False,
    start: Annotated[bytes, Parse(bytes.fromhex), JsonName("from")] = b"",
) -> Response[Edit]:
    raise NotImplementedError


def test_query_parameters_are_described_and_parsed_from_the_signature() -> None:
    signature = HandlerSignature(handler)
    assert {each.name: each.describe()["schema"] for each in signature.parameters} == {
        "kind": {"enum": ["a", "b"]},
        "text": {"type": "string", "maxLength": 2},
        "limit": {"type": "integer", "minimum": 1, "maximum": 500},
        "full": {"enum": ["0", "1"]},
        "from": {"type": "string"},
    }
    arguments = signature.query_arguments({"kind": "a", "limit": "7", "full": "", "from": "ff"})
    assert arguments == {"filters": Filters("a"), "limit": 7, "full": True, "start": b"\xff"}


@pytest.mark.parametrize(
    ("name", "text"),
    [("kind", None), ("kind", "c"), ("text", "abc"), ("limit", "501"), ("full", "2"), ("from", "x")],
)
def test_an_invalid_or_missing_query_parameter_is_named(name: str, text: str | None) -> None:
    with pytest.raises(ApiError) as caught:
        HandlerSignature(handler).query_arguments({} if text is None else {"kind": "a", name: text})
    assert [each.path for each in caught.value.problems] == [f"?{name}"]


def test_a_response_sets_the_status_and_headers() -> None:
    reply = HandlerSignature(handler).reply(Response({"at": 0}, 201, b"A: b\r\n"), 200)
    assert isinstance(reply, Reply)
    assert (reply.status, reply.headers, json.loads(reply.body)) == (201, b"A: b\r\n", {"at": EPOCH})
