"""What the leader does next in a drill. Pure; all that another leader needs is in the row.

    preparing ──► silent ──► returning ──► ended
        └────────── called off ──────────────┘

Each phase has its bound, so the row reaches its end under any leader that can commit.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from node.coordinator.state.commands import Command
from node.coordinator.state.regions import Drill, Outcome
from node.features.regions.drills.words import Kind, Why
from node.features.regions.state import (
    EndDrill,
    FallSilent,
    HoldWrites,
    NotePause,
    NoteRepeated,
    WindUpDrill,
)

prepare_s_max: Final = 60.0
"""For the writes that run in the region, and for its nodes to answer; then the drill is called off."""
hold_s_max: Final = 30.0
"""All writes of the cluster wait at most so long for those that run, before a drill changes the leader."""
return_s_max: Final = 30.0
"""For the region's nodes to be up again; then the drill ends, and names those that are not."""
UNHEARD_S: Final = 10.0
"""A node of the region that is up and takes no word for so long is not silent, and the drill proves nothing.
One that has died is down before."""
COUNTED_AFTER_S: Final = 3.0
"""So long a leader waits for all to tell their tasks."""
LOOKS_AROUND_S: Final = 5.0
"""A leader that has just got its office back does not know yet who is up."""
_NAMES_SHOWN: Final = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Seen:
    """What the leader sees. Times are cluster time; texts are for people, and "" where there is nothing."""

    now: float
    leader: str
    led_since: float
    is_inside: bool  # the leader stands in the drill's region
    voters: frozenset[str]
    faltering: str = ""  # elsewhere
    change: str = ""  # of the cluster, under way
    write_there: str = ""  # whose outcome is not committed
    write_anywhere: str = ""  # the same, or what the leader sends itself
    unheard: Mapping[str, float] = field(default_factory=dict)
    """Nodes of the region that are up, and for how long they have taken no word of this phase."""
    spoke: Mapping[str, Why] = field(default_factory=dict)  # those that are not silent any more
    tasks: int = 0  # that the silent have told of
    have_all_told: bool = False
    away: tuple[str, ...] = ()  # of those that were up there
    may_lead_again: bool = False  # the leader from before is up, and may
    is_heir_ready: bool = False  # and keeps up with the log, and has its links to all workers


class Next(NamedTuple):
    """In this order. `waits_for`: for people."""

    say: Kind | None = None
    propose: Command | None = None
    hand_over: bool = False  # to the leader from before
    waits_for: str = ""


def decide(drill: Drill, seen: Seen) -> Next:
    """Of a drill that runs."""
    if drill.phase == "preparing":
        return _prepare(drill, seen)
    return _keep_silent(drill, seen) if drill.phase == "silent" else _bring_back(drill, seen)


def give_up(drill: Drill, reason: str) -> Next:
    """The shortest way to its end."""
    if drill.phase == "returning":
        return Next("speak", EndDrill(drill.number, (reason,)))
    outcome: Outcome = "called_off" if drill.phase == "preparing" else "ended_early"
    return Next("speak", WindUpDrill(drill.number, outcome, reason))


def _prepare(drill: Drill, seen: Seen) -> Next:
    def called_off(reason: str) -> Next:
        return Next(propose=WindUpDrill(drill.number, "called_off", reason))

    if seen.faltering:
        return called_off(seen.faltering)
    if seen.voters != set(drill.voters_before):
        return called_off("the voters have changed since it was asked for")
    unready = f"an answer of {names(sorted(seen.unheard))}" if seen.unheard else ""
    awaited = seen.write_there or seen.change or unready
    if drill.writes != "free":
        awaited = awaited or seen.write_anywhere
        if awaited and seen.now - drill.held_at > hold_s_max:
            return called_off(f"it held all writes for {hold_s_max:g} s, and waited in vain for {awaited}")
    elif awaited and seen.now - drill.asked_at > prepare_s_max:
        return called_off(f"it waited {prepare_s_max:g} s in vain for {awaited}")
    if awaited:
        return Next("get_ready", waits_for=awaited)
    if seen.is_inside and drill.writes != "ended":
        return Next(propose=HoldWrites(drill.number, "ending" if drill.writes == "free" else "ended"))
    return Next(propose=FallSilent(drill.number))


