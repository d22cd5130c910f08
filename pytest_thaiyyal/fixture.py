"""The object that the `workflows` fixture provides, and the handle of an execution."""

from __future__ import annotations

import contextlib
import itertools
import math
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from node.api.responses.render import execution_json
from node.coordinator.leader.operations.callbacks import is_callback_open, payload_type_name
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.run import commands as c
from node.coordinator.run.lifecycle.business_keys import StartOptions
from node.coordinator.state.executions.execution import Execution
from node.errors import RequestInvalid, TooLarge
from node.language import codec
from node.language.declared_types import DeclaredTypes
from node.language.exact_results import exact_result_of, with_exact_result
from node.language.values import Value
from node.worker.python_steps.user_steps import from_result, to_plain
from pytest_thaiyyal.catalog import Catalog, problems_text
from pytest_thaiyyal.handlers import await_reply, find_update, post_update, run_query
from pytest_thaiyyal.mocks import Call, HttpResponse, Mock, fail
from pytest_thaiyyal.requests import payload_problem, refusal_of_code
from pytest_thaiyyal.steps import TaskRunner
from pytest_thaiyyal.waits import decision_command, is_paused_by_bug, signal_command, waits_of, waits_text
from thaiyyal import files, workflows
from thaiyyal._transport.values import for_receiver
from thaiyyal.contract.conversion import ConversionError, dump, hints_of
from thaiyyal.models import ExecutionFailed, parse_execution
from thaiyyal.workflows.call_sites import step_declaration
from thaiyyal.workflows.callbacks import seed_suffix
from thaiyyal.workflows.declarations import declaration_of
from thaiyyal.workflows.values.stored import load_value

__all__ = ["Call", "ExecutionHandle", "HttpResponse", "Workflows"]


class Workflows:
    """Runs workflows in this process, with virtual time. No method needs `await`, even in an async test.

    A workflow is given as a `@workflow` function, the path of a JSON or YAML file, a definition, or a workflow ID.
    """

    def __init__(self, folder: Path, *, replay: bool = False) -> None:
        """Create an empty engine. If `folder` is in a project, its steps and workflows are available."""
        self._runner = TaskRunner(Catalog(folder))
        self._runner.functions.replays = replay
        self._numbers = itertools.count(1)

    @property
    def now(self) -> datetime:
        """The virtual time, which starts at 2030-01-01 00:00 UTC."""
        return datetime.fromtimestamp(self._runner.world.now, UTC)

    @property
    def secrets(self) -> dict[str, Any]:
        """The secrets that steps and templates read. A secret that is not in this dict has the value `***`."""
        return self._runner.secrets

    @property
    def replay(self) -> bool:
        """Whether each function is replayed from its start whenever it resumes. A difference fails the test."""
        return self._runner.functions.replays

    @replay.setter
    def replay(self, value: bool) -> None:
        self._runner.functions.replays = value

    def run(self, workflow: object, /, **inputs: Any) -> Any:
        """Run a workflow to its end, and return its result. Raises `ExecutionFailed` unless it completes."""
        __tracebackhide__ = True
        return self.start(workflow, **inputs).result()

    def start(self, workflow: object, /, **inputs: Any) -> ExecutionHandle:
        """Start a workflow, and run it until it ends or has to wait. No virtual time passes."""
        __tracebackhide__ = True
        runner = self._runner
        workflow_id = runner.catalog.add(workflow)
        compiled = runner.register(workflow_id, runner.catalog.definition(workflow_id))
        given = {name: _to_value(each, name, compiled.types) for name, each in inputs.items()}
        if compiled.control.code_step is not None and _result_hint(workflow_id) is not Any:
            given = with_exact_result(given, "preferred")
        context = codec.encode(given) if given else None
        try:
            context = context if compiled.bind is None else compiled.bind(context)
        except (RequestInvalid, TooLarge) as error:
            fail(f"the inputs of workflow {workflow_id} are invalid: {problems_text(error)}")
        if compiled.types is not None and (refusal := refusal_of_code(workflow_id, None, context)):
            fail(f"the inputs of workflow {workflow_id} are invalid: {refusal}")
        execution_id, limit_s = f"{next(self._numbers):026x}", compiled.control.max_execution_time_s or 0.0
        options = StartOptions(is_test=True)
        runner.world.apply(
            c.Start(
                execution_id,
                compiled.plan,
                workflow_id,
                1,
                context,
                5,
                {},
                "default",
                limit_s,
                options=options,
            )
        )
        runner.world.run()
        return ExecutionHandle(runner, execution_id)

    def advance(self, duration: float | timedelta) -> None:
        """Advance the virtual time by seconds or a timedelta, and run everything that becomes due."""
        __tracebackhide__ = True
        world = self._runner.world
        end = world.now + _seconds(duration)
        world.run(lambda: end)
        world.now = end

    def callback(self, url: str, payload: Any = None) -> None:
        """Send a payload to the URL of a `ctx.callback()`, and run until nothing more can. A mock can call this too."""
        __tracebackhide__ = True
        name, state = unquote("".join(url.split("/")[-2:-1])), self._runner.world.state
        for x in self._runner.world.executions.values():
            program = None if x.status else state.definitions[x.plan].program
            is_own = x.calls is not None and name.endswith(seed_suffix(x.calls.seed))
            if program is not None and is_own and is_callback_open(x, program, name):
                return ExecutionHandle(self._runner, x.id).signal(name, payload)
        fail(f"{url} is not the URL of an open callback; it may have been answered or cancelled")

    def add(self, workflow: object) -> None:
        """Make a workflow file or definition available by its ID, so that other workflows can start it as a child."""
        __tracebackhide__ = True
        self._runner.catalog.add(workflow)

    def mock(self, target: object, outcome: Any = None, /, *later: Any, delay: float | timedelta = 0) -> None:
        """Replace a step or a child workflow, given as its function, step type, step ID or workflow ID.

        An outcome is a value to return, an exception to raise, or a function to call. The function receives those
        arguments of the call that it has parameters for. Successive calls get successive outcomes, and the last one
        repeats. Each call takes `delay` in virtual time.
        """
        __tracebackhide__ = True
        self._runner.mocks[_name_of(target)] = Mock([outcome, *later], _seconds(delay))

    def calls(self, target: object = None) -> list[Call]:
        """Return the calls of all executions in order, or only those of `target`, which is given as for `mock`."""
        __tracebackhide__ = True
        name = None if target is None else _name_of(target)
        return [each for each in self._runner.calls if name in (None, each.name, each.step_id)]

    def close(self) -> None:
        """Release the resources of the test. The fixture calls this."""
        self._runner.close()


