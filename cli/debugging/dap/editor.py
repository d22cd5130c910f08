"""The other side of a session: what is sent to it, what it asks, and how it counts lines and names files."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import IO, Any, Protocol, TypeVar
from urllib.parse import unquote, urlsplit

import msgspec

from cli.debugging.dap.arguments import InitializeArguments
from cli.debugging.dap.framing import Message, encode_message
from cli.debugging.time_travel.formatting import escape_unprintable
from node.language.loading.json_positions import TextPosition

T = TypeVar("T")


class DapRequestError(Exception):
    """A request cannot be done. The text is for the person at the editor."""


class EditorConnection:
    """Owns the stream to it, and the numbers of what is sent."""

    def __init__(self, stream: IO[bytes]) -> None:
        self.capabilities = InitializeArguments()
        """Of itself."""
        self._stream = stream
        self._seq = 0
        self._pending: dict[int, asyncio.Future[Message]] = {}

    def send(self, message: Message) -> None:
        """To one that is gone nothing is sent: the end of its input ends the session."""
        self._seq += 1
        try:
            self._stream.write(encode_message({**message, "seq": self._seq}))
            self._stream.flush()
        except OSError:
            pass

    def event(self, name: str, /, **body: Any) -> None:
        """With these fields."""
        self.send({"type": "event", "event": name, "body": body})

    def write_console(self, text: str, category: str = "console", **where: Any) -> None:
        """Lines for its console, which would follow the escapes of a terminal."""
        lines = "".join(f"{escape_unprintable(line.expandtabs())}\n" for line in text.splitlines())
        self.event("output", category=category, output=lines, **where)

    def print(self, text: str) -> None:
        """What a function has printed, in whatever pieces."""
        lines = text.replace("\r\n", "\n").split("\n")
        self.event(
            "output",
            category="stdout",
            output="\n".join(escape_unprintable(line.expandtabs()) for line in lines),
        )

    async def request(self, command: str, arguments: Message) -> Message:
        """Its response to a request of ours."""
        self.send({"type": "request", "command": command, "arguments": arguments})
        seq = self._seq
        self._pending[seq] = asyncio.get_running_loop().create_future()
        try:
            return await self._pending[seq]
        finally:
            del self._pending[seq]

    def take_response(self, message: Message) -> None:
        """One that nobody waits for is dropped."""
        seq = message.get("request_seq")
        if type(seq) is int and seq in self._pending and not self._pending[seq].done():
            self._pending[seq].set_result(message)

    def to_one_based(self, line: int, column: int | None) -> tuple[int, int | None]:
        """Its own, from 1."""
        capabilities = self.capabilities
        return line + (not capabilities.lines_start_at1), None if column is None else column + (
            not capabilities.columns_start_at1
        )

    def position(self, place: TextPosition) -> dict[str, int]:
        """As it counts."""
        capabilities = self.capabilities
        return {
            "line": place.line - (not capabilities.lines_start_at1),
            "column": place.column - (not capabilities.columns_start_at1),
        }

    def source(self, path: Path) -> Message:
        """A file as it names them."""
        return {
            "name": path.name,
            "path": path.as_uri() if self.capabilities.path_format == "uri" else str(path),
        }


def path_of(text: str, folder: str = "") -> Path:
    """Of a path or a `file:` URI; absolute, with its links as they are. Raises Refused."""
    if text.startswith("file:"):
        try:
            text = unquote(urlsplit(text).path, errors="surrogateescape")
        except ValueError:
            text = ""
    try:
        is_path = bool(text) and b"\0" not in os.fsencode(text)
    except UnicodeEncodeError:
        is_path = False
    if not is_path:
        raise DapRequestError(f"{text[:200]!r} is no name of a file")
    return Path(os.path.abspath(os.path.join(folder, os.path.expanduser(text))))


def is_same_file(one: Path, other: Path) -> bool:
    """Also by a link."""
    return os.path.realpath(one) == os.path.realpath(other)


class DapRequest:
    """It gets one response: a second is dropped."""

    def __init__(self, editor: EditorConnection, message: Message) -> None:
        self.command: str = message["command"]
        self.raw_arguments: Any = {} if message.get("arguments") is None else message["arguments"]
        self._editor = editor
        self._seq = message["seq"]
        self._has_responded = False

    def arguments(self, kind: type[T]) -> T:
        """Raises Refused."""
        try:
            return msgspec.convert(self.raw_arguments, kind)
        except (msgspec.ValidationError, UnicodeError) as error:
            raise DapRequestError(f"{self.command}: {str(error).replace('`$.', '`')}") from None

    def succeed(self, **body: Any) -> None:
        """It is done. Events that follow from it are sent afterwards."""
        self.respond({"success": True, "body": body})

    def fail(self, why: str) -> None:
        """It is not done. If it was answered, the console is told."""
        if self._has_responded:
            self._editor.write_console(f"{self.command}: {why}", "stderr")
        why = "\n".join(map(escape_unprintable, why.splitlines()))
        is_shown = self.command not in ("evaluate", "variables", "scopes", "stackTrace", "source")
        error = {"id": 1, "format": "{_why}", "variables": {"_why": why}, "showUser": is_shown}
        self.respond({"success": False, "message": why, "body": {"error": error}})

    def respond(self, fields: Message) -> None:
        """With these, as they are."""
        if not self._has_responded:
            self._has_responded = True
            self._editor.send(
                {**fields, "type": "response", "request_seq": self._seq, "command": self.command}
            )


Handler = Callable[[DapRequest], Awaitable[None]]


class DebugMode(Protocol):
    """What a session is after its `launch` or `attach`. Its handlers answer their requests, or raise."""

    async def start(self, request: DapRequest) -> None:
        """That request. Raises Refused."""

    def handler(self, command: str) -> Handler | None:
        """None: it does not do that."""

    def interrupt(self) -> None:
        """A `pause` has come, and waits for its turn."""

    async def close(self) -> None:
        """Leaves nothing behind. Also where `begin` has failed."""


def stopped_event_body(reason: str, thread: int, description: str, **more: Any) -> Mapping[str, Any]:
    """The body of that event."""
    return {"reason": reason, "threadId": thread, "description": escape_unprintable(description), **more}
