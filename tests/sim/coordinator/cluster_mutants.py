"""Engines that each break one rule on purpose. The cluster simulation must detect every one of them.

A mutant patches methods of the engine while a simulation runs, so the product needs no flags for it.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any
from unittest import mock

import msgspec
from msgspec.structs import replace

from node.cluster.membership.quorum_clock import QuorumClock
from node.cluster.rpc.engine_server import EngineServer
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.admission.starts import StartHandler
from node.coordinator.leader.leader import Leader
from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from node.coordinator.leader.workers.member_recorder import MemberRecorder
from node.coordinator.leader.workers.outcome_receiver import OutcomeReceiver
from node.coordinator.leader.workers.recovery import AttemptRecovery
from node.coordinator.leader.workers.remote_workers import RemoteWorkers
from node.coordinator.leader.workers.reports import ReportHandler
from node.coordinator.leader.workers.sessions import RemoteSettings
from node.coordinator.leader.workers.takeover import TakeOver
from node.coordinator.run import commands as c
from node.coordinator.run.commands import starts
from node.coordinator.run.lifecycle.activation import make_ready_again
from node.coordinator.run.lifecycle.attempts import leave_active, park
from node.coordinator.run.retries.failures import lose_attempt
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scope_at, scopes_of
from node.features.triggers.background import ScheduleService
from node.features.triggers.rows import SCHEDULE_PROGRESS, RunClaim, ScheduleProgressRows
from node.features.triggers.run_lifecycle import ScheduleRows
from node.features.triggers.state import AdvanceSchedule
from node.worker.agent import WorkerAgent
from node.worker.task_protocol import Outcomes, Report
from tests.patching import patches_for
from tests.sim.coordinator import cluster_world
from tests.sim.coordinator.scheduled_world import ScheduledWorld

Patches = list[tuple[Any, str, Any]]


@dataclass(frozen=True)
class Mutant:
    """A deliberate bug, and the seeds with which to look for it."""

    name: str
    patches: Callable[[], Patches]
    seeds: range
    kind: type[cluster_world.ClusterWorld]

    @contextlib.contextmanager
    def at_work(self) -> Iterator[None]:
        """Apply the mutant's patches for the duration of the block."""
        with contextlib.ExitStack() as stack:
            for owner, name, wrong in self.patches():
                stack.enter_context(mock.patch.object(owner, name, wrong))
            yield


MUTANTS: list[Mutant] = []


def mutant(
    seeds: int = 40, first: int = 0, kind: type[cluster_world.ClusterWorld] = cluster_world.ClusterWorld
) -> Callable[[Callable[[], Patches]], Callable[[], Patches]]:
    """Register a mutant. The decorated function returns the patches, and its docstring describes the bug.

    `first` is the first seed to try, for bugs that only about one seed in a hundred exposes. Use
    `python -m tests.sim.coordinator` to find other seeds.
    """

    def keep(patches: Callable[[], Patches]) -> Callable[[], Patches]:
        MUTANTS.append(Mutant(patches.__name__, patches, range(first, first + seeds), kind))
        return patches

    return keep


# ---- leader takeover


@mutant()
def a_new_leader_skips_worker_reports() -> Patches:
    """A new leader immediately dispatches the running tasks again."""
    return [(RemoteWorkers, "_begin_takeover", lambda self: TakeOver((), provable=True))]


@mutant()
def a_new_leader_does_not_wait_for_all() -> Patches:
    """The takeover ends after the first worker has reported."""

    def record_report(self: TakeOver, worker_id: str, *, continuous: bool) -> None:
        self._awaited.clear()

    return [(TakeOver, "record_report", record_report)]


@mutant()
def a_restarted_worker_is_trusted() -> Patches:
    """A restarted worker's report is trusted as if the worker had been running all along."""
    real = TakeOver.record_report

    def record_report(self: TakeOver, worker_id: str, *, continuous: bool) -> None:
        real(self, worker_id, continuous=True)

    return [(TakeOver, "record_report", record_report)]


@mutant()
def reports_omit_outcomes() -> Patches:
    """A worker's report omits its unacknowledged outcomes."""
    real = RemoteWorkers.on_message

    def on_message(self: RemoteWorkers, peer: str, message: Any) -> None:
        if isinstance(message, Report):
            message = Report(
                message.term,
                message.session,
                message.epoch,
                message.accepted,
                message.capacity,
                message.info,
                message.running,
                [],
            )
        real(self, peer, message)

    return [(RemoteWorkers, "on_message", on_message)]


