"""Runs a workflow in this process for `run --local`, and loads user-defined step types."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import click
from msgspec import json as msgspec_json

from cli.common import exits
from cli.common.options import input_options_hint
from cli.ui.output import abbreviate_list, meters_text, note
from cli.ui.wait_notices import waiting_for
from node.api.ids import new_execution_id
from node.api.responses.render import execution_json, time_text, to_json_data
from node.coordinator.clock import SystemClock
from node.coordinator.compiler import language_compiler
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.inprocess import InProcessEngine
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import RequestInvalid
from node.execution_duration import duration_s
from node.features import schema
from node.language import codec
from node.language.analysis.version_hints import version_warnings
from node.language.definition import Definition, LoadError
from node.language.loading import loader
from node.language.messages import SegmentResult, Task
from node.language.packages.pins import PACKAGE_STEP_HINT, package_step_hint
from node.language.plan import Plan, compile_plan
from node.language.runtime.executor import LocalRunResult, run_local_async, run_segment, run_segment_now
from node.language.steps.base import Services, Settings, StepType
from node.language.steps.registry import LEVEL1
from node.language.values import from_json
from node.worker.http_steps.client import AiohttpClient
from node.worker.http_steps.proxies import Proxies
from node.worker.python_steps.user_steps import StepTypesInvalid, current_attempt, load_step_types
from thaiyyal import files
from thaiyyal.contract.meters import add_metered
from thaiyyal.models import Execution, ExecutionError, parse_execution
from thaiyyal.step_types import StepFailed

_NO_PACKAGES = "Steps of packages run only on a node: leave out --local."


def load_user_types(modules: Sequence[str]) -> Mapping[str, StepType]:
    """Load the step types of the given modules. An unusable module ends the command with a one-line error."""
    if not modules:
        return {}
    try:
        return load_step_types(modules)
    except StepTypesInvalid as error:
        raise exits.Stop(str(error), exits.USAGE) from None


def run_locally(
    text: str,
    *,
    inputs: Mapping[str, Any] | None,
    modules: Sequence[str],
    allow_http: bool,
    allow_localhost: bool,
    proxies: Proxies,
) -> Execution:
    """Run a workflow to completion in this process. An invalid workflow ends the command."""
    user_types = load_user_types(modules)
    inputs = None if inputs is None else msgspec_json.decode(files.to_json(inputs))
    try:
        definition = loader.load(text, registry={**LEVEL1, **user_types})
    except LoadError as error:
        hint = _NO_PACKAGES if PACKAGE_STEP_HINT in error.text else ""
        raise _invalid_workflow_error(
            error.text, [(found.path, found.message) for found in error.problems], hint
        ) from None
    if any(
        package_step_hint(step.type) and step.type not in definition.step_types for step in definition.steps
    ):
        note(_NO_PACKAGES)  # Language version 1 fails only when it reaches such a step.
    settings = Settings(allow_http=allow_http, allow_localhost=allow_localhost)
    client = AiohttpClient(proxies=proxies)
    if definition.level == 1:
        for found in version_warnings(definition):
            note(f"warning: {found.path}: {found.message}")
        return asyncio.run(_run_v1(definition, inputs, settings, user_types, client))
    try:
        compiled = language_compiler({**LEVEL1, **user_types}, settings)(text.encode())
        plan = compile_plan(definition, settings)
        values = None if not inputs else codec.encode(from_json(dict(inputs)))
        bound = compiled.bind(values) if compiled.bind is not None else values
    except LoadError as error:
        raise _invalid_workflow_error(
            error.text, [(found.path, found.message) for found in error.problems]
        ) from None
    except RequestInvalid as error:
        hint = (
            input_options_hint((found.path for found in error.problems), text)
            if error.detail_code == "inputs_invalid"
            else ""
        )
        problems = [(found.path, found.message) for found in error.problems]
        raise _invalid_workflow_error(error.message, problems, hint) from None
    if any(segment.policy is not None and segment.policy.resources for segment in plan.segments):
        note("A local run reserves nothing and holds no step to its `resources`: a node does.")
    if compiled.python_steps:  # Ignore node requirements, because every step runs here.
        compiled = replace(compiled, control=plan.control(), control_bytes=encode(plan.control()))
    return asyncio.run(_run_v2(compiled, plan, bound, settings, user_types, client))


async def _run_v2(
    compiled: CompiledDefinition,
    plan: Plan,
    inputs: bytes | None,
    settings: Settings,
    user_types: Mapping[str, StepType],
    client: AiohttpClient,
) -> Execution:
    """Run a version 2 workflow, using the coordinator's own logic for loops, guards and parallel branches."""
    services = Services(settings=settings, now=lambda: datetime.now(UTC), http=client, step_types=user_types)

    metered: list[dict[str, float]] = []

    async def run_task(task: Task) -> SegmentResult:
        current_attempt.set(_LocalAttempt(task, metered))
        if plan.segments[task.segment].effect in ("pure", "wait") or task.segment in plan.async_segments:
            return await run_segment(plan, task, services)
        return await asyncio.to_thread(run_segment_now, plan, task, services)  # a plain function may block

    engine = InProcessEngine(schema(), compiled, run_task, SystemClock())
    try:
        with waiting_for(lambda: _open_steps(engine.state)):
            x = await engine.run(new_execution_id(), inputs)
    finally:
        await client.close()
    _print_metered(metered)
    raw = files.from_json(execution_json(view_of(x, compiled.control, nobody_runs, steps=True)))
    shown = {name: value for name, value in raw.items() if name not in ("steps", "usage")}
    return replace(parse_execution(raw), usage=None, raw=shown)


