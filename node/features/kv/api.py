"""Routes under /v1/kv: a key-value store with compare-and-set by revision."""

from __future__ import annotations

import contextlib
from hashlib import sha256
from typing import Annotated, Any, Final

from msgspec import Meta, Struct, field, msgpack
from msgspec import json as msgspec_json
from msgspec.structs import asdict, replace

from node.api.change_requests.body_classification import BodyClassification
from node.api.openapi.schema import (
    ANY,
    CREATE_PROBLEMS,
    CURSOR_QUERY,
    LIMIT_QUERY,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    Json,
    object_of,
    query,
    ref,
)
from node.api.regions import is_stale_read, stale_read_headers
from node.api.requests.bodies import AnyValue, ShortText, encode_raw_json, reader_of
from node.api.requests.idempotency import idempotency_key_of
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.render import time_text, value_json
from node.api.responses.replies import AnyReply, Reply
from node.api.router import CONSISTENCY_QUERY, Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.cluster.rpc.queries import A, Query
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
from node.values.classified_inputs import is_mask

TAG: Final = "values"
TAG_ABOUT: Final = "Small values under names: flags, cursors, locks"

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


_IF_REVISION: Final = query(
    "if_revision",
    {"type": "integer", "minimum": 1, "maximum": revision_max},
    "Only the value of this revision.",
)


@Route(
    "GET /v1/kv/{key}",
    "getValue",
    Permission.READ,
    {200: "Value"},
    parameters=(CONSISTENCY_QUERY,),
    problems=(400, 404, 503),
)
async def get_value(call: Call) -> AnyReply:
    """Get the value of a key. The read is linearizable by default."""
    view, age = await _read(call, GetKv(call.caller.tenant, call.parameters["key"]))
    return Reply(_json(view) + b"\n", headers=age)


async def _read(call: Call, leader_query: Query[A]) -> tuple[A, bytes]:
    """Run a query. Return its result, and headers with its age if the caller allowed a `stale` read."""
    if is_stale_read(call.query()):
        with contextlib.suppress(NotLeader):  # the leader must audit each read of a classified value
            return await call.call_leader(leader_query, stale=True), stale_read_headers(call, stale=True)
    return await call.call_leader(leader_query), b""


@Route(
    "GET /v1/kv",
    "listValues",
    Permission.READ,
    {200: "ValuePage"},
    parameters=(
        query("prefix", TEXT, "Only those whose key begins so."),
        LIMIT_QUERY,
        CURSOR_QUERY,
        CONSISTENCY_QUERY,
    ),
    problems=(400, 503),
)
async def list_values(call: Call) -> AnyReply:
    """List key-value entries, sorted by key."""
    query = call.query()
    limit = query.integer("limit", 100)
    page, age = await _read(
        call, ListKv(call.caller.tenant, query.get("prefix", ""), limit, query.get("cursor"))
    )
    cursor = msgspec_json.encode(page.cursor)
    return Reply(b'{"items":[%b],"cursor":%b}\n' % (b",".join(map(_json, page.items)), cursor), headers=age)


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
    {200: "Value"},
    body=KvBody,
    problems=CREATE_PROBLEMS,
    row="kv key",
    before=_value_before,
    classify_body=_classify_body,
)
async def put_value(call: Call) -> AnyReply:
    """Store a value of up to 32 KiB. Use `if_revision` for compare-and-set."""
    fields = await call.read(KvBody)
    value = bytes(fields.value)
    if not call.parameters["key"]:
        raise ApiError("invalid_value", "a key has at least one character")
    put = PutKvMutation(
        call.caller.tenant,
        call.parameters["key"],
        encode_raw_json(value, "value"),
        fields.if_revision,
        _operation_id(call, fields.key, value, fields.if_revision),
    )
    is_plain = fields.classes is None and fields.subject in (None, [])
    return Reply(
        _json(await (call.call_leader(put) if is_plain else _put_classified(call, put, fields))) + b"\n"
    )


async def _put_classified(call: Call, put: PutKvMutation, fields: KvBody) -> KvView:
    classes = classes_of(fields.classes, fields.subject)
    if is_mask(put.value, (*classes, *BUILT_IN_CLASSES)):
        raise invalid_value("value", "is the mask of a value: give the value itself")
    classified = PutClassifiedKvMutation(**asdict(put), says_subjects=fields.subject is not None)
    if not classes:
        return await call.call_leader(
            put if call.node.level() < PutClassifiedKvMutation.feature_level else classified
        )
    row, encryptor = await new_key_row(call, classes, fields.subject)
    # Use a keyed hash, because a plain hash would let anyone confirm a guess of the value.
    operation = put.operation and encryptor.hash_text("kv", repr((put.operation, classes, row.subjects)))
    stored = await call.call_leader(
        replace(classified, value=encryptor.encrypt(put.value), operation=operation, row=msgpack.encode(row))
    )
    return stored if call.caller.wants_masks or call.caller.carries else replace(stored, value=put.value)


@Route(
    "DELETE /v1/kv/{key}",
    "deleteValue",
    Permission.OPERATE,
    {204: None},
    parameters=(_IF_REVISION,),
    problems=(400, 404, 409, 429, 503, 507),
    row="kv key",
    before=_value_before,
)
async def delete_value(call: Call) -> AnyReply:
    """Delete a key-value entry."""
    query = call.query()
    revision = query.integer("if_revision", -1)
    await call.call_leader(
        DeleteKvMutation(
            call.caller.tenant,
            call.parameters["key"],
            None if revision < 0 else revision,
            _operation_id(call, None, b"", revision),
        )
    )
    return Reply(b"", status=204, content_type="")


def _operation_id(call: Call, key: str | None, value: bytes, revision: int | None) -> str:
    """Return the id that detects retries, made of the idempotency key and a hash of the request, or ""
    without a key.
    """
    key = idempotency_key_of(call, key)
    if key is None:
        return ""
    content = repr((call.request.method, call.parameters["key"], value, revision)).encode()
    return f"{key}/{sha256(content).hexdigest()[:32]}"


def _json(view: KvView) -> bytes:
    head: dict[str, Any] = {
        "key": view.key,
        "revision": view.revision,
        "changed_at": time_text(view.changed_at),
    }
    if view.classes:
        head["class"] = view.classes
    return b'%b,"value":%b}' % (msgspec_json.encode(head)[:-1], value_json(view.value))


SCHEMAS: Final[dict[str, Json]] = {
    "Value": object_of(
        {
            "key": TEXT,
            "revision": {"type": "integer", "minimum": 1, "description": "Never that of another value."},
            "changed_at": TIME,
            "class": {"type": "array", "items": TEXT, "description": "With these `value` may be a mask."},
            "value": ANY,
        },
        optional=("class",),
    ),
    "ValuePage": object_of({"items": {"type": "array", "items": ref("Value")}, "cursor": TEXT_OR_NULL}),
}
