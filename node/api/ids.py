"""Generates execution and workflow ids. No other module of this package uses time or randomness for ids."""

from __future__ import annotations

import os
import time
import uuid
from collections.abc import Iterator
from typing import Final

# Only executions of triggers use a group other than 0.
GROUP = "00"
_RANDOM_BATCH_SIZE: Final = 256
"""The random suffixes that one system call fetches. A call for each id would dominate the cost."""


def new_execution_id(group: str = GROUP) -> str:
    """Return a new id of 26 lowercase hex digits, which sorts by time within its group.

    The digits are the group (2), the Unix time in milliseconds (12), and a random suffix (12).
    """
    return f"{group}{time.time_ns() // 1_000_000:012x}{next(_RANDOM_SUFFIXES)}"


def _random_suffixes() -> Iterator[str]:
    """Yield strings of twelve random hex digits."""
    while True:
        digits = os.urandom(6 * _RANDOM_BATCH_SIZE).hex()
        for start in range(0, len(digits), 12):
            yield digits[start : start + 12]


_RANDOM_SUFFIXES: Final = _random_suffixes()


def new_workflow_id() -> str:
    """Return a random UUID for a workflow that is saved through the original API, as the original server does."""
    return str(uuid.uuid4())
