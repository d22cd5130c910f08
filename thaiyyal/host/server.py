"""Handles the frames from the node. Every `DO` gets exactly one `RESULT` or `FAILED`."""

from __future__ import annotations

import asyncio
import inspect
import os
import socket
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from typing import Any, Final

from thaiyyal.contract import triggers
from thaiyyal.contract.introspection import describe_all
from thaiyyal.contract.invocation import call_trigger, list_partitions, run_step_function
from thaiyyal.contract.module_context import own_context
from thaiyyal.contract.serialization import unpack
from thaiyyal.host import wire
from thaiyyal.host.channel import NodeChannel, pack_body, pack_failure
from thaiyyal.host.shared_connections import SharedConnection, close_all, use_connection
from thaiyyal.host.trigger_readers import HostTriggerReader
from thaiyyal.step_types import StepFailed, registered
from thaiyyal.testing import Context

_READ_BYTES: Final = 64 * 1024


class HostServer:
    """Serves one loaded package. `metadata` comes from the package's wheel."""

    def __init__(self, inbox: socket.socket, channel: NodeChannel, metadata: dict[str, str]) -> None:
        self._inbox = inbox
        self._channel = channel
        self._metadata = metadata
        self._buffer = bytearray()
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._readers: dict[int, HostTriggerReader] = {}
        self._connections: dict[int, SharedConnection] = {}

    def read(self) -> None:
        """Read and handle the available frames. The event loop calls this when the inbox is readable."""
        try:
            received = self._inbox.recv(_READ_BYTES)
            self._buffer += received
            for frame in wire.take_frames(self._buffer):
                self._handle_frame(*frame)
        except (OSError, MemoryError):  # exit, because the lost frames would never get a response
            received = b""
        if not received:
            os._exit(1)

    def _handle_frame(self, kind: int, number: int, body: bytes) -> None:
        loop = self._channel.loop
        match kind:
            case wire.DO:
                self._tasks[number] = loop.create_task(
                    self._run_operation(number, body), context=own_context()
                )
            case wire.CANCEL if number in self._tasks:
                # after the task has started, so that it can respond
                loop.call_soon(self._tasks[number].cancel)
            case wire.KEEP:
                self._connections[number] = SharedConnection(self._channel.send_now, number, *unpack(body))
            case wire.RELEASE:
                loop.call_soon(self._release, number)  # after the tasks of earlier frames have started
            case wire.REACHED if number in self._connections:
                self._connections[number].requests.resolve(body)

    def _release(self, number: int) -> None:
        self._connections.pop(number).release()

    async def _run_operation(self, number: int, body: bytes) -> None:
        try:
            operation, connection_number, *arguments = unpack(body)
            async with use_connection(self._connections.get(connection_number)) as connection:
                kind, body = (
                    wire.RESULT,
                    pack_body(await self._dispatch_operation(number, operation, connection, arguments)),
                )
        except BaseException as error:  # includes cancellation, which also needs a response
            kind, body = wire.FAILED, pack_failure(error)
        del self._tasks[number]
        self._readers.pop(number, None)
        self._channel.send(kind, number, body)

    async def _dispatch_operation(
        self, number: int, operation: str, connection: Any, arguments: list[Any]
    ) -> Any:
        match [operation, *arguments]:
            case ["describe"]:
                return self._metadata | describe_all()
            case ["test"]:
                return str(await connection.test())
            case ["step", name, fields, facts]:
                own = Context(**facts, data=fields)
                return [await run_step_function(registered()[name], [], fields, connection, own), own.meters]
            case ["partitions", name, fields]:
                return await list_partitions(triggers.registered()[name], fields, connection)
            case ["read", name, fields, partition, position, context]:
                function, ctx = triggers.registered()[name].function, triggers.TriggerContext(**context)
                events = call_trigger(
                    function, fields, connection=connection, partition=partition, position=position, ctx=ctx
                )
                reader = self._readers[number] = HostTriggerReader(self._channel, number, ctx.prefetch)
                await reader.read(events, has_positions="position" in inspect.signature(function).parameters)
            case ["acknowledge", of, count]:
                if of not in self._readers:
                    raise StepFailed(
                        "the trigger failed before its events were acknowledged",
                        code=triggers.NOT_ACKNOWLEDGED,
                    )
                await self._readers[of].acknowledge(count)
            case ["replay" | "check_types", name, *rest]:
                # The function's output may quote values, which belong in no log.
                with redirect_stdout(StringIO()), redirect_stderr(StringIO()):
                    return _inspect_function(operation, name, *rest)
            case ["close"]:
                await close_all(self._connections.values())
        return None  # also the response to a "ping"


def _inspect_function(operation: str, name: str, subject: Any, detail: Any) -> dict[str, Any]:
    """Replay a history, or return whether the workflow would reject a signal, a supplied result or its inputs."""
    from thaiyyal.workflows import inspection, registered  # Most packages have no workflow functions.
    from thaiyyal.workflows.values import arrivals, supplied_results

    if operation == "replay":
        return inspection.replay(registered()[name], subject, shows_tasks=detail)
    if isinstance(subject, list):
        return {
            "refusal": supplied_results.result_refusal(registered()[name], subject[0], subject[1], detail)
        }
    return {"refusal": arrivals.refusal_of(registered()[name], subject, detail)}
