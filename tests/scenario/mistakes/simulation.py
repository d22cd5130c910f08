"""Runs a workflow on a sample with the real validation, state machine and steps, in virtual time.

Only the outside world is replaced: the HTTP transport, the functions of integrations, people, senders of signals, child
workflows, the cache's contents and the analytics tables. Everything that reaches it is recorded as a request.
"""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache, partial, wraps
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest import mock
from urllib.parse import parse_qs

import msgspec

from node.coordinator.compiler import language_compiler
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.operations.decision_validation import check_decision
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.payload_validation import check_payload
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.decisions import APPROVAL, signal_steps_in, waiting_attempt_key
from node.coordinator.run.lifecycle.business_keys import StartOptions
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.scopes import scopes_of
from node.errors import RequestInvalid
from node.features.editor.test_runs.planning.samples import read_sample
from node.features.integrations.sources import bundled
from node.language import codec
from node.language.errors import StepFailed
from node.language.messages import SegmentResult, Task, Wait, try_number_of
from node.language.mocks.sample_steps import (
    ATTEMPTS,
    EACH,
    ERROR,
    REMINDERS,
    TIMEOUT,
    VALUE,
    has_key,
    sample_link,
    without_reminders,
)
from node.language.packages.descriptions import PackageDescription
from node.language.packages.pins import custom_step_types_in
from node.language.plan import Plan
from node.language.runtime.executor import run_segment
from node.language.steps import base
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.expressions.operators import to_plain_value
from node.language.v2.expressions.scope import SampleSecrets
from node.language.values import Value, to_json
from node.values.policy_keys import PolicyKeyInvalid, compute_policy_keys
from node.worker.python_steps.user_steps import adapt, current_attempt, from_result, to_plain
from pytest_thaiyyal.mocks import HttpResponse
from pytest_thaiyyal.steps import _http_response
from pytest_thaiyyal.world import World, complete
from tests.scenario.mistakes.corpus import Original
from thaiyyal import step_types
from thaiyyal.contract.introspection import describe_step
from thaiyyal.contract.invocation import call_step
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.testing import Context

_ID = "0" * 25 + "1"
_SETTINGS = base.Settings(allow_http=True, allow_localhost=True, allow_private_ips=True)
_HORIZON_S = 400 * 86400
_REQUESTS_MAX = 300
"""The number of requests after which a run counts as an endless loop."""


class Refused(Exception):
    """The workflow cannot be registered, or the execution cannot start."""


class Request(NamedTuple):
    """Something that a step has sent to the outside world. `content` is JSON."""

    step: str
    content: Any


class Failure(NamedTuple):
    """A failed attempt of a step, and the number of requests that had been sent by then."""

    step: str
    path: tuple[int, ...]
    code: str
    message: str
    sent: int


@dataclass
class Outcome:
    """The observable behaviour of one execution. `status` is `running` if it never ends."""

    status: str = "running"
    output: Value = None
    error: dict[str, Value] | None = None
    requests: list[Request] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)
    steps: set[str] = field(default_factory=set)


class Registered(NamedTuple):
    original: Original
    compiled: CompiledDefinition
    plan: Plan


class _StepTypes(NamedTuple):
    deployed: dict[str, step_types.UserStepType]
    loaded: dict[str, base.StepType]
    packages: dict[str, PackageDescription]


@cache
def step_types_of(original: Original) -> _StepTypes:
    """Return the custom steps of a workflow, and the integrations that it uses."""
    with mock.patch.dict(step_types._registered, clear=True):
        exec(original.python, {"step_type": step_types.step_type, "StepFailed": step_types.StepFailed})
        own = {name: _intercepted(each) for name, each in step_types.registered().items()}
    used = filter(None, map(bundled.for_step_type, custom_step_types_in(original.workflow)))
    packages = {each.pin: each.description for each in used}
    if not original.is_deployed:
        return _StepTypes({}, {name: adapt(each) for name, each in own.items()}, packages)
    steps = {name: describe_step(each) for name, each in own.items()}
    package = msgspec.convert({"name": "own", "version": "0", "steps": steps}, PackageDescription)
    return _StepTypes(own, {}, {package.pin: package, **packages})


