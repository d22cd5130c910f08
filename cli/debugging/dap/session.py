"""One session with an editor. Requests are handled in order, and each gets a response even if it is invalid."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from typing import IO, Final

from cli.debugging.dap.adapter_defaults import AdapterDefaults
from cli.debugging.dap.arguments import InitializeArguments
from cli.debugging.dap.editor import DapRequest, DapRequestError, DebugMode, EditorConnection
from cli.debugging.dap.failures import describe_error
from cli.debugging.dap.framing import DapMessageInvalid, DapStreamCorrupt, ReadResult, listen

requests_max: Final = 1000
"""The most queued requests. Further ones are rejected."""
drain_s_max: Final = 3.0
"""The time for queued requests to finish after `disconnect` or the end of input. They are then cancelled."""
shutdown_s_max: Final = 15
"""The time after a signal at which the process is terminated unconditionally."""

FILTERS: Final = [
    {
        "filter": "failed",
        "label": "Failed steps",
        "description": "Stop when a step fails permanently, or a branch cannot continue.",
        "default": True,
    },
    {"filter": "tries", "label": "Failed attempts", "description": "Stop even if the step is retried."},
    {
        "filter": "differences",
        "label": "Differences",
        "description": "Stop before a step that differs from the recording.",
    },
    {
        "filter": "end",
        "label": "End of execution",
        "description": "Stop at the end, to inspect the results or step back.",
    },
]
CAPABILITIES: Final = {
    "supportsConfigurationDoneRequest": True,
    "supportsConditionalBreakpoints": True,
    "supportsEvaluateForHovers": True,
    "supportsClipboardContext": True,
    "supportsStepBack": True,
    "supportsSetVariable": True,
    "supportsRestartRequest": True,
    "supportsExceptionInfoRequest": True,
    "exceptionBreakpointFilters": FILTERS,
}


class DapSession:
    """Owns the request queue and the debug mode."""

    def __init__(self, incoming: IO[bytes], outgoing: IO[bytes], defaults: AdapterDefaults) -> None:
        self._incoming, self._editor, self._defaults = incoming, EditorConnection(outgoing), defaults
        self._waiting: asyncio.Queue[DapRequest] = asyncio.Queue()
        self._closing = asyncio.Event()
        self._disconnect_request: DapRequest | None = None
        self._stream_error = ""
        self._mode: DebugMode | None = None

    def install_signal_handlers(self) -> None:
        """Make signals end the session as the end of input does. Call this from the main thread."""
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self._closing.set)
            # The event loop still receives the signal. The alarm covers a loop that is blocked in a long computation.
            signal.signal(number, lambda *_: signal.alarm(shutdown_s_max))

    async def run(self) -> str:
        """Serve the editor until it leaves. Return the stream error that ended the session, or ""."""
        listen(self._incoming, self._on_message)
        handler_task = asyncio.create_task(self._handle_requests(), name="dap-requests")
        try:
            await self._closing.wait()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(drain_s_max):
                    await self._waiting.join()
        finally:
            handler_task.cancel()
            await asyncio.wait([handler_task])
            if self._mode is not None:
                await self._mode.close()
        if self._disconnect_request is not None:
            self._disconnect_request.succeed()
        return self._stream_error

    def _on_message(self, arrival: ReadResult) -> None:
        if self._closing.is_set():
            return
        if isinstance(arrival, DapStreamCorrupt | DapMessageInvalid):
            self._editor.write_console(str(arrival), "stderr")
            self._stream_error = str(arrival) if isinstance(arrival, DapStreamCorrupt) else ""
        if arrival is None or isinstance(arrival, DapStreamCorrupt):
            self._closing.set()
        elif isinstance(arrival, DapMessageInvalid):
            return
        elif arrival.get("type") == "response":
            self._editor.take_response(arrival)
        elif type(arrival.get("seq")) is int and isinstance(arrival.get("command"), str):
            self._enqueue(DapRequest(self._editor, arrival))
        else:
            self._editor.write_console("a request needs a numeric `seq` and a string `command`", "stderr")

    def _enqueue(self, request: DapRequest) -> None:
        if request.command == "disconnect":
            self._disconnect_request = request
            self._closing.set()
        elif self._waiting.qsize() >= requests_max:
            request.fail(f"{requests_max} requests are already queued (requests_max)")
        else:
            if request.command == "pause" and self._mode is not None:
                self._mode.interrupt()
            self._waiting.put_nowait(request)

    async def _handle_requests(self) -> None:
        while True:
            request = await self._waiting.get()
            try:
                await self._handle(request)
            except asyncio.CancelledError:
                request.fail("the session is ending")
                raise
            except Exception as error:
                request.fail(describe_error(error))
            finally:
                self._waiting.task_done()

    async def _handle(self, request: DapRequest) -> None:
        if request.command == "initialize":
            self._editor.capabilities = request.arguments(InitializeArguments)
            request.succeed(**CAPABILITIES)
        elif request.command in ("launch", "attach"):
            await self._start_mode(request)
        elif request.command == "terminate":
            request.succeed()
            self._editor.event("terminated")
        elif self._mode is None:
            raise DapRequestError(f"`{request.command[:100]}` must come after `launch` or `attach`")
        elif (handler := self._mode.handler(request.command)) is None:
            raise DapRequestError(f"this session does not support `{request.command[:100]}`")
        else:
            await handler(request)

    async def _start_mode(self, request: DapRequest) -> None:
        if self._mode is not None:
            raise DapRequestError("this session has already started")
        mode = self._mode_of(request)
        try:
            await mode.start(request)
        except BaseException:
            await mode.close()
            raise
        self._mode = mode

    def _mode_of(self, request: DapRequest) -> DebugMode:
        """Create the requested mode. Modes are imported lazily, because a replay loads much of the coordinator."""
        if request.command == "launch":
            from cli.debugging.dap.launch_mode import LaunchMode

            return LaunchMode(self._editor, self._defaults)
        if isinstance(request.raw_arguments, dict) and "function" in request.raw_arguments:
            from cli.debugging.dap.relay import DebugpyRelay

            return DebugpyRelay(self._editor)
        from cli.debugging.dap.attach_mode import AttachMode

        return AttachMode(self._editor, self._defaults)
