"""The leader's side of a drill: observes the cluster, calls `phases.decide`, and performs the action.

The controller sleeps while there is no drill.
"""

from __future__ import annotations

import asyncio
import logging
import math
from contextlib import suppress
from typing import Final
from weakref import WeakValueDictionary

from node.cluster.background import NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.pending_call import refusal_error
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.refusal import Refusal
from node.errors import Conflict, ThaiyyalError, Unavailable
from node.features.regions import state
from node.features.regions.drills import safety_checks
from node.features.regions.drills.messenger import DrillMessenger
from node.features.regions.drills.phases import DrillAction, DrillObservation, decide, give_up
from node.features.regions.drills.protocol import (
    ELECTION_LEASE_S,
    LEASE_S,
    RENEW_INTERVAL_S,
    DrillMessage,
    DrillMessageKind,
)
from node.features.regions.drills.simulated_partition import SimulatedPartition
from node.features.regions.partition_survey import PartitionSurvey
from node.features.regions.rows import Drill, RegionTables, members_in
from node.identity.sites import site_of
from node.peers import TrafficClass
from node.supervision.supervisor import report_fault

log = logging.getLogger(__name__)

POLL_INTERVAL_S: Final = 0.1
"""The interval between checks while a drill is running."""

_controllers: Final[WeakValueDictionary[int, DrillController]] = WeakValueDictionary()


def drill_controller_of(node: Coordinator) -> DrillController | None:
    """Return a coordinator's drill controller. Leader requests need this, because they get only the coordinator."""
    return _controllers.get(id(node))


