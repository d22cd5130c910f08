"""Wrong engines. Each breaks one rule that the real one keeps; the simulated cluster must convict every one of them.

They live here and not as flags in the product: a mutant replaces methods of the engine while a world plays.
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
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.leader import Leader
from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from node.coordinator.leader.workers.member_recorder import MemberRecorder
from node.coordinator.leader.workers.outcome_receiver import OutcomeReceiver
from node.coordinator.leader.workers.remote_workers import RemoteWorkers
from node.coordinator.leader.workers.reports import ReportHandler
from node.coordinator.leader.workers.sessions import RemoteSettings
from node.coordinator.leader.workers.takeover import TakeOver
from node.coordinator.run import commands as c
from node.coordinator.run.commands import executions
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import Stage, scope_at, scopes_of
from node.features.triggers.background import ScheduleService
from node.features.triggers.rows import SCHEDULE_PROGRESS, RunClaim, ScheduleProgressRows
from node.features.triggers.run_lifecycle import ScheduleRows
from node.features.triggers.state import AdvanceSchedule
from node.worker.agent import WorkerAgent
from node.worker.task_protocol import Outcomes, Report
from tests.sim.coordinator import cluster_world
from tests.sim.coordinator.scheduled_world import ScheduledWorld

Patches = list[tuple[Any, str, Any]]


@dataclass(frozen=True)
class Mutant:
    """What is broken, and the seeds that are tried."""

    name: str
    patches: Callable[[], Patches]
    seeds: range
    kind: type[cluster_world.ClusterWorld]

    @contextlib.contextmanager
    def at_work(self) -> Iterator[None]:
        """While this lasts the engine is wrong."""
        with contextlib.ExitStack() as stack:
            for owner, name, wrong in self.patches():
                stack.enter_context(mock.patch.object(owner, name, wrong))
            yield


MUTANTS: list[Mutant] = []


def mutant(
    seeds: int = 40, first: int = 0, kind: type[cluster_world.ClusterWorld] = cluster_world.ClusterWorld
) -> Callable[[Callable[[], Patches]], Callable[[], Patches]]:
    """The function gives what is replaced; its docstring is what is wrong.

    `first`: where to begin, for what one seed in a hundred shows (`python -m tests.sim.coordinator` looks for others).
    """

    def keep(patches: Callable[[], Patches]) -> Callable[[], Patches]:
        MUTANTS.append(Mutant(patches.__name__, patches, range(first, first + seeds), kind))
        return patches

    return keep


# ---- taking over


@mutant()
def a_new_leader_skips_worker_reports() -> Patches:
    """What was running when it took office is handed out again at once."""
    return [(RemoteWorkers, "_begin_takeover", lambda self: TakeOver((), provable=True))]


@mutant()
def a_new_leader_does_not_wait_for_all() -> Patches:
    """The first report counts as everybody's."""

    def reported(self: TakeOver, worker_id: str, *, continuous: bool) -> None:
        self._awaited.clear()

    return [(TakeOver, "reported", reported)]


@mutant()
def a_restarted_worker_is_trusted() -> Patches:
    """Its report is taken as if it had been there all the time."""
    real = TakeOver.record_report

    def reported(self: TakeOver, worker_id: str, *, continuous: bool) -> None:
        real(self, worker_id, continuous=True)

    return [(TakeOver, "reported", reported)]


@mutant()
def reports_omit_outcomes() -> Patches:
    """A worker's report leaves out the outcomes that it owes."""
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
    """What a worker says to run is not taken from what waits."""
    return [(Leader, "_adopt", lambda self, worker_id, key, *, runs: True)]


# ---- sessions and leases


@mutant(first=15)
def tasks_of_an_earlier_epoch_are_taken() -> Patches:
    """A worker runs what was sent before its report said that it does not have it."""
    real = WorkerAgent._accept_tasks

    def take(self: WorkerAgent, message: Any) -> None:
        real(self, type(message)(message.term, self._epoch, message.tasks))

    return [(WorkerAgent, "_accept_tasks", take)]


