"""Checks the guarantees of the simulated cluster, and records the events that the checks need.

Whenever a replica applies an entry:
- The state's invariants hold: every execution has a next step, and derived counters agree.
- The state equals that of every other replica at this index, although each puts other executions to sleep.
- No more writes are granted than the window and the slots allow.
- No report of an attempt is accepted after a later attempt has started.

Whenever a step runs:
- Each attempt of a write runs once, and there are no more attempts than its policy allows.
- It does not start while an earlier attempt of the write still runs on a node that was never paused.
- No timer fires early, and a single wrong clock does not end a wait for a date early.

At the end:
- Each acknowledged start exists exactly once, with the right result.
- No cancellation or signal was lost, and no attempt had to be rescued.
- Each voter's history reproduces every state of every recorded execution, byte for byte.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections import Counter
from typing import TYPE_CHECKING, Any

from node.api.shared.queries import GetHistory
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import TERMINAL, ExecutionView, StartRequest
from node.coordinator.run import commands as c
from node.coordinator.state.effects import Effects, StartAccepted
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.state import executions_without_next_step
from node.language.messages import SegmentResult
from node.worker.messages import TaskFrame, TaskKey
from tests.sim.coordinator.eviction import evict_at_random
from tests.sim.coordinator.recording_checks import Recordings
from tests.sim.coordinator.runtime.processes import Process
from tests.sim.coordinator.workflows import true_time
from tests.unit.coordinator.plans import image

if TYPE_CHECKING:
    from tests.sim.coordinator.cluster_world import ClusterWorld, SimNode

EARLY_S = 0.002
"""The time by which a timer may appear to fire early because of rounding."""
LAG_S = 0.6
"""The tolerance after a leader change, because the clock of a follower lags by the message delay."""
Segment = tuple[str, int, tuple[int, ...]]


class Checks:
    """Records the events of a simulation, and checks the guarantees against them."""

    def __init__(self, world: ClusterWorld) -> None:
        self._world = world
        self.wall_is_wrong = False
        self.hashes: dict[int, bytes] = {}
        self.applies = 0
        self.dropped = 0
        self.runs: Counter[TaskKey] = Counter()  # Runs of writes, by attempt.
        self.runs_by_key: Counter[str] = Counter()  # Runs of writes, by idempotency key.
        self.failed_runs: Counter[Segment] = Counter()
        self.begun_number: dict[Segment, int] = {}  # The highest attempt that started on any node.
        self.now_running: dict[str, dict[tuple[TaskKey, str], Process]] = {}  # idempotency key -> writes
        self.waits: dict[Segment, tuple[float, float]] = {}  # (time of the report, duration)
        self.dates: dict[Segment, float] = {}  # The wall time at which each wait ends.
        self.were_ahead: set[str] = set()  # voters whose wall clock has ever been ahead
        self.wall_taken_at = float("-inf")  # When a node last set cluster time from its wall clock.
        self.begun: dict[str, set[tuple[int, float]]] = {}  # execution -> batches that started it
        self.request_of: dict[str, tuple[StartRequest, str]] = {}
        self.acked: dict[str, StartRequest] = {}
        self.ended: dict[str, str] = {}
        self.finished: dict[str, str] = {}  # Final statuses, as the replicas applied them.
        self.cancel_asked: set[str] = set()
        self.cancelled: set[str] = set()
        self.doubts = 0
        self.evictions: Counter[str] = Counter()
        self.at_once: dict[TaskKey, set[str]] = {}  # The processes that run an attempt that may be hedged.
        self.hedged = 0
        self.failures: Counter[str] = Counter()
        self.recordings = Recordings()
        self._stores: list[Any] = []
        self._seen: set[tuple[int, float]] = set()

    # ---- replicas

    def watch(self, node: SimNode, coordinator: Coordinator) -> None:
        """Check everything that this replica applies from now on."""
        world, replica = self._world, coordinator.replica
        self._stores.append(coordinator.stores)
        evict_at_random(coordinator, f"{world.seed}/{node.name}/{node.life}", self.evictions)
        apply_entry, on_applied = replica.apply, replica.on_applied
        clock = coordinator.cluster_clock
        start = clock.start

        def apply(index: int, term: int, commands: Any) -> Any:
            results = apply_entry(index, term, commands)
            self._applied(node, coordinator, index)
            return results

        def applied(batch: c.Batch, fx: Effects) -> None:
            self._batch(batch, fx)
            self.recordings.applied(fx)
            on_applied(batch, fx)

        def takes_wall_time(last_applied: float) -> None:
            self.wall_taken_at = world.loop.time()
            start(last_applied)

        replica.apply = apply  # type: ignore[method-assign]
        replica.on_applied = applied
        clock.start = takes_wall_time  # type: ignore[method-assign]

    def _applied(self, node: SimNode, coordinator: Coordinator, index: int) -> None:
        self.applies += 1
        state = coordinator.replica.state
        check_invariants(state)
        assert executions_without_next_step(state) == 0
        window = self._world.settings.limits.write_window + self._world.slots * len(self._world.names)
        for queue, granted in state.granted.items():
            assert granted <= window, f"{granted} writes of queue {queue} are granted at once"
        digest = hashlib.blake2b(b"".join(image(state)), digest_size=12).digest()
        other = self.hashes.setdefault(index, digest)
        assert other == digest, f"{node.name} has another state at index {index}"

    def _batch(self, batch: c.Batch, fx: Effects) -> None:
        mark = (batch.token, batch.now)
        if mark not in self._seen:  # Check only the first replica that applies it, because the others lag.
            self._seen.add(mark)
            stale = 0
            for command in batch.commands:
                if isinstance(command, c.Completed):
                    begun = self.begun_number.get((command.id, command.segment, command.path), 0)
                    stale += command.attempt < begun
            assert fx.dropped >= stale, "the report of an attempt was taken after a later attempt had begun"
        for answer in fx.answers:
            if type(answer) is StartAccepted and not answer.deduplicated:
                self.begun.setdefault(answer.id, set()).add(mark)
        for ended in fx.finished:
            x = ended.execution
            status = self.finished.setdefault(x.id, x.status)
            assert status == x.status, f"{x.id} ended as {status}, then as {x.status}"

    def process_ended(self, node: SimNode, coordinator: Coordinator) -> None:
        """Check the counters of a dying process before they are lost, and close its stores."""
        stats = coordinator.stats()
        if stats["attempts_rescued_total"]:
            self._world.wrong(f"{node.name} had to rescue {stats['attempts_rescued_total']} attempts")
        if stats["executions_without_next_step"]:
            self._world.wrong(f"{node.name} found executions without a next step")
        self._close(coordinator.stores)

    def _close(self, stores: Any) -> None:
        for part in (stores._reader, stores._live, stores._history):
            with contextlib.suppress(Exception):
                part.close()

    def close_all(self) -> None:
        """Close the stores of all processes that have ever run."""
        for stores in self._stores:
            self._close(stores)

    # ---- runs

    def run_begins(self, node: str, process: Process, key: TaskKey, frame: TaskFrame) -> None:
        """Record and check the start of an attempt on a runner."""
        world, task = self._world, frame.task
        now = world.loop.time()
        world.note(node, f"runs {frame.effect} {key}")
        place = (key[0], key[1], key[2])
        if frame.effect == "write" and key[3] < self.begun_number.get(place, 0) and not process.was_stopped:
            world.wrong(f"{key} begins on {node} although attempt {self.begun_number[place]} has begun")
        self.begun_number[place] = max(self.begun_number.get(place, 0), key[3])
        if task.resume is not None and place in self.waits:
            since, seconds = self.waits.pop(place)
            early = seconds - (now - since)
            lag = EARLY_S if world.led_since < since else LAG_S
            if early > lag and not (self.wall_is_wrong and self.wall_taken_at >= since):
                world.wrong(f"{place}: a timer of {seconds} s was over after {now - since:.4f} s")
        if task.resume is not None and place in self.dates:
            early = self.dates.pop(place) - true_time()
            if early > EARLY_S and len(self.were_ahead) < 2:
                world.wrong(f"{place}: a date came {early:.4f} s early by the clocks of {self.were_ahead}")
        if frame.effect != "write":
            where = self.at_once.setdefault(key, set())
            where.add(process.name)
            self.hedged += len(where) == 2
            return
        self.runs[key] += 1
        if self.runs[key] > 1:
            world.wrong(f"attempt {key} of a write runs a second time")
        self.runs_by_key[task.idempotency_key] += 1
        allowed = world.workflows.attempts_max(task)
        if self.runs_by_key[task.idempotency_key] > allowed:
            world.wrong(f"a write of at most {allowed} attempts runs once more: {key}")
        running = self.now_running.setdefault(task.idempotency_key, {})
        for (earlier, where), its_process in running.items():
            if its_process.alive and not its_process.was_stopped:
                world.wrong(f"{key} begins on {node} while {earlier} still runs on {where}")
        running[key, process.name] = process

    def run_ended(self, process: Process, key: TaskKey, frame: TaskFrame) -> None:
        """Record that a run has ended, whatever its outcome."""
        self.at_once.get(key, set()).discard(process.name)
        self.now_running.get(frame.task.idempotency_key, {}).pop((key, process.name), None)

    def run_failed(self, key: TaskKey, frame: TaskFrame) -> None:
        self.failed_runs[key[0], key[1], key[2]] += 1

    def run_succeeded(self, key: TaskKey, frame: TaskFrame, result: SegmentResult) -> None:
        if result.wait is not None and result.wait.kind == "timer":
            place = (key[0], key[1], key[2])
            since = self._world.loop.time()
            earlier = self.waits.get(place)
            self.waits[place] = (earlier[0] if earlier else since, result.wait.duration_s or 0.0)
        if result.wait is not None and result.wait.until is not None:
            place = (key[0], key[1], key[2])
            self.dates[place] = min(result.wait.until, self.dates.get(place, result.wait.until))

    # ---- clients

    def asked(self, request: StartRequest, plan: str) -> None:
        self.request_of[request.execution_id] = (request, plan)

    def acknowledged(self, id: str, request: StartRequest) -> None:
        self.acked[id] = request

    def seen_ended(self, view: ExecutionView) -> None:
        earlier = self.ended.setdefault(view.id, view.status)
        if earlier != view.status:
            self._world.wrong(f"{view.id} ended as {earlier}, then as {view.status}")

    def cancel_acknowledged(self, view: ExecutionView) -> None:
        """Record that the execution must end as cancelled, unless it had already failed and was waiting for tasks."""
        self.cancelled.add(view.id)

    # ---- final checks

    async def at_the_end(self) -> None:
        """Run the final checks, after every execution has ended."""
        world = self._world
        for id, batches in self.begun.items():
            assert len(batches) == 1, f"{id} was started {len(batches)} times"
        by_key: dict[str, set[str]] = {}
        for id in self.begun:
            request, _ = self.request_of[id]
            if request.idempotency_key is not None:
                by_key.setdefault(request.idempotency_key, set()).add(id)
        for key, ids in by_key.items():
            assert len(ids) == 1, f"idempotency key {key} started {sorted(ids)}"
        leader = world.leader()
        assert leader is not None
        assert leader.process is not None
        for id in self.acked:
            assert id in self.begun, f"{id} was acknowledged, and never begun"
        used = 0
        for id in sorted(self.begun):
            nodes = [leader, world.nodes[world.rng.choice(world.names)]]
            for node in nodes:
                view = await world.ask(node, lambda engine, id=id: engine.get(id, steps=True), 20.0)
                assert isinstance(view, ExecutionView), f"{node.name} says of {id}: {view}"
                self._check_view(view)
            used += view.usage.wall_us if view.usage is not None else 0
            history = await world.ask(leader, lambda engine, id=id: engine.call_leader(GetHistory(id)), 20.0)
            assert isinstance(history, list), f"history of {id}: {history}"
            assert [event.seq for event in history] == list(range(1, len(history) + 1))
            ends = [e for e in history if e.type in {f"execution_{status}" for status in TERMINAL}]
            assert len(ends) == 1
            assert history[-1] == ends[0]
        assert leader.coordinator is not None
        sums = leader.coordinator.replica.state.usage.rows.values()
        assert sum(row.wall_us for row in sums) == used, "the sums are not what the executions have used"
        for node in world.nodes.values():
            if node.coordinator is not None:
                stats = node.coordinator.stats()
                assert stats["attempts_rescued_total"] == 0, f"{node.name} rescued attempts"
                assert stats["executions_without_next_step"] == 0
                self.dropped += stats["reports_dropped_total"]
        await asyncio.sleep(2.5)  # Allow two of the leader's sweeps for stray tasks.
        for _ in range(60):  # A duplicate run on a worker that was unreachable may take a while.
            held, there = self._held()
            if not held and not there:
                break
            await asyncio.sleep(1.0)
        assert not held, f"slots are held for {held}; workers have {there}"
        assert not there, f"workers still have {there}"

    def _held(self) -> tuple[list[Any], list[Any]]:
        """Return the tasks for which the leader reserves slots, and the tasks that workers actually have."""
        leader = self._world.leader()
        assert leader is not None
        assert leader.coordinator is not None
        assert leader.coordinator.stats()["tasks_queued"] == 0
        workers = leader.coordinator.leader.scheduler.workers.values()
        pools = [(node.name, node.pool) for node in self._world.nodes.values() if node.pool is not None]
        held = [(worker.id, key) for worker in workers for key in worker.running]
        return held, [(name, key) for name, pool in pools for key in pool.running()]

    def _check_view(self, view: ExecutionView) -> None:
        id = view.id
        _, plan = self.request_of[id]
        assert view.status in TERMINAL, f"{id} is {view.status}"
        assert self.finished[id] == view.status
        assert self.ended.get(id, view.status) == view.status
        if id in self.cancelled:
            assert view.status in ("cancelled", "failed"), (
                f"{id} is {view.status}, its cancel was acknowledged"
            )
        if view.status == "completed":
            expected = self._world.workflows.expected(plan)
            assert view.node_results == expected, f"{id} of {plan}: {view.node_results} != {expected}"
        elif view.status == "cancelled":
            assert id in self.cancel_asked, f"{id} was cancelled, and nobody asked for it"
        else:
            assert view.error is not None
            code = view.error.code
            self.failures[code] += 1
            assert code in ("outcome_unknown", "step_failed", "timeout", "runner_died"), f"{id}: {view.error}"
            if code == "step_failed":
                assert any(place[0] == id for place in self.failed_runs), (
                    f"{id} failed, and no step of it did"
                )
