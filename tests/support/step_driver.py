"""Runs all steps of a workflow in order, without a coordinator, so that tests can check the language alone."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from time import perf_counter_ns

from node.language import codec
from node.language.definition import Definition, LoadError
from node.language.durations import format_duration
from node.language.errors import StepFailed
from node.language.inputs import bind_inputs
from node.language.messages import StepError
from node.language.plan import Plan, StepPlan, compile_plan
from node.language.runtime.executor import _NO_SERVICES, _await_step, _walk, _WalkAborted
from node.language.steps.base import RunState, Services, Suspend
from node.language.values import Value


@dataclass(frozen=True)
class LocalRunResult:
    """The outcome of a local run. `node_results` holds the finished steps even if the run failed."""

    execution_id: str
    workflow_id: str
    node_results: Mapping[str, Value]
    final_output: Value
    error: StepError | None = None
    stage: str = "run"  # "load" means that the definition was rejected and nothing ran.
    state: RunState = field(repr=False, default_factory=RunState)

    @property
    def ok(self) -> bool:
        return self.error is None


def run_local(
    workflow: Definition | Plan,
    inputs: Mapping[str, Value] | None = None,
    services: Services = _NO_SERVICES,
    *,
    execution_id: str = "",
    task_boundaries: bool = False,
) -> LocalRunResult:
    """Run a workflow to completion, blocking the caller.

    Workflow errors are returned in `LocalRunResult.error`, never raised. With `task_boundaries`, every result and the
    whole state pass through the codec after each step, as they do between tasks. If the workflow waits or has async
    steps, do not call this from a running event loop. Use `run_local_async` there.
    """
    plan, refused = _plan_of(workflow, services, execution_id)
    if plan is None:
        assert refused is not None
        return refused
    if plan.async_segments or any(segment.effect == "wait" for segment in plan.segments):
        return asyncio.run(_run_plan(plan, inputs, services, execution_id, task_boundaries))
    run = _LocalRun(plan, inputs, services, execution_id, task_boundaries)
    error = run.error
    if error is None:
        try:
            for handover in run.walk:
                raise AssertionError(f"step {handover.step.id} of a plan without waits was handed out")
        except _WalkAborted as stopped:
            error = stopped.error
    return run.result(error)


async def run_local_async(
    workflow: Definition | Plan,
    inputs: Mapping[str, Value] | None = None,
    services: Services = _NO_SERVICES,
    *,
    execution_id: str = "",
    task_boundaries: bool = False,
) -> LocalRunResult:
    """Run a workflow like `run_local`, on the running event loop."""
    plan, refused = _plan_of(workflow, services, execution_id)
    if plan is None:
        assert refused is not None
        return refused
    return await _run_plan(plan, inputs, services, execution_id, task_boundaries)


def _plan_of(
    workflow: Definition | Plan, services: Services, execution_id: str
) -> tuple[Plan | None, LocalRunResult | None]:
    if isinstance(workflow, Plan):
        return workflow, None
    try:
        return compile_plan(workflow, services.settings), None
    except LoadError as error:
        refusal = StepError(error.code, error.text, None, retryable=False)
        return None, LocalRunResult(execution_id, workflow.workflow_id, {}, None, refusal, stage="load")


class _LocalRun:
    """The state of one local run."""

    def __init__(
        self,
        plan: Plan,
        inputs: Mapping[str, Value] | None,
        services: Services,
        execution_id: str,
        task_boundaries: bool,
    ) -> None:
        self.plan = plan
        self.state = RunState(execution_id)
        self.error: StepError | None = None
        self._limit_ns = services.settings.max_execution_time_ns if plan.language_version == 1 else 0
        self._started_ns = perf_counter_ns()
        try:
            self.state.inputs = bind_inputs(plan.definition, inputs)
            for name, value in self.state.inputs.items():
                self.state.set_context(name, value, constant=True)
        except LoadError as error:
            self.error = StepError(error.code, error.text, None, retryable=False)
        self.walk = _walk(
            plan.steps, self.state, services, self._boundary if task_boundaries else self._check_time
        )

    def _check_time(self, step: StepPlan, value: Value) -> Value:
        if self._limit_ns and perf_counter_ns() - self._started_ns > self._limit_ns:
            raise _WalkAborted(self.timed_out())
        return value

    def _boundary(self, step: StepPlan, value: Value) -> Value:
        self._check_time(step, value)
        self.state.decode(self.state.encode())
        return codec.decode(codec.encode(value))

    def timed_out(self) -> StepError:
        text = f"workflow execution timeout: exceeded {format_duration(self._limit_ns)}"
        return StepError("timeout", text, None, retryable=False)

    def seconds_left(self) -> float | None:
        """Return the seconds until the time limit, or None if there is no limit."""
        if not self._limit_ns:
            return None
        return max(0, self._started_ns + self._limit_ns - perf_counter_ns()) / 1e9

    def result(self, error: StepError | None) -> LocalRunResult:
        results = self.state.results
        final: Value = None
        if error is None:
            steps = self.plan.steps
            final = next((results[steps[i].id] for i in self.plan.terminals if steps[i].id in results), None)
        return LocalRunResult(
            self.state.execution_id, self.plan.workflow_id, results, final, error, state=self.state
        )


async def _run_plan(
    plan: Plan,
    inputs: Mapping[str, Value] | None,
    services: Services,
    execution_id: str,
    task_boundaries: bool,
) -> LocalRunResult:
    run = _LocalRun(plan, inputs, services, execution_id, task_boundaries)
    if run.error is not None:
        return run.result(run.error)
    try:
        async with asyncio.timeout(run.seconds_left()):
            await _drive(run, services)
    except _WalkAborted as stopped:
        return run.result(stopped.error)
    except TimeoutError:
        return run.result(run.timed_out())
    return run.result(None)


async def _drive(run: _LocalRun, services: Services) -> None:
    step_result: Value = None
    error: Exception | None = None
    while True:
        try:
            handover = run.walk.send(step_result) if error is None else run.walk.throw(error)
        except StopIteration:
            return
        step_result, error = None, None
        try:
            if handover.suspend is None:
                step_result = await _await_step(handover, run.state, services)
            else:
                await _sleep_locally(handover.suspend, services)
        except Exception as raised:  # `_walk` attributes the error to its step.
            error = raised


async def _sleep_locally(suspend: Suspend, services: Services) -> None:
    if suspend.kind == "timer" and suspend.duration_s is not None:
        await services.sleep(suspend.duration_s)
    elif suspend.kind == "until" and suspend.until is not None:
        await services.sleep(max(0.0, suspend.until - services.now().timestamp()))
    else:
        raise StepFailed(f"a local run cannot wait for a {suspend.kind}", code="needs_node", retryable=False)
