"""Manages the sandboxed runners of a pool, and the tasks that wait for them.

    task ──► the lane of its profile ──► a runner of that lane
                    └── needs a runner ──► slot_allocator.py ──► a spare runner, or a new one

Nothing is started until a task needs a sandbox. From then on, a few unassigned runners wait as spares. A lane grows
by the same rules as a group of shared runners. Once a runner has a task, the pool handles it like any other task.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from node.supervision.framing import encode_frame
from node.system import clocks
from node.worker.broker.access_broker import AccessBroker
from node.worker.messages import TaskOutcome, ToReturn
from node.worker.sandbox.builder import SandboxBuilder
from node.worker.sandbox.profiles import (
    SandboxPolicy,
    SandboxProfile,
    SandboxWorkload,
    sandbox_policy_for,
    sandbox_profile_for,
    workload_of,
)
from node.worker.sandbox.sandboxed_runner import SandboxedRunner
from node.worker.sandbox.slot_allocator import SandboxSlot, SlotRequest, allocate_slots
from node.worker.sandbox.socket_handoff import ports_max
from node.worker.scheduling.backlog import TaskBacklog
from node.worker.scheduling.dispatch import Dispatch, SegmentProfile
from node.worker.scheduling.runner_group import wanted_runners
from node.worker.settings import WorkerSettings
from node.worker.shared_limit import SharedLimit
from node.worker.supervision.child_process import LaunchSpec
from node.worker.supervision.runner_slot import KillReason, LostRunner, RunnerSlot
from node.worker.supervision.supervisor import RunnerOwner, SupervisorEvents, log_loss

log = logging.getLogger("thaiyyal.worker")

CHECK_INTERVAL_S: Final = 0.25
_REMEMBERED_MAX: Final = 4096
NOT_PROBED: Final = "the node is still starting"


@dataclass(slots=True, eq=False)
class SandboxLane:
    """The queued tasks and the runners of one sandbox profile."""

    profile: SandboxProfile
    policy: SandboxPolicy  # the policy under which its tasks were routed
    example: SandboxWorkload  # the workload of one of its tasks
    backlog: TaskBacklog = field(default_factory=TaskBacklog)
    handles: list[SandboxedRunner] = field(default_factory=list)
    wanted: int = 0  # the number of runners that it could use
    grows_from: float = 0.0  # earliest time to add a runner after a failed start

    def active_runners(self) -> list[RunnerSlot]:
        """Return the runners that accept tasks or are starting."""
        return [each.runner for each in self.handles if not each.is_ending and not each.runner.is_leaving]


class SandboxPool:
    """Owns the lanes and their sandboxed runners. Without an access broker, no task is sandboxed."""

    def __init__(
        self,
        settings: WorkerSettings,
        access_broker: AccessBroker | None,
        pool: SupervisorEvents,
        *,
        slots: Callable[[], int],
        assign: Callable[[RunnerSlot, list[Dispatch]], None],
        again: Callable[[list[Dispatch]], None],
        finish: Callable[[Dispatch, TaskOutcome], None],
    ) -> None:
        """Create the pool. `again` receives the tasks that must be routed again."""
        self.unavailable_reason = NOT_PROBED
        """The reason why this node cannot run sandboxes, or "" if it can."""
        self.runners_started = self.runners_lost = 0
        self.limit: Final = SharedLimit(lambda: len(self.runners()))
        self._settings = settings
        self._access_broker = access_broker
        self._pool = pool
        self._slots = slots
        self._assign = assign
        self._requeue = again
        self._finish = finish
        self._lanes: dict[SandboxProfile, SandboxLane] = {}
        self._lane_of: dict[tuple[str, str, SegmentProfile | None, bool], SandboxLane] = {}
        """Caches the lane for each kind of task. It may be stale, so policies are checked before assignment."""
        self.ready_lanes: dict[SandboxLane, None] = {}  # lanes with both tasks and runners
        self._unserved: dict[SandboxLane, None] = {}  # lanes with tasks but no runner, oldest first
        self._crowded: dict[SandboxLane, None] = {}  # lanes that could use another runner
        self._spares: list[SandboxedRunner] = []
        self._needed_at = self._reserve_from = 0.0
        self._is_rebalance_scheduled = self._is_closing = False
        self._timer: asyncio.TimerHandle | None = None
        self._runner_exited = asyncio.Event()

    async def probe(self) -> None:
        """Test whether sandboxes work, and set `unavailable_reason`. Tasks are rejected until then."""
        if self._access_broker is not None:
            self._builder = SandboxBuilder(self._settings)
            self.unavailable_reason = await self._builder.probe()

    def use_probe_of(self, other: SandboxPool) -> None:
        """Take the result of `probe` from another pool of this node, which hides the same paths."""
        self._builder, self.unavailable_reason = other._builder, other.unavailable_reason

    async def close(self) -> None:
        """End all runners, and wait until they are gone. Idempotent."""
        self._is_closing = True
        if self._timer is not None:
            self._timer.cancel()
        for each in self._all():
            each.end()
        while self._all():
            self._runner_exited.clear()
            await self._runner_exited.wait()

    def builder(self) -> SandboxBuilder:
        """Return the sandbox builder, for a package host. Raises `OSError` if sandboxes are unavailable."""
        if self.unavailable_reason:
            raise OSError(f"it must run in a sandbox, and this node has none: {self.unavailable_reason}")
        return self._builder

    def runners(self) -> list[RunnerSlot]:
        """Return the runners of all lanes, excluding spares."""
        return [each.runner for lane in self._lanes.values() for each in lane.handles]

    def backlogs(self) -> list[TaskBacklog]:
        """Return the backlogs of all lanes."""
        return [lane.backlog for lane in self._lanes.values()]

    # ---- tasks

    def is_required_for(self, dispatch: Dispatch) -> bool:
        """Return whether the current policies require a sandbox for the task."""
        return self._policy_for(dispatch) is not None

    def profile_for(self, dispatch: Dispatch) -> SandboxProfile | None:
        """Return the task's profile under the current policies, or None if it needs no sandbox."""
        policy = self._policy_for(dispatch)
        return None if policy is None else sandbox_profile_for(policy, workload_of(dispatch))

    def reject_if_unsupported(self, dispatch: Dispatch, profile: SandboxProfile) -> bool:
        """Finish the task and return True if this node cannot provide a sandbox with this profile."""
        ports = len(profile.rights.ports)
        if self.unavailable_reason:
            self._give_back(
                dispatch,
                f"the step must run in a sandbox, and this node has none: {self.unavailable_reason}",
            )
        elif ports > ports_max:
            text = f"the rules name {ports} ports for the step (limit: ports_max={ports_max})"
            self._finish(dispatch, dispatch.failed(dispatch.error("limit_exceeded", text, retryable=False)))
        return bool(self.unavailable_reason) or ports > ports_max

    def start_dedicated(
        self,
        profile: SandboxProfile,
        settings: WorkerSettings,
        wrap_launch: Callable[[LaunchSpec], LaunchSpec],
        events: RunnerOwner,
        on_gone: Callable[[SandboxedRunner, LostRunner, str], None],
    ) -> SandboxedRunner:
        """Start a runner that the caller owns and that takes no slot here. Raises `OSError`."""
        assert self._access_broker is not None
        return SandboxedRunner(
            self._builder,
            profile,
            settings=settings,
            access_broker=self._access_broker,
            events=events,
            on_gone=on_gone,
            keep=wrap_launch,
        )

    def take(self, dispatch: Dispatch, *, in_front: bool = False) -> bool:
        """Queue or reject a task that needs a sandbox. Return False if it needs none."""
        frame = dispatch.frame
        if not self._lanes and (
            self._access_broker is None or self._access_broker.policy_evaluator(frame.tenant) is None
        ):
            return False
        kind = frame.tenant, frame.workflow, dispatch.profile, dispatch.is_io
        lane = self._lane_of.get(kind)
        if lane is None:
            policy = self._policy_for(dispatch)
            if policy is None:
                return False
            lane = self._lane_for(dispatch, policy)
            if lane is None:
                return True
            if len(self._lane_of) >= _REMEMBERED_MAX:
                self._lane_of.clear()
            self._lane_of[kind] = lane
        lane.backlog.add(dispatch, in_front=in_front)
        if lane not in self._unserved:
            self.ready_lanes[lane] = None
        return True

    def assign_backlogs(self) -> None:
        """Assign queued tasks to runners with free capacity, and request more runners where needed."""
        for lane in list(self.ready_lanes):
            if not self._is_current(lane):
                continue
            runners = [each.runner for each in lane.handles]
            for index, batch in lane.backlog.spread(runners, self._settings, self._slots()).items():
                for dispatch in batch if lane.profile.rights.folders else ():
                    assert dispatch.access_session is not None
                    lane.handles[index].report_folder_access(dispatch.access_session)
                self._assign(runners[index], batch)
            self._update_demand(lane)

    def grow(self) -> None:
        """Request more runners for the lanes whose tasks need them. Call this periodically."""
        for lane in self._lanes.values():
            active, profile = lane.active_runners(), lane.profile
            wanted = wanted_runners(
                active, lane.backlog, self._settings, self._slots(), is_package=bool(profile.package)
            )
            lane.wanted = wanted[profile.is_io]
            if self._is_crowded(lane) and lane not in self._crowded:
                self._crowded[lane] = None
                self._schedule_rebalance()

    def forget(self, pin: str) -> None:
        """Stop the runners of a removed package. Its waiting tasks are routed again."""
        self._lane_of.clear()
        for lane in [
            each for each in self._lanes.values() if each.profile.package and each.profile.package.pin == pin
        ]:
            for each in lane.handles:
                each.is_outdated = each.runner.is_leaving = True
                each.runner.kill(KillReason("runner_replaced", f"the package {pin} was deleted"))
            self._requeue(lane.backlog.take_all())

    def on_tasks_released(self, runner: RunnerSlot) -> None:
        """Rebalance if necessary, after a runner has finished or returned tasks."""
        if runner.is_worn or (not runner.tasks and (runner.is_leaving or self._unserved)):
            self._schedule_rebalance()

    def _lane_for(self, dispatch: Dispatch, policy: SandboxPolicy) -> SandboxLane | None:
        """Find or create the task's lane. Return None if the task was rejected."""
        assert dispatch.access_session is not None
        workload = workload_of(dispatch)
        profile = sandbox_profile_for(policy, workload)
        if self.reject_if_unsupported(dispatch, profile):
            return None
        lane = self._lanes.get(profile)
        if lane is None:
            lane = self._lanes[profile] = SandboxLane(profile, policy, workload)
            self._schedule_tick()
        self._is_current(lane)  # All tasks in a lane must have been routed under the same policy.
        return lane

    def _policy_for(self, dispatch: Dispatch) -> SandboxPolicy | None:
        session = dispatch.access_session
        if session is None or self._access_broker is None or not session.kind.python_steps:
            return None
        return sandbox_policy_for(self._access_broker, session.tenant)

    def _is_current(self, lane: SandboxLane) -> bool:
        """Return whether the lane's policy is still current.

        If it is not, the lane's tasks are routed again. Runners with outdated permissions exit after the tasks they
        have started.
        """
        assert self._access_broker is not None
        policy = sandbox_policy_for(self._access_broker, lane.profile.rights.tenant)
        if policy == lane.policy:
            return True
        self._lane_of.clear()
        if policy is not None:
            lane.policy = policy
        if policy is None or sandbox_profile_for(policy, lane.example) != lane.profile:
            for each in lane.handles:
                each.is_outdated = True
                self._drain_runner(each)
            self._schedule_rebalance()
        if lane.backlog:
            self._requeue(lane.backlog.take_all())
        return False

    def _give_back(self, dispatch: Dispatch, reason: str) -> None:
        self._finish(dispatch, dispatch.lost("not_taken", reason, started=False))

    def _update_demand(self, lane: SandboxLane) -> None:
        if not lane.backlog or not lane.active_runners():
            self.ready_lanes.pop(lane, None)
            if lane.backlog:
                self._unserved[lane] = None
                self._schedule_rebalance()

    def _is_crowded(self, lane: SandboxLane) -> bool:
        return 0 < len(lane.active_runners()) < lane.wanted and clocks.awake() >= lane.grows_from

    # ---- slots

    def _all(self) -> list[SandboxedRunner]:
        return [*self._spares, *(each for lane in self._lanes.values() for each in lane.handles)]

    def _schedule_tick(self) -> None:
        if self._timer is None and not self._is_closing:
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL_S, self._tick)

    def _tick(self) -> None:
        """Run the periodic maintenance, which repeats while there is a lane or a spare runner."""
        self._timer = None
        now, settings = clocks.awake(), self._settings
        for lane in list(self._lanes.values()):
            self._needed_at = now
            self._is_current(lane)
            for number, each in enumerate(lane.handles):
                each.end_if_overdue(now)
                idle_s = (
                    min(settings.walled_idle_s, settings.runner_idle_s) if number else settings.walled_idle_s
                )
                if (
                    each.runner.is_ready
                    and not each.runner.tasks
                    and not each.is_ending
                    and now - each.used_at > idle_s
                ):
                    each.end()
            self._update_demand(lane)
            if not lane.handles and not lane.backlog:
                del self._lanes[lane.profile]
                self._lane_of.clear()
        if now - self._needed_at > settings.walled_reserve_s:
            for each in self._spares:
                each.end()
        self._rebalance()
        if self._lanes or self._spares:
            self._schedule_tick()

    def _schedule_rebalance(self) -> None:
        if not self._is_rebalance_scheduled:
            self._is_rebalance_scheduled = True
            asyncio.get_running_loop().call_soon(self._rebalance)

    def _rebalance(self) -> None:
        self._is_rebalance_scheduled = False
        if self._is_closing:
            return
        self._unserved = {lane: None for lane in self._unserved if lane.backlog}
        self._crowded = {lane: None for lane in self._crowded if self._is_crowded(lane)}
        placed = [(lane, each) for lane in self._lanes.values() for each in lane.handles]
        for _, each in placed:
            if each.runner.is_worn:
                each.is_outdated = True
                self._drain_runner(each)
            if each.runner.is_leaving and not each.runner.tasks and not each.is_ending:
                each.end()
        slots = self._slots()
        moves = allocate_slots(
            [_slot_of(lane, each) for lane, each in placed],
            first=[SlotRequest(lane, lane.profile.rights.tenant) for lane in self._unserved],
            further=[SlotRequest(lane, lane.profile.rights.tenant) for lane in self._crowded],
            slots_max=self.limit.part_of(self._settings.walled_runners_max or max(16, 4 * slots)),
            now=clocks.awake(),
        )
        for number in moves.end:
            placed[number][1].end()
        for number in moves.leave:
            self._drain_runner(placed[number][1])
        for lane, each in (placed[number] for number in moves.stay):
            each.runner.is_leaving = False
            self._serve(lane)
            self._pool.on_ready(each.runner)
        for requesting in moves.start:
            assert isinstance(requesting, SandboxLane)
            self._start_for(requesting)
        self._fill_reserve()

    def _serve(self, lane: SandboxLane) -> None:
        """Record that the lane has a runner, or soon will."""
        self._unserved.pop(lane, None)
        self.ready_lanes[lane] = None

    def _drain_runner(self, each: SandboxedRunner) -> None:
        runner = each.runner
        if not runner.is_leaving:
            runner.is_leaving, each.draining_since = True, clocks.awake()
            if runner.cpu > 1 and runner.process is not None:
                runner.process.send(encode_frame(ToReturn()))

    def _starting(self) -> int:
        return sum(not each.is_loaded for each in self._all())

    def _start_for(self, lane: SandboxLane) -> None:
        needs_mounts = lane.profile.rights.folders or lane.profile.package is not None
        spares = [] if needs_mounts else [each for each in self._spares if not each.is_ending]
        if spares:
            each = max(spares, key=lambda each: each.is_loaded)
            self._spares.remove(each)
            each.assign_profile(lane.profile)
        elif self._starting() > self._slots():
            return  # More concurrent starts would only slow each other down.
        else:
            try:
                each = self._start(lane.profile)
            except OSError as error:
                self._start_failed(lane, str(error))
                return
        lane.handles.append(each)
        self._serve(lane)

    def _fill_reserve(self) -> None:
        """Start one spare runner if one is missing, unless another runner is starting."""
        if len(self._spares) >= self._settings.walled_reserve or clocks.awake() < self._reserve_from:
            return
        if not self._starting() and any(
            each.runner.is_ready and each.profile and each.profile.package is None for each in self._all()
        ):
            try:
                self._spares.append(self._start(None))
            except OSError as error:
                self._start_failed(None, str(error))

    def _start(self, profile: SandboxProfile | None) -> SandboxedRunner:
        assert self._access_broker is not None
        each = SandboxedRunner(
            self._builder,
            profile,
            settings=self._settings,
            access_broker=self._access_broker,
            events=self._pool,
            on_change=self._schedule_rebalance,
            on_gone=self._on_exit,
        )
        self.runners_started += 1
        return each

    def _on_exit(self, each: SandboxedRunner, lost: LostRunner, failure: str) -> None:
        lane = None if each.profile is None else self._lanes[each.profile]
        (self._spares if lane is None else lane.handles).remove(each)
        self._runner_exited.set()
        if failure:
            self._start_failed(lane, failure)
        elif each.is_lost:
            self.runners_lost += 1
            log_loss(lost)
        self._pool.on_lost(lost)
        self._schedule_rebalance()

    def _start_failed(self, lane: SandboxLane | None, why: str) -> None:
        reason = f"cannot start a runner in the sandbox: {why}"
        log.error("a runner failed to start", extra={"event": "worker.runner_start_failed", "reason": reason})
        self._reserve_from = clocks.awake() + self._settings.restart_delay_s_max
        if lane is not None:
            lane.grows_from = self._reserve_from
            for dispatch in lane.backlog.take_all() if not lane.active_runners() else ():
                if (package := lane.profile.package) is None:
                    self._give_back(dispatch, reason)
                else:
                    error = dispatch.error(
                        "host_not_started", f"the package {package.pin} failed to start: {why}"
                    )
                    self._finish(dispatch, dispatch.failed(error))


def _slot_of(lane: SandboxLane, each: SandboxedRunner) -> SandboxSlot:
    runner, tenant = each.runner, lane.profile.rights.tenant
    if each.is_ending:
        return SandboxSlot(lane, tenant, "ending", 0.0)
    if each.is_outdated or not runner.is_ready:
        return SandboxSlot(lane, tenant, "kept", 0.0)
    if runner.is_leaving:
        return SandboxSlot(lane, tenant, "leaving", each.draining_since)
    if runner.tasks:
        return SandboxSlot(lane, tenant, "busy", each.ready_at)
    return SandboxSlot(lane, tenant, "idle", each.used_at)
