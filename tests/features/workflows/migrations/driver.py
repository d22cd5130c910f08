"""Drives the real state machine and runner code one event at a time.

An event is a task dispatch, a task report or a timer firing. Like a leader, the driver learns of work only through
effects. `Machine` checks each command.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from functools import lru_cache
from typing import Any

from node.authorization.tenants import key_of as workflow_key
from node.coordinator.compiler import language_compiler
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.leader.scheduling.ready_attempts import is_current, key_of
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Stage, decode_execution, encode_execution
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.executions.scopes import times_migrated
from node.coordinator.state.timers import ROW_TIMER
from node.features import schema
from node.features.workflows.migrations.inputs import migrate_inputs
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.state import (
    MIGRATIONS,
    ClearMigration,
    CreateMigration,
    EndMigration,
    Migration,
    MigrationCounts,
    MigrationItem,
    MoveExecutions,
    paused_by,
)
from node.features.workflows.migrations.version_diff import VersionPair, diff_plans
from node.language import codec
from node.language.runtime.executor import run_segment
from node.language.steps.base import Services, Settings
from node.language.values import from_json
from tests.support.rigs.classified_data import step
from tests.support.rigs.language_v2_rig import results
from tests.unit.coordinator.plans import Machine

TENANT = "default"
DEAD_LETTER = {"policy": {"on_exhausted": "dead_letter"}}
OWN_SEGMENT = {"policy": {"priority": 1}}
"""A step with a policy has a segment of its own."""


def value(id, expression="1", beside=None):
    return step(id, "expression", beside, expression=expression)


def delay(id, duration="1h", beside=None):
    return step(id, "delay", beside, duration=duration)


def signal(id, beside=None, name=None):
    return step(id, "wait_signal", beside, name=name or id)


def write(sink, id, beside=None, to=None):
    return step(id, "http", beside, method="POST", url=sink.url(to or id), body={"step": id})


@lru_cache(maxsize=100)
def compiled(payload: bytes):
    found = language_compiler()(payload)
    return found, found.full_plan()


class MigrationDriver:
    """Runs and migrates executions. `ran` counts the results of each (execution, step, path)."""

    def __init__(self, http, seed: int = 0) -> None:
        self.machine = Machine()
        self.state = self.machine.state
        self.state.level = schema().level
        self.now = 1000.0
        self.rng = random.Random(seed)
        self.ready: list[Any] = []
        self.reports: list[Any] = []
        self.reported: list[Any] = []
        self.timers: dict[Any, None] = {}
        self.ended: dict[str, Any] = {}
        self.ran: Counter[Any] = Counter()
        self._services = Services(Settings(allow_http=True, allow_localhost=True), http=http)

    def do(self, command):
        self.machine.now = self.now
        self.machine.finished.clear()  # A retried execution finishes again.
        fx = self.machine.do(command)
        self.ready += fx.ready
        for timer in fx.timers_cleared:
            self.timers.pop(timer, None)
        self.timers |= dict.fromkeys(fx.timers)
        self.ended |= {each.execution.id: each.execution for each in fx.finished}
        return fx.answers[0]

    def register(self, *workflows, id="w") -> None:
        for workflow in workflows:
            found, _ = compiled(json.dumps(workflow).encode())
            self.do(c.PutDefinition(found.plan, found.payload, found.control_bytes))
            self.do(c.RegisterWorkflow(workflow_key(TENANT, id), found.plan, "", ""))

    def plan(self, version: int, id="w") -> bytes:
        return self.state.workflows[workflow_key(TENANT, id)].find_version(version).plan

    def start(self, id="x", version=1, **inputs) -> None:
        context = codec.encode(from_json(inputs)) if inputs else None
        self.do(c.Start(id, self.plan(version), "w", version, context, 0, {}, TENANT, 0.0))

    def send(self, name, payload=None, id="x", by=""):
        encoded = codec.encode(from_json(payload))
        return self.do(c.Signal(id, name, encoded, by=by, migrations=times_migrated(self.x(id))))

    async def step(self, *, timers=True) -> bool:
        """Process one event. Return False if there is none."""
        at = self.rng.randrange(len(self.ready) + len(self.reports) or 1)
        if at < len(self.ready):
            await self._hand_out(self.ready.pop(at))
        elif self.reports:
            self.reported.append(self.reports.pop(at - len(self.ready)))
            self.do(self.reported[-1])
        elif timers and (due := [timer for timer in self.timers if timer.key.segment != ROW_TIMER]):
            timer = min(due, key=lambda timer: timer.due)
            del self.timers[timer]
            self.now, key = max(self.now, timer.due), timer.key
            self.do(c.TimerFired(key.id, key.segment, key.path, key.attempt))
        else:
            return False
        return True

    async def _hand_out(self, ready) -> None:
        x, key = ready.execution, key_of(ready)
        if not is_current(ready):
            if ready.attempt.number == ready.number:
                self.do(c.Withdrawn(*key))
        elif ready.attempt.stage == Stage.QUEUED:
            self.do(c.GrantWrites([key]))
        elif x.is_migrating or x.paused:
            self.do(c.AttemptWithheld(*key))
        else:
            plan = self._compiled(x.plan)[1]
            result = await run_segment(plan, self.task_of(ready), self._services)
            self.ran.update((x.id, plan.steps[at].id, ready.scope.path) for at in result.outputs)
            self.reports.append(c.Completed(*key, result))

    def task_of(self, ready):
        return task_for(ready, None)

    async def run(self, *, timers=True) -> int:
        """Process events until none are left, and return their number."""
        count = 0
        while await self.step(timers=timers):
            count += 1
        return count

    async def rest(self) -> None:
        """Process events, without firing timers, until everything is waiting."""
        await self.run(timers=False)

    async def migrate(self, to=2, id="x", *, resend_unknown=False) -> MigrationCounts:
        """Migrate an execution as the leader does, while events continue.

        Also assert that its history is preserved and that stale reports have no effect.
        """
        x, rows, events = self.x(id), MIGRATIONS.of(self.state), self.events(id)
        name, target = f"mg-{len(rows)}", self.plan(to, x.workflow_id)
        said = {"from_version": None, "executions": None, "by": "ann", "reason": "", "up_to": x.number}
        said |= {"id": name, "workflow_id": x.workflow_id, "to_version": to, "wait_s": 600.0, "total": 1}
        self.do(CreateMigration(TENANT, Migration(resend_unknown=resend_unknown, **said)))
        (old, old_plan), (new, new_plan) = self._compiled(x.plan), self._compiled(target)
        bridge, definitions = diff_plans(old_plan, new_plan), self.state.definitions
        versions = VersionPair(definitions[x.plan].program, definitions[target].program, bridge)
        try:
            turn = MigrationItem(id, x.number, migrate_inputs(x, versions, old.bind, new.bind))
        except CannotMigrate as error:
            turn = MigrationItem(id, x.number, refusal=error.finding)
        command = MoveExecutions(TENANT, name, target, {x.plan: bridge}, [turn])
        self.do(command)
        while paused_by(self.state, (TENANT, name)) and x.active:
            assert await self.step(timers=False)
        self.do(command)
        assert not paused_by(self.state, (TENANT, name))
        row = encode_execution(x)
        assert decode_execution(row) == x
        ends = EndMigration(TENANT, x.workflow_id, name, ""), ClearMigration(TENANT, name)
        for late in (command, *self.reported[-5:], *ends, command):
            self.do(late)
        assert encode_execution(x) == row
        assert self.events(id)[: len(events)] == events
        return rows[TENANT, name].counted

    def _compiled(self, plan: bytes):
        return compiled(self.state.definitions[plan].payload)

    def x(self, id="x"):
        return self.state.executions.get(id) or self.ended[id]

    def events(self, id="x"):
        return list(expand(self.x(id).journal, self.state.definitions[self.x(id).plan].plan))

    def view(self, id="x"):
        return view_of(self.x(id), self.state.definitions[self.x(id).plan].plan, nobody_runs, steps=True)

    def statuses(self, id="x") -> dict[str, str]:
        return {each.id: each.status for each in self.view(id).steps if not each.path}

    def results(self, id="x") -> dict[str, Any]:
        return results(self.view(id))


def found(groups) -> list[tuple[str, str]]:
    return [(group.finding.reason, group.finding.step) for group in groups]
