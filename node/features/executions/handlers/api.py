"""The routes /v1/executions/{id}/queries/{name} and /v1/executions/{id}/updates/{name}."""

from __future__ import annotations

import os
from time import monotonic
from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Raw, Struct, UnsetType

from node.api.call import Call
from node.api.change_requests.body_classification import execution_field_classifier
from node.api.openapi.schema import VALIDATED_UPDATE_PROBLEMS
from node.api.requests.bodies import ShortText, encode_raw_json
from node.api.requests.idempotency import idempotency_key_of
from node.api.requests.short_ids import execution_id_of
from node.api.requests.signal_digest import signal_digest
from node.api.responses.problems import ApiError, invalid_value
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.key_addresses import KeyAddressedParameters
from node.api.shared.queries import GetUpdate, SendUpdate
from node.api.shared.rounded_decimals import refuse_rounded_decimals
from node.api.shared.updates import PENDING, UpdateView
from node.api.signatures import Response
from node.authorization.permissions import Permission
from node.coordinator.engine import KeyedSignal
from node.coordinator.idempotency import plain_key
from node.coordinator.state.executions import mailbox as m
from node.errors import Conflict, Problem, TooLarge
from node.features.executions.control.keyed_signals import SignalStart, signal_or_start
from node.features.executions.handlers.queries import QueryFunction
from node.features.executions.lifecycle.starts import wait_s_max
from node.language import codec
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Doc, OmitIfEmpty, OmitIfNone, schema_name
from node.values.fields import Value

TAG: Final = "executions"

query_bytes_max: Final = 256 * 1024
"""The size of a query's payload."""
_NIL: Final = b"\xc0"
_Payload = Annotated[Raw, Meta(description="Any JSON value. Defaults to null.")] | UnsetType
_Wait = Annotated[float, Meta(ge=0, le=wait_s_max, description="The longest time to wait for the reply.")]
_OWN_CODES: Final = ("payload_invalid", "query_not_ready", "update_interrupted")
"""The codes of a handler's error that are also problem codes."""


class QueryBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/queries/{name}`."""

    payload: _Payload = UNSET


class UpdateBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/updates/{name}`.

    Requests with the same `key` (or `Idempotency-Key` header) run the update only once, and get the same reply.

    With `start`, the execution must be named as `WORKFLOW/KEY`. If no execution with that business key can receive the
    update, one is started for it. That also needs the permission to start the workflow.
    """

    payload: _Payload = UNSET
    key: ShortText | None = None
    wait_s: _Wait = 30.0
    start: SignalStart | None = None


@schema_name("QueryResult")
class QueryResponse(Struct, frozen=True):
    """The result of a workflow query."""

    result: Value


@schema_name("Update")
class UpdateResponse(Struct, frozen=True, kw_only=True):
    """An update that has completed, or that is still pending."""

    result: Annotated[OmitIfNone[Value], Doc("The result of the handler, once it has completed.")] = None
    status: Literal["completed", "pending"]
    execution_id: str
    key: Annotated[str, Doc("The idempotency key, with which you can fetch the reply later.")]
    detail: Annotated[OmitIfEmpty[str], Doc("The reason why it is pending.")] = ""


@Route(
    "POST /v1/executions/{id}/queries/{name}",
    "queryExecution",
    Permission.READ,
    body_optional=True,
    problems=(400, 404, 409, 413, 422, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def query(call: Call, body: QueryBody) -> QueryResponse:
    """Read the state of a code workflow through one of its query handlers. The execution may be sleeping or have ended.

    The query sees every signal and update that was acknowledged before it, unless the function cannot take it yet.
    """
    name, payload = _name_and_payload(call, body.payload)
    if len(payload) > query_bytes_max:
        raise TooLarge(
            f"the payload of a query has {len(payload)} bytes (limit query_bytes_max: {query_bytes_max})"
        )
    id = await execution_id_of(call)
    await refuse_rounded_decimals(call, body.payload, payload, signal=name, execution_id=id)
    reply = await call.call_leader(QueryFunction(id, name, payload, bool(_address_of(call))))
    if reply.is_error:
        raise _handler_error("query_failed", reply.value)
    return QueryResponse(reply.value)


@Route(
    "POST /v1/executions/{id}/updates/{name}",
    "updateExecution",
    Permission.OPERATE,
    statuses=(200, 202),
    classify_body=execution_field_classifier("payload"),
    body_optional=True,
    problems=tuple(sorted({*VALIDATED_UPDATE_PROBLEMS, 429})),
    resource=CHECKED_ON_LOOKUP,
    row="executions id",
)
async def update(call: Call, body: UpdateBody) -> Response[UpdateResponse]:
    """Run an update handler of a code workflow, and wait for its reply.

    The response is 202 if the update is durable, but has no reply after `wait_s`. It is 422 with the code
    `update_rejected` or `update_failed` if the handler raises an exception, whose own code is in `problems`.
    """
    (name, payload), address = _name_and_payload(call, body.payload), _address_of(call)
    key, digest = idempotency_key_of(call, body.key) or os.urandom(12).hex(), signal_digest(name, payload)
    wait_s = 0.0 if call.caller.change_request else body.wait_s  # Its approver does not wait for the reply.
    until = monotonic() + wait_s
    if body.start is None:
        id = await execution_id_of(call)
        await refuse_rounded_decimals(call, body.payload, payload, signal=name, execution_id=id)
        view = await call.call_leader(SendUpdate(id, name, payload, key, digest, wait_s, bool(address)))
    elif address:
        first = KeyedSignal(name, payload, key, digest=digest, is_update=True)
        id = (await signal_or_start(call, address, first, body.start, body.payload)).id
        view = await call.call_leader(GetUpdate(id, name, key, wait_s))
    else:
        raise invalid_value("start", "needs WORKFLOW/KEY in place of the execution ID")
    return await _response(call, name, view, until)


@Route(
    "GET /v1/executions/{id}/updates/{name}",
    "getUpdate",
    Permission.READ,
    statuses=(200, 202),
    problems=(400, 404, 409, 422, 429, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def get_update(
    call: Call, *, key: Annotated[ShortText, Doc("The idempotency key of the update.")], wait_s: _Wait = 0.0
) -> Response[UpdateResponse]:
    """Fetch the reply to an earlier update. The responses are those of the update itself."""
    name, until = _name_and_payload(call, UNSET)[0], monotonic() + wait_s
    view = await call.call_leader(GetUpdate(await execution_id_of(call), name, plain_key(key), wait_s))
    return await _response(call, name, view, until)


def _name_and_payload(call: Call, payload: Raw | UnsetType) -> tuple[str, bytes]:
    if call.node.level() < LEVEL_0_24:
        raise Conflict("queries and updates work once every node has been upgraded to 0.24 or later")
    if not 0 < len(name := call.parameters["name"]) <= 100:
        raise invalid_value("name", "must have 1 to 100 characters")
    return name, _NIL if payload is UNSET else encode_raw_json(bytes(payload), "payload")


def _address_of(call: Call) -> str:
    return call.parameters.address if type(call.parameters) is KeyAddressedParameters else ""


async def _response(call: Call, name: str, view: UpdateView, until: float) -> Response[UpdateResponse]:
    while (
        view.status in PENDING and (left_s := until - monotonic()) > 0 and not call.server.stopping.is_set()
    ):
        view = await call.call_leader(GetUpdate(view.execution_id, name, view.key, left_s))
    id, key = view.execution_id, view.key
    if view.status in PENDING:
        return Response(
            UpdateResponse(status="pending", detail=view.note, execution_id=id, key=key), status=202
        )
    if view.status == m.COMPLETED:
        return Response(UpdateResponse(result=view.value, status="completed", execution_id=id, key=key))
    if view.note:
        raise ApiError("update_interrupted" if view.status == m.INTERRUPTED else "conflict", view.note)
    raise _handler_error("update_rejected" if view.status == m.REJECTED else "update_failed", view.value)


def _handler_error(code: str, encoded: bytes) -> ApiError:
    """Return the error of a handler. For a caller who may not see the function's data, it is only a mask.

    The problem's path is `payload` if the handler has raised `Rejected`, and otherwise `handler`.
    """
    error = codec.decode(encoded)
    own, message = (
        (str(error.get("code")), str(error.get("message"))) if type(error) is dict else (code, str(error))
    )
    path = "payload" if type(error) is dict and error.get("type") == "Rejected" else "handler"
    return ApiError(own if own in _OWN_CODES else code, message, problems=[Problem(path, message, own)])
