"""Ids that the API makes. The one file of this package that reads the clock and the system's randomness for them."""

from __future__ import annotations

import os
import time
import uuid
from collections.abc import Iterator
from typing import Final

# Executions hash to groups one day (docs/scaling.md); until then only those of triggers name another than 0.
GROUP = "00"
_RANDOM_BATCH_SIZE: Final = 256
"""Random numbers that one call of the system brings: for a single one the call costs more than all else here."""


def new_execution_id(group: str = GROUP) -> str:
    """26 lower-case hex digits: group (2), milliseconds of Unix time (12), random (12). A group's sort by time."""
    return f"{group}{time.time_ns() // 1_000_000:012x}{next(_RANDOM_SUFFIXES)}"


def _random_suffixes() -> Iterator[str]:
    """Twelve random hex digits each."""
    while True:
        digits = os.urandom(6 * _RANDOM_BATCH_SIZE).hex()
        for start in range(0, len(digits), 12):
            yield digits[start : start + 12]


_RANDOM_SUFFIXES: Final = _random_suffixes()


def new_workflow_id() -> str:
    """The id of a workflow saved through the original server's routes: a random UUID, as there."""
    return str(uuid.uuid4())
