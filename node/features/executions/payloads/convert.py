"""Converts JSON files to encoded values and back.

The command is `python -m node.features.executions.payloads.convert MODE IN OUT KEYS`, where `KEYS` is the descriptor of
a pipe with the keys of the two files.

Large documents are converted in a separate process, because a parser needs several times their size in memory, and
exiting returns that memory to the system. The exit status is 0, or 3 if a number has lost digits, or 2 with a one-line
error on stderr.
"""

from __future__ import annotations

import asyncio
import os
import resource
import sys
from pathlib import Path
from typing import Final, Literal

from node.cluster.payloads.spool_file import KEY_BYTES, SpoolFile
from node.errors import RequestInvalid, ThaiyyalError
from node.supervision.helper_process import module_command, run_to_exit
from thaiyyal.contract.rounded_numbers import rounded_numbers

ConversionMode = Literal["to-value", "to-json"]
"""The direction of a conversion."""
IN_PROCESS_BYTES_MAX: Final = 128 * 1024
"""The largest document that is converted without a subprocess. It takes a few milliseconds."""
MEMORY_BYTES_MAX: Final = 4 * 1024**3
TIME_S_MAX: Final = 120.0
_ROUNDED: Final = 3


def to_value(document: bytes) -> bytes:
    """Convert a JSON document to an encoded value. Raises `RequestInvalid`."""
    from msgspec import DecodeError
    from msgspec import json as msgspec_json

    from node.language.codec import CodecError, encode
    from node.language.values import from_json

    try:
        return encode(from_json(msgspec_json.decode(document), from_caller=True))
    except (DecodeError, CodecError, OverflowError, RecursionError, UnicodeError) as error:
        raise RequestInvalid(f"the body is not valid JSON: {error}", code="not_json", status=400) from None


def to_json(value: bytes) -> bytes:
    """Convert an encoded value to a JSON document."""
    from node.api.responses.render import value_json

    return value_json(value)


async def convert(mode: ConversionMode, source: SpoolFile, target: SpoolFile) -> bool:
    """Convert the file `source` and write the result to `target`. Return whether it has any `rounded_numbers`.

    Raises `RequestInvalid` or `ThaiyyalError`.
    """
    if await asyncio.to_thread(source.size) <= IN_PROCESS_BYTES_MAX:
        return await asyncio.to_thread(_convert, mode, source, target)
    keys, writer = os.pipe()
    try:
        with open(writer, "wb") as pipe:  # noqa: ASYNC230 - the keys fit in the pipe's buffer
            pipe.write(source.key + target.key)
        command = module_command(__name__, mode, source.path, target.path, str(keys))
        status, error_output = await run_to_exit(command, TIME_S_MAX, descriptors=[keys])
    except TimeoutError:
        raise ThaiyyalError(f"a document could not be converted within {TIME_S_MAX:g} s") from None
    finally:
        os.close(keys)
    if status == 2:
        raise RequestInvalid(error_output, code="not_json", status=400)
    if status not in (0, _ROUNDED):
        raise ThaiyyalError(f"a document could not be converted: exit status {status}")
    return status == _ROUNDED


def _convert(mode: str, source: SpoolFile, target: SpoolFile) -> bool:
    data = source.read_bytes()
    target.write_bytes(to_json(data) if mode == "to-json" else to_value(data))
    return mode != "to-json" and bool(rounded_numbers(data))


def main() -> None:
    """Run the conversion that the command line specifies, with a memory limit."""
    mode, keys = sys.argv[1], int(sys.argv[4])
    source, target = [SpoolFile(Path(path), os.read(keys, KEY_BYTES)) for path in sys.argv[2:4]]
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    try:
        sys.exit(_ROUNDED if _convert(mode, source, target) else 0)
    except RequestInvalid as error:
        print(error.message[:1000], file=sys.stderr)
        sys.exit(2)
    except MemoryError:
        print("the document needs too much memory", file=sys.stderr)
        sys.exit(2)


if __name__ == "__main__":
    main()
