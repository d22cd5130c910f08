"""The routes that read and stream the logs of an execution's steps: /v1/executions/{id}/logs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from typing import Annotated, Final

from msgspec import Meta
from msgspec import json as msgspec_json

from node.api.call import Call
from node.api.requests.short_ids import execution_id_of
from node.api.responses.event_streams import event_stream
from node.api.responses.json_types import render
from node.api.responses.replies import AnyReply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.queries import GetHistory
from node.authorization.caller import masked_reads
from node.authorization.permissions import Permission
from node.coordinator.engine import TERMINAL, ExecutionView
from node.errors import Forbidden, NotFound, ThaiyyalError
from node.features.executions.step_logs import gaps
from node.features.executions.step_logs.background import StepLogService, merge_lines
from node.features.executions.step_logs.lines import StepLine
from node.features.executions.step_logs.render import LogLineView, Logs, MissingLogs
from node.schema.json_fields import Doc

TAG: Final = "executions"

lines_max: Final = 10_000
"""The most lines in one response. `execution_bytes_max` allows an execution hardly any more."""
_HISTORY_PAGE_EVENTS: Final = 1000
_WAIT_S: Final = 30.0
"""The length of one wait for a followed execution to end. Each new wait checks the caller's access again."""


StepFilter = Annotated[str | None, Doc("Return only the lines of this step.")]


@Route(
    "GET /v1/executions/{id}/logs",
    "getLogs",
    Permission.READ,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def get_lines(
    call: Call,
    *,
    step: StepFilter = None,
    limit: Annotated[
        int, Meta(ge=1, le=lines_max), Doc("Return only this many of the most recent lines.")
    ] = lines_max,
) -> Logs:
    """Get the output and log records of an execution's steps.

    `omitted` counts the older lines that `limit` excludes. `missing` lists the reasons why lines may have been lost.
    """
    execution = await _authorized_execution(call)
    gathered = await call.node.service(StepLogService).gather(execution.id)
    lines, reasons = (
        _filter_by_step(gathered.lines, step),
        gaps.reasons_for(gathered, execution.created_at, call.caller.tenant),
    )
    if not lines and not reasons and await _has_lost_attempt(call, execution.id, step):
        reasons.append("attempt_lost")
    return Logs(
        lines=[LogLineView.of(line) for line in await call.node.opening.texts(lines[-limit:])],
        omitted=max(len(lines) - limit, 0),
        missing=[MissingLogs(reason=reason, message=gaps.MESSAGES[reason]) for reason in reasons],
    )


@Route(
    "GET /v1/executions/{id}/logs/live",
    "followLogs",
    Permission.READ,
    {200: LogLineView},
    problems=(400, 404, 429, 503),
    content="text/event-stream",
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def follow(call: Call, *, step: StepFilter = None) -> AnyReply:
    """Stream the logs of an execution's steps as server-sent `line` events.

    The last event is `end`, which comes shortly after the execution has ended.
    """
    return event_stream(call, _stream(call, (await _authorized_execution(call)).id, step))


async def _authorized_execution(call: Call) -> ExecutionView:
    """Fetch the execution, which checks the caller's access. Anyone who may read it may read its logs."""
    execution_id = await execution_id_of(call)
    with masked_reads():
        return await call.node.engine.get(execution_id)


async def _has_lost_attempt(call: Call, execution_id: str, step: str | None) -> bool:
    """Search the execution's history for a lost attempt, one page at a time."""
    after = 0
    while True:
        with masked_reads():
            events = await call.call_leader(GetHistory(execution_id, after, _HISTORY_PAGE_EVENTS))
        if gaps.has_lost_attempt(events, step):
            return True
        if len(events) < _HISTORY_PAGE_EVENTS:
            return False
        after = events[-1].seq


async def _new_lines(
    call: Call, execution_id: str, step: str | None, ended: asyncio.Future[None]
) -> AsyncGenerator[Sequence[StepLine]]:
    """Yield the decrypted lines from `StepLogService.follow`, each once, also if the tenant moves."""
    seen: set[tuple[str, int, float]] = set()
    source: StepLogService | None = None
    while True:
        logs = call.node.service(StepLogService)
        async for found in logs.follow(execution_id, ended):
            if (moved := await call.at_current_home()) is not call:
                call, source = moved, logs
                break
            lines = found
            # A step that ran when the tenant left logs at the source, until the move has completed.
            if source is not None and call.node.partitions.directory.placement_of(call.caller.tenant).source:
                with suppress(ThaiyyalError):
                    lines = merge_lines([await source.read(execution_id), found])
            fresh = [line for line in lines if (line.node, line.number, line.time) not in seen]
            seen.update([(line.node, line.number, line.time) for line in fresh])
            yield await call.node.opening.texts(_filter_by_step(fresh, step))
        else:
            return


async def _stream(call: Call, execution_id: str, step: str | None) -> AsyncGenerator[bytes]:
    with masked_reads():
        ended = asyncio.create_task(_wait_ended(call, execution_id), name="end of a followed execution")
    loop = asyncio.get_running_loop()
    try:
        last_sent_at = loop.time()
        async for found in _new_lines(call, execution_id, step, ended):
            if call.server.stopping.is_set():
                return
            if found:
                yield b"".join(
                    [
                        b"event: line\ndata: %b\n\n" % msgspec_json.encode(render(LogLineView.of(line)))
                        for line in found
                    ]
                )
                last_sent_at = loop.time()
            elif loop.time() - last_sent_at > call.node.settings.heartbeat_s:
                yield b": still here\n\n"
                last_sent_at = loop.time()
        yield b"event: end\ndata: {}\n\n"
    finally:
        ended.cancel()
        await asyncio.wait({ended})


async def _wait_ended(call: Call, execution_id: str) -> None:
    """Wait until the execution ends or becomes inaccessible. The wait continues across leader changes."""
    while True:
        try:
            if (await call.node.engine.get(execution_id, wait_s=_WAIT_S)).status in TERMINAL:
                return
        except NotFound, Forbidden:
            return
        except ThaiyyalError:
            await asyncio.sleep(1.0)


def _filter_by_step(lines: Sequence[StepLine], step: str | None) -> Sequence[StepLine]:
    return lines if step is None else [line for line in lines if line.step == step]
