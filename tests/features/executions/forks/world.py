"""Runs executions and their forks without a node, using the real state machine and steps on a virtual clock."""

import json
import random
from datetime import UTC, datetime
from functools import cache
from itertools import pairwise
from typing import NamedTuple

import msgspec

from node.coordinator.compiler import language_compiler
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply, outstanding
from node.coordinator.run.recordings.recorded_events import InheritedValues
from node.coordinator.state.effects import StartAccepted
from node.coordinator.state.executions.execution import Stage, decode_execution, encode_execution
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.features import schema
from node.features.debugging.recordings.forks.graph import format_step_in_round
from node.features.debugging.recordings.forks.job import PrepareForkJob
from node.language import codec
from node.language.runtime.executor import run_segment
from node.language.steps.base import HttpResponse, Services, Settings
from node.language.values import from_json, to_json
from tests.support.rigs.replay_checks import RecordedStateReader, StateRecorder

compiled_of = cache(language_compiler())


def step(id, kind, policy=None, **data):
    return {"id": id, "type": kind, "data": data} | ({"policy": policy} if policy else {})


def calc(id, expression, **more):
    return step(id, "expression", expression=expression, **more)


def post(id, body="{{ input }}", **more):
    return step(id, "http", url=f"https://shop.test/{id}", method="POST", body={"got": body}, **more)


def flow(steps, *ways, **more):
    """Return a workflow whose edges are given as paths like `"a>b.port>c"`. Without paths, the steps run in
    sequence.
    """
    edges = [
        {"source": one.partition(".")[0], "target": other.partition(".")[0]}
        | ({"sourceHandle": one.partition(".")[2]} if "." in one else {})
        for way in ways or [">".join(each["id"] for each in steps)]
        for one, other in pairwise(way.split(">"))
    ]
    return {"language": 2, "nodes": steps, "edges": edges} | more


def with_step(workflow, new):
    return workflow | {"nodes": [new if each["id"] == new["id"] else each for each in workflow["nodes"]]}


def encoded(value):
    return codec.encode(from_json(value))


class Sent(NamedTuple):
    execution: str
    name: str
    key: str


@cache
def _plan(compiled_payload):
    return compiled_of(compiled_payload).full_plan()


class _Reading(RecordedStateReader):
    """Caches the timelines of completed executions."""

    def __init__(self, witness):
        super().__init__(witness)
        self._ended = {}

    def timeline(self, id):
        timeline = self._ended.get(id) or super().timeline(id)
        if timeline.record.status == "completed":
            self._ended[id] = timeline
        return timeline

    def plan(self, payload):
        return _plan(payload)


