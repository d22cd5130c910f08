"""Simulates approvals that send a reminder every second and escalate, while the leader fails repeatedly.

The workflows use the real language. Each notification must appear once in the approval's activity log, and must be sent
under its own single idempotency key. `python -m tests.sim.coordinator --questions --seed 7` reproduces a run.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from node.api.shared.queries import SendSignal
from node.coordinator.compiler import language_compiler
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import ExecutionView
from node.coordinator.state.executions.approval_request import ESCALATED, REMINDED, ApprovalRequest
from node.coordinator.state.executions.execution import Execution
from node.errors import Conflict
from node.language import codec
from node.language.loading.loader import load
from node.language.messages import SegmentResult, Task
from node.language.plan import compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import Services, StepType
from node.language.steps.registry import V1_STEP_TYPES
from tests.sim.coordinator.cluster_world import CALM_S, ClusterWorld
from tests.sim.coordinator.workflows import UNIT_USAGE, Workflows, true_time

REMIND_S: Final = 1.0
ESCALATE_S: Final = 3.5
ATTEMPTS: Final = {"once": 1, "retried": 30}
"""The attempt limit of the notifying step, by workflow. Without retries it sends at most once, like any write."""
FAULTS: Final = [
    *["kill leader", "kill leader at a step", "kill leader at a step", "power leader", "kill all voters"],
    *["stop leader", "isolate leader", "mute leader", "transfer", "transfer", "heal", "heal", "heal"],
]


def approval_workflow(attempts: int) -> bytes:
    question = {"remind": f"{REMIND_S}s", "escalate": {"after": f"{ESCALATE_S}s", "to": ["bob"]}}
    retry = {"max_attempts": attempts, "initial_interval_s": 0.2, "max_interval_s": 1.0}
    nodes = [
        {"id": "boss", "type": "approval", "data": question},
        {"id": "tell", "type": "mail", "policy": {"retry": retry}},
    ]
    edges = [{"source": "boss", "sourceHandle": "remind", "target": "tell"}]
    return json.dumps({"language": 2, "nodes": nodes, "edges": edges}).encode()


class ApprovalWorkflows(Workflows):
    """The approval workflows. `sent` holds the idempotency keys that were used, by execution and (kind, count)."""

    def __init__(self) -> None:
        self.sent: dict[str, dict[tuple[str, int], set[str]]] = {}
        registry = {**V1_STEP_TYPES, "mail": StepType("mail", (), "write", self._mail, needs_data=False)}
        self._compile = language_compiler(registry)
        self._real = {
            name: compile_plan(load(approval_workflow(most), registry=registry))
            for name, most in ATTEMPTS.items()
        }
        self.plans = {name: plan.control() for name, plan in self._real.items()}
        self.by_hash = {plan.hash: name for name, plan in self.plans.items()}

    def _mail(self, step: Any, inputs: Any, state: Any, services: Any) -> None:
        notice = inputs[0]["kind"], int(inputs[0]["count"])
        self.sent.setdefault(state.execution_id, {}).setdefault(notice, set()).add(state.idempotency_key)

    def compile(self, raw: bytes, packages: object = None) -> CompiledDefinition:
        return self._compile(approval_workflow(ATTEMPTS[raw.decode()]) if raw[:1] != b"{" else raw)

    def behave(self, task: Task) -> SegmentResult:
        services = Services(now=lambda: datetime.fromtimestamp(true_time(), UTC))
        plan = self._real[self.by_hash[task.plan_hash]]
        try:
            run_segment(plan, replace(task, context=None), services).send(None)
        except StopIteration as done:
            return replace(done.value, usage=UNIT_USAGE, timings=dict.fromkeys(done.value.timings, (0, 1000)))
        raise AssertionError("no step of these awaits anything")

    def expected(self, name: str) -> dict[str, bytes]:
        said = {"approved": True, "by": "node", "comment": None, "value": None}
        return {"boss": codec.encode(said | {"timed_out": False, "path": "approved"})}


class ApprovalWorld(ClusterWorld):
    """A cluster that runs approvals. `told` counts checked notifications by kind, and `terms` the terms after the
    first.
    """

    option = " --questions"
    clients = (4,)

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(seed, directory)
        self.workflows = self.questions = ApprovalWorkflows()
        self.long_steps = False
        self.told: Counter[str] = Counter()
        self.terms = 0

    async def prepare(self) -> None:
        def speaks() -> bool:
            voters = [self.nodes[name].coordinator for name in self.voters]
            return all(each is not None and each.replica.state.level >= 6 for each in voters)

        await self._until(speaks, 30.0, "questions can be asked")

    async def _faults(self, faults_s: float) -> None:
        end = self.loop.time() + faults_s + 4.0
        while self.loop.time() < end:
            await asyncio.sleep(self.rng.expovariate(1.0))
            self._fault(self.rng.choice(FAULTS))

    def _execution(self, id: str) -> Execution | None:
        leader = self.leader()
        return leader.coordinator.replica.state.executions.get(id) if leader and leader.coordinator else None

    def _asked(self, id: str) -> ApprovalRequest | None:
        x = self._execution(id)
        return x.attempts[0].asked if x is not None and 0 in x.attempts else None

    async def _signal_all(self, id: str, plan: str) -> None:
        """Approve once the faults have ended, more reminders have followed, and no reminder is running."""
        await self._until(lambda: self.calm, CALM_S, "the faults end")
        await self._until(lambda: id in self.checks.finished or bool(self._asked(id)), CALM_S, f"{id} asks")
        before = len(asked.talk) if (asked := self._asked(id)) else 0

        def has_gone_on() -> bool:
            x, asked = self._execution(id), self._asked(id)
            return bool(x and asked and len(asked.talk) >= before + 5 and not x.scopes)

        await self._until(lambda: id in self.checks.finished or has_gone_on(), 60.0, f"{id} reminds")
        if id not in self.checks.finished and (asked := self._asked(id)):
            self._judge_talk(id, asked, is_retried=ATTEMPTS[plan] > 1)
        answer = SendSignal(id, "approval:boss", codec.encode({"approved": True}), key="yes")
        while not isinstance(
            await self.ask(self.anybody(), lambda engine: engine.call_leader(answer), 20.0),
            ExecutionView | Conflict,
        ):
            await asyncio.sleep(0.1)

    def _judge_talk(self, id: str, asked: ApprovalRequest, *, is_retried: bool) -> None:
        reminded = [talk.at for talk in asked.talk if talk.kind == REMINDED]
        escalated = [talk.at for talk in asked.talk if talk.kind == ESCALATED]
        assert len(escalated) == 1, f"{id}: its deputies came in {len(escalated)} times"
        assert escalated[0] >= asked.since + ESCALATE_S, f"{id}: its deputies came in early"
        for one, other in pairwise([asked.since, *reminded]):
            assert other - one >= REMIND_S / 2, f"{id}: reminded twice of one time: {reminded}"
        assert reminded[-1] >= asked.since + len(reminded) * REMIND_S - 1e-3, f"{id}: reminded too often"
        due = {(ESCALATED, 1), *((REMINDED, count + 1) for count in range(len(reminded)))}
        sent = self.questions.sent.get(id, {})
        assert sent.keys() == due if is_retried else sent.keys() <= due, f"{id}: sent {sorted(sent)} of {due}"
        keys = [key for each in sent.values() for key in each]
        assert len(set(keys)) == len(keys) == len(sent), f"{id}: each has not one key of its own: {sent}"
        self.told.update(kind for kind, _ in sent)

    async def judge(self) -> None:
        leader = self.leader()
        assert leader is not None
        self.terms = leader._log().status().term - 1