@mutant()
def running_tasks_are_not_adopted() -> Patches:
    """Tasks that a worker reports as running are not removed from the queue."""
    return [(AttemptRecovery, "_adopt", lambda self, worker_id, key, *, runs: True)]


# ---- sessions and leases


@mutant(first=63)
def tasks_of_an_earlier_epoch_are_taken() -> Patches:
    """A worker runs a delayed task, although it has since reported that it does not have that task."""
    real = WorkerAgent._accept_tasks

    def take(self: WorkerAgent, message: Any) -> None:
        real(self, type(message)(message.term, self._epoch, message.tasks))

    return [(WorkerAgent, "_accept_tasks", take)]


@mutant(first=62)
def tasks_of_a_deposed_leader_are_taken() -> Patches:
    """A worker accepts tasks from any term."""
    real = WorkerAgent.on_message

    def on_message(self: WorkerAgent, peer: str, message: Any) -> None:
        if hasattr(message, "tasks") and message.term != self.term:
            self._accept_tasks(type(message)(self.term, self._epoch, message.tasks))
            return
        real(self, peer, message)

    return [(WorkerAgent, "on_message", on_message)]


@mutant(seeds=120, first=54)
def a_worker_without_a_leader_goes_on_writing() -> Patches:
    """A worker ignores the expiry of its lease."""
    return [(WorkerAgent, "_check_lease", lambda self: setattr(self, "_lease", None))]


@mutant(seeds=120)
def a_leader_is_impatient() -> Patches:
    """The leader declares a worker lost before the worker's own lease has expired."""

    def hasty() -> RemoteSettings:
        return RemoteSettings(lease_s=0.8, link_grace_s=0.1, write_stop_s=0.2)

    return [(cluster_world, "RemoteSettings", hasty)]


@mutant(seeds=120)
def a_member_gets_tasks_before_it_is_up() -> Patches:
    """`MemberUp` is not committed, so the next leader does not know which workers must report."""

    async def propose(self: MemberRecorder, command: c.Command) -> Any:
        if isinstance(command, c.MemberUp):
            known = self._leader.membership.members.get(command.id)
            if known is not None:
                return known
        return await real(self, command)

    real = MemberRecorder.propose
    return [(MemberRecorder, "propose", propose)]


# ---- outcomes


@mutant()
def outcomes_are_taken_before_they_are_committed() -> Patches:
    """Outcomes are acknowledged early, so a worker discards those that a deposed leader never committed."""
    real = OutcomeReceiver.on_outcomes

    def take(self: OutcomeReceiver, peer: str, message: Outcomes) -> None:
        if not self._pending_acks:
            self._loop.call_soon(self._acknowledge_outcomes)
        self._pending_acks.setdefault(peer, []).append(message.number)
        real(self, peer, message)

    return [(OutcomeReceiver, "on_outcomes", take)]


@mutant()
def outcomes_are_sent_once() -> Patches:
    """A worker forgets an outcome when it has sent it."""
    real = WorkerAgent._send_outcomes

    def send(self: WorkerAgent, number: int) -> None:
        real(self, number)
        if number in self._sent_at:
            self._loop.call_soon(self._drop_acknowledged, [number])

    return [(WorkerAgent, "_send_outcomes", send)]


@mutant()
def a_lost_write_is_sent_again() -> Patches:
    """A lost write is dispatched again as if it were a read."""
    real = lose_attempt

    def lose(
        self: Transition, x: Any, program: Any, scope: Any, attempt: Any, *args: Any, **more: Any
    ) -> None:
        if program.writes[attempt.segment] and not x.ending and scope.failed is None:
            leave_active(self, x, program, attempt)
            make_ready_again(self, x, program, scope, attempt)
        else:
            real(self, x, program, scope, attempt, *args, **more)

    return patches_for(real, lose)


