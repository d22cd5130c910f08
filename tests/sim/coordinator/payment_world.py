"""A simulation of payments under retries, operator actions and crashes.

The real coordinator and the real workflow language call a service that honours idempotency keys, and that sometimes
applies a write but responds with 504 or not at all. These invariants are checked:

- No logical write takes effect twice. A logical write is a step in one loop iteration below one root execution.
- A write that is recorded as done is not sent again.
- Every write that took effect is recorded as done, or `why` shows it as in doubt. The `why` must be that of the root
  execution, or of a child that the operator has retried separately, because its parent may have given it up.
- A cancellation does not interrupt a running write.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import logging
import random
import tempfile
from collections import Counter
from pathlib import Path
from unittest import mock

from msgspec.structs import replace

from node.coordinator.compiler import language_compiler
from node.coordinator.engine import TERMINAL, StartRequest
from node.coordinator.operations import (
    PauseOperation,
    ResumeOperation,
    RetryOperation,
    SkipOperation,
    TerminateOperation,
)
from node.coordinator.state.executions.deadletters import letter_id
from node.coordinator.state.executions.journal import EntryKind, steps_of
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.feature_levels import LEVEL
from node.features.dead_letters.queries import ChangeDeadLetter
from node.features.executions.explanations.why import explain_execution
from node.features.workflows.migrations.background import Migrator
from node.features.workflows.migrations.queries import MigrationRequest, StartMigration
from node.language.loading.loader import load
from node.language.messages import StepError
from node.language.plan import compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import HttpFailed, HttpResponse, Services, Settings
from node.language.steps.registry import V1_STEP_TYPES
from node.worker.messages import AttemptLoss, TaskOutcome
from node.worker.task_errors import error_result
from tests.sim.coordinator.payment_workflows import ROOT, Workflows
from tests.sim.coordinator.recording_checks import Recordings
from tests.sim.coordinator.runtime import virtual_loop
from tests.sim.coordinator.world import SimWorker, World, encode, play, restarted
from tests.unit.coordinator.plans import stopped
from tests.unit.coordinator.rig import raise_level

NULL = b"\xc0"
HTTP_SETTINGS = Settings(allow_http=True, allow_localhost=True)


class PaymentService:
    """Applies each idempotency key once."""

    def __init__(self, rng, require, on_effect):
        self._rng, self._require, self._on_effect = rng, require, on_effect
        self.trouble = rng.choice([0.15, 0.3, 0.5])
        self.effects = {}  # logical write -> (key, execution ID, step, loop path)

    async def handle(self, write, key, sender):
        is_troubled = self._rng.random() < self.trouble
        if is_troubled and self._rng.random() < 0.5:
            # A refusal says nothing about an earlier request with the same key.
            return HttpResponse(self._rng.choice([401, 402, 409, 429, 429, 502, 503]), {}, b"")
        if write not in self.effects:
            self._on_effect(*sender)
        first_key = self.effects.setdefault(write, (key, *sender))[0]
        self._require(first_key == key, f"{write} took effect under {first_key} and under {key}")
        await asyncio.sleep(self._rng.random() ** 3)
        if is_troubled and self._rng.random() < 0.3:
            raise HttpFailed("no response")
        return HttpResponse(self._rng.choice([500, 502, 504, 504]) if is_troubled else 200, {}, b"")


class PaymentWorker(SimWorker):
    """Runs tasks with the real language. A crash or a lost worker ends them in the middle."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.tasks = {}
        self.started = set()
        self.returned = set()

    def submit(self, tasks):
        if self.world.point(self.epoch):
            for frame in tasks:
                task = frame.task
                key = (task.execution_id, task.segment, task.path, task.attempt)
                self.tasks[key] = self.world.in_background(self._execute(key, task))

    def give_back(self, key, *, cancelled):
        self.returned.add(key)

    def cancel(self, *key, gently=False):
        x = self.engine.state.executions.get(key[0])
        if key in self.started and key not in self.cancelled and self.world.epoch == self.epoch:
            if (
                x is not None
                and x.ending == "cancelled"
                and all(scope.failed is None for scope in scopes_of(x))
            ):
                is_write = self.engine.state.definitions[x.plan].program.writes[key[1]]
                self.world.require(not is_write, f"a cancellation interrupted the write {key}")
            self.tasks[key].cancel()
        self.cancelled.add(key)

    async def _execute(self, key, task):
        world = self.world
        await asyncio.sleep(world.rng.random() * 0.05)
        if self.gone or world.epoch != self.epoch:
            return
        if key in self.cancelled or key in self.returned:
            outcome = TaskOutcome(
                *key, lost=AttemptLoss("not_taken", "returned", started=False, at_fault=False)
            )
        else:
            outcome = TaskOutcome(*key, result=encode(await self._result(key, task)))
            if world.rng.random() < 0.01:
                outcome = TaskOutcome(
                    *key, lost=AttemptLoss("runner_died", "signal 9", started=True, at_fault=False)
                )
        if not self.gone and world.point(self.epoch) and world.rng.random() < 0.003:
            self._leave()
        if world.has_late_results and not self.gone and world.rng.random() < 0.05:
            self._leave()
        self._report(outcome)
        if world.has_late_results and self.gone:
            await asyncio.sleep(2.0 + world.rng.choice([0.1, 1.0, 5.0]) * world.rng.random())
            world.actions["late"] += 1
            await world.ask(lambda engine: engine.leader.late_outcomes.deliver(self.id, [outcome]))

    async def _result(self, key, task):
        plan = self.world.plan(self.engine, task.plan_hash)
        services = Services(HTTP_SETTINGS, http=functools.partial(self.world.send, self.engine, task))
        self.started.add(key)
        self.world.task_started(plan, task)
        try:
            async with asyncio.timeout(task.deadline_s):
                result = await run_segment(plan, task, services)
            # Real durations would make a seed play out differently each time.
            return replace(result, timings=dict.fromkeys(result.timings, (0, 1000)))
        except TimeoutError:
            return error_result(StepError("timeout", "the step took too long", None))
        except asyncio.CancelledError:
            return stopped()
        finally:
            self.started.discard(key)


