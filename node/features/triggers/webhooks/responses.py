"""The responses of the routes that manage webhooks."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Struct

from node.api.openapi.schema import Json
from node.api.responses.replies import Reply
from node.features.triggers.responses import LogEntryResponse, SchedulePause, ScheduleResponse
from node.features.triggers.views import ScheduleView
from node.features.triggers.webhooks.definition import from_schedule
from node.features.triggers.webhooks.queries import DeliveryView
from node.schema.json_fields import (
    Count,
    Doc,
    NullIfEmpty,
    OmitIfNone,
    Ref,
    Schema,
    Timestamp,
    from_fields,
    schema_name,
)

_SHOWN_BODY_BYTES_MAX = 64 * 1024


@schema_name("Webhook")
class WebhookResponse(Struct, frozen=True):
    """A webhook with its definition and its current status."""

    name: str
    definition: Annotated[Json, Ref("WebhookBody")]
    url: Annotated[
        OmitIfNone[str],
        Doc(
            "The secret URL, which only users who may edit the webhook get, and which lists omit. If no public URL "
            "is configured, it is a path relative to the cluster's URL."
        ),
    ]
    revision: Annotated[int, Schema(minimum=1)]
    changed_at: Timestamp
    changed_by: str
    paused: SchedulePause | None
    last_run: LogEntryResponse | None
    failures: Annotated[Count, Doc("The number of executions that have failed since the last completed one.")]
    running: Annotated[list[str], Doc("The ten oldest running executions.")]
    running_total: Annotated[Count, Doc("The number of running executions.")]
    waiting: Annotated[Count, Doc("The number of queued executions.")]
    backlog: Annotated[Count, Doc("The number of queued executions that a pause has delayed.")]

    @classmethod
    def of(cls, view: ScheduleView, url: str | None = None) -> WebhookResponse:
        schedule = ScheduleResponse.of(view)
        return from_fields(cls, schedule, definition=from_schedule(schedule.definition), url=url)


@schema_name("WebhookResponse")
class SentResponse(Struct, frozen=True):
    """The response to a delivery. Its headers and body are given only while they can be built again."""

    status: Annotated[int, Doc("The HTTP status, or 499 if the sender disconnected before the response.")]
    headers: OmitIfNone[dict[str, str]] = None
    body: Annotated[OmitIfNone[str], Doc("The first 64 KiB of the body, as text.")] = None

    @classmethod
    def of(cls, reply: Reply) -> SentResponse:
        lines = (line.partition(": ") for line in reply.headers.decode("latin-1").splitlines())
        headers = {"Content-Type": reply.content_type} | {name: value for name, _, value in lines}
        return cls(reply.status, headers, reply.body[:_SHOWN_BODY_BYTES_MAX].decode("utf-8", "replace"))


_Request = Annotated[Json | None, Doc("The `method`, `headers`, `query` and `body` of the request.")]
_Inputs = Annotated[
    Json | None, Doc("The workflow inputs that the current input mapping gives for the request.")
]


@schema_name("WebhookDelivery")
class DeliveryResponseBody(Struct, frozen=True):
    """A recent delivery. A list omits `request`, `inputs`, and the headers and body of `response`."""

    id: str
    received_at: Timestamp
    method: NullIfEmpty[str]
    execution_id: NullIfEmpty[str]
    execution_status: NullIfEmpty[str]
    error: Annotated[NullIfEmpty[str], Doc("Why the delivery was rejected or skipped.")]
    can_resend: Annotated[
        bool, Doc("False if the request is not stored, or was rejected before its body was read.")
    ]
    response: Annotated[SentResponse | None, Doc("Null while the sender waits.")]
    request: OmitIfNone[_Request] = None
    inputs: OmitIfNone[_Inputs] = None

    @classmethod
    def of(cls, view: DeliveryView, reply: Reply | None = None, **content: Any) -> DeliveryResponseBody:
        response = SentResponse.of(reply) if reply else view.response and SentResponse(view.response.status)
        fields = {
            "received_at": view.at,
            "error": view.reason,
            "can_resend": view.is_stored and not view.lacks_body,
        }
        return from_fields(
            cls, view, response=response, **fields, **{"request": None, "inputs": None, **content}
        )


@schema_name("WebhookTest")
class TestCallResponse(Struct, frozen=True):
    """A temporary URL, with the latest request that it has received. Until then, `request` and `inputs` are null."""

    id: str
    url: str
    expires_at: Timestamp
    request: _Request
    inputs: _Inputs


@schema_name("WebhookTestInputs")
class TestInputsResponse(Struct, frozen=True):
    """The inputs that a workflow would get from a request."""

    inputs: Json
