"""The counters and gauges of the core, for status output and metrics."""

from __future__ import annotations

from msgspec import Struct


class GossipCounters(Struct):
    """Totals since the start."""

    probes: int = 0
    probes_failed: int = 0
    accusations: int = 0  # local probe failures that started or confirmed a suspicion
    refutations: int = 0
    buried: int = 0  # local suspicions that timed out
    stream_only: int = 0
    exchanges: int = 0
    exchanges_full: int = 0
    exchanges_failed: int = 0
    exchanges_refused: int = 0  # exchanges_max
    relays_refused: int = 0  # relays_max
    members_refused: int = 0  # members_max
    misaddressed: int = 0  # pings for another node, which used to have this address
    stalls: int = 0
    probes_answered: int = 0
    probe_seconds: float = 0.0  # total latency of the acked probes
    outsiders: int = 0  # messages from or about excluded members


class MembershipStats(Struct, frozen=True):
    """The current gauges and counters of the core."""

    live: int
    suspect: int
    tombstones: int
    awareness: int
    broadcasts: int
    broadcasts_peak: int
    broadcasts_dropped: int
    relays: int
    exchanges_open: int
    totals: GossipCounters
