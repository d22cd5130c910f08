"""/v1/dead-letters: steps that failed for good and wait; to look at, and to decide about, one or many."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator
from typing import Annotated, Any, Final

from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.bodies import AnyValue, encoded_value
from node.api.marked_bodies import into_execution
from node.api.openapi.schema import CHANGES_WITH_CONTENT, CURSOR_QUERY, LIMIT_QUERY, query
from node.api.problems import ApiError, invalid_query
from node.api.render import (
    error_object,
    execution_reply,
    page_json,
    time_or_null,
    time_text,
    value_json,
    write_object,
)
from node.api.replies import AnyReply, Reply, StreamReply, as_json
from node.api.router import FOUND, Route
from node.api.server import Call, Query
from node.api.short_ids import whole_id
from node.errors import NotFound, Problem
from node.features.dead_letters.openapi import SCHEMAS as SCHEMAS
from node.features.dead_letters.questions import (
    GetLetter,
    GroupLetters,
    ListLetters,
    change_all,
    change_one,
    execution_of,
)
from node.features.dead_letters.views import (
    BulkAction,
    LetterChanges,
    LetterFilter,
    LetterGroup,
    LetterKind,
    LetterPage,
    LetterView,
)
from node.rights.permissions import Permission

TAG: Final = "dead letters"
TAG_ABOUT: Final = "Steps that failed for good and wait to be decided about"

age_s_max: Final = 999_999_999.0
_EXPORT_PAGE: Final = 200
_TEXT_FILTERS: Final = ("queue", "workflow", "step", "code", "fingerprint", "tenant", "kind", "execution")
_FILTERS: Final = (*_TEXT_FILTERS, "older_than_s", "newer_than_s", "up_to")
_TEXT_CHARS_MAX: Final = 500
_UP_TO: Final = re.compile(r"dl-[0-9]{1,18}", re.ASCII)

Text = Annotated[str, Meta(max_length=_TEXT_CHARS_MAX)]
AgeS = Annotated[float, Meta(ge=0, le=age_s_max)]


class RedriveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/dead-letters/{id}/redrive`; `input` is the value that the step gets in place of the one it had."""

    input: AnyValue | UnsetType = UNSET


class ResolveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/dead-letters/{id}/resolve`; `value` is taken as the result of the step."""

    value: AnyValue


class LettersBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/dead-letters:redrive` and `:purge`: those that match every field; `all` where there is none."""

    queue: Text | None = None
    workflow: Text | None = None
    step: Text | None = None
    code: Text | None = None
    fingerprint: Text | None = None
    tenant: Text | None = None
    kind: LetterKind | None = None
    execution: Text | None = None
    older_than_s: AgeS | None = None
    newer_than_s: AgeS | None = None
    up_to: Annotated[str, Meta(pattern=r"^dl-[0-9]{1,18}$(?!\n)")] | None = None
    all: bool = False
    dry_run: bool = False


# --- reading ---------------------------------------------------------------------------------------------


_LETTER_QUERIES: Final = (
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
    parameters=(*_LETTER_QUERIES, LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 503),
    thing=FOUND,
    is_near=True,
)
async def list_letters(call: Call) -> AnyReply:
    """Steps that failed for good and wait, newest first."""
    query = call.query()
    limit = query.whole("limit", 50)
    page = await call.ask(
        ListLetters(await _named(call, _filter(query)), limit=limit, cursor=query.get("cursor"))
    )
    return Reply(page_json("dead_letters", [_object(letter) for letter in page.items], page.cursor))


@Route(
    "GET /v1/dead-letters:groups",
    "groupDeadLetters",
    Permission.READ,
    {200: "DeadLetterGroups"},
    parameters=(*_LETTER_QUERIES, LIMIT_QUERY),
    problems=(400, 503),
    thing=FOUND,
    is_near=True,
)
async def groups(call: Call) -> AnyReply:
    """Dead letters whose failures are alike, by fingerprint, largest group first."""
    query = call.query()
    limit = query.whole("limit", 100)
    found = await call.ask(GroupLetters(await _named(call, _filter(query)), limit=limit))
    return Reply(
        as_json(
            {
                "groups": [_group(group) for group in found.groups],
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
    thing=FOUND,
    is_near=True,
)
async def get_letter(call: Call) -> AnyReply:
    """One dead letter."""
    inputs = call.query().flag("inputs")
    return Reply(as_json(_object(await call.ask(GetLetter(_id(call), with_inputs=inputs)))))


@Route(
    "GET /v1/dead-letters:export",
    "exportDeadLetters",
    Permission.READ,
    {200: ""},
    parameters=(*_LETTER_QUERIES, _INPUTS_QUERY),
    problems=(400, 503),
    content="application/x-ndjson",
    thing=FOUND,
)
async def export(call: Call) -> AnyReply:
    """All that match, one JSON object per line, newest first.

    An export that cannot be finished is cut off.
    """
    query = call.query()
    inputs = query.flag("inputs")
    wanted = await _named(call, _filter(query))
    first = await call.ask(ListLetters(wanted, limit=_EXPORT_PAGE))
    return StreamReply(_lines(call, wanted, first, inputs=inputs), content_type="application/x-ndjson")


async def _lines(call: Call, wanted: LetterFilter, page: LetterPage, *, inputs: bool) -> AsyncIterator[bytes]:
    while True:
        lines = []
        for letter in page.items:
            if inputs:
                try:
                    letter = await call.ask(GetLetter(letter.id, with_inputs=True))
                except NotFound:
                    continue  # decided about meanwhile
            lines.append(msgspec_json.encode(_object(letter)) + b"\n")
        if lines:
            yield b"".join(lines)
        if page.cursor is None:
            return
        page = await call.ask(ListLetters(wanted, limit=_EXPORT_PAGE, cursor=page.cursor))


# --- deciding --------------------------------------------------------------------------------------------


async def _execution(call: Call) -> str:
    return await execution_of(call.ask, _id(call))


@Route(
    "POST /v1/dead-letters/{id}/redrive",
    "redriveDeadLetter",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    body=RedriveBody,
    marked=into_execution("input", _execution),
    body_optional=True,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="dead_letters id",
)
async def redrive(call: Call) -> AnyReply:
    """Run the step again, optionally with an edited input.

    A write that is in doubt keeps its idempotency key. A refused write, or an edited input, gets a new key. The
    response is 409 if the input cannot be edited, or if a loop could repeat its writes.
    """
    fields = await call.read(RedriveBody)
    value = None if fields.input is UNSET else encoded_value(bytes(fields.input), "input")
    view = await change_one(call.ask, _id(call), "redrive", value)
    return execution_reply(view)


@Route(
    "POST /v1/dead-letters/{id}/resolve",
    "resolveDeadLetter",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    body=ResolveBody,
    marked=into_execution("value", _execution),
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="dead_letters id",
)
async def resolve(call: Call) -> AnyReply:
    """Take a value as the result of its step, and go on.

    409 where a value cannot stand in for it.
    """
    fields = await call.read(ResolveBody)
    value = encoded_value(bytes(fields.value), "value")
    view = await change_one(call.ask, _id(call), "resolve", value)
    return execution_reply(view)


@Route(
    "POST /v1/dead-letters/{id}/purge",
    "purgeDeadLetter",
    Permission.OPERATE,
    {200: "Execution", 202: "Execution"},
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="dead_letters id",
)
async def purge(call: Call) -> AnyReply:
    """Its step fails after all, with the error that it had."""
    if call.request.body_exists:
        await call.body()
    view = await change_one(call.ask, _id(call), "purge")
    return execution_reply(view)


@Route(
    "POST /v1/dead-letters:redrive",
    "redriveDeadLetters",
    Permission.OPERATE,
    {200: "DeadLetterChanges"},
    body=LettersBody,
    body_optional=True,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="dead_letters",
)
async def redrive_all(call: Call) -> AnyReply:
    """Try the steps of all that match again; with dry_run say how many and show some.

    Those that matched at the beginning.
    """
    return await _change_all(call, "redrive")


@Route(
    "POST /v1/dead-letters:purge",
    "purgeDeadLetters",
    Permission.OPERATE,
    {200: "DeadLetterChanges"},
    body=LettersBody,
    body_optional=True,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="dead_letters",
)
async def purge_all(call: Call) -> AnyReply:
    """End the executions of all that match with the errors of their steps; with dry_run say how many.

    Those that matched at the beginning.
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
    wanted = await _named(call, _with_times(given))
    changes = await change_all(call.ask, action, wanted, dry_run=fields.dry_run)
    return Reply(as_json(_changes(changes)))


