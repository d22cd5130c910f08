"""Runs workflows through `apply` and the runner code, one task at a time in simulated time, so that runs are
comparable.
"""

from __future__ import annotations

import json
from collections.abc import Coroutine, Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, NamedTuple

from node.authorization.tenants import key_of as key_in
from node.coordinator.compiler import language_compiler
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.scheduling.ready_attempts import is_current, key_of
from node.coordinator.leader.security.value_guard import ValueGuard
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.state.effects import Effects, ReadyAttempt, StartAccepted
from node.coordinator.state.executions.execution import Execution, Stage, encode_execution
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.timers import TimerSet
from node.features import schema
from node.features.privacy.protection.data_classes import STORED_CLASSIFICATIONS
from node.features.privacy.protection.inbound import inbound_encryption_for
from node.features.privacy.protection.task_classifier import TaskClassifier
from node.features.privacy.protection.workflow_classification import classification_of
from node.language import codec
from node.language.messages import SegmentResult, WorkflowClassification
from node.language.plan import Plan
from node.language.steps.base import HttpRequest, HttpResponse, RunState, Services, Settings, Step, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.values import Value, from_json
from node.values.classified_inputs import encrypt_classified_inputs
from node.worker.data_protection.task_access import NO_ACCESS, TaskAccess
from node.worker.runtime.segment_executor import LoadedPlan, SegmentExecutor

TENANT, TENANT_KEY, ROW = "default", bytes(range(32)), bytes(range(13))
CLINIC = "https://clinic.example/"
"""The URL that responds with the run's external value. Other URLs echo the request body. Nothing is really sent."""
DIAGNOSIS = "diagnosis"
"""The signal that delivers the run's external value. No other signal is sent."""


def _echo(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    return [list(inputs), dict(step.data or {})]


CUSTOM_STEP_TYPES = {"echo": StepType("echo", (), "write", _echo, needs_data=False)}


class CompletedTask(NamedTuple):
    """A completed task. `place` is (workflow, segment, loop path), and `result` is the runner's unmodified result."""

    place: tuple[str, int, tuple[int, ...]]
    plan: Plan
    result: SegmentResult


@lru_cache(maxsize=16)
def _compiled(text: str) -> tuple[CompiledDefinition, LoadedPlan]:
    compiled = language_compiler({**V1_STEP_TYPES, **CUSTOM_STEP_TYPES})(text.encode())
    return compiled, SegmentExecutor(Services(step_types=CUSTOM_STEP_TYPES)).load(
        compiled.plan, compiled.payload
    )


class Run:
    """Runs the workflow `main` to its end. `kept` is a classification that is stored separately from the
    definition.
    """

    def __init__(
        self,
        workflows: Mapping[str, Any],
        kept: WorkflowClassification | None,
        inputs: Mapping[str, Any],
        brought: str,
    ) -> None:
        self.done: list[CompletedTask] = []
        self.state = state = schema().state()
        state.level = LEVEL
        self._brought, self._now = brought, 1e9
        self._ended: dict[str, Execution] = {}
        self._ready: list[ReadyAttempt] = []
        self._timers: list[TimerSet] = []
        moment = datetime.fromtimestamp(self._now, UTC)
        self._segments = SegmentExecutor(
            Services(Settings(allow_http=True), lambda: moment, self._answer, CUSTOM_STEP_TYPES)
        )
        plans = {name: _compiled(json.dumps(workflow)) for name, workflow in workflows.items()}
        self._loaded = {compiled.plan: loaded for compiled, loaded in plans.values()}
        for name, (compiled, _) in plans.items():
            self._do(c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes))
            self._do(c.RegisterWorkflow(key_in(TENANT, name), compiled.plan, name, ""))
        if kept is not None:
            STORED_CLASSIFICATIONS.of(state)[TENANT, "main"] = kept
        main, given = plans["main"][0], codec.encode(from_json(dict(inputs)))
        classification = classification_of(state, TENANT, "main", main.control)
        context, row = (
            (given, None)
            if classification is None
            else encrypt_classified_inputs(TENANT_KEY, classification, ROW, given)
        )
        (answer,) = self._do(
            c.Start(ROW.hex(), main.plan, "main", 1, context, 5, {}, TENANT, 0.0, row=row)
        ).answers
        assert isinstance(answer, StartAccepted)
        assert answer.execution is not None
        while not answer.execution.status:
            self._go_on()

    def _do(self, command: c.Command) -> Effects:
        effects = apply(self.state, c.Batch(self._now, 0.5, 0, [command]))
        self._ready += effects.ready
        self._timers = [each for each in self._timers if each not in effects.timers_cleared] + effects.timers
        for key in (*effects.cancels, *effects.ends):
            self._do(c.Withdrawn(*key))
        self._ended |= {each.execution.id: each.execution for each in effects.finished}
        for (
            child
        ) in effects.ended_children:  # A retried step continues its child, whose record the leader sends.
            ended = self._ended[child.child_id]
            self._do(c.ContinueChild(child, encode_execution(ended)))
        return effects

    def _go_on(self) -> None:
        """Run the newest ready task, or fire the next timer.

        Taking the newest first keeps the order unchanged when a task runs again with a sub-workflow's classification.
        """
        if not self._ready:
            timer = min(self._timers, key=lambda each: each.due)
            self._timers.remove(timer)
            self._now = max(self._now, timer.due)
            self._do(c.TimerFired(timer.key.id, timer.key.segment, timer.key.path, timer.key.attempt))
        elif is_current(ready := self._ready.pop()):
            if ready.attempt.stage == Stage.QUEUED:
                self._do(c.GrantWrites([key_of(ready)]))
            else:
                self._run(ready)

    def _run(self, ready: ReadyAttempt) -> None:
        x, task, access = ready.execution, task_for(ready, None, self.state.level), NO_ACCESS
        loaded = self._loaded[task.plan_hash]
        if x.key_rows is not None:
            keys = self.state.extensions.only(ValueGuard).task_keys(self.state, x, ready.attempt)
            access = TaskAccess(
                None, None, transform=TaskClassifier(TENANT_KEY, keys, loaded.plan, loaded.flows, None)
            )
        result = _at_once(self._segments.run(loaded, task, access))
        self.done.append(CompletedTask((x.workflow_id, task.segment, task.path), loaded.plan, result))
        self._do(c.Completed(*key_of(ready), result))
        if (wait := result.wait) is not None and wait.name == DIAGNOSIS:
            entry = inbound_encryption_for(
                self.state, x, ready.program.plan, [loaded.plan.steps[wait.step].id]
            )
            encryptor, payload = entry.encryptor(TENANT_KEY) if entry else None, codec.encode(self._brought)
            self._do(c.Signal(x.id, DIAGNOSIS, encryptor.encrypt(payload) if encryptor else payload))

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        body = self._brought.encode() if request.url.startswith(CLINIC) else request.body or b""
        return HttpResponse(400 if request.url.endswith("400") else 200, {"content-type": "text/plain"}, body)


def _at_once(running: Coroutine[Any, Any, SegmentResult]) -> SegmentResult:
    try:
        running.send(None)
    except StopIteration as ended:
        result: SegmentResult = ended.value
        return result
    raise AssertionError("a step waits for the event loop")
