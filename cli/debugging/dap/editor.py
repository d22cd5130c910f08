"""The connection to the editor: its messages, and its conventions for line numbers and file names."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import IO, Any, Protocol
from urllib.parse import unquote, urlsplit

import msgspec

from cli.debugging.dap.arguments import InitializeArguments
from cli.debugging.dap.framing import Message, encode_message
from cli.debugging.time_travel.formatting import escape_unprintable
from node.language.loading.json_positions import TextPosition


class DapRequestError(Exception):
    """Raised when a request cannot be fulfilled. The message is shown to the user."""


class EditorConnection:
    """Owns the output stream to the editor and the sequence numbers of sent messages."""

    def __init__(self, stream: IO[bytes]) -> None:
        self.capabilities = InitializeArguments()
        """The arguments of the editor's `initialize` request."""
        self._stream = stream
        self._seq = 0
        self._pending: dict[int, asyncio.Future[Message]] = {}

    def send(self, message: Message) -> None:
        """Send a message. Write errors are ignored, because the session ends when the editor's input does."""
        self._seq += 1
        try:
            self._stream.write(encode_message({**message, "seq": self._seq}))
            self._stream.flush()
        except OSError:
            pass

    def event(self, name: str, /, **body: Any) -> None:
        """Send an event with the given body."""
        self.send({"type": "event", "event": name, "body": body})

    def write_console(self, text: str, category: str = "console", **where: Any) -> None:
        """Write lines to the debug console, escaping the terminal control codes that it would interpret."""
        lines = "".join(f"{escape_unprintable(line.expandtabs())}\n" for line in text.splitlines())
        self.event("output", category=category, output=lines, **where)

    def print(self, text: str) -> None:
        """Forward a function's printed output, which may end in the middle of a line."""
        lines = text.replace("\r\n", "\n").split("\n")
        self.event(
            "output",
            category="stdout",
            output="\n".join(escape_unprintable(line.expandtabs()) for line in lines),
        )

    async def request(self, command: str, arguments: Message) -> Message:
        """Send a request to the editor and return its response."""
        self.send({"type": "request", "command": command, "arguments": arguments})
        seq = self._seq
        self._pending[seq] = asyncio.get_running_loop().create_future()
        try:
            return await self._pending[seq]
        finally:
            del self._pending[seq]

    def take_response(self, message: Message) -> None:
        """Deliver a response to its waiting request, or drop it if there is none."""
        seq = message.get("request_seq")
        if type(seq) is int and seq in self._pending and not self._pending[seq].done():
            self._pending[seq].set_result(message)

    def to_one_based(self, line: int, column: int | None) -> tuple[int, int | None]:
        """Convert the editor's line and column to 1-based numbers."""
        capabilities = self.capabilities
        return line + (not capabilities.lines_start_at1), None if column is None else column + (
            not capabilities.columns_start_at1
        )

    def position(self, place: TextPosition) -> dict[str, int]:
        """Convert a position to the editor's numbering."""
        capabilities = self.capabilities
        return {
            "line": place.line - (not capabilities.lines_start_at1),
            "column": place.column - (not capabilities.columns_start_at1),
        }

    def source(self, path: Path) -> Message:
        """Return a file's DAP source object, in the editor's path format."""
        return {
            "name": path.name,
            "path": path.as_uri() if self.capabilities.path_format == "uri" else str(path),
        }


def path_of(text: str, folder: str = "") -> Path:
    """Return the absolute path for a path or `file:` URI, without resolving symlinks. Raises `DapRequestError`."""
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
        raise DapRequestError(f"{text[:200]!r} is not a valid file name")
    return Path(os.path.abspath(os.path.join(folder, os.path.expanduser(text))))


def is_same_file(one: Path, other: Path) -> bool:
    """Return whether two paths refer to the same file, following symlinks."""
    return os.path.realpath(one) == os.path.realpath(other)


class DapRequest:
    """A request from the editor. It gets one response, and any further response is dropped."""

    def __init__(self, editor: EditorConnection, message: Message) -> None:
        self.command: str = message["command"]
        self.raw_arguments: Any = {} if message.get("arguments") is None else message["arguments"]
        self._editor = editor
        self._seq = message["seq"]
        self._has_responded = False

    def arguments[T](self, kind: type[T]) -> T:
        """Parse the arguments. Raises `DapRequestError`."""
        try:
            return msgspec.convert(self.raw_arguments, kind)
        except (msgspec.ValidationError, UnicodeError) as error:
            raise DapRequestError(f"{self.command}: {str(error).replace('`$.', '`')}") from None

    def succeed(self, **body: Any) -> None:
        """Send a success response. Events that result from the request must be sent after it."""
        self.respond({"success": True, "body": body})

    def fail(self, why: str) -> None:
        """Send an error response. If a response was already sent, write the error to the console."""
        if self._has_responded:
            self._editor.write_console(f"{self.command}: {why}", "stderr")
        why = "\n".join(map(escape_unprintable, why.splitlines()))
        is_shown = self.command not in ("evaluate", "variables", "scopes", "stackTrace", "source")
        error = {"id": 1, "format": "{_why}", "variables": {"_why": why}, "showUser": is_shown}
        self.respond({"success": False, "message": why, "body": {"error": error}})

    def respond(self, fields: Message) -> None:
        """Send a response with exactly these fields."""
        if not self._has_responded:
            self._has_responded = True
            self._editor.send(
                {**fields, "type": "response", "request_seq": self._seq, "command": self.command}
            )


Handler = Callable[[DapRequest], Awaitable[None]]


class DebugMode(Protocol):
    """The behaviour of a session after `launch` or `attach`. Each handler responds to its request or raises."""

    async def start(self, request: DapRequest) -> None:
        """Handle the `launch` or `attach` request. Raises `DapRequestError`."""

    def handler(self, command: str) -> Handler | None:
        """Return the handler for a command, or None if it is not supported."""

    def interrupt(self) -> None:
        """Notify the mode that a `pause` request is queued."""

    async def close(self) -> None:
        """Release all resources. This is also called if `start` failed."""


def stopped_event_body(reason: str, thread: int, description: str, **more: Any) -> Mapping[str, Any]:
    """Return the body of a `stopped_event_body` event."""
    return {"reason": reason, "threadId": thread, "description": escape_unprintable(description), **more}
