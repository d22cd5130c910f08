"""What the attempts of a tenant have at once, against its quota of processors and memory. Pure; of one leader.

A step with `resources` counts with these. One without counts as one processor, unless it is known to await. So that a
tenant's small steps do not keep its big one out for ever, room in the quota is kept for what has waited long; once in
`aging_s`, or the small ones would be kept out instead.

Steps with a size and steps without wait apart, for the same quota. It goes to the higher priority, then to the older;
but to one that has waited long when the other sort has had it `aging_every` - 1 times in a row.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from node.coordinator.leader.lanes import AGED, OWED, Waiting
from node.coordinator.state.access import Quota
from node.coordinator.state.effects import Ready
from node.coordinator.state.state import AttemptKey, size_of

SLOT_MILLICPU: Final = 1000


class Use(NamedTuple):
    """Thousandths of processors, and bytes."""

    millicpu: float = 0
    memory: float = 0

    def plus(self, other: Use, times: int = 1) -> Use:
        """Both together."""
        return Use(self.millicpu + times * other.millicpu, self.memory + times * other.memory)

    def is_within(self, most: Use) -> bool:
        """In both."""
        return self.millicpu <= most.millicpu and self.memory <= most.memory


NO_USE: Final = Use()


class Bounds:
    """Of the tenants that have one."""

    def __init__(self, *, aging_s: float, aging_every: int) -> None:
        self._aging_s = aging_s
        self._aging_every = aging_every
        self.most: dict[str, Use] = {}
        self.claims: dict[AttemptKey, tuple[str, Use]] = {}
        self._used: dict[str, Use] = {}
        self._kept: dict[str, Waiting] = {}
        self._kept_at: dict[str, float] = {}
        self._in_a_row: dict[str, tuple[bool, int]] = {}  # (had they a size, how many), of the last claims
        self.unknown: set[str] = set()
        """Tenants of which a new leader does not know yet what runs (takeover.py): they get none of their quota."""
        self.short: set[str] = set()
        """Tenants of which a step with a size waits for the quota."""
        self.has_news = False
        """One of these has given some of it back."""

    def follow(self, quotas: Mapping[str, Quota], out: Iterable[tuple[AttemptKey, Ready]]) -> None:
        """These hold from here on. `out`: what workers have, or are about to get."""
        unbounded = float("inf")
        self.most = {
            tenant: Use(quota.millicpu_max or unbounded, quota.memory_bytes_max or unbounded)
            for tenant, quota in quotas.items()
            if quota.millicpu_max or quota.memory_bytes_max
        }
        self.claims, self._used, self._kept, self._kept_at = {}, {}, {}, {}
        self._in_a_row.clear()
        for key, ready in out:
            self.claim(key, ready)

    def used(self, tenant: str) -> Use:
        """By all its attempts."""
        return self._used.get(tenant, NO_USE)

    def use_of(self, ready: Ready) -> Use:
        """What an attempt of a tenant with a bound counts."""
        size = size_of(ready.program, ready.attempt)
        if size is not None:
            return Use(size.millicpu, size.memory)
        if ready.program.awaits[ready.attempt.segment]:
            return NO_USE
        return Use(min(SLOT_MILLICPU, self.most[ready.execution.tenant].millicpu))

    def admits(self, entry: Waiting) -> bool:
        """May it go now?"""
        assert entry.ready is not None, "it waits"
        tenant = entry.ready.execution.tenant
        if tenant not in self.most or (use := self.use_of(entry.ready)) == NO_USE:
            return True
        if tenant in self.unknown:
            return False
        kept = self._kept.get(tenant)
        if kept is not None and kept is not entry and kept.ready is not None and not entry.is_owed:
            use = use.plus(self.use_of(kept.ready))
        return use.plus(self.used(tenant)).is_within(self.most[tenant])

    def yields(self, sized: Waiting, rivals: Iterable[Waiting], now: float) -> bool:
        """Is the quota first for one of these, which have no size, and a slot to go to?"""
        if self._kept.get(sized.lane.tenant) is sized:
            return False
        urgency = self._urgency(sized, now)
        return any(
            rival.ready is not None
            and self.use_of(rival.ready) != NO_USE
            and self._urgency(rival, now) < urgency
            for rival in rivals
        )

    def _urgency(self, entry: Waiting, now: float) -> tuple[int, float, int]:
        had_size, count = self._in_a_row.get(entry.lane.tenant, (False, 0))
        passed = count if had_size != (entry.lane.size is not None) else 0
        has_aged = passed + 1 >= self._aging_every and now - entry.since >= self._aging_s
        return OWED if entry.is_owed else AGED if has_aged else -entry.priority, entry.since, entry.number

    def keep_for(self, entry: Waiting, now: float) -> None:
        """It has waited long for the quota: others of its tenant go only where there is room beside it."""
        assert entry.ready is not None, "it waits"
        tenant = entry.ready.execution.tenant
        kept = self._kept.get(tenant)
        if kept is not None:
            if kept.ready is not None:
                return
            del self._kept[tenant]
            self._kept_at[tenant] = now
        is_due = now - self._kept_at.get(tenant, float("-inf")) >= self._aging_s
        if is_due and tenant not in self.unknown and self.use_of(entry.ready).is_within(self.most[tenant]):
            self._kept[tenant] = entry

    def kept(self) -> list[Waiting]:
        """Those that room is kept for."""
        return [entry for entry in self._kept.values() if entry.ready is not None]

    def give_up(self, entry: Waiting) -> None:
        """It could not go even if the quota let it."""
        self._kept = {tenant: kept for tenant, kept in self._kept.items() if kept is not entry}

    def claim(self, key: AttemptKey, ready: Ready) -> None:
        """It is out."""
        tenant = ready.execution.tenant
        if tenant in self.most and key not in self.claims:
            use = self.use_of(ready)
            self.claims[key] = tenant, use
            self._used[tenant] = self.used(tenant).plus(use)
            if use != NO_USE:
                has_size = ready.program.resources[key[1]] is not None
                had_size, count = self._in_a_row.get(tenant, (has_size, 0))
                self._in_a_row[tenant] = has_size, count + 1 if had_size == has_size else 1

    def release(self, key: AttemptKey) -> None:
        """It is not any more."""
        claim = self.claims.pop(key, None)
        if claim is not None:
            self._used[claim[0]] = self._used[claim[0]].plus(claim[1], -1)
            self.has_news = self.has_news or claim[0] in self.short
