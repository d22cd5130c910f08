"""The route that follows the values that an execution emits: /v1/executions/{id}/stream."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Iterator
from typing import Annotated, Any, Final

import msgspec

from node.api.call import Call
from node.api.requests.short_ids import execution_id_of
from node.api.responses.event_streams import event_stream
from node.api.responses.problems import invalid_query
from node.api.responses.replies import AnyReply, Reply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.caller import masked_reads
from node.authorization.permissions import Permission
from node.coordinator.engine import TERMINAL, ExecutionView
from node.errors import Forbidden, NotFound, ThaiyyalError
from node.features.executions.step_logs import gaps
from node.features.executions.streams.background import RETRY_S, StreamService
from node.features.executions.streams.stream import DROPPED, GAP, LIMIT_REACHED, StreamEntry, StreamPage
from node.schema.feature_levels import LEVEL_0_24
from node.schema.json_fields import Doc
from thaiyyal.contract.emitted_values import EMIT

TAG: Final = "executions"
SCHEMAS: Final = {"EmittedValue": {"description": "A value that was passed to `ctx.emit`."}}

_OFFSET: Final = re.compile(r"([\w-]{1,100}):([0-9]{1,18})(:end)?", re.ASCII)
"""The `id` of an event. It names its execution, so that a reader can resume after any number of restarts."""
_WAIT_S: Final = 5.0
"""The length of one wait for values. A reader notices a leader that has fallen silent only after that."""
_FAILOVER_S: Final = 15.0
"""The time without a response of the leader after which the reader is told to try another node."""
_GAP_MESSAGES: Final = {str(reason): text for reason, text in gaps.MESSAGES.items()} | {
    LIMIT_REACHED: "The stream has reached its size limit, so further values of this execution are dropped.",
    DROPPED: "Values were dropped, because their node could not send them to the leader in time.",
}


@Route(
    "GET /v1/executions/{id}/stream",
    "followStream",
    Permission.READ,
    {200: "EmittedValue", 204: None},
    parameters=(
        {
            "name": "Last-Event-ID",
            "in": "header",
            "required": False,
            "schema": {"type": "string"},
            "description": "Overrides `offset`. Browsers send it when they reconnect.",
        },
    ),
    problems=(400, 404, 409, 429, 503),
    content="text/event-stream",
    resource=CHECKED_ON_LOOKUP,
)
async def follow(
    call: Call, *, offset: Annotated[str | None, Doc("Resume after the event with this `id`.")] = None
) -> AnyReply:
    """Stream the values that an execution emits as server-sent events, also across its restarts.

    A `source` event names the step of the values that follow it, and `reset` discards the earlier values of a step.
    `gap` reports missing values, and `end` is the last event. The response is 204 for the offset of `end`.
    """
    call.check_level(LEVEL_0_24, "streams")
    execution = await _get(call, await execution_id_of(call))
    if not (offset := call.request.headers.get("Last-Event-ID") or offset):
        return event_stream(call, _StreamReader(call, execution, 0).events())
    if (parts := _OFFSET.fullmatch(offset)) is None:
        raise invalid_query("offset", "it must be the `id` of an event of this stream")
    resumed = execution if parts[1] == execution.id else await _get(call, parts[1])
    if not await _share_stream(call, execution, resumed):
        raise invalid_query("offset", "it belongs to the stream of another execution")
    if parts[3] and resumed.status in TERMINAL and not resumed.restarted_as:
        return Reply(b"", status=204, content_type="")
    return event_stream(call, _StreamReader(call, resumed, int(parts[2])).events())


async def _get(call: Call, execution_id: str, wait_s: float = 0.0) -> ExecutionView:
    """Fetch an execution, which checks the caller's access. Anyone who may read it may read its stream."""
    with masked_reads():
        return await call.node.engine.get(execution_id, wait_s=wait_s)


async def _share_stream(call: Call, one: ExecutionView, other: ExecutionView) -> bool:
    """Return whether two executions have the same business key, or are connected by restarts."""
    if one.business_key and (one.workflow_id, one.business_key) == (other.workflow_id, other.business_key):
        return True
    older, newer = sorted((one, other), key=lambda each: each.created_at)
    while newer.id != older.id and newer.restarted_from and newer.created_at >= older.created_at:
        newer = await _get(call, newer.restarted_from)
    return newer.id == older.id or older.restarted_from == newer.id


