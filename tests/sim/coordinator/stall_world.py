"""Simulates payments while workers stall, pause and die for up to 40 s, and the leader changes.

The coordinator, its worker sessions and the agents are real. The log is that of dispatch_rig.py, which makes a seed
cheap. These invariants are checked:

- An unrepeatable write takes effect at most once, although an operator retries whatever is not shown as in doubt.
- A concurrency limit is never exceeded, except by a step that was frozen for longer than the leader waits.
- If no fault lasts longer than 10 s and no process dies, no unrepeatable write is in doubt.
- The result of every write that has ended on a surviving worker is applied, or shown beside its step.
"""

from __future__ import annotations

import asyncio
import logging
import random
import tempfile
from collections import Counter
from pathlib import Path

from msgspec.structs import replace

from node.coordinator.operations import RetryOperation
from node.coordinator.state.feature_levels import LEVEL
from node.language.messages import Concurrency, RetryPolicy, StepPolicy
from node.worker.agent import key_of_outcome
from node.worker.messages import AttemptLoss
from tests.sim.coordinator.runtime import virtual_loop
from tests.unit.coordinator.dispatch_rig import FakePool, cluster_of
from tests.unit.coordinator.plans import Seg, done, make_plan, stopped

LIMIT = 2
GRACE_S = 20.0
HALF_WRITES_S = [0.05, 1.0, 4.0, 15.0]
_NOT_TAKEN = AttemptLoss("not_taken", "it was given back", False, False)


def _plan(name, policy=None, **fields):
    segments = [Seg(effect="write", policy=policy), Seg(effect="read", after=[0], needs=[0])]
    return replace(make_plan(segments, name=name), **fields)


PLANS = {
    "plain": _plan("plain"),
    "queued": _plan("queued", StepPolicy(on_exhausted="dead_letter")),
    "limited": _plan("limited", StepPolicy(concurrency=Concurrency(LIMIT))),
    "serial": _plan("serial", concurrency=Concurrency(LIMIT)),
    "retried": _plan(
        "retried", StepPolicy(retry=RetryPolicy(max_attempts=50), concurrency=Concurrency(LIMIT))
    ),
}
NAMES = {plan.hash: name for name, plan in PLANS.items()}


class Freezer:
    """Stands in for the event loop of an agent. While it is frozen, callbacks wait."""

    def __init__(self):
        self._loop, self.waiting, self.frozen_at = asyncio.get_running_loop(), None, 0.0
        self.time = self._loop.time

    def call_later(self, delay_s, callback):
        return self.call_at(self.time() + delay_s, callback)

    def call_at(self, when, callback):
        timer = _Timer(callback)
        self._loop.call_at(when, self.run, timer)
        return timer

    def run(self, callback):
        if self.waiting is None:
            callback()
        else:
            self.waiting.append(callback)

    def thaw(self):
        waiting, self.waiting = self.waiting, None
        for callback in waiting or ():
            callback()


class _Timer:
    def __init__(self, callback):
        self._callback = callback

    def cancel(self):
        self._callback = None

    def __call__(self):
        if self._callback is not None:
            self._callback()


class SlowPool(FakePool):
    """Starts tasks after a moment, and lets a write take effect at a random time of its run."""

    def __init__(self, world, worker):
        super().__init__(self._accept)
        self._world, self.loop, self.agent = world, Freezer(), worker.agent
        self.stopping, self._ended = set(), set()
        worker.agent._loop, worker.pool = self.loop, self
        worker.agent.set_pool(self)

    def _accept(self, task):
        key = (task.execution_id, task.segment, task.path, task.attempt)
        frame, start_by = self.frames[key], self.agent.may_write_until
        self.unbegun.add(key)
        self._later(self._world.rng.choice([0.01, 0.01, 0.8]), key, lambda: self._start(key, frame, start_by))

    def _later(self, most_s, key, act):
        frame = self.frames[key]
        self.loop.call_later(
            self._world.rng.random() * most_s, lambda: self.agent and self.frames.get(key) is frame and act()
        )

    def _start(self, key, frame, start_by):
        world, name = self._world, NAMES[frame.task.plan_hash]
        if frame.effect == "write" and self.loop.time() >= start_by:
            return self.finish(key, _NOT_TAKEN)
        self.unbegun.discard(key)
        half_s = world.rng.choice(HALF_WRITES_S) if frame.effect == "write" else 0.1

        def take_effect():
            if frame.effect == "write":
                world.effect(name, key)
            self._later(half_s, key, lambda: self._succeed(name, key))

        if frame.effect == "write":
            world.write_started(self, name, key)
        return self._later(half_s, key, take_effect)

    def _succeed(self, name, key):
        if key[1] == 0:
            self._world.answered[key[0]] = self
        self.finish(key, done(PLANS[name], key[1]))

    def finish(self, key, result):
        self._world.running.pop((self, key), None)
        self.unbegun.discard(key)
        self.stopping.discard(key)
        self._ended.add(key)
        super().finish(key, result)

    def _deliver(self, outcome):
        self._ended.discard(key_of_outcome(outcome))
        super()._deliver(outcome)

    def running(self):
        return [*self.frames, *self._ended]

    def _stop(self, key, outcome):
        if key in self.unbegun:
            self.finish(key, _NOT_TAKEN)
        elif key in self.frames and key not in self.stopping:
            self.stopping.add(key)
            self._later(0.2, key, lambda: self.finish(key, outcome))

    def cancel(self, *key, gently=False):
        self._stop(key, stopped())

    def lose_writes(self, code, reason, expired_s):
        for key, frame in list(self.frames.items()):
            if frame.effect == "write" and (frame.grace_s <= expired_s or key in self.unbegun):
                self._stop(key, AttemptLoss(code, reason, True, False))
        return len(self.stopping)


