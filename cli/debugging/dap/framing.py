"""Messages of the Debug Adapter Protocol in a stream: `Content-Length: N`, an empty line, N bytes of JSON."""

from __future__ import annotations

import asyncio
import contextlib
import json
import threading
from collections.abc import Callable
from typing import IO, Any, Final

Message = dict[str, Any]

header_bytes_max: Final = 1024
message_bytes_max: Final = 16 * 1024 * 1024

_FIELD: Final = b"content-"


class DapStreamCorrupt(Exception):
    """Raised when the start of the next message cannot be found. The stream is then unusable."""


class DapMessageInvalid(Exception):
    """Raised when one message is not a JSON object. The next message can still be read."""


ReadResult = Message | DapMessageInvalid | DapStreamCorrupt | None
"""A message, a read error, or None at the end of the stream."""


def encode_message(message: Message) -> bytes:
    """Return a message with its header, ready to be written."""
    content = json.dumps(message, separators=(",", ":")).encode()
    return b"Content-Length: %d\r\n\r\n%b" % (len(content), content)


def read_message(stream: IO[bytes]) -> Message | None:
    """Block for the next message, or return None at the end. Raises `DapStreamCorrupt` or `DapMessageInvalid`."""
    length = _read_header(stream)
    if length is None:
        return None
    content = stream.read(length)
    if len(content) < length:
        raise DapStreamCorrupt(f"the input ends after {len(content)} of the {length} bytes of a message")
    try:
        message = json.loads(content.decode())
    except ValueError, RecursionError:
        raise DapMessageInvalid("a message is not valid UTF-8 JSON") from None
    if not isinstance(message, dict):
        raise DapMessageInvalid("a message is not a JSON object")
    return message


def listen(stream: IO[bytes], on_result: Callable[[ReadResult], None]) -> None:
    """Read messages in a thread, because the stream may be a file.

    `on_result` is called on the running loop with one result at a time. The last is None or `DapStreamCorrupt`.
    """
    loop, taken = asyncio.get_running_loop(), threading.Semaphore(0)

    def hand_over(result: ReadResult) -> None:
        try:
            on_result(result)
        finally:
            taken.release()

    def read() -> None:
        with contextlib.suppress(RuntimeError, OSError), stream:  # the loop has ended
            while True:
                result = _read_result(stream)
                loop.call_soon_threadsafe(hand_over, result)
                if result is None or isinstance(result, DapStreamCorrupt):
                    return
                taken.acquire()

    threading.Thread(target=read, name="dap-reader", daemon=True).start()


def _read_result(stream: IO[bytes]) -> ReadResult:
    try:
        return read_message(stream)
    except (DapStreamCorrupt, DapMessageInvalid) as error:
        return error
    except OSError:
        return None


def _read_header(stream: IO[bytes]) -> int | None:
    """Return the content length. The header is read byte by byte, so invalid input is rejected immediately."""
    line, length = b"", None
    for _ in range(header_bytes_max):
        byte = stream.read(1)
        if not byte:
            if line.strip() or length is not None:
                raise DapStreamCorrupt("the input ends within the header of a message")
            return None
        if byte != b"\n":
            line += byte
            if not _FIELD.startswith(line[: len(_FIELD)].lower().removesuffix(b"\r")):
                raise DapStreamCorrupt("a Debug Adapter Protocol message must start with `Content-Length: N`")
            continue
        name, _colon, value = line.partition(b":")
        if not line.strip() and length is not None:
            return length
        if line.strip() and not _colon:
            raise DapStreamCorrupt("a header line must be `Name: value`")
        if name.lower() == b"content-length":
            length = _number(value.strip())
        line = b""
    raise DapStreamCorrupt(
        f"a header must have at most {header_bytes_max} bytes (header_bytes_max), and a Content-Length"
    )


def _number(digits: bytes) -> int:
    if not digits.isdigit():
        raise DapStreamCorrupt("Content-Length is not a number")
    if int(digits) > message_bytes_max:
        raise DapStreamCorrupt(f"a message can have at most {message_bytes_max} bytes (message_bytes_max)")
    return int(digits)