class DrillController:
    """Runs drills while this node is the leader. Every node that can lead has one."""

    def __init__(self, node: NodeContext, coordinator: Coordinator, partition: SimulatedPartition) -> None:
        self._node = node
        self._partition = partition
        self._coordinator = coordinator
        self._wake = asyncio.Event()
        self._start_tasks: set[asyncio.Task[Drill]] = set()
        self._led_since = math.inf
        self.waits_for = ""
        """A user-facing description of what the running drill is waiting for."""
        coordinator.leader.on_leadership_change.append(self._on_leadership_change)
        _controllers[id(coordinator)] = self

    def _on_leadership_change(self, leads: bool) -> None:
        self._led_since = self._coordinator.cluster_clock.now() if leads else math.inf
        self._wake.set()

    async def start(self, region: str, for_s: float, by: str, operation: str) -> Drill:
        """Start a drill if the cluster would survive it. Raises `NotFound`, `Conflict` and proposal errors."""
        leader, node = self._coordinator, self._node
        await leader.commands.read_barrier()
        if (earlier := state.drill_of(leader.state, operation)) is not None:
            return earlier
        try:
            state.check_drill(leader.state, region)
        except Refusal as refused:
            raise refusal_error(CommandRefused(refused.code, refused.message)) from None
        needed_by_partitions = await leader.singleton(PartitionSurvey).check_drill(region)
        if not leader.is_leading:
            raise Unavailable("the leader is changing; try again in a moment")
        members, voters = leader.cluster.members(), node.voters()
        working = _healthy_members(node) & {member.id for member in members if member.up}
        if why := safety_checks.why_not_survived(region, members, voters, working):
            raise Conflict(f"the cluster would not survive the loss of {region} now: {why}")
        relied_on = working & voters - {member.id for member in members_in(members, region)}
        relied_on |= needed_by_partitions
        command = state.StartDrill(
            region, for_s, by, node.node_id, tuple(sorted(voters)), tuple(sorted(relied_on)), operation
        )
        task: asyncio.Task[Drill] = asyncio.create_task(
            leader.commands.propose(command), name="begin a drill"
        )
        self._start_tasks.add(task)
        task.add_done_callback(self._on_started)
        return await asyncio.shield(task)  # The drill must run even if the caller disconnects.

    def _on_started(self, task: asyncio.Task[Drill]) -> None:
        self._start_tasks.discard(task)
        if not task.cancelled():
            task.exception()  # The caller handles the error, if it is still waiting.
        self._wake.set()

    async def run(self) -> None:
        """Run drills until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            drill = RegionTables(self._coordinator.state).drill
            if drill is not None and self._coordinator.is_leading:
                await self._lead(
                    _DrillSession(self._node, self._coordinator, self._partition, drill, self._led_since)
                )

    async def _lead(self, session: _DrillSession) -> None:
        try:
            while session.led_since == self._led_since and (drill := session.drill) is not None:
                has_moved = False
                if not self._partition.reason:  # An isolated leader is about to step down.
                    with suppress(ThaiyyalError):  # The next pass or the next leader retries.
                        step = await session.next_step(drill)
                        self.waits_for = step.waits_for
                        has_moved = await session.perform(drill, step)
                if not has_moved:
                    await asyncio.sleep(POLL_INTERVAL_S)
            await session.leave()
        finally:
            self.waits_for = ""
            session.messenger.cancel()


def _healthy_members(node: NodeContext) -> set[str]:
    """Return the Raft members that are alive and caught up, according to the autopilot."""
    statuses = node.control().membership.observe_now().health
    return {id for id, status in statuses.items() if status.working}


class _DrillSession:
    """The state of one drill during one leadership term."""

    def __init__(
        self,
        node: NodeContext,
        leader: Coordinator,
        partition: SimulatedPartition,
        drill: Drill,
        led_since: float,
    ) -> None:
        self._node = node
        self._partition = partition
        self._leader = leader
        self._number = drill.number
        self._region = drill.region
        self._is_inside = node.site.region == drill.region
        self.led_since = led_since
        self.messenger = DrillMessenger(self._partition.send)
        self._time = asyncio.get_running_loop().time
        self._confirmed_at = -math.inf  # When a majority last confirmed this leader.
        self._unheard_since: dict[str, float] = {}
        self._tasks: dict[str, int] = {}  # The open task count of each node that has reported.

    @property
    def drill(self) -> Drill | None:
        """The drill's current row, or None once it has ended."""
        drill = RegionTables(self._leader.state).drill
        return drill if drill is not None and drill.number == self._number else None

    def _region_members(self) -> dict[str, bool]:
        """Return whether each member of the region is up, by ID."""
        members = self._leader.state.membership.members.values()
        return {member.id: member.up for member in members_in(members, self._region)}

    async def next_step(self, drill: Drill) -> DrillAction:
        """Observe the cluster, and return the next action. Raises `ThaiyyalError`."""
        try:
            return decide(drill, await self._observe(drill))
        except ThaiyyalError:
            raise
        except Exception as error:  # The drill must end, so that its region returns.
            report_fault(error)
            log.exception("a drill failed", extra={"event": "drill.fault", "region": drill.region})
            return give_up(drill, f"an internal error occurred; see the log of {self._node.node_id}")

    async def _observe(self, drill: Drill) -> DrillObservation:
        node, leader = self._node, self._leader
        away = await self._not_rejoined(drill) if drill.phase == "returning" else ()
        in_partitions, leads_partition = "", False
        if drill.phase == "preparing" or (drill.phase == "returning" and drill.writes != "free"):
            in_partitions, leads_partition = await leader.singleton(PartitionSurvey).observe_drill(drill)
        # The voters of other partitions have no Raft connection to this node, unless they also vote here.
        others = {*self._partition.connected_peers(TrafficClass.TASK)} - node.voters()
        region_members, now = self._region_members(), leader.cluster_clock.now()
        is_current_phase = self.messenger.kind == _MESSAGE_KINDS[drill.phase]
        responses = self.messenger.responses if is_current_phase else {}
        for id, response in responses.items():
            if response.is_silent and id not in self._tasks:
                self._tasks[id] = safety_checks.count_unreported_tasks(leader, response.tasks) + max(
                    response.more_tasks, 0
                )
        self._unheard_since = {
            id: self._unheard_since.get(id, now)
            for id, is_up in region_members.items()
            if is_up and id not in responses
        }
        is_paused = drill.writes == "ending"
        previous_leader = leader.state.membership.members.get(drill.leader_before)
        connected = {drill.leader_before, *getattr(responses.get(drill.leader_before), "linked", ())}
        return DrillObservation(
            now=now,
            leader=node.node_id,
            led_since=self.led_since,
            is_inside=self._is_inside,
            leads_partition=leads_partition,
            in_partitions=in_partitions,
            voters=node.voters(),
            faltering=safety_checks.failure_elsewhere(
                drill,
                leader.state,
                {node.node_id, *others, *self._partition.connected_peers(TrafficClass.RAFT)},
            ),
            change=safety_checks.pending_cluster_change(leader.state),
            write_there=safety_checks.pending_write(leader, region_members)
            if drill.phase == "preparing"
            else "",
            write_anywhere=(safety_checks.pending_write(leader) or self._leader_side_effect())
            if is_paused
            else "",
            unheard={id: now - since for id, since in self._unheard_since.items()},
            spoke={id: response.why_not for id, response in responses.items() if response.why_not},
            tasks=sum(self._tasks.values()),
            have_all_reported=self._tasks.keys() >= set(drill.up_before),
            away=away,
            may_lead_again=previous_leader is not None
            and previous_leader.id in node.voters()
            and previous_leader.up
            and not previous_leader.draining
            and site_of(previous_leader.labels).region not in RegionTables(leader.state).drained,
            is_heir_ready=drill.phase == "returning"
            and drill.leader_before in _healthy_members(node)
            and all(each.id in connected for each in leader.cluster.members() if each.up),
        )

    def _leader_side_effect(self) -> str:
        return next(filter(None, [part.unrecorded_sends() for part in self._node.background.values()]), "")

    async def _not_rejoined(self, drill: Drill) -> tuple[str, ...]:
        """Return the region's nodes that were up before the drill, and are not yet reported as healthy again."""
        views = {view.id: view for view in await self._node.control().members()}
        working = _healthy_members(self._node)
        return tuple(
            id
            for id in drill.up_before
            if (view := views.get(id)) is not None
            and (
                (view.status, view.gossip) != ("up", "alive")
                or (view.vote == "voter" and id not in working)
                or self.messenger.kind != "speak"
                or id not in self.messenger.responses
            )
        )

    async def perform(self, drill: Drill, step: DrillAction) -> bool:
        """Perform an action, and return whether the drill's row has changed. Raises `ThaiyyalError`."""
        if step.send == "be_silent" and self.messenger.due(step.send, self._region_members()):
            await self._confirm_leadership()
            if self.drill is not drill:
                return True
        if step.send is not None:
            self._send(step.send, drill)
        if step.hand_over:
            await self._node.control().transfer_leadership(drill.leader_before)
        if step.propose is None:
            return False
        at = self._time()
        moved: Drill = await self._leader.commands.propose(step.propose)
        self._confirmed_at = at
        if moved.phase != drill.phase:
            fields = {"region": moved.region, "phase": moved.phase, "reason": moved.reason}
            log.info("a drill has advanced", extra={"event": "drill.moved", **fields})
        return True

    async def _confirm_leadership(self) -> None:
        """Confirm that this node still has a majority. Raises `ThaiyyalError`.

        A leader that could not commit the end of the drill must not extend the isolation.
        """
        if (at := self._time()) - self._confirmed_at > RENEW_INTERVAL_S / 2:
            await self._leader.commands.read_barrier()
            if not self._leader.is_leading:  # A follower's barrier is confirmed by another leader.
                raise Unavailable("this node is no longer the leader")
            self._confirmed_at = at

    def _send(self, kind: DrillMessageKind, drill: Drill | None = None) -> None:
        region_members = self._region_members()
        message = DrillMessage(self._number, self._region, self._node.watch.term, kind)
        if kind == "be_silent" and drill is not None and drill.until is not None:
            message = DrillMessage(
                message.number,
                message.region,
                message.term,
                kind,
                left_s=min(max(drill.until - self._leader.cluster_clock.now(), 0.0), drill.for_s),
                patience_s=ELECTION_LEASE_S if self._is_inside else LEASE_S,
                inside=tuple(region_members),
                wants_tasks=drill.tasks_repeated is None,
            )
        recipients = set(region_members)
        if drill is not None and drill.phase == "returning":
            # In any region: its response shows whether it could lead again.
            recipients.add(drill.leader_before)
        self.messenger.send(message, recipients, have_reported_tasks=self._tasks)

    async def leave(self) -> None:
        """Tell the isolated nodes to rejoin at once if a leader outside the region steps down.

        That leader may have lost its majority.
        """
        if self.messenger.kind == "be_silent" and not self._is_inside:
            self._send("speak")
            await self.messenger.finish()


_MESSAGE_KINDS: Final[dict[str, DrillMessageKind]] = {
    "preparing": "get_ready",
    "silent": "be_silent",
    "returning": "speak",
}