class ExecutionHandle:
    """An execution that a test has started. After a restart, the handle refers to the successor."""

    def __init__(self, runner: TaskRunner, execution_id: str) -> None:
        self._runner, self._world, self._id = runner, runner.world, execution_id
        self._first_id = execution_id

    def __repr__(self) -> str:
        return f"<{self._execution.workflow_id}: {', '.join([self.status, *self.waits_for[:3]])}>"

    @property
    def id(self) -> str:
        return self._execution.id

    @property
    def status(self) -> str:
        """`running`, `paused`, or the final status, such as `completed`, `failed` or `cancelled`."""
        return self._execution.status or (
            "paused" if is_paused_by_bug(self._world.state, self._execution) else "running"
        )

    @property
    def emitted(self) -> list[Any]:
        """The values of `ctx.emit` so far, including those of failed attempts and from before a restart."""
        ids, x = {self._first_id}, self._world.executions[self._first_id]
        while x.saga is not None and x.saga.restarted_as:
            x = self._world.executions[x.saga.restarted_as]
            ids.add(x.id)
        return [value for id, value in self._runner.functions.emitted if id in ids]

    @property
    def waits_for(self) -> list[str]:
        """A description of each current wait, such as `the signal 'delivered'`."""
        return [] if self._execution.status else list(waits_of(self._world.state, self._execution))

    @property
    def children(self) -> list[ExecutionHandle]:
        """The child executions, in the order of their start."""
        handles = [ExecutionHandle(self._runner, each) for each in self._world.children.get(self.id, ())]
        return list({each.id: each for each in handles}.values())  # A child's successors are the same child.

    def result(self) -> Any:
        """Advance the virtual time until the execution ends, and return its result.

        Raises `ExecutionFailed` unless it completes. The test fails if the execution would wait forever.
        """
        __tracebackhide__ = True
        world = self._world
        world.run(lambda: world.now if self._execution.status else math.inf)
        x = self._execution
        if not x.status:
            waits = waits_text(world.state, x)
            hint = (
                ". Use execution = workflows.start(...), and then execution.signal() or execution.approve()"
            )
            is_answerable = waits.startswith(("the signal", "the approval"))
            fail(f"workflow {x.workflow_id} waits forever for {waits}{hint if is_answerable else ''}")
        plan = self._runner.plans[x.plan].control()
        view = view_of(x, plan, nobody_runs, steps=True)
        ended = parse_execution(files.from_json(execution_json(view)))
        if x.status != "completed":
            raise ExecutionFailed(ended)
        hint = _result_hint(x.workflow_id)
        is_exact = x.context is not None and exact_result_of(codec.decode(x.context))
        if plan.code_step is not None and (is_exact or hint is not Any):
            with contextlib.suppress(ConversionError):
                stored = to_plain(codec.decode(x.outputs[plan.code_step]))
                result = load_value(stored, hint, "result", is_checked=False)
                dump(
                    result, hint, is_result=True
                )  # Without an exact form, restoring may have changed the value.
                return result
        return ended.final_output

    def signal(self, name: str, payload: Any = None) -> None:
        """Send a signal, and run until the execution ends or has to wait. An early signal is buffered."""
        __tracebackhide__ = True
        x = self._live()
        types = self._runner.plans[x.plan].definition.types
        declared = payload_type_name(x, name)
        value = codec.encode(_to_value(payload, "payload", types, declared))
        command = signal_command(self._world.state, x, name, value)
        if problem := payload_problem(self._runner, x, name, value):
            fail(problem)
        self._apply(command)

    def query(self, name: str, payload: Any = None) -> Any:
        """Return the result of a query. Raises `Rejected` or `StepFailed` if its handler raises an exception."""
        __tracebackhide__ = True
        return run_query(self._runner, self._execution, name, self._encoded(name, payload))

    def update(self, name: str, payload: Any = None, *, key: str = "") -> Any:
        """Send an update, advance the virtual time until it has its reply, and return its result.

        Raises `Rejected` or `StepFailed` if its handler raises an exception. `key` is the idempotency key.
        """
        __tracebackhide__ = True
        return self.start_update(name, payload, key=key).result()

    def start_update(self, name: str, payload: Any = None, *, key: str = "") -> UpdateHandle:
        """Send an update, and run until the execution ends or has to wait. No virtual time passes."""
        __tracebackhide__ = True
        key = f"{self._first_id} {key or f'~{next(self._runner.update_numbers)}'}"
        if find_update(self._runner, key) is None:
            post_update(self._runner, self._live(), name, self._encoded(name, payload), key)
        self._world.run()
        return UpdateHandle(self._runner, key)

    def _encoded(self, name: str, payload: Any) -> bytes:
        __tracebackhide__ = True
        types = self._runner.plans[self._execution.plan].definition.types
        return codec.encode(_to_value(payload, "payload", types, name))

    def approve(self, name: str | None = None, /, *, by: str | None = None, **fields: Any) -> None:
        """Approve the first waiting approval, or the one with this name.

        `by` defaults to the next approver. `fields` holds a `comment`, a `choice` and the values of a form.
        """
        __tracebackhide__ = True
        self._decide(name, by, fields if "choice" in fields else {**fields, "approved": True})

    def reject(self, name: str | None = None, /, *, by: str | None = None, **fields: Any) -> None:
        """Reject an approval. The arguments are those of `approve`."""
        __tracebackhide__ = True
        self._decide(name, by, {**fields, "approved": False})

    def cancel(self) -> None:
        """Cancel the execution, and run its cleanup until it ends or has to wait."""
        __tracebackhide__ = True
        self._apply(c.Cancel(self._live().id, ""))

    @property
    def _execution(self) -> Execution:
        x = self._world.executions[self._id]
        while x.saga is not None and x.saga.restarted_as:
            x = self._world.executions[x.saga.restarted_as]
        self._id = x.id
        return x

    def _live(self) -> Execution:
        __tracebackhide__ = True
        x = self._execution
        if x.status:
            fail(
                f"workflow {x.workflow_id} has already ended as {x.status}"
                + (f": {x.error.message}" if x.error else "")
            )
        return x

    def _decide(self, name: str | None, by: str | None, fields: Mapping[str, Any]) -> None:
        __tracebackhide__ = True
        self._apply(
            decision_command(self._world.state, self._live(), name, by, _to_value(fields, "decision"))
        )

    def _apply(self, command: c.Command) -> None:
        __tracebackhide__ = True
        self._world.apply(command)
        self._world.run()