class PaymentWorld(World):
    """Two orders, and an operator who acts at random until their executions and all children have ended."""

    generator = Workflows
    has_late_results = False
    """Whether workers are often lost, and report their outcomes afterwards."""

    def __init__(self, seed, directory, *, checks_recordings=False):
        super().__init__(seed, directory)
        self.workflows = self.generator(self.rng)
        self.service = PaymentService(self.rng, self.require, self.effect_applied)
        self.recordings = Recordings() if checks_recordings else None
        self.places = {}  # execution ID -> the root execution, then the step and loop path of each ancestor
        self.retried = set()  # the executions that the operator has retried directly
        self.supplied = {}  # (execution ID, step, loop path) -> when the operator first resolved it
        self.violations = []
        self.actions = Counter()
        self._compile = functools.cache(language_compiler(V1_STEP_TYPES))
        self._plans = {}
        self._background = set()

    def totals(self):
        counts = Counter(executions=len(self.places), effects=len(self.service.effects), crashes=self.crashes)
        return counts + self.actions + self.evictions

    def require(self, condition, message):
        """Record a violation. An exception would be caught as an error of the step."""
        if not condition:
            self.violations.append(message)

    def in_background(self, work):
        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._finished)
        return task

    def _finished(self, task):
        self._background.discard(task)
        if not task.cancelled():
            task.result()

    def compiler(self):
        return lambda raw, packages=None: self._compile(raw)

    def new_worker(self, epoch, engine, id):
        return PaymentWorker(self, epoch, engine, id)

    def prepare(self, engine):
        on_applied, migrator = engine.replica.on_applied, Migrator(engine)

        def observe(batch, fx):
            self._applied(fx)
            on_applied(batch, fx)

        async def serve():
            async with asyncio.TaskGroup() as group:
                group.create_task(engine.serve())
                group.create_task(migrator.run())

        engine.replica.on_applied = observe
        return serve

    def _applied(self, fx):
        for x in fx.touched:
            if x.id not in self.places:
                self.places[x.id] = self._place(x)
        if self.recordings is not None:
            self.recordings.applied(fx)

    def task_started(self, plan, task):
        """Observe a task that a worker is about to run."""

    def effect_applied(self, id, step, path):
        """Observe a write that takes effect."""

    def write_at(self, id, step, path):
        """Return the logical write of a step."""
        return (*self.places[id], step, path)

    def _place(self, x):
        if x.parent is None:
            return (x.id,)
        # Each child workflow is called by one step only, so its ID stands for that step.
        return (*self.places[x.parent.id], x.workflow_id, x.parent.path)

    def plan(self, engine, plan_hash):
        if plan_hash not in self._plans:
            self._plans[plan_hash] = compile_plan(load(engine.state.definitions[plan_hash].payload))
        return self._plans[plan_hash]

    async def send(self, engine, task, request):
        id, definition = task.execution_id, engine.state.definitions[task.plan_hash]
        step = definition.program.last_steps[task.segment]
        write = self.write_at(id, step, task.path)
        x = engine.state.executions.get(id)
        for entry in x.journal if x is not None else ():
            if entry.kind == EntryKind.DONE and entry.path == task.path:
                done = [name for _, name in steps_of(entry, engine.state.definitions[x.plan].plan)]
                self.require(step not in done, f"{write} was sent again after it had succeeded")
        return await self.service.handle(write, request.headers["idempotency-key"], (id, step, task.path))

    # The operator

    async def clients(self):
        await self._until_done(lambda engine: raise_level(engine, LEVEL))
        for workflow_id, payload in self.workflows.payloads.items():
            await self._until_done(functools.partial(_register, workflow_id, payload))
        for number in range(2):
            await self._until_done(functools.partial(self._start, number))
        for _ in range(self.rng.randint(10, 40)):
            await asyncio.sleep(self.rng.random())
            await self.ask(self._act)
        self.service.trouble = 0.0
        while not self.violations and await self.ask(self._wind_up) is not True:
            await asyncio.sleep(2)

    async def _start(self, number, engine, **fields):
        request = StartRequest(
            execution_id=f"{number:026x}", workflow_id=ROOT, idempotency_key=str(number), **fields
        )
        (answer,) = await engine.starts.start([request])
        if isinstance(answer, Exception):
            raise answer

    def note_supplied(self, id, step, path):
        """Record that the operator is about to say what happened to a write."""
        self.supplied.setdefault((id, step, path), self.clock.monotonic())

    async def _until_done(self, call):
        async def done(engine):
            await call(engine)
            return True

        while not await self.ask(done):
            await asyncio.sleep(0.05)

    async def _act(self, engine):
        rng = self.rng
        roots = [id for id, place in self.places.items() if len(place) == 1]
        id = rng.choice(roots if rng.random() < 0.6 else list(self.places))
        view = await engine.executions.get(id, steps=True)
        letters = list(engine.state.deadletters.letters.values())
        if letters and rng.random() < 0.6:
            letter = rng.choice(letters)
            has_effect = self.write_at(letter.execution_id, letter.step, letter.path) in self.service.effects
            action = rng.choice(["redrive"] * 4 + ["purge", "resolve" if has_effect else "redrive"])
            value = NULL if action == "resolve" else None
            if action == "resolve":
                self.note_supplied(letter.execution_id, letter.step, letter.path)
            await ChangeDeadLetter(
                action, letter_id(letter.number), letter.execution_id, value, resend_unknown=True
            ).execute(engine, False)
        elif view.status == "failed":
            has_effect = self.write_at(id, view.error.node, ()) in self.service.effects
            action = "skip" if has_effect and rng.random() < 0.2 else "retry"
            self.retried.add(id)
            if action == "skip":
                self.note_supplied(id, view.error.node, ())
            await engine.operations.execute(
                id, SkipOperation(view.error.node) if action == "skip" else RetryOperation()
            )
        elif view.status in TERMINAL:
            return
        elif view.status == "paused" and rng.random() < 0.7:
            action = "resume"
            await engine.operations.execute(id, ResumeOperation())
        else:
            stops = ["cancel"] * 2 + ["terminate"] * (rng.random() < 0.5)
            action = rng.choice(["pause"] * 2 + ["migrate"] * 3 + ["nothing"] * 8 + stops)
            await self._act_on_running(engine, view, action)
        self.actions[action] += 1

    async def _act_on_running(self, engine, view, action):
        if action == "cancel":
            await engine.operations.cancel(view.id)
        elif action in ("pause", "terminate"):
            await engine.operations.execute(
                view.id, PauseOperation() if action == "pause" else TerminateOperation()
            )
        elif action == "migrate":
            await _register(view.workflow_id, self.workflows.next_version(view.workflow_id), engine)
            wanted = MigrationRequest(
                view.workflow_id, None, resend_unknown=self.rng.random() < 0.7, wait_s=3.0
            )
            await StartMigration(f"{self.rng.getrandbits(64):016x}", wanted).execute(engine, False)

    async def _wind_up(self, engine):
        """Let everything end. A step that keeps failing, for example by its timeout, is given up."""
        for x in list(engine.state.executions.values()):
            if x.paused is not None and not x.ending and not engine.state.deadletters.has_any(x.id):
                await engine.operations.execute(x.id, ResumeOperation())
        for letter in list(engine.state.deadletters.letters.values()):
            action = self.rng.choice(["redrive", "purge"])
            await ChangeDeadLetter(
                action, letter_id(letter.number), letter.execution_id, resend_unknown=True
            ).execute(engine, False)
        return not engine.state.executions

    async def check(self):
        assert not self.violations, self.violations[0]
        assert self.rescued == 0, "an attempt was adrift"
        async with restarted(self) as engine:
            await self._check_writes(engine)
            if self.recordings is not None:
                await engine.replica.flush()
                await self.recordings.check("the node", engine.stores)

    async def _check_writes(self, engine, *, settled=(), independent=()):
        """Check that no write is forgotten, except the `settled` ones. `independent` children have their own `why`."""
        done, in_doubt = set(settled), set()
        for id, place in self.places.items():
            for step in (await engine.executions.get(id, steps=True)).steps:
                has_late_result = step.late_result is not None and step.late_result.error is None
                if has_late_result or (step.status in ("completed", "skipped") and not step.in_doubt):
                    done.add((id, step.id, step.path))
            if len(place) == 1 or id in self.retried or id in independent:
                writes = (await explain_execution(engine, id)).writes
                in_doubt |= {(each.execution_id, each.step, each.path, each.key) for each in writes}
        for write, (key, *sender) in self.service.effects.items():
            is_known = tuple(sender) in done or (*sender, key) in in_doubt
            assert is_known, f"{write} took effect, but is neither done nor shown as in doubt"


