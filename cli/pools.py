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

from cli.placing import Need, Node, Supply, with_running_in_place, with_running_packed
from node.worker.scaling import AIM, FULL, IDLE

PATIENCE_S: Final = 120.0
"""A machine of a cloud boots and joins within about a minute."""


@dataclass(slots=True)
class _Lasting:
    """A reason for another number: since when it has held, and the mildest change that it has asked for."""

    since: float
    number: int


class Pool:
    """What is decided for one kind."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.is_late = False
        self.short_since: float | None = None  # it has had fewer than `number`, and none has come
        self.had = 0
        self.few: _Lasting | None = None
        self.many: _Lasting | None = None


class Pools:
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
        self.pools = {name: Pool(number) for name, number in numbers.items()}
        self._grow_after_s = grow_after_s
        self._shrink_after_s = shrink_after_s
        self._patience_s = patience_s

    def unknown(self) -> None:
        """The work is not known: what has lasted so far counts no more."""
        for pool in self.pools.values():
            pool.few = pool.many = pool.short_since = None

    def look(
        self, now: float, needs: Sequence[Need], others: Sequence[Node], supplies: Sequence[Supply]
    ) -> None:
        """`supplies`: one for each pool, the cheapest first; `others`: nodes that are in none."""
        for supply in supplies:
            pool = self.pools[supply.name]
            pool.number = min(max(pool.number, supply.least), supply.most)
            self._see_who_came(pool, len(supply.nodes), now)
        kept = with_running_packed(needs, others, [_as_it_is(each) for each in supplies], IDLE)
        for supply in supplies:
            hoped = [
                _as_it_is(each) if each is not supply and self.pools[each.name].is_late else each
                for each in supplies
            ]
            least = with_running_in_place(needs, others, hoped, FULL)[supply.name]
            aim = with_running_in_place(needs, others, hoped, AIM)[supply.name]
            most = max(kept[supply.name], aim if aim > len(supply.nodes) else 0, supply.least)
            pool = self.pools[supply.name]
            self._grow(pool, now, max(aim, least) if least > pool.number else None)
            self._shrink(pool, now, most if most < pool.number else None)

    def _see_who_came(self, pool: Pool, has: int, now: float) -> None:
        if has >= pool.number:
            pool.short_since, pool.is_late = None, False
        elif pool.short_since is None or has > pool.had:
            pool.short_since = now
        elif now - pool.short_since >= self._patience_s:
            pool.is_late = True
        pool.had = has

    def _grow(self, pool: Pool, now: float, number: int | None) -> None:
        if number is None:
            pool.few = None
            return
        pool.few = few = pool.few or _Lasting(now, number)
        few.number = min(few.number, number)
        if now - few.since >= self._grow_after_s:
            pool.number, pool.few, pool.many = few.number, None, None

    def _shrink(self, pool: Pool, now: float, number: int | None) -> None:
        if number is None:
            pool.many = None
            return
        pool.many = many = pool.many or _Lasting(now, number)
        many.number = max(many.number, number)
        if now - many.since >= self._shrink_after_s:
            pool.number, pool.few, pool.many = many.number, None, None


def unfit(needs: Sequence[Need], others: Sequence[Node], supplies: Sequence[Supply]) -> list[Need]:
    """What waits, and neither a node that is there nor one that could be started can take."""
    shapes = [node.shape for nodes in (others, *(each.nodes for each in supplies)) for node in nodes]
    shapes += [each.shape for each in supplies]
    return [need for need in needs if need.waiting and not any(shape.takes(need) for shape in shapes)]


def _as_it_is(supply: Supply) -> Supply:
    return replace(supply, most=min(len(supply.nodes), supply.most))
