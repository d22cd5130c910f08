"""/v1/kv: small values that programs and people keep under a name, with compare-and-set by revision."""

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

revision_max: Final = 1 << 53  # what JSON readers keep exact


class KvBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`PUT /v1/kv/{key}`. `if_revision`: only instead of the value of that revision; 0: only where there is none.
    Under one `key` (or header Idempotency-Key) the value is written once, however often it is sent.
    `class`: it is masked for who may not read these; `none` takes a class away. `subject`: whom it is about."""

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
    """One of them; linearizable."""
    view, age = await _read(call, GetKv(call.caller.tenant, call.parameters["key"]))
    return Reply(_json(view) + b"\n", headers=age)


async def _read(call: Call, leader_query: Query[A]) -> tuple[A, bytes]:
    """The answer, and the headers that say how old it is where the caller has said `stale`."""
    if is_stale_read(call.query()):
        with contextlib.suppress(NotLeader):  # what is marked opens only once the leader has recorded that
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
    """Small values that are kept under names, in the order of their keys."""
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
        if b'"class"' in body or b'"subject"' in body:  # it would be kept as it is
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
    """Keep a value of up to 32 KiB; with `if_revision` only in place of the one that was read."""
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
    # Made without a key, it would tell whoever tries values which one it is.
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
    """Forget one."""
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
    """What tells a repetition: the client's key, and all that the request says. "" without a key."""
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
