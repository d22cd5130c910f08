"""Estimates how many nodes each pool needs by simulating the placement of work. It does no I/O.

Work goes first where it costs nothing extra: to nodes outside the pools, and then to nodes that are already counted.
After that, a node is added from the cheapest pool that can run the work and is below its maximum. Work that few pools
can run, and large work, is placed first.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from node.language.policies.resources import MEMORY, PREEMPTIBLE

Amounts = Mapping[str, int]
"""Resource amounts by name, as `amounts_of` returns them."""

_EPSILON: Final = 1e-6  # A negligible fraction of a runner.


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkDemand:
    """Attempts with the same node requirements. The fields match an entry of `GET /v1/autoscale/work`."""

    queue: str = "default"
    labels: Mapping[str, str] = field(default_factory=dict)
    size: Amounts | None = None
    is_steady: bool = False
    needs_walls: bool = False
    running: int = 0
    waiting: int = 0
    load: float = 0.0  # In runners. With a `size`, the waiting attempts that should run concurrently.
    region: str = ""  # The required region, if any.


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeProfile:
    """The capabilities of a node. An unknown one (None) is assumed sufficient until the first node joins."""

    labels: Mapping[str, str]
    has_all_labels: bool = True
    queues: Sequence[str] | None = None
    slots: int | None = None
    offer: Amounts | None = None
    has_sandbox: bool | None = None
    region: str | None = None

    def can_run(self, need: WorkDemand) -> bool:
        """Return whether an idle node with this profile could run the work."""
        labels = self.labels if self.has_all_labels else {**need.labels, **self.labels}
        return (
            (self.queues is None or need.queue in self.queues)
            and need.labels.items() <= labels.items()
            and (not need.region or self.region in (None, need.region))
            and not (need.is_steady and PREEMPTIBLE in labels.items())
            and not (need.needs_walls and self.has_sandbox is False)
            and (need.size is None or self.offer is None or _fit_count(need.size, self.offer) >= 1)
        )


@dataclass(frozen=True, slots=True)
class PoolNode:
    """A node that accepts tasks, with the amounts that steps with `resources` have reserved on it."""

    shape: NodeProfile
    reserved: Amounts = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolSupply:
    """The existing nodes of a pool, and the profile of those that can be added, up to `most` in total."""

    name: str
    shape: NodeProfile
    nodes: Sequence[PoolNode]
    least: int
    most: int


def nodes_needed_in_place(
    needs: Iterable[WorkDemand], others: Sequence[PoolNode], supplies: Sequence[PoolSupply], busy: float
) -> dict[str, int]:
    """Return the node count for each pool if running steps with `resources` stay on their nodes.

    `busy` is the highest allowed utilization of runners.
    """
    return _Packer(others, supplies, busy, moves_running=False).pack(needs)


def nodes_needed_repacked(
    needs: Iterable[WorkDemand], others: Sequence[PoolNode], supplies: Sequence[PoolSupply], busy: float
) -> dict[str, int]:
    """Return the node count for each pool if running steps are repacked, as their successors will be."""
    return _Packer(others, supplies, busy, moves_running=True).pack(needs)


class _SimulatedNode:
    """The remaining capacity of one node during the simulation."""

    def __init__(self, shape: NodeProfile, reserved: Amounts, busy: float) -> None:
        self.shape = shape
        self._runners = math.inf if shape.slots is None else shape.slots * busy
        self._left = (
            None if shape.offer is None else {n: a - reserved.get(n, 0) for n, a in shape.offer.items()}
        )

    def allocate(self, need: WorkDemand, amount: float) -> float:
        """Allocate as much of `amount` as fits, and return the remainder."""
        if not self.shape.can_run(need):
            return amount
        if need.size is None:
            taken = min(amount, self._runners)
            self._runners -= taken
            return amount - taken
        if self._left is None:
            return 0.0
        count = min(math.ceil(amount), _fit_count(need.size, self._left))
        for name, each in need.size.items() if count else ():
            self._left[name] -= count * each
        return amount - count


class _Packer:
    def __init__(
        self, others: Sequence[PoolNode], supplies: Sequence[PoolSupply], busy: float, *, moves_running: bool
    ) -> None:
        self._supplies = supplies
        self._busy = busy
        self._moves_running = moves_running
        self._counted = {supply.name: 0 for supply in supplies}
        self._nodes = {each.name: sorted(each.nodes, key=lambda node: not node.reserved) for each in supplies}
        self._simulated_nodes = [self._simulate(node) for node in others]
        for supply in supplies:
            in_use = 0 if moves_running else sum(bool(node.reserved) for node in supply.nodes)
            for _ in range(min(max(supply.least, in_use), supply.most)):
                self._count_next(supply)

    def pack(self, needs: Iterable[WorkDemand]) -> dict[str, int]:
        for need in sorted(needs, key=self._order):
            rest = need.load + (need.running if self._moves_running and need.size is not None else 0)
            for simulated in self._simulated_nodes:
                if rest > _EPSILON:
                    rest = simulated.allocate(need, rest)
            for supply in self._supplies:
                while rest > _EPSILON and self._has_more(supply, need):
                    rest = self._count_next(supply).allocate(need, rest)
        return self._counted

    def _order(self, need: WorkDemand) -> tuple[int, int]:
        return sum(each.shape.can_run(need) for each in self._supplies), -(need.size or {}).get(MEMORY, 0)

    def _has_more(self, supply: PoolSupply, need: WorkDemand) -> bool:
        """Return whether the pool has another node for the work. Existing nodes may differ from new ones."""
        counted, nodes = self._counted[supply.name], self._nodes[supply.name]
        may_come = len(nodes) < supply.most and supply.shape.can_run(need)
        return counted < supply.most and (
            may_come or any(each.shape.can_run(need) for each in nodes[counted:])
        )

    def _count_next(self, supply: PoolSupply) -> _SimulatedNode:
        counted, nodes = self._counted[supply.name], self._nodes[supply.name]
        self._counted[supply.name] += 1
        self._simulated_nodes.append(
            self._simulate(nodes[counted] if counted < len(nodes) else PoolNode(supply.shape))
        )
        return self._simulated_nodes[-1]

    def _simulate(self, node: PoolNode) -> _SimulatedNode:
        return _SimulatedNode(node.shape, {} if self._moves_running else node.reserved, self._busy)


def _fit_count(size: Amounts, capacity: Amounts) -> int:
    return max(
        min((capacity.get(name, 0) // amount for name, amount in size.items() if amount), default=0), 0
    )
