"""Runs real executions in virtual time, and renders the lineage of their values as text."""

from __future__ import annotations

import json
from collections import defaultdict
from datetime import UTC, datetime
from functools import cache
from urllib.parse import urlsplit

from node.authorization.tenants import key_of
from node.coordinator.compiler import language_compiler
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.features.debugging.recordings.evaluation import EvaluateJob
from node.features.debugging.recordings.lineage.job import LineageJob
from node.language import codec
from node.language.steps.base import HttpResponse, Services, Settings
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.expressions.operators import to_plain_value
from node.language.v2.expressions.templates import to_template_text
from node.language.values import from_json
from tests.features.workflows.migrations.driver import TENANT, MigrationDriver
from tests.support.rigs.replay_checks import RecordedStateReader, StateRecorder

INCOMPLETE = "cannot be"
"""The phrase that indicates incomplete lineage. One test expects it, so that a rewording is noticed."""


class UncheckedMachine:
    """A fast replacement for `Machine`, whose checks take minutes for thousands of iterations."""

    def __init__(self, state, witness):
        self.state, self.witness, self.now, self.finished = state, witness, 0.0, {}

    def do(self, command):
        fx = apply(self.state, c.Batch(self.now, 0.5, 0, [command]))
        ended = {each.execution.plan: each.definition for each in fx.finished}
        for each in fx.moves:
            self.witness.moved[each[0]].append(each)
        for x in fx.touched:
            self.witness.latest[x.recording] = x, ended.get(x.plan) or self.state.definitions[x.plan]
        return fx


class CachingReader(RecordedStateReader):
    """Computes each timeline and plan once, as the debugger process does."""

    def __init__(self, witness, compile):
        super().__init__(witness)
        self.known, self.compile = {}, compile

    def timeline(self, id):
        key = id, sum(map(len, self.witness.moved.values()))
        if key not in self.known:
            self.known[key] = super().timeline(id)
        return self.known[key]

    def plan(self, payload):
        return self.compile(payload)[1]


class LineageRig(MigrationDriver):
    """Runs workflows and queries their lineage.

    `answer(method, url, key, body)` returns the status and body for each outgoing HTTP request.
    """

    def __init__(self, answer=None, **lent):
        super().__init__(None)
        self.answer = answer
        self.machine = UncheckedMachine(self.state, StateRecorder())
        compiler = language_compiler({**V1_STEP_TYPES, **lent.get("step_types", {})})
        self.compile = cache(lambda payload: (compiler(payload), compiler(payload).full_plan()))
        self.reading = CachingReader(self.machine.witness, self.compile)
        settings = Settings(allow_http=True, allow_localhost=True)
        self._services = Services(settings, lambda: datetime.now(UTC), self._http, **lent)

    async def _http(self, request):
        is_json = "json" in request.headers.get("content-type", "")
        body = json.loads(request.body) if is_json else (request.body or b"").decode()
        parts = urlsplit(request.url)
        key = request.headers.get("idempotency-key", "")
        status, answer = self.answer(request.method, f"{parts.path}?{parts.query}", key, body)
        if isinstance(answer, str):
            return HttpResponse(status or 504, {"content-type": "text/plain"}, answer.encode())
        return HttpResponse(status or 504, {"content-type": "application/json"}, json.dumps(answer).encode())

    def _compiled(self, plan):
        return self.compile(self.state.definitions[plan].payload)

    def register(self, *workflows, id="w"):
        for workflow in workflows:
            found, _ = self.compile(json.dumps(workflow).encode())
            self.do(c.PutDefinition(found.plan, found.payload, found.control_bytes))
            self.do(c.RegisterWorkflow(key_of(TENANT, id), found.plan, "", ""))

    def begin(self, workflow, id="x", /, **inputs):
        self.register(workflow, id=f"of-{id}")
        context = codec.encode(from_json(inputs)) if inputs else None
        self.do(c.Start(id, self.plan(1, f"of-{id}"), f"of-{id}", 1, context, 0, {}, TENANT, 0.0))

    async def through(self, workflow, /, **inputs):
        self.begin(workflow, **inputs)
        await self.run()
        assert self.x().status == "completed", self.x().error

    def lines(self, expression, id="x", **where):
        """Return the lineage lines, after checking that each line's name evaluates to its value at its event."""
        lines = self.reading.ask(LineageJob(id, expression, **where)).lines
        for line in lines:
            if line.value is not None:
                there = EvaluateJob(line.execution, line.name, line.event, line.path, line.step).execute(
                    self.reading
                )
                assert to_plain_value(codec.decode(there.value)) == to_plain_value(
                    codec.decode(line.value)
                ), line
        return lines

    def told(self, expression, id="x", **where):
        """Render each line as `value | name @iteration | kind | text`, with its sources indented below it."""
        lines, below = self.lines(expression, id, **where), defaultdict(list)
        for at, line in enumerate(lines):
            below[line.parent].append(at)

        def rows(at, depth):
            line = lines[at]
            value = "?" if line.value is None else to_template_text(codec.decode(line.value)) or "null"
            name = line.name + "".join(f" @{index}" for index in line.path)
            flags = ["more"] * line.more + ["again"] * line.again
            yield "  " * depth + " | ".join(filter(None, [value, name, line.kind, line.text, *flags]))
            for each in below[at]:
                yield from rows(each, depth + 1)

        return list(rows(0, 0))