def _intercepted(declared: step_types.UserStepType) -> step_types.UserStepType:
    @wraps(declared.function)
    def function(*args: Any, **kwargs: Any) -> Any:
        return current_attempt.get().call_function(declared, args, kwargs)

    return replace(declared, function=function)


def register(original: Original, workflow: Mapping[str, Any]) -> Registered:
    """Validate and compile a variant of the original. Raises `Refused`."""
    raw = json.dumps(workflow).encode()
    _, loaded, packages = step_types_of(original)
    report = check_payload(raw, loaded, packages=packages)
    if not report.valid:
        raise Refused(report.error)
    compiled = language_compiler({**V1_STEP_TYPES, **loaded})(raw, packages)
    control = msgspec.structs.replace(compiled.control, packages=())  # No node has to install them.
    compiled = replace(compiled, control=control, control_bytes=msgspec.msgpack.encode(control))
    return Registered(original, compiled, report.plan)


def run(registered: Registered, sample: Mapping[str, Any]) -> Outcome:
    """Run one execution until it ends or nothing more can happen. Raises `Refused` if it cannot start."""
    simulation = _Simulation(registered, sample)
    log = logging.getLogger("workflow.step")
    level, capture = log.level, simulation.record_log
    log.setLevel(logging.DEBUG)
    log.addFilter(capture)
    try:
        return simulation.run()
    finally:
        log.removeFilter(capture)
        log.setLevel(level)