@mutant()
def reports_are_not_fenced() -> Patches:
    """A report from any attempt of a segment is accepted as that of the current attempt."""
    real = Transition.find

    def find(t: Any, id: str, segment: int, path: tuple[int, ...], number: int, by: Any) -> Any:
        x = t.state.executions.get(id)
        if x is not None:
            scope = scope_at(x, t.state.definitions[x.plan].program, segment, path)
            if scope is not None and segment in scope.attempts:
                number = scope.attempts[segment].number
        return real(t, id, segment, path, number, by)

    return [(Transition, "find", find)]


@mutant()
def a_silent_step_is_taken_as_cancelled() -> Patches:
    """After a leader change, a step that was stopped for missing heartbeats is treated as cancelled."""
    return [(ReportHandler, "_is_result_needed", lambda self, key: False)]


# ---- dispatch


@mutant()
def writes_are_handed_out_before_their_grant() -> Patches:
    """Writes beyond the window are dispatched when their grant is proposed, before it is committed."""
    real = Dispatcher._request_grants

    def ask_for(self: Dispatcher, grants: Any) -> None:
        real(self, grants)
        for key in grants:
            worker = self._scheduler._awaiting_grant.get(key)
            x = self._replica.state.executions.get(key[0])
            scopes = [] if x is None else [scope for scope in scopes_of(x) if scope.path == key[2]]
            for scope in scopes:
                attempt = scope.attempts.get(key[1])
                if worker is not None and x is not None and attempt is not None and attempt.number == key[3]:
                    program = self._replica.state.definitions[x.plan].program
                    frame = self.frame(
                        ReadyAttempt(x, scope, attempt, key[3], program), self._cluster_clock.now()
                    )
                    worker.sink.submit([frame])

    return [(Dispatcher, "_request_grants", ask_for)]


@mutant(first=41)
def undelivered_tasks_are_forgotten() -> Patches:
    """Tasks that were in flight when a peer connection broke are not dispatched again."""

    def requeue_undelivered(self: AttemptRecovery, worker_id: str, has: Any) -> None:
        for key in [key for key in self._scheduler.workers[worker_id].running if key not in has]:
            self._scheduler.assignments.release(worker_id, key)

    return [(AttemptRecovery, "requeue_undelivered", requeue_undelivered)]


@mutant()
def writes_are_hedged() -> Patches:
    """The hedging policy is applied even to steps with side effects."""
    real = Program.__init__

    def init(self: Program, plan: Any) -> None:
        real(self, plan)
        self.hedged = tuple(policy is not None and policy.hedge for policy in self.policies)  # type: ignore[misc]

    return [(Program, "__init__", init)]


@mutant()
def a_lost_hedged_attempt_is_not_retried() -> Patches:
    """A lost hedged attempt is not retried, because the leader waits for its other copy, which has already failed."""
    real = ReportHandler.handle_loss

    def handle_loss(self: ReportHandler, key: Any, ready: Any, *args: Any, **more: Any) -> None:
        if key not in self._hedging.dispatched_at:
            real(self, key, ready, *args, **more)

    return [(ReportHandler, "handle_loss", handle_loss)]


# ---- clients


@mutant()
def idempotency_keys_are_not_looked_at() -> Patches:
    """A start with a known idempotency key creates another execution."""
    return [(starts, "response_if_repeated", lambda state, command: None)]


class LostResponseWorld(cluster_world.ClusterWorld):
    """A cluster that loses the responses to starts, and whose executions can end before the starts are resent.

    Random faults cause this in fewer than one seed in 200.
    """

    def anybody(self) -> cluster_world.SimNode:
        return self.nodes["w1"]

    async def _faults(self, faults_s: float) -> None:
        self.net.isolate("w1", outgoing=False)
        await asyncio.sleep(1.0)
        self._fault("kill leader")
        await asyncio.sleep(8.0)


@mutant(kind=LostResponseWorld)
def a_start_in_doubt_is_not_looked_for() -> Patches:
    """A repeated start is proposed without checking whether the first one took effect."""
    return [(EngineServer, "_start_in_doubt", lambda self, request: self._start_all([request]))]


@mutant()
def starts_are_answered_before_they_are_committed() -> Patches:
    """The leader acknowledges a start without waiting for the commit."""
    real = StartHandler.start

    async def start(self: StartHandler, requests: Any, *, wait_s: float = 0.0) -> Any:
        work = asyncio.ensure_future(real(self, requests, wait_s=wait_s))
        work.add_done_callback(lambda done: done.cancelled() or done.exception())
        try:
            async with asyncio.timeout(0.004):
                return await asyncio.shield(work)
        except TimeoutError:
            return [_made_up(request) for request in requests]

    return [(StartHandler, "start", start)]


