"""Relays the debug session of a Python function to debugpy, which runs in the process of `debuggee.py`.

The relay is needed because an adapter can only start sessions of its own type. It stops at the function's first line
with a hidden breakpoint, which is removed when it is hit.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any, Final

from cli.debugging.dap.arguments import AttachToFunctionArguments, SetBreakpointsArguments
from cli.debugging.dap.editor import (
    DapRequest,
    DapRequestError,
    EditorConnection,
    Handler,
    is_same_file,
    path_of,
)
from cli.debugging.dap.framing import Message, ReadResult, encode_message, listen

answer_s_max: Final = 60.0
"""How long debugpy has to respond to the relay's own requests."""

_HIDDEN_MODULES: Final = ("cli", "node", "thaiyyal", "asyncio", "runpy", "__main__")
"""The modules that call the function, which are excluded from stepping."""
_UNSUPPORTED: Final = {"supportsStepBack": False, "supportsRestartRequest": False}
_WORKFLOW_SUFFIXES: Final = (".json", ".yaml", ".yml")
_DEBUGPY_FILTERS: Final = ("raised", "uncaught", "userUnhandled")
_RESUME_COMMANDS: Final = ("continue", "next", "stepIn", "stepOut")


class DebugpyRelay:
    """A `DebugMode` that owns the connection to debugpy and its sequence numbers."""

    def __init__(self, editor: EditorConnection) -> None:
        self._editor = editor
        self._socket = socket.socket(socket.AF_UNIX)
        self._seq = 0
        self._waiting: dict[int, DapRequest | asyncio.Future[Message]] = {}
        self._file_breakpoints: list[Any] = []  # the editor's breakpoints in the file of the function
        self._has_entered = self._has_ended = False

    async def start(self, request: DapRequest) -> None:
        """Connect to the waiting function and initialize debugpy."""
        self._function = function = request.arguments(AttachToFunctionArguments).function
        try:
            self._socket.settimeout(answer_s_max)
            self._socket.connect(function.socket)
            self._socket.settimeout(None)
        except OSError, ValueError:
            raise DapRequestError(
                "the function is no longer waiting: step into it again, from its replay"
            ) from None
        listen(self._socket.makefile("rb"), self._on_message)
        options = {
            "adapterID": "debugpy",
            "linesStartAt1": True,
            "columnsStartAt1": True,
            "pathFormat": "path",
        }
        capabilities = await self._request("initialize", options | {"supportsVariableType": True})
        rules = [{"path": function.file, "include": True}]
        rules += [{"module": name, "include": False} for name in _HIDDEN_MODULES]
        await self._request("attach", {"justMyCode": function.just_my_code, "rules": rules})
        self._editor.event("capabilities", capabilities=capabilities | _UNSUPPORTED)
        request.succeed()
        self._editor.event("initialized")

    def handler(self, command: str) -> Handler | None:
        own = {
            "setBreakpoints": self._set_breakpoints,
            "setExceptionBreakpoints": self._set_filters,
            "configurationDone": self._run,
        }
        return own.get(command, self._forward)

    def interrupt(self) -> None:
        """Do nothing: no handler blocks a `pause` request."""

    async def close(self) -> None:
        """Disconnect. The function continues without a debugger."""
        self._has_ended = True
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()

    async def _set_breakpoints(self, request: DapRequest) -> None:
        arguments = request.arguments(SetBreakpointsArguments)
        path = arguments.source.path or ""
        if not path or path.lower().endswith(_WORKFLOW_SUFFIXES):
            other = {
                "verified": False,
                "message": "this breakpoint applies in the replay, not in a Python function",
            }
            request.succeed(breakpoints=[other] * len(arguments.requested))
            return
        if is_same_file(path_of(path), path_of(self._function.file)):
            self._file_breakpoints = (
                self._translate(request.raw_arguments, to_debugpy=True).get("breakpoints") or []
            )
        await self._forward(request)

    async def _set_filters(self, request: DapRequest) -> None:
        """Forward only debugpy's exception filters, since editors may also send the replay's."""
        filters = request.raw_arguments.get("filters") if isinstance(request.raw_arguments, dict) else None
        request.raw_arguments = {
            "filters": [each for each in _DEBUGPY_FILTERS if isinstance(filters, list) and each in filters]
        }
        await self._forward(request)

    async def _run(self, request: DapRequest) -> None:
        line = self._function.line
        others = [each for each in self._file_breakpoints if each["line"] != line]
        await self._request("setBreakpoints", self._breakpoint_arguments([*others, {"line": line}]))
        await self._forward(request)

    def _breakpoint_arguments(self, breakpoints: list[Any]) -> Message:
        return {"source": {"path": self._function.file}, "breakpoints": breakpoints}

    async def _forward(self, request: DapRequest) -> None:
        self._waiting[
            self._send(request.command, self._translate(request.raw_arguments, to_debugpy=True))
        ] = request

    async def _request(self, command: str, arguments: Message) -> Message:
        answer: asyncio.Future[Message] = asyncio.get_running_loop().create_future()
        self._waiting[self._send(command, arguments)] = answer
        try:
            async with asyncio.timeout(answer_s_max):
                response = await answer
        except TimeoutError:
            raise DapRequestError(
                f"debugpy did not respond to `{command}` within {answer_s_max:.0f} s"
            ) from None
        if not response.get("success"):
            raise DapRequestError(f"debugpy: {response.get('message')}")
        return response.get("body") or {}

    def _send(self, command: str, arguments: Any) -> int:
        if self._has_ended:
            raise DapRequestError("the function has ended")
        self._seq += 1
        with contextlib.suppress(OSError):  # the reader detects the disconnect and fails the request
            self._socket.sendall(
                encode_message(
                    {"seq": self._seq, "type": "request", "command": command, "arguments": arguments}
                )
            )
        return self._seq

    def _on_message(self, arrival: ReadResult) -> None:
        if not isinstance(arrival, dict):
            self._end()
        elif arrival.get("type") == "response":
            self._settle(self._waiting.pop(arrival.get("request_seq", 0), None), arrival)
        elif arrival.get("type") == "event" and not self._has_ended:
            self._on_event(arrival)

    def _on_event(self, event: Message) -> None:
        name, body = event.get("event"), event.get("body") or {}
        if name in ("initialized", "terminated", "process") or str(name).startswith("pydevd"):
            return
        if name == "stopped" and not self._has_entered:
            self._has_entered = True
            self._send("setBreakpoints", self._breakpoint_arguments(self._file_breakpoints))
            body = body | {"reason": "step"} if body.get("reason") == "breakpoint" else body
        self._editor.send(event | {"body": self._translate(body, to_debugpy=False)})

    def _settle(self, waiting: DapRequest | asyncio.Future[Message] | None, response: Message) -> None:
        if isinstance(waiting, DapRequest):
            waiting.respond(self._translate(response, to_debugpy=False))
        elif waiting is not None and not waiting.done():
            waiting.set_result(response)

    def _end(self) -> None:
        while self._waiting:
            _, waiting = self._waiting.popitem()
            if isinstance(waiting, DapRequest) and waiting.command in _RESUME_COMMANDS:
                waiting.succeed()  # The resumed function ended before debugpy sent its response.
            else:
                self._settle(waiting, {"success": False, "message": "the function has ended"})
        if not self._has_ended:
            self._has_ended = True
            self._editor.event("terminated")

    def _translate(self, value: Any, *, to_debugpy: bool, key: str = "") -> Any:
        """Convert positions and paths. debugpy always uses 1-based numbers and plain paths, however it is
        initialized.
        """
        options = self._editor.capabilities
        if isinstance(value, dict):
            return {
                name: self._translate(each, to_debugpy=to_debugpy, key=name) for name, each in value.items()
            }
        if isinstance(value, list):
            return [self._translate(each, to_debugpy=to_debugpy, key=key) for each in value]
        if type(value) is int and key in ("line", "lines", "endLine", "column", "endColumn"):
            is_from_1 = options.lines_start_at1 if "line" in key.lower() else options.columns_start_at1
            return value if is_from_1 else value + (1 if to_debugpy else -1)
        if key == "path" and isinstance(value, str) and value.startswith("file:" if to_debugpy else "/"):
            return str(path_of(value)) if to_debugpy else self._editor.source(path_of(value))["path"]
        return value
