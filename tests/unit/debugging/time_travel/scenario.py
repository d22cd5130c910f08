"""Runs and records workflows on the real state machine and runner code, for time travel queries."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime

import msgspec

from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.run.recordings.recorded_events import InheritedValues
from node.coordinator.state.executions.execution import decode_execution, encode_execution
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.tables import encode
from node.features.debugging.recordings.evaluation import EvaluateJob, FindFirstEventJob
from node.features.debugging.recordings.forks.job import PrepareForkJob
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.language import codec
from node.language.steps.base import HttpResponse
from node.language.values import from_json, to_json
from tests.features.workflows.migrations.driver import TENANT, MigrationDriver, compiled
from tests.support.rigs.replay_checks import RecordedStateReader, StateRecorder


class ScriptedHttp:
    """A mock HTTP client with a list of responses for each final URL segment.

    Responses are returned in order, and the last one repeats. An integer is a status code.
    """

    def __init__(self, **answers):
        self.answers = {name: list(each) for name, each in answers.items()}

    def url(self, name):
        return f"http://127.0.0.1/{name}"

    async def __call__(self, request):
        left = self.answers.get(request.url.rpartition("/")[2], [{}])
        answer = left.pop(0) if len(left) > 1 else left[0]
        status, body = (answer, {}) if type(answer) is int else (200, answer)
        return HttpResponse(status, {"content-type": "application/json"}, json.dumps(body).encode())


class CachingReader(RecordedStateReader):
    """Caches timelines and plans like a node's debugger process, and records which values are decoded."""

    def __init__(self, witness):
        super().__init__(witness)
        self.timelines, self.seen, self.masks = {}, [], {}

    def timeline(self, id):
        if id not in self.timelines:
            self.timelines[id] = super().timeline(id)
        return self.timelines[id]

    def plan(self, payload):
        return compiled(payload)[1]

    def decrypt(self, encoded):
        self.seen.append(encoded)
        return self.masks.get(encoded) or super().decrypt(encoded)


class Scenario(MigrationDriver):
    """A recorded execution `x` that a test can drive and inspect.

    `live` maps an event count to the first live view of `x` with that many events.
    """

    def __init__(self, *versions, http=None, seed=0):
        super().__init__(http or ScriptedHttp(), seed)
        self.witness, self.live = StateRecorder(), {}
        self.shown = "x"
        self.reading = CachingReader(self.witness)
        self._services = replace(self._services, now=lambda: datetime.fromtimestamp(self.now, UTC))
        self.machine.do = self._apply
        self.register(*versions)

    def _apply(self, command):
        self.now += 0.001
        fx = apply(self.state, c.Batch(self.now, 0.5, 0, [command]))
        self.reading.timelines.clear()
        self.witness.note(self.state, fx)
        for x in [x for x in fx.touched if x.id == "x"]:
            plan = self.state.definitions[x.plan].plan
            self.live.setdefault(len([*expand(x.journal, plan)]), view_of(x, plan, nobody_runs, steps=True))
        return fx

    async def played(self, **inputs):
        self.start(**inputs)
        await self.run()
        return self

    def retry(self):
        return self.do(c.Revive("x", encode_execution(self.x()), "ann", "", ""))

    def fork(self, at, inputs=None):
        """Fork `x` at event `at`. Later queries inspect the fork, `y`."""
        definition = self.state.definitions[self.x().plan]
        context = self.x().context if inputs is None else codec.encode(from_json(inputs))
        job = PrepareForkJob(
            "x", definition.payload, encode(definition.plan), context, at, has_inputs=bool(inputs)
        )
        made = job.execute(self.reading)
        record = encode_execution(msgspec.structs.replace(decode_execution(made.record), id="y"))
        inherited = msgspec.msgpack.decode(made.inherited, type=InheritedValues)
        self.do(c.ForkAt("y", record, "", TENANT, "ann", "", at=at, inherited=inherited))
        self.shown = "y"

    def redrive(self, edited):
        self.do(
            c.RedriveDeadLettersCommand(list(self.state.deadletters.letters), codec.encode(from_json(edited)))
        )

    def seq(self, type, step=None, path=None, nth=0):
        """Return the sequence number of the `nth` matching event."""
        found = [
            e for e in self.events(self.shown) if (e.type, e.step) == (type, step) and path in (None, e.path)
        ]
        return found[nth].seq

    def at(self, at=None, path=None, step=None):
        return self.reading.ask(StateAtEventJob(self.shown, at, path, step))

    def value(self, expression, at=None, path=None, step=None):
        return plain(self.reading.ask(EvaluateJob(self.shown, expression, at, path, step)).value)

    def first(self, expression, at=None, path=None, step=None):
        return self.reading.ask(FindFirstEventJob(self.shown, expression, at, path, step))


def plain(encoded):
    return None if encoded is None else to_json(codec.decode(encoded))


def results(moment):
    return {id: plain(value) for id, value in moment.view.node_results.items()}


def statuses(moment):
    return {
        step.id + "".join(f"[{index}]" for index in step.path): step.waits_for or step.status
        for step in moment.view.steps
    }


def changed(moment):
    return {each.name: (plain(each.before), plain(each.after)) for each in moment.changed}


def step_inputs(moment):
    return {each.name: plain(each.value) for each in moment.step_values.got}
