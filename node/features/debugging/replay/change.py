"""What is tried on recorded executions: plain data, which crosses to other processes."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct


class MockResponse(Struct, frozen=True):
    """Somebody's result for a step that the recording has none for. `path` None: in every round."""

    step: str
    value: bytes  # encoded
    path: tuple[int, ...] | None = None


class ValueOverride(Struct, frozen=True):
    """A value that somebody has changed in a debugger. It holds from just before `step` runs in the round `path`."""

    execution: str
    step: str
    path: tuple[int, ...]
    what: Literal[
        "node", "inputs", "variables", "item", "result"
    ]  # `result`: the step gives it, and is not run
    name: str  # of the step, the input or the variable; "" for the item and the result
    value: bytes  # encoded


class ReplayChange(Struct, frozen=True, kw_only=True):
    """Without anything, an execution is replayed as it was defined."""

    workflow: bytes | None = None
    """In the place of the execution's own definition."""
    children: dict[str, bytes] = {}
    """By workflow id: in the place of the definitions that its children had."""
    answers: tuple[MockResponse, ...] = ()
    overrides: tuple[ValueOverride, ...] = ()