def _made_up(request: Any) -> Any:
    return ExecutionView(
        id=request.execution_id,
        workflow_id="w",
        workflow_version=None,
        status="running",
        node_results={},
        final_output=b"\xc0",
        error=None,
        created_at=0.0,
        started_at=None,
        finished_at=None,
        priority=5,
        tags={},
        steps=None,
        tenant="default",
    )


@mutant(first=428)
def signals_are_not_deduplicated() -> Patches:
    """A repeated signal is treated as a new one."""
    real = c.Signal.apply

    def apply(self: c.Signal, t: Any) -> Any:
        return real(c.Signal(self.id, self.name, self.payload, None), t)

    return [(c.Signal, "apply", apply)]


@mutant(seeds=120)
def cancels_may_be_forgotten() -> Patches:
    """A cancellation is acknowledged but has no effect."""
    real = c.Cancel.apply

    def apply(self: c.Cancel, t: Any) -> Any:
        x = t.state.executions.get(self.id)
        return x if x is not None else real(self, t)

    return [(c.Cancel, "apply", apply)]


# ---- time


@mutant(seeds=120)
def a_new_leader_takes_its_wall_clock_for_cluster_time() -> Patches:
    """A new leader advances cluster time to its wall clock, which may be two hours off."""
    real = Leader.lead

    def lead(self: Leader, journal: Any) -> None:
        if self._cluster_clock.is_known:
            self._cluster_clock.not_before(self._clock.wall())
        real(self, journal)

    return [(Leader, "lead", lead)]


@mutant()
def dates_go_by_the_leaders_own_clock() -> Patches:
    """The leader ignores the clocks of the other voters."""
    return [(QuorumClock, "now", lambda self: self._clock.wall())]


# ---- schedules


@mutant(first=11, kind=ScheduledWorld)
def starts_ignore_the_schedule_position() -> Patches:
    """A scheduled time that was already decided starts another execution."""
    real = ScheduleRows.claim

    def claim(self: ScheduleRows, t: Any, start: Any, starter: Any, full: str) -> Any:
        place = SCHEDULE_PROGRESS.of(t.state).get((start.tenant, starter.name))
        given = msgspec.msgpack.decode(start.claim, type=RunClaim)
        if place is not None and given.before is not None:
            given = replace(given, before=place.mark)
        return real(self, t, replace(start, claim=msgspec.msgpack.encode(given)), starter, full)

    return [(ScheduleRows, "claim", claim)]


@mutant(first=16, kind=ScheduledWorld)
def decisions_ignore_the_schedule_position() -> Patches:
    """A scheduled time that was already started or skipped can also be recorded as skipped or missed."""
    real = AdvanceSchedule.apply

    def apply(self: AdvanceSchedule, t: Any) -> None:
        place = SCHEDULE_PROGRESS.of(t.state).get((self.tenant, self.name))
        real(replace(self, before=place.mark) if place is not None else self, t)

    return [(AdvanceSchedule, "apply", apply)]


@mutant(kind=ScheduledWorld)
def a_new_leader_does_not_know_what_is_due() -> Patches:
    """A new leader sets no timers for the upcoming scheduled times."""
    return [(ScheduleProgressRows, "timers", lambda self, now: ())]


@mutant(first=19, kind=ScheduledWorld)
def a_start_that_is_refused_is_given_up() -> Patches:
    """A rejected scheduled start is never retried."""
    return [(ScheduleService, "_retry_later", lambda self, coordinator, key, error: None)]


# ---- replicas


@mutant()
def replicas_draw_their_own_jitter() -> Patches:
    """Each replica draws its own backoff jitter, instead of taking it from the command."""
    rng = random.Random(1)
    return [(Transition, "draw", lambda self: rng.random())]


@mutant()
def a_segment_is_forgotten() -> Patches:
    """A retry is sometimes recorded but never run, so the execution has no next step."""
    real = park

    def forgetting(self: Transition, x: Any, scope: Any, attempt: Any, stage: Any) -> None:
        real(self, x, scope, attempt, stage)
        if stage == Stage.BACKOFF:
            x.parked -= 1

    return patches_for(real, forgetting)
