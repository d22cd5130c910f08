"""How many nodes each pool should have, from one look at the work to the next. Pure: work and time are arguments.

A pool is a kind of node. The band and the two times are those of a single number (node/worker/scaling.py), but for
steps with `resources`: they are packed, and need no room to spare.

- A pool grows by what the work takes when the cheapest kinds are filled first (placing.py).
- One that has not got what it asked for within `patience_s` is *late*: the others count on no more than it has. It goes
  on asking while the work is there, so when its nodes do come, the dearer ones go.
- A pool shrinks to what the work takes of the nodes that are there, never in the hope of others.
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
"""A machine of a cloud boots and joins within about a minute."""


@dataclass(slots=True)
class _PendingResize:
    """A reason for another number: since when it has held, and the mildest change that it has asked for."""

    since: float
    number: int


class PoolTarget:
    """What is decided for one kind."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.is_late = False
        self.short_since: float | None = None  # it has had fewer than `number`, and none has come
        self.previous_count = 0
        self.pending_growth: _PendingResize | None = None
        self.pending_shrink: _PendingResize | None = None


class PoolSizer:
    """Owner of the numbers."""

    def __init__(
        self,
        numbers: dict[str, int],
        *,
        grow_after_s: float,
        shrink_after_s: float,
        patience_s: float = PATIENCE_S,
    ) -> None:
        """`numbers`: how many there are, by kind."""
        self.pools = {name: PoolTarget(number) for name, number in numbers.items()}
        self._grow_after_s = grow_after_s
        self._shrink_after_s = shrink_after_s
        self._patience_s = patience_s

    def reset_timers(self) -> None:
        """The work is not known: what has lasted so far counts no more."""
        for pool in self.pools.values():
            pool.pending_growth = pool.pending_shrink = pool.short_since = None

    def update(
        self,
        now: float,
        needs: Sequence[WorkDemand],
        others: Sequence[PoolNode],
        supplies: Sequence[PoolSupply],
    ) -> None:
        """`supplies`: one for each pool, the cheapest first; `others`: nodes that are in none."""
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
    """What waits, and neither a node that is there nor one that could be started can take."""
    shapes = [node.shape for nodes in (others, *(each.nodes for each in supplies)) for node in nodes]
    shapes += [each.shape for each in supplies]
    return [need for need in needs if need.waiting and not any(shape.can_run(need) for shape in shapes)]


def _without_growth(supply: PoolSupply) -> PoolSupply:
    return replace(supply, most=min(len(supply.nodes), supply.most))
