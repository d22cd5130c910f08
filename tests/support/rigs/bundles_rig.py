"""Creates debug bundles by running executions in this process, in virtual time.

An execution takes a few milliseconds, and needs neither a node nor a socket.

    bundle = bundle_of(ORDER, {"total": 12}, http=lambda request: {"score": 1})
    bundle = bundle_of(ORDER, children={"ship": SHIP}, script=[(60, lambda run: run.signal("paid", 12))])
"""

from __future__ import annotations

import asyncio
import heapq
import itertools
import json
import random
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime
from functools import lru_cache, partial
from types import SimpleNamespace
from typing import Any

from node.coordinator.compiler import language_compiler
from node.coordinator.inprocess import InProcessEngine
from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.executions.recordings import parts_of
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.tables import encode
from node.features import schema
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.source import RecordingSource
from node.features.editor.test_runs.planning.mock_services import preview_services
from node.language import codec
from node.language.runtime.executor import run_segment
from node.language.steps.base import HttpRequest, HttpResponse, Services, Settings, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.values import from_json
from node.worker.python_steps import user_steps
from thaiyyal.step_types import describe

ID = "0001a2a4bcbeddf6b88d0546ac"
BEGIN = 1_800_000_000.0
SETTINGS = Settings(allow_http=True, allow_localhost=True)


def step_types_of(**functions: tuple[str, Callable[..., Any]]) -> dict[str, StepType]:
    """Build step types from `name=(effect, function)` arguments, as `--load` would."""
    return {
        name: user_steps.adapt(describe(function, name=name, effect=effect))
        for name, (effect, function) in functions.items()
    }


def payload_of(workflow: Mapping[str, Any] | bytes) -> bytes:
    """Encode a workflow, with language version 2 as the default. Bytes are returned unchanged."""
    return workflow if isinstance(workflow, bytes) else json.dumps({"language": 2, **workflow}).encode()


def encoded(value: Any) -> bytes:
    return codec.encode(from_json(value))


def bundle_of(
    workflow: Mapping[str, Any] | bytes, inputs: Mapping[str, Any] | None = None, **more: Any
) -> DebugBundle:
    """Run an execution until it can make no more progress, and return its bundle. `more` is passed to `Run`."""
    return Run(workflow, inputs, **more).bundle()


