"""Drives the state machine with real workflow functions, one task at a time and in the order that a test chooses.

Functions and steps run in this process. After every batch, the driver checks the invariants.
"""

from __future__ import annotations

import importlib.util
import json
import sys
import textwrap
from contextlib import contextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import patch

import msgspec

from node.coordinator.compiler import language_compiler
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.calls.events import expected_event
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.executions.scopes import scope_at
from node.language import codec
from node.language.loading.loader import load
from node.language.mocks.sample_steps import sample_link
from node.language.packages.descriptions import PackageDescription
from node.language.plan import compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import Services, StepFailed
from node.worker.python_steps.user_steps import from_result, to_plain
from tests.support.rigs.saga_rig import ROOT, SagaDriver
from thaiyyal import step_types
from thaiyyal.contract.introspection import describe_all
from thaiyyal.contract.invocation import call_step, step_result
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.workflows import declarations
from thaiyyal.workflows.guards import SharedGuards
from thaiyyal.workflows.turns import TurnHandler

PRELUDE = """\
import asyncio, time, random
from thaiyyal import CallFailed, StepFailed, step_type, workflow
@step_type("write")
def write(what): return f"wrote {what}"
@step_type("read", effect="read")
def read(what): return what
"""
"""The first six lines of every module."""


@contextmanager
def loaded(folder, source, prelude=PRELUDE):
    """Import `source` as the module `shop`, with empty registries of steps and workflows."""
    path = folder / "shop.py"
    path.write_text(prelude + textwrap.dedent(source).lstrip("\n"))
    spec = importlib.util.spec_from_file_location("shop", path)
    module = importlib.util.module_from_spec(spec)
    with patch.dict(step_types._registered, clear=True), patch.dict(declarations._registered, clear=True):
        sys.modules["shop"] = module
        try:
            exec(compile(path.read_text(), str(path), "exec", dont_inherit=True), vars(module))
            yield module
        finally:
            sys.modules.pop("shop", None)  # A test may load several versions.


class CodeDriver(SagaDriver):
    """Registers the loaded workflows. With `replays`, every function is discarded after each of its turns."""

    def __init__(self, *, replays=False):
        super().__init__()
        self.turns, self.replays, self.logs = TurnHandler(), replays, []
        self.requests = []  # of `ctx.execution`
        described = {name: part for name, part in describe_all().items() if name in ("steps", "workflows")}
        package = msgspec.convert(described | {"name": "shop", "version": "1"}, PackageDescription)
        self.packages = {package.pin: package}
        self.definitions = {name: each.definition for name, each in package.workflows.items()}
        for name, definition in self.definitions.items():
            self.register(name, definition)

    def define(self, definition):
        compiled = language_compiler()(json.dumps(definition).encode(), self.packages)
        self._plans[compiled.plan] = compile_plan(load(compiled.payload, packages=self.packages))
        control = msgspec.msgpack.encode(msgspec.structs.replace(compiled.control, packages=()))
        self.apply(c.PutDefinition(compiled.plan, compiled.payload, control))
        return compiled

    def begin(self, name="main", /, **inputs):
        """Start a workflow, and run its first turn."""
        self.start(self.definitions[name], inputs)
        self.do(name)

    def do(self, *step_ids):
        """Run one task of each of these steps."""
        for step_id in step_ids:
            self.report(self.dispatch(step_id))

    def report(self, key, error=None, *, retryable=False):
        if error is not None:
            return super().report(key, error, retryable=retryable)
        return self.apply(c.Completed(*key, self.run_task(self.dispatched.pop(key))))

    def run_early(self, key):
        """Run a dispatched call and, if it can have one, its early turn. Return the commands, without applying them."""
        x, result = self.state.executions[key[0]], self.run_task(self.dispatched[key])
        program = self.state.definitions[x.plan].program
        scope = scope_at(x, program, key[1], key[2])
        event = scope and expected_event(x, program, scope, result, self.now)
        if not event:
            return [c.Completed(*key, result)]
        attempt = x.attempts[program.function_segment]
        turn = self.run_task(
            task_for(ReadyAttempt(x, x, attempt, attempt.number, program), None, early=event)
        )
        early = c.EarlyTurn(x.id, attempt.segment, (), attempt.number, turn, "n", 0, event.call, event.at)
        return [c.Completed(*key, result, event_at=event.at), *([] if turn.error else [early])]

    def run_task(self, task):
        """Run a task, and return its result."""
        plan = self._plans[task.plan_hash]

        async def call_package(step, inputs):
            name = plan.definition.type_of(plan.steps[plan.segments[task.segment].steps[0]].step).name
            try:
                return from_result(
                    unpack(
                        pack(self._call(name, unpack(pack(to_plain(dict(step.data)))), task, step.is_exact))
                    ),
                    name,
                )
            except step_types.StepFailed as failed:
                raise StepFailed(failed.message, code=failed.code, retryable=failed.retryable) from None

        try:
            run_segment(
                plan,
                task,
                Services(call_package=call_package, link=sample_link, send_request=self._send_request),
            ).send(None)
        except StopIteration as done:
            return done.value
        raise AssertionError("no step of this driver awaits anything")

    async def _send_request(self, step_id, request):
        self.requests.append(request)
        return {"execution_id": "found"}

    def _call(self, name, data, task, exact):
        if name.startswith("code:"):
            declared = declarations.registered()[name.removeprefix("code:")]
            with nullcontext() if data["session"] is None else SharedGuards():  # as in a runner
                response = self.turns.handle(
                    declared, data, lambda stream, text, fields: self.logs.append(text)
                )
            if self.replays:
                self.turns.discard_idle(0)
            return response
        declared = step_types.registered()[name]
        if declared.effect == "write":
            self.effects.append((data.get("what", name), data))
            self.keys.append(task.idempotency_key)
        ctx = SimpleNamespace(idempotency_key=task.idempotency_key)
        return step_result(declared, call_step(declared, [], data, None, ctx, exact=exact), exact=exact)

    def cancel(self, id=ROOT):
        return self.apply(c.Cancel(id, ""))

    def result(self, id=ROOT):
        """Run all ready tasks, and return the result of an execution that then has completed."""
        self.run()
        x = self.executions[id]
        assert x.status == "completed", (x.status, x.error, list(self.state.deadletters.letters.values()))
        return to_plain(codec.decode(x.outputs[self._plans[x.plan].terminals[0]]))
