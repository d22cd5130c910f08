"""Custom step types for the tests of large payloads."""

from __future__ import annotations

from typing import Any

from tests.support.step_ancestry import node_pid
from thaiyyal import step_type


@step_type("shift", effect="read")
def shift(value: Any = None) -> Any:
    """Gives a text of the same size, turned by one."""
    return value[1:] + value[:1]


@step_type("same", effect="read")
def same(value: Any = None) -> Any:
    """Gives what it gets."""
    return value


@step_type("measure", effect="read")
def measure(value: Any = None) -> Any:
    """The length of what it gets, and where it ran."""
    return {
        "length": float(len(value)),
        "ends": value[-8:] if isinstance(value, str) else None,
        "node": node_pid(),
    }