def _keep_silent(drill: Drill, seen: Seen) -> Next:
    assert drill.silent_at is not None
    is_heir = seen.led_since >= drill.silent_at
    if is_heir and drill.pause_s is None and not seen.is_inside:
        return Next(propose=_pause(drill, seen))
    unheard = sorted(id for id, for_s in seen.unheard.items() if for_s > UNHEARD_S)
    told = sorted(id for id, why in seen.spoke.items() if why == "told")
    alone = sorted(id for id, why in seen.spoke.items() if why == "no_word")
    # A new leader asks before it believes that the silence has lasted.
    has_asked = seen.have_all_told or seen.now - seen.led_since >= COUNTED_AFTER_S
    if seen.faltering:
        early = seen.faltering
    elif told:
        early = f"the leader lost its majority, and told {names(told)} to speak again"
    elif alone:
        early = f"no leader with a majority told {names(alone)} to go on, so the region spoke again"
    elif seen.is_inside and is_heir:
        early = f"{seen.leader} of {drill.region} was not silent, and was elected"
    elif seen.spoke or (has_asked and seen.now >= drill.silent_at + drill.for_s):
        return Next("speak", WindUpDrill(drill.number, "completed", f"it lasted its {drill.for_s:g} s"))
    elif unheard:
        early = f"{names(unheard)} did not fall silent"
    else:
        return Next("be_silent", None if seen.is_inside else _report(drill, seen))
    # The word goes first: the commit may need those that are silent.
    return Next("speak", WindUpDrill(drill.number, "ended_early", early))


def _report(drill: Drill, seen: Seen) -> Command | None:
    """What is known once the region is silent."""
    assert drill.silent_at is not None
    if not seen.have_all_told and seen.now - max(drill.silent_at, seen.led_since) < COUNTED_AFTER_S:
        return None
    if drill.pause_s is None:
        return _pause(drill, seen)
    return NoteRepeated(drill.number, seen.tasks) if drill.tasks_repeated is None else None


def _pause(drill: Drill, seen: Seen) -> NotePause:
    """From the last decision before the silence to the first of this leader."""
    assert drill.silent_at is not None
    if seen.led_since < drill.silent_at:
        return NotePause(drill.number, 0.0, "")
    return NotePause(drill.number, round(seen.led_since - drill.silent_at, 3), seen.leader)


def _bring_back(drill: Drill, seen: Seen) -> Next:
    assert drill.returned_at is not None
    assert drill.silent_at is not None
    if drill.pause_s is None and drill.silent_at <= seen.led_since <= drill.returned_at:
        return Next("speak", _pause(drill, seen))
    if drill.writes != "free":
        return _hand_back(drill, seen)
    awaited = f"{names(seen.away)} to be up again" if seen.away else ""
    if seen.leader != drill.leader_before and seen.may_lead_again and drill.held_at < drill.returned_at:
        is_late = seen.now - drill.returned_at > return_s_max
        if seen.is_heir_ready and (is_late or not awaited):
            return Next("speak", HoldWrites(drill.number, "ending"))
        awaited = awaited or f"{drill.leader_before} to have the log and its links"
    is_new = seen.now - min(seen.led_since, drill.held_at + hold_s_max) < LOOKS_AROUND_S
    if awaited and (is_new or seen.now - drill.returned_at <= return_s_max):
        return Next("speak", waits_for=awaited)
    return Next("speak", EndDrill(drill.number, _not_as_before(drill, seen)))


def _hand_back(drill: Drill, seen: Seen) -> Next:
    """Writes are held for it, once in a drill."""
    if seen.leader == drill.leader_before or not seen.may_lead_again:
        return Next("speak", HoldWrites(drill.number, "free"))
    awaited = seen.write_anywhere or f"{drill.leader_before} to lead again"
    if seen.now - drill.held_at > hold_s_max:
        return Next("speak", EndDrill(drill.number, _not_as_before(drill, seen, awaited)))
    if drill.writes == "ending" and not seen.write_anywhere:
        return Next("speak", HoldWrites(drill.number, "ended"))
    return Next("speak", hand_over=drill.writes == "ended", waits_for=awaited)


def _not_as_before(drill: Drill, seen: Seen, waited_for: str = "") -> tuple[str, ...]:
    found = []
    if seen.away:
        found.append(f"not up again: {names(seen.away)}")
    if seen.voters != set(drill.voters_before):
        found.append(f"the voters are {names(sorted(seen.voters))}")
    if seen.leader != drill.leader_before:
        why = f": the drill waited in vain for {waited_for}" if waited_for else ""
        found.append(f"{seen.leader} leads in place of {drill.leader_before}{why}")
    if seen.faltering:
        found.append(seen.faltering)
    return tuple(found)


def names(ids: list[str] | tuple[str, ...]) -> str:
    """The first few."""
    more = len(ids) - _NAMES_SHOWN
    return ", ".join(ids[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
