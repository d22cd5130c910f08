"""Drives the state machine with real version 2 workflows, one task at a time and in the order that a test chooses.

The step type `write` records its calls in `SagaDriver.effects`. After every batch, the driver checks the invariants.
`check_recordings` verifies that time travel reconstructs every state.
"""

from __future__ import annotations

import json
from itertools import pairwise

from msgspec.msgpack import encode

from node.coordinator.compiler import language_compiler
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.leader.scheduling.ready_attempts import key_of, should_run
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply, outstanding
from node.coordinator.run.commands.children import needs_record
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.executions.recordings import parts_of
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.features import schema
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline
from node.language import codec
from node.language.loading.loader import load
from node.language.messages import SegmentResult, StepError
from node.language.plan import compile_plan
from node.language.runtime.executor import run_segment_now
from node.language.steps.base import Services, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.values import from_json, to_json
from tests.sim.coordinator.recording_checks import Recordings
from tests.support.rigs.replay_checks import check_states

ROOT = "00" + "0" * 23 + "1"


def step(id, type="write", policy=None, **data):
    return {"id": id, "type": type, "data": data} | ({"policy": policy} if policy else {})


def undoable(id, **policy):
    """Return a write and its compensation, whose ID is `undo_` and the write's ID."""
    return [step(id, policy={"undo": f"undo_{id}", **policy}), step(f"undo_{id}")]


def workflow(nodes, *paths, **policy):
    """Return a definition. Each path is a text such as `a loop:item b`, in which a port follows the colon."""
    edges = []
    for path in paths:
        names = path.split()
        for source, target in pairwise(names):
            id, _, port = source.partition(":")
            edges.append({"source": id, "target": target.partition(":")[0], "sourceHandle": port or None})
    return {"language": 2, "nodes": nodes, "edges": edges, "policy": policy}


def value(data):
    return codec.encode(from_json(data))


class SagaDriver:
    def __init__(self):
        self.state = schema().state()
        self.state.level = LEVEL
        self.now = 1000.0
        self.effects = []  # (step ID, its input) of each write that ran
        self.keys = []  # the idempotency key of each of those writes
        self.executions = {}  # ended ones too
        self.dispatched = {}  # attempt key -> task
        self.registry = {
            **V1_STEP_TYPES,
            "write": StepType("write", (), "write", self._write, needs_data=False),
        }
        self._plans = {}
        self._recordings = Recordings()
        self._moves = []

    def _write(self, step, inputs, state, services):
        self.effects.append((step.id, to_json(step.data.get("send", inputs[0] if inputs else None))))
        self.keys.append(state.idempotency_key)
        return f"{step.id} result"

    @property
    def written(self):
        """The IDs of the writes that ran, in order."""
        return [id for id, _ in self.effects]

    @property
    def root(self):
        return self.executions[ROOT]

    def apply(self, *commands):
        """Apply one batch, do what the leader would do for ended children, and return the last response."""
        with self._recordings.watching():
            fx = apply(self.state, c.Batch(self.now, 0.5, 0, list(commands)))
        self._recordings.applied(fx)
        self._moves += fx.moves
        self.executions |= {x.id: x for x in fx.touched}
        check_invariants(self.state)
        for child in fx.ended_children:
            if needs_record(self.state, child):
                self.apply(c.ContinueChild(child, encode_execution(self.executions[child.child_id])))
        for key in [*fx.cancels, *fx.ends]:
            if key not in self.dispatched:
                self.apply(c.Withdrawn(*key))
        return fx.answers[-1]

    def define(self, definition):
        """Store a definition, and return its compiled form."""
        compiled = language_compiler(self.registry)(json.dumps(definition).encode(), None)
        self._plans[compiled.plan] = compile_plan(load(compiled.payload, registry=self.registry))
        self.apply(c.PutDefinition(compiled.plan, compiled.payload, compiled.control_bytes))
        return compiled

    def register(self, name, definition):
        self.apply(c.RegisterWorkflow(name, self.define(definition).plan, "", ""))

    def start(self, definition, inputs=None, *, id=ROOT, **fields):
        compiled = self.define(definition)
        deadline_s = compiled.control.max_execution_time_s or 0.0
        context = value(inputs) if inputs else None
        return self.apply(
            c.Start(id, compiled.plan, "w", None, context, 5, {}, "default", deadline_s, **fields)
        )

    def ready(self):
        """Return the attempts that wait for a worker, each with the ID of its first step."""
        return [
            (each.program.first_steps[each.attempt.segment], each)
            for each in outstanding(self.state)[0]
            if should_run(each) and each.attempt.stage == Stage.ACTIVE and key_of(each) not in self.dispatched
        ]

    def dispatch(self, step_id):
        """Give the oldest ready attempt of a step to a worker, and return its key."""
        ready = next(each for id, each in self.ready() if id == step_id)
        self.dispatched[key_of(ready)] = task_for(ready, None)
        return key_of(ready)

    def report(self, key, error=None, *, retryable=False):
        """Run a dispatched task and report its result, or report the error with this code instead."""
        task = self.dispatched.pop(key)
        if error is None:
            result = run_segment_now(self._plans[task.plan_hash], task, Services(step_types=self.registry))
        else:
            refused = StepError(error, error, None, retryable, in_doubt=error == "outcome_unknown")
            result = SegmentResult({}, (), None, {}, refused)
        self.apply(c.Completed(*key, result))

    def fail(self, step_id, code="refused"):
        self.report(self.dispatch(step_id), code)

    def run(self, *, until=()):
        """Run ready tasks until none is left, except for those of the steps in `until`."""
        while found := [id for id, _ in self.ready() if id not in until]:
            self.report(self.dispatch(found[0]))

    def signal(self, name, payload=None, *, id=ROOT):
        return self.apply(c.Signal(id, name, value(payload)))

    def wait(self, seconds):
        """Let time pass, and fire the timers that are due."""
        self.now += seconds
        for timer in outstanding(self.state)[1]:
            if timer.due <= self.now:
                self.apply(c.TimerFired(timer.key.id, timer.key.segment, timer.key.path, timer.key.attempt))

    def retry(self, id=ROOT):
        response = self.apply(c.Revive(id, encode_execution(self.executions[id]), "ann", "", ""))
        assert not isinstance(response, CommandRefused), response

    def view(self, id=ROOT):
        x = self.executions[id]
        return view_of(x, self.state.definitions[x.plan].plan, nobody_runs, steps=True)

    def result(self, step_id, id=ROOT):
        return to_json(codec.decode(self.view(id).node_results[step_id]))

    def events(self, id=ROOT):
        x = self.executions[id]
        return list(expand(x.journal, self.state.definitions[x.plan].plan))

    def source(self, id):
        x = self.executions[id]
        definition = self.state.definitions[x.plan]
        parts = [part for part in parts_of(self._moves) if part.recording == x.recording]
        return RecordingSource(encode_execution(x), encode(definition.plan), definition.payload, parts)

    def check_recordings(self):
        for x in [each for each in self.executions.values() if each.recording]:
            timeline = Timeline(self.source(x.id))
            assert timeline.advance(1_000_000)
            assert (timeline.last, timeline.exact_until) == (len(timeline.events), None)
            check_states(timeline, self._recordings.states[x.recording])
