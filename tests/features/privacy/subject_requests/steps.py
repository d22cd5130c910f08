"""A step that prints what it gets."""

from __future__ import annotations

from typing import Any

from thaiyyal import step_type


@step_type("prints", effect="read")
def prints(_: Any = None, *, to: str) -> Any:
    print(f"writing to {to}")
    return f"sent to {to}"
