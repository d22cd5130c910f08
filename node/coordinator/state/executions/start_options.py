"""The options of a start. run/lifecycle/business_keys.py applies them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    from node.coordinator.state.executions.program import Program


class FirstSignal(Struct, frozen=True, array_like=True):
    """A signal that starts its execution.

    `after` is the key's newest live execution when the leader found no receiver, or "". The start is refused if another
    one has appeared since then, and the leader sends the signal to that one instead.
    """

    name: str
    payload: bytes
    key: str | None = None  # idempotency key
    by: str = ""
    after: str = ""


class StartOptions(Struct, frozen=True, array_like=True):
    """The options of a start that concern its business key and its start time."""

    business_key: str = ""  # It overrides `policy.key`.
    on_conflict: str = ""  # reject, use_existing, replace, queue, or "" for the default
    start_at: float = 0.0  # Wall time in a request, and cluster time in a command.
    signal: FirstSignal | None = None
    is_test: bool = False  # A test or local run takes no key, and is not combined with other starts.

    def conflict_rule(self, program: Program) -> str:
        """Return the conflict rule. Combined starts queue by default, because their callers cannot be refused later."""
        is_acknowledged = program.plan.window is not None or self.signal is not None
        return self.on_conflict or ("queue" if is_acknowledged else "reject")
