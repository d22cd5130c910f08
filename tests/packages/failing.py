"""How tests say that something is to fail."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.transcripts import Transcribed
from thaiyyal import Connection, ConnectionFailed, StepFailed
from thaiyyal.testing import opened


@contextmanager
def failing(
    code: str, match: str | None = None, *, check: Transcribed | None = None
) -> Iterator[pytest.ExceptionInfo[StepFailed]]:
    with pytest.raises(StepFailed, match=match, check=check) as caught:
        yield caught
    assert caught.value.code == code, caught.value.message


async def refusal_of(connection: Connection, **how: Any) -> ConnectionFailed:
    """What Test says of it."""
    with pytest.raises(ConnectionFailed) as caught:
        async with opened(connection, **how):
            await connection.test()
    return caught.value
