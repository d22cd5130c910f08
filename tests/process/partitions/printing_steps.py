"""A step type that prints its argument, returns a large value, and fails until a file exists."""

from __future__ import annotations

import os
from typing import Any

from thaiyyal import step_type


@step_type("print_note", effect="read")
def print_note(_: Any = None, *, note: str, times: int = 1, needs: str = "/") -> str:
    print(note)
    if not os.path.exists(needs):
        raise ValueError("the file is missing")
    return note * times
