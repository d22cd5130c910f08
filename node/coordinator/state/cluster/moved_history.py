"""Records which part of `history.db` came from another partition, and which part each replica must delete.

`history.db` is not in snapshots, so a replica that skips the log entries of a move learns about them from this table.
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


MOVED_HISTORY: Final = Table(
    "moved_history", "name TEXT, row BLOB", Rows[str, MovedHistory], home="cluster", shared=False
)
