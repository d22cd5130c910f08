"""The leader's side of drills: it looks, `phases.decide` says what follows, and that is done. Without a drill it
sleeps."""

from __future__ import annotations

import asyncio
import logging
import math
from contextlib import suppress
from typing import Final
from weakref import WeakValueDictionary

from node.cluster.background import Around
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.calls import refusal_error
from node.coordinator.state.effects import Refused
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.regions import Drill, members_in
from node.errors import Conflict, ThaiyyalError, Unavailable
from node.features.regions import state
from node.features.regions.drills import looking
from node.features.regions.drills.phases import Next, Seen, decide, give_up
from node.features.regions.drills.telling import Telling
from node.features.regions.drills.words import (
    ELECTION_PATIENCE_S,
    PATIENCE_S,
    WORD_EVERY_S,
    Kind,
    Word,
)
from node.links import LinkClass
from node.sites import site_of

log = logging.getLogger(__name__)

LOOK_S: Final = 0.1
"""While a drill runs."""

_conductors: Final[WeakValueDictionary[int, Conductor]] = WeakValueDictionary()


def conductor_of(node: Coordinator) -> Conductor | None:
    """For questions, which are given the coordinator only."""
    return _conductors.get(id(node))


class Conductor:
    """On every node that may lead."""

    def __init__(self, node: Around, coordinator: Coordinator) -> None:
        self._node = node
        self._coordinator = coordinator
        self._wake = asyncio.Event()
        self._beginning: set[asyncio.Task[Drill]] = set()
        self._led_since = math.inf
        self.waits_for = ""
        """What the drill that runs does, for people."""
        coordinator.leader.on_office.append(self._on_office)
        _conductors[id(coordinator)] = self

    def _on_office(self, leads: bool) -> None:
        self._led_since = self._coordinator.cluster_clock.now() if leads else math.inf
        self._wake.set()

    async def begin(self, region: str, for_s: float, by: str, operation: str) -> Drill:
        """Raises NotFound, Conflict, and what a proposal does."""
        leader, node = self._coordinator, self._node
        await leader.read_barrier()
        if (earlier := state.drill_of(leader.state, operation)) is not None:
            return earlier
        try:
            state.check_drill(leader.state, region)
        except Refusal as refused:
            raise refusal_error(Refused(refused.code, refused.message)) from None
        if not leader.is_leading:
            raise Unavailable("the leader is changing; try again in a moment")
        members, voters = leader.members(), node.voters()
        working = _working(node) & {member.id for member in members if member.up}
        if why := looking.why_not_survived(region, members, voters, working):
            raise Conflict(f"the cluster would not survive the loss of {region} now: {why}")
        relied_on = working & voters - {member.id for member in members_in(members, region)}
        command = state.BeginDrill(
            region, for_s, by, node.node_id, tuple(sorted(voters)), tuple(sorted(relied_on)), operation
        )
        beginning = asyncio.create_task(leader.propose(command), name="begin a drill")
        self._beginning.add(beginning)
        beginning.add_done_callback(self._begun)
        return await asyncio.shield(beginning)  # whoever asked may go away: it is led all the same

    def _begun(self, beginning: asyncio.Task[Drill]) -> None:
        self._beginning.discard(beginning)
        if not beginning.cancelled():
            beginning.exception()  # it is the asker's, if that is still there
        self._wake.set()

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            drill = self._coordinator.state.regions.drill
            if drill is not None and self._coordinator.is_leading:
                await self._lead(_Office(self._node, self._coordinator, drill, self._led_since))

    async def _lead(self, office: _Office) -> None:
        try:
            while office.led_since == self._led_since and (drill := office.drill) is not None:
                has_moved = False
                if not self._node.silence.reason:  # else it leads only until it notices
                    with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                        step = await office.next_step(drill)
                        self.waits_for = step.waits_for
                        has_moved = await office.take(drill, step)
                if not has_moved:
                    await asyncio.sleep(LOOK_S)
            await office.leave()
        finally:
            self.waits_for = ""
            office.telling.cancel()


def _working(node: Around) -> set[str]:
    """Members of the log that live and keep up, as the autopilot sees them."""
    standings = node.control().steering.look_again().standings
    return {id for id, standing in standings.items() if standing.working}


