"""The settings and limits of the membership protocol.

Durations are in seconds. The formulas that use these values are in `suspicion.py`, `awareness.py` and
`dissemination.py`.
"""

from __future__ import annotations

from dataclasses import dataclass

from gossip.errors import SettingsInvalid


@dataclass(frozen=True, slots=True, kw_only=True)
class GossipSettings:
    """The settings for failure detection, dissemination and size limits.

    All members of a cluster should use the same values. Raises `SettingsInvalid` if values contradict each other.
    """

    # Failure detection (SWIM, section 3; Lifeguard, section IV).
    probe_period_s: float = 0.5
    """Interval between direct probes, multiplied by the local health (awareness) score plus one."""
    probe_timeout_s: float = 0.2
    """Time that a prober or relay waits for an ack, regardless of local health. Two timeouts fit in one period, so
    nacks arrive in time."""
    phase_s: float | None = None
    """Reference time that aligns probe periods with the process's other periodic work. If unset, each period starts
    when the previous one ends."""
    rest_periods: int = 1
    """Probe periods per probe while there are no suspects or updates. Raise it only if failures are also detected
    otherwise and reported through `probe_soon`.
    """
    indirect_probes: int = 3
    """Number of members asked to probe a target after a direct probe fails (k in SWIM)."""
    stream_probe: bool = True
    """Enables an extra probe over a reliable stream after a direct probe fails. Disable it only for comparisons with
    the formula."""
    awareness_max: int = 8
    """Number of local health scores, counted from 0; a higher score slows down probing. 1 disables local health
    awareness."""
    stall_s: float = 0.2
    """Timer delay that indicates that this process was paused, not its peers. All deadlines are then extended by the
    delay."""

    # Members in other regions (`distance.py`). Their probe timeouts are extended by the round-trip time.
    way_unknown_s: float = 0.4
    """Round-trip time assumed for a region until it has answered a probe, enough to circle the earth."""
    way_s_max: float = 3.0
    """Maximum round-trip allowance added to a probe's timeout, whatever was measured. Later responses are not
    measured."""

    # Suspicion. With 5 x 0.5 s, a crash is detected in 3 to 5 s among 5 members, and within 10 s among 100.
    suspicion_mult: int = 5
    """Minimum number of probe periods that a suspect has to refute a suspicion. Above 10 members, it is multiplied by
    log10(members). memberlist uses 4."""
    suspicion_confirmations: int = 2
    """Confirmations that reduce the suspicion timeout to its minimum, as in memberlist. With 3, five members must all
    agree, and one lost message costs seconds."""
    suspicion_max_mult: int = 6
    """Ratio of the maximum to the minimum suspicion timeout; 1 disables confirmations."""

    # Dissemination.
    retransmit_mult: int = 4
    """Multiplier for the number of times that an update is sent: this value times ceil(log10(members + 1)), but at
    least `retransmit_min`. The default is memberlist's."""
    retransmit_min: int = 12
    """Minimum times that an update is sent. With memberlist's 4, small clusters miss refutations under heavy loss and
    declare live members dead."""
    gossip_period_s: float = 0.1
    """Interval between gossip rounds. It is half of memberlist's 0.2 s, so updates spread twice as fast."""
    gossip_fanout: int = 3
    """Number of members that receive updates in each gossip round. The default is memberlist's."""
    gossip_to_dead_s: float = 30.0
    """Time for which dead members still receive gossip, so that one declared dead by mistake can refute it."""
    exchange_period_s: float = 5.0
    """Interval between full state exchanges (anti-entropy), extended above `exchange_large_from` members. Identical
    member tables exchange only a digest."""
    rest_exchanges: int = 1
    """After this many periods without a change, only one period in this many has a state exchange. An update or failed
    exchange resets this."""
    exchange_large_from: int = 32
    """Cluster size above which the interval between state exchanges grows. The default is memberlist's."""

    # Rejoining after a partition, and tombstones.
    rejoin_period_s: float = 5.0
    """Interval between attempts to contact dead members or seeds. The whole cluster makes about one attempt per dead
    member and interval."""
    tombstone_s: float = 7200.0
    """Retention of dead and departed members, so that stale gossip cannot revive them. Dead ones are still contacted,
    as partitions can last hours."""

    # Limits.
    datagram_bytes_max: int = 1400
    """Maximum size of an encrypted datagram, which fits an Ethernet frame with IP, UDP and tunnel headers. Larger
    datagrams are dropped."""
    meta_bytes_max: int = 512
    """Maximum encoded size of one member's metadata. Larger metadata is rejected."""
    members_max: int = 16_384
    """Maximum entries in the member table, including tombstones. Further members are rejected and counted."""
    tombstones_max: int = 4_096
    """Maximum dead and departed members that are remembered. The oldest is forgotten."""
    broadcasts_max: int = 4_096
    """Maximum updates waiting to be gossiped. Beyond it, the most often sent update is dropped, and state exchanges
    repair the gap."""
    relays_max: int = 1_024
    """Maximum concurrent indirect probes on behalf of other members. Further requests are dropped without a nack."""
    exchanges_max: int = 64
    """Maximum state exchanges awaiting a response. No further exchange starts until one ends."""

    def align_to_phase(self, at: float, periods: int) -> float:
        """Round `at` to a multiple of `periods` probe periods from `phase_s`, if a phase is set."""
        if self.phase_s is None:
            return at
        step_s = periods * self.probe_period_s
        return self.phase_s + round((at - self.phase_s) / step_s) * step_s

    def __post_init__(self) -> None:
        if not 0 < 2 * self.probe_timeout_s <= self.probe_period_s:
            raise SettingsInvalid(
                f"probe_timeout_s={self.probe_timeout_s} must be greater than 0 and at most half of "
                f"probe_period_s={self.probe_period_s}, because the direct and indirect probes share the "
                "period"
            )
        for name in ("gossip_period_s", "exchange_period_s", "rejoin_period_s", "tombstone_s", "stall_s"):
            if getattr(self, name) <= 0:
                raise SettingsInvalid(f"{name} must be greater than 0, got {getattr(self, name)}")
        for name in (
            "awareness_max",
            "suspicion_mult",
            "suspicion_max_mult",
            "gossip_fanout",
            "members_max",
            "rest_periods",
            "rest_exchanges",
        ):
            if getattr(self, name) < 1:
                raise SettingsInvalid(f"{name} must be at least 1, got {getattr(self, name)}")
        if self.suspicion_confirmations < 0:
            raise SettingsInvalid(
                f"suspicion_confirmations must not be negative, got {self.suspicion_confirmations}"
            )
        if self.meta_bytes_max > 512 or self.datagram_bytes_max < 1200:
            raise SettingsInvalid(
                f"meta_bytes_max={self.meta_bytes_max} must be at most 512 and "
                f"datagram_bytes_max={self.datagram_bytes_max} at least 1200, so that one update always fits "
                "into a datagram"
            )