class _StreamReader:
    """Produces the events of one connection."""

    def __init__(self, call: Call, execution: ExecutionView, after: int) -> None:
        self._call = call
        self._execution = execution
        self._after = after
        self._source: dict[str, Any] | None = None
        self._reported: set[str] = set()  # reasons for missing values of the current execution
        self._waits: dict[str, asyncio.Task[Any]] = {}

    async def events(self) -> AsyncGenerator[bytes]:
        loop = asyncio.get_running_loop()
        sent_at = answered_at = loop.time()
        self._waits["stop"] = asyncio.create_task(self._call.server.stopping.wait())
        try:
            while not self._call.server.stopping.is_set():
                has_ended = self._execution.status in TERMINAL
                try:
                    page = await self._next_page()
                    if page and has_ended and not page.entries and self._execution.restarted_as:
                        successor = await _get(self._call, self._execution.restarted_as)
                        events = b"".join(self._gap_events(page))
                        self._execution, self._after, self._reported, page = successor, 0, set(), None
                    else:
                        events = await self._render(page) if page else b""
                except ThaiyyalError as error:
                    if isinstance(error, NotFound | Forbidden) or loop.time() > answered_at + _FAILOVER_S:
                        raise
                    await asyncio.sleep(RETRY_S)
                    continue
                if page and has_ended and not page.entries:
                    end = {"execution_id": self._execution.id, "status": self._execution.status}
                    yield events + _event("end", end, f"{self._offset}:end")
                    return
                if events or loop.time() > sent_at + self._call.node.settings.heartbeat_s - _WAIT_S:
                    yield events or b": still here\n\n"
                    sent_at = loop.time()
                answered_at = loop.time()
        finally:
            await self._cancel(*self._waits)

    @property
    def _offset(self) -> str:
        return f"{self._execution.id}:{self._after}"

    async def _cancel(self, *names: str) -> None:
        tasks = [self._waits.pop(name) for name in names if name in self._waits]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _next_page(self) -> StreamPage | None:
        """Wait for the next entries. Return None if something else happens first, such as the execution's end."""
        call, id, waits = self._call, self._execution.id, self._waits
        if await self._is_moving():
            await asyncio.sleep(RETRY_S)
            return None
        has_ended = self._execution.status in TERMINAL
        read = call.node.service(StreamService).read(id, self._after, 0.0 if has_ended else _WAIT_S)
        reading = waits["page"] = asyncio.create_task(read)
        if not has_ended and "end" not in waits:
            waits["end"] = asyncio.create_task(_get(call, id, wait_s=30.0))
        try:
            await asyncio.wait(waits.values(), return_when=asyncio.FIRST_COMPLETED)
        finally:
            await self._cancel("page")
        if "end" in waits and waits["end"].done():
            self._execution = waits.pop("end").result()
        return None if reading.cancelled() or await self._is_moving() else reading.result()

    async def _is_moving(self) -> bool:
        """Follow the tenant to a new partition, which has all values only when the move has completed."""
        before, self._call = self._call, await self._call.at_current_home()
        if self._call is not before:
            await self._cancel("end")
            return True
        return bool(before.node.partitions.directory.placement_of(before.caller.tenant).source)

    async def _render(self, page: StreamPage) -> bytes:
        texts = await self._call.node.opening.texts([entry.line.text for entry in page.entries])
        events = list(self._gap_events(page))
        for entry, text in zip(page.entries, texts, strict=True):
            events += self._entry_events(entry, text)
        return b"".join(events)

    def _gap_events(self, page: StreamPage) -> Iterator[bytes]:
        created_at, tenant = self._execution.created_at, self._call.caller.tenant
        for reason in gaps.reasons_for(page.origin, created_at, tenant) if page.origin else ():
            if reason not in self._reported:
                self._reported.add(reason)
                yield self._gap(reason)

    def _gap(self, reason: str, offset: str = "") -> bytes:
        gap = {"execution_id": self._execution.id, "reason": reason, "message": _GAP_MESSAGES[reason]}
        return _event("gap", gap, offset)

    def _entry_events(self, entry: StreamEntry, text: str) -> Iterator[bytes]:
        line, self._after = entry.line, entry.line.number
        source = {
            "execution_id": self._execution.id,
            "step": line.step,
            "path": line.path,
            "attempt": line.attempt,
        }
        if entry.is_reset:  # Only the last event of an entry has its offset.
            yield _event("reset", source, "" if line.stream in (EMIT, GAP) else self._offset)
        if line.stream == GAP:
            yield self._gap(text, self._offset)
        elif line.stream == EMIT:
            if source != self._source:
                self._source = source
                yield _event("source", source)
            yield b"id: %b\ndata: %b\n\n" % (self._offset.encode(), _as_json(text))


def _event(name: str, data: dict[str, Any], offset: str = "") -> bytes:
    id_line, data = (f"id: {offset}\n", data | {"offset": offset}) if offset else ("", data)
    return f"{id_line}event: {name}\ndata: ".encode() + msgspec.json.encode(data) + b"\n\n"


def _as_json(text: str) -> bytes:
    """Return a stored value as one line of JSON. The mask of a classified value becomes a string."""
    try:
        return msgspec.json.format(text.encode(), indent=-1)
    except msgspec.DecodeError, RecursionError:
        return msgspec.json.encode(text)
