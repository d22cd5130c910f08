"""What a leader does for the cluster unasked: who votes, the feature level, and when another should lead.

`autopilot.py` decides who votes, as a pure function, and with regions `spreading.py`; here their decisions are carried
out, one at a time, each after a look at what is so by then. Nothing is kept that another leader would need.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Callable
from typing import Final

from node.beat import until_beat
from node.cluster.control_settings import ControlSettings
from node.cluster.interfaces import MembershipStore, RaftControl
from node.cluster.membership.autopilot import (
    Action,
    AutopilotDecision,
    AutopilotMemory,
    ClusterObservation,
    HandOver,
    Learn,
    Promote,
    Readdress,
    Remove,
    decide,
    observe,
    record_failure,
)
from node.cluster.membership.observer import ClusterObserver
from node.cluster.regions import leader_placement, region_autopilot
from node.cluster.regions.planner import RegionPlanner
from node.errors import ThaiyyalError
from raft import errors as log_errors

log = logging.getLogger(__name__)

ACTIONS_PER_CHECK_MAX: Final = 16
"""Each action is followed by another look at once: two promotions follow each other as fast as the log takes them."""
IDLE_INTERVALS: Final = 5
"""One in so many looks is taken while the log rests and nothing is left to do: all its members answer then."""
WITNESS_POLL_S: Final = 0.01
"""Between two looks of an elected witness for a voter that has its entries: nothing is decided meanwhile."""
_NOTHING_TO_DO: Final = AutopilotDecision(None, "")


class MembershipController:
    """On every node that may lead; elsewhere it has nothing to do."""

    def __init__(
        self,
        *,
        coordinator: MembershipStore | None,
        observer: ClusterObserver,
        settings: ControlSettings,
        clock: Callable[[], float],
        region_planner: RegionPlanner | None,
    ) -> None:
        self._region_planner = region_planner
        self._waits = region_autopilot.PlacementTimers()
        self._spread: ClusterObservation | None = None  # at the last look, if it showed regions
        self._term = 0  # of what is remembered about regions
        self.plans: tuple[str, ...] = ()
        """What waits for a quiet time, in words."""
        self._coordinator = coordinator
        self._observer = observer
        self._settings = settings
        self._clock = clock
        self._log: RaftControl | None = None
        self._memory = AutopilotMemory()
        self._wake = asyncio.Event()
        self._is_poked = False
        self._successors: list[str] = []  # at the last look, while the disk is full
        self._full_since: float | None = None
        self._stepped_down_at = float("-inf")
        self.last_decision = _NOTHING_TO_DO

    def attach_log(self, log: RaftControl) -> None:
        """The log is open: from now on this node may lead."""
        self._log = log

    def poke(self) -> None:
        """Something has changed that the autopilot may want to see before the second is over."""
        self._is_poked = True
        self._wake.set()

    def leads(self) -> bool:
        """Does this node lead, with a state that has caught up?"""
        return (
            self._log is not None
            and self._log.is_leader
            and self._coordinator is not None
            and self._coordinator.is_leading
        )

    def is_full(self) -> bool:
        """Can this node's disk take nothing more, for the log or for the stores?"""
        log_full = self._log is not None and self._log.status().storage_full
        return log_full or (self._coordinator is not None and self._coordinator.storage_problem is not None)

    def relief_s(self) -> float | None:
        """In how many seconds a voter with room leads instead, should this node's disk be full. None: not soon."""
        now, full_since = self._clock(), self._full_since
        if full_since is None:  # news: it is looked at now, and each second from here on
            self.poke()
            full_since, self._successors = now, self._observer.successors(self.observe_now())
        if not self._successors or now < self._stepped_down_at + self._settings.full_pause_s:
            return None
        patience_s = max(full_since + self._settings.full_patience_s - now, 0.0)
        return patience_s + self._settings.autopilot.interval_s

    def observe_now(self) -> AutopilotMemory:
        """What is so now, without keeping it."""
        return observe(self._observer.cluster_now(), self._memory, self._clock(), self._settings.autopilot)

    async def step_down(self, timeout_s: float) -> bool:
        """Before this node stops: hand leadership to a voter that works. True when it does not lead any more. Never
        raises: a stop goes on without."""
        deadline = self._clock() + timeout_s
        tried: set[str] = set()
        while self._log is not None and self._log.is_leader:
            successors = [
                successor
                for successor in self._observer.successors(self.observe_now())
                if successor not in tried
            ]
            left_s = deadline - self._clock()
            if not successors or left_s <= 0:
                return False
            tried.add(successors[0])
            try:
                async with asyncio.timeout(left_s):
                    await self._log.transfer_leadership(successors[0])
            except (TimeoutError, log_errors.RaftError) as error:
                log.info(
                    "leadership was not taken over",
                    extra={
                        "event": "cluster.step_down_failed",
                        "member": successors[0],
                        "reason": str(error),
                    },
                )
        return True

    async def run(self) -> None:
        """Until cancelled: look every `interval_s`, less often at rest, and act while this node leads."""
        while True:
            self._is_poked = False
            if self.leads():
                await self._raise_level()
                await self._reconcile()
                await self._step_down_when_full()
                if self._spread is not None:
                    await self._update_regions(self._spread)
            elif self._settings.is_witness:
                await self._step_down_as_witness()
            else:
                self._spread = None
                self._memory = AutopilotMemory()
                self._full_since = None
                self.last_decision = _NOTHING_TO_DO
            await self._until_next_check()

    async def _until_next_check(self) -> None:
        for _ in range(IDLE_INTERVALS):
            if self._is_poked:
                return
            self._wake.clear()
            await until_beat(self._settings.autopilot.interval_s, unless=self._wake)
            if self._log is None or not self._log.rests or self.last_decision != _NOTHING_TO_DO:
                return
            if self._full_since is not None or self.is_full():  # a log rests when it can take nothing, too
                return

    async def _reconcile(self) -> None:
        """Look and act until there is nothing to do at once."""
        for _ in range(ACTIONS_PER_CHECK_MAX):
            if not self.leads():
                return
            self._check()
            action = self.last_decision.action
            if action is None or not await self._act(action):
                return

    def _check(self) -> None:
        at = self._clock()
        now = self._observer.cluster_now()
        settings = self._settings.autopilot
        self._memory = observe(now, self._memory, at, settings)
        if (regions := self._observer.regions_now(now)) is None:
            decision = decide(now, self._memory, at, settings)
            self._spread, self.plans = None, ()
            if self._memory.voters == 1:
                self._note_alone(at)
        else:
            self._begin_term()
            result = region_autopilot.decide(now, regions, self._memory, self._waits, at, settings)
            decision, self._waits, self.plans = result
            self._spread = now
        if decision.action is not None or decision.next != self.last_decision.next:
            log.debug("autopilot", extra={"event": "cluster.autopilot", "next": decision.next})
        self.last_decision = decision

    def _note_alone(self, at: float) -> None:
        """The first node of another region may be about to join."""
        self._begin_term()
        self._waits = region_autopilot.PlacementTimers(alone_at=at)

    def _begin_term(self) -> None:
        """Quiet times count from this leader's election."""
        assert self._log is not None
        assert self._region_planner is not None
        if (term := self._log.status().term) != self._term:
            self._term, self._waits = term, region_autopilot.PlacementTimers()
            self._region_planner.reset()

    async def _update_regions(self, now: ClusterObservation) -> None:
        assert self._region_planner is not None
        with contextlib.suppress(TimeoutError):  # the next look tries again
            async with asyncio.timeout(self._settings.action_timeout_s):
                if self.leads():
                    await self._region_planner.update_home(now, self._memory)
                    await self._region_planner.measure(now)

    async def _step_down_as_witness(self) -> None:
        """It was elected because it alone had the newest entries. It takes no office, so nothing is decided until
        another leads."""
        tried: Counter[str] = Counter()
        while self._log is not None and self._log.is_leader:
            now = self._observer.cluster_now()
            regions = self._observer.regions_now(now) or leader_placement.RegionObservation()
            successors = leader_placement.successors_of_witness(now, regions, self._log.status().last_index)
            if successors:
                successor = min(successors, key=tried.__getitem__)
                tried[successor] += 1
                self.last_decision = AutopilotDecision(
                    HandOver(successor), f"hands leadership to {successor}: this is a witness"
                )
                if await self._act(HandOver(successor)):
                    break
            await asyncio.sleep(WITNESS_POLL_S)
        self._memory, self.last_decision = AutopilotMemory(), _NOTHING_TO_DO

    async def _act(self, action: Action) -> bool:
        """Carry out one decision. False: it did not come about; the next look says what then."""
        assert self._log is not None
        log_fields = {
            "action": type(action).__name__,
            "member": action.node_id,
            "next": self.last_decision.next,
        }
        try:
            async with asyncio.timeout(self._settings.action_timeout_s):
                match action:
                    case Promote(node_id):
                        await self._log.promote(node_id)
                    case Remove(node_id):
                        await self._log.remove(node_id)
                    case Learn(node_id, address) | Readdress(node_id, address):
                        await self._log.add_learner(node_id, address)
                    case HandOver(node_id):
                        await self._log.transfer_leadership(node_id)
        except (TimeoutError, log_errors.RaftError) as error:
            self._memory = record_failure(self._memory, action, self._clock())
            log.info(
                "a change of the log's members did not come about",
                extra={"event": "cluster.autopilot_refused", "reason": str(error), **log_fields},
            )
            return False
        log.info("the log's members changed", extra={"event": "cluster.autopilot_acted", **log_fields})
        return True

    async def _raise_level(self) -> None:
        """Once every member speaks a higher feature level, it is the cluster's."""
        assert self._coordinator is not None
        try:
            if await self._coordinator.raise_level():
                level = self._coordinator.cluster_level()
                log.info(
                    "the feature level is raised",
                    extra={"event": "cluster.level_raised", "feature_level": level},
                )
        except ThaiyyalError as error:  # a member came meanwhile, or this node does not lead any more
            log.info(
                "the feature level is not raised now",
                extra={"event": "cluster.level_kept", "reason": error.message},
            )

    async def _step_down_when_full(self) -> None:
        """A leader without room on its disk refuses every start; a voter with room would not."""
        at = self._clock()
        if not self.leads() or not self.is_full():
            self._full_since = None
            return
        self._successors = self._observer.successors(self.observe_now())
        self._full_since = at if self._full_since is None else self._full_since
        if (
            at - self._full_since < self._settings.full_patience_s
            or at < self._stepped_down_at + self._settings.full_pause_s
        ):
            return
        if not self._successors:
            return
        assert self._log is not None
        log_fields = {"event": "cluster.gives_way", "to": self._successors[0]}
        try:
            async with asyncio.timeout(self._settings.action_timeout_s):
                await self._log.transfer_leadership(self._successors[0])
        except (TimeoutError, log_errors.RaftError) as error:
            log.warning(
                "leadership did not move from a full disk", extra={**log_fields, "reason": str(error)}
            )
            return
        finally:
            self._stepped_down_at = self._clock()
        log.warning("this node's disk is full; leadership went to a voter with room", extra=log_fields)