@mutant(first=80)
def tasks_of_a_deposed_leader_are_taken() -> Patches:
    """A worker does what anybody says, whatever the term."""
    real = WorkerAgent.on_message

    def on_message(self: WorkerAgent, peer: str, message: Any) -> None:
        if hasattr(message, "tasks") and message.term != self.term:
            self._accept_tasks(type(message)(self.term, self._epoch, message.tasks))
            return
        real(self, peer, message)

    return [(WorkerAgent, "on_message", on_message)]


@mutant(seeds=120, first=54)
def a_worker_without_a_leader_goes_on_writing() -> Patches:
    """The worker's lease is not looked at."""
    return [(WorkerAgent, "_check_lease", lambda self: setattr(self, "_lease", None))]


@mutant(seeds=120)
def a_leader_is_impatient() -> Patches:
    """A worker is given up before it has given up itself."""

    def hasty() -> RemoteSettings:
        return RemoteSettings(lease_s=0.8, link_grace_s=0.1, write_stop_s=0.2)

    return [(cluster_world, "RemoteSettings", hasty)]


@mutant(seeds=120)
def a_member_gets_tasks_before_it_is_up() -> Patches:
    """MemberUp is not committed: the next leader does not know whom to ask."""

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
    """The worker forgets what a leader that is deposed never committed."""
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
    """As if it were a read."""
    real = Transition.lose

    def lose(
        self: Transition, x: Any, program: Any, scope: Any, attempt: Any, *args: Any, **more: Any
    ) -> None:
        if program.writes[attempt.segment] and not x.ending and scope.failed is None:
            self.leave_active(x, program, attempt)
            self.make_ready_again(x, program, scope, attempt)
        else:
            real(self, x, program, scope, attempt, *args, **more)

    return [(Transition, "lose", lose)]


@mutant()
def reports_are_not_fenced() -> Patches:
    """The report of any attempt of a segment is taken for the current one."""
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
    """The bug that this simulation found: who stopped a step for its silence is forgotten with the leader."""
    return [(ReportHandler, "_is_result_needed", lambda self, key: False)]


# ---- dispatch


@mutant()
def writes_are_handed_out_before_their_grant() -> Patches:
    """Those above the window go to workers when the grant is asked for, not when it is committed."""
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
                        ReadyAttempt(x, scope, attempt, key[3], program), self._leader.cluster_time
                    )
                    worker.sink.submit([frame])

    return [(Dispatcher, "_request_grants", ask_for)]


@mutant(first=15)
def undelivered_tasks_are_forgotten() -> Patches:
    """Tasks that were on a link when it broke are not handed out again."""

    def missing(self: Leader, worker_id: str, has: Any) -> None:
        for key in [key for key in self.scheduler.workers[worker_id].running if key not in has]:
            self.scheduler.release(worker_id, key)

    return [(Leader, "missing", missing)]


@mutant()
def writes_are_hedged() -> Patches:
    """What the policy asks for is done, whatever the step does."""
    real = Program.__init__

    def init(self: Program, plan: Any) -> None:
        real(self, plan)
        self.hedged = tuple(policy is not None and policy.hedge for policy in self.policies)  # type: ignore[misc]

    return [(Program, "__init__", init)]


@mutant()
def a_lost_hedged_attempt_is_not_retried() -> Patches:
    """When it is lost, nothing follows: the other one is waited for, which has failed before."""
    real = ReportHandler.handle_loss

    def lost(self: ReportHandler, key: Any, ready: Any, *args: Any, **more: Any) -> None:
        if key not in self._leader.hedging.dispatched_at:
            real(self, key, ready, *args, **more)

    return [(ReportHandler, "lost", lost)]


# ---- clients


