"""The table of idempotency keys, with the order in which each tenant's keys expire.

The rules that use the keys are in node/coordinator/run/lifecycle/idempotency_keys.py.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table

DedupeKey = tuple[str, str]
"""(owner, key). The owner is a tenant. For the keys of senders, a suffix that starts with a newline follows."""

SENDER_KEY_SUFFIX: Final = "\n"
"""The end of the owner for keys that come from a sender of events, and not from an API client.

No tenant name contains it.
"""


class DedupeRecord(Struct, array_like=True, frozen=True, gc=False):
    """The execution that an idempotency key started. `digest` distinguishes a repetition from a different request."""

    execution_id: str
    digest: bytes
    at: float
    number: int  # the keys of one owner expire in this order


class IdempotencyKeys(Rows[DedupeKey, DedupeRecord]):
    """The keys of all tenants. The keys of clients expire by age, and those of senders by count."""

    __slots__ = ("_oldest", "counts", "order")

    def __init__(self) -> None:
        super().__init__()
        self.order: dict[str, deque[DedupeKey]] = {}  # by owner, oldest first
        self.counts: dict[str, int] = {}  # of clients' keys, by tenant
        self._oldest: list[tuple[float, int, str]] = []  # a heap with the first client key of each tenant

    def add(self, key: DedupeKey, record: DedupeRecord) -> None:
        """Store a new key, and index it."""
        self[key] = record
        self._index(key, record)

    def _index(self, key: DedupeKey, record: DedupeRecord) -> None:
        owner = key[0]
        is_clients = not owner.endswith(SENDER_KEY_SUFFIX)
        if is_clients:
            self.counts[owner] = self.counts.get(owner, 0) + 1
        order = self.order.get(owner)
        if order is None:
            order = self.order[owner] = deque()
            if is_clients:
                heapq.heappush(self._oldest, (record.at, record.number, owner))
        position = len(order)
        while position and self[order[position - 1]].number > record.number:  # only during a move
            position -= 1
        order.insert(position, key)

    def remove(self, key: DedupeKey) -> None:
        """Delete a key that is among the oldest of its owner. After a client's key, call `index_oldest`."""
        owner = key[0]
        del self[key]
        self.order[owner].remove(key)
        if owner in self.counts:
            self.counts[owner] -= 1
        if not self.order[owner]:
            del self.order[owner]
            self.counts.pop(owner, None)

    def expire(self, horizon: float, count_max: int) -> None:
        """Delete up to `count_max` keys of clients that were stored at or before `horizon`, oldest first."""
        while count_max and self._oldest and self._oldest[0][0] <= horizon:
            count_max -= 1
            tenant = heapq.heappop(self._oldest)[2]
            self.remove(self.order[tenant][0])
            if tenant in self.order:
                heapq.heappush(self._oldest, self._first_of(tenant))

    def _first_of(self, tenant: str) -> tuple[float, int, str]:
        record = self[self.order[tenant][0]]
        return record.at, record.number, tenant

    def index_oldest(self) -> None:
        """Find the oldest client key of each tenant again."""
        self._oldest = sorted(map(self._first_of, self.counts))

    def load(self, rows: Iterable[tuple[DedupeKey, DedupeRecord]]) -> None:
        super().load(rows)
        for key, record in self.items():
            self._index(key, record)

    def check_invariants(self) -> None:
        assert sorted(key for order in self.order.values() for key in order) == sorted(self)
        clients = [owner for owner in self.order if not owner.endswith(SENDER_KEY_SUFFIX)]
        assert self.counts == {owner: len(self.order[owner]) for owner in clients}
        assert sorted(self._oldest) == sorted(map(self._first_of, clients))


DEDUPE: Final = Table(
    "dedupe",
    "tenant TEXT, key TEXT, execution_id TEXT, digest BLOB, at REAL, number INTEGER",
    IdempotencyKeys,
    home="slice",
    at="dedupe",
    order="number",
)
