"""The routes of /v1/dead-letters: inspect, redrive, resolve and purge dead letters, singly or in bulk."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator
from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from node.api.call import Call
from node.api.change_requests.body_classification import execution_field_classifier
from node.api.openapi.schema import VALIDATED_UPDATE_PROBLEMS
from node.api.requests.bodies import AnyValue, RepeatWrites, ResendUnknown, encode_raw_json
from node.api.requests.query_parameters import Cursor, IfInvalid, Limit
from node.api.requests.short_ids import execution_named
from node.api.responses.json_types import render
from node.api.responses.problems import ApiError
from node.api.responses.render import (
    execution_reply,
)
from node.api.responses.replies import AnyReply, StreamReply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.errors import NotFound, Problem
from node.features.dead_letters.queries import (
    GetDeadLetter,
    GroupDeadLetters,
    ListDeadLetters,
    change_all,
    change_one,
    execution_of,
)
from node.features.dead_letters.views import (
    BulkAction,
    DeadLetterBulkResult,
    DeadLetterFilter,
    DeadLetterGroups,
    DeadLetterKind,
    DeadLetterView,
)
from node.schema.json_fields import Doc, Envelope, from_fields
from node.schema.pages import Page

TAG: Final = "dead-letter queue"
TAG_ABOUT: Final = "The dead-letter queue (DLQ): failed steps that wait to be redriven, resolved or purged"

age_s_max: Final = 999_999_999.0
_EXPORT_PAGE: Final = 200
_TEXT_CHARS_MAX: Final = 500
_ID_PATTERN: Final = re.compile(r"dl-[0-9]{1,18}", re.ASCII)

Text = Annotated[str, Meta(max_length=_TEXT_CHARS_MAX)]
AgeS = Annotated[float, Meta(ge=0, le=age_s_max)]


class RedriveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/dead-letters/{id}/redrive`. `input` replaces the step's original input."""

    input: AnyValue | UnsetType = UNSET
    resend_unknown: ResendUnknown = False
    repeat_writes: RepeatWrites = False


class ResolveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/dead-letters/{id}/resolve`. `value` becomes the result of the step."""

    value: AnyValue


class LettersBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/dead-letters:purge`.

    It selects the dead letters that match every given field. To select all without a filter, set `all`.
    """

    queue: Text | None = None
    workflow: Text | None = None
    step: Text | None = None
    code: Text | None = None
    fingerprint: Text | None = None
    tenant: Text | None = None
    kind: DeadLetterKind | None = None
    execution: Text | None = None
    older_than_s: AgeS | None = None
    newer_than_s: AgeS | None = None
    up_to: Annotated[str, Meta(pattern=r"^dl-[0-9]{1,18}$(?!\n)")] | None = None
    all: bool = False
    dry_run: bool = False


class RedriveLettersBody(LettersBody, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/dead-letters:redrive`.

    It selects the dead letters that match every given field. To select all without a filter, set `all`.
    """

    resend_unknown: ResendUnknown = False


# --- reading ---------------------------------------------------------------------------------------------


class FilterParameters(Struct, frozen=True):
    """The query parameters that select dead letters."""

    queue: Annotated[Text | None, Doc("Filter by queue.")] = None
    workflow: Annotated[Text | None, Doc("Filter by workflow ID.")] = None
    step: Annotated[Text | None, Doc("Filter by step ID.")] = None
    code: Annotated[Text | None, Doc("Filter by error code.")] = None
    fingerprint: Annotated[Text | None, Doc("Filter by failure fingerprint.")] = None
    tenant: Annotated[Text | None, Doc("Filter by tenant.")] = None
    execution: Annotated[Text | None, Doc("Filter by execution ID or `WORKFLOW/KEY`.")] = None
    kind: Annotated[
        DeadLetterKind | None, IfInvalid("must be dead_letter or pause"), Doc("Filter by kind.")
    ] = None
    older_than_s: Annotated[
        AgeS | None, Doc("Select dead letters that have waited at least this many seconds.")
    ] = None
    newer_than_s: Annotated[
        AgeS | None, Doc("Select dead letters that have waited at most this many seconds.")
    ] = None
    up_to: Annotated[
        str | None,
        Meta(pattern=f"^{_ID_PATTERN.pattern}$"),
        IfInvalid("must be a dead letter ID"),
        Doc("Select the dead letter with this ID and earlier ones."),
    ] = None


WithInputs = Annotated[bool, Doc("1 includes the inputs of the steps.")]
DeadLetterPage = Annotated[Page[DeadLetterView], Envelope("DeadLetterPage", "dead_letters")]