@mutant()
def idempotency_keys_are_not_looked_at() -> Patches:
    """A start under a known key starts again."""
    return [(executions, "repeated", lambda state, command: None)]


@mutant(first=72)
def a_start_in_doubt_is_not_looked_for() -> Patches:
    """A repetition is proposed without a look for the first one."""
    return [(EngineServer, "_start_in_doubt", lambda self, request: self._start_all([request]))]


@mutant()
def starts_are_answered_before_they_are_committed() -> Patches:
    """Whoever leads says yes."""
    real = Coordinator.start

    async def start(self: Coordinator, requests: Any, *, wait_s: float = 0.0) -> Any:
        work = asyncio.ensure_future(real(self, requests, wait_s=wait_s))
        work.add_done_callback(lambda done: done.cancelled() or done.exception())
        try:
            async with asyncio.timeout(0.004):
                return await asyncio.shield(work)
        except TimeoutError:
            return [_made_up(request) for request in requests]

    return [(Coordinator, "start", start)]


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
    """A repeated signal is another one."""
    real = c.Signal.apply

    def apply(self: c.Signal, t: Any) -> Any:
        return real(c.Signal(self.id, self.name, self.payload, None), t)

    return [(c.Signal, "apply", apply)]


@mutant(seeds=120)
def cancels_may_be_forgotten() -> Patches:
    """A cancel is answered without a command."""
    real = c.Cancel.apply

    def apply(self: c.Cancel, t: Any) -> Any:
        x = t.state.executions.get(self.id)
        return x if x is not None else real(self, t)

    return [(c.Cancel, "apply", apply)]


# ---- time


@mutant(seeds=120)
def a_new_leader_takes_its_wall_clock_for_cluster_time() -> Patches:
    """Right, until it is two hours off."""
    real = Leader.lead

    def lead(self: Leader, journal: Any) -> None:
        if self._cluster_clock.is_known:
            self._cluster_clock.not_before(self._clock.wall())
        real(self, journal)

    return [(Leader, "lead", lead)]


@mutant()
def dates_go_by_the_leaders_own_clock() -> Patches:
    """Whatever the other voters' clocks show."""
    return [(QuorumClock, "now", lambda self: self._clock.wall())]


# ---- schedules


@mutant(first=11, kind=ScheduledWorld)
def starts_ignore_the_schedule_position() -> Patches:
    """A due time that somebody else has decided starts again."""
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
    """What has started, or was skipped, may be skipped or missed again."""
    real = AdvanceSchedule.apply

    def apply(self: AdvanceSchedule, t: Any) -> None:
        place = SCHEDULE_PROGRESS.of(t.state).get((self.tenant, self.name))
        real(replace(self, before=place.mark) if place is not None else self, t)

    return [(AdvanceSchedule, "apply", apply)]


@mutant(kind=ScheduledWorld)
def a_new_leader_does_not_know_what_is_due() -> Patches:
    """It sets no alarm for what was to come when it took office."""
    return [(ScheduleProgressRows, "timers", lambda self, now: ())]


@mutant(first=19, kind=ScheduledWorld)
def a_start_that_is_refused_is_given_up() -> Patches:
    """Nobody tries again."""
    return [(ScheduleService, "_retry_later", lambda self, coordinator, key, error: None)]


# ---- replicas


@mutant()
def replicas_draw_their_own_jitter() -> Patches:
    """Backoff with jitter that is not in the command."""
    rng = random.Random(1)
    return [(Transition, "draw", lambda self: rng.random())]


@mutant()
def a_segment_is_forgotten() -> Patches:
    """Now and then a retry is recorded and never takes place: the execution has no next step."""
    real = Transition.park

    def park(self: Transition, x: Any, scope: Any, attempt: Any, stage: Any) -> None:
        real(self, x, scope, attempt, stage)
        if stage == Stage.BACKOFF:
            x.parked -= 1

    return [(Transition, "park", park)]
