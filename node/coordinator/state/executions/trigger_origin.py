"""What has started an execution that nobody asked for. run/starters.py has what follows from it."""

from __future__ import annotations

from msgspec import Struct


class TriggerOrigin(Struct, array_like=True, frozen=True):
    """What has started an execution. `most` of the `key` may be under way at once."""

    table: str
    name: str  # of the row, in the tenant of the execution
    time: float  # the moment that it was started for
    since: float  # it covers the time from then on
    key: str
    most: int
    on_full: str
    late: float = 0.0  # wall time from which it is late; 0: never
    batch: str = ""  # of several that belong together
    line: int = 0  # where its table has recorded the start
    by: str = ""  # who asked for it; "": nobody
    delivery: str = ""  # what was sent from outside to start it
    is_backlog: bool = False  # The run was delayed because its trigger was paused. From feature level 20 on.
