"""Converts between the definition of a webhook in the API and the schedule that stores it.

The two have different defaults. The stored schedule states every webhook default explicitly, and a webhook's definition
states every schedule default explicitly. A definition that is read and saved again therefore keeps its behaviour.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, Any, Final

from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.requests.bodies import InputsObject
from node.api.requests.workflow_names import LabelName, WorkflowName
from node.coordinator.state.executions.trigger_origin import UNLIMITED
from node.features.triggers.definition import (
    DurationText,
    OnConflict,
    ScheduleBody,
    Tags,
    TriggerSignal,
    Turns,
)
from node.features.triggers.input_mapping import DEFAULT_WEBHOOK_INPUTS
from node.features.triggers.webhooks.settings import ACCEPTED
from thaiyyal.api.workflows.names import split_name

_DEFAULT_CONCURRENCY: Final = {"max": UNLIMITED}
_WHEN_FIELDS: Final = {
    "signature": "signed",
    "wait_for_result": "answer",
    **{
        name: name
        for name in (
            "methods",
            "cors_origins",
            "secret",
            "unsigned_get",
            "deduplicate_by",
            "retry_failed",
            "zone",
        )
    },
}
"""The fields of a webhook that are stored in the schedule's `when`, with their names there."""
_WEBHOOK_FIELDS: Final = {stored: name for name, stored in _WHEN_FIELDS.items()} | {"tell": "failure_handler"}


class WebhookBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `PUT /v1/webhooks/{name}`.

    - `inputs` maps the request to the workflow's inputs, with templates such as `{{ request.body.id }}`. Unless it
      reads the request or is `{}`, the other declared inputs are filled from the body's fields of the same name. The
      workflow also gets `inputs.request` with `method`, `headers`, `query` and `body`.
    - `methods` lists the allowed methods (default: POST), and `cors_origins` the origins whose pages may call.
    - `signature` is a provider's name or the description of a scheme, and `secret` names its secret. With
      `unsigned_get`, GET requests need no signature, so that the workflow can answer a provider's challenge.
    - `deduplicate_by` is an expression that identifies a delivery, such as `body.update_id`. With `retry_failed`, a
      repeated delivery retries its failed execution.
    - `status` is that of the immediate response: 202 by default, or 200 for Slack. With `wait_for_result`, the response
      is the workflow's result.
    - Without `concurrency`, all deliveries run concurrently.
    - `on_conflict` applies if the workflow's business key is in use. With `signal`, a delivery sends a signal by key.
    """

    workflow: WorkflowName
    version: Annotated[int, Meta(ge=1)] | LabelName | None = None
    inputs: InputsObject | UnsetType = UNSET
    methods: list[str] | None = None
    cors_origins: list[str] | None = None
    signature: str | dict[str, Any] | None = None
    secret: str | list[str] | None = None
    unsigned_get: bool = False
    deduplicate_by: str | None = None
    retry_failed: bool = False
    status: int | None = None
    wait_for_result: bool = False
    concurrency: Turns | None = None
    finish_within: DurationText | None = None
    failure_handler: WorkflowName | None = None
    pause_after: Annotated[int, Meta(ge=0, le=1000)] = 0
    priority: Annotated[int, Meta(ge=0, le=9)] = 5
    tags: Tags = {}
    zone: str | None = None
    description: Annotated[str, Meta(max_length=1000)] = ""
    on_conflict: OnConflict = "queue"
    signal: TriggerSignal | None = None

    def __post_init__(self) -> None:
        """Check the workflow references while the body is decoded, so that an invalid one is a client error."""
        split_name(self.workflow, self.version)
        split_name(self.failure_handler or "")


def _default_status(signature: object) -> int:
    return 200 if signature == "slack" else ACCEPTED


def to_schedule(body: WebhookBody) -> ScheduleBody:
    """Return the schedule that stores a webhook."""
    given = {stored: getattr(body, name) for name, stored in _WHEN_FIELDS.items()}
    when = {"hook": True} | {name: value for name, value in given.items() if value not in (None, False)}
    status = _default_status(body.signature) if body.status is None else body.status
    schedule = ScheduleBody(
        body.workflow,
        when if status == ACCEPTED else when | {"status": status},
        body.version,
        Raw(msgspec_json.encode(DEFAULT_WEBHOOK_INPUTS)) if body.inputs is UNSET else body.inputs,
        finish_within=body.finish_within,
        tell=body.failure_handler,
        pause_after=body.pause_after,
        priority=body.priority,
        tags=body.tags,
        description=body.description,
        on_conflict=body.on_conflict,
        signal=body.signal,
    )
    concurrency = body.concurrency or Turns(UNLIMITED)
    return schedule if concurrency == schedule.concurrency else replace(schedule, concurrency=concurrency)


def from_schedule(schedule: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON definition of a webhook, given that of its schedule."""
    fields = {**schedule, "status": ACCEPTED, **schedule["when"]}
    fields["concurrency"] = {"max": 1, **schedule.get("concurrency", {})}
    defaults = {
        "inputs": DEFAULT_WEBHOOK_INPUTS,
        "concurrency": _DEFAULT_CONCURRENCY,
        "status": _default_status(fields.get("signed")),
    }
    named = {_WEBHOOK_FIELDS.get(name, name): value for name, value in fields.items()}
    return {
        name: named[name]
        for name in WebhookBody.__struct_fields__
        if name in named and named[name] != defaults.get(name)
    }


def with_webhook_path(text: str) -> str:
    """Replace the path of a schedule's field at the start of an error message with the webhook's field."""
    return re.sub(r"\A(?:when\.)?(\w+)(?=:|\Z)", lambda found: _WEBHOOK_FIELDS.get(found[1], found[1]), text)
