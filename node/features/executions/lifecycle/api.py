"""The routes of /v1/executions: start, read, wait for, list and follow executions."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from functools import partial
from typing import Annotated, Any, Final, get_args

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.call import Call
from node.api.consistency import check_not_cut_off, stale_read_headers
from node.api.openapi.schema import CREATE_PROBLEMS, Json
from node.api.requests.consistency import Consistency
from node.api.requests.idempotency import key_as_sent
from node.api.requests.query_parameters import Cursor, IfInvalid, Limit, Parse, parse_integer
from node.api.requests.short_ids import execution_id_of
from node.api.responses.event_streams import event_stream
from node.api.responses.problems import ApiError, invalid_query, problem_object
from node.api.responses.render import (
    event_object,
    execution_json,
    execution_reply,
)
from node.api.responses.replies import AnyReply, Reply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.queries import GetHistory, ListExecutions
from node.api.shared.rounded_decimals import refuse_rounded_start
from node.api.shared.times import parse_time_parameter
from node.api.signatures import Response
from node.authorization.caller import acting_as, masked_reads
from node.authorization.permissions import Permission
from node.coordinator.engine import TERMINAL, ExecutionEvent, ExecutionSummary, ExecutionView, StartRequest
from node.coordinator.loop_share import SLICE_UNITS
from node.coordinator.operations import Status
from node.coordinator.state.executions.duration import duration_s
from node.coordinator.state.feature_levels import LEVEL
from node.errors import AgreementNeeded, RequestInvalid, ThaiyyalError
from node.features.executions.lifecycle.lookup import search_text, with_lookup
from node.features.executions.lifecycle.openapi import BUSINESS_KEY, DURATION, STARTS_AT
from node.features.executions.lifecycle.openapi import SCHEMAS as SCHEMAS
from node.features.executions.lifecycle.queries import GetExecutionWithInputs
from node.features.executions.lifecycle.rendering import render_execution, value_renderer
from node.features.executions.lifecycle.starts import (
    BatchBody,
    StartBatcher,
    StartBody,
    check_start,
    classify_start_body,
    has_cached_start_permission,
    split_workflow_version,
    start_request,
    wait_s_max,
    without_hidden_data,
)
from node.schema.json_fields import (
    Convert,
    Count,
    Doc,
    Envelope,
    Ref,
    Schema,
    Timestamp,
    TimeText,
    from_fields,
    schema_name,
)
from node.schema.pages import Page

TAG: Final = "executions"
TAG_ABOUT: Final = "Start, read, follow and cancel executions."


_NOT_A_STATUS: Final = IfInvalid("{got} is not a status; there are " + ", ".join(get_args(Status)))


AfterSeq = Annotated[int, Meta(ge=0), Doc("Return only events with a greater `seq`.")]
KEY_HEADER: Final[Json] = {
    "name": "Idempotency-Key",
    "in": "header",
    "required": False,
    "schema": {"type": "string", "minLength": 1, "maxLength": 200, "pattern": "^[!-~]+$"},
    "description": 'For 24 hours, repeating a start with the same key returns the first execution. `k1` and `"k1"` are '
    "the same key.",
}


@Route(
    "POST /v1/executions",
    "startExecution",
    Permission.START,
    {200: "Execution", 202: "Execution"},
    body=StartBody,
    classify_body=classify_start_body,
    parameters=(KEY_HEADER,),
    problems=(*CREATE_PROBLEMS, 404),
    resource=CHECKED_ON_LOOKUP,
)
async def start_one(call: Call) -> AnyReply:
    """Start an execution. The response is 200 if it ends within `wait_s`, and 202 otherwise.

    The execution is durable when the response is sent.
    """
    fields = split_workflow_version(await call.read(StartBody))
    key = key_as_sent(call, fields.idempotency_key)
    if call.caller.permission and not has_cached_start_permission(call, fields):
        await check_start(call, fields)
    request = start_request(call, fields, key, place="")
    await refuse_rounded_start(call, fields.inputs, request)
    try:
        # The approver of a change request does not wait for the result.
        if fields.wait_s and not call.caller.change_request:
            # This start is not batched, because a batch would return only when its slowest execution has ended.
            [result] = await call.node.engine.start([request], wait_s=fields.wait_s)
            if isinstance(result, ThaiyyalError):
                raise result
            view = result
        else:
            view = await call.server.singleton(StartBatcher).submit(call.server, request)
    except RequestInvalid as error:
        raise _with_upgrade_hint(call, error) from None
    if view.combines_starts:
        view = await without_hidden_data(call, view)
    return execution_reply(view, await value_renderer(call, view), is_new=True)


def _with_upgrade_hint(call: Call, error: RequestInvalid) -> RequestInvalid:
    """Add an upgrade hint to an "unknown field" error, which may come from a leader of an older release."""
    if (
        error.detail_code != "workflow_invalid"
        or "unknown field" not in error.message
        or call.node.level() >= LEVEL
    ):
        return error
    text = f"{error.message}; a new field requires cluster feature level {LEVEL}: upgrade all nodes first"
    return RequestInvalid(text, code=error.detail_code, status=error.status, problems=error.problems)


@Route(
    "POST /v1/executions:batch",
    "startExecutions",
    Permission.START,
    {200: "BatchAnswer"},
    body=BatchBody,
    parameters=(KEY_HEADER,),
    problems=CREATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def start_batch(call: Call) -> AnyReply:
    """Start up to 1,000 executions in one request. Each has its own result.

    The results are in request order, and each is an execution or a problem. The batch is not a transaction.
    """
    fields = await call.read(BatchBody)
    check_not_cut_off(call.node)
    batch_key = key_as_sent(call, None)
    results: list[ExecutionView | ThaiyyalError | None] = []
    requests: list[StartRequest] = []
    for position, sent in enumerate(fields.executions):
        if position and not position % SLICE_UNITS:
            await call.node.loop_share.take(SLICE_UNITS)
        key = sent.idempotency_key or (f"{batch_key}/{position}" if batch_key else None)
        try:
            field_prefix = f"executions[{position}]."
            item = split_workflow_version(sent, field_prefix)
            if call.caller.permission and not has_cached_start_permission(call, item):
                await check_start(call, item)
            request = start_request(call, item, key, place=field_prefix)
            await refuse_rounded_start(call, item.inputs, request)
            requests.append(request)
            results.append(None)
        except AgreementNeeded as error:
            advice = "Start it in a separate request, which can wait for approval."
            results.append(ApiError(error.code, error.message, what_to_do=advice))
        except ThaiyyalError as error:
            results.append(error)
    views = await call.node.engine.start(requests, wait_s=fields.wait_s) if requests else []
    for position, view in enumerate(views):
        if isinstance(view, ExecutionView) and view.combines_starts:
            views[position] = await without_hidden_data(call, view)
    json_of = await value_renderer(call, *[view for view in views if isinstance(view, ExecutionView)])
    started, parts = iter(views), list[bytes | memoryview]()
    for position, result in enumerate(results):
        if position and not position % SLICE_UNITS:
            await call.node.loop_share.take(SLICE_UNITS)
        parts += b",", _batch_entry(next(started) if result is None else result, json_of)
    return Reply(b"".join([b'{"executions":[', *parts[1:], b"]}\n"]))  # Large results are copied only once.


@Route(
    "GET /v1/executions/{id}",
    "getExecution",
    Permission.READ,
    {200: "Execution"},
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def get_execution(
    call: Call,
    *,
    steps: Annotated[bool, Doc("Include the state of each step.")] = False,
    inputs: Annotated[bool, Doc("Include the execution's inputs.")] = False,
    wait_s: Annotated[
        float, Meta(ge=0, le=wait_s_max), Doc("Wait up to this many seconds for the execution to end.")
    ] = 0.0,
    consistency: Consistency = "strong",
) -> AnyReply:
    """Get an execution."""
    stale = consistency == "stale"
    execution_id = await execution_id_of(call)
    if not inputs:
        view = await call.node.engine.get(execution_id, steps=steps, wait_s=wait_s, stale=stale)
        body = await render_execution(view, await value_renderer(call, view))
        return Reply(body, headers=stale_read_headers(call.node, stale))
    if wait_s:
        with acting_as(replace(call.caller, wants_masks=True)):  # This response is discarded.
            await call.node.engine.get(execution_id, wait_s=wait_s, stale=stale)
    found = await call.call_leader(GetExecutionWithInputs(execution_id, steps), stale=stale)
    json_of = await value_renderer(call, found.view, inputs=found.inputs or b"")
    inputs_json = b"{}" if found.inputs is None else json_of(found.inputs)
    body = await render_execution(found.view, json_of, inputs_json)
    return Reply(body, headers=stale_read_headers(call.node, stale))


@schema_name("ExecutionSummary")
class ListedExecution(Struct, frozen=True, kw_only=True):
    """An execution as it appears in a list."""

    id: str
    workflow_id: str
    status: Status
    created_at: Timestamp
    started_at: Timestamp | None
    finished_at: Timestamp | None
    duration_s: Annotated[float | None, Schema(**DURATION)]
    tags: dict[str, str]
    error_message: str | None
    steps_total: Count
    steps_done: Count
    business_key: Annotated[str | UnsetType, Doc(BUSINESS_KEY)] = UNSET
    starts_at: Annotated[Timestamp | UnsetType, Doc(STARTS_AT)] = UNSET
    cursor: Annotated[str | UnsetType | None, Doc("With ?cursors=1.")] = UNSET

    @classmethod
    def of(cls, item: ExecutionSummary, *, with_cursor: bool) -> ListedExecution:
        """Add the duration, and optionally the cursor that continues after this execution."""
        duration = None if item.finished_at is None else duration_s(item.created_at, item.finished_at)
        cursor = str(item.number) if item.number else None
        return from_fields(
            cls,
            item,
            duration_s=duration,
            business_key=item.business_key or UNSET,
            starts_at=item.starts_at or UNSET,
            cursor=cursor if with_cursor else UNSET,
        )


ExecutionPage = Annotated[Page[ListedExecution], Envelope("ExecutionPage", "executions")]


def _parse_tag(text: str) -> tuple[str, str]:
    name, colon, value = text.partition(":")
    if not colon or not name:
        raise ValueError("must be name:value")
    return name, value


@Route(
    "GET /v1/executions",
    "listExecutions",
    Permission.READ,
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def list_executions(
    call: Call,
    *,
    status: Annotated[Status | None, _NOT_A_STATUS, Doc("Filter by status.")] = None,
    workflow: Annotated[str | None, Doc("Filter by workflow id.")] = None,
    tag: Annotated[
        tuple[str, str] | None,
        Parse(_parse_tag),
        Schema(pattern="^[^:]+:"),
        Doc("Filter by a tag, given as name:value."),
    ] = None,
    business_key: Annotated[str | None, Doc("Filter by business key.")] = None,
    lookup: Annotated[
        str | None,
        Doc("Filter by business key, given as KEY or WORKFLOW/KEY. Spaces around the slash are ignored."),
    ] = None,
    text: Annotated[
        str | None, Doc("Filter by a substring of the id, workflow, business key, tags or error.")
    ] = None,
    since: Annotated[
        float | None,
        Parse(partial(parse_time_parameter, "since"), TimeText),
        Doc("Return only executions accepted at or after this time."),
    ] = None,
    until: Annotated[
        float | None,
        Parse(partial(parse_time_parameter, "until"), TimeText),
        Doc("Return only executions accepted before this time."),
    ] = None,
    limit: Limit = 50,
    cursor: Cursor = None,
    cursors: Annotated[bool, Doc("Add to each execution the cursor that continues after it.")] = False,
    consistency: Consistency = "strong",
) -> Response[ExecutionPage]:
    """List executions, newest first."""
    stale = consistency == "stale"
    if business_key and lookup:
        raise invalid_query("lookup", "cannot be combined with `business_key`")
    list_query = ListExecutions(
        business_key=business_key or "",
        status=status,
        workflow=workflow,
        tag=tag,
        text=search_text(text) if text else None,
        since=since,
        until=until,
        limit=limit,
        cursor=cursor,
    )
    if lookup:
        list_query = await with_lookup(call, list_query, lookup, stale=stale)
    page = await call.call_leader(list_query, stale=stale)
    items = [ListedExecution.of(item, with_cursor=cursors) for item in page.items]
    return Response(Page(items, page.cursor), headers=stale_read_headers(call.node, stale))


class History(Struct, frozen=True):
    """A page of events. `next_after` is None on the last page."""

    events: list[Annotated[ExecutionEvent, Convert(event_object), Ref("Event")]]
    next_after: int | None


@Route(
    "GET /v1/executions/{id}/history",
    "getHistory",
    Permission.READ,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def history(
    call: Call,
    *,
    after: AfterSeq = 0,
    limit: Annotated[int, Meta(ge=1, le=10_000), Doc("The maximum number of events per page.")] = 1000,
) -> History:
    """Get the event history of an execution.

    Events are listed oldest first. Pass `next_after` as `after` to get the next page.
    """
    events = await call.call_leader(GetHistory(await execution_id_of(call), after=after, limit=limit))
    return History(events, events[-1].seq if len(events) == limit else None)


@Route(
    "GET /v1/executions/{id}/events",
    "followExecution",
    Permission.READ,
    {200: "Event", 204: None},
    parameters=(
        {
            "name": "Last-Event-ID",
            "in": "header",
            "required": False,
            "schema": {"type": "string", "pattern": "^[0-9]{1,15}$"},
            "description": "Equivalent to `after`. Browsers send it when they reconnect.",
        },
    ),
    problems=(400, 404, 429, 503),
    content="text/event-stream",
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def events(call: Call, *, after: AfterSeq | None = None) -> AnyReply:
    """Stream an execution's history as server-sent events. The response is 204 if no more events will come.

    The stream starts at the first event, or after Last-Event-ID. The 204 also tells a browser to stop reconnecting.
    """
    execution_id = await execution_id_of(call)
    after = _last_event_id(call) if after is None else after
    with masked_reads():
        view = await call.node.engine.get(execution_id)
    if view.status in TERMINAL and not await call.call_leader(GetHistory(execution_id, after=after, limit=1)):
        return Reply(b"", status=204, content_type="")
    return event_stream(call, _stream(call, execution_id, after))


async def _stream(call: Call, execution_id: str, after: int) -> AsyncGenerator[bytes]:
    source = aiter(call.node.engine.events(execution_id, after=after))
    next_event: asyncio.Future[ExecutionEvent] | None = None
    node_stops: asyncio.Future[Any] = asyncio.ensure_future(call.server.stopping.wait())
    try:
        while not node_stops.done():
            if next_event is None:
                next_event = asyncio.ensure_future(anext(source))
            waits: set[asyncio.Future[Any]] = {next_event, node_stops}
            await asyncio.wait(
                waits, timeout=call.node.settings.heartbeat_s, return_when=asyncio.FIRST_COMPLETED
            )
            if not next_event.done():
                yield b": still here\n\n"
                continue
            done, next_event = next_event, None
            try:
                event = done.result()
            except StopAsyncIteration:
                return
            data = msgspec_json.encode(event_object(event))
            yield b"id: %d\nevent: %b\ndata: %b\n\n" % (event.seq, event.type.encode(), data)
    finally:
        node_stops.cancel()
        if next_event is not None:
            next_event.cancel()
            await asyncio.wait({next_event})
        if hasattr(source, "aclose"):
            await source.aclose()


def _last_event_id(call: Call) -> int:
    try:
        return parse_integer(call.request.headers.get("Last-Event-ID", "0").strip())
    except ValueError as error:
        raise invalid_query("after", str(error)) from None


def _batch_entry(
    result: ExecutionView | ThaiyyalError, json_of: Callable[[bytes], bytes]
) -> bytes | memoryview:
    if isinstance(result, ThaiyyalError):
        return b'{"problem":' + msgspec_json.encode(problem_object(result)) + b"}"
    return memoryview(execution_json(result, json_of))[:-1]  # without the newline
