"""Compares the states that are reconstructed from recordings with the states that executions really had."""

from collections import defaultdict
from itertools import chain

import msgspec

from node.coordinator.state.executions.execution import Stage, decode_execution, encode_execution
from node.coordinator.state.executions.recordings import parts_of
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.tables import encode
from node.errors import NotFound
from node.features.debugging.recordings.jobs import job_result_type
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline
from node.language import codec
from node.language.loading.loader import load
from node.language.plan import compile_plan


def timeline_of(x, definition, moved):
    """Build the timeline of an execution. `moved` has the form of `Effects.moves`, and may include other
    executions.
    """
    parts = parts_of([each for each in moved if each[0] == x.recording])
    timeline = Timeline(
        RecordingSource(encode_execution(x), encode(definition.plan), definition.payload, parts)
    )
    while not timeline.advance(1000):
        pass
    return timeline


class StateRecorder:
    """Records the events and execution states of every batch that one `State` applies."""

    def __init__(self):
        self.moved = defaultdict(list)
        # recording -> (recorded events, reports since the last one) -> encoded execution
        self.states = defaultdict(dict)
        self.latest = {}  # recording -> (execution, definition)

    def note(self, state, fx):
        for each in fx.moves:
            self.moved[each[0]].append(each)
        ended = {each.execution.plan: each.definition for each in fx.finished}
        for x in fx.touched:
            if x.recording:
                self.states[x.recording][x.moves, x.journaled_reports] = encode_execution(x)
                if x.recording not in self.latest or x.number >= self.latest[x.recording][0].number:
                    self.latest[x.recording] = x, ended.get(x.plan) or state.definitions[x.plan]

    def timeline(self, execution_id):
        [(x, definition)] = [each for each in self.latest.values() if each[0].id == execution_id]
        return timeline_of(x, definition, self.moved[x.recording])

    def check(self):
        """Check every observed state by replaying forwards, and a sample backwards. Return the number of states."""
        count = 0
        for recording, (x, definition) in self.latest.items():
            timeline = timeline_of(x, definition, self.moved[recording])
            assert (timeline.exact_until, timeline.last) == (None, len(timeline.events)), x.id
            states = self.states[recording]
            turns = check_states(timeline, states)
            for place in sorted(states, reverse=True)[:: max(len(states) // 8, 1)]:
                assert is_same_state(encode_execution(timeline.after(turns[place])), states[place]), (
                    f"{x.id}: back to {place}"
                )
            count += len(states)
        return count


def check_states(timeline, states):
    """Assert that the timeline reproduces each state byte for byte.

    Return the turn numbers, keyed by (recorded events, reports since the last one).
    """
    turns = {}
    for turn in range(len(timeline.turns)):
        x = timeline.after(turn)
        place, computed = (x.moves, x.journaled_reports), encode_execution(x)
        turns[place] = turn
        assert is_same_state(computed, states.get(place, computed)), (
            f"{x.id} at {place}: {differing_fields(computed, states[place])}"
        )
    assert turns.keys() >= states.keys(), (
        f"{timeline.record.id} never comes to {states.keys() - turns.keys()}"
    )
    return turns


def is_same_state(one, other):
    """Compare two encoded executions, apart from the saved heartbeats of attempts that are still running.

    `SaveHeartbeat` is not recorded. The last heartbeat is compared once its attempt has ended.
    """
    if one == other:
        return True
    pair = decode_execution(one), decode_execution(other)
    ours, theirs = ([each for scope in scopes_of(x) for each in scope.attempts.values()] for x in pair)
    beating = [both for both in zip(ours, theirs, strict=False) if any(each.heartbeat_at for each in both)]
    for attempt in chain.from_iterable(beating):
        assert attempt.stage == Stage.ACTIVE
        attempt.heartbeat = attempt.heartbeat_at = None
    return bool(beating) and encode_execution(pair[0]) == encode_execution(pair[1])


def differing_fields(computed, live):
    ours, theirs = decode_execution(computed), decode_execution(live)
    names = [name for name in ours.__struct_fields__ if getattr(ours, name) != getattr(theirs, name)]
    return {name: (getattr(ours, name), getattr(theirs, name)) for name in names}


class RecordedStateReader:
    """Gives replay jobs their data without a process or a node. Values must be unencrypted and stored inline."""

    def __init__(self, witness):
        self.witness = witness
        self.masked = set()

    def ask(self, job):
        """Run a job. The job and its result are encoded and decoded, as between a node and its replay process."""
        job = msgspec.msgpack.decode(msgspec.msgpack.encode(job), type=type(job))
        return msgspec.msgpack.decode(
            msgspec.msgpack.encode(job.execute(self)), type=job_result_type(type(job))
        )

    def timeline(self, id):
        if not any(x.id == id for x, _ in self.witness.latest.values()):
            raise NotFound(f"no execution {id!r} is known")
        return self.witness.timeline(id)

    def plan(self, payload):
        return compile_plan(load(payload, for_others=True), None)

    def decrypt(self, encoded):
        return codec.decode(encoded)

    def decrypt_text(self, text):
        return text

    def encrypt(self, value):
        return codec.encode(value)
