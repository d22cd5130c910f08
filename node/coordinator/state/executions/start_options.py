"""The options of a start. run/lifecycle/business_keys.py applies them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    from node.coordinator.state.executions.program import Program


class KeyedSignal(Struct, frozen=True, array_like=True):
    """A signal for the first execution of a business key that can receive it (run/lifecycle/keyed_signals.py)."""

    name: str
    payload: bytes
    key: str | None = None  # idempotency key
    by: str = ""
    starts: bool = True  # Whether an execution is started if there is no receiver.
    row: bytes = b""  # The key row of the execution for which the payload was encrypted, if it is classified.
    readers: dict[bytes, list[int]] = {}  # From the leader: the segments that could wait for it, by plan.
    digest: str = ""  # See `Signal.digest`.
    is_update: bool = False  # Since feature level 21.


class StartOptions(Struct, frozen=True, array_like=True):
    """The options of a start that concern its business key and its start time."""

    business_key: str = ""  # It overrides `policy.key`.
    on_conflict: str = ""  # reject, use_existing, replace, queue, or "" for the default
    start_at: float = 0.0  # Wall time in a request, and cluster time in a command.
    signal: KeyedSignal | None = None
    is_test: bool = False  # A test or local run takes no key, and is not combined with other starts.

    def conflict_rule(self, program: Program) -> str:
        """Return the conflict rule. Combined starts queue by default, because their callers cannot be refused later."""
        is_acknowledged = program.plan.window is not None or self.signal is not None
        return self.on_conflict or ("queue" if is_acknowledged else "reject")
