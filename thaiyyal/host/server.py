"""Handles the frames from the node. Every `DO` gets exactly one `RESULT` or `FAILED`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from typing import Any

from thaiyyal.contract import triggers
from thaiyyal.contract.introspection import describe_all
from thaiyyal.contract.invocation import call_trigger, list_partitions, run_step_function
from thaiyyal.contract.lazy_names import signature_of
from thaiyyal.contract.module_context import own_context
from thaiyyal.contract.serialization import unpack
from thaiyyal.host import wire
from thaiyyal.host.channel import SendFrame, pack_body, pack_failure
from thaiyyal.host.shared_connections import SharedConnection, use_connection
from thaiyyal.host.trigger_readers import HostTriggerReader
from thaiyyal.step_types import StepFailed, registered
from thaiyyal.testing import Context


class HostServer:
    """Serves one loaded package. `metadata` comes from the package's wheel."""

    def __init__(
        self, metadata: dict[str, str], connections: Mapping[int, SharedConnection], send: SendFrame
    ) -> None:
        self._metadata = metadata
        self._connections = connections
        self._send = send
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._unstarted: dict[int, bool] = {}  # The thread that removes an operation decides its fate.
        self._threads: dict[int, Context] = {}  # A thread cannot be cancelled, so its operation waits for it.
        self._readers: dict[int, HostTriggerReader] = {}

    def on_frame(self, loop: asyncio.AbstractEventLoop, kind: int, number: int, body: bytes) -> None:
        """Start or cancel an operation. The reader thread calls this, because an operation may block the loop."""
        if kind == wire.DO:
            self._unstarted[number] = True
        elif self._unstarted.pop(number, False):
            self._send(wire.FAILED, number, pack_failure(StepFailed("it did not start", code=wire.RETURNED)))
            return
        loop.call_soon_threadsafe(self._on_loop, kind, number, body)

    def _on_loop(self, kind: int, number: int, body: bytes) -> None:
        if kind == wire.DO:
            self._tasks[number] = asyncio.create_task(
                self._run_operation(number, body), context=own_context()
            )
        elif kind == wire.CANCEL and number in self._threads:
            self._threads[number].cancelled = True
        elif kind == wire.CANCEL and number in self._tasks:
            self._tasks[number].cancel()

    async def _run_operation(self, number: int, body: bytes) -> None:
        if not self._unstarted.pop(number, False):
            del self._tasks[number]
            return
        try:
            operation, connection_number, *arguments = unpack(body)
            async with use_connection(self._connections.get(connection_number)) as connection:
                result = await self._dispatch_operation(number, operation, connection, arguments)
                kind, body = wire.RESULT, pack_body(result)
        except BaseException as error:  # includes cancellation, which also needs a response
            kind, body = wire.FAILED, pack_failure(error)
        del self._tasks[number]
        self._readers.pop(number, None)
        self._threads.pop(number, None)
        self._send(kind, number, body)

    async def _dispatch_operation(
        self, number: int, operation: str, connection: Any, arguments: list[Any]
    ) -> Any:
        request: list[Any] = [operation, *arguments]
        match request:
            case ["describe"]:
                return self._metadata | describe_all()
            case ["test"]:
                return str(await connection.test())
            case ["step", name, fields, facts]:
                own = Context(**facts, data=fields)
                if not registered()[name].is_async:
                    self._threads[number] = own
                return [await run_step_function(registered()[name], [], fields, connection, own), own.meters]
            case ["partitions", name, fields]:
                return await list_partitions(triggers.registered()[name], fields, connection)
            case ["read", name, fields, partition, position, context]:
                function, ctx = triggers.registered()[name].function, triggers.TriggerContext(**context)
                events = call_trigger(
                    function, fields, connection=connection, partition=partition, position=position, ctx=ctx
                )
                reader = self._readers[number] = HostTriggerReader(self._send, number, ctx.prefetch)
                await reader.read(events, has_positions="position" in signature_of(function).parameters)
            case ["acknowledge", of, count]:
                if of not in self._readers:
                    raise StepFailed(
                        "the trigger failed before its events were acknowledged",
                        code=triggers.NOT_ACKNOWLEDGED,
                    )
                await self._readers[of].acknowledge(count)
            case ["replay" | "query" | "check_types", name, *rest]:
                # The function's output may quote values, which belong in no log.
                with redirect_stdout(StringIO()), redirect_stderr(StringIO()):
                    return _inspect_function(operation, name, *rest)
        return None  # also the response to a "ping"


def _inspect_function(operation: str, name: str, subject: Any, detail: Any = None) -> dict[str, Any]:
    """Replay a history, answer a query, or return whether the workflow would reject a value."""
    from thaiyyal.workflows import inspection, registered  # Most packages have no workflow functions.
    from thaiyyal.workflows.values import arrivals, supplied_results

    if operation == "query":
        from thaiyyal.workflows.handlers.queries import QUERIES

        response = QUERIES.handle(registered()[name], subject)
        QUERIES.sweep_later()
        return response
    if operation == "replay":
        return inspection.replay(registered()[name], subject, shows_tasks=detail)
    if isinstance(subject, list):
        return {
            "refusal": supplied_results.result_refusal(registered()[name], subject[0], subject[1], detail)
        }
    return {"refusal": arrivals.refusal_of(registered()[name], subject, detail)}
