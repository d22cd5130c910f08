"""Routes for `/v1/workflows/{id}/suggestions` and `/v1/workflows/{id}/what-if`.

Evidence reveals executions and a patch reveals the definition, so every route requires permission to read both.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS, VALIDATED_UPDATE_PROBLEMS
from node.api.requests.bodies import ReasonText, WorkflowObject
from node.api.requests.idempotency import call_fingerprint
from node.api.requests.workflow_names import workflow_id_of
from node.api.responses.problems import invalid_value
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.errors import Conflict, NotFound, Problem, RequestInvalid
from node.features.optimizer import queries as q
from node.features.optimizer import render
from node.features.optimizer.experiments.planning import DEFAULT_TERMS
from node.features.optimizer.responses import SCHEMAS, SuggestionInFull, Suggestions, SuggestionsPlan, WhatIf
from node.features.optimizer.rows import EXPERIMENT_TIMEOUT_S, tried_at_once_max
from node.features.optimizer.simulation import request_handler
from node.features.optimizer.simulation.messages import (
    WhatIfScenario,
    paper_rate_max,
    paper_slots_max,
    paper_workers_max,
)
from node.features.optimizer.views import AutoModeView, SuggestionsView
from node.features.workflows.releases.canary_options import (
    ByKey,
    CanaryInterval,
    CanarySampleMin,
    CanaryShares,
    parse_canary_options,
)

__all__ = ["SCHEMAS"]  # Route discovery reads `SCHEMAS` from this module.

TAG: Final = "optimizer"
TAG_ABOUT: Final = (
    "Make a workflow faster, safer or cheaper: suggestions, experiments and what-if simulations"
)

_READ_PROBLEMS: Final = (400, 404, 409, 503)
SuggestionNumber = Annotated[int, Meta(ge=1, le=2**31 - 1)]


class PlanSuggestionsBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The experiment to plan. `numbers` lists open suggestions. `steps`, `every_s`, `min` and `by_key` have the same
    meaning as in a canary release.
    """

    numbers: Annotated[tuple[SuggestionNumber, ...], Meta(min_length=1, max_length=tried_at_once_max)]
    steps: CanaryShares = tuple(share / 100 for share in DEFAULT_TERMS.shares)
    every_s: CanaryInterval = DEFAULT_TERMS.every_s
    min: CanarySampleMin = DEFAULT_TERMS.judged_min
    by_key: ByKey | None = None


class TrySuggestionsBody(PlanSuggestionsBody, frozen=True):
    """The experiment to start. `numbers` lists open suggestions. The other fields have the same meaning as in a canary
    release.
    """

    reason: ReasonText = ""


class DeclineSuggestionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A request to decline a suggestion. The `reason` is shown to other users in the list of outcomes."""

    reason: ReasonText = ""


class SuggestionsAutoBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A request to turn automatic optimization on or off."""

    on: bool


class WhatIfBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The scenario to simulate. Omitted fields keep their recorded values.

    `slots` is the number of slots per worker. `rate` multiplies the recorded start rate. Give either `workflow` (a
    definition) or `suggestion` (a number) to replace the live version. The simulation uses executions that ended in the
    last `last_s` seconds.
    """

    workers: Annotated[int, Meta(ge=1, le=paper_workers_max)] | None = None
    slots: Annotated[int, Meta(ge=1, le=paper_slots_max)] | None = None
    rate: Annotated[float, Meta(ge=1 / paper_rate_max, le=paper_rate_max)] = 1.0
    workflow: WorkflowObject = msgspec.field(default_factory=Raw)
    suggestion: SuggestionNumber | None = None
    last_s: Annotated[float, Meta(ge=1, le=EXPERIMENT_TIMEOUT_S)] = 7 * 86_400.0


@Route(
    "GET /v1/workflows/{id}/suggestions",
    "getSuggestions",
    Permission.READ,
    problems=_READ_PROBLEMS,
    resource="Workflow id",
)
async def get_suggestions(call: Call) -> Suggestions:
    """List the suggestions for the live version, the running experiment, and earlier outcomes."""
    try:
        id = await _authorized_workflow_id(call)
    except Conflict as error:  # A page that shows suggestions next to other content must still load.
        auto, id = AutoModeView(False, refused=error.message), workflow_id_of(call)
        return await _suggestions(
            SuggestionsView(id, 0, b"", 0.0, False, 0, (), error.message, auto, [], None, [], [])
        )
    return await _suggestions(await call.call_leader(q.GetSuggestions(id)))


@Route(
    "POST /v1/workflows/{id}/suggestions/look",
    "lookForSuggestions",
    Permission.READ,
    problems=(400, 404, 409, 413, 429, 503, 507),
    resource="Workflow id",
)
async def analyze_workflow(call: Call) -> Suggestions:
    """Analyze the workflow now, without waiting for the hourly analysis, and list its suggestions."""
    return await _suggestions(
        await q.analyze_and_wait(call.node.call_leader, await _authorized_workflow_id(call))
    )


@Route(
    "POST /v1/workflows/{id}/suggestions/plan",
    "planSuggestions",
    Permission.WRITE,
    body=PlanSuggestionsBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def plan(call: Call) -> SuggestionsPlan:
    """Preview the releases that would try the suggestions, and their duration. Nothing is changed."""
    id, fields = await _authorized_workflow_id(call), await call.read(PlanSuggestionsBody)
    view = await call.call_leader(q.PlanExperiment(_experiment_request(id, fields, "")))
    return render.plan_object(view, is_started=False)


@Route(
    "POST /v1/workflows/{id}/suggestions/try",
    "trySuggestions",
    Permission.WRITE,
    body=TrySuggestionsBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def try_suggestions(call: Call) -> SuggestionsPlan:
    """Try suggestions in a canary release, which is rolled back unless it improves as predicted."""
    id, fields = await _authorized_workflow_id(call), await call.read(TrySuggestionsBody)
    view = await call.call_leader(
        q.TrySuggestions(_experiment_request(id, fields, fields.reason), call_fingerprint(call, fields))
    )
    return render.plan_object(view, is_started=True)


@Route(
    "PUT /v1/workflows/{id}/suggestions/auto",
    "setSuggestionsAuto",
    Permission.WRITE,
    body=SuggestionsAutoBody,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def set_auto(call: Call) -> Suggestions:
    """Turn automatic optimization on or off.

    While it is on, suggestions that cannot change a result are tried automatically, with the caller's permissions.
    """
    id, fields = await _authorized_workflow_id(call), await call.read(SuggestionsAutoBody)
    return await _suggestions(
        await call.call_leader(q.SwitchAutoMode(id, fields.on, call_fingerprint(call, fields)))
    )


@Route(
    "GET /v1/workflows/{id}/suggestions/{number}",
    "getSuggestion",
    Permission.READ,
    problems=_READ_PROBLEMS,
    resource="Workflow id",
)
async def get_suggestion(call: Call) -> SuggestionInFull:
    """Get an open suggestion, with the definition before and after the change."""
    id = await _authorized_workflow_id(call)
    view = await call.call_leader(q.GetSuggestion(id, _suggestion_number(call)))
    return await asyncio.to_thread(render.suggestion_detail_object, id, view)


@Route(
    "POST /v1/workflows/{id}/suggestions/{number}/decline",
    "declineSuggestion",
    Permission.WRITE,
    body=DeclineSuggestionBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def decline(call: Call) -> Suggestions:
    """Decline a suggestion. It is suggested again only when its evidence has doubled."""
    id, fields = await _authorized_workflow_id(call), await call.read(DeclineSuggestionBody)
    mutation = q.DeclineSuggestion(
        id, _suggestion_number(call), fields.reason, key=call_fingerprint(call, fields)
    )
    return await _suggestions(await call.call_leader(mutation))


@Route(
    "POST /v1/workflows/{id}/what-if",
    "askWhatIf",
    Permission.READ,
    body=WhatIfBody,
    body_optional=True,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource="Workflow id",
)
async def what_if(call: Call) -> WhatIf:
    """Simulate recent executions of the live version with different workers, load or definition."""
    id, fields = await _authorized_workflow_id(call), await call.read(WhatIfBody)
    if fields.workflow and fields.suggestion is not None:
        raise invalid_value("workflow", "provide `workflow` (a payload) or `suggestion` (a number), not both")
    live, definition = await call.call_leader(q.GetSuggestions(id)), None
    if live.missing:
        raise Conflict(live.missing)
    if fields.suggestion is not None:
        definition = await asyncio.to_thread(
            render.patched_definition, await call.call_leader(q.GetSuggestion(id, fields.suggestion))
        )
    elif fields.workflow:
        definition = await _validate_payload(call, bytes(fields.workflow))
    change, now = WhatIfScenario(fields.workers, fields.slots, fields.rate, definition), time.time()
    found = await request_handler.run_simulation(
        call, id, live.version, live.payload, now - fields.last_s, now, change
    )
    return render.what_if_object(id, live.version, found)


async def _authorized_workflow_id(call: Call) -> str:
    """Return the workflow ID of the request, after checking permissions.

    Raises `Forbidden` (decided by the name alone) or `NotFound`.
    """
    call.query()
    id = workflow_id_of(call)
    for permission in (Permission.WORKFLOWS, Permission.READ):
        await call.check(permission, PolicyResource("Workflow", id))
    return id


def _suggestion_number(call: Call) -> int:
    text = call.parameters["number"]
    if not (text.isascii() and text.isdigit() and len(text) <= 9):
        raise NotFound(f"a suggestion is identified by its number, not by {text[:50]!r}")
    return int(text)


def _experiment_request(id: str, fields: PlanSuggestionsBody, reason: str) -> q.ExperimentRequest:
    terms = parse_canary_options(
        fields.steps, fields.every_s, fields.min, fields.by_key, s_max=EXPERIMENT_TIMEOUT_S
    )
    return q.ExperimentRequest(id, fields.numbers, terms, reason)


async def _validate_payload(call: Call, payload: bytes) -> bytes:
    """Validate a definition against this node's step types, which the simulation process does not have.

    Raises `RequestInvalid`.
    """
    payload = payload.decode(errors="replace").encode()
    check = partial(call.node.check, packages=await call.node.catalog.current())
    report = await asyncio.to_thread(check, payload)
    if report.plan is None:
        problems = [Problem(each.path, each.message, each.code) for each in report.problems]
        raise RequestInvalid(report.error, code="workflow_invalid", problems=problems)
    return payload


async def _suggestions(view: SuggestionsView) -> Suggestions:
    return await asyncio.to_thread(render.suggestions_object, view)
