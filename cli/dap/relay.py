"""The session of a Python function. An adapter can only start sessions of its own type, so this one hands each message
through to debugpy, in the process of `debuggee.py`.

It stops at the function's first line by a breakpoint that the editor is not told of, and that is taken back there.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any, Final

from cli.dap.arguments import AttachToFunction, SetBreakpoints
from cli.dap.editor import Editor, Handler, Refused, Request, is_same_file, path_of
from cli.dap.framing import Arrival, Message, framed, listen

answer_s_max: Final = 60.0
"""For debugpy to answer what the relay itself asks."""

_OURS: Final = ("cli", "node", "workflow", "thaiyyal", "asyncio", "runpy", "__main__")
"""Modules around the function. Nobody has come to step through those."""
_NOT_HERE: Final = {"supportsStepBack": False, "supportsRestartRequest": False}
_WORKFLOW_ENDINGS: Final = (".json", ".yaml", ".yml")
_OF_DEBUGPY: Final = ("raised", "uncaught", "userUnhandled")


class Relay:
    """A `Mode`. Owns the connection, and the numbers of what is sent there."""

    def __init__(self, editor: Editor) -> None:
        self._editor = editor
        self._socket = socket.socket(socket.AF_UNIX)
        self._seq = 0
        self._waiting: dict[int, Request | asyncio.Future[Message]] = {}
        self._in_file: list[Any] = []  # the editor's breakpoints in the file of the function
        self._has_entered = self._has_ended = False

    async def begin(self, request: Request) -> None:
        """See Mode."""
        self._function = function = request.arguments(AttachToFunction).function
        try:
            self._socket.settimeout(answer_s_max)
            self._socket.connect(function.socket)
            self._socket.settimeout(None)
        except (OSError, ValueError):
            raise Refused("the function waits no more: step into it again, from its replay") from None
        listen(self._socket.makefile("rb"), self._take)
        said = {"adapterID": "debugpy", "linesStartAt1": True, "columnsStartAt1": True, "pathFormat": "path"}
        able = await self._ask("initialize", said | {"supportsVariableType": True})
        rules = [{"path": function.file, "include": True}]
        rules += [{"module": name, "include": False} for name in _OURS]
        await self._ask("attach", {"justMyCode": function.just_my_code, "rules": rules})
        self._editor.event("capabilities", capabilities=able | _NOT_HERE)
        request.answer()
        self._editor.event("initialized")

    def handler(self, command: str) -> Handler | None:
        """See Mode."""
        own = {
            "setBreakpoints": self._set_breakpoints,
            "setExceptionBreakpoints": self._set_filters,
            "configurationDone": self._run,
        }
        return own.get(command, self._hand_through)

    def interrupt(self) -> None:
        """See Mode. Nothing is in its way."""

    async def close(self) -> None:
        """See Mode. The function goes on without a debugger."""
        self._has_ended = True
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()

    async def _set_breakpoints(self, request: Request) -> None:
        asked = request.arguments(SetBreakpoints)
        path = asked.source.path or ""
        if not path or path.lower().endswith(_WORKFLOW_ENDINGS):
            other = {"verified": False, "message": "it holds in the replay, not in a Python function"}
            request.answer(breakpoints=[other] * len(asked.wanted))
            return
        if is_same_file(path_of(path), path_of(self._function.file)):
            self._in_file = self._translated(request.given, inwards=True).get("breakpoints") or []
        await self._hand_through(request)

    async def _set_filters(self, request: Request) -> None:
        """Editors may send those of the replay."""
        filters = request.given.get("filters") if isinstance(request.given, dict) else None
        request.given = {
            "filters": [each for each in _OF_DEBUGPY if isinstance(filters, list) and each in filters]
        }
        await self._hand_through(request)

    async def _run(self, request: Request) -> None:
        line = self._function.line
        others = [each for each in self._in_file if each["line"] != line]
        await self._ask("setBreakpoints", self._of_file([*others, {"line": line}]))
        await self._hand_through(request)

    def _of_file(self, breakpoints: list[Any]) -> Message:
        return {"source": {"path": self._function.file}, "breakpoints": breakpoints}

    async def _hand_through(self, request: Request) -> None:
        self._waiting[self._send(request.command, self._translated(request.given, inwards=True))] = request

    async def _ask(self, command: str, arguments: Message) -> Message:
        answer: asyncio.Future[Message] = asyncio.get_running_loop().create_future()
        self._waiting[self._send(command, arguments)] = answer
        try:
            async with asyncio.timeout(answer_s_max):
                response = await answer
        except TimeoutError:
            raise Refused(f"debugpy has not answered `{command}` in {answer_s_max:.0f} s") from None
        if not response.get("success"):
            raise Refused(f"debugpy: {response.get('message')}")
        return response.get("body") or {}

    def _send(self, command: str, arguments: Any) -> int:
        if self._has_ended:
            raise Refused("the function has ended")
        self._seq += 1
        with contextlib.suppress(OSError):  # the reader sees the end, and answers
            self._socket.sendall(
                framed({"seq": self._seq, "type": "request", "command": command, "arguments": arguments})
            )
        return self._seq

    def _take(self, arrival: Arrival) -> None:
        if not isinstance(arrival, dict):
            self._end()
        elif arrival.get("type") == "response":
            self._settle(self._waiting.pop(arrival.get("request_seq", 0), None), arrival)
        elif arrival.get("type") == "event" and not self._has_ended:
            self._take_event(arrival)

    def _take_event(self, event: Message) -> None:
        name, body = event.get("event"), event.get("body") or {}
        if name in ("initialized", "terminated", "process") or str(name).startswith("pydevd"):
            return
        if name == "stopped" and not self._has_entered:
            self._has_entered = True
            self._send("setBreakpoints", self._of_file(self._in_file))
            body = body | {"reason": "step"} if body.get("reason") == "breakpoint" else body
        self._editor.send(event | {"body": self._translated(body, inwards=False)})

    def _settle(self, waiting: Request | asyncio.Future[Message] | None, response: Message) -> None:
        if isinstance(waiting, Request):
            waiting.respond(self._translated(response, inwards=False))
        elif waiting is not None and not waiting.done():
            waiting.set_result(response)

    def _end(self) -> None:
        while self._waiting:
            self._settle(self._waiting.popitem()[1], {"success": False, "message": "the function has ended"})
        if not self._has_ended:
            self._has_ended = True
            self._editor.event("terminated")

    def _translated(self, value: Any, *, inwards: bool, key: str = "") -> Any:
        """debugpy counts from 1 and takes paths, whatever it is told."""
        said = self._editor.said
        if isinstance(value, dict):
            return {name: self._translated(each, inwards=inwards, key=name) for name, each in value.items()}
        if isinstance(value, list):
            return [self._translated(each, inwards=inwards, key=key) for each in value]
        if type(value) is int and key in ("line", "lines", "endLine", "column", "endColumn"):
            is_from_1 = said.lines_start_at1 if "line" in key.lower() else said.columns_start_at1
            return value if is_from_1 else value + (1 if inwards else -1)
        if key == "path" and isinstance(value, str) and value.startswith("file:" if inwards else "/"):
            return str(path_of(value)) if inwards else self._editor.source(path_of(value))["path"]
        return value
