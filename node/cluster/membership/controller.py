"""The leader's control loop, which manages the voters, the cluster feature level and leadership transfers.

A `VoterPolicy` makes the decisions. This module carries them out one at a time, and observes the cluster again before
each. It holds no state that the next leader would need.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Callable, Collection
from typing import Final

from node.cluster.control_settings import ControlSettings
from node.cluster.interfaces import MembershipStore, RaftControl
from node.cluster.membership.autopilot import (
    Action,
    AutopilotDecision,
    AutopilotMemory,
    HandOver,
    Learn,
    Promote,
    Readdress,
    Remove,
    observe,
    record_failure,
)
from node.cluster.membership.observer import ClusterObserver
from node.cluster.membership.voter_policy import VoterPolicy
from node.errors import ThaiyyalError
from node.system.beat import until_beat
from raft import errors as log_errors

log = logging.getLogger(__name__)

ACTIONS_PER_CHECK_MAX: Final = 16
"""The maximum number of consecutive actions. They run without a pause, as fast as Raft accepts them."""
IDLE_INTERVALS: Final = 5
"""The intervals between checks while Raft is idle and nothing is pending. All Raft members are responsive then."""
WITNESS_POLL_S: Final = 0.01
"""The interval at which an elected witness looks for a caught-up voter. The cluster is stalled until it finds one."""
_NOTHING_TO_DO: Final = AutopilotDecision(None, "")


class MembershipController:
    """Runs the autopilot and carries out its actions while this node leads."""

    def __init__(
        self,
        *,
        coordinator: MembershipStore | None,
        observer: ClusterObserver,
        settings: ControlSettings,
        clock: Callable[[], float],
        policy: VoterPolicy,
    ) -> None:
        self._policy = policy
        self._coordinator = coordinator
        self._observer = observer
        self._settings = settings
        self._clock = clock
        self._log: RaftControl | None = None
        self._memory = AutopilotMemory()
        self._wake = asyncio.Event()
        self._is_poked = False
        self._healthy_disks: asyncio.Queue[Collection[str]] = asyncio.Queue(1)
        self._successors: list[str] = []  # from the last check, while the disk is full
        self._full_since: float | None = None
        self._stepped_down_at = float("-inf")
        self.last_decision = _NOTHING_TO_DO

    def attach_log(self, log: RaftControl) -> None:
        """Attach the opened Raft log, after which this node can lead."""
        self._log = log

    def poke(self) -> None:
        """Trigger a check now instead of at the next interval."""
        self._is_poked = True
        self._wake.set()

    def leads(self) -> bool:
        """Return whether this node leads and its state has caught up."""
        return (
            self._log is not None
            and self._log.is_leader
            and self._coordinator is not None
            and self._coordinator.is_leading
        )

    def is_full(self) -> bool:
        """Return whether this node's disk is too full for the log or the stores."""
        log_full = self._log is not None and self._log.status().storage_full
        return log_full or (self._coordinator is not None and self._coordinator.storage_problem is not None)

    def relief_s(self) -> float | None:
        """Return the seconds until a voter with free space takes over from this full node, or None if none
        will soon.
        """
        now, full_since = self._clock(), self._full_since
        if full_since is None:  # newly full: check now, and then every second
            self.poke()
            full_since, self._successors = now, self._observer.successors(self.observe_now())
        if not self._successors or now < self._stepped_down_at + self._settings.full_pause_s:
            return None
        patience_s = max(full_since + self._settings.full_patience_s - now, 0.0)
        return patience_s + self._settings.autopilot.interval_s

    def observe_now(self) -> AutopilotMemory:
        """Return the autopilot's memory updated with a fresh observation, without storing it."""
        return observe(self._observer.cluster_now(), self._memory, self._clock(), self._settings.autopilot)

    def on_slow_disk(self, healthy: Collection[str]) -> None:
        """Request a leadership transfer to one of the `healthy` voters. Raft repeats this while the disk is slow."""
        with contextlib.suppress(asyncio.QueueFull):
            self._healthy_disks.put_nowait(healthy)

    async def _step_down_when_slow(self) -> None:
        """Carry out the requests of `on_slow_disk`. The regular checks cannot, because they wait for the log."""
        while True:
            healthy = await self._healthy_disks.get()
            if await self.step_down(self._settings.action_timeout_s, among=healthy):
                log.warning(
                    "this node's disk is slow; leadership was transferred to a voter with a healthy disk",
                    extra={"event": "cluster.slow_disk"},
                )
                # If the leader's own load is the cause, the voters would otherwise pass leadership around.
                await asyncio.sleep(self._settings.full_pause_s)
                self._healthy_disks = asyncio.Queue(1)

    async def step_down(self, timeout_s: float, *, among: Collection[str] | None = None) -> bool:
        """Transfer leadership to a working voter, and return whether this node no longer leads.

        `among` limits the choice of voters. This never raises, because a shutdown continues either way.
        """
        deadline = self._clock() + timeout_s
        tried: set[str] = set()
        while self._log is not None and self._log.is_leader:
            successors = [
                successor
                for successor in self._observer.successors(self.observe_now())
                if successor not in tried and (among is None or successor in among)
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
                    "the leadership transfer failed",
                    extra={
                        "event": "cluster.step_down_failed",
                        "member": successors[0],
                        "reason": str(error),
                    },
                )
        return True

    async def run(self) -> None:
        """Check every `interval_s`, or less often when idle, and act while this node leads. Runs until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._step_down_when_slow(), name="cluster-slow-disk")
            await self._check_repeatedly()

    async def _check_repeatedly(self) -> None:
        while True:
            self._is_poked = False
            if self.leads():
                await self._raise_level()
                await self._reconcile()
                await self._step_down_when_full()
                if self.leads():
                    with contextlib.suppress(TimeoutError):  # retried at the next check
                        async with asyncio.timeout(self._settings.action_timeout_s):
                            await self._policy.after_check(self._memory)
            elif self._settings.is_witness:
                await self._step_down_as_witness()
            else:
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
            if self._full_since is not None or self.is_full():  # a full log also appears idle
                return

    async def _reconcile(self) -> None:
        """Check and act repeatedly, until no action is due."""
        for _ in range(ACTIONS_PER_CHECK_MAX):
            if not self.leads():
                return
            self._check()
            action = self.last_decision.action
            if action is None or not await self._act(action):
                return

    def _check(self) -> None:
        assert self._log is not None
        at = self._clock()
        now = self._observer.cluster_now()
        self._memory = observe(now, self._memory, at, self._settings.autopilot)
        term = self._log.status().term
        decision = self._policy.decide(now, self._memory, at, term)
        decision = self._policy.balancer.adjust(decision, now, self._memory, at, term)
        if decision.action is not None or decision.next != self.last_decision.next:
            log.debug("autopilot", extra={"event": "cluster.autopilot", "next": decision.next})
        self.last_decision = decision

    async def _step_down_as_witness(self) -> None:
        """Transfer leadership away from this witness, which was elected because only it had the latest entries.

        A witness never acts as leader, so the cluster makes no progress until the transfer.
        """
        tried: Counter[str] = Counter()
        while self._log is not None and self._log.is_leader:
            now = self._observer.cluster_now()
            successors = self._policy.successors_of_witness(now, self._log.status().last_index)
            if successors:
                successor = min(successors, key=tried.__getitem__)
                tried[successor] += 1
                self.last_decision = AutopilotDecision(
                    HandOver(successor),
                    f"transferring leadership to {successor}, because this node is a witness",
                )
                if await self._act(HandOver(successor)):
                    break
            await asyncio.sleep(WITNESS_POLL_S)
        self._memory, self.last_decision = AutopilotMemory(), _NOTHING_TO_DO

    async def _act(self, action: Action) -> bool:
        """Carry out one action, and return whether it succeeded. The next check handles a failure."""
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
                "the Raft membership change failed",
                extra={"event": "cluster.autopilot_refused", "reason": str(error), **log_fields},
            )
            return False
        log.info("the Raft membership changed", extra={"event": "cluster.autopilot_acted", **log_fields})
        return True

    async def _raise_level(self) -> None:
        """Raise the cluster feature level once every member supports a higher one."""
        assert self._coordinator is not None
        try:
            if await self._coordinator.cluster.raise_level():
                level = self._coordinator.state.level
                log.info(
                    "the cluster feature level was raised",
                    extra={"event": "cluster.level_raised", "feature_level": level},
                )
        except ThaiyyalError as error:  # a member has just joined, or this node no longer leads
            log.info(
                "the cluster feature level cannot be raised now",
                extra={"event": "cluster.level_kept", "reason": error.message},
            )

    async def _step_down_when_full(self) -> None:
        """Transfer leadership to a voter with free space, because a leader with a full disk rejects every start."""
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
                "this node's disk is full, and the leadership transfer failed",
                extra={**log_fields, "reason": str(error)},
            )
            return
        finally:
            self._stepped_down_at = self._clock()
        log.warning(
            "this node's disk is full; leadership was transferred to a voter with free disk space",
            extra=log_fields,
        )
