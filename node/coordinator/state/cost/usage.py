"""The replicated totals of resource usage, by day, tenant and workflow.

A report is added in the same `apply` that accepts it. Duplicates, losers of a race and late reports are fenced off
first, so no failure causes double counting. The usage of a single execution is in its journal, per attempt.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec
from msgspec import Struct

from node.coordinator.state.tables import Rows, Table
from node.language.messages import REGION_WAIT_METER, USAGE_AMOUNT_MAX, AttemptOccupancy, ResourceSize, Usage
from node.language.policies.resources import CPU, GIB, KIND_LABEL, MEMORY, SLOTS

DAY_S: Final = 86_400.0
UsageKey = tuple[int, str, str]
"""(days since 1970 in cluster time, tenant, workflow id)."""
Quantities = dict[str, float]
"""Amount times seconds, by resource: `slots`, `cpu` in processors, `memory` in GiB, and countable resources."""

KIND_CHARS_MAX: Final = 100
NAMES_MAX: Final = 64
"""The maximum number of node kinds, and of meters, in a row or a sum.

Changing this constant or its two neighbours changes the rules of `apply`.
"""
OTHER_METERS: Final = "(others)"

_encode: Final = msgspec.msgpack.Encoder().encode
decode_usage: Final = msgspec.msgpack.Decoder(Usage).decode


def encode_usage(usage: Usage) -> bytes:
    """Encode a usage. Without an input hash, the bytes equal those of releases that lack that field.

    This matters because journals are compared with their recordings and with those of other voters.
    """
    return _encode(usage if usage.input_hash else msgspec.structs.astuple(usage)[:-1])


class UsageLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits on usage data. `apply` enforces them, so they are replicated as part of `Limits`."""

    keep_days: int = 62
    """Days for which usage data is retained, enough for the billed month and the current one."""
    rows_max: int = 50_000
    """Maximum usage rows (one per day and workflow), about 300 bytes each. A tenant's further workflows then share one
    unnamed row."""


class UsageRow(Struct, array_like=True):
    """The totals of one day, and the peak for memory. Reported values are summed as floats, which cannot overflow.

    A row belongs to the slice of the executions that it counts. Rows are summed by tenant.
    """

    executions: int = 0  # that have started running
    attempts: int = 0
    wall_us: float = 0.0
    cpu_us: float = 0.0
    memory_peak_bytes: int = 0
    bytes_in: float = 0.0
    bytes_out: float = 0.0
    calls: float = 0.0
    occupied: dict[str, Quantities] = {}  # by node kind
    lost: dict[str, Quantities] = {}  # the part occupied by attempts without a result
    meters: dict[str, float] = {}


def kind_of(labels: Mapping[str, str]) -> str:
    """Return a node's kind, which is its `class` label, or "" if it has none."""
    return labels.get(KIND_LABEL, "")[:KIND_CHARS_MAX]


def per_second(size: ResourceSize | None) -> Quantities:
    """Return the quantities that one second of this size counts as. None stands for one slot."""
    if size is None:
        return {SLOTS: 1.0}
    return {**dict(size.counts), CPU: size.millicpu / 1000, MEMORY: size.memory / GIB}


def add_quantities(sums: Quantities, more: Mapping[str, float], times: float = 1.0) -> None:
    """Add `more`, multiplied by `times`, to `sums`."""
    for name, amount in more.items():
        sums[name] = sums.get(name, 0.0) + amount * times


