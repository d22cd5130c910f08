"""/v1/analytics/goals: each with how it stands, counted when it is asked for."""

from __future__ import annotations

import re
from typing import Annotated, Any, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.api.bodies import WorkflowId
from node.api.openapi.schema import (
    CHANGES_WITH_CONTENT,
    COUNT,
    CURSOR_QUERY,
    LIMIT_QUERY,
    SECONDS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    query,
    ref,
)
from node.api.problems import invalid_value
from node.api.render import time_text
from node.api.replies import AnyReply, Reply, as_json
from node.api.router import FOUND, Route
from node.api.server import Call
from node.api.tables import FRESH, PROBLEMS, freshness_object, whose
from node.caller import acting_as
from node.coordinator.state.levels import ANALYTICS_LEVEL
from node.errors import ThaiyyalError
from node.features.analytics.asking import tables_of
from node.features.analytics.goals.burning import PAIRS, Standing, Terms
from node.features.analytics.goals.counting import standing_of, wanted_for
from node.features.analytics.goals.inquiries import CountGoals
from node.features.analytics.goals.questions import CountLate, DeleteGoal, Found, GetGoal, ListGoals, PutGoal
from node.features.analytics.goals.state import Breach, Goal
from node.features.analytics.saved.named import Key
from node.features.analytics.schema import DAY_S
from node.inquiry import Freshness, Whose
from node.rights.permissions import Permission
from thaiyyal.names import name_with, split_name

__all__ = ["delete_goal", "get_goal", "list_goals", "put_goal"]

over_s_min: Final = 3600
over_s_max: Final = 366 * DAY_S
share_max: Final = 0.999999
_NAME: Final = r"[A-Za-z0-9._~:-]{1,200}"  # as the id of a workflow
_BEHIND_S_MAX: Final = 1.0
"""A replica that is further behind would take executions for late that have ended."""


class GoalBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`PUT /v1/analytics/goals/{name}`: `share` (0.99) of the executions of `workflow`, in the last `over_s`, complete
    within `within_s`; without that, at all. `workflow` is the goal's name unless it is given. `notify`: a workflow that
    is started once for each breach; it may say a version or a label, as `tell@3`."""

    share: float
    workflow: WorkflowId | None = None
    within_s: Annotated[float, Meta(ge=0.001, le=over_s_max)] | None = None
    over_s: Annotated[float, Meta(ge=over_s_min, le=over_s_max)] = 28.0 * DAY_S
    notify: Annotated[str, Meta(min_length=1, max_length=250)] | None = None


@Route(
    "GET /v1/analytics/goals",
    "listGoals",
    Permission.READ,
    {200: "GoalPage"},
    parameters=(
        query(
            "all_tenants", {"type": "boolean"}, "Those of all tenants; it needs a role that holds for all."
        ),
        LIMIT_QUERY,
        CURSOR_QUERY,
    ),
    problems=(*PROBLEMS, 409),
    thing="Some",
)
async def list_goals(call: Call) -> AnyReply:
    """The goals by their names, each with its budget and how fast that burns."""
    values = call.query()
    limit, owner = values.whole("limit", 100), whose(call, all_tenants=values.flag("all_tenants"))
    tenant, _, name = values.get("cursor", "")[:500].rpartition("/")
    call.check_level(ANALYTICS_LEVEL, "goals")
    found = await call.ask(ListGoals(owner.tenant, (tenant, name), limit + 1))
    page = replace(found, goals=found.goals[:limit])
    standings, freshness = await _standings(call, page, owner)
    items = [_goal_object(*each, standing) for each, standing in zip(page.goals, standings, strict=True)]
    cursor = "/".join(page.goals[-1][0]) if len(found.goals) > limit else None
    return Reply(as_json({"items": items, "cursor": cursor, **freshness_object(freshness)}))


@Route(
    "GET /v1/analytics/goals/{name}",
    "getGoal",
    Permission.READ,
    {200: "Goal"},
    problems=(*PROBLEMS, 404, 409),
    thing=FOUND,
)
async def get_goal(call: Call) -> AnyReply:
    """One goal, with its budget, how fast that burns, and its last breach."""
    return await _reply(call, await call.ask(GetGoal(*_key(call))))


async def _goal_before(call: Call) -> object:
    [(_, goal)] = (await call.ask(GetGoal(*_key(call)))).goals
    return {field: value for field, value in _terms_object(goal).items() if value is not None}


@Route(
    "PUT /v1/analytics/goals/{name}",
    "putGoal",
    Permission.WRITE,
    {200: "Goal"},
    body=GoalBody,
    problems=CHANGES_WITH_CONTENT,
    thing=FOUND,
    row="analytics_goals name",
    before=_goal_before,
)
async def put_goal(call: Call) -> AnyReply:
    """Set a goal for a registered workflow, or change it."""
    body = await call.read(GoalBody)
    tenant, name = _key(call)
    if not 0.01 <= body.share <= share_max:
        text = f"is from 0.01 to {share_max}, as 0.99 for 99 %; a goal of all executions would have no budget"
        raise invalid_value("share", text)
    try:
        notify = name_with(*split_name(body.notify or ""))
    except ValueError as error:
        raise invalid_value("notify", str(error)) from None
    terms = Terms(body.workflow or name, body.within_s or 0.0, body.share, body.over_s)
    found = await call.ask(PutGoal(tenant, name, terms, notify))
    try:
        with acting_as(replace(call.caller, asks=call.caller.asks and str(Permission.READ))):
            return await _reply(call, found)
    except ThaiyyalError:  # it is set all the same, and a GET says what is wrong with the tables
        return Reply(as_json(_goal_object(*found.goals[0], None)))


@Route(
    "DELETE /v1/analytics/goals/{name}",
    "deleteGoal",
    Permission.WRITE,
    {204: None},
    problems=(400, 404, 409, 429, 503, 507),
    thing=FOUND,
    row="analytics_goals name",
    before=_goal_before,
)
async def delete_goal(call: Call) -> AnyReply:
    """Forget a goal."""
    await call.ask(DeleteGoal(*_key(call)))
    return Reply(b"", status=204, content_type="")


def _key(call: Call) -> Key:
    call.query()
    if not re.fullmatch(_NAME, call.parameters["name"]):
        raise invalid_value("name", "has 1 to 200 letters, digits and `._~:-`, as the id of a workflow")
    call.check_level(ANALYTICS_LEVEL, "goals")
    return call.caller.tenant, call.parameters["name"]


async def _reply(call: Call, found: Found) -> Reply:
    [standing], freshness = await _standings(call, found, whose(call))
    return Reply(as_json(_goal_object(*found.goals[0], standing) | freshness_object(freshness)))


async def _standings(call: Call, found: Found, owner: Whose) -> tuple[list[Standing], Freshness]:
    tables = tables_of(call)
    if not found.goals:
        return [], Freshness(tables.node.node_id, found.now)
    wanted = [wanted_for(key[0], goal.terms, found.now) for key, goal in found.goals]
    late = await call.ask(CountLate(wanted, found.now), stale=True)
    if late.applied < found.applied - _BEHIND_S_MAX:
        late = await call.ask(CountLate(wanted, found.now))
    answered = await tables.ask(CountGoals(wanted, late.applied, found.now), owner)
    counted = zip(found.goals, answered.value, late.counted, strict=True)
    return [standing_of(goal.terms, ended, live) for (_, goal), ended, live in counted], answered.freshness


def _terms_object(goal: Goal) -> dict[str, Any]:
    terms = goal.terms
    return {
        "workflow": terms.workflow,
        "within_s": terms.within_s or None,
        "share": terms.share,
        "over_s": terms.over_s,
        "notify": goal.notify or None,
    }


def _goal_object(key: Key, goal: Goal, standing: Standing | None) -> dict[str, Any]:
    return {
        "name": key[1],
        "tenant": key[0],
        **_terms_object(goal),
        "revision": goal.revision,
        "changed_at": time_text(goal.changed_at),
        "changed_by": goal.changed_by,
        "burning": goal.open_breach is not None or bool(standing and standing.burning),
        "standing": standing and _standing_object(standing),
        "breach": goal.breach and _breach_object(goal.breach),
    }


def _standing_object(standing: Standing) -> dict[str, Any]:
    def window(name: str) -> dict[str, Any]:
        count = standing.windows[name]
        return {
            "window": name,
            "executions": count.executions,
            "missed": count.missed,
            "rate": standing.rate(name),
        }

    whole = standing.whole
    return {
        "executions": whole.executions,
        "met": whole.met,
        "missed": whole.missed,
        "failed": whole.failed,
        "slow": whole.slow,
        "late": whole.late,
        "share": whole.met / whole.executions if whole.executions else None,
        "budget_left": standing.budget_left,
        "burns": [
            {
                "short": window(pair.short),
                "long": window(pair.long),
                "threshold": standing.threshold(pair),
                "burning": standing.burns(pair),
            }
            for pair in PAIRS
        ],
    }


def _breach_object(breach: Breach) -> dict[str, Any]:
    return {
        "since": time_text(breach.since),
        "until": time_text(breach.until) if breach.until else None,
        "execution_id": breach.execution_id or None,
        "problem": breach.problem or None,
    }


def _told(schema: Json, description: str) -> Json:
    return {**schema, "description": description}


_NUMBER: Final[Json] = {"type": "number"}
_NUMBER_OR_NULL: Final[Json] = {"type": ["number", "null"]}
_TRUTH: Final[Json] = {"type": "boolean"}
SCHEMAS: Final[dict[str, Json]] = {
    "GoalWindow": object_of(
        {
            "window": _told(TEXT, "`5m`, `30m`, `1h` or `6h`."),
            "executions": COUNT,
            "missed": COUNT,
            "rate": _told(_NUMBER, "Misses, as a multiple of those that are allowed."),
        }
    ),
    "GoalBurn": object_of(
        {
            "short": ref("GoalWindow"),
            "long": ref("GoalWindow"),
            "threshold": _told(_NUMBER, "The rate that both windows have to reach."),
            "burning": _TRUTH,
        }
    ),
    "GoalStanding": object_of(
        {
            "executions": _told(COUNT, "Those that have met or missed it, within `over_s`."),
            "met": COUNT,
            "missed": _told(COUNT, "The sum of the next three."),
            "failed": _told(COUNT, "Failed, in time."),
            "slow": _told(COUNT, "Ended too late, in whichever way."),
            "late": _told(COUNT, "Under way, and too late already."),
            "share": _told(_NUMBER_OR_NULL, "Of those that have met it; null without executions."),
            "budget_left": _told(_NUMBER, "1: nothing is used; below 0 the goal is not met."),
            "burns": {"type": "array", "items": ref("GoalBurn")},
        }
    ),
    "GoalBreach": object_of(
        {
            "since": TIME,
            "until": _told(TIME_OR_NULL, "Null while it goes on."),
            "execution_id": _told(TEXT_OR_NULL, "Of `notify`, once it is started."),
            "problem": _told(
                TEXT_OR_NULL, "Why that cannot be started; it is tried while the breach goes on."
            ),
        }
    ),
    "Goal": object_of(
        {
            "name": TEXT,
            "tenant": TEXT,
            "workflow": TEXT,
            "within_s": _NUMBER_OR_NULL,
            "share": _NUMBER,
            "over_s": SECONDS,
            "notify": TEXT_OR_NULL,
            "revision": COUNT,
            "changed_at": TIME,
            "changed_by": TEXT,
            "burning": _told(_TRUTH, "A pair of windows burns, or a breach has not ended yet."),
            "standing": _told(
                {"anyOf": [ref("GoalStanding"), {"type": "null"}]},
                "Null only in the answer to `PUT`, when the tables cannot be asked.",
            ),
            "breach": _told({"anyOf": [ref("GoalBreach"), {"type": "null"}]}, "The last one."),
            **FRESH,
        },
        optional=tuple(FRESH),
    ),
    "GoalPage": object_of(
        {"items": {"type": "array", "items": ref("Goal")}, "cursor": TEXT_OR_NULL, **FRESH}
    ),
}
