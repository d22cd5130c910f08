#!/usr/bin/env python3
"""Runs a node with a deliberate bug, to prove that the checkers detect it. Never use it for anything else.

    python jepsen-style/run.py --broken early-timer --faults none --time 20

Each entry of `BREAKS` patches one piece of code in this process, and the node then starts normally. ../tests/faults
names the workload that must detect each bug.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))


def _patch(owner: object, name: str, replacement: object) -> None:
    """Replace an attribute. Raise AttributeError if it is missing, because the patch would have no effect."""
    getattr(owner, name)
    setattr(owner, name, replacement)


def early_timer() -> None:
    """Make timers fire one second early."""
    from node.coordinator.run.lifecycle import results

    original = results.begin_wait

    def wait(t: Any, x: Any, program: Any, scope: Any, attempt: Any, asked: Any) -> None:
        if asked.duration_s:
            asked = msgspec.structs.replace(asked, duration_s=max(asked.duration_s - 1.0, 0.0))
        original(t, x, program, scope, attempt, asked)

    _patch(results, "begin_wait", wait)


def double_dispatch() -> None:
    """Make workers report no running tasks after a leader change, so that the tasks are dispatched again."""
    from node.worker.pool import WorkerPool

    _patch(WorkerPool, "running", lambda self: [])


def repeated_writes() -> None:
    """Disable deduplication of key-value writes, so that a repeated request takes effect twice."""
    from node.features.kv.state import KvOperationLog

    _patch(KvOperationLog, "find", lambda self, operation: None)


def stale_reads() -> None:
    """Make every node serve key-value reads from its own replica, even if it is not the leader."""
    from node.cluster.rpc.forwarding import ClusterEngine
    from node.features.kv.queries import GetKv

    original = ClusterEngine.call_leader

    async def ask(self: Any, question: Any, *, stale: bool = False) -> Any:
        return await original(self, question, stale=stale or isinstance(question, GetKv))

    _patch(ClusterEngine, "call_leader", ask)


def stale_queries() -> None:
    """Make a workflow query repeat its previous result for an execution, if that is less than 0.2 s old."""
    from node.features.executions.handlers.copies import FunctionCopies

    original = FunctionCopies.answer
    latest: dict[str, tuple[float, Any]] = {}

    async def answer(self: Any, x: Any, *arguments: Any) -> Any:
        if x.id not in latest or latest[x.id][0] < time.monotonic() - 0.2:
            latest[x.id] = time.monotonic(), await original(self, x, *arguments)
        return latest[x.id][1]

    _patch(FunctionCopies, "answer", answer)


def lost_tail() -> None:
    """Truncate the log at every start, as if the last acknowledged entries had never been synced."""
    from node.coordinator.replica import Replica
    from raft.journal import FileJournal

    original = FileJournal.__init__

    async def never(self: Any) -> None:
        """Never flush. A node whose stores are ahead of its log refuses to start, which would hide the bug."""
        await asyncio.Event().wait()

    def cut(self: Any, directory: Any, *arguments: Any, **options: Any) -> None:
        segments = sorted(Path(directory).glob("*.seg"))
        if segments:
            content = segments[-1].read_bytes()
            written = len(content.rstrip(b"\0"))
            with segments[-1].open("r+b") as file:
                file.seek(max(written - 20_000, 4096))
                file.write(bytes(min(20_000, max(written - 4096, 0))))
        original(self, directory, *arguments, **options)

    _patch(FileJournal, "__init__", cut)
    _patch(Replica, "run_flushes", never)


def lost_events() -> None:
    """Drop one event in a thousand when histories are read."""
    from node.coordinator.state.executions.journal import JournalExpander

    original = JournalExpander.feed
    count = itertools.count(1)

    def feed(self: Any, entries: Any) -> Any:
        return (event for event in original(self, entries) if next(count) % 1000)

    _patch(JournalExpander, "feed", feed)


def no_slots() -> None:
    """Make per-key concurrency limits see no occupied slots."""
    from node.coordinator.state.flow_control.slots import SlotIndex

    _patch(SlotIndex, "held", lambda self, key: 0)


def no_attempt_check() -> None:
    """Accept the result of an abandoned attempt as that of the current attempt."""
    from node.coordinator.run.commands import Completed
    from node.coordinator.state.executions.scopes import scope_at

    original = Completed.apply

    def apply(self: Any, t: Any) -> Any:
        x = t.state.executions.get(self.id)
        scope = x and scope_at(x, t.state.definitions[x.plan].program, self.segment, self.path)
        current = scope.attempts.get(self.segment) if scope else None
        return original(self if current is None else msgspec.structs.replace(self, attempt=current.number), t)

    _patch(Completed, "apply", apply)


def applied_twice() -> None:
    """Make one replica apply committed entries twice."""
    from node.coordinator.replica import Replica

    if not any("/node2/" in argument for argument in sys.argv):
        return
    original = Replica._apply

    def apply(self: Any, *arguments: Any) -> Any:
        original(self, *arguments)
        return original(self, *arguments)

    _patch(Replica, "_apply", apply)


def early_acknowledgement() -> None:
    """Acknowledge log writes without syncing, and sync only when the state is flushed, once a second.

    The sync cannot be any later, because a node whose state is ahead of its log refuses to start.
    """
    from node.coordinator.state.store.stores import Stores
    from raft.journal import FileJournal

    whole_sync, whole_write = FileJournal.sync, Stores._write_job
    journals: set[FileJournal] = set()

    def write_job(self: Any, job: Any) -> None:
        for journal in journals:
            whole_sync(journal)
        whole_write(self, job)

    _patch(FileJournal, "sync", lambda self: journals.add(self))
    _patch(Stores, "_write_job", write_job)


def wall_clock_lease() -> None:
    """Make the leader serve reads without a quorum, under a one-second lease on a wall clock that was set back."""
    from raft import leader_role
    from raft.driver import Raft

    original = Raft.read_barrier
    lease_until = 0.0

    async def read_barrier(self: Any) -> int:
        nonlocal lease_until
        if self.is_leader and time.time() - 60.0 < lease_until:
            return int(self._applied_index)
        index = await original(self)
        lease_until = time.time() + 1.0
        return index

    _patch(Raft, "read_barrier", read_barrier)
    # or it steps down before a new leader exists
    _patch(leader_role, "has_quorum", lambda agreeing, voters: True)


def late_mark() -> None:
    """Record a scheduled run in a second log entry, over a second after its start, instead of atomically."""
    from node.errors import ThaiyyalError
    from node.features.triggers.background import ScheduleService
    from node.features.triggers.rows import RunClaim
    from node.features.triggers.state import AdvanceSchedule

    unmarked = msgspec.msgpack.encode(RunClaim(None, None))

    async def begin(self: Any, coordinator: Any, starts: Any) -> None:
        if not starts:
            return
        with contextlib.suppress(ThaiyyalError):
            await self._start([msgspec.structs.replace(each.request, claim=unmarked) for each in starts])
        await asyncio.sleep(1.5)
        for each in starts:
            command = AdvanceSchedule(*each.key, each._before, [], each._run.position)
            await self._propose(coordinator, each.key, command)

    _patch(ScheduleService, "_start_runs", begin)


def long_lease() -> None:
    """Let a worker that has lost contact with the leader continue its repeatable writes for a minute."""
    from node.worker.agent import WorkerAgent

    original = WorkerAgent.__init__

    def begin(self: Any, *arguments: Any, **options: Any) -> None:
        original(self, *arguments, **options)
        self._settings = dataclasses.replace(self._settings, lease_s=60.0)

    _patch(WorkerAgent, "__init__", begin)


def impatient_stop() -> None:
    """Kill the runner of a stuck async step at once, without waiting for its other writes."""
    from node.worker.scheduling.task_stopper import TaskStopper
    from node.worker.supervision.runner_slot import KillReason

    def on_stuck(self: Any, runner: Any, ticket: int) -> None:
        runner.kill(KillReason("runner_replaced", "one of its steps cannot be cancelled"))

    _patch(TaskStopper, "on_stuck", on_stuck)


def anywhere() -> None:
    """Ignore the region that a step requests."""
    from node.language.policies import policy

    _patch(policy, "parse_placement", lambda policy: {})


def no_floor() -> None:
    """Let a replica serve region-local reads that are older than what the client has already seen."""
    from node.features.regions.local_reads.router import LocalReadRouter

    _patch(LocalReadRouter, "_floor_for", lambda self, resource_id, is_cut_off: 0)


def new_child() -> None:
    """Make a retried `sub_workflow` step start a new child, instead of continuing the existing one."""
    from node.coordinator.run.lifecycle import children

    _patch(children, "child_link", lambda *_: None)


def one_copy() -> None:
    """Store a large value only on the voter that received it. The others fetch it on demand."""
    from node.cluster.payloads.service import PayloadService

    async def push(self: Any, name: bytes, manifest: Any, source: Any, voters: list[str]) -> set[str]:
        await self._push_to(self._node_id, name, manifest, source)
        return set(voters)

    async def never(self: Any) -> None:
        await asyncio.Event().wait()

    _patch(PayloadService, "_push", push)
    _patch(PayloadService, "run", never)
    _patch(PayloadService, "is_complete", lambda self: True)


BREAKS: Final[dict[str, Callable[[], None]]] = {
    "early-timer": early_timer,
    "double-dispatch": double_dispatch,
    "repeated-writes": repeated_writes,
    "stale-reads": stale_reads,
    "stale-queries": stale_queries,
    "lost-tail": lost_tail,
    "lost-events": lost_events,
    "no-slots": no_slots,
    "new-child": new_child,
    "no-attempt-check": no_attempt_check,
    "applied-twice": applied_twice,
    "early-acknowledgement": early_acknowledgement,
    "wall-clock-lease": wall_clock_lease,
    "late-mark": late_mark,
    "long-lease": long_lease,
    "impatient-stop": impatient_stop,
    "anywhere": anywhere,
    "no-floor": no_floor,
    "one-copy": one_copy,
}


if __name__ == "__main__":
    BREAKS[sys.argv[1]]()
    from cli.main import main

    main(sys.argv[2:])
