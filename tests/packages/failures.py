"""Helpers for asserting that a step or a connection fails."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from node.coordinator.run.retries.write_errors import may_have_taken_effect
from node.language.messages import StepError
from node.worker.python_steps.package_errors import hides_possible_write
from tests.transcripts import Transcribed
from thaiyyal import Connection, ConnectionFailed, StepFailed
from thaiyyal.step_types import reported_doubt
from thaiyyal.testing import opened


@contextmanager
def failing(
    code: str, match: str | None = None, *, check: Transcribed | None = None
) -> Iterator[pytest.ExceptionInfo[StepFailed]]:
    with pytest.raises(StepFailed, match=match, check=check) as caught:
        yield caught
    assert caught.value.code == code, caught.value.message


def is_in_doubt(step_type: str, error: StepFailed) -> bool:
    """Return whether a node considers the write to be in doubt after this error."""
    in_doubt = hides_possible_write(step_type, error.code, error.message) or reported_doubt(error)
    return may_have_taken_effect(StepError(error.code, error.message, "it", in_doubt=in_doubt), "it")


async def connection_test_error(connection: Connection, **how: Any) -> ConnectionFailed:
    """Return the error from opening and testing the connection."""
    with pytest.raises(ConnectionFailed) as caught:
        async with opened(connection, **how):
            await connection.test()
    return caught.value
