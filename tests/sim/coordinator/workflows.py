"""Random workflows with all kinds of steps, and the results that they produce when nothing fails.

A step's result is a pure function of its task, so a simple walk over the plan can predict it.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from node.coordinator.definition_cache import CompiledDefinition
from node.language import codec
from node.language.messages import (
    BREAKPOINT,
    Concurrency,
    ControlPlan,
    RateLimit,
    RetryPolicy,
    SegmentResult,
    StepPolicy,
    Task,
    Usage,
    Wait,
    try_number_of,
)
from tests.unit.coordinator.plans import Seg, make_plan, spawns, waits
from tests.unit.coordinator.rig import encode

EPOCH = 1_700_000_000.0
"""The correct wall time at the start of a simulation."""


def true_time() -> float:
    """Return the time that a correct wall clock shows now."""
    loop: Any = asyncio.get_running_loop()
    return EPOCH + loop.time() + loop.jumped_s


ITEMS = 4
UNIT_USAGE = Usage(wall_us=1)
"""The usage of every report, so that each accepted report is visible in the totals."""


def policy(attempts: int, heartbeat_s: float | None = None, *, hedge: bool = False) -> StepPolicy:
    """Return a policy with quick retries. Writes may get `hedge` too, because the engine must never hedge them."""
    retry = RetryPolicy(max_attempts=attempts, initial_interval_s=0.2, max_interval_s=1.0)
    return StepPolicy(retry=retry, heartbeat_s=heartbeat_s, hedge=hedge)


class Workflows:
    """A few workflows, by name."""

    def __init__(self, rng: random.Random) -> None:
        self.plans: dict[str, ControlPlan] = {}
        self.signals: dict[str, list[tuple[str, int]]] = {}
        # For wait segments: ("timer", seconds), ("date", seconds from the start of the wait) or ("signal", name).
        self.kinds: dict[str, dict[int, tuple[str, Any]]] = {}
        for number in range(4):
            self._random(f"p{number}", rng)
        write = Seg(effect="write", policy=policy(1))
        self._add("write", [write], {}, [])
        chain = [Seg(effect="write", policy=policy(1 + n % 3), after=[n - 1] if n else []) for n in range(4)]
        self._add("writes", chain, {}, [])
        twice = [
            Seg(effect="wait"),
            Seg(effect="write", after=[0], needs=[0]),
            Seg(effect="wait", after=[1], needs=[1]),
        ]
        self._add("twice", twice, {0: ("signal", "go"), 2: ("signal", "go")}, [("go", 1), ("go", 20)])
        loop = [
            Seg(body=1),
            Seg(effect="write", scope=1, policy=policy(2)),
            Seg(after=[1], needs=[1], scope=1),
        ]
        self._add("loop", loop, {}, [])
        hedged = policy(2, hedge=True)
        reads = [  # Repeated steps, so that their durations are soon known.
            Seg(body=1),
            Seg(effect="read", scope=1, policy=hedged),
            Seg(effect="read", after=[1], needs=[1], scope=1, policy=hedged),
            Seg(effect="write", after=[2], needs=[2], scope=1, policy=hedged),
        ]
        self._add("reads", reads, {}, [])
        timer = [
            Seg(effect="read", policy=policy(1, hedge=True)),
            Seg(effect="wait", after=[0], needs=[0]),
            Seg(effect="write", after=[1], needs=[1], policy=policy(1, hedge=True)),
        ]
        self._add("timer", timer, {1: ("timer", 1.5)}, [], at_once=1)
        date = [Seg(effect="wait"), Seg(effect="write", after=[0], needs=[0], policy=policy(1))]
        self._add("date", date, {0: ("date", 2.5)}, [])
        self.by_hash: Mapping[bytes, str] = {plan.hash: name for name, plan in self.plans.items()}

    def _add(
        self,
        name: str,
        segments: list[Seg],
        kinds: dict[int, tuple[str, Any]],
        signals: list[tuple[str, int]],
        *,
        at_once: int = 0,
    ) -> None:
        plan = make_plan(segments, level=2, name=name)
        signalled = [plan.segments[index].steps[0] for index, kind in kinds.items() if kind[0] == "signal"]
        types = ["wait_signal" if step in signalled else kind for step, kind in enumerate(plan.step_types)]
        plan = replace(plan, step_types=tuple(types))
        if at_once:
            limit, rate = Concurrency(at_once), RateLimit(20.0)
            plan = replace(plan, concurrency=limit, rate=rate)
        self.plans[name] = plan
        self.kinds[name] = kinds
        self.signals[name] = signals

    def _random(self, name: str, rng: random.Random) -> None:
        segments: list[Seg] = []
        kinds: dict[int, tuple[str, Any]] = {}
        signals: list[tuple[str, int]] = []
        for index in range(rng.randint(1, 6)):
            after = [(s, rng.choice(["flow", "flow", "order"])) for s in range(index) if rng.random() < 0.5]
            effect = rng.choice(["pure", "read", "write", "write", "wait"])
            beats = rng.choice([None, None, 0.8])
            # A failed wait starts again.
            steps = policy(rng.randint(1, 3), beats if effect != "wait" else None, hedge=rng.random() < 0.6)
            segments.append(
                Seg(
                    steps=rng.randint(1, 3),
                    effect=effect,
                    after=after,
                    policy=steps,
                    needs=[s for s, _ in after],
                )
            )
            if effect == "wait":
                if rng.random() < 0.5:
                    kinds[index] = ("signal", f"go{index}")
                    signals.append((f"go{index}", 100 * (index + 1)))
                else:
                    kinds[index] = ("timer", rng.choice([0.3, 1.0, 4.0]))
        if rng.random() < 0.4:
            outer = rng.choice([n for n, segment in enumerate(segments) if n not in kinds] or [-1])
            if outer >= 0:
                segments[outer] = Seg(after=segments[outer].after, body=1, needs=segments[outer].needs)
                first = len(segments)
                segments.append(Seg(effect=rng.choice(["read", "write"]), scope=1, policy=policy(2)))
                segments.append(Seg(after=[first], needs=[first], scope=1))
        self._add(name, segments, kinds, signals)

    def compile(self, raw: bytes, packages: object = None) -> CompiledDefinition:
        """Compile like `Plans`, but put the signal names in the definition, where the leader looks up each signal."""
        name = raw.decode() if raw[:1] != b"{" else json.loads(raw)["name"]
        plan = self.plans[name]
        nodes: list[dict[str, Any]] = [{"id": id, "data": {}} for id in plan.step_ids]
        for index, (kind, about) in self.kinds[name].items():
            if kind == "signal":
                nodes[plan.segments[index].steps[0]]["data"]["name"] = about
        payload = json.dumps({"name": name, "nodes": nodes}).encode()
        return CompiledDefinition(plan.hash, payload, plan, encode(plan), name)

    # ---- step behaviour

    def attempts_max(self, task: Task) -> int:
        """Return the attempt limit from the policy of the task's segment."""
        segment = self.plans[self.by_hash[task.plan_hash]].segments[task.segment]
        return segment.policy.retry.max_attempts if segment.policy is not None and segment.policy.retry else 1

    def heartbeat_s(self, task: Task) -> float | None:
        """Return the heartbeat timeout from the policy of the task's segment."""
        segment = self.plans[self.by_hash[task.plan_hash]].segments[task.segment]
        return segment.policy.heartbeat_s if segment.policy is not None else None

    def behave(self, task: Task) -> SegmentResult:
        """Return the result of a task when nothing fails."""
        stops = task.stops.before if task.stops is not None else ()
        problems = tuple([(stop.id, "it has no answer") for stop in stops if stop.when == "?"])
        return replace(self._result(task), usage=UNIT_USAGE, problems=problems)

    def at_breakpoint(self, task: Task) -> SegmentResult | None:
        """Return the task's report if it pauses at a breakpoint, or else None.

        A condition is true from the second attempt on. The condition "?" cannot be evaluated.
        """
        stops = [stop for stop in task.stops.before if stop.when != "?"] if task.stops is not None else []
        stops = [stop for stop in stops if not stop.when or try_number_of(task.attempt) > 1]
        if not stops:
            return None
        step = min(stop.step for stop in stops)
        wait = Wait(step, BREAKPOINT, name=" ".join(stop.id for stop in stops if stop.step == step))
        before = {at: value for at, value in self._result(task).outputs.items() if at < step}
        return SegmentResult(before, (), None, {}, None, wait, usage=UNIT_USAGE)

    def _result(self, task: Task) -> SegmentResult:
        name = self.by_hash[task.plan_hash]
        plan = self.plans[name]
        segment = plan.segments[task.segment]
        base = sum(_number(value) for step, value in task.inputs.items() if step >= 0)
        kind = self.kinds[name].get(task.segment)
        if kind is not None and task.resume is None:
            if kind[0] == "signal":
                return waits(plan, task.segment, "signal", name=kind[1])
            if kind[0] == "date":
                until = true_time() + kind[1]
                return waits(plan, task.segment, "until", until=until)
            return waits(plan, task.segment, duration_s=kind[1])
        if segment.body is not None and task.resume is None:
            return spawns(plan, task.segment, [codec.encode(float(n)) for n in range(ITEMS)], at_once=2)
        if kind is not None and kind[0] == "signal":
            base += codec.decode(task.resume or b"")["payload"]
        if task.item is not None:
            base += codec.decode(task.item)
        if segment.body is not None:
            base += sum(codec.decode(task.resume or b"")[1])
        outputs = {step: codec.encode(float(base + step)) for step in segment.steps}
        live = tuple(edge.index for edge in plan.edges if edge.source_segment == task.segment)
        return SegmentResult(outputs, live, None, dict.fromkeys(segment.steps, (0, 1000)))

    def expected(self, name: str) -> dict[str, bytes]:
        """Return the step results of an execution in which nothing fails."""
        plan = self.plans[name]
        payloads = dict(self.signals[name]) | {"go": 0}
        given = [payload for signal, payload in self.signals[name] if signal == "go"]
        outputs: dict[int, bytes] = {}

        def step(index: int, inner: dict[int, bytes], item: bytes | None) -> None:
            segment = plan.segments[index]
            known = outputs | inner
            resume = None
            kind = self.kinds[name].get(index)
            if kind is not None:
                payload = given.pop(0) if kind[1] == "go" else payloads.get(kind[1], 0)
                resume = codec.encode({"payload": float(payload)})
            if segment.body is not None:
                body = next(b for b in plan.bodies if b.index == segment.body)
                results = []
                for n in range(ITEMS):
                    of_item: dict[int, bytes] = {}
                    for member in body.segments:
                        step(member, of_item, codec.encode(float(n)))
                    results.append(codec.decode(of_item[body.result_step or 0]))
                resume = codec.encode([None, results, 0.0, None])
            inputs = {need: known[need] for need in segment.needs if need in known}
            task = Task("", index, (), 1, plan.hash, inputs, None, None, item, resume, "", None)
            inner.update(self.behave(task).outputs)

        ran: set[int] = set()
        for segment in plan.segments:
            if segment.scope:
                continue
            flows = [plan.edges[e] for e in segment.edges_in if plan.edges[e].kind == "flow"]
            if not flows or any(edge.source_segment in ran for edge in flows):
                ran.add(segment.index)
                step(segment.index, outputs, None)
        return {plan.step_ids[index]: value for index, value in sorted(outputs.items())}


def _number(value: bytes) -> float:
    found = codec.decode(value)
    return float(found) if isinstance(found, float | int) else 0.0