class StallWorld:
    """Two voters, which only coordinate, and two workers."""

    def __init__(self, seed):
        self.rng = random.Random(f"{seed}/stalls")
        self.is_mild = self.rng.random() < 0.35
        self.effects, self.counts = Counter(), Counter()
        self.running = {}  # (pool, attempt) -> workflow
        self.answered = {}  # execution -> the pool on which its write has ended with a result
        self.violations = []

    def effect(self, name, key):
        self.effects[key[0]] += 1
        if name != "retried" and self.effects[key[0]] > 1:
            self.violations.append(f"the write of {key[0]} ({name}) took effect twice")

    def write_started(self, pool, name, key):
        self.running[pool, key] = name
        if name not in ("plain", "queued") and list(self.running.values()).count(name) > LIMIT:
            self.violations.append(f"{key} exceeds the concurrency limit of {name}")

    async def play(self, directory):
        rng = self.rng
        async with cluster_of(directory, PLANS, voters=2, workers=("w1", "w2")) as cluster:
            self.cluster, self._stalled = cluster, {}
            await cluster.coordinator.cluster.raise_level()
            assert cluster.coordinator.state.level == LEVEL
            for node in cluster.nodes.values():
                node.agent.set_pool(None)
            for worker in cluster.workers.values():
                SlowPool(self, worker)
            cluster.net._arrive = self._holding(cluster.net._arrive)
            started = {}
            for _ in range(rng.randint(1, 2)):
                for name in rng.choices(rng.sample(sorted(PLANS), 2), k=rng.randint(3, 6)):
                    started[await cluster.start(name)] = name
                await asyncio.sleep(rng.choice([0.005, 0.3, 1.5]) * rng.random())
                await self._fault(cluster.workers[rng.choice(["w1", "w2"])])
                await asyncio.sleep(1.0)
            await self._wind_up(started)

    def _holding(self, arrive):
        def holding(source, target, *rest):
            if (gate := self._stalled.get(source) or self._stalled.get(target)) is None:
                arrive(source, target, *rest)
            else:
                gate.run(lambda: arrive(source, target, *rest))

        return holding

    async def _fault(self, worker):
        rng, cluster, pool = self.rng, self.cluster, worker.pool
        kind = rng.choice(["stall", "pause", "cut", *([] if self.is_mild else ["kill"])])
        seconds = (
            rng.uniform(1, 10) if self.is_mild else rng.choice([3, 19, 21, 23, 40]) * rng.uniform(0.9, 1.1)
        )
        self.counts[kind] += 1
        gate = pool.loop if kind == "pause" else Freezer()
        if kind in ("stall", "pause"):
            gate.waiting, self._stalled[worker.id] = [], gate
        elif kind == "cut":
            for voter in cluster.nodes:
                cluster.net.cut(voter, worker.id)
        else:
            worker.stop()
        for (owner, key), name in list(self.running.items()):
            outlasts = kind == "pause" and (name == "retried" or seconds > GRACE_S - 1)
            if owner is pool and (kind == "kill" or outlasts):
                del self.running[owner, key]
        before_s = rng.choice([seconds, seconds * rng.random()])
        await asyncio.sleep(before_s)
        if before_s < seconds:
            cluster.elect("v2" if cluster.leader == "v1" else "v1")
            self.counts["elections"] += 1
            await asyncio.sleep(seconds - before_s)
        self._stalled.clear()
        gate.thaw()
        if kind == "kill":
            worker.restart()
            SlowPool(self, worker)
        if kind in ("cut", "kill"):
            cluster.connect(worker.id)

    async def _wind_up(self, started):
        """Let everything end, and act as an operator who retries a failed execution unless its write is in doubt."""
        cluster, left = self.cluster, dict(started)
        for _ in range(300):
            state, is_quiet = (
                cluster.coordinator.state,
                not any(w.pool.frames for w in cluster.workers.values()),
            )
            await asyncio.sleep(1.0)
            for id, name in list(left.items()):
                if id in state.executions and not (is_quiet and state.deadletters.has_any(id)):
                    continue
                view = await cluster.coordinator.executions.get(id, steps=True)
                write, pool = view.steps[0], self.answered.get(id)
                if view.status == "failed" and not write.in_doubt:
                    self.counts["retries"] += 1
                    await cluster.coordinator.operations.execute(id, RetryOperation())
                elif view.status == "completed" or is_quiet:
                    del left[id]
                    self.counts["late_results"] += write.late_result is not None
                    self.counts["in_doubt" if write.in_doubt else "resolved"] += 1
                    assert view.status != "completed" or self.effects[id], (
                        f"{id} completed without its effect"
                    )
                    assert not (write.in_doubt and pool and pool.agent), (
                        f"the result of {id} ({name}) was dropped"
                    )
                    if self.is_mild and name != "retried":
                        assert (view.status, write.late_result) == ("completed", None), (
                            f"{id} ({name}) was in doubt"
                        )
            assert not self.violations, self.violations[0]
            if not left:
                return
        raise AssertionError(f"these executions do not end: {left}")

    def totals(self):
        return self.counts + Counter(effects=self.effects.total())


def simulate(seed):
    """Run and check one seed, and return its world."""
    world, problems = StallWorld(seed), []

    async def main(directory):
        asyncio.get_running_loop().set_exception_handler(lambda _, context: problems.append(context))
        await world.play(directory)

    logging.disable(logging.WARNING)
    try:
        with tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").exists() else None) as directory:
            virtual_loop.run(main(Path(directory)))
    finally:
        logging.disable(logging.NOTSET)
    assert not problems, problems[0]
    return world