class _Simulation:
    """One execution, and the outside world that responds to it from a sample."""

    def __init__(self, registered: Registered, sample: Mapping[str, Any]) -> None:
        self._original, self._compiled, self._plan = registered
        self._sample = read_sample(sample)
        self._outcome = Outcome()
        self._world = World(self._run_task)
        self._resumes: dict[tuple[int, tuple[int, ...]], Value] = {}

    def run(self) -> Outcome:
        world, compiled, outcome = self._world, self._compiled, self._outcome
        if self._sample.now is not None:
            world.now = self._sample.now.timestamp()
        world.register("tested", compiled)
        program = world.state.definitions[compiled.plan].program
        context = codec.encode(self._sample.inputs) if self._sample.inputs else None
        try:
            context = context if compiled.bind is None else compiled.bind(context)
            keys = compute_policy_keys(program.keys, context, "default", _ID)
        except (RequestInvalid, PolicyKeyInvalid) as error:
            raise Refused(str(error)) from None
        if keys:
            self._record("", {"keys": keys})
        limit_s, options = compiled.control.max_execution_time_s or 0.0, StartOptions(is_test=True)
        world.apply(
            c.Start(_ID, compiled.plan, "tested", 1, context, 5, {}, "default", limit_s, options=options)
        )
        x, end = world.executions[_ID], world.now + _HORIZON_S
        world.run(lambda: -1 if x.status or len(outcome.requests) > _REQUESTS_MAX else end)
        view = view_of(x, compiled.control, nobody_runs, steps=False)
        outcome.status = x.status or ("failed" if x.parked else "running")
        if view.final_output is not None:
            outcome.output = to_plain_value(codec.decode(view.final_output))
        if x.error is not None:
            outcome.error = {"code": x.error.code, "message": x.error.message, "node": x.error.node}
        return outcome

    def record_log(self, record: logging.LogRecord) -> bool:
        """Record the line of a `log` step, which stands for a real effect in many guides."""
        if getattr(record, "event", "") == "step.log":
            self._record(record.step_id, {"log": record.getMessage(), "fields": to_json(record.fields)})
        return False

    def _record(self, step: str, content: Any) -> None:
        self._outcome.requests.append(Request(step, content))

    def _run_task(self, task: Task) -> tuple[SegmentResult, float]:
        if task.execution_id != _ID:  # The successor after a `restart` step is not followed.
            return SegmentResult({}, (), None, {}), _HORIZON_S
        if (task.segment, task.path) in self._resumes:
            task = msgspec.structs.replace(
                task, resume=codec.encode(self._resumes.pop((task.segment, task.path)))
            )
        services = base.Services(
            settings=_SETTINGS,
            now=partial(datetime.fromtimestamp, self._world.now, UTC),
            http=partial(self._send, task),
            secrets=SampleSecrets(),
            ask_client=_connection,
            link=sample_link,
            call_package=partial(self._call_package, task),
            ask_tables=partial(self._query, task),
        )
        token = current_attempt.set(
            SimpleNamespace(task=task, call_function=partial(self._call_function, task))
        )
        try:
            result = complete(run_segment(self._plan, task, services))
        finally:
            current_attempt.reset(token)
        for index, value in result.outputs.items():
            step = self._plan.steps[index]
            self._outcome.steps.add(step.id)
            if step.type == "respond":
                self._record(step.id, to_json(codec.decode(value)))
        if (error := result.error) is not None:
            self._outcome.steps.add(error.node)
            sent = len(self._outcome.requests)
            self._outcome.failures.append(Failure(error.node, task.path, error.code, error.message, sent))
        if result.wait is not None:
            result = msgspec.structs.replace(result, wait=self._wait(task, result.wait))
        return result, 0.0

    def _mock(self, step: str, task: Task) -> Value:
        """Return the sample's mock for this iteration and attempt, or null if there is none."""
        entry = self._sample.results.get(step)
        for number in self._plan.places[step].iterations(task.path):
            if has_key(entry, EACH):
                entry = entry[EACH]
            elif type(entry) is list and entry:
                entry = entry[min(number, len(entry) - 1)]
        if has_key(entry, ATTEMPTS):
            entry = entry[ATTEMPTS][min(try_number_of(task.attempt), len(entry[ATTEMPTS])) - 1]
        return entry[VALUE] if has_key(entry, VALUE) else entry

    def _result(self, step: str, task: Task) -> Value:
        entry = self._mock(step, task)
        if has_key(entry, ERROR):
            code = entry[ERROR].get("code") or "failed"
            is_retried = has_key(self._sample.results[step], ATTEMPTS)
            raise StepFailed(
                entry[ERROR].get("message") or code, code=code, retryable=is_retried, in_doubt=False
            )
        return entry

    async def _send(self, task: Task, request: base.HttpRequest) -> base.HttpResponse:
        steps = [self._plan.steps[index] for index in self._plan.segments[task.segment].steps]
        step = next(each for each in reversed(steps) if each.type == "http")
        url, _, query = request.url.partition("?")
        content = {
            "method": request.method,
            "url": url,
            "query": _fields(query),
            "headers": dict(request.headers),
        }
        self._record(step.id, {**content, "body": _body_of(request), "timeout_s": request.timeout_s})
        entry = self._mock(step.id, task)
        if not has_key(entry, ERROR):
            expected = self._original_data(step.id).get("expected_statuses", [200])
            return _http_response(request, HttpResponse(expected[0], to_plain(entry)))
        error = entry[ERROR]
        if error.get("code") != "http_status":
            raise base.HttpFailed(error.get("message") or "no response", retryable=False)
        status = int(error.get("status") or re.search(r"\d{3}", error["message"])[0])
        return _http_response(request, HttpResponse(status, to_plain(error.get("body"))))

    def _original_data(self, step: str) -> Mapping[str, Any]:
        return next((each["data"] for each in self._original.workflow["nodes"] if each["id"] == step), {})

    async def _call_package(self, task: Task, step: base.Step, inputs: Sequence[Value]) -> Value:
        declared = step_types_of(self._original).deployed.get(step.type)
        if declared is None:
            field = self._plan.definition.step_types[step.type].parameters.input_field
            edges = {field: inputs if field == "inputs" else inputs[0]} if inputs and field else {}
            self._record(step.id, to_json(to_plain_value({**(step.data or {}), **edges})))
            return self._result(step.id, task)
        current_attempt.get().step = step.id
        given, data = unpack(pack([to_plain(list(inputs)), to_plain(dict(step.data or {}))]))
        try:
            return from_result(call_step(declared, given, data, None, Context()), step.type)
        except Exception as error:
            raise StepFailed(repr(error), retryable=False, in_doubt=False) from None

    def _call_function(self, task: Task, declared: step_types.UserStepType, args: Any, kwargs: Any) -> Any:
        """Run a custom step's function, unless it has a mock. A call that is not pure counts as a request."""
        step = current_attempt.get().step
        is_mocked = step in self._sample.results
        if is_mocked or declared.effect != "pure":
            self._record(
                step, {"args": list(args), **{name: kwargs[name] for name in kwargs if name != "ctx"}}
            )
        if is_mocked:
            return to_plain(self._result(step, task))
        return declared.function(*args, **(kwargs | {"ctx": Context()} if "ctx" in kwargs else kwargs))

    async def _query(self, task: Task, step: str, request: Mapping[str, Any]) -> Mapping[str, Any]:
        self._record(step, request)
        result = to_json(self._result(step, task))
        rows = [[row.get(column["name"]) for column in result["columns"]] for row in result["rows"]]
        return {"complete_until": None, "gaps": [], **result, "rows": rows}

    def _wait(self, task: Task, wait: Wait) -> Wait:
        """Record a wait and arrange its end. Return the wait that the state machine gets."""
        step, ask = self._plan.steps[wait.step].id, wait.ask
        self._outcome.steps.add(step)
        content = {"wait": wait.kind, "name": wait.name, "seconds": wait.duration_s, "until": wait.until}
        if ask is not None:
            shown = dict(zip(("text", *ask.names), map(_decoded, ask.values), strict=True))
            content |= {"title": _decoded(ask.title), "shown": shown, "deputies": list(ask.deputies)}
            content |= {"remind_s": ask.remind_s, "escalate_s": ask.escalate_s}
        self._record(step, {**content, "data": _decoded(wait.data)})
        entry = self._mock(step, task)
        if wait.kind == "signal" and not has_key(entry, TIMEOUT) and step in self._sample.results:
            reminders = entry[REMINDERS] if has_key(entry, REMINDERS) and ask is not None else 0
            due = self._world.now + 0.001 + (reminders and reminders * ask.remind_s + 1)
            self._world._schedule(due, partial(self._signal, task, step, without_reminders(entry)))
        if wait.kind == "cache_get":
            self._resumes[task.segment, task.path] = {"found": entry is not None, "value": entry}
        elif wait.kind == "child":
            ended = {"execution_id": "child", "status": "completed", "final_output": entry}
            self._resumes[task.segment, task.path] = ended
        else:
            return wait
        return Wait(wait.step, "timer", 0.001)

    def _signal(self, task: Task, step_id: str, value: Value) -> None:
        x, payload = self._world.executions[_ID], codec.encode(value)
        definition = self._world.state.definitions[x.plan]
        for scope in () if x.status else list(scopes_of(x)):
            attempt = scope.attempts.get(task.segment)
            if scope.path != task.path or attempt is None or attempt.stage != Stage.SIGNAL:
                continue
            steps = signal_steps_in(definition.program, definition.payload)
            step = next(each for each in steps if each.segment == task.segment)
            try:
                if step.type == APPROVAL:
                    check_decision(step, attempt.name, payload)
            except RequestInvalid as error:
                sent = len(self._outcome.requests)
                self._outcome.failures.append(Failure(step_id, task.path, error.code, error.message, sent))
                return
            by = value["by"] if step.type == APPROVAL else ""
            self._world.apply(
                c.Signal(_ID, attempt.name, payload, by=by, to=waiting_attempt_key(scope, attempt))
            )


async def _connection(step_id: str, name: str) -> base.NamedClient:
    return base.NamedClient(f"https://{name}.invalid")


def _decoded(value: bytes | None) -> Any:
    return None if value is None else to_json(to_plain_value(codec.decode(value)))


def _fields(query: str) -> dict[str, str]:
    return {name: ",".join(values) for name, values in parse_qs(query, keep_blank_values=True).items()}


def _body_of(request: base.HttpRequest) -> Any:
    """Return a body as parsed JSON, form fields or text."""
    kind = next((each for name, each in request.headers.items() if name.lower() == "content-type"), "")
    if request.body is None:
        return None
    text = request.body.decode("utf-8", "replace")
    if "x-www-form-urlencoded" in kind:
        return _fields(text)
    if kind.startswith("multipart/"):
        return dict(re.findall(r' name="(.*?)".*?\r\n\r\n(.*?)\r\n--', text, re.DOTALL))
    return json.loads(text) if "json" in kind and text.startswith(("{", "[")) else text
