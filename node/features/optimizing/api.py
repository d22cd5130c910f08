"""/v1/workflows/{id}/suggestions and …/what-if.

Evidence tells of executions, and a patch of the definition: every route takes the right to read both.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct

from node.api.bodies import Because, WorkflowObject
from node.api.idempotency import key_of_call
from node.api.openapi.schema import CHANGES, CHANGES_WITH_CONTENT
from node.api.problems import invalid_value
from node.api.release_terms import ByKey, Every, JudgedMin, Shares, terms_of
from node.api.replies import AnyReply, Reply, as_json
from node.api.router import FOUND, Route
from node.api.server import Call
from node.api.workflow_names import workflow_id_of
from node.coordinator.state.levels import OPTIMIZING_LEVEL
from node.errors import Conflict, NotFound, Problem, RequestInvalid
from node.features.optimizing import questions as q
from node.features.optimizing import render
from node.features.optimizing.paper import asking
from node.features.optimizing.paper.outcome import Change, paper_rate_max, paper_slots_max, paper_workers_max
from node.features.optimizing.rows import TRYING_S, tried_at_once_max
from node.features.optimizing.schemas import SCHEMAS
from node.features.optimizing.trying.planning import TERMS
from node.features.optimizing.views import AutoView, SuggestionsView
from node.rights.judge import Thing
from node.rights.permissions import Permission

__all__ = ["SCHEMAS"]  # which is looked for here

TAG: Final = "optimizing"
TAG_ABOUT: Final = "How a workflow could run faster, safer or cheaper: suggestions, trying them, what-if"

_ALL: Final = {200: "Suggestions"}
_PLAN: Final = {200: "SuggestionsPlan"}
_LOOKS: Final = (400, 404, 409, 503)
Number = Annotated[int, Meta(ge=1, le=2**31 - 1)]


class PlanSuggestionsBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`numbers`: of open suggestions. `steps`, `every_s`, `min` and `by_key` are those of a release."""

    numbers: Annotated[tuple[Number, ...], Meta(min_length=1, max_length=tried_at_once_max)]
    steps: Shares = tuple(share / 100 for share in TERMS.shares)
    every_s: Every = TERMS.every_s
    min: JudgedMin = TERMS.judged_min
    by_key: ByKey | None = None


class TrySuggestionsBody(PlanSuggestionsBody, frozen=True):
    """`numbers`: of open suggestions. The rest is as for a release."""

    reason: Because = ""


class DeclineSuggestionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Others see the `reason` among the outcomes."""

    reason: Because = ""


class SuggestionsAutoBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`PUT /v1/workflows/{id}/suggestions/auto`."""

    on: bool


class WhatIfBody(Struct, frozen=True, forbid_unknown_fields=True):
    """What is absent stays as it was. `slots`: of each worker. `rate`: times the recorded starts. One of `workflow` (a
    payload) and `suggestion` (a number) stands in for the live version. `last_s`: what ended within so long."""

    workers: Annotated[int, Meta(ge=1, le=paper_workers_max)] | None = None
    slots: Annotated[int, Meta(ge=1, le=paper_slots_max)] | None = None
    rate: Annotated[float, Meta(ge=1 / paper_rate_max, le=paper_rate_max)] = 1.0
    workflow: WorkflowObject = msgspec.field(default_factory=Raw)
    suggestion: Number | None = None
    last_s: Annotated[float, Meta(ge=1, le=TRYING_S)] = 7 * 86_400.0


@Route(
    "GET /v1/workflows/{id}/suggestions",
    "getSuggestions",
    Permission.READ,
    _ALL,
    problems=_LOOKS,
    thing="Workflow id",
)
async def get_suggestions(call: Call) -> AnyReply:
    """What the last look has found for the live version, what is being tried, and what came of earlier ones."""
    try:
        id = await _id(call)
    except Conflict as error:  # a page that shows them beside other things has to go on
        auto, id = AutoView(False, refused=error.message), workflow_id_of(call)
        return await _all(
            SuggestionsView(id, 0, b"", 0.0, False, 0, (), error.message, auto, [], None, [], [])
        )
    return await _all(await call.ask(q.GetSuggestions(id)))


@Route(
    "POST /v1/workflows/{id}/suggestions/look",
    "lookForSuggestions",
    Permission.READ,
    _ALL,
    problems=(400, 404, 409, 413, 429, 503, 507),
    thing="Workflow id",
)
async def look(call: Call) -> AnyReply:
    """The same after the rules have looked at once, which they otherwise do each hour."""
    return await _all(await q.looked(call.node.ask, await _id(call)))


@Route(
    "POST /v1/workflows/{id}/suggestions/plan",
    "planSuggestions",
    Permission.WRITE,
    _PLAN,
    body=PlanSuggestionsBody,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    is_dry_run=True,
)
async def plan(call: Call) -> AnyReply:
    """In which releases suggestions would be tried, and how long that takes; nothing is changed."""
    id, fields = await _id(call), await call.read(PlanSuggestionsBody)
    view = await call.ask(q.PlanTrying(_wish(id, fields, "")))
    return Reply(as_json(render.plan_object(view, is_begun=False)))


