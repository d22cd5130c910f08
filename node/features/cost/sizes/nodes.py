"""Recommends the size of a node class: the number of nodes that attempts filled at once, plus 15%.

As long as the running attempts fit on that many nodes, none has to wait. The mean load is irrelevant: five nodes that
are full for ten minutes a day are all needed. The advice never exceeds the current size, because work that had to wait
does not show up as load.
"""

from __future__ import annotations

import math
from typing import Final, Literal

from msgspec import Struct

from node.coordinator.state.cost.usage import Quantities
from node.features.cost.right_sizing.advice import ATTEMPTS_MIN, HEADROOM
from node.features.cost.sizes.analytics_queries import WORK_COVERED, NodeClassLoad
from node.language.policies.resources import CPU, SLOTS

_COVERAGE_MIN: Final = 0.9
"""The fraction of the recorded usage that the analytics tables must contain. With less, peaks may be missing."""
_WEEK_DAYS: Final = 8
"""The number of calendar days that is sure to include a full week."""

PoolSizeVerdict = Literal["keep", "fewer", "too_few", "incomplete"]


class SizingNode(Struct, array_like=True, frozen=True):
    """A member that is up. `has` is its slots and resources, without zeros. `takes` is its queues and
    labels as text.
    """

    id: str
    is_voter: bool
    has: Quantities
    takes: str = ""


class NodeClassPool(Struct, array_like=True):
    """The nodes of one class, with the capacity that was offered and occupied over the period."""

    nodes: list[SizingNode] = []
    days: int = 0  # The number of days on which any node was up.
    offered: Quantities = {}
    occupied: Quantities = {}

    @property
    def smallest(self) -> Quantities:
        """The smallest amount of each resource, among the nodes that offer it."""
        names = {name for node in self.nodes for name in node.has}
        return {
            name: min(node.has[name] for node in self.nodes if name in node.has) for name in sorted(names)
        }

    @property
    def busy(self) -> float:
        """The utilization: the occupied share of slots, plus that of the most heavily reserved resource."""
        shares = {
            name: self.occupied.get(name, 0.0) / offered for name, offered in self.offered.items() if offered
        }
        return min(1.0, shares.pop(SLOTS, 0.0) + max(shares.values(), default=0.0))


class PoolSizeAdvice(Struct, frozen=True):
    """The advice for a node class. `why` has the reasons as sentences, and `nodes` is None if there is no advice."""

    verdict: PoolSizeVerdict
    why: list[str]
    nodes: int | None = None


def combine_loads(loads: list[NodeClassLoad]) -> NodeClassLoad:
    """Return the load of several partitions. Their peaks may not coincide, so it errs toward more nodes."""
    names = {name for load in loads for name in load.largest}
    return NodeClassLoad(
        sum(load.attempts for load in loads),
        math.fsum(load.slot_s for load in loads),
        math.fsum(load.cpu_s for load in loads),
        math.fsum(load.usual for load in loads),
        math.fsum(load.peak for load in loads),
        {name: max(load.largest.get(name, 0.0) for load in loads) for name in names},
    )


def advise_pool_size(pool: NodeClassPool, load: NodeClassLoad) -> PoolSizeAdvice:
    """Recommend a number of nodes. `load` must be measured in nodes of the size `pool.smallest`."""
    if load.attempts < ATTEMPTS_MIN and pool.days < _WEEK_DAYS:
        lacking = ATTEMPTS_MIN - load.attempts
        return PoolSizeAdvice(
            "too_few",
            [f"{load.attempts} of {ATTEMPTS_MIN} attempts in less than a week: {lacking} more are needed"],
        )
    if (seen := _table_coverage(pool, load)) < _COVERAGE_MIN:
        text = f"the analytics tables cover {math.floor(100 * seen)} % of the usage, and may miss the peaks"
        return PoolSizeAdvice("incomplete", [f"{text}: they include only ended executions that you may read"])
    working = [node for node in pool.nodes if node.has]
    voters = sum(node.is_voter for node in pool.nodes)
    only_voting = sum(node.is_voter and not node.has for node in pool.nodes)
    for_work = (
        max(math.ceil(HEADROOM * load.usual), _nodes_for_largest_attempt(pool, load), 1)
        if load.attempts
        else 0
    )
    count = min(len(pool.nodes), max(min(for_work, len(working)) + only_voting, voters))
    why = ["nothing has run on these nodes"]
    if load.attempts:
        filled = (
            f"{100 * WORK_COVERED:g} % of the work was done at a load of at most {_format_nodes(load.usual)}"
        )
        why = [f"{filled}; the busiest second needed {_format_nodes(load.peak)}"]
    if count == len(pool.nodes):
        return PoolSizeAdvice("keep", [*why, *_voter_notes(voters, for_work)], count)
    why += _voter_notes(voters, for_work)
    if len({(node.takes, *sorted(node.has.items())) for node in working}) > 1:
        why.append(_mixed_pool_note(pool, load))
    if pool.days < _WEEK_DAYS:
        why.append(
            f"this is based on at most {pool.days} day{'s' * (pool.days != 1)}: other days may have higher peaks"
        )
    return PoolSizeAdvice("fewer", why, count)


def _table_coverage(pool: NodeClassPool, load: NodeClassLoad) -> float:
    shown = ((load.slot_s, pool.occupied.get(SLOTS, 0.0)), (load.cpu_s, pool.occupied.get(CPU, 0.0)))
    return min((seen / occupied for seen, occupied in shown if occupied >= 1.0), default=1.0)


def _nodes_for_largest_attempt(pool: NodeClassPool, load: NodeClassLoad) -> int:
    """Return the nodes needed for the largest attempt, however rarely it runs, in multiples of the smallest node."""
    has = pool.smallest
    return max(
        (math.ceil(amount / has[name]) for name, amount in load.largest.items() if name in has), default=0
    )


def _voter_notes(voters: int, for_work: int) -> list[str]:
    return (
        [f"{voters} of the nodes are voters and must stay" if voters > 1 else "the voter must stay"]
        if voters > for_work
        else []
    )


def _mixed_pool_note(pool: NodeClassPool, load: NodeClassLoad) -> str:
    text = (
        "the nodes differ in size, queues or labels, and each is counted as the smallest: keep the nodes "
        "that steps require"
    )
    fitting = [
        node.id
        for node in pool.nodes
        if all(node.has.get(name, 0.0) >= amount for name, amount in load.largest.items())
    ]
    if 0 < len(fitting) < sum(bool(node.has) for node in pool.nodes):
        text += f", and keep {' or '.join(fitting[:5])} for the largest steps"
    return text


def _format_nodes(filled: float) -> str:
    tenths = math.ceil(round(10 * filled, 3)) / 10
    return f"{tenths:g} node{'s' * (tenths != 1)}"
