"""Routes under /v1/kv: a key-value store with compare-and-set by revision."""

from __future__ import annotations

import contextlib
from hashlib import sha256
from typing import Annotated, Final

from msgspec import Meta, Struct, field, msgpack
from msgspec import json as msgspec_json
from msgspec.structs import asdict, replace

from node.api.call import Call
from node.api.change_requests.capture import BodyClassification
from node.api.consistency import stale_read_headers
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
)
from node.api.requests.bodies import AnyValue, ShortText, encode_raw_json, reader_of
from node.api.requests.consistency import Consistency
from node.api.requests.idempotency import idempotency_key_of
from node.api.requests.query_parameters import Cursor, Limit
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.render import value_json
from node.api.router import Route
from node.api.signatures import Response
from node.authorization.permissions import Permission
from node.cluster.rpc.queries import Query
from node.errors import NotLeader
from node.features.kv.classification import ClassNames, SubjectNames, classes_of, new_key_row
from node.features.kv.queries import (
    DeleteKvMutation,
    GetKv,
    KvView,
    ListKv,
    PutClassifiedKvMutation,
    PutKvMutation,
)
from node.language.messages import BUILT_IN_CLASSES
from node.schema.json_fields import Doc, Envelope
from node.schema.pages import Page
from node.values.classified_inputs import is_mask

TAG: Final = "key-value store"
TAG_ABOUT: Final = "Key-value store for flags, cursors and locks"

revision_max: Final = 1 << 53  # the largest integer that all JSON parsers read exactly


class KvBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A value to store, for `PUT /v1/kv/{key}`.

    With `if_revision`, the write succeeds only if the entry has that revision; 0 means that it must not exist. Requests
    with the same `key` (or Idempotency-Key header) write the value only once.

    `class` masks the value for callers who may not read those data classes, and `none` removes the classification.
    `subject` identifies the people whom the value is about.
    """

    value: AnyValue
    if_revision: Annotated[int, Meta(ge=0, le=revision_max)] | None = None
    key: ShortText | None = None
    classes: ClassNames = field(default=None, name="class")
    subject: SubjectNames = None


ValuePage = Annotated[Page[KvView], Envelope("ValuePage", "items")]


@Route("GET /v1/kv/{key}", "getValue", Permission.READ, problems=(400, 404, 503))
async def get_value(call: Call, *, consistency: Consistency = "strong") -> Response[KvView]:
    """Get the value of a key. The read is linearizable by default."""
    return await _read(call, GetKv(call.caller.tenant, call.parameters["key"]), consistency)


async def _read[A](call: Call, leader_query: Query[A], consistency: Consistency) -> Response[A]:
    """Run a query. Return its result, and headers with its age if the caller allowed a `stale` read."""
    if consistency == "stale":
        with contextlib.suppress(NotLeader):  # the leader must audit each read of a classified value
            found = await call.call_leader(leader_query, stale=True)
            return Response(found, headers=stale_read_headers(call.node, stale=True))
    return Response(await call.call_leader(leader_query))


@Route("GET /v1/kv", "listValues", Permission.READ, problems=(400, 503))
async def list_values(
    call: Call,
    *,
    prefix: Annotated[str, Doc("Return only keys that start with this prefix.")] = "",
    limit: Limit = 100,
    cursor: Cursor = None,
    consistency: Consistency = "strong",
) -> Response[ValuePage]:
    """List key-value entries, sorted by key."""
    return await _read(call, ListKv(call.caller.tenant, prefix, limit, cursor), consistency)


async def _value_before(call: Call) -> object:
    found = await call.call_leader(GetKv(call.caller.tenant, call.parameters["key"]))
    return {"value": msgspec_json.decode(value_json(found.value))}


async def _classify_body(call: Call, body: bytes) -> BodyClassification:
    try:
        fields = reader_of(KvBody).decode(body)
    except ApiError:
        if b'"class"' in body or b'"subject"' in body:  # otherwise the body would be stored unmasked
            raise
        return BodyClassification()
    if not (classes := classes_of(fields.classes, fields.subject)):
        return BodyClassification()
    row, _ = await new_key_row(call, classes, fields.subject)
    return BodyClassification(
        {("value",): classes, ("subject",): classes if row.subjects else ()}, row.subjects
    )


@Route(
    "PUT /v1/kv/{key}",
    "putValue",
    Permission.OPERATE,
    problems=CREATE_PROBLEMS,
    row="kv key",
    before=_value_before,
    classify_body=_classify_body,
)
async def put_value(call: Call, body: KvBody) -> KvView:
    """Store a value of up to 32 KiB. Use `if_revision` for compare-and-set."""
    value = bytes(body.value)
    if not call.parameters["key"]:
        raise ApiError("invalid_value", "the key must not be empty")
    put = PutKvMutation(
        call.caller.tenant,
        call.parameters["key"],
        encode_raw_json(value, "value"),
        body.if_revision,
        _operation_id(call, body.key, value, body.if_revision),
    )
    is_plain = body.classes is None and body.subject in (None, [])
    return await (call.call_leader(put) if is_plain else _put_classified(call, put, body))


async def _put_classified(call: Call, put: PutKvMutation, fields: KvBody) -> KvView:
    classes = classes_of(fields.classes, fields.subject)
    if is_mask(put.value, (*classes, *BUILT_IN_CLASSES)):
        raise invalid_value("value", "is a masked value: provide the real value")
    classified = PutClassifiedKvMutation(**asdict(put), sets_subjects=fields.subject is not None)
    if not classes:
        return await call.call_leader(classified)
    row, encryptor = await new_key_row(call, classes, fields.subject)
    # Use a keyed hash, because a plain hash would let anyone confirm a guess of the value.
    operation = put.operation and encryptor.hash_text("kv", repr((put.operation, classes, row.subjects)))
    stored = await call.call_leader(
        replace(classified, value=encryptor.encrypt(put.value), operation=operation, row=msgpack.encode(row))
    )
    return (
        stored if call.caller.wants_masks or call.caller.change_request else replace(stored, value=put.value)
    )


@Route(
    "DELETE /v1/kv/{key}",
    "deleteValue",
    Permission.OPERATE,
    problems=(400, 404, 409, 429, 503, 507),
    row="kv key",
    before=_value_before,
)
async def delete_value(
    call: Call,
    *,
    if_revision: Annotated[
        int | None, Meta(ge=1, le=revision_max), Doc("Delete the value only if it has this revision.")
    ] = None,
) -> None:
    """Delete a key-value entry."""
    operation = _operation_id(call, None, b"", if_revision or -1)
    await call.call_leader(
        DeleteKvMutation(call.caller.tenant, call.parameters["key"], if_revision, operation)
    )


def _operation_id(call: Call, key: str | None, value: bytes, revision: int | None) -> str:
    """Return the id that detects retries, made of the idempotency key and a hash of the request, or ""
    without a key.
    """
    key = idempotency_key_of(call, key)
    if key is None:
        return ""
    content = repr((call.request.method, call.parameters["key"], value, revision)).encode()
    return f"{key}/{sha256(content).hexdigest()[:32]}"
