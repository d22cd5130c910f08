"""The change to test against recorded executions, as plain data that can be sent to other processes."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct


class MockResponse(Struct, frozen=True):
    """A user's result for a step that has none in the recording. If `path` is None, it applies to every round."""

    step: str
    value: bytes  # encoded
    path: tuple[int, ...] | None = None


class ValueOverride(Struct, frozen=True):
    """A value changed in a debugger. It applies from just before `step` runs in the round `path`."""

    execution: str
    step: str
    path: tuple[int, ...]
    # with `result`, the step returns the value without running
    what: Literal["node", "inputs", "variables", "item", "result"]
    name: str  # the step, input or variable; "" for `item` and `result`
    value: bytes  # encoded


class ReplayChange(Struct, frozen=True, kw_only=True):
    """The modifications to apply in a replay. With none, the execution is replayed with its own definition."""

    workflow: bytes | None = None
    """The definition that replaces the execution's own."""
    children: dict[str, bytes] = {}
    """The definitions that replace those of its children, by workflow ID."""
    answers: tuple[MockResponse, ...] = ()
    overrides: tuple[ValueOverride, ...] = ()