class UpdateHandle:
    """An update that a test has sent."""

    def __init__(self, runner: TaskRunner, key: str) -> None:
        self._runner, self._key = runner, key

    def result(self) -> Any:
        """Advance the virtual time until the update has its reply, as `ExecutionHandle.update` does."""
        __tracebackhide__ = True
        return await_reply(self._runner, self._key)


def _name_of(target: object) -> str:
    """Return the name under which a step or a workflow is mocked."""
    __tracebackhide__ = True
    if isinstance(target, str):
        return target
    if declared := step_declaration(target) or declaration_of(target):
        return declared.name
    fail(f"{target!r} is neither a @step_type function nor a @workflow function; pass one, or a name")


def _seconds(duration: float | timedelta) -> float:
    __tracebackhide__ = True
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, int | float) or not 0 <= seconds < 1e11:
        fail(f"{duration!r} is not a valid duration; pass seconds or a timedelta, from 0 to 3,000 years")
    return seconds


def _result_hint(workflow_id: str) -> Any:
    """Return the return annotation of a workflow function, or `Any` if it has none."""
    declared = workflows.registered().get(workflow_id)
    return Any if declared is None else hints_of(declared.function)["return"]


def _to_value(value: Any, name: str, types: DeclaredTypes | None = None, signal: str | None = None) -> Value:
    """Return an input or a payload as a node receives it from the Python client."""
    __tracebackhide__ = True
    try:
        return from_result(for_receiver({} if types is None else types.python, value, name, signal), name)
    except ConversionError as error:
        fail(str(error))
