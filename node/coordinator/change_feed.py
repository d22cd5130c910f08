"""An in-memory ring buffer, on each replica, of the objects that recent log entries have changed.

It holds only ids, so a consumer reads the current state of a changed object. All replicas apply the same log, so an
index means the same on each. When the buffer is full, the oldest entries are dropped and `since` advances.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.state.effects import Effects

feed_bytes_max: Final = 16 * 1024 * 1024
"""The size limit of the buffer. Each change of an execution takes about 50 bytes."""
_BATCH_OVERHEAD_BYTES: Final = 56  # The index, the list slot and the `bytes` header.


class BatchChanges(Struct, array_like=True, gc=False):
    """The objects that one batch has changed.

    Executions and dead letters are given as (id, tenant, workflow), and workflows by their `tenants.key_of`.
    """

    executions: list[tuple[str, str, str]]
    dead_letters: list[tuple[int, str, str]] = msgspec.field(name="letters")
    workflows: list[str]


class FeedPiece(Struct, frozen=True, array_like=True):
    """A range of the feed that ends at entry `up_to`: encoded `BatchChanges`, each with its log index."""

    up_to: int
    batches: list[tuple[int, bytes]]

    def touched(self) -> Iterator[tuple[int, BatchChanges]]:
        """Yield each batch's log index and decoded changes, oldest first."""
        return ((index, _decode(batch)) for index, batch in self.batches)


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(BatchChanges).decode


class ChangeFeed:
    """The ring buffer. It holds every change after the log entry `since`."""

    def __init__(self, since: int, bytes_max: int = feed_bytes_max) -> None:
        self.since = since
        self.bytes = 0
        self._bytes_max = bytes_max
        self._indexes = array("q")
        self._batches: list[bytes] = []

    def record(self, index: int, fx: Effects) -> None:
        """Record the changes of a batch that was applied as part of entry `index`."""
        if not (fx.touched or fx.letters or fx.workflows or fx.rewritten):
            return
        executions = {(x.id, x.tenant, x.workflow_id): None for x in fx.touched}
        for ended in fx.rewritten:
            executions[ended.execution.id, ended.execution.tenant, ended.execution.workflow_id] = None
        dead_letters = (
            [(each.number, each.tenant, each.workflow_id) for each in fx.letters] if fx.letters else ()
        )
        batch = _encode((list(executions), dead_letters, fx.workflows))
        self._indexes.append(index)
        self._batches.append(batch)
        self.bytes += len(batch) + _BATCH_OVERHEAD_BYTES
        if self.bytes > self._bytes_max:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        """Drop 1/64 of the buffer at once, because each removal moves the remaining items."""
        count = 0
        while self.bytes > self._bytes_max - self._bytes_max // 64:
            self.bytes -= len(self._batches[count]) + _BATCH_OVERHEAD_BYTES
            count += 1
        self.since = self._indexes[count - 1]
        del self._indexes[:count], self._batches[:count]

    def piece(self, after: int, up_to: int, bytes_max: int) -> FeedPiece | None:
        """Return whole entries until `bytes_max` is reached, or None if the buffer does not reach back to `after`."""
        if after < self.since:
            return None
        batches: list[tuple[int, bytes]] = []
        for position in range(bisect_right(self._indexes, after), bisect_right(self._indexes, up_to)):
            index = self._indexes[position]
            if bytes_max <= 0 and index > batches[-1][0]:
                return FeedPiece(index - 1, batches)
            batches.append((index, self._batches[position]))
            bytes_max -= len(self._batches[position]) + _BATCH_OVERHEAD_BYTES
        return FeedPiece(max(up_to, after), batches)