def split_by_day(since: float, until: float) -> list[tuple[int, float]]:
    """Split a time interval into (day, seconds) parts."""
    days = range(int(since // DAY_S), int(until // DAY_S) + 1)
    parts = [(day, min(until, (day + 1) * DAY_S) - max(since, day * DAY_S)) for day in days]
    return [part for part in parts if part[1] > 0]


def _add_meters(sums: dict[str, float], meters: Iterable[tuple[str, float]]) -> None:
    for name, amount in meters:
        meter = name if name in sums or len(sums) < NAMES_MAX or name == REGION_WAIT_METER else OTHER_METERS
        sums[meter] = sums.get(meter, 0.0) + amount


def add_usage(first: Usage, second: Usage) -> Usage:
    """Return the same as `sum_usages` for two usages. This is faster for the turns of a workflow function."""
    if first.meters or second.meters or len(first.occupied) != 1 or len(second.occupied) != 1:
        return sum_usages((first, second))
    (one,), (other,) = first.occupied, second.occupied
    held_us = one.held_us + other.held_us
    amounts = (
        first.wall_us + second.wall_us,
        first.cpu_us + second.cpu_us,
        max(first.memory_peak_bytes, second.memory_peak_bytes),
        first.bytes_in + second.bytes_in,
        first.bytes_out + second.bytes_out,
        first.calls + second.calls,
    )
    is_alike = (one.kind, one.size, one.is_lost) == (other.kind, other.size, other.is_lost)
    if not is_alike or max(held_us, *amounts) > USAGE_AMOUNT_MAX:
        return sum_usages((first, second))
    return Usage(*amounts, (), (AttemptOccupancy(one.kind, held_us, one.size, one.is_lost),))


def sum_usages(usages: Iterable[Usage]) -> Usage:
    """Return the sum of several usages, with the peak for memory and no input hash."""
    wall = cpu = memory = bytes_in = bytes_out = calls = 0
    meters: dict[str, float] = {}
    occupied_us: dict[tuple[str, ResourceSize | None, bool], int] = {}
    for usage in usages:
        _add_meters(meters, usage.meters)
        for each in usage.occupied:
            key = each.kind, each.size, each.is_lost
            if key in occupied_us or len(occupied_us) < NAMES_MAX:
                occupied_us[key] = min(occupied_us.get(key, 0) + each.held_us, USAGE_AMOUNT_MAX)
        wall += usage.wall_us
        cpu += usage.cpu_us
        memory = max(memory, usage.memory_peak_bytes)
        bytes_in += usage.bytes_in
        bytes_out += usage.bytes_out
        calls += usage.calls
    sums = [min(each, USAGE_AMOUNT_MAX) for each in (wall, cpu, memory, bytes_in, bytes_out, calls)]
    wall, cpu, memory, bytes_in, bytes_out, calls = sums
    occupied = tuple(
        [AttemptOccupancy(kind, us, size, is_lost) for (kind, size, is_lost), us in occupied_us.items()]
    )
    return Usage(wall, cpu, memory, bytes_in, bytes_out, calls, tuple(meters.items()), occupied)


class UsageTable:
    """The table of daily usage totals."""

    __slots__ = ("_newest_day", "rows")

    def __init__(self) -> None:
        self.rows: Rows[UsageKey, UsageRow] = Rows()
        self._newest_day = 0

    def add(
        self, now: float, tenant: str, workflow_id: str, usage: Usage, limits: UsageLimits, *, is_first: bool
    ) -> None:
        """Add an attempt's reported usage. `is_first` means that it is the first report of its execution."""
        key = (int(now // DAY_S), tenant, workflow_id)
        row = self.rows.get(key)
        if row is None:
            key, row = self._create_row(key, limits)
        row.executions += is_first
        row.attempts += 1
        row.wall_us += usage.wall_us
        row.cpu_us += usage.cpu_us
        if usage.memory_peak_bytes > row.memory_peak_bytes:
            row.memory_peak_bytes = usage.memory_peak_bytes
        row.bytes_in += usage.bytes_in
        row.bytes_out += usage.bytes_out
        row.calls += usage.calls
        if usage.meters:
            _add_meters(row.meters, usage.metered)
        self.rows.changed[key] = None

    def add_occupancy(
        self, now: float, tenant: str, workflow_id: str, occupied: AttemptOccupancy, limits: UsageLimits
    ) -> None:
        """Add the resources that an attempt has released, split over the days on which the nodes were paid for."""
        seconds, today = occupied.held_us / 1e6, int(now // DAY_S)
        since = max(now - seconds, (today - limits.keep_days + 1) * DAY_S)
        for day, part_s in ((today, seconds),) if since >= today * DAY_S else split_by_day(since, now):
            key = (day, tenant, workflow_id)
            row = self.rows.get(key)
            if row is None:
                key, row = self._create_row(key, limits)
            if occupied.kind not in row.occupied:
                if len(row.occupied) >= NAMES_MAX:
                    continue  # the time then counts as idle
                row.occupied[occupied.kind] = {}
            sums = row.occupied[occupied.kind]
            if occupied.size is None:  # the usual case, without a call
                sums[SLOTS] = sums.get(SLOTS, 0.0) + part_s
            else:
                add_quantities(sums, per_second(occupied.size), part_s)
            if occupied.is_lost:
                add_quantities(row.lost.setdefault(occupied.kind, {}), per_second(occupied.size), part_s)
            self.rows.changed[key] = None

    def _create_row(self, key: UsageKey, limits: UsageLimits) -> tuple[UsageKey, UsageRow]:
        day, tenant, _ = key
        if day > self._newest_day:
            self._newest_day = day
            for old in [old for old in self.rows if old[0] <= day - limits.keep_days]:
                del self.rows[old]
        if len(self.rows) >= limits.rows_max:
            key = (day, tenant, "")
            if key not in self.rows and len(self.rows) >= 2 * limits.rows_max:
                key = (day, "", "")  # too many tenants; the grand total stays correct
        row = self.rows.get(key)
        if row is None:
            row = self.rows[key] = UsageRow()
        return key, row

    def rebuild_indexes(self) -> None:
        """Find the newest day after the rows have been loaded."""
        self._newest_day = max([day for day, _, _ in self.rows], default=0)

    def check_invariants(self) -> None:
        """Raise `AssertionError` if the table is inconsistent."""
        assert all(day <= self._newest_day for day, _, _ in self.rows)
        assert all(row.executions <= row.attempts for row in self.rows.values())


USAGE: Final = Table(
    "usage",
    "day INTEGER, tenant TEXT, workflow_id TEXT, row BLOB",
    Rows[UsageKey, UsageRow],
    home="slice",
    at="usage.rows",
)
