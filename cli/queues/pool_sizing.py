"""Decides how many nodes each pool should have. It does no I/O: demand and time are arguments.

A pool is one kind of node. The utilization band and the two delays are the same as for a single fleet
(node/worker/autoscaling/scaler.py). Steps with `resources` are the exception: they are packed without headroom.

- A pool grows by what the work needs when the cheapest pools are filled first (bin_packing.py).
- A pool that does not get its requested nodes within `patience_s` is *late*, and other pools count only on the nodes
  that it has. Its request stays open while the work exists, so when its nodes arrive, they replace more expensive ones.
- A pool shrinks based only on the nodes that exist, never on nodes that are expected.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from cli.queues.bin_packing import (
    PoolNode,
    PoolSupply,
    WorkDemand,
    nodes_needed_in_place,
    nodes_needed_repacked,
)
from node.worker.autoscaling.scaler import GROW_UTILIZATION, SHRINK_UTILIZATION, TARGET_UTILIZATION

PATIENCE_S: Final = 120.0
"""The default wait for requested nodes. A cloud machine boots and joins in about a minute."""


@dataclass(slots=True)
class _PendingResize:
    """A resize that is waiting out its delay: when it was first indicated, and the mildest target since then."""

    since: float
    number: int


class PoolTarget:
    """The target size of one pool, and the state needed to adjust it."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.is_late = False
        self.short_since: float | None = None  # Since when it has been below `number` with no new node.
        self.previous_count = 0
        self.pending_growth: _PendingResize | None = None
        self.pending_shrink: _PendingResize | None = None


class PoolSizer:
    """Tracks the target size of every pool."""

    def __init__(
        self,
        numbers: dict[str, int],
        *,
        grow_after_s: float,
        shrink_after_s: float,
        patience_s: float = PATIENCE_S,
    ) -> None:
        """Start from `numbers`, the current node count of each pool."""
        self.pools = {name: PoolTarget(number) for name, number in numbers.items()}
        self._grow_after_s = grow_after_s
        self._shrink_after_s = shrink_after_s
        self._patience_s = patience_s

    def reset_timers(self) -> None:
        """Discard pending resizes and lateness timers, because the current demand is unknown."""
        for pool in self.pools.values():
            pool.pending_growth = pool.pending_shrink = pool.short_since = None

    def update(
        self,
        now: float,
        needs: Sequence[WorkDemand],
        others: Sequence[PoolNode],
        supplies: Sequence[PoolSupply],
    ) -> None:
        """Update the target sizes. `supplies` lists the pools, cheapest first, and `others` the nodes in no pool."""
        for supply in supplies:
            pool = self.pools[supply.name]
            pool.number = min(max(pool.number, supply.least), supply.most)
            self._track_arrivals(pool, len(supply.nodes), now)
        repacked = nodes_needed_repacked(
            needs, others, [_without_growth(each) for each in supplies], SHRINK_UTILIZATION
        )
        for supply in supplies:
            expected = [
                _without_growth(each) if each is not supply and self.pools[each.name].is_late else each
                for each in supplies
            ]
            least = nodes_needed_in_place(needs, others, expected, GROW_UTILIZATION)[supply.name]
            aim = nodes_needed_in_place(needs, others, expected, TARGET_UTILIZATION)[supply.name]
            most = max(repacked[supply.name], aim if aim > len(supply.nodes) else 0, supply.least)
            pool = self.pools[supply.name]
            self._grow(pool, now, max(aim, least) if least > pool.number else None)
            self._shrink(pool, now, most if most < pool.number else None)

    def _track_arrivals(self, pool: PoolTarget, count: int, now: float) -> None:
        if count >= pool.number:
            pool.short_since, pool.is_late = None, False
        elif pool.short_since is None or count > pool.previous_count:
            pool.short_since = now
        elif now - pool.short_since >= self._patience_s:
            pool.is_late = True
        pool.previous_count = count

    def _grow(self, pool: PoolTarget, now: float, number: int | None) -> None:
        if number is None:
            pool.pending_growth = None
            return
        pool.pending_growth = pending = pool.pending_growth or _PendingResize(now, number)
        pending.number = min(pending.number, number)
        if now - pending.since >= self._grow_after_s:
            pool.number, pool.pending_growth, pool.pending_shrink = pending.number, None, None

    def _shrink(self, pool: PoolTarget, now: float, number: int | None) -> None:
        if number is None:
            pool.pending_shrink = None
            return
        pool.pending_shrink = pending = pool.pending_shrink or _PendingResize(now, number)
        pending.number = max(pending.number, number)
        if now - pending.since >= self._shrink_after_s:
            pool.number, pool.pending_growth, pool.pending_shrink = pending.number, None, None


def unschedulable_demands(
    needs: Sequence[WorkDemand], others: Sequence[PoolNode], supplies: Sequence[PoolSupply]
) -> list[WorkDemand]:
    """Return the waiting work that no existing node and no new node of any pool could run."""
    shapes = [node.shape for nodes in (others, *(each.nodes for each in supplies)) for node in nodes]
    shapes += [each.shape for each in supplies]
    return [need for need in needs if need.waiting and not any(shape.can_run(need) for shape in shapes)]


def _without_growth(supply: PoolSupply) -> PoolSupply:
    return replace(supply, most=min(len(supply.nodes), supply.most))