class World:
    """A state in which executions and forks run their tasks in random order.

    A mock server echoes each request body, with the HTTP status `status(name, tries)`.
    """

    def __init__(self, seed=0, status=lambda name, tries: 200):
        self.state, self.witness, self.now = schema().state(), StateRecorder(), 1_800_000_000.0
        self.state.level = LEVEL
        self.reading = _Reading(self.witness)
        self.executions, self.sent, self.ran = {}, [], {}
        self.status, self._rng = status, random.Random(seed)

    def do(self, *commands):
        fx = apply(self.state, c.Batch(self.now, self._rng.random(), 0, list(commands)))
        self.witness.note(self.state, fx)
        self.executions |= {x.id: x for x in fx.touched}
        check_invariants(self.state)
        return fx.answers[-1]

    def put(self, workflow):
        compiled = compiled_of(workflow if isinstance(workflow, bytes) else json.dumps(workflow).encode())
        self.do(c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes))
        return compiled

    def start(self, workflow, inputs=None):
        id, context = f"x{len(self.executions)}", inputs and encoded(inputs)
        self.do(c.Start(id, self.put(workflow).plan, "w", None, context, 5, {}, "default", 0.0))
        return id

    def make(self, id, at=None, *, workflow=None, inputs=None, results=None, **more):
        origin = self.executions[id]
        definition = self.state.definitions[self.put(workflow).plan if workflow else origin.plan]
        context = origin.context if inputs is None else encoded(inputs)
        given = {name: encoded(value) for name, value in (results or {}).items()}
        control = msgspec.msgpack.encode(definition.plan)
        job = PrepareForkJob(
            id, definition.payload, control, context, at, results=given, has_inputs=bool(inputs), **more
        )
        return self.reading.ask(job)

    def fork(self, id, at=None, *, paused=False, **wishes):
        """Fork an execution, and return the fork's ID and forecast."""
        answer, forecast = self.try_fork(id, at, paused=paused, **wishes)
        assert isinstance(answer, StartAccepted), answer
        return answer.id, forecast

    def try_fork(self, id, at=None, *, paused=False, **wishes):
        made = self.make(id, at, **wishes)
        x = decode_execution(made.record)
        x.id = f"x{len(self.executions)}"
        inherited = msgspec.msgpack.decode(made.inherited, type=InheritedValues) if made.inherited else None
        command = c.ForkAt(
            x.id,
            encode_execution(x),
            "",
            x.tenant,
            "",
            "",
            at=made.forecast.at,
            is_paused=paused,
            inherited=inherited,
        )
        return self.do(command), made.forecast

    def run(self, id, *, timers=True, turns=-1):
        """Run an execution until it ends, waits for outside input, or has processed `turns` tasks and timers."""
        x = self.executions[id]
        while not x.status and turns:
            turns -= 1
            ready, due = outstanding(self.state)
            ready = [each for each in ready if each.execution is x]
            due = [each for each in due if each.key.id == id and (timers or each.due <= self.now)]
            if ready:
                self._run(self._rng.choice(ready))
            elif due:
                timer = min(due, key=lambda each: each.due)
                self.now = max(self.now, timer.due)
                self.do(c.TimerFired(id, timer.key.segment, timer.key.path, timer.key.attempt))
            else:
                break
        return id

    def _run(self, ready):
        assert ready.attempt.stage == Stage.ACTIVE
        task, program = task_for(ready, None), ready.program

        async def http(request):
            name = format_step_in_round((program.last_steps[task.segment], task.path))
            if request.method != "GET":
                self.sent.append(Sent(task.execution_id, name, task.idempotency_key))
            status = self.status(name, self.sent_by(task.execution_id).count(name))
            return HttpResponse(status, {"content-type": "application/json"}, request.body or b"{}")

        services = Services(
            Settings(allow_http=True), now=lambda: datetime.fromtimestamp(self.now, UTC), http=http
        )
        try:
            run_segment(_plan(self.state.definitions[task.plan_hash].payload), task, services).send(None)
        except StopIteration as ended:
            result = ended.value
        names = [format_step_in_round((program.plan.step_ids[step], task.path)) for step in result.outputs]
        self.ran.setdefault(task.execution_id, []).extend(names)
        self.do(c.Completed(task.execution_id, task.segment, task.path, task.attempt, result))

    def sent_by(self, id):
        return [each.name for each in self.sent if each.execution == id]

    def events(self, id):
        x = self.executions[id]
        return list(expand(x.journal, self.state.definitions[x.plan].plan))

    def event(self, id, kind, name=None):
        """Return the sequence number of the first matching event."""
        events = [each for each in self.events(id) if each.type == kind]
        return next(
            each.seq for each in events if name in (None, format_step_in_round((each.step or "", each.path)))
        )

    def results(self, id):
        x = self.executions[id]
        ids = self.state.definitions[x.plan].plan.step_ids
        return {ids[step]: _orderless(to_json(codec.decode(value))) for step, value in x.outputs.items()}

    def end(self, id):
        """Run an execution and return (status, error code, results if it completed)."""
        x = self.executions[self.run(id)]
        return x.status, x.error and x.error.code, self.results(id) if x.status == "completed" else None


def _orderless(value):
    """Mask `last_error`, because it is random which iteration of a loop fails last."""
    if isinstance(value, dict):
        return {name: name == "last_error" or _orderless(each) for name, each in value.items()}
    return list(map(_orderless, value)) if isinstance(value, list) else value


def names(items):
    return sorted([format_step_in_round((each.step, each.path)) for each in items])