class Run:
    """Runs one execution and its children in a simulated environment."""

    def __init__(
        self,
        workflow: Mapping[str, Any] | bytes,
        inputs: Mapping[str, Any] | None = None,
        *,
        http: Callable[[HttpRequest], Any] = lambda request: {},
        step_types: Mapping[str, StepType] | None = None,
        children: Mapping[str, Mapping[str, Any] | bytes] | None = None,
        script: Sequence[tuple[float, Callable[[Run], Any]]] = (),
        takes_s: Callable[[str, tuple[int, ...]], float] = lambda step, path: 0.01,
        reports: Callable[..., Any] = lambda key, result: c.Completed(*key, result),
        until_s: float = float("inf"),
        id: str = ID,
        seed: int = 1,
        settings: Settings = SETTINGS,
        **services: Any,
    ) -> None:
        """Start the execution.

        - `http` returns JSON, an `HttpResponse` or an awaitable of either, or raises an error.
        - `script` lists actions, each with its delay in seconds from the start.
        - `takes_s` returns the duration of a task, given its last step.
        - `reports` returns the command that reports the result of a task.
        """
        self.id, self.now = id, BEGIN
        self.requests: list[HttpRequest] = []
        self._http, self._takes_s, self._reports, self._until = http, takes_s, reports, BEGIN + until_s
        self._step_types, self._settings = dict(step_types or {}), settings
        self._services: Services = replace(
            preview_services(lambda: datetime.fromtimestamp(self.now, UTC)),
            **{"settings": settings, "http": self._send, "step_types": self._step_types, **services},
        )
        self._compile = partial(_compiled, settings, tuple(self._step_types.items()))
        self._plans, self._latest, self._moved = {}, {}, defaultdict(list)
        self._coming, self._order, self._cleared, self._taken = [], itertools.count(), set(), set()
        main, _ = self._compile(payload_of(workflow))
        self.engine = InProcessEngine(
            schema(), main, self._run_task, self, chance=random.Random(seed).random, world=self
        )
        for name, child in (children or {}).items():
            self.do(c.RegisterWorkflow(name, self.put(child).plan, "", ""))
        self.put(workflow)
        context = None if inputs is None else encoded(dict(inputs))
        context = main.bind(context) if main.bind else context
        limit_s = main.control.max_execution_time_s or 0.0
        self.do(c.Start(id, main.plan, main.workflow_id or "order", 1, context, 5, {}, "default", limit_s))
        for after_s, action in script:
            self.at(BEGIN + after_s, lambda action=action: action(self))

    def bundle(self) -> DebugBundle:
        asyncio.run(self.finish())
        return self.taken()

    async def finish(self) -> None:
        await self.engine.follow()

    def taken(self, id: str | None = None) -> DebugBundle:
        """Return a debug bundle of the current state."""
        sources = {
            x.id: RecordingSource(
                encode_execution(x), encode(known.plan), known.payload, parts_of(self._moved[x.recording])
            )
            for x in self._latest.values()
            for known in [self.engine.state.definitions[x.plan]]
        }
        own = {name: (each.effect, each.parameters) for name, each in self._step_types.items()}
        language = LanguageEnvironment(asdict(self._settings), own, [])
        return DebugBundle(
            id=id or self.id, sources=sources, language=language, version="0.19.0", made_at=self.now
        )

    # --- Actions for scripts

    @property
    def x(self):
        return self._latest[self.id]

    def do(self, command) -> Any:
        [answer] = self.engine.apply_commands(command).answers
        assert not isinstance(answer, CommandRefused), answer
        return answer

    def put(self, workflow):
        compiled, plan = self._compile(payload_of(workflow))
        self._plans[compiled.plan] = plan
        self.do(c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes))
        return compiled

    def signal(self, name: str, value: Any = None, **more: Any) -> None:
        self.do(c.Signal(self.id, name, encoded(value), **more))

    def skip(self, step: str, value: Any, path: tuple[int, ...] = ()) -> None:
        number = self.engine.state.definitions[self.x.plan].plan.step_ids.index(step)
        self.do(c.SkipStep(self.id, number, path, encoded(value), "ada", "", f"skip {next(self._order)}"))

    def operate(self, kind) -> None:
        """Apply an operator command. `kind` is `Pause`, `Resume` or `Terminate`."""
        self.do(kind(self.id, "ada", "", f"key {next(self._order)}"))

    def retry(self) -> None:
        self.do(c.Revive(self.id, encode_execution(self.x), "ada", "", f"retry {next(self._order)}"))

    def letters(self) -> list[int]:
        return [
            attempt.dead for scope in scopes_of(self.x) for attempt in scope.attempts.values() if attempt.dead
        ]

    def at(self, moment: float, action: Callable[[], Any]) -> None:
        heapq.heappush(self._coming, (moment, next(self._order), action))

    # --- Simulated clock and environment

    def wall(self) -> float:
        return self.now

    monotonic = wall

    def note(self, fx) -> None:
        for each in fx.moves:
            self._moved[each[0]].append(each)
        self._latest.update({x.id: x for x in fx.touched})
        self._cleared.update(fx.timers_cleared)
        for key in (*fx.cancels, *fx.ends):
            if key not in self._taken:
                self.at(self.now, lambda key=key: self.engine.apply_commands(c.Withdrawn(*key)))
        for timer in fx.timers:
            self._cleared.discard(timer)
            self.at(timer.due, timer)

    def take(self, task, result) -> None:
        plan = self._plans[task.plan_hash]
        step = plan.steps[plan.segments[task.segment].steps[-1]].id
        key = task.execution_id, task.segment, task.path, task.attempt
        self._taken.add(key)
        command = self._reports(key, result)
        self.at(self.now + self._takes_s(step, task.path), lambda: self.engine.apply_commands(command))

    def move_on(self) -> bool:
        while self._coming and self._coming[0][0] <= self._until:
            moment, _, what = heapq.heappop(self._coming)
            if callable(what) or what not in self._cleared:
                self.now = max(self.now, moment)
                if callable(what):
                    what()
                else:
                    self.engine.apply_commands(
                        c.TimerFired(what.key.id, what.key.segment, what.key.path, what.key.attempt)
                    )
                return True
        return False

    async def _run_task(self, task):
        nothing = dict.fromkeys(
            ("report_log", "report_start", "report_heartbeat", "report_metered", "last_heartbeat"), _nothing
        )
        user_steps.current_attempt.set(SimpleNamespace(task=task, cancelled=False, step="", **nothing))
        return await run_segment(self._plans[task.plan_hash], task, self._services)

    async def _send(self, request: HttpRequest) -> HttpResponse:
        self.requests.append(request)
        answer = self._http(request)
        answer = await answer if hasattr(answer, "__await__") else answer
        if isinstance(answer, HttpResponse):
            return answer
        return HttpResponse(200, {"content-type": "application/json"}, json.dumps(answer).encode())


@lru_cache(64)
def _compiled(settings: Settings, step_types: tuple[tuple[str, StepType], ...], payload: bytes):
    compiled = language_compiler({**V1_STEP_TYPES, **dict(step_types)}, settings)(payload)
    return compiled, compiled.full_plan()


def _nothing(*_: Any) -> None:
    return None
