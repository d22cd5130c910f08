"""Clamps the usage that a runner reports to what its node can have used."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.leader.scheduling.worker_selection import Worker
from node.language.messages import Usage
from node.language.policies.resources import NAME, meter_amount_max, meters_max

_LEEWAY_US: Final = 1_000_000
"""Tolerance for the clocks of two machines, and for the granularity of CPU time accounting."""


def clamp_usage(usage: Usage, worker: Worker | None, elapsed_us: int) -> Usage:
    """Limit the usage to the node's capacity over the elapsed time, and drop invalid meters."""
    if usage.meters or usage.occupied:
        meters = {
            name: amount
            for name, amount in usage.meters[:meters_max]
            if NAME.fullmatch(name) and 0 <= amount <= meter_amount_max
        }
        usage = replace(usage, meters=tuple(meters.items()), occupied=())
    offer = worker.offer if worker is not None else None
    if offer is None:
        return usage
    if usage.memory_peak_bytes > offer.memory_all > 0:
        usage = replace(usage, memory_peak_bytes=offer.memory_all)
    if usage.cpu_us > elapsed_us + _LEEWAY_US:
        processors = max(offer.size.millicpu / 1000 + 1, worker.slots if worker is not None else 1)
        usage = replace(usage, cpu_us=min(usage.cpu_us, int((elapsed_us + _LEEWAY_US) * processors)))
    return usage
