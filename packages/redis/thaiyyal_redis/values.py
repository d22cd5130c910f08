"""Converts values to and from Redis, which stores only bytes."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import datetime
from typing import Any, Final

from thaiyyal_kit.bounds import invalid, rows_max
from thaiyyal_kit.values import json_text, text_or_bytes
from thaiyyal_redis.session import too_much

arguments_max: Final = 5000  # Per command. Lua can pass at most 8,000 arguments.


def written(value: Any) -> bytes:
    """Encode a value: bytes unchanged, strings as UTF-8, dates in ISO 8601 format, and other values as JSON."""
    if isinstance(value, bytes):
        return bytes(value)
    if isinstance(value, datetime):
        value = value.isoformat()
    return (value if isinstance(value, str) else json_text(value)).encode()


def words_of(command: str, arguments: Sequence[Any]) -> list[bytes]:
    if not re.fullmatch(r"[\w.-]+", command, re.ASCII):
        raise invalid(
            f"{command[:80]!r} is not a command: give one word, such as HSET, and the rest as arguments"
        )
    if command.upper() in ("EVAL", "EVAL_RO"):
        raise invalid(
            f"{command} would run an argument as a script, and arguments take templates: give commands"
        )
    if len(arguments) > arguments_max:
        raise invalid(
            f"{command} has {len(arguments):,} arguments: give one command at most {arguments_max:,}"
        )
    return [command.upper().encode(), *map(written, arguments)]


def plain(answer: Any) -> Any:
    """Decode the byte strings in a response that are valid UTF-8."""
    if isinstance(answer, list):
        return [plain(each) for each in answer]
    return text_or_bytes(answer) if isinstance(answer, bytes) else answer


def pairs(answer: list[Any]) -> dict[str, Any]:
    names = (name.decode(errors="backslashreplace") for name in answer[::2])
    return dict(zip(names, plain(answer[1::2]), strict=True))


def answer_to(command: bytes, answer: Any) -> Any:
    return pairs(answer) if command == b"HGETALL" else plain(answer)


def bounded(value: Any) -> Any:
    if isinstance(value, list | dict) and len(value) > rows_max:
        raise too_much()
    return value
