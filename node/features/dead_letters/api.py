"""The routes of /v1/dead-letters: inspect, redrive, resolve and purge dead letters, singly or in bulk."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator
from typing import Annotated, Any, Final

from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.change_requests.body_classification import execution_field_classifier
from node.api.openapi.schema import CURSOR_QUERY, LIMIT_QUERY, VALIDATED_UPDATE_PROBLEMS, query
from node.api.requests.bodies import AnyValue, encode_raw_json
from node.api.requests.short_ids import resolve_execution_id
from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.render import (
    error_object,
    execution_reply,
    page_json,
    time_or_null,
    time_text,
    value_json,
    write_object,
)
from node.api.responses.replies import AnyReply, Reply, StreamReply, as_json
from node.api.router import CHECKED_ON_LOOKUP, Route
from node.api.server import Call, QueryParameters
from node.authorization.permissions import Permission
from node.errors import NotFound, Problem
from node.features.dead_letters.openapi import SCHEMAS as SCHEMAS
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
    DeadLetterGroup,
    DeadLetterKind,
    DeadLetterPage,
    DeadLetterView,
)

TAG: Final = "dead letters"
TAG_ABOUT: Final = "Steps that failed for good and wait to be decided about"

age_s_max: Final = 999_999_999.0
_EXPORT_PAGE: Final = 200
_TEXT_FILTERS: Final = ("queue", "workflow", "step", "code", "fingerprint", "tenant", "kind", "execution")
_FILTERS: Final = (*_TEXT_FILTERS, "older_than_s", "newer_than_s", "up_to")
_TEXT_CHARS_MAX: Final = 500
_ID_PATTERN: Final = re.compile(r"dl-[0-9]{1,18}", re.ASCII)

Text = Annotated[str, Meta(max_length=_TEXT_CHARS_MAX)]
AgeS = Annotated[float, Meta(ge=0, le=age_s_max)]


class RedriveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/dead-letters/{id}/redrive`. `input` replaces the step's original input."""

    input: AnyValue | UnsetType = UNSET


class ResolveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/dead-letters/{id}/resolve`. `value` becomes the result of the step."""

    value: AnyValue


class LettersBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/dead-letters:redrive` and `:purge`.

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


# --- reading ---------------------------------------------------------------------------------------------


_FILTER_PARAMETERS: Final = (
    *(
        query(name, {"type": "string", "maxLength": 500}, f"Only those of this {name}.")
        for name in ("queue", "workflow", "step", "code", "fingerprint", "tenant", "execution")
    ),
    query("kind", {"enum": ["dead_letter", "pause"]}, "Only those of this kind."),
    query("older_than_s", {"type": "number", "minimum": 0, "maximum": 999_999_999}, "Waiting for so long."),
    query("newer_than_s", {"type": "number", "minimum": 0, "maximum": 999_999_999}, "Not waiting longer."),
    query("up_to", {"type": "string", "pattern": "^dl-[0-9]{1,18}$"}, "This one and earlier ones."),
)


_INPUTS_QUERY: Final = query("inputs", {"enum": ["0", "1"]}, "1 adds what the steps get.")


