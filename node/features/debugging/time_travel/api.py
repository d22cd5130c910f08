"""The time travel routes `/v1/executions/{id}/at`, `/evaluate` and `/origin`. All are read-only, even with POST."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.requests.bodies import ShortText
from node.api.requests.query_parameters import Parse
from node.api.requests.short_ids import execution_id_of
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply, Reply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.cluster.payloads.offload import offload_if_large
from node.cluster.rpc.queries import Query
from node.features.debugging.time_travel.queries import (
    EvaluateAtEvent,
    FunctionStack,
    GetFunctionStack,
    GetStateAtEvent,
    GetValueLineage,
    StateAtEventResponse,
)
from node.features.debugging.time_travel.render import evaluation_json, lineage_json, state_at_event_json
from node.features.debugging.time_travel.responses import SCHEMAS as SCHEMAS
from node.features.debugging.time_travel.responses import EvaluationJson, LineageJson
from node.schema.json_fields import Doc, Schema
from node.values.fields import mapper_of, values_in

TAG: Final = "executions"


expression_chars_max: Final = 100_000
path_depth_max: Final = 100
_NUMBER_MAX: Final = 10**15 - 1
_NUMBER: Final = "[0-9]{1,15}"
_PATH: Final = rf"({_NUMBER}(\.{_NUMBER}){{0,{path_depth_max - 1}}})?"
_STEP_BYTES: Final = 1024  # rendering one step costs as much as this many bytes of values
_PROBLEMS: Final = (400, 404, 409, 413, 422, 429, 503)

Number = Annotated[int, Meta(ge=0, le=_NUMBER_MAX)]


class OriginBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """An expression and the position at which to trace its value.

    `at` is the `seq` of an event (default: the last that can be shown). `path` selects a loop round (default: the
    event's round). With `step`, the expression sees the same values as that step.
    """

    expression: Annotated[str, Meta(min_length=1, max_length=expression_chars_max)]
    at: Number | None = None
    path: Annotated[tuple[Number, ...], Meta(max_length=path_depth_max)] | None = None
    step: ShortText | None = None


class EvaluateAtBody(OriginBody, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """An expression and the position at which to evaluate it.

    `at`, `path` and `step` select the event, loop round and step, as for value lineage. With `first`, the response is
    the first event, starting from `at`, at which the expression is true.
    """

    first: bool = False


def _parse_path(text: str) -> tuple[int, ...]:
    if not re.fullmatch(_PATH, text):
        raise ValueError(f"must be iteration numbers separated by dots, such as 2.0, got {text[:50]!r}")
    return tuple(map(int, text.split("."))) if text else ()


@Route(
    "GET /v1/executions/{id}/at/{seq}",
    "getMoment",
    Permission.READ,
    {200: "Moment"},
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def get_state_at_event(
    call: Call,
    *,
    path: Annotated[
        tuple[int, ...] | None,
        Parse(_parse_path),
        Schema(pattern=f"^{_PATH}$"),
        Doc(
            "A loop iteration, such as 2 or 2.0, or empty for outside all loops. Defaults to the event's "
            "iteration."
        ),
    ] = None,
    step: Annotated[str, Doc("Also return this step's inputs and result.")] = "",
    iterations: Annotated[bool, Doc("Also return the results of the steps in all loop iterations.")] = False,
) -> AnyReply:
    """Time travel: get the state of an execution after one of its events.

    `seq` is the event's sequence number, or `last` for the last event that can be shown.
    """
    at = _event_of(call)
    leader_query = GetStateAtEvent(await execution_id_of(call), at, path, step or None, iterations)
    return await _query_and_render(call, leader_query, state_at_event_json)


@Route(
    "GET /v1/executions/{id}/at/{seq}/stack",
    "getFunctionStack",
    Permission.READ,
    problems=_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def get_function_stack(call: Call) -> FunctionStack:
    """Get the source lines and local variables of a code workflow after one of its events.

    `seq` is the event's sequence number, or `last`. The function is replayed, which makes no call.
    """
    at, id = _event_of(call), await execution_id_of(call)
    return await call.call_leader(GetFunctionStack(id, at))


@Route(
    "POST /v1/executions/{id}/evaluate",
    "evaluateAtMoment",
    Permission.READ,
    {200: EvaluationJson},
    problems=(*_PROBLEMS, 408, 415),
    resource=CHECKED_ON_LOOKUP,
)
async def evaluate(call: Call, body: EvaluateAtBody) -> AnyReply:
    """Evaluate an expression at an event, or find the first event at which it is true."""
    leader_query = EvaluateAtEvent(
        await execution_id_of(call), body.expression, body.at, body.path, body.step, body.first
    )
    return await _query_and_render(call, leader_query, evaluation_json)


@Route(
    "POST /v1/executions/{id}/origin",
    "findOrigin",
    Permission.READ,
    {200: LineageJson},
    problems=(*_PROBLEMS, 408, 415),
    resource=CHECKED_ON_LOOKUP,
)
async def find_lineage(call: Call, body: OriginBody) -> AnyReply:
    """Get the value lineage of an expression: where its value came from, at an event of an execution."""
    leader_query = GetValueLineage(
        await execution_id_of(call), body.expression, body.at, body.path, body.step
    )
    return await _query_and_render(call, leader_query, lineage_json)


def _event_of(call: Call) -> int | None:
    seq = call.parameters["seq"]
    if seq != "last" and not re.fullmatch(_NUMBER, seq):
        raise ApiError(
            "invalid_value", f"an event must be specified by its `seq` or as `last`, not {seq[:50]!r}"
        )
    return None if seq == "last" else int(seq)


async def _query_and_render[A: Struct](
    call: Call, leader_query: Query[A], render: Callable[[A], bytes]
) -> Reply:
    found = await call.call_leader(leader_query)
    mapper = mapper_of(type(found))
    assert mapper is not None
    size = sum(len(value) for value, _ in values_in(found, mapper))
    if isinstance(found, StateAtEventResponse):
        size += _STEP_BYTES * len(found.moment.view.steps or ())
    return Reply(await offload_if_large(size, partial(render, found)))