def _open_steps(state: State) -> str:
    """Describe the steps that a local run waits for. The collections are copied, because another thread calls this."""
    kinds = {Stage.TIMER: "the timer of ", Stage.BACKOFF: "the retry of ", Stage.SIGNAL: "a signal for "}
    found = [
        f"{kinds.get(Stage(attempt.stage), '')}step {definition.program.last_steps[attempt.segment]}"
        for x in list(state.executions.values())
        if (definition := state.definitions.get(x.plan)) is not None
        for attempt in list(x.attempts.values())
    ]
    return abbreviate_list(found)


async def _run_v1(
    definition: Definition,
    inputs: Mapping[str, Any] | None,
    settings: Settings,
    user_types: Mapping[str, StepType],
    client: AiohttpClient,
) -> Execution:
    execution_id = new_execution_id()
    services = Services(settings=settings, now=lambda: datetime.now(UTC), http=client, step_types=user_types)
    metered: list[dict[str, float]] = []
    current_attempt.set(_LocalAttempt(_whole_task(execution_id), metered))
    started = datetime.now(UTC).timestamp()
    try:
        values = None if inputs is None else {name: from_json(value) for name, value in inputs.items()}
        with waiting_for("the steps of the workflow, which run in this process"):
            result = await run_local_async(definition, values, services, execution_id=execution_id)
    finally:
        await client.close()
    if result.stage == "load" and result.error is not None:
        raise _invalid_workflow_error(result.error.message, [])
    _print_metered(metered)
    return _execution(result, started, steps_total=len(definition.steps))


def begin_attempt(task: Task) -> None:
    """Provide `ctx` to the Python steps of a task. Their metered usage is discarded."""
    current_attempt.set(_LocalAttempt(task, []))


def _print_metered(metered: Sequence[Mapping[str, float]]) -> None:
    names = sorted({name for each in metered for name in each})
    if names:
        note(f"metered   {meters_text({name: sum(each.get(name, 0) for each in metered) for name in names})}")


def _invalid_workflow_error(text: str, problems: list[tuple[str, str]], hint: str = "") -> exits.Stop:
    lines = [f"  {path or 'workflow'}: {message}" for path, message in problems if message != text]
    return exits.Stop("\n".join([text, *lines, *([hint] if hint else [])]), exits.NOT_OK)


def _execution(result: LocalRunResult, started: float, *, steps_total: int) -> Execution:
    """Convert a local result to the `Execution` that the API would return."""
    error = result.error
    raw: dict[str, Any] = {
        "id": result.execution_id,
        "workflow_id": result.workflow_id,
        "workflow_version": None,
        "status": "completed" if error is None else "failed",
        "node_results": {name: _json(value) for name, value in result.node_results.items()},
        "final_output": _json(result.final_output),
        "error": None
        if error is None
        else {"code": error.code, "message": error.message, "node": error.node},
        "created_at": time_text(started),
        "started_at": time_text(started),
        "finished_at": time_text(finished := datetime.now(UTC).timestamp()),
        "duration_s": duration_s(started, finished),
        "priority": 5,
        "tags": {},
        "steps_total": steps_total,
        "steps_done": len(result.node_results),
    }
    return Execution(**{**raw, "error": None if error is None else ExecutionError(**raw["error"])}, raw=raw)


def _json(value: Any) -> Any:
    return files.from_json(msgspec_json.encode(to_json_data(value)))


def _whole_task(execution_id: str) -> Task:
    """Return a placeholder task for a whole version 1 workflow, which runs in a single pass."""
    return Task(
        execution_id=execution_id,
        segment=0,
        path=(),
        attempt=1,
        plan_hash=b"",
        inputs={},
        state=None,
        context=None,
        item=None,
        resume=None,
        idempotency_key=execution_id,
        deadline_s=None,
        level=LEVEL,
    )


class _LocalAttempt:
    """The attempt context of a local run. Step logs go to standard error."""

    cancelled = False
    step = ""

    def __init__(self, task: Task, metered: list[dict[str, float]]) -> None:
        """Create the attempt. Each step's meter totals are appended to `metered`, which the whole run shares."""
        self.task = task
        self._metered = metered
        self._by_step: dict[str, dict[str, float]] = {}  # In version 1, one object serves all steps.

    def ask(self, step: str, what: str, thing: str) -> Any:
        argument = "" if what == "certificate" else repr(thing)
        text = f"ctx.{what}({argument}) needs a node: run the workflow without --local"
        raise StepFailed(text, code="needs_node", retryable=False)

    async def await_answer(self, step: str, what: str, thing: str) -> Any:
        return self.ask(step, what, thing)

    def secret(self, step: str, name: str) -> Any:
        return self.ask(step, "secret", name)

    async def await_secret(self, step: str, name: str) -> Any:
        return self.secret(step, name)

    def hide(self, name: str, value: str) -> None:
        """Do nothing, because a local run has no secrets to redact."""

    def hide_token(self, token: str) -> None:
        """Do nothing, because a local run has no tokens to redact."""

    def last_heartbeat(self) -> bytes | None:
        return None

    def report_heartbeat(self, details: bytes) -> None:
        """Do nothing, because a local run does not monitor heartbeats."""

    def report_metered(self, name: str, amount: float) -> None:
        new: dict[str, float] = {}
        sums = self._by_step.setdefault(self.step, new)
        if sums is new:
            self._metered.append(sums)
        add_metered(sums, name, amount)

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        """Print the log line on standard error."""
        click.echo(text + "".join(f"  {name}={value}" for name, value in fields.items()), err=True)
