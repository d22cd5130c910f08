"""What steps have used: summed by day, tenant and workflow, as part of the replicated state.

Only reports that count are added, in the apply that takes them: a repetition, the loser of a race and a report that
came too late are fenced before, so nothing is counted twice, whatever fails. What an execution has used is not kept
here: its journal has it, attempt by attempt.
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
"""Amount times seconds, by name: `slots`, `cpu` in processors, `memory` in GiB, and what is counted."""

KIND_CHARS_MAX: Final = 100
NAMES_MAX: Final = 64
"""Kinds of nodes in a row or in a sum, and meters. These three decide inside `apply`: other numbers are other rules."""
OTHER_METERS: Final = "(others)"

_encode: Final = msgspec.msgpack.Encoder().encode
decode_usage: Final = msgspec.msgpack.Decoder(Usage).decode


def encode_usage(usage: Usage) -> bytes:
    """Without a hash, the very bytes of releases that know none: journals are compared with their recordings, and with
    those of other voters."""
    return _encode(usage if usage.input_hash else msgspec.structs.astuple(usage)[:-1])


class UsageLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds that decide inside `apply`; replicated with the others (limits.py)."""

    keep_days: int = 62
    """Days for which usage data is retained, enough for the billed month and the current one."""
    rows_max: int = 50_000
    """Maximum usage rows (one per day and workflow), about 300 bytes each. A tenant's further workflows then share one
    unnamed row."""


class UsageRow(Struct, array_like=True):
    """Sums of one day; of memory the highest. What runners say is summed as floats: these cannot overflow.

    They belong to the slice of the executions that they count, and are summed by tenant."""

    executions: int = 0  # that have begun to run
    attempts: int = 0
    wall_us: float = 0.0
    cpu_us: float = 0.0
    memory_peak_bytes: int = 0
    bytes_in: float = 0.0
    bytes_out: float = 0.0
    calls: float = 0.0
    occupied: dict[str, Quantities] = {}  # by kind of node; from feature level 14 on, as the next
    lost: dict[str, Quantities] = {}  # the part of it that attempts without a result had
    meters: dict[str, float] = {}


def kind_of(labels: Mapping[str, str]) -> str:
    """Of a node with these labels; "": it has no `class`."""
    return labels.get(KIND_LABEL, "")[:KIND_CHARS_MAX]


def per_second(size: ResourceSize | None) -> Quantities:
    """What a second of so much counts; None: of a slot."""
    if size is None:
        return {SLOTS: 1.0}
    return {**dict(size.counts), CPU: size.millicpu / 1000, MEMORY: size.memory / GIB}


def add_quantities(sums: Quantities, more: Mapping[str, float], times: float = 1.0) -> None:
    """Name by name."""
    for name, amount in more.items():
        sums[name] = sums.get(name, 0.0) + amount * times


def split_by_day(since: float, until: float) -> list[tuple[int, float]]:
    """(day, seconds) of the parts of a time."""
    days = range(int(since // DAY_S), int(until // DAY_S) + 1)
    parts = [(day, min(until, (day + 1) * DAY_S) - max(since, day * DAY_S)) for day in days]
    return [part for part in parts if part[1] > 0]


def _add_meters(sums: dict[str, float], meters: Iterable[tuple[str, float]]) -> None:
    for name, amount in meters:
        meter = name if name in sums or len(sums) < NAMES_MAX or name == REGION_WAIT_METER else OTHER_METERS
        sums[meter] = sums.get(meter, 0.0) + amount


def sum_usages(usages: Iterable[Usage]) -> Usage:
    """The sum; of memory the highest. It has no hash of an input."""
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
    """Owner of the sums."""

    __slots__ = ("_newest_day", "rows")

    def __init__(self) -> None:
        self.rows: Rows[UsageKey, UsageRow] = Rows()
        self._newest_day = 0

    def add(
        self, now: float, tenant: str, workflow_id: str, usage: Usage, limits: UsageLimits, *, is_first: bool
    ) -> None:
        """An attempt has reported; `is_first`: of its execution."""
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
        """An attempt has let go of this. Each day gets its part: the nodes were paid for on that day."""
        seconds, today = occupied.held_us / 1e6, int(now // DAY_S)
        since = max(now - seconds, (today - limits.keep_days + 1) * DAY_S)
        for day, part_s in ((today, seconds),) if since >= today * DAY_S else split_by_day(since, now):
            key = (day, tenant, workflow_id)
            row = self.rows.get(key)
            if row is None:
                key, row = self._create_row(key, limits)
            if occupied.kind not in row.occupied:
                if len(row.occupied) >= NAMES_MAX:
                    continue  # it is left to be idle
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
                key = (day, "", "")  # that many tenants: what they used still adds up
        row = self.rows.get(key)
        if row is None:
            row = self.rows[key] = UsageRow()
        return key, row

    def rebuild_indexes(self) -> None:
        """The rows are in."""
        self._newest_day = max([day for day, _, _ in self.rows], default=0)

    def check_invariants(self) -> None:
        """Raise AssertionError where the table contradicts itself."""
        assert all(day <= self._newest_day for day, _, _ in self.rows)
        assert all(row.executions <= row.attempts for row in self.rows.values())


USAGE: Final = Table(
    "usage",
    "day INTEGER, tenant TEXT, workflow_id TEXT, row BLOB",
    Rows[UsageKey, UsageRow],
    home="slice",
    at="usage.rows",
)
