"""Records which trigger started an execution. The related rules are in node/coordinator/run/lifecycle/triggers.py."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

UNLIMITED: Final = 1_000_000_000
"""The value of `most` for a trigger that has no concurrency limit."""


class TriggerOrigin(Struct, array_like=True, frozen=True):
    """The trigger that started an execution. At most `most` executions with the same `key` run at once."""

    table: str
    name: str  # name of the trigger's row, in the execution's tenant
    time: float  # the scheduled time
    since: float  # start of the interval that the run covers
    key: str
    most: int
    on_full: str
    late: float = 0.0  # wall-clock time from which the run is late; 0: never
    batch: str = ""  # groups related runs
    line: int = 0  # `line` of the trigger's record of this start
    by: str = ""  # who requested the run, if anyone
    delivery: str = ""  # the external delivery that started it
    is_backlog: bool = False  # The run was delayed because its trigger was paused.
    has_other_callers: bool = False  # A start or signal from elsewhere joined it as it waited.
    # For a requested run, the parts of its interval that no other run had covered. From feature level 21 on.
    taken: tuple[tuple[float, float], ...] = ()

    def has_same_source(self, other: TriggerOrigin | None) -> bool:
        """Return whether another start comes from the same trigger, and belongs to the same `batch`."""
        return other is not None and (other.table, other.name, other.batch) == (
            self.table,
            self.name,
            self.batch,
        )

    @property
    def holds_slot(self) -> bool:
        """Whether the run holds a concurrency slot. Without a limit or a key it holds none, so that it can sleep."""
        return self.most < UNLIMITED or self.key != f"{self.table}/{self.name}"
