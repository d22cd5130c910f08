"""Enforces each tenant's quota of concurrently used CPU and memory.

A step that declares `resources` is charged that amount. Any other step is charged one CPU, unless it is known to be
asynchronous. To keep small steps from starving a large one, quota is reserved for an attempt that has waited long. This
happens at most once per `aging_s`, or the small steps would starve instead.

Steps with and without `resources` queue separately for the same quota. The higher priority wins, then the older
attempt. An attempt that has waited long goes first once the other kind has won `aging_every` - 1 times in a row.

The accounting exists only in the leader's memory. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from node.coordinator.leader.scheduling.lanes import AGED_RANK, OWED_RANK, LaneEntry
from node.coordinator.state.auth.access import Quota
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.executions.scopes import size_of

SLOT_MILLICPU: Final = 1000


class QuotaUsage(NamedTuple):
    """An amount of CPU in millicores, and of memory in bytes."""

    millicpu: float = 0
    memory: float = 0

    def plus(self, other: QuotaUsage, times: int = 1) -> QuotaUsage:
        """Return this usage plus `times` times the other."""
        return QuotaUsage(self.millicpu + times * other.millicpu, self.memory + times * other.memory)

    def is_within(self, limit: QuotaUsage) -> bool:
        """Return whether both CPU and memory are within the limit."""
        return self.millicpu <= limit.millicpu and self.memory <= limit.memory


NO_QUOTA_USAGE: Final = QuotaUsage()


class ResourceQuotas:
    """Tracks the CPU and memory in use by each tenant that has a quota."""

    def __init__(self, *, aging_s: float, aging_every: int) -> None:
        self._aging_s = aging_s
        self._aging_every = aging_every
        self.limits: dict[str, QuotaUsage] = {}
        self.claims: dict[AttemptKey, tuple[str, QuotaUsage]] = {}
        self._used: dict[str, QuotaUsage] = {}
        self._reservations: dict[str, LaneEntry] = {}
        self._reservation_ended_at: dict[str, float] = {}
        # The latest streak of claims: (whether they had `resources`, count).
        self._in_a_row: dict[str, tuple[bool, int]] = {}
        self.unknown_tenants: set[str] = set()
        """Tenants that get no quota, because a new leader does not know their running attempts yet (see
        takeover.py).
        """
        self.blocked_tenants: set[str] = set()
        """Tenants that have a step with `resources` waiting for quota."""
        self.has_freed_quota = False
        """Whether one of `blocked_tenants` has released quota."""

    def set_quotas(
        self, quotas: Mapping[str, Quota], dispatched: Iterable[tuple[AttemptKey, ReadyAttempt]]
    ) -> None:
        """Replace the quotas, and recompute usage from the attempts that workers have or are about to receive."""
        unbounded = float("inf")
        self.limits = {
            tenant: QuotaUsage(quota.millicpu_max or unbounded, quota.memory_bytes_max or unbounded)
            for tenant, quota in quotas.items()
            if quota.millicpu_max or quota.memory_bytes_max
        }
        self.claims, self._used, self._reservations, self._reservation_ended_at = {}, {}, {}, {}
        self._in_a_row.clear()
        for key, ready in dispatched:
            self.claim(key, ready)

    def used(self, tenant: str) -> QuotaUsage:
        """Return the total usage of the tenant's attempts."""
        return self._used.get(tenant, NO_QUOTA_USAGE)

    def usage_of(self, ready: ReadyAttempt) -> QuotaUsage:
        """Return the amount that the attempt is charged. Its tenant must have a quota."""
        size = size_of(ready.program, ready.attempt)
        if size is not None:
            return QuotaUsage(size.millicpu, size.memory)
        if ready.program.awaits[ready.attempt.segment]:
            return NO_QUOTA_USAGE
        return QuotaUsage(min(SLOT_MILLICPU, self.limits[ready.execution.tenant].millicpu))

    def admits(self, entry: LaneEntry) -> bool:
        """Return whether the quota allows the attempt to be dispatched now."""
        assert entry.ready is not None, "it waits"
        tenant = entry.ready.execution.tenant
        if tenant not in self.limits or (use := self.usage_of(entry.ready)) == NO_QUOTA_USAGE:
            return True
        if tenant in self.unknown_tenants:
            return False
        reserved = self._reservations.get(tenant)
        if (
            reserved is not None
            and reserved is not entry
            and reserved.ready is not None
            and not entry.is_owed
        ):
            use = use.plus(self.usage_of(reserved.ready))
        return use.plus(self.used(tenant)).is_within(self.limits[tenant])

    def should_yield(self, sized: LaneEntry, rivals: Iterable[LaneEntry], now: float) -> bool:
        """Return whether one of `rivals`, which declare no `resources` and have a free slot, gets the quota first."""
        if self._reservations.get(sized.lane.tenant) is sized:
            return False
        urgency = self._urgency(sized, now)
        return any(
            rival.ready is not None
            and self.usage_of(rival.ready) != NO_QUOTA_USAGE
            and self._urgency(rival, now) < urgency
            for rival in rivals
        )

    def _urgency(self, entry: LaneEntry, now: float) -> tuple[int, float, int]:
        had_size, count = self._in_a_row.get(entry.lane.tenant, (False, 0))
        passed = count if had_size != (entry.lane.size is not None) else 0
        has_aged = passed + 1 >= self._aging_every and now - entry.since >= self._aging_s
        return (
            OWED_RANK if entry.is_owed else AGED_RANK if has_aged else -entry.priority,
            entry.since,
            entry.number,
        )

    def reserve_for(self, entry: LaneEntry, now: float) -> None:
        """Reserve quota for an attempt that has waited long. The tenant's other attempts may use only the
        remainder.
        """
        assert entry.ready is not None, "it waits"
        tenant = entry.ready.execution.tenant
        reserved = self._reservations.get(tenant)
        if reserved is not None:
            if reserved.ready is not None:
                return
            del self._reservations[tenant]
            self._reservation_ended_at[tenant] = now
        is_due = now - self._reservation_ended_at.get(tenant, float("-inf")) >= self._aging_s
        if (
            is_due
            and tenant not in self.unknown_tenants
            and self.usage_of(entry.ready).is_within(self.limits[tenant])
        ):
            self._reservations[tenant] = entry

    def reserved_entries(self) -> list[LaneEntry]:
        """Return the waiting attempts that have a reservation."""
        return [entry for entry in self._reservations.values() if entry.ready is not None]

    def cancel_reservation(self, entry: LaneEntry) -> None:
        """Cancel the reservation of an attempt that could not be dispatched even with quota."""
        self._reservations = {
            tenant: reserved for tenant, reserved in self._reservations.items() if reserved is not entry
        }

    def claim(self, key: AttemptKey, ready: ReadyAttempt) -> None:
        """Charge a dispatched attempt to its tenant's quota."""
        tenant = ready.execution.tenant
        if tenant in self.limits and key not in self.claims:
            use = self.usage_of(ready)
            self.claims[key] = tenant, use
            self._used[tenant] = self.used(tenant).plus(use)
            if use != NO_QUOTA_USAGE:
                has_size = ready.program.resources[key[1]] is not None
                had_size, count = self._in_a_row.get(tenant, (has_size, 0))
                self._in_a_row[tenant] = has_size, count + 1 if had_size == has_size else 1

    def release(self, key: AttemptKey) -> None:
        """Release the quota that the attempt has claimed."""
        claim = self.claims.pop(key, None)
        if claim is not None:
            self._used[claim[0]] = self._used[claim[0]].plus(claim[1], -1)
            self.has_freed_quota = self.has_freed_quota or claim[0] in self.blocked_tenants