async def _named(call: Call, wanted: LetterFilter) -> LetterFilter:
    if wanted.execution is None:
        return wanted
    return replace(wanted, execution=await whole_id(call.ask, wanted.execution))


def _filter(query: Query) -> LetterFilter:
    """The filter of a query. Raises ApiError."""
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
        if not _UP_TO.fullmatch(query["up_to"]):
            raise invalid_query("up_to", "must be the id of a dead letter")
        given["up_to"] = int(query["up_to"][3:])
    return _with_times(given)


def _with_times(given: dict[str, Any]) -> LetterFilter:
    """Ages become times, by the clock of this node."""
    now = time.time()
    older, newer = given.pop("older_than_s", None), given.pop("newer_than_s", None)
    if older is not None:
        given["before"] = now - older
    if newer is not None:
        given["since"] = now - newer
    return LetterFilter(**given)


def _id(call: Call) -> str:
    id = call.parameters["id"]
    if not _UP_TO.fullmatch(id):
        raise NotFound(f"no dead letter has the id {id[:100]!r}")
    return id


def _object(letter: LetterView) -> dict[str, Any]:
    document: dict[str, Any] = {
        "id": letter.id,
        "kind": letter.kind,
        "queue": letter.queue,
        "execution_id": letter.execution_id,
        "workflow_id": letter.workflow_id,
        "workflow_version": letter.workflow_version,
        "tenant": letter.tenant,
        "step": letter.step,
        "step_type": letter.step_type,
        "path": list(letter.path),
        "error": error_object(letter.error),
        "errors": [
            {"time": time_text(e.at), "attempt": e.attempt, "code": e.code, "message": e.message}
            for e in letter.errors
        ],
        "attempts": letter.attempts,
        "generation": letter.generation,
        "time": time_text(letter.at),
        "expires_at": time_or_null(letter.expires),
        "fingerprint": letter.fingerprint,
        "payload": {
            "steps": letter.payload.steps,
            "item": letter.payload.has_item,
            "bytes": letter.payload.bytes,
            "edited": letter.payload.is_edited,
        },
        "input_fixed_because": letter.no_edit or None,
        "value_refused_because": letter.no_value or None,
        "in_doubt": letter.in_doubt,
    }
    if letter.writes is not None:
        document["writes"] = [write_object(write) for write in letter.writes]
    if letter.inputs is not None:
        document["inputs"] = {step: Raw(value_json(value)) for step, value in letter.inputs.items()}
        if letter.item is not None:
            document["item"] = Raw(value_json(letter.item))
    return document


def _group(group: LetterGroup) -> dict[str, Any]:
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


def _changes(changes: LetterChanges) -> dict[str, Any]:
    return {
        "matched": changes.matched,
        "done": changes.done,
        "up_to": f"dl-{changes.up_to}",
        "dry_run": changes.dry_run,
        "sample": [_object(letter) for letter in changes.sample],
    }