@Route(
    "GET /v1/dead-letters",
    "listDeadLetters",
    Permission.READ,
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def list_dead_letters(
    call: Call, *, filters: FilterParameters, limit: Limit = 50, cursor: Cursor = None
) -> DeadLetterPage:
    """List dead letters, newest first. A dead letter is a step that has failed permanently and is waiting."""
    criteria = await _build_filter(call, filters)
    return await call.call_leader(ListDeadLetters(criteria, limit=limit, cursor=cursor))


@Route(
    "GET /v1/dead-letters:groups",
    "groupDeadLetters",
    Permission.READ,
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def groups(call: Call, *, filters: FilterParameters, limit: Limit = 100) -> DeadLetterGroups:
    """Group dead letters with similar failures by fingerprint, largest group first."""
    return await call.call_leader(GroupDeadLetters(await _build_filter(call, filters), limit=limit))


@Route(
    "GET /v1/dead-letters/{id}",
    "getDeadLetter",
    Permission.READ,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def get_dead_letter(call: Call, *, inputs: WithInputs = False) -> DeadLetterView:
    """Get a dead letter."""
    return await call.call_leader(GetDeadLetter(_id(call), with_inputs=inputs))


@Route(
    "GET /v1/dead-letters:export",
    "exportDeadLetters",
    Permission.READ,
    {200: ""},
    problems=(400, 503),
    content="application/x-ndjson",
    resource=CHECKED_ON_LOOKUP,
)
async def export(call: Call, *, filters: FilterParameters, inputs: WithInputs = False) -> AnyReply:
    """Export all matching dead letters as one JSON object per line, newest first.

    If an error occurs during the export, the response is cut off.
    """
    criteria = await _build_filter(call, filters)
    first = await call.call_leader(ListDeadLetters(criteria, limit=_EXPORT_PAGE))
    return StreamReply(
        _export_lines(call, criteria, first, inputs=inputs), content_type="application/x-ndjson"
    )


async def _export_lines(
    call: Call, criteria: DeadLetterFilter, page: DeadLetterPage, *, inputs: bool
) -> AsyncIterator[bytes]:
    while True:
        lines = []
        for dead_letter in page.items:
            if inputs:
                try:
                    dead_letter = await call.call_leader(GetDeadLetter(dead_letter.id, with_inputs=True))
                except NotFound:
                    continue  # It was handled in the meantime.
            lines.append(as_json(render(dead_letter)))
        if lines:
            yield b"".join(lines)
        if page.cursor is None:
            return
        page = await call.call_leader(ListDeadLetters(criteria, limit=_EXPORT_PAGE, cursor=page.cursor))


# --- redrive, resolve and purge -----------------------------------------------------------------------------


async def _execution(call: Call) -> str:
    return await execution_of(call.call_leader, _id(call))


@Route(
    "POST /v1/dead-letters/{id}/redrive",
    "redriveDeadLetter",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    classify_body=execution_field_classifier("input", _execution),
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters id",
)
async def redrive(call: Call, body: RedriveBody) -> AnyReply:
    """Run the step again, optionally with an edited input.

    A write that is in doubt keeps its idempotency key, and needs `resend_unknown` unless it is repeatable. An edited
    input gets a new key, and needs `repeat_writes` if a write may have taken effect. So does a child whose fork has
    made its write. Without them, the response is 409 with the code `consent_required`. It is also 409 if the input
    cannot be edited, or if a loop could repeat its writes.
    """
    value = None if body.input is UNSET else encode_raw_json(bytes(body.input), "input")
    view = await change_one(
        call.call_leader,
        _id(call),
        "redrive",
        value,
        resend_unknown=body.resend_unknown,
        repeat_writes=body.repeat_writes,
    )
    return execution_reply(view)


@Route(
    "POST /v1/dead-letters/{id}/resolve",
    "resolveDeadLetter",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    classify_body=execution_field_classifier("value", _execution),
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters id",
)
async def resolve(call: Call, body: ResolveBody) -> AnyReply:
    """Supply the result of the failed step, and continue the execution.

    The response is 409 if the step's result cannot be supplied.
    """
    value = encode_raw_json(bytes(body.value), "value")
    view = await change_one(call.call_leader, _id(call), "resolve", value)
    return execution_reply(view)


@Route(
    "POST /v1/dead-letters/{id}/purge",
    "purgeDeadLetter",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters id",
)
async def purge(call: Call) -> AnyReply:
    """Purge a dead letter, so that its step fails with its original error."""
    if call.request.body_exists:
        await call.body()
    view = await change_one(call.call_leader, _id(call), "purge")
    return execution_reply(view)


@Route(
    "POST /v1/dead-letters:redrive",
    "redriveDeadLetters",
    Permission.OPERATE,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters",
)
async def redrive_all(call: Call, body: RedriveLettersBody) -> DeadLetterBulkResult:
    """Redrive all matching dead letters. With `dry_run`, return only their count and a sample.

    Dead letters that are created after the request starts are not affected. If any match would send an in-doubt write
    that is not repeatable, none is redriven and the code is `consent_required`, unless `resend_unknown` is set.
    """
    return await _change_all(call, body, "redrive", resend_unknown=body.resend_unknown)


@Route(
    "POST /v1/dead-letters:purge",
    "purgeDeadLetters",
    Permission.OPERATE,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters",
)
async def purge_all(call: Call, body: LettersBody) -> DeadLetterBulkResult:
    """Purge all matching dead letters, which fails their executions. With `dry_run`, only count them.

    Dead letters that are created after the request starts are not affected.
    """
    return await _change_all(call, body, "purge")


async def _change_all(
    call: Call, body: LettersBody, action: BulkAction, *, resend_unknown: bool = False
) -> DeadLetterBulkResult:
    if from_fields(LettersBody, body) == LettersBody(up_to=body.up_to):  # no other field is set
        message = "specify at least one filter, or set `all` to true"
        raise ApiError("missing_field", message, problems=[Problem("all", message)])
    return await change_all(
        call.call_leader,
        action,
        await _build_filter(call, body),
        dry_run=body.dry_run,
        resend_unknown=resend_unknown,
    )


async def _build_filter(call: Call, given: FilterParameters | LettersBody) -> DeadLetterFilter:
    """Build a filter. This expands a short execution ID, and converts ages to timestamps with this node's clock."""
    now, execution = time.time(), given.execution
    return from_fields(
        DeadLetterFilter,
        given,
        execution=None if execution is None else await execution_named(call, execution),
        before=None if given.older_than_s is None else now - given.older_than_s,
        since=None if given.newer_than_s is None else now - given.newer_than_s,
        up_to=None if given.up_to is None else int(given.up_to.removeprefix("dl-")),
    )


def _id(call: Call) -> str:
    id = call.parameters["id"]
    if not _ID_PATTERN.fullmatch(id):
        raise NotFound(f"there is no dead letter {id[:100]!r}")
    return id
