"""Steps for nodes in regions."""

from __future__ import annotations

import time
from pathlib import Path

from thaiyyal import step_type


@step_type(effect="read")
def until(*, file: str) -> None:
    """Keeps its slot until the file is there."""
    while not Path(file).exists():
        time.sleep(0.02)


@step_type(effect="read")
def glance(before: int = 0) -> int:
    """A task of its own."""
    return before + 1
