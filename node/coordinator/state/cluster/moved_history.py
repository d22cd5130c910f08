"""Records which part of `history.db` came from another partition, and which part each replica must delete.

`history.db` is not in snapshots, so a replica that skips the log entries of a move learns about them from these tables.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table


class MovedHistory(Struct, frozen=True, array_like=True):
    """The history of one tenant that has arrived or left. A tenant that returns gets numbers above `purged_up_to`."""

    first: int = 0  # the lowest execution number that was reserved at its last arrival
    last: int = 0
    written_at: float = 0.0  # when the last rows arrived
    purged_up_to: int = 0  # its executions with numbers up to this one must be deleted
    purged_in: int = 0  # the epoch of the last purge
    reserved: int = 0  # how many of the numbers from `first` to `last` are its own


class MovedHistories(Rows[str, MovedHistory]):
    """The history of all tenants that have arrived or left."""

    __slots__ = ()

    def purged_below(self) -> int:
        """Return the `Coordinator.purged_below` of a replica that has done all purges."""
        return max((row.purged_up_to + 1 for row in self.values() if row.purged_in), default=0)


class UnusedNumbers(Struct, frozen=True, array_like=True):
    """Execution numbers that were reserved for a tenant that has left. They do not count toward `history_keep_max`."""

    first: int
    last: int
    count: int  # Other executions may have numbers in between.


class OldCopy(Struct, frozen=True, array_like=True):
    """A copy of a tenant that another partition may not have erased from all its disks yet."""

    epoch: int  # of the last move from or to that partition


MOVED_HISTORY: Final = Table(
    "moved_history", "name TEXT, row BLOB", MovedHistories, home="cluster", shared=False
)
UNUSED_NUMBERS: Final = Table(
    "unused_numbers", "first INTEGER, row BLOB", Rows[int, UnusedNumbers], home="cluster", shared=False
)
OLD_COPIES: Final = Table(
    "old_copies", "tenant TEXT, name TEXT, row BLOB", Rows[tuple[str, str], OldCopy], home="tenant"
)
"""The old copies of each tenant, by the name of their partition. These rows move with the tenant."""
