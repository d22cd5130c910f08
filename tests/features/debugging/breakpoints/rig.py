"""Runs the real state machine and runner code with breakpoints, one event at a time.

At the end, each execution is replayed from its recording and compared byte for byte.
"""

from __future__ import annotations

import json
from typing import Any

from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.state.executions.scopes import paused_attempts_of, times_migrated
from node.coordinator.state.timers import ROW_TIMER
from node.features.debugging.breakpoints.state import AddBreakpoint, Continue, RemoveBreakpoint
from node.features.debugging.breakpoints.table import Breakpoint
from node.features.debugging.breakpoints.tasks import with_breakpoints
from node.language import codec
from node.language.steps.base import HttpResponse
from node.language.v2.expressions.grammar import compile_expression
from node.language.values import from_json
from tests.features.workflows.migrations.driver import TENANT, MigrationDriver
from tests.support.rigs.classified_data import step
from tests.support.rigs.replay_checks import RecordedStateReader, StateRecorder

NOTHING: Any = object()


def post(id, body="{{ input }}", beside=None):
    return step(id, "http", beside, method="POST", url=f"http://localhost/{id}", body={"got": body})


def encoded(value: Any) -> bytes:
    return codec.encode(from_json(value))


class BreakpointRig(MigrationDriver):
    """Drives executions with breakpoints, and records their HTTP requests.

    `sent` has the step and input of each request, and `keys` has their idempotency keys. `answers` sets the statuses of
    the next responses.
    """

    def __init__(self, *workflows) -> None:
        super().__init__(self._send)
        self.sent, self.keys, self.answers, self.tasks = [], [], [], []
        self.witness = StateRecorder()
        self.reading = RecordedStateReader(self.witness)
        self._ids = 0
        self.register(*workflows)

    async def _send(self, request):
        self.sent.append((request.url.rpartition("/")[2], json.loads(request.body).get("got")))
        self.keys.append({name.lower(): value for name, value in request.headers.items()}["idempotency-key"])
        usual = 400 if request.url.endswith("/refuses") else 200
        return HttpResponse(self.answers.pop(0) if self.answers else usual, {}, b"")

    def do(self, command):
        answer = super().do(command)
        self.witness.note(self.state, self.machine.fx)
        return answer

    def task_of(self, ready):
        self.tasks.append(with_breakpoints(task_for(ready, None), ready, self.state, self.now))
        return self.tasks[-1]

    def add(self, step, when="", *, most=10, for_s=3600.0, tenant=TENANT, workflow="w") -> str:
        self._ids += 1
        id, reads = f"bp-{self._ids}", compile_expression(when or "true")
        row = Breakpoint(
            workflow, step, when, most, 0.0, "ann", 0.0, tuple(reads.nodes), "variables" in reads.names
        )
        self.do(AddBreakpoint(tenant, id, row, for_s))
        return id

    async def remove(self, id) -> None:
        self.do(RemoveBreakpoint(TENANT, id, "ann"))
        await self.pass_time(0)

    async def pass_time(self, seconds) -> None:
        """Advance the clock, fire the timers that are due, and run until everything is waiting."""
        self.now += seconds
        await self.rest()
        while any(timer.due <= self.now and timer.key.segment != ROW_TIMER for timer in self.timers):
            await self.step()
            await self.rest()

    async def begin(self, id="x", **inputs) -> None:
        self.start(id, **inputs)
        await self.rest()

    async def go_on(self, id="x", step="", path=None, input=NOTHING, key=""):
        value = None if input is NOTHING else encoded(input)
        answer = self.do(Continue(id, step, path, value, "ann", "", key, "", times_migrated(self.x(id))))
        await self.rest()
        return answer

    async def skip(self, step, value, path=(), id="x"):
        number = self.state.definitions[self.x(id).plan].plan.step_ids.index(step)
        answer = self.do(
            c.SkipStep(id, number, path, encoded(value), "ann", "", "", "", times_migrated(self.x(id)))
        )
        await self.rest()
        return answer

    def held(self, id="x") -> list[str]:
        return sorted(
            stop.step + "".join(f"[{at}]" for at in scope.path)
            for scope, _, stop in paused_attempts_of(self.x(id))
        )

    def problems(self) -> list[str]:
        return [text for report in self.reported for _, text in report.result.problems]