@Route(
    "GET /v1/dead-letters",
    "listDeadLetters",
    Permission.READ,
    {200: "DeadLetterPage"},
    parameters=(*_FILTER_PARAMETERS, LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def list_dead_letters(call: Call) -> AnyReply:
    """List dead letters, newest first. A dead letter is a step that has failed permanently and is waiting."""
    query = call.query()
    limit = query.integer("limit", 50)
    page = await call.call_leader(
        ListDeadLetters(
            await _expand_execution_id(call, _parse_filter(query)), limit=limit, cursor=query.get("cursor")
        )
    )
    return Reply(
        page_json(
            "dead_letters", [_dead_letter_object(dead_letter) for dead_letter in page.items], page.cursor
        )
    )


@Route(
    "GET /v1/dead-letters:groups",
    "groupDeadLetters",
    Permission.READ,
    {200: "DeadLetterGroups"},
    parameters=(*_FILTER_PARAMETERS, LIMIT_QUERY),
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def groups(call: Call) -> AnyReply:
    """Group dead letters with similar failures by fingerprint, largest group first."""
    query = call.query()
    limit = query.integer("limit", 100)
    found = await call.call_leader(
        GroupDeadLetters(await _expand_execution_id(call, _parse_filter(query)), limit=limit)
    )
    return Reply(
        as_json(
            {
                "groups": [_group_object(group) for group in found.groups],
                "dead_letters": found.letters,
                "groups_total": found.groups_total,
            }
        )
    )


@Route(
    "GET /v1/dead-letters/{id}",
    "getDeadLetter",
    Permission.READ,
    {200: "DeadLetter"},
    parameters=(_INPUTS_QUERY,),
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def get_dead_letter(call: Call) -> AnyReply:
    """Get a dead letter."""
    inputs = call.query().flag("inputs")
    return Reply(
        as_json(_dead_letter_object(await call.call_leader(GetDeadLetter(_id(call), with_inputs=inputs))))
    )


@Route(
    "GET /v1/dead-letters:export",
    "exportDeadLetters",
    Permission.READ,
    {200: ""},
    parameters=(*_FILTER_PARAMETERS, _INPUTS_QUERY),
    problems=(400, 503),
    content="application/x-ndjson",
    resource=CHECKED_ON_LOOKUP,
)
async def export(call: Call) -> AnyReply:
    """Export all matching dead letters as one JSON object per line, newest first.

    If an error occurs during the export, the response is cut off.
    """
    query = call.query()
    inputs = query.flag("inputs")
    criteria = await _expand_execution_id(call, _parse_filter(query))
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
            lines.append(msgspec_json.encode(_dead_letter_object(dead_letter)) + b"\n")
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
    body=RedriveBody,
    classify_body=execution_field_classifier("input", _execution),
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters id",
)
async def redrive(call: Call) -> AnyReply:
    """Run the step again, optionally with an edited input.

    A write that is in doubt keeps its idempotency key. A refused write, or an edited input, gets a new key. The
    response is 409 if the input cannot be edited, or if a loop could repeat its writes.
    """
    fields = await call.read(RedriveBody)
    value = None if fields.input is UNSET else encode_raw_json(bytes(fields.input), "input")
    view = await change_one(call.call_leader, _id(call), "redrive", value)
    return execution_reply(view)


@Route(
    "POST /v1/dead-letters/{id}/resolve",
    "resolveDeadLetter",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    body=ResolveBody,
    classify_body=execution_field_classifier("value", _execution),
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters id",
)
async def resolve(call: Call) -> AnyReply:
    """Supply the result of the failed step, and continue the execution.

    The response is 409 if the step's result cannot be supplied.
    """
    fields = await call.read(ResolveBody)
    value = encode_raw_json(bytes(fields.value), "value")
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
    {200: "DeadLetterChanges"},
    body=LettersBody,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters",
)
async def redrive_all(call: Call) -> AnyReply:
    """Redrive all matching dead letters. With `dry_run`, return only their count and a sample.

    Dead letters that are created after the request starts are not affected.
    """
    return await _change_all(call, "redrive")


@Route(
    "POST /v1/dead-letters:purge",
    "purgeDeadLetters",
    Permission.OPERATE,
    {200: "DeadLetterChanges"},
    body=LettersBody,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="dead_letters",
)
async def purge_all(call: Call) -> AnyReply:
    """Purge all matching dead letters, which fails their executions. With `dry_run`, only count them.

    Dead letters that are created after the request starts are not affected.
    """
    return await _change_all(call, "purge")


async def _change_all(call: Call, action: BulkAction) -> AnyReply:
    fields = await call.read(LettersBody)
    given = {name: getattr(fields, name) for name in _FILTERS if getattr(fields, name) is not None}
    if not given.keys() - {"up_to"} and not fields.all and not fields.dry_run:
        message = "name at least one field that the dead letters have, or say `all`: true"
        raise ApiError("missing_field", message, problems=[Problem("all", message)])
    if fields.up_to is not None:
        given["up_to"] = int(fields.up_to[3:])
    criteria = await _expand_execution_id(call, _build_filter(given))
    changes = await change_all(call.call_leader, action, criteria, dry_run=fields.dry_run)
    return Reply(as_json(_bulk_result_object(changes)))


async def _expand_execution_id(call: Call, criteria: DeadLetterFilter) -> DeadLetterFilter:
    if criteria.execution is None:
        return criteria
    return replace(criteria, execution=await resolve_execution_id(call.call_leader, criteria.execution))


def _parse_filter(query: QueryParameters) -> DeadLetterFilter:
    """Build a filter from the query string. Raises `ApiError`."""
    given: dict[str, Any] = {}
    for name in _TEXT_FILTERS:
        if name in query:
            if len(query[name]) > _TEXT_CHARS_MAX:
                raise invalid_query(name, f"has more than {_TEXT_CHARS_MAX} characters")
            given[name] = query[name]
    if given.get("kind") not in (None, "dead_letter", "pause"):
        raise invalid_query("kind", "must be dead_letter or pause")
    for name in ("older_than_s", "newer_than_s"):
        if name in query:
            given[name] = query.number(name)
    if "up_to" in query:
        if not _ID_PATTERN.fullmatch(query["up_to"]):
            raise invalid_query("up_to", "must be the id of a dead letter")
        given["up_to"] = int(query["up_to"][3:])
    return _build_filter(given)


def _build_filter(given: dict[str, Any]) -> DeadLetterFilter:
    """Build a filter, converting ages to timestamps with this node's clock."""
    now = time.time()
    older, newer = given.pop("older_than_s", None), given.pop("newer_than_s", None)
    if older is not None:
        given["before"] = now - older
    if newer is not None:
        given["since"] = now - newer
    return DeadLetterFilter(**given)


def _id(call: Call) -> str:
    id = call.parameters["id"]
    if not _ID_PATTERN.fullmatch(id):
        raise NotFound(f"no dead letter has the id {id[:100]!r}")
    return id


def _dead_letter_object(dead_letter: DeadLetterView) -> dict[str, Any]:
    document: dict[str, Any] = {
        "id": dead_letter.id,
        "kind": dead_letter.kind,
        "queue": dead_letter.queue,
        "execution_id": dead_letter.execution_id,
        "workflow_id": dead_letter.workflow_id,
        "workflow_version": dead_letter.workflow_version,
        "tenant": dead_letter.tenant,
        "step": dead_letter.step,
        "step_type": dead_letter.step_type,
        "path": list(dead_letter.path),
        "error": error_object(dead_letter.error),
        "errors": [
            {"time": time_text(e.at), "attempt": e.attempt, "code": e.code, "message": e.message}
            for e in dead_letter.errors
        ],
        "attempts": dead_letter.attempts,
        "generation": dead_letter.generation,
        "time": time_text(dead_letter.at),
        "expires_at": time_or_null(dead_letter.expires),
        "fingerprint": dead_letter.fingerprint,
        "payload": {
            "steps": dead_letter.payload.steps,
            "item": dead_letter.payload.has_item,
            "bytes": dead_letter.payload.bytes,
            "edited": dead_letter.payload.is_edited,
        },
        "input_fixed_because": dead_letter.no_edit or None,
        "value_refused_because": dead_letter.no_value or None,
        "in_doubt": dead_letter.in_doubt,
    }
    if dead_letter.writes is not None:
        document["writes"] = [write_object(write) for write in dead_letter.writes]
    if dead_letter.inputs is not None:
        document["inputs"] = {step: Raw(value_json(value)) for step, value in dead_letter.inputs.items()}
        if dead_letter.item is not None:
            document["item"] = Raw(value_json(dead_letter.item))
    return document


def _group_object(group: DeadLetterGroup) -> dict[str, Any]:
    return {
        "fingerprint": group.fingerprint,
        "count": group.count,
        "first_at": time_text(group.first_at),
        "last_at": time_text(group.last_at),
        "workflow_id": group.workflow_id,
        "step": group.step,
        "code": group.code,
        "message": group.message,
        "queues": group.queues,
        "sample": group.sample,
    }


def _bulk_result_object(changes: DeadLetterBulkResult) -> dict[str, Any]:
    return {
        "matched": changes.matched,
        "done": changes.done,
        "up_to": f"dl-{changes.up_to}",
        "dry_run": changes.dry_run,
        "sample": [_dead_letter_object(dead_letter) for dead_letter in changes.sample],
    }
