"""Moves executions through a definition in virtual time, with its edges, loops, waits, limits and retries."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from node.coordinator.state.executions.program import Program
from node.features.optimizer.simulation.attempts import AttemptSampler
from node.features.optimizer.simulation.background_replay import BackgroundReplay
from node.features.optimizer.simulation.cluster import SimulatedService, SimulatedTask, SimulationTooLarge
from node.features.optimizer.simulation.execution_state import SegmentJob, SimulatedExecution, SimulatedScope
from node.features.optimizer.simulation.limits import LimitTicket, SimulatedLimiter
from node.features.optimizer.simulation.messages import replayed_steps_max
from node.features.optimizer.simulation.recording import (
    AttemptRecording,
    ExecutionRecording,
    WorkloadRecording,
)
from node.features.optimizer.simulation.workers import RecordedWorkers
from node.features.optimizer.simulation.workflow_model import SegmentModel, WorkflowModel

_LOOP_CHUNKS_MAX: Final = 200
"""The most tasks in which the items of a summarized loop are replayed."""
_EMPTY_ATTEMPT: Final = AttemptRecording(0.0)
_LIMIT_EXCEEDED: Final = AttemptRecording(0.0, "cut", "limit_exceeded")
_START_TIMED_OUT: Final = AttemptRecording(0.0, "cut", "schedule_to_start")


class ExecutionSimulator:
    """Runs one replay. `services` is keyed by step, and `workers` are the workers of the recording."""

    def __init__(
        self,
        recording: WorkloadRecording,
        recorded: WorkflowModel,
        model: WorkflowModel,
        background: BackgroundReplay,
        attempts: AttemptSampler,
        services: Mapping[str, SimulatedService],
        workers: RecordedWorkers,
    ) -> None:
        self._recording, self._recorded, self._model = recording, recorded, model
        self._background, self._attempts, self._services = background, attempts, services
        self._workers, self._round_trip_s = workers, workers.round_trip_s
        self._cluster = background.cluster
        self._program = Program(model.control)  # The program learns task costs during the replay.
        self._limiter = SimulatedLimiter(self._cluster)
        self._steps_left = replayed_steps_max
        self._sizes = [
            sum(1 + len(model.sources[step]) for step in segment.steps) for segment in model.segments
        ]
        self._loop_concurrency = {
            segment.index: segment.max_concurrency or recording.peak_concurrency(segment.steps[0])
            for segment in model.segments
            if segment.loop
        }
        self._were_limited = {
            step
            for step, segment in recorded.segment_of.items()
            if segment.limits
            or (
                segment.limits.unknown
                and step in model.segment_of
                and not model.segment_of[step].limits.unknown
            )
        }
        """Steps whose recorded waits for a limit are ignored."""
        self._hedged_after_s = {
            step: times[len(times) * 95 // 100]
            for step, outline_step in model.steps.items()
            if outline_step.policy.hedge and step == outline_step.task_steps[-1] and step in recording.visits
            if not recorded.steps[step].policy.hedge  # Otherwise its durations include hedging.
            if (times := sorted(attempt.ran_s for attempt in recording.attempts[step] if not attempt.code))
        }

    def replay(self, arrivals: Sequence[tuple[float, ExecutionRecording]]) -> list[SimulatedExecution]:
        """Run an execution for each arrival, and return them. Raises `SimulationTooLarge`."""
        runs = [SimulatedExecution(record, at, number) for number, (at, record) in enumerate(arrivals)]
        for run in runs:
            self._cluster.call_at(run.accepted, self._accept, run)
        self._background.schedule_arrivals(
            {attempt.child for tries in self._recording.attempts.values() for attempt in tries} - {""}
        )
        self._cluster.run()
        return runs

    # ---- executions and scopes ----

    def _accept(self, run: SimulatedExecution) -> None:
        limits, before = self._model.workflow_limits, self._recorded.workflow_limits
        if limits:

            def fail() -> None:
                self._finish(run, has_failed=True)

            run.ticket = LimitTicket(limits, lambda: self._enter(run), fail, fail)
            self._limiter.acquire(run.ticket, run.record.priority)
        elif run.record.gate_s and not before and before.unknown == limits.unknown:
            self._cluster.call_at(self._cluster.now + run.record.gate_s, self._enter, run)
        else:
            self._enter(run)

    def _enter(self, run: SimulatedExecution) -> None:
        run.root = SimulatedScope(run, (), None, self._program.scope_size[0])
        self._open(run.root, list(self._program.roots[0]))

    def _finish(self, run: SimulatedExecution, *, has_failed: bool) -> None:
        run.ended, run.has_failed = self._cluster.now, has_failed
        if run.root is not None:
            self._stop(run.root)
        if run.ticket is not None:
            self._limiter.release(run.ticket)
        run.root = run.ticket = None

    def _open(self, scope: SimulatedScope, segments: list[int]) -> None:
        """Start segments whose dependencies are resolved. The successors of skipped ones are appended to the list."""
        for segment in segments:
            self._count_steps(self._sizes[segment])
            leg = self._model.segments[segment]
            steps = self._attempts.steps_of(scope.run, leg, scope.path, scope.results)
            if steps or self._program.language_version == 1:
                job = scope.jobs[segment] = SegmentJob(scope, leg, steps)
                self._attempt(job)
                if scope.is_over:
                    return
            else:
                segments += self._resolve(scope, segment)
        if not scope.left:
            self._close(scope, has_failed=False)

    def _count_steps(self, steps: int) -> None:
        self._steps_left -= steps
        if self._steps_left < 0:
            raise SimulationTooLarge(f"{replayed_steps_max:,} steps and edges (limit: replayed_steps_max)")

    def _resolve(self, scope: SimulatedScope, segment: int) -> list[int]:
        scope.left -= 1
        following = []
        for edge in self._program.edges_out[segment]:
            left = scope.joins[edge.target] = (
                scope.joins.get(edge.target, self._program.in_degree[edge.target]) - 1
            )
            if not left:
                following.append(edge.target)
        return following

    def _close(self, scope: SimulatedScope, *, has_failed: bool) -> None:
        if scope.is_over:
            return
        if scope.loop is None:
            self._finish(scope.run, has_failed=has_failed)
            return
        self._stop(scope)
        self._cluster.call_at(self._cluster.now, self._item_ended, (scope, has_failed))

    def _stop(self, scope: SimulatedScope) -> None:
        scope.is_over = True
        for job in scope.jobs.values():
            job.is_over = True
            self._release(job)
        scope.jobs.clear()

    def _release(self, job: SegmentJob) -> None:
        """Release the tasks, the limit slot and the loop items of the job's current attempt."""
        for task in job.tasks:
            if not task.is_over:
                self._cluster.stop(task)
        job.tasks.clear()
        if job.ticket is not None:
            self._limiter.release(job.ticket)
            job.ticket = None
        if job.segment.loop:
            for item in job.items:
                self._stop(item)
            job.items.clear()

    # ---- attempts ----

    def _attempt(self, job: SegmentJob) -> None:
        if job.is_over:
            return
        scope, segment = job.scope, job.segment
        run, ran_s, round_trip_s, delay_s = scope.run, 0.0, -1.0, 0.0
        job.step, job.head = segment.steps[-1], _EMPTY_ATTEMPT
        attempt = _EMPTY_ATTEMPT
        self._count_steps(len(job.steps))
        for at, (step, source) in enumerate(job.steps):
            job.step, attempt = step, self._attempts.next(run, step, scope.path, source)
            while attempt.code == _LIMIT_EXCEEDED.code and not attempt.ran_s and step in self._were_limited:
                self._cluster.count_task()
                self._attempts.record_failure(run, step, scope.path, attempt)  # The simulated limit decides.
                again = self._attempts.next(run, step, scope.path, source)
                attempt = (
                    AttemptRecording(self._attempts.sample_duration_s(step))
                    if again is attempt or again.status == "failed"
                    else again
                )
            if not at:
                job.head = attempt
            run.attempts += 1
            service = self._services.get(step)
            ran_s += (
                attempt.ran_s / attempt.slowed
                if service is not None and service.curve is not None
                else attempt.ran_s
            )
            round_trip_s = max(round_trip_s, attempt.way_s)
            if attempt.limited_s and step not in self._were_limited:
                delay_s += attempt.limited_s
            if attempt.waited_s and (at or self._program.segments[segment.index].effect != "wait"):
                delay_s += attempt.waited_s  # A pause or a breakpoint.
            if attempt.code and not (segment.loop and not at and source[0].has_failed_items):
                break
            # The loop's items decide whether it fails.
            attempt = attempt if not attempt.code else _EMPTY_ATTEMPT
        job.attempt, job.ran_s, job.round_trip_s = (
            attempt,
            ran_s,
            round_trip_s if round_trip_s >= 0 else self._round_trip_s,
        )
        if segment.limits:
            job.ticket = LimitTicket(
                segment.limits,
                lambda: self._start(job, delay_s),
                lambda: self._cluster.call_at(self._cluster.now, self._refuse, job),
                lambda: self._finish(run, has_failed=True),
            )
            self._limiter.acquire(job.ticket, run.record.priority)
        else:
            self._start(job, delay_s)

    def _start(self, job: SegmentJob, delay_s: float) -> None:
        if job.segment.loop:
            self._dispatch(job, 0.0, self._spawn, delay_s)
        elif self._program.segments[job.segment.index].effect == "wait":
            self._dispatch(job, 0.0, self._wait, delay_s)
        else:
            task = self._dispatch(job, job.ran_s, self._ended, delay_s)
            task.awaits = job.step in self._recording.awaiting
            task.service = self._services.get(job.step)
            if job.step in self._hedged_after_s:
                task.hedge = (
                    self._hedged_after_s[job.step] + job.round_trip_s,
                    self._attempts.sample_duration_s(job.step),
                )

    def _dispatch(
        self,
        job: SegmentJob,
        ran_s: float,
        on_end: Callable[[SimulatedTask], None],
        delay_s: float = 0.0,
        segment: SegmentModel | None = None,
    ) -> SimulatedTask:
        """Create a task for the job, and schedule it to be queued for a worker."""
        cluster, segment = self._cluster, segment or job.segment
        task = SimulatedTask(
            cluster.ready(job.scope.run.execution, self._program, segment.index), ran_s, on_end, job
        )
        task.labels, task.claim = segment.labels, segment.claim
        if (policy := self._program.policies[segment.index]) is not None and on_end == self._ended:
            task.starts_within_s = policy.schedule_to_start_s
        if job.tasks and job.tasks[-1].is_over:
            job.tasks.pop()
        job.tasks.append(task)
        cluster.call_at(cluster.now + delay_s + job.round_trip_s, cluster.push, task)
        return task

    def _wait(self, task: SimulatedTask) -> None:
        job, cluster = task.owner, self._cluster
        head = job.head

        def resume(passed_s: float) -> None:
            cluster.call_at(cluster.now + max(head.waited_s - passed_s, 0.0), self._resume, job)

        if not (head.child and self._background.start_child(head.child, head.child_at, resume)):
            resume(0.0)

    def _resume(self, job: SegmentJob) -> None:
        if not job.is_over:
            self._dispatch(job, job.ran_s, self._ended)

    def _refuse(self, job: SegmentJob) -> None:
        if not job.is_over:
            self._cluster.count_task()
            self._fail(job, _LIMIT_EXCEEDED)

    def _ended(self, task: SimulatedTask) -> None:
        job: SegmentJob = task.owner
        attempt = job.attempt
        if task.is_overdue:
            self._fail(job, _START_TIMED_OUT)
        elif attempt.code:
            self._attempts.record_failure(job.scope.run, job.step, job.scope.path, attempt)
            self._fail(job, attempt)
        else:
            self._done(job)

    def _done(self, job: SegmentJob) -> None:
        if job.is_over:
            return
        self._release(job)
        del job.scope.jobs[job.segment.index]
        self._open(job.scope, self._resolve(job.scope, job.segment.index))

    def _fail(self, job: SegmentJob, attempt: AttemptRecording) -> None:
        scope, cluster = job.scope, self._cluster
        self._release(job)
        scope.run.has_diverged = True
        tries = scope.run.record.visits.get((job.step, scope.path), [attempt])
        if attempt.status == "dead_letter" and self._model.steps[job.step].policy.on_exhausted != "fail":
            job.failures = 0  # A user resolved the dead letter after `retried_s`.
            if attempt is not tries[-1] or not scope.run.record.has_failed:
                cluster.call_at(
                    cluster.now + attempt.retried_s,
                    self._done if attempt is tries[-1] else self._attempt,
                    job,
                )
                return
        job.failures += not attempt.is_lost
        pause_s = self._attempts.pause_s(job.step, attempt, job.failures)
        if attempt.is_lost:
            pause_s = attempt.retried_s if attempt.status == "retried" else None
        if pause_s is not None:
            cluster.call_at(cluster.now + pause_s, self._attempt, job)
        elif job.segment.caught_by and (job.step == job.segment.steps[-1] or attempt.status == "cut"):
            scope.results[job.segment.steps[-1]] = None
            self._done(job)
        else:
            self._close(scope, has_failed=True)

    # ---- loops ----

    def _spawn(self, task: SimulatedTask) -> None:
        job: SegmentJob = task.owner
        job.next = job.failed = 0
        if job.head.summed_s:
            self._replay_summarized_loop(job)
        else:
            self._fill(job)

    def _fill(self, job: SegmentJob) -> None:
        program, scope = self._program, job.scope
        body = program.segments[job.segment.index].body or 0
        while (
            job.next < job.head.items
            and len(job.items) < self._loop_concurrency[job.segment.index]
            and not job.is_over
        ):
            job.next += 1
            if job.next - 1 not in job.done:
                self._cluster.count_task()
                item = SimulatedScope(
                    scope.run, (*scope.path, job.next - 1), job, program.scope_size.get(body, 0)
                )
                job.items[item] = None
                self._open(item, list(program.roots.get(body, ())))
        if not job.items:
            self._resume(job)

    def _item_ended(self, ended: tuple[SimulatedScope, bool]) -> None:
        item, has_failed = ended
        job = item.loop
        if job is None or item not in job.items:
            return
        del job.items[item]
        if has_failed:
            job.failed += 1
        else:
            job.done.add(item.path[-1])
        tolerated = job.segment.tolerated
        if has_failed and (job.failed > tolerated if tolerated is not None else job.head.code):
            job.step = job.segment.steps[0]
            job.attempt = job.head if job.head.code else AttemptRecording(0.0, "cut", "failed")
            self._release(job)
            self._dispatch(job, 0.0, self._ended)
        elif job.segment.loop == "while_loop" and job.next < job.head.items:
            self._dispatch(job, 0.0, lambda _: self._fill(job))
        else:
            self._fill(job)

    def _replay_summarized_loop(self, job: SegmentJob) -> None:
        """Replay a loop whose items have no rows.

        The items' total run time is split into a few tasks. The rest of the recorded time counts as round trips.
        """
        head, loop = job.head, job.segment.steps[0]
        body = self._model.outline.body_of(loop)
        lanes = min(self._loop_concurrency[job.segment.index], head.items, _LOOP_CHUNKS_MAX)
        rounds = max(min(head.items, _LOOP_CHUNKS_MAX) // lanes, 1)
        recorded_concurrency = min(self._recorded.segment_of[loop].max_concurrency or lanes, head.items)
        awaits = any(step.id in self._recording.awaiting for step in body)
        took_s = head.end - head.ready - max(head.queued_s, 0.0)
        was_full = not awaits and head.summed_s >= 0.8 * took_s * self._workers.slots_at(head.end)
        ran_s = head.summed_s / (lanes * rounds)
        round_trip_s = (
            0.0 if was_full else max(took_s * recorded_concurrency - head.summed_s, 0.0) / (lanes * rounds)
        )
        job.ran_s, job.failed = 0.0, lanes * rounds
        job.next = lanes * (rounds - 1)

        def send() -> None:
            segment = self._model.segment_of[body[-1].id]
            self._dispatch(job, ran_s, ended, round_trip_s, segment).awaits = awaits

        def ended(_: SimulatedTask) -> None:
            job.failed -= 1
            if job.next:
                job.next -= 1
                send()
            elif not job.failed:
                self._resume(job)

        for _ in range(lanes):
            send()
