"""/v1/executions/{id}/at, /evaluate and /origin: they only read, also those that are sent by POST."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Annotated, Final, TypeVar

from msgspec import Meta, Struct

from node.api.bodies import ShortText
from node.api.openapi.schema import TEXT, query
from node.api.problems import ApiError, invalid_query
from node.api.replies import AnyReply, Reply
from node.api.router import FOUND, Route
from node.api.server import Call
from node.api.short_ids import execution_id_of
from node.caller import not_looking
from node.cluster.payloads.aside import aside
from node.cluster.questions import Question
from node.coordinator.replay.process.host import too_early_to_record
from node.coordinator.state.levels import RECORDING_LEVEL
from node.features.moments.openapi import SCHEMAS as SCHEMAS
from node.features.moments.questions import GetMoment, GetOrigin, GetValue, MomentFound
from node.features.moments.render import moment_json, origin_json, value_found_json
from node.rights.permissions import Permission
from node.values.fields import mapper_of, values_in

TAG: Final = "executions"

A = TypeVar("A", bound=Struct)

expression_chars_max: Final = 100_000
path_depth_max: Final = 100
_NUMBER_MAX: Final = 10**15 - 1
_NUMBER: Final = "[0-9]{1,15}"
_PATH: Final = rf"({_NUMBER}(\.{_NUMBER}){{0,{path_depth_max - 1}}})?"
_STEP_BYTES: Final = 1024  # of values, which take as long to be written as one step
_PROBLEMS: Final = (400, 404, 409, 413, 422, 429, 503)

Number = Annotated[int, Meta(ge=0, le=_NUMBER_MAX)]


class OriginBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """`at`: the `seq` of an event; else the last that can be shown. `path`: a round of a loop; else that of the event.
    `step`: the expression sees what this step sees."""

    expression: Annotated[str, Meta(min_length=1, max_length=expression_chars_max)]
    at: Number | None = None
    path: Annotated[tuple[Number, ...], Meta(max_length=path_depth_max)] | None = None
    step: ShortText | None = None


class EvaluateAtBody(OriginBody, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """`at`, `path` and `step` say where, as for the origin of a value. `first`: find the first event at which the
    expression holds, from `at` on."""

    first: bool = False


@Route(
    "GET /v1/executions/{id}/at/{seq}",
    "getMoment",
    Permission.READ,
    {200: "Moment"},
    parameters=(
        query(
            "path",
            {"type": "string", "pattern": f"^{_PATH}$"},
            "A round of a loop, as 2 or 2.0; empty: outside all loops. Without it, that of the event.",
        ),
        query("step", TEXT, "Adds the values that this step got and gave."),
    ),
    problems=_PROBLEMS,
    thing=FOUND,
)
async def get_moment(call: Call) -> AnyReply:
    """An execution as it was after one of its events.

    `seq` is that of the event, or `last`: the last one that can be shown.
    """
    query, seq = call.query(), call.parameters["seq"]
    if seq != "last" and not re.fullmatch(_NUMBER, seq):
        raise ApiError("invalid_value", f"an event is named by its `seq` or by `last`, not by {seq[:50]!r}")
    at, path = None if seq == "last" else int(seq), _path_of(query.get("path"))
    question = GetMoment(await _recorded_id(call), at, path, query.get("step") or None)
    return await _answered(call, question, moment_json)


@Route(
    "POST /v1/executions/{id}/evaluate",
    "evaluateAtMoment",
    Permission.READ,
    {200: "MomentValue"},
    body=EvaluateAtBody,
    problems=(*_PROBLEMS, 408, 415),
    thing=FOUND,
)
async def evaluate(call: Call) -> AnyReply:
    """What an expression gives at an event of an execution, or the first event at which it holds."""
    body = await call.read(EvaluateAtBody)
    question = GetValue(await _recorded_id(call), body.expression, body.at, body.path, body.step, body.first)
    return await _answered(call, question, value_found_json)


@Route(
    "POST /v1/executions/{id}/origin",
    "findOrigin",
    Permission.READ,
    {200: "ValueOrigin"},
    body=OriginBody,
    problems=(*_PROBLEMS, 408, 415),
    thing=FOUND,
)
async def origin(call: Call) -> AnyReply:
    """Where the value of an expression came from, at an event of an execution."""
    body = await call.read(OriginBody)
    question = GetOrigin(await _recorded_id(call), body.expression, body.at, body.path, body.step)
    return await _answered(call, question, origin_json)


def _path_of(text: str | None) -> tuple[int, ...] | None:
    if text is None:
        return None
    if not re.fullmatch(_PATH, text):
        raise invalid_query(
            "path", f"must be numbers of rounds with dots between, such as 2.0, got {text[:50]!r}"
        )
    return tuple(map(int, text.split("."))) if text else ()


async def _recorded_id(call: Call) -> str:
    """A leader of an earlier release does not know the questions. Raises NotFound, NotRecorded."""
    id = await execution_id_of(call)
    if call.node.level() < RECORDING_LEVEL:
        with not_looking():
            await call.node.engine.get(id)
        raise too_early_to_record()
    return id


async def _answered(call: Call, question: Question[A], render: Callable[[A], bytes]) -> Reply:
    found = await call.ask(question)
    mapper = mapper_of(type(found))
    assert mapper is not None
    size = sum(len(value) for value, _ in values_in(found, mapper))
    if isinstance(found, MomentFound):
        size += _STEP_BYTES * len(found.moment.view.steps or ())
    return Reply(await aside(size, partial(render, found)))
