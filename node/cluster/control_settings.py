"""Times of what the leader does for the cluster, and of what operators ask."""

from __future__ import annotations

from dataclasses import dataclass, field

from node.cluster import facts
from node.cluster.autopilot import AutopilotSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlSettings:
    """Of `control.py` and `steering.py`."""

    autopilot: AutopilotSettings = field(default_factory=AutopilotSettings)
    is_witness: bool = False
    """This node hands leadership on whenever it is elected."""
    patience_s: float = 20.0
    """How long a leader is looked for, and an answer is waited for."""
    view_patience_s: float = 3.0
    """After it a view without a leader is given: it is most wanted when there is none."""
    action_timeout_s: float = 10.0
    """Of one change of the log's members: an entry or two, and an election at worst."""
    removal_wait_s: float = 5.0
    """`remove` waits so long for the log's members to follow; the autopilot goes on after it."""
    leave_poll_s: float = 0.5
    """Between two questions whether a leaving node is drained: nobody waits for less."""
    leave_patience_s: float = 8.0
    """Of one try to be forgotten; more than `removal_wait_s`. Who is forgotten loses its links, so maybe the answer."""
    leave_drain_s: float = 300.0
    """Tasks of a leaving node have so long to end; then they are handed to others by the rules of a lost worker."""
    full_patience_s: float = 3.0
    """A leader whose disk is full for so long hands over to a voter with room: a flush that failed once may pass."""
    full_pause_s: float = 60.0
    """After it has handed over: voters that fill up in turn must not move leadership all the time."""
    facts_interval_s: float = facts.INTERVAL_S
    """How often a node with a log tells the leader of itself; four may be lost (`FACTS_AGE_MAX_S`)."""
