"""What the attempts of a tenant have at once, against its quota of processors and memory. Pure; of one leader.

A step with `resources` counts with these. One without counts as one processor, unless it is known to await. So that a
tenant's small steps do not keep its big one out for ever, room in the quota is kept for what has waited long; once in
`aging_s`, or the small ones would be kept out instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from node.coordinator.leader.lanes import Waiting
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

    def __init__(self) -> None:
        self.most: dict[str, Use] = {}
        self.claims: dict[AttemptKey, tuple[str, Use]] = {}
        self._used: dict[str, Use] = {}
        self._kept: dict[str, Waiting] = {}
        self._kept_at: dict[str, float] = {}

    def follow(self, quotas: Mapping[str, Quota], out: Iterable[tuple[AttemptKey, Ready]]) -> None:
        """These hold from here on. `out`: what workers have, or are about to get."""
        unbounded = float("inf")
        self.most = {
            tenant: Use(quota.millicpu_max or unbounded, quota.memory_bytes_max or unbounded)
            for tenant, quota in quotas.items()
            if quota.millicpu_max or quota.memory_bytes_max
        }
        self.claims, self._used, self._kept, self._kept_at = {}, {}, {}, {}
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
        kept = self._kept.get(tenant)
        if kept is not None and kept is not entry and kept.ready is not None and not entry.is_owed:
            use = use.plus(self.use_of(kept.ready))
        return use.plus(self.used(tenant)).is_within(self.most[tenant])

    def keep_for(self, entry: Waiting, now: float, aging_s: float) -> None:
        """It has waited long for the quota: others of its tenant go only where there is room beside it."""
        assert entry.ready is not None, "it waits"
        tenant = entry.ready.execution.tenant
        kept = self._kept.get(tenant)
        if kept is not None:
            if kept.ready is not None:
                return
            del self._kept[tenant]
            self._kept_at[tenant] = now
        is_due = now - self._kept_at.get(tenant, float("-inf")) >= aging_s
        if is_due and self.use_of(entry.ready).is_within(self.most[tenant]):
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

    def release(self, key: AttemptKey) -> None:
        """It is not any more."""
        claim = self.claims.pop(key, None)
        if claim is not None:
            self._used[claim[0]] = self._used[claim[0]].plus(claim[1], -1)
