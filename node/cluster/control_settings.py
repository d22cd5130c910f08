"""Timeouts and intervals for cluster administration and membership changes."""

from __future__ import annotations

from dataclasses import dataclass, field

from node.cluster.membership import facts
from node.cluster.membership.autopilot import AutopilotSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlSettings:
    """Settings of `ClusterControl` and the membership controller."""

    autopilot: AutopilotSettings = field(default_factory=AutopilotSettings)
    is_witness: bool = False
    """Makes this node a witness, which transfers leadership away whenever it is elected."""
    patience_s: float = 20.0
    """Time that a cluster administration request waits for a leader and for its response."""
    view_patience_s: float = 3.0
    """Time that a cluster status request waits for a leader. The node then returns its own view, which matters most in
    an outage."""
    action_timeout_s: float = 10.0
    """Time limit for one Raft membership change, enough for two log entries and an election."""
    removal_wait_s: float = 5.0
    """Time that `remove` waits for the node to leave the Raft group. The autopilot completes the removal afterwards."""
    leave_poll_s: float = 0.5
    """Interval at which a leaving node checks whether it has been drained."""
    leave_patience_s: float = 8.0
    """Time limit for one removal request by a leaving node; exceeds `removal_wait_s`. Removal disconnects the node, so
    the response may be lost."""
    leave_drain_s: float = 300.0
    """Time that a leaving node's tasks get to finish. They are then handled like the tasks of a lost worker."""
    full_patience_s: float = 3.0
    """Time that the leader's disk must stay full before leadership moves to a voter with free space. One failed flush
    may be transient."""
    full_pause_s: float = 60.0
    """Minimum time between leadership transfers for a full or slow disk, so that voters with the same problem do not
    cause constant transfers."""
    facts_interval_s: float = facts.INTERVAL_S
    """Interval at which a node with a replica reports its status to the leader. Four reports may be lost
    (`FACTS_AGE_MAX_S`)."""
