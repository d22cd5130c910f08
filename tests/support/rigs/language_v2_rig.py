"""Runs workflows of language version 2 in this process, with the real coordinator and runner code.

The log is in memory, and no process is started. `run()` runs a workflow to its end. Asynchronous steps such as `http`
run as tasks of the same event loop, with the client that the test provides.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import tempfile
from collections.abc import AsyncIterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.compiler import language_compiler
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionView
from node.coordinator.settings import Settings as CoordinatorSettings
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.limits import Limits
from node.features import schema
from node.language import codec
from node.language.loading.loader import load
from node.language.messages import StepError, Task
from node.language.plan import Plan, compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import HttpClient, Services, Settings, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.values import from_json, to_json
from node.schema.feature_levels import SERVED_LEVEL_MIN
from node.worker.task_errors import error_result
from tests.unit.coordinator.rig import FakeWorkers, MemoryLog, Rig, raise_level


class LanguageV2Rig:
    """One coordinator and its worker."""

    def __init__(self, rig: Rig, workers: LanguageWorkers) -> None:
        self.rig = rig
        self.engine = rig.engine
        self.workers = workers

    async def start(
        self,
        payload: Mapping[str, Any],
        inputs: Mapping[str, Any] | None = None,
        *,
        by: Caller | None = None,
    ) -> ExecutionView:
        """Start an execution as the caller `by`, without waiting for it."""
        (view,) = await self.engine.starts.start([replace(self._request(payload, inputs), by=by)])
        if isinstance(view, Exception):
            raise view
        return view

    async def run(self, payload: Mapping[str, Any], inputs: Mapping[str, Any] | None = None) -> ExecutionView:
        """Start an execution, and wait for it to end."""
        (view,) = await self.engine.starts.start([self._request(payload, inputs)], wait_s=20)
        if isinstance(view, Exception):
            raise view
        return view

    async def register(self, name: str, payload: Mapping[str, Any]) -> None:
        await self.engine.workflows.register(workflow_id=name, payload=json.dumps(payload).encode())

    async def end(self, execution_id: str) -> ExecutionView:
        return await self.engine.executions.get(execution_id, wait_s=20)

    def _request(self, payload: Mapping[str, Any], inputs: Mapping[str, Any] | None) -> Any:
        text = json.dumps({"language": 2, **payload})
        given = None if inputs is None else codec.encode(from_json(dict(inputs)))
        return self.rig.request(text, inputs=given)


class LanguageWorkers(FakeWorkers):
    """Runs each task as a runner does, on this loop."""

    def __init__(
        self, coordinator: Coordinator, registry: Mapping[str, StepType], services: Services
    ) -> None:
        super().__init__(coordinator, lambda task: None)
        self._registry = registry
        self._services = services
        self._plans: dict[bytes, Plan] = {}
        self._engine = coordinator
        self._running: set[asyncio.Task[None]] = set()
        self.behave = self._begin

    def _begin(self, task: Task) -> None:
        running = asyncio.create_task(self._run(task), name=f"segment {task.segment}")
        self._running.add(running)
        running.add_done_callback(self._running.discard)

    async def _run(self, task: Task) -> None:
        try:
            async with asyncio.timeout(task.deadline_s):
                result = await run_segment(self._plan(task.plan_hash), task, self._services)
        except TimeoutError:
            text = f"the step took longer than {task.deadline_s:g} s"
            result = error_result(StepError("timeout", text, None))
        if (task.execution_id, task.segment, task.path, task.attempt) in self.running:
            self.finish(task, result)

    def _plan(self, plan_hash: bytes) -> Plan:
        if plan_hash not in self._plans:
            payload = self._engine.replica.state.definitions[plan_hash].payload
            self._plans[plan_hash] = compile_plan(load(payload, registry=self._registry))
        return self._plans[plan_hash]

    async def close(self) -> None:
        for running in list(self._running):
            running.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)


@contextlib.asynccontextmanager
async def v2(
    *,
    http: HttpClient | None = None,
    step_types: Mapping[str, StepType] | None = None,
    level: int = LEVEL,
    limits: Limits | None = None,
) -> AsyncIterator[LanguageV2Rig]:
    """Run a leading coordinator and a worker that executes real steps.

    `level` is the cluster feature level. One that no leader serves gives executions as that release stored them.
    """
    registry = {**V1_STEP_TYPES, **(step_types or {})}
    settings = Settings(allow_http=http is not None, allow_localhost=True)
    services = Services(settings, now=lambda: datetime.now(UTC), http=http, step_types=step_types or {})
    with tempfile.TemporaryDirectory() as directory:
        log = MemoryLog()
        coordinator = Coordinator(
            Path(directory),
            schema=schema(),
            settings=CoordinatorSettings(limits=limits or Limits()),
            compile_payload=language_compiler(registry),
            rng=random.Random(1),
        )
        workers = LanguageWorkers(coordinator, registry, services)
        served = max(level, SERVED_LEVEL_MIN)
        level_max, coordinator.cluster.level_max = coordinator.cluster.level_max, lambda: served
        log.open(coordinator)
        coordinator.leader.roster.attach("w1", workers, capacity=100)
        await coordinator.wait_leading()
        coordinator.cluster.level_max = level_max
        await raise_level(coordinator, served)
        coordinator.state.level = level
        background = asyncio.create_task(coordinator.serve())
        try:
            yield LanguageV2Rig(Rig(coordinator, log, workers), workers)
        finally:
            await workers.close()
            background.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await background
            log.coordinator = None
            await coordinator.close()


def output(view: ExecutionView) -> Any:
    """Return the final output as JSON."""
    return to_json(codec.decode(view.final_output)) if view.final_output else None


def results(view: ExecutionView) -> dict[str, Any]:
    """Return the step results as JSON."""
    return {name: to_json(codec.decode(value)) for name, value in view.node_results.items()}
