"""The state machine of a drill, which decides the leader's next action.

    preparing ──► silent ──► returning ──► ended
        └────────── called off ──────────────┘

This module is pure, and the drill's row has everything that a new leader needs. Each phase has a time limit, so the
drill ends under any leader that can commit.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from node.coordinator.state.commands import Command
from node.features.regions.drills.protocol import DrillMessageKind, RejoinReason
from node.features.regions.rows import Drill, DrillOutcome
from node.features.regions.state import (
    EndDrill,
    EndRegionIsolation,
    IsolateRegion,
    RecordFailoverPause,
    RecordRepeatedTasks,
    SetDrillWritePause,
)

prepare_s_max: Final = 60.0
"""The longest wait for the region's writes to finish and its nodes to respond. The drill is then cancelled."""
hold_s_max: Final = 30.0
"""The longest that all new writes are paused while running ones finish, before a drill changes the leader."""
return_s_max: Final = 30.0
"""The longest wait for the region's nodes to rejoin. The drill then ends, and reports the missing ones."""
UNRESPONSIVE_S: Final = 10.0
"""The time after which a node that is up but does not respond invalidates the drill.

Such a node is not isolated. A crashed node is marked as down before this time.
"""
TASK_REPORT_WAIT_S: Final = 3.0
"""The time that a leader waits for all isolated nodes to report their tasks."""
NEW_LEADER_GRACE_S: Final = 5.0
"""The time that a node gets to learn which nodes are up, after it has gained or regained leadership."""
_NAMES_SHOWN: Final = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillObservation:
    """The leader's view of the cluster during a drill.

    Times are cluster time. Strings are user-facing, and empty if there is nothing to report.
    """

    now: float
    leader: str
    led_since: float
    is_inside: bool  # The leader is in the drill's region.
    voters: frozenset[str]
    leads_partition: bool = False  # The leader of another partition is in the drill's region.
    in_partitions: str = ""  # What the drill must wait for in the other partitions.
    faltering: str = ""  # A failure in another region.
    change: str = ""  # A running cluster change.
    write_there: str = ""  # A write in the region with no committed outcome.
    write_anywhere: str = ""  # Such a write in any region, or one that the leader sends.
    unheard: Mapping[str, float] = field(default_factory=dict)
    """The seconds for which each live node of the region has not acknowledged this phase's message."""
    spoke: Mapping[str, RejoinReason] = field(default_factory=dict)  # Nodes that have ended their isolation.
    tasks: int = 0  # Open tasks that the isolated nodes reported.
    have_all_reported: bool = False
    away: tuple[str, ...] = ()  # Nodes that were up before, and have not rejoined.
    may_lead_again: bool = False  # The previous leader is up and eligible.
    is_heir_ready: bool = False  # The previous leader is caught up and connected to all workers.


class DrillAction(NamedTuple):
    """The leader's next action: a message, a proposal or a leadership transfer. `waits_for` is user-facing."""

    send: DrillMessageKind | None = None
    propose: Command | None = None
    hand_over: bool = False  # Transfer leadership to the previous leader.
    waits_for: str = ""


def decide(drill: Drill, observed: DrillObservation) -> DrillAction:
    """Return the next action for a running drill."""
    if drill.phase == "preparing":
        return _prepare(drill, observed)
    return _keep_silent(drill, observed) if drill.phase == "silent" else _rejoin(drill, observed)


def give_up(drill: Drill, reason: str) -> DrillAction:
    """Return the action that ends the drill soonest."""
    if drill.phase == "returning":
        return DrillAction("speak", EndDrill(drill.number, (reason,)))
    outcome: DrillOutcome = "called_off" if drill.phase == "preparing" else "ended_early"
    return DrillAction("speak", EndRegionIsolation(drill.number, outcome, reason))


def _prepare(drill: Drill, observed: DrillObservation) -> DrillAction:
    def called_off(reason: str) -> DrillAction:
        return DrillAction(propose=EndRegionIsolation(drill.number, "called_off", reason))

    if observed.faltering:
        return called_off(observed.faltering)
    if observed.voters != set(drill.voters_before):
        return called_off("the voters have changed since the drill was requested")
    unready = f"a response from {format_node_ids(sorted(observed.unheard))}" if observed.unheard else ""
    awaited = observed.write_there or observed.in_partitions or observed.change or unready
    if drill.writes != "free":
        awaited = awaited or observed.write_anywhere
        if awaited and observed.now - drill.held_at > hold_s_max:
            return called_off(
                f"it paused all writes for {hold_s_max:g} s, and timed out waiting for {awaited}"
            )
    elif awaited and observed.now - drill.asked_at > prepare_s_max:
        return called_off(f"it timed out after {prepare_s_max:g} s waiting for {awaited}")
    if awaited:
        return DrillAction("get_ready", waits_for=awaited)
    if (observed.is_inside or observed.leads_partition) and drill.writes != "ended":
        return DrillAction(
            propose=SetDrillWritePause(drill.number, "ending" if drill.writes == "free" else "ended")
        )
    return DrillAction(propose=IsolateRegion(drill.number))


