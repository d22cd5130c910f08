"""Runs an imported workflow in this process, with the coordinator's own logic.

The other workflows of the import are registered, and the jq, JSONata and JavaScript steps are loaded as Python steps.
`http` steps can reach only loopback. The clock skips forward whenever only timers are pending.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cache
from importlib.util import find_spec
from typing import Any
from urllib.parse import urlsplit

import tests.packages  # noqa: F401 - puts the packages on the path
from cli.executions.local_run import _LocalAttempt
from node.coordinator.compiler import language_compiler
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.inprocess import InProcessEngine
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.run import commands as c
from node.coordinator.state.effects import Effects
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.tables import encode
from node.features import schema
from node.features.importers.converters.report import ImportResult
from node.language import codec
from node.language.analysis.mistakes import find_mistakes
from node.language.errors import StepFailed
from node.language.loading import loader
from node.language.messages import SegmentResult, StepError, Task
from node.language.plan import Plan, compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import Services, Settings, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.values import from_json, to_json
from node.worker.http_steps.client import AiohttpClient
from node.worker.python_steps.user_steps import current_attempt, load_step_types

LANGUAGES = ("jq", "jsonata", "javascript")
RUN_S_MAX = 120
_LOG = logging.getLogger("workflow.step")
_SETTINGS = Settings(allow_http=True, allow_localhost=True)


@dataclass(frozen=True)
class RunResult:
    """The outcome of running an imported workflow.

    - `results`: the results of the steps outside loops.
    - `logs`: (step, message, fields) of each `log` step in order, including those in loops and sub-workflows.
    - `waited_s`: the total time that the clock skipped.
    """

    status: str
    output: Any
    error: StepError | None
    results: dict[str, Any]
    logs: list[tuple[str, str, dict[str, Any]]]
    waited_s: float


def run(imported: ImportResult, inputs: Mapping[str, Any] | None = None, **options: Any) -> RunResult:
    """Call `run_async` from a test that has no event loop."""
    return asyncio.run(run_async(imported, inputs, **options))


async def run_async(
    imported: ImportResult,
    inputs: Mapping[str, Any] | None = None,
    *,
    workflow: str = "",
    secrets: Mapping[str, Any] | None = None,
    signals: Sequence[tuple[str, Any]] = (),
    step_types: Mapping[str, StepType] | None = None,
) -> RunResult:
    """Run the main workflow, or the one named by `workflow`, until it ends.

    `signals` are (name, payload) pairs that are sent right after the start. Raises `LoadError`, `RequestInvalid` for
    invalid inputs, and `AssertionError` if the execution would wait forever.
    """
    types = {**_language_steps(), **(step_types or {})}
    built = {
        id: _built(json.dumps(tree), {**V1_STEP_TYPES, **types}) for id, tree in imported.workflows.items()
    }
    plans = {compiled.plan: plan for compiled, plan in built.values()}
    main = built[workflow or next(iter(built))][0]
    clock, client = _JumpingClock(), _LoopbackClient()
    logs: list[tuple[str, str, dict[str, Any]]] = []
    services = Services(
        _SETTINGS,
        now=lambda: datetime.fromtimestamp(clock.wall(), UTC),
        http=client,
        step_types=types,
        secrets=secrets or {},
    )

    async def run_task(task: Task) -> SegmentResult:
        current_attempt.set(_Attempt(task, logs))
        return await run_segment(plans[task.plan_hash], task, services)

    given = codec.encode(from_json(dict(inputs))) if inputs else None
    world = _InProcessEngine(main, run_task, clock, signals)
    for id, (compiled, _) in built.items():
        world.register(id, compiled)
    handler, level = _LogSteps(), _LOG.level
    _LOG.addHandler(handler)
    _LOG.setLevel(logging.DEBUG)
    try:
        async with asyncio.timeout(RUN_S_MAX):
            ended = await world.run("imported", main.bind(given) if main.bind else given)
    finally:
        _LOG.removeHandler(handler)
        _LOG.setLevel(level)
        await client.close()
    view = view_of(ended, main.control, nobody_runs, steps=False)
    results = {step: _plain(value) for step, value in view.node_results.items()}
    return RunResult(view.status, _plain(view.final_output), view.error, results, logs, clock.ahead_s)


def _plain(encoded: Any) -> Any:
    return json.loads(json.dumps(to_json(codec.decode(encoded)))) if encoded else None


@cache
def _language_steps() -> dict[str, StepType]:
    loaded = load_step_types([f"thaiyyal_{name}" for name in LANGUAGES if find_spec(f"thaiyyal_{name}")])
    return {name: each for name, each in loaded.items() if name.partition(".")[0] in LANGUAGES}


def _built(text: str, registry: Mapping[str, StepType]) -> tuple[CompiledDefinition, Plan]:
    plan = compile_plan(loader.load(text, registry=registry), _SETTINGS)
    assert not (mistakes := find_mistakes(plan)), f"registration would refuse it: {mistakes}"
    compiled = language_compiler(registry, _SETTINGS)(text.encode())
    return replace(compiled, control=plan.control(), control_bytes=encode(plan.control())), plan


class _JumpingClock:
    ahead_s = 0.0

    def monotonic(self) -> float:
        return time.monotonic() + self.ahead_s

    def wall(self) -> float:
        return time.time() + self.ahead_s


class _LoopbackClient(AiohttpClient):
    async def __call__(self, request: Any, admit: Any = None) -> Any:
        if urlsplit(request.url).hostname not in ("127.0.0.1", "localhost"):
            raise StepFailed(f"{request.url} is not on loopback", code="url_refused", retryable=False)
        return await super().__call__(request, admit)


class _Attempt(_LocalAttempt):
    def __init__(self, task: Task, logs: list[tuple[str, str, dict[str, Any]]]) -> None:
        super().__init__(task, [])
        self._logs = logs

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        self._logs.append((step or self.step, text, dict(fields)))


class _LogSteps(logging.Handler):
    def emit(self, record: Any) -> None:
        # Warnings of the engine have no fields. Concurrent runs each have a handler.
        if hasattr(record, "fields") and not hasattr(record, "is_kept"):
            record.is_kept = True
            current_attempt.get().report_log(
                "log", record.getMessage(), to_json(record.fields), record.step_id
            )


class _InProcessEngine(InProcessEngine):
    """An in-process engine that supports registered workflows and signals, and skips waiting time."""

    def __init__(
        self, main: CompiledDefinition, run_task: Any, clock: _JumpingClock, signals: Sequence[Any]
    ) -> None:
        super().__init__(schema(), main, run_task, clock)
        self._jumping = clock
        self._signals = list(signals)
        self._changes = 0

    def register(self, id: str, compiled: CompiledDefinition) -> None:
        put = c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes)
        self.apply_commands(put, c.RegisterWorkflow(id, compiled.plan, "", ""))

    def _dispatch(self) -> None:
        if self._execution is None or self._ended.done():
            return
        while self._signals:
            name, value = self._signals.pop(0)
            self.apply_commands(c.Signal(self._execution.id, name, codec.encode(from_json(value))))
        super()._dispatch()
        asyncio.get_running_loop().call_soon(self._jump_if_idle, self._changes)

    def _perform(self, fx: Effects) -> None:
        self._changes += 1
        super()._perform(fx)

    def _jump_if_idle(self, changes: int) -> None:
        """Skip to the next timer if idle. This runs one event loop turn later, after pending cancellations."""
        if changes != self._changes or self._running or self._ready or self._ended.done():
            return
        if not self._timers:
            self._ended.set_exception(AssertionError("the execution waits for ever"))
            return
        timer = min(self._timers, key=lambda each: each.due)
        self._jumping.ahead_s += max(0.0, timer.due - self._jumping.wall())
        self._timers[timer].cancel()
        self._jumping.ahead_s += 1e-6
        self._fire(timer)

    async def _run(self, key: AttemptKey, task: Task) -> None:
        """Run an attempt. Unlike the base class, allow it to wait for a signal."""
        try:
            async with asyncio.timeout(task.deadline_s):
                result = await self._run_task(task)
        except (TimeoutError, asyncio.CancelledError) as error:
            if self._ended.done():
                raise
            code = "timeout" if isinstance(error, TimeoutError) else "cancelled"
            step = self._state.definitions[task.plan_hash].program.last_steps[task.segment]
            result = SegmentResult({}, (), None, {}, StepError(code, code, step))
        finally:
            del self._running[key]
        self.apply_commands(c.Completed(*key, result))
