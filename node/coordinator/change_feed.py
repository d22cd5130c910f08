"""What the last entries of the log have changed: a ring in the memory of each replica, of which nothing is stored.

It has ids, no states: whoever is told of a change reads the thing as it is then. Every replica applies the same log, so
an index means the same in all of them. Act when full: drop the oldest; `since` says what is left.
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
"""Some 50 bytes for each change of an execution."""
_BATCH_OVERHEAD_BYTES: Final = 56  # of each batch: its index, its place in a list, the head of a `bytes`


class BatchChanges(Struct, array_like=True, gc=False):
    """By one batch. Executions and letters are (id, tenant, workflow); workflows are by `tenants.key_of`."""

    executions: list[tuple[str, str, str]]
    dead_letters: list[tuple[int, str, str]] = msgspec.field(name="letters")
    workflows: list[str]


class FeedPiece(Struct, frozen=True, array_like=True):
    """The encoded `Touched` of all entries behind an index and up to `up_to`, each with its own."""

    up_to: int
    batches: list[tuple[int, bytes]]

    def touched(self) -> Iterator[tuple[int, BatchChanges]]:
        """Oldest first."""
        return ((index, _decode(batch)) for index, batch in self.batches)


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(BatchChanges).decode


class ChangeFeed:
    """Owner of the ring. It has every change behind the entry `since`."""

    def __init__(self, since: int, bytes_max: int = feed_bytes_max) -> None:
        self.since = since
        self.bytes = 0
        self._bytes_max = bytes_max
        self._indexes = array("q")
        self._batches: list[bytes] = []

    def record(self, index: int, fx: Effects) -> None:
        """A batch of this entry was applied."""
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
        """A sixty-fourth at once: the rest has to move."""
        count = 0
        while self.bytes > self._bytes_max - self._bytes_max // 64:
            self.bytes -= len(self._batches[count]) + _BATCH_OVERHEAD_BYTES
            count += 1
        self.since = self._indexes[count - 1]
        del self._indexes[:count], self._batches[:count]

    def piece(self, after: int, up_to: int, bytes_max: int) -> FeedPiece | None:
        """Whole entries, until they have `bytes_max`. None: the ring does not reach back so far."""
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