@Route(
    "POST /v1/workflows/{id}/suggestions/try",
    "trySuggestions",
    Permission.WRITE,
    _PLAN,
    body=TrySuggestionsBody,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
)
async def try_out(call: Call) -> AnyReply:
    """Release a version with these suggestions in steps; it is turned back unless they keep their promises."""
    id, fields = await _id(call), await call.read(TrySuggestionsBody)
    view = await call.ask(q.TrySuggestions(_wish(id, fields, fields.reason), key_of_call(call, fields)))
    return Reply(as_json(render.plan_object(view, is_begun=True)))


@Route(
    "PUT /v1/workflows/{id}/suggestions/auto",
    "setSuggestionsAuto",
    Permission.WRITE,
    _ALL,
    body=SuggestionsAutoBody,
    problems=CHANGES,
    thing=FOUND,
)
async def set_auto(call: Call) -> AnyReply:
    """Have what cannot change a result tried by itself, with the caller's rights; or no more."""
    id, fields = await _id(call), await call.read(SuggestionsAutoBody)
    return await _all(await call.ask(q.SwitchAuto(id, fields.on, key_of_call(call, fields))))


@Route(
    "GET /v1/workflows/{id}/suggestions/{number}",
    "getSuggestion",
    Permission.READ,
    {200: "SuggestionInFull"},
    problems=_LOOKS,
    thing="Workflow id",
)
async def get_suggestion(call: Call) -> AnyReply:
    """An open suggestion, with the definition before and after it."""
    id = await _id(call)
    view = await call.ask(q.GetSuggestion(id, _number(call)))
    return Reply(as_json(await asyncio.to_thread(render.in_full_object, id, view)))


@Route(
    "POST /v1/workflows/{id}/suggestions/{number}/decline",
    "declineSuggestion",
    Permission.WRITE,
    _ALL,
    body=DeclineSuggestionBody,
    body_optional=True,
    problems=CHANGES,
    thing=FOUND,
)
async def decline(call: Call) -> AnyReply:
    """Say no to a suggestion; it comes back only when its evidence has doubled."""
    id, fields = await _id(call), await call.read(DeclineSuggestionBody)
    question = q.DeclineSuggestion(id, _number(call), fields.reason, key=key_of_call(call, fields))
    return await _all(await call.ask(question))


@Route(
    "POST /v1/workflows/{id}/what-if",
    "askWhatIf",
    Permission.READ,
    {200: "WhatIf"},
    body=WhatIfBody,
    body_optional=True,
    problems=CHANGES_WITH_CONTENT,
    thing="Workflow id",
)
async def what_if(call: Call) -> AnyReply:
    """The last executions of the live version again, on paper: with other workers, load or definition."""
    id, fields = await _id(call), await call.read(WhatIfBody)
    if fields.workflow and fields.suggestion is not None:
        raise invalid_value("workflow", "give `workflow` (a payload) or `suggestion` (a number), not both")
    live, definition = await call.ask(q.GetSuggestions(id)), None
    if live.missing:
        raise Conflict(live.missing)
    if fields.suggestion is not None:
        definition = await asyncio.to_thread(
            render.after, await call.ask(q.GetSuggestion(id, fields.suggestion))
        )
    elif fields.workflow:
        definition = await _valid(call, bytes(fields.workflow))
    change, now = Change(fields.workers, fields.slots, fields.rate, definition), time.time()
    found = await asking.what_if(call, id, live.version, live.payload, now - fields.last_s, now, change)
    return Reply(as_json(render.what_if_object(id, live.version, found)))


async def _id(call: Call) -> str:
    """Raises Forbidden, by the name alone; NotFound; Conflict for the feature level."""
    call.query()
    id = workflow_id_of(call)
    for permission in (Permission.WORKFLOWS, Permission.READ):
        await call.check(permission, Thing("Workflow", id))
    call.check_level(OPTIMIZING_LEVEL, "suggestions and what-if")
    return id


def _number(call: Call) -> int:
    text = call.parameters["number"]
    if not (text.isascii() and text.isdigit() and len(text) <= 9):
        raise NotFound(f"a suggestion is known by its number, and {text[:50]!r} is none")
    return int(text)


def _wish(id: str, fields: PlanSuggestionsBody, reason: str) -> q.Wish:
    terms = terms_of(fields.steps, fields.every_s, fields.min, fields.by_key, s_max=TRYING_S)
    return q.Wish(id, fields.numbers, terms, reason)


async def _valid(call: Call, payload: bytes) -> bytes:
    """By the node's own step types, which the process of a replay does not have. Raises RequestInvalid."""
    payload = payload.decode(errors="replace").encode()
    check = partial(call.node.check, packages=await call.node.catalog.shelf())
    report = await asyncio.to_thread(check, payload)
    if not report.valid:
        problems = [Problem(each.path, each.message, each.code) for each in report.problems]
        raise RequestInvalid(report.error, code="workflow_invalid", problems=problems)
    return payload


async def _all(view: SuggestionsView) -> Reply:
    return Reply(as_json(await asyncio.to_thread(render.suggestions_object, view)))