class _Office:
    """One drill under one leader."""

    def __init__(self, node: Around, leader: Coordinator, drill: Drill, led_since: float) -> None:
        self._node = node
        self._leader = leader
        self._number = drill.number
        self._region = drill.region
        self._is_inside = node.site.region == drill.region
        self.led_since = led_since
        self.telling = Telling(node.silence.tell)
        self._time = asyncio.get_running_loop().time
        self._confirmed_at = -math.inf  # a majority has followed this node since then
        self._unheard_since: dict[str, float] = {}
        self._tasks: dict[str, int] = {}  # of those that have told them

    @property
    def drill(self) -> Drill | None:
        """While it runs."""
        drill = self._leader.state.regions.drill
        return drill if drill is not None and drill.number == self._number else None

    def _there(self) -> dict[str, bool]:
        """The members of the region, and whether each is up."""
        members = self._leader.state.membership.members.values()
        return {member.id: member.up for member in members_in(members, self._region)}

    async def next_step(self, drill: Drill) -> Next:
        """Raises ThaiyyalError."""
        try:
            return decide(drill, await self._look(drill))
        except ThaiyyalError:
            raise
        except Exception:  # a drill must not end one leader after the other
            log.exception("a drill has failed", extra={"event": "drill.fault", "region": drill.region})
            return give_up(drill, f"a fault of ours; the log of {self._node.node_id} has it")

    async def _look(self, drill: Drill) -> Seen:
        node, leader = self._node, self._leader
        away = await self._away(drill) if drill.phase == "returning" else ()
        there, now = self._there(), leader.cluster_clock.now()
        is_of_phase = self.telling.kind == _WORDS[drill.phase]
        answers = self.telling.answers if is_of_phase else {}
        for id, heard in answers.items():
            if heard.is_silent and id not in self._tasks:
                self._tasks[id] = looking.count_open(leader, heard.tasks) + max(heard.more_tasks, 0)
        self._unheard_since = {
            id: self._unheard_since.get(id, now) for id, is_up in there.items() if is_up and id not in answers
        }
        is_held = drill.writes == "ending"
        heir = leader.state.membership.members.get(drill.leader_before)
        linked = {drill.leader_before, *getattr(answers.get(drill.leader_before), "linked", ())}
        return Seen(
            now=now,
            leader=node.node_id,
            led_since=self.led_since,
            is_inside=self._is_inside,
            voters=node.voters(),
            faltering=looking.faltering(
                drill, leader.state, {node.node_id, *node.silence.linked(LinkClass.RAFT)}
            ),
            change=looking.change_under_way(leader.state),
            write_there=looking.write_out(leader, there) if drill.phase == "preparing" else "",
            write_anywhere=(looking.write_out(leader) or self._own_effect()) if is_held else "",
            unheard={id: now - since for id, since in self._unheard_since.items()},
            spoke={id: heard.why_not for id, heard in answers.items() if heard.why_not},
            tasks=sum(self._tasks.values()),
            have_all_told=self._tasks.keys() >= set(drill.up_before),
            away=away,
            may_lead_again=heir is not None
            and heir.id in node.voters()
            and heir.up
            and not heir.draining
            and site_of(heir.labels).region not in leader.state.regions.drained,
            is_heir_ready=drill.phase == "returning"
            and drill.leader_before in _working(node)
            and all(each.id in linked for each in leader.members() if each.up),
        )

    def _own_effect(self) -> str:
        return next(filter(None, [part.sends() for part in self._node.background.values()]), "")

    async def _away(self, drill: Drill) -> tuple[str, ...]:
        """Those of the region that were up, and of which people would not be told so."""
        views = {view.id: view for view in await self._node.control().members()}
        working = _working(self._node)
        return tuple(
            id
            for id in drill.up_before
            if (view := views.get(id)) is not None
            and (
                (view.status, view.gossip) != ("up", "alive")
                or (view.vote == "voter" and id not in working)
                or self.telling.kind != "speak"
                or id not in self.telling.answers
            )
        )

    async def take(self, drill: Drill, step: Next) -> bool:
        """Has the row changed? Raises ThaiyyalError."""
        if step.say == "be_silent" and self.telling.due(step.say, self._there()):
            await self._confirm()
            if self.drill is not drill:
                return True
        if step.say is not None:
            self._say(step.say, drill)
        if step.hand_over:
            await self._node.control().transfer_leadership(drill.leader_before)
        if step.propose is None:
            return False
        at = self._time()
        moved: Drill = await self._leader.propose(step.propose)
        self._confirmed_at = at
        if moved.phase != drill.phase:
            fields = {"region": moved.region, "phase": moved.phase, "reason": moved.reason}
            log.info("a drill moves on", extra={"event": "drill.moved", **fields})
        return True

    async def _confirm(self) -> None:
        """Nobody is kept silent by a leader that could not end it. Raises ThaiyyalError."""
        if (at := self._time()) - self._confirmed_at > WORD_EVERY_S / 2:
            await self._leader.read_barrier()
            if not self._leader.is_leading:  # a follower's barrier is confirmed by another leader
                raise Unavailable("this node does not lead any more")
            self._confirmed_at = at

    def _say(self, kind: Kind, drill: Drill | None = None) -> None:
        there = self._there()
        word = Word(self._number, self._region, self._node.watch.term, kind)
        if kind == "be_silent" and drill is not None and drill.until is not None:
            word = Word(
                word.number,
                word.region,
                word.term,
                kind,
                left_s=min(max(drill.until - self._leader.cluster_clock.now(), 0.0), drill.for_s),
                patience_s=ELECTION_PATIENCE_S if self._is_inside else PATIENCE_S,
                inside=tuple(there),
                wants_tasks=drill.tasks_repeated is None,
            )
        told = set(there)
        if drill is not None and drill.phase == "returning":
            told.add(drill.leader_before)  # wherever it stands: its answer says whether it could lead again
        self.telling.say(word, told, have_told_tasks=self._tasks)

    async def leave(self) -> None:
        """A leader outside that has lost its office may have lost its majority: the silent are to know at once."""
        if self.telling.kind == "be_silent" and not self._is_inside:
            self._say("speak")
            await self.telling.finish()


_WORDS: Final[dict[str, Kind]] = {"preparing": "get_ready", "silent": "be_silent", "returning": "speak"}