def _keep_silent(drill: Drill, observed: DrillObservation) -> DrillAction:
    assert drill.silent_at is not None
    is_new_leader = observed.led_since >= drill.silent_at
    if is_new_leader and drill.pause_s is None and not observed.is_inside:
        return DrillAction(propose=_pause(drill, observed))
    unresponsive = sorted(id for id, for_s in observed.unheard.items() if for_s > UNRESPONSIVE_S)
    released = sorted(id for id, why in observed.spoke.items() if why == "told")
    expired = sorted(id for id, why in observed.spoke.items() if why == "no_word")
    # A new leader polls the nodes before it assumes that the isolation has lasted.
    has_polled = observed.have_all_reported or observed.now - observed.led_since >= TASK_REPORT_WAIT_S
    if observed.faltering:
        early = observed.faltering
    elif released:
        early = f"the leader lost its majority, and told {format_node_ids(released)} to reconnect"
    elif expired:
        early = f"no leader with a majority told {format_node_ids(expired)} to stay isolated, so the region reconnected"
    elif observed.is_inside and is_new_leader:
        early = f"{observed.leader} of {drill.region} was not isolated, and was elected"
    elif observed.spoke or (has_polled and observed.now >= drill.silent_at + drill.for_s):
        return DrillAction(
            "speak",
            EndRegionIsolation(drill.number, "completed", f"it ran for the planned {drill.for_s:g} s"),
        )
    elif unresponsive:
        early = f"{format_node_ids(unresponsive)} did not confirm the isolation"
    else:
        return DrillAction("be_silent", None if observed.is_inside else _report(drill, observed))
    # The message is sent first, because the commit may need the isolated nodes.
    return DrillAction("speak", EndRegionIsolation(drill.number, "ended_early", early))


def _report(drill: Drill, observed: DrillObservation) -> Command | None:
    """Return a command that records the next measurement of the isolation, if one is ready."""
    assert drill.silent_at is not None
    if (
        not observed.have_all_reported
        and observed.now - max(drill.silent_at, observed.led_since) < TASK_REPORT_WAIT_S
    ):
        return None
    if drill.pause_s is None:
        return _pause(drill, observed)
    return RecordRepeatedTasks(drill.number, observed.tasks) if drill.tasks_repeated is None else None


def _pause(drill: Drill, observed: DrillObservation) -> RecordFailoverPause:
    """Return a command that records the time from the start of the isolation until this leader took over."""
    assert drill.silent_at is not None
    if observed.led_since < drill.silent_at:
        return RecordFailoverPause(drill.number, 0.0, "")
    return RecordFailoverPause(drill.number, round(observed.led_since - drill.silent_at, 3), observed.leader)


def _rejoin(drill: Drill, observed: DrillObservation) -> DrillAction:
    assert drill.returned_at is not None
    assert drill.silent_at is not None
    if drill.pause_s is None and drill.silent_at <= observed.led_since <= drill.returned_at:
        return DrillAction("speak", _pause(drill, observed))
    if drill.writes != "free":
        return _return_leadership(drill, observed)
    awaited = f"{format_node_ids(observed.away)} to be up again" if observed.away else ""
    if (
        observed.leader != drill.leader_before
        and observed.may_lead_again
        and drill.held_at < drill.returned_at
    ):
        is_late = observed.now - drill.returned_at > return_s_max
        if observed.is_heir_ready and (is_late or not awaited):
            return DrillAction("speak", SetDrillWritePause(drill.number, "ending"))
        awaited = awaited or f"{drill.leader_before} to catch up and reconnect to the workers"
    is_new = observed.now - min(observed.led_since, drill.held_at + hold_s_max) < NEW_LEADER_GRACE_S
    if awaited and (is_new or observed.now - drill.returned_at <= return_s_max):
        return DrillAction("speak", waits_for=awaited)
    return DrillAction("speak", EndDrill(drill.number, _remaining_differences(drill, observed)))


def _return_leadership(drill: Drill, observed: DrillObservation) -> DrillAction:
    """Return the next action to restore the previous leader. Writes are paused for this only once per drill."""
    if observed.leader == drill.leader_before or not observed.may_lead_again:
        return DrillAction("speak", SetDrillWritePause(drill.number, "free"))
    write = observed.write_anywhere or observed.in_partitions
    awaited = write or f"{drill.leader_before} to be the leader again"
    if observed.now - drill.held_at > hold_s_max:
        return DrillAction("speak", EndDrill(drill.number, _remaining_differences(drill, observed, awaited)))
    if drill.writes == "ending" and not write:
        return DrillAction("speak", SetDrillWritePause(drill.number, "ended"))
    return DrillAction("speak", hand_over=drill.writes == "ended", waits_for=awaited)


def _remaining_differences(drill: Drill, observed: DrillObservation, waited_for: str = "") -> tuple[str, ...]:
    found = []
    if observed.away:
        found.append(f"still down: {format_node_ids(observed.away)}")
    if observed.voters != set(drill.voters_before):
        found.append(f"the voters are {format_node_ids(sorted(observed.voters))}")
    if observed.leader != drill.leader_before:
        why = f": the drill timed out waiting for {waited_for}" if waited_for else ""
        found.append(f"{observed.leader} is the leader instead of {drill.leader_before}{why}")
    if observed.faltering:
        found.append(observed.faltering)
    return tuple(found)


def format_node_ids(ids: list[str] | tuple[str, ...]) -> str:
    """Return the first few IDs, and the count of the rest."""
    more = len(ids) - _NAMES_SHOWN
    return ", ".join(ids[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
