"""Executions go through a definition in virtual time: segments by their edges, loops, waits, limits and retries."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from node.coordinator.state.program import Program
from node.features.optimizing.paper.attempts import Attempts
from node.features.optimizing.paper.cluster import Callee, Task, TooMuch
from node.features.optimizing.paper.course import Course, Leg
from node.features.optimizing.paper.limits import Limiter, Ticket
from node.features.optimizing.paper.others import Others
from node.features.optimizing.paper.outcome import replayed_steps_max
from node.features.optimizing.paper.recording import Record, Recording, Try
from node.features.optimizing.paper.runs import Job, Run, Scope
from node.features.optimizing.paper.stations import Stations

_BUNDLES_MAX: Final = 200
"""In which the items of a loop that is summed up are replayed."""
_NOTHING: Final = Try(0.0)
_REFUSED: Final = Try(0.0, "cut", "limit_exceeded")
_NOT_TAKEN: Final = Try(0.0, "cut", "schedule_to_start")


class Flow:
    """One replay. `callees`: the services of steps. `stations`: the workers of the recording."""

    def __init__(
        self,
        recording: Recording,
        recorded: Course,
        course: Course,
        others: Others,
        attempts: Attempts,
        callees: Mapping[str, Callee],
        stations: Stations,
    ) -> None:
        self._recording, self._recorded, self._course = recording, recorded, course
        self._others, self._attempts, self._callees = others, attempts, callees
        self._stations, self._way_s = stations, stations.way_s
        self._cluster = others.cluster
        self._program = Program(course.control)  # it learns what tasks cost
        self._limiter = Limiter(self._cluster)
        self._steps_left = replayed_steps_max
        self._sizes = [sum(1 + len(course.sources[step]) for step in leg.steps) for leg in course.legs]
        self._at_once = {
            leg.index: leg.at_once or recording.at_once(leg.steps[0]) for leg in course.legs if leg.loop
        }
        self._were_limited = {
            step
            for step, leg in recorded.leg_of.items()
            if leg.limits
            or (leg.limits.unknown and step in course.leg_of and not course.leg_of[step].limits.unknown)
        }
        """Their recorded waits for limits do not count."""
        self._hedged_after_s = {
            step: times[len(times) * 95 // 100]
            for step, placed in course.steps.items()
            if placed.policy.hedge and step == placed.together[-1] and step in recording.visits
            if not recorded.steps[step].policy.hedge  # else its times are those with a second worker
            if (times := sorted(made.ran_s for made in recording.tries[step] if not made.code))
        }

    def replay(self, arrivals: Sequence[tuple[float, Record]]) -> list[Run]:
        """Raises TooMuch."""
        runs = [Run(record, at, number) for number, (at, record) in enumerate(arrivals)]
        for run in runs:
            self._cluster.at(run.accepted, self._accept, run)
        self._others.come({made.child for tries in self._recording.tries.values() for made in tries} - {""})
        self._cluster.run()
        return runs

    # ---- executions and scopes ----

    def _accept(self, run: Run) -> None:
        gate, before = self._course.gate, self._recorded.gate
        if gate:

            def fail() -> None:
                self._finish(run, has_failed=True)

            run.ticket = Ticket(gate, lambda: self._enter(run), fail, fail)
            self._limiter.ask(run.ticket, run.record.priority)
        elif run.record.gate_s and not before and before.unknown == gate.unknown:
            self._cluster.at(self._cluster.now + run.record.gate_s, self._enter, run)
        else:
            self._enter(run)

    def _enter(self, run: Run) -> None:
        run.root = Scope(run, (), None, self._program.scope_size[0])
        self._open(run.root, list(self._program.roots[0]))

    def _finish(self, run: Run, *, has_failed: bool) -> None:
        run.ended, run.has_failed = self._cluster.now, has_failed
        if run.root is not None:
            self._stop(run.root)
        if run.ticket is not None:
            self._limiter.give_back(run.ticket)
        run.root = run.ticket = None

    def _open(self, scope: Scope, segments: list[int]) -> None:
        """All that these wait for is resolved. The list grows by what follows those that are skipped."""
        for segment in segments:
            self._come_by(self._sizes[segment])
            leg = self._course.legs[segment]
            steps = self._attempts.steps_of(scope.run, leg, scope.path, scope.results)
            if steps or self._program.level == 1:
                job = scope.jobs[segment] = Job(scope, leg, steps)
                self._attempt(job)
                if scope.is_over:
                    return
            else:
                segments += self._resolve(scope, segment)
        if not scope.left:
            self._close(scope, has_failed=False)

    def _come_by(self, steps: int) -> None:
        self._steps_left -= steps
        if self._steps_left < 0:
            raise TooMuch(f"{replayed_steps_max:,} steps and edges (limit: replayed_steps_max)")

    def _resolve(self, scope: Scope, segment: int) -> list[int]:
        scope.left -= 1
        following = []
        for edge in self._program.edges_out[segment]:
            left = scope.joins[edge.target] = (
                scope.joins.get(edge.target, self._program.in_degree[edge.target]) - 1
            )
            if not left:
                following.append(edge.target)
        return following

    def _close(self, scope: Scope, *, has_failed: bool) -> None:
        if scope.is_over:
            return
        if scope.loop is None:
            self._finish(scope.run, has_failed=has_failed)
            return
        self._stop(scope)
        self._cluster.at(self._cluster.now, self._item_ended, (scope, has_failed))

    def _stop(self, scope: Scope) -> None:
        scope.is_over = True
        for job in scope.jobs.values():
            job.is_over = True
            self._let_go(job)
        scope.jobs.clear()

    def _let_go(self, job: Job) -> None:
        """Of all that its attempt has."""
        for task in job.tasks:
            if not task.is_over:
                self._cluster.stop(task)
        job.tasks.clear()
        if job.ticket is not None:
            self._limiter.give_back(job.ticket)
            job.ticket = None
        if job.leg.loop:
            for item in job.items:
                self._stop(item)
            job.items.clear()

    # ---- attempts ----

    def _attempt(self, job: Job) -> None:
        if job.is_over:
            return
        scope, leg = job.scope, job.leg
        run, ran_s, way_s, held_s = scope.run, 0.0, -1.0, 0.0
        job.step, job.head = leg.steps[-1], _NOTHING
        made = _NOTHING
        self._come_by(len(job.steps))
        for at, (step, source) in enumerate(job.steps):
            job.step, made = step, self._attempts.next(run, step, scope.path, source)
            while made.code == _REFUSED.code and not made.ran_s and step in self._were_limited:
                self._cluster.count()
                self._attempts.failed(run, step, scope.path, made)  # the limit decides anew
                again = self._attempts.next(run, step, scope.path, source)
                made = (
                    Try(self._attempts.drawn_s(step)) if again is made or again.status == "failed" else again
                )
            if not at:
                job.head = made
            run.attempts += 1
            callee = self._callees.get(step)
            ran_s += (
                made.ran_s / made.slowed if callee is not None and callee.curve is not None else made.ran_s
            )
            way_s = max(way_s, made.way_s)
            if made.limited_s and step not in self._were_limited:
                held_s += made.limited_s
            if made.waited_s and (at or self._program.segments[leg.index].effect != "wait"):
                held_s += made.waited_s  # a pause, a breakpoint
            if made.code and not (leg.loop and not at and source[0].has_failed_items):
                break
            made = made if not made.code else _NOTHING  # its items decide
        job.made, job.ran_s, job.way_s = made, ran_s, way_s if way_s >= 0 else self._way_s
        if leg.limits:
            job.ticket = Ticket(
                leg.limits,
                lambda: self._begin(job, held_s),
                lambda: self._cluster.at(self._cluster.now, self._refuse, job),
                lambda: self._finish(run, has_failed=True),
            )
            self._limiter.ask(job.ticket, run.record.priority)
        else:
            self._begin(job, held_s)

    def _begin(self, job: Job, held_s: float) -> None:
        if job.leg.loop:
            self._visit(job, 0.0, self._spawn, held_s)
        elif self._program.segments[job.leg.index].effect == "wait":
            self._visit(job, 0.0, self._wait, held_s)
        else:
            task = self._visit(job, job.ran_s, self._ended, held_s)
            task.awaits = job.step in self._recording.awaiting
            task.callee = self._callees.get(job.step)
            if job.step in self._hedged_after_s:
                task.hedge = self._hedged_after_s[job.step] + job.way_s, self._attempts.drawn_s(job.step)

    def _visit(
        self,
        job: Job,
        ran_s: float,
        then: Callable[[Task], None],
        held_s: float = 0.0,
        leg: Leg | None = None,
    ) -> Task:
        """To a worker."""
        cluster, leg = self._cluster, leg or job.leg
        task = Task(cluster.ready(job.scope.run.execution, self._program, leg.index), ran_s, then, job)
        task.labels, task.claim = leg.labels, leg.claim
        if (policy := self._program.policies[leg.index]) is not None and then == self._ended:
            task.starts_within_s = policy.schedule_to_start_s
        if job.tasks and job.tasks[-1].is_over:
            job.tasks.pop()
        job.tasks.append(task)
        cluster.at(cluster.now + held_s + job.way_s, cluster.push, task)
        return task

    def _wait(self, task: Task) -> None:
        job, cluster = task.owner, self._cluster
        head = job.head

        def go_on(passed_s: float) -> None:
            cluster.at(cluster.now + max(head.waited_s - passed_s, 0.0), self._resume, job)

        if not (head.child and self._others.start_child(head.child, head.child_at, go_on)):
            go_on(0.0)

    def _resume(self, job: Job) -> None:
        if not job.is_over:
            self._visit(job, job.ran_s, self._ended)

    def _refuse(self, job: Job) -> None:
        if not job.is_over:
            self._cluster.count()
            self._fail(job, _REFUSED)

    def _ended(self, task: Task) -> None:
        job: Job = task.owner
        made = job.made
        if task.is_overdue:
            self._fail(job, _NOT_TAKEN)
        elif made.code:
            self._attempts.failed(job.scope.run, job.step, job.scope.path, made)
            self._fail(job, made)
        else:
            self._done(job)

    def _done(self, job: Job) -> None:
        if job.is_over:
            return
        self._let_go(job)
        del job.scope.jobs[job.leg.index]
        self._open(job.scope, self._resolve(job.scope, job.leg.index))

    def _fail(self, job: Job, made: Try) -> None:
        scope, cluster = job.scope, self._cluster
        self._let_go(job)
        scope.run.has_left = True
        tries = scope.run.record.visits.get((job.step, scope.path), [made])
        if made.status == "dead_letter" and self._course.steps[job.step].policy.on_exhausted != "fail":
            job.failures = 0  # somebody has decided, after so long
            if made is not tries[-1] or not scope.run.record.has_failed:
                cluster.at(
                    cluster.now + made.retried_s, self._done if made is tries[-1] else self._attempt, job
                )
                return
        job.failures += not made.is_lost
        pause_s = self._attempts.pause_s(job.step, made, job.failures)
        if made.is_lost:
            pause_s = made.retried_s if made.status == "retried" else None
        if pause_s is not None:
            cluster.at(cluster.now + pause_s, self._attempt, job)
        elif job.leg.caught_by and (job.step == job.leg.steps[-1] or made.status == "cut"):
            scope.results[job.leg.steps[-1]] = None
            self._done(job)
        else:
            self._close(scope, has_failed=True)

    # ---- loops ----

    def _spawn(self, task: Task) -> None:
        job: Job = task.owner
        job.next = job.failed = 0
        if job.head.summed_s:
            self._bundle(job)
        else:
            self._fill(job)

    def _fill(self, job: Job) -> None:
        program, scope = self._program, job.scope
        body = program.segments[job.leg.index].body or 0
        while job.next < job.head.items and len(job.items) < self._at_once[job.leg.index] and not job.is_over:
            job.next += 1
            if job.next - 1 not in job.done:
                self._cluster.count()
                item = Scope(scope.run, (*scope.path, job.next - 1), job, program.scope_size.get(body, 0))
                job.items[item] = None
                self._open(item, list(program.roots.get(body, ())))
        if not job.items:
            self._resume(job)

    def _item_ended(self, ended: tuple[Scope, bool]) -> None:
        item, has_failed = ended
        job = item.loop
        if job is None or item not in job.items:
            return
        del job.items[item]
        if has_failed:
            job.failed += 1
        else:
            job.done.add(item.path[-1])
        tolerated = job.leg.tolerated
        if has_failed and (job.failed > tolerated if tolerated is not None else job.head.code):
            job.step = job.leg.steps[0]
            job.made = job.head if job.head.code else Try(0.0, "cut", "failed")
            self._let_go(job)
            self._visit(job, 0.0, self._ended)
        elif job.leg.loop == "while_loop" and job.next < job.head.items:
            self._visit(job, 0.0, lambda _: self._fill(job))
        else:
            self._fill(job)

    def _bundle(self, job: Job) -> None:
        """What its items ran goes to workers in a few pieces, and the rest of the recorded time is their way."""
        head, loop = job.head, job.leg.steps[0]
        body = self._course.outline.body_of(loop)
        lanes = min(self._at_once[job.leg.index], head.items, _BUNDLES_MAX)
        rounds = max(min(head.items, _BUNDLES_MAX) // lanes, 1)
        had = min(self._recorded.leg_of[loop].at_once or lanes, head.items)
        awaits = any(step.id in self._recording.awaiting for step in body)
        took_s = head.end - head.ready - max(head.queued_s, 0.0)
        was_full = not awaits and head.summed_s >= 0.8 * took_s * self._stations.slots_at(head.end)
        ran_s = head.summed_s / (lanes * rounds)
        way_s = 0.0 if was_full else max(took_s * had - head.summed_s, 0.0) / (lanes * rounds)
        job.ran_s, job.failed = 0.0, lanes * rounds
        job.next = lanes * (rounds - 1)

        def send() -> None:
            leg = self._course.leg_of[body[-1].id]
            self._visit(job, ran_s, ended, way_s, leg).awaits = awaits

        def ended(_: Task) -> None:
            job.failed -= 1
            if job.next:
                job.next -= 1
                send()
            elif not job.failed:
                self._resume(job)

        for _ in range(lanes):
            send()
