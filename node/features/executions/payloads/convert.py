"""JSON files to encoded values and back: `python -m node.features.payloads.convert WAY IN OUT`.

Big documents are converted by a process of their own: what a parser needs of memory is some times the document, and
goes back to the system with the process. Exit status 0, or 2 with one line on stderr that says what is wrong.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import sys
from pathlib import Path
from typing import Final, Literal

from node.errors import RequestInvalid, ThaiyyalError

ConversionMode = Literal["to-value", "to-older-value", "to-json"]
"""An older value is one that release 0.1.0 reads, too."""
IN_PROCESS_BYTES_MAX: Final = 128 * 1024
"""Smaller documents are converted in the caller's thread: some milliseconds."""
MEMORY_BYTES_MAX: Final = 4 * 1024**3
TIME_S_MAX: Final = 120.0


def to_value(document: bytes, *, older: bool = False) -> bytes:
    """The encoded value of a JSON document. Raises RequestInvalid."""
    from msgspec import DecodeError
    from msgspec import json as msgspec_json

    from node.language.codec import CodecError, encode, to_legacy_encoding
    from node.language.values import from_json

    try:
        value = encode(from_json(msgspec_json.decode(document)))
        return to_legacy_encoding(value) if older else value
    except (DecodeError, CodecError, OverflowError, RecursionError, UnicodeError) as error:
        raise RequestInvalid(f"the body is no JSON value: {error}", code="not_json", status=400) from None


def to_json(value: bytes) -> bytes:
    """The JSON document of an encoded value."""
    from node.api.responses.render import value_json

    return value_json(value)


async def convert(mode: ConversionMode, source: Path, target: Path) -> None:
    """One file into another. Raises RequestInvalid, ThaiyyalError."""
    if await asyncio.to_thread(_convert_small, mode, source, target):
        return
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-P",
        "-m",
        __name__,
        mode,
        str(source),
        str(target),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(path or os.getcwd() for path in sys.path)},
    )
    try:
        async with asyncio.timeout(TIME_S_MAX):
            _, error_output = await process.communicate()
    except TimeoutError:
        raise ThaiyyalError(f"a document could not be converted within {TIME_S_MAX:g} s") from None
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    if process.returncode == 2:
        raise RequestInvalid(error_output.decode(errors="replace").strip(), code="not_json", status=400)
    if process.returncode:
        raise ThaiyyalError(f"a document could not be converted: exit status {process.returncode}")


def _convert_small(mode: ConversionMode, source: Path, target: Path) -> bool:
    """Here, if it is small; False: it is not."""
    if source.stat().st_size > IN_PROCESS_BYTES_MAX:
        return False
    _convert(mode, source, target)
    return True


def _convert(mode: str, source: Path, target: Path) -> None:
    data = source.read_bytes()
    target.write_bytes(to_json(data) if mode == "to-json" else to_value(data, older=mode == "to-older-value"))


def main() -> None:
    """See the module's docstring."""
    mode, source, target = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    try:
        _convert(mode, source, target)
    except RequestInvalid as error:
        print(error.message[:1000], file=sys.stderr)
        sys.exit(2)
    except MemoryError:
        print("the document needs too much memory", file=sys.stderr)
        sys.exit(2)


if __name__ == "__main__":
    main()
