"""The available measurements and their sizes.

Each measurement yields two groups of figures. `total` is the cost of all items together, which may grow with the size.
`one` is the cost of a single operation among all those items, which should stay constant. CPU time covers all threads
of the process, and does not depend on other load on the machine.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from benchmarks.growth import coordinator, history_store, nodes, sleeping

Figures = dict[str, dict[str, float]]
"""The groups `total` and `one`. Each maps a figure's name, including its unit, to its value."""


@dataclass(frozen=True, slots=True)
class Growth:
    """One measurement. `measure` yields each size with its figures, and `apart` runs each size in its own process."""

    title: str
    axis: str
    sizes: tuple[int, ...]
    measure: Callable[[Sequence[int]], AsyncIterator[tuple[int, Figures]]]
    apart: bool = True
    slow: tuple[int, ...] = ()
    """Sizes that `--quick` leaves out."""


MIB: Final = 1024 * 1024
GROWTHS: Final = {
    "live": Growth(
        "Executions that wait in memory",
        "live executions",
        (1_000, 10_000, 100_000, 1_000_000),
        coordinator.live,
        slow=(1_000_000,),
    ),
    "sleeping": Growth(
        "Sleeping executions on one node",
        "sleeping executions",
        (100_000, 1_000_000, 10_000_000),
        sleeping.one_node,
        slow=(1_000_000, 10_000_000),
    ),
    "sleeping-cluster": Growth(
        "Sleeping executions on three nodes",
        "sleeping executions",
        (10_000, 1_000_000),
        sleeping.three_nodes,
        slow=(1_000_000,),
    ),
    "history": Growth(
        "Executions that have ended",
        "executions in history.db",
        (1_000, 10_000, 100_000, 1_000_000),
        history_store.history,
        slow=(1_000_000,),
    ),
    "workers": Growth("Workers", "workers", (1, 10, 50, 100), coordinator.workers),
    "definition": Growth(
        "Steps of a definition", "steps", (10, 100, 1_000, 9_999), coordinator.definition, slow=(9_999,)
    ),
    "fan-out": Growth(
        "Steps at once in one execution", "steps at once", (10, 100, 1_000, 9_998), coordinator.fan_out
    ),
    "payload": Growth(
        "Size of a value",
        "bytes",
        (1024, 32 * 1024, MIB, 10 * MIB, 50 * MIB),
        nodes.payload,
        apart=False,
        slow=(10 * MIB, 50 * MIB),
    ),
    "voters": Growth("Voters", "voters", (1, 3, 5, 7), nodes.voters, slow=(5, 7)),
}
