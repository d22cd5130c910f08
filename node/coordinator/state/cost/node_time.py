"""Tracks node uptime and capacity, which cost money whether or not steps use them.

Uptime is counted before a member joins, changes or leaves, and every `COUNT_EVERY_S` in between. Readers add the time
since the last count (`NodeTime.totals_at`), so totals do not depend on when that was or on which node leads.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.cost.usage import (
    DAY_S,
    Quantities,
    UsageLimits,
    add_quantities,
    kind_of,
    per_second,
    split_by_day,
)
from node.coordinator.state.tables import Rows, SingleRowTable, Table
from node.language.policies.resources import KIND_LABEL, NODES, SLOTS

COUNT_EVERY_S: Final = 300.0
"""Interval at which node uptime is recorded."""
SPAN_S_MAX: Final = 360.0
"""The longest interval that is counted. The cluster is assumed to have been down for the rest of a longer one.

Changing this value changes the rules of `apply`.
"""
ROWS_MAX: Final = 20_000
"""The row count above which further nodes are grouped only by kind. Above twice as many, they share one row."""

NodeTimeKey = tuple[int, str]
"""(days since 1970 in cluster time, the nodes' labels: see `labels_in`)."""
_encode_labels: Final = msgspec.json.Encoder(order="sorted").encode
_decode_labels: Final = msgspec.json.Decoder(dict[str, str]).decode


def labels_in(key: NodeTimeKey) -> dict[str, str]:
    """Return the node labels in a row's key."""
    return _decode_labels(key[1])


def _key(day: int, labels: Mapping[str, str]) -> NodeTimeKey:
    return day, labels_text(labels)


def labels_text(labels: Mapping[str, str]) -> str:
    """Encode labels as they appear in a row's key."""
    return _encode_labels(labels).decode()


class NodeTime:
    """The cluster-wide uptime rows. Each sums `nodes`, `slots` and the resources that the nodes offer."""

    __slots__ = ("counted_at", "rows")

    def __init__(self) -> None:
        self.rows: Rows[NodeTimeKey, Quantities] = Rows()
        self.counted_at = 0.0  # 0: never

    def count(self, members: Iterable[ClusterMember], now: float, limits: UsageLimits) -> None:
        """Add the time since the last count."""
        for key, quantities, seconds in list(self._uncounted(members, now)):
            if key not in self.rows and len(self.rows) >= ROWS_MAX:
                is_full = len(self.rows) >= 2 * ROWS_MAX
                key = _key(key[0], {} if is_full else {KIND_LABEL: kind_of(labels_in(key))})
            row = self.rows[key] = self.rows.get(key, {})
            add_quantities(row, quantities, seconds)
        if now // DAY_S != self.counted_at // DAY_S:
            for old in [old for old in self.rows if old[0] <= now // DAY_S - limits.keep_days]:
                del self.rows[old]
        self.counted_at = now

    def totals_at(self, members: Iterable[ClusterMember], now: float) -> dict[NodeTimeKey, Quantities]:
        """Return a copy of all rows that includes the time since the last count."""
        rows = {key: dict(row) for key, row in self.rows.items()}
        for key, quantities, seconds in self._uncounted(members, now):
            add_quantities(rows.setdefault(key, {}), quantities, seconds)
        return rows

    def _uncounted(
        self, members: Iterable[ClusterMember], now: float
    ) -> Iterator[tuple[NodeTimeKey, Quantities, float]]:
        if not self.counted_at:
            return
        days = split_by_day(self.counted_at, min(now, self.counted_at + SPAN_S_MAX))
        for member in sorted(members, key=lambda member: member.id):  # sums of floats depend on their order
            if member.up:
                capacity = {NODES: 1.0, SLOTS: float(member.slots)}
                capacity |= per_second(member.offer.size) if member.offer is not None else {}
                for day, seconds in days:
                    yield _key(day, member.labels), capacity, seconds


NODE_TIME: Final = Table(
    "node_time",
    "day INTEGER, labels TEXT, row BLOB",
    Rows[NodeTimeKey, Quantities],
    home="cluster",
    shared=False,
    at="node_time.rows",
)
COUNTED_AT: Final = SingleRowTable(
    "node_time_counted", "at REAL", float, home="cluster", shared=False, at="node_time.counted_at"
)