async def _register(workflow_id, payload, engine):
    await engine.workflows.register(workflow_id=workflow_id, payload=json.dumps(payload).encode())


class _Errors(logging.Handler):
    """Background work logs an unexpected exception and continues, which must not hide it."""

    def __init__(self, world):
        super().__init__(logging.ERROR)
        self._world = world

    def emit(self, record):
        self._world.violations.append(self.format(record))


async def _without_thread(function, *arguments):
    """Virtual time would run ahead of a real thread."""
    return function(*arguments)


def simulate(seed, *, checks_recordings=False, kind=PaymentWorld, has_late_results=False):
    """Run and check one seed, and return its world."""

    async def main(world):
        try:
            await play(world, crashes_max=random.Random(seed).randint(0, 3), limit_s=600)
        finally:
            for task in list(world._background):
                task.cancel()
        await world.check()

    with tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").exists() else None) as directory:
        world = kind(seed, Path(directory), checks_recordings=checks_recordings)
        world.has_late_results = has_late_results
        errors = _Errors(world)
        logging.getLogger("node").addHandler(errors)
        watching = world.recordings.watching() if world.recordings is not None else contextlib.nullcontext()
        try:
            with watching, mock.patch.object(asyncio, "to_thread", _without_thread):
                virtual_loop.run(main(world))
        finally:
            logging.getLogger("node").removeHandler(errors)
    return world
