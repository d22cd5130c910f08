"""Compares every state that an execution had with the state reconstructed from each voter's history.db."""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from unittest import mock

from msgspec.msgpack import encode as encode_move

from node.coordinator.run.commands import Completed
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.tables import encode
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline
from tests.support.rigs.replay_checks import check_states, differing_fields, is_same_state


class Recordings:
    def __init__(self):
        self.states = {}  # recording -> (recorded events, reports since the last one) -> encoded execution
        self.moves = {}  # (recording, number) -> encoded event
        self.ends = {}  # recording -> (record, definition)
        self.seen = Counter()  # Counts by kind of event and of external fact, plus "states".

    @contextmanager
    def watching(self):
        """Capture the state before each recorded event, because one batch may change an execution several times."""
        touch, report = Transition.touch, Completed.apply

        def noting(t, x, by=None):
            if by is not None and by is not m.LATER and x.recording and x.recording not in t.recorder.images:
                self._note_state(x)
            touch(t, x, by)

        def reporting(command, t):
            x = t.state.executions.get(command.id)
            if x is not None and x.recording:
                self._note_state(x)
            return report(command, t)

        with mock.patch.object(Transition, "touch", noting), mock.patch.object(Completed, "apply", reporting):
            yield

    def applied(self, fx):
        """Record the effects of a batch. Any replica may call this, and may repeat a batch after a restart."""
        for recording, number, move in fx.moves:
            encoded = encode_move(move)
            if (recording, number) not in self.moves:
                self.seen[type(move.command if isinstance(move, m.CommandApplied) else move).__name__] += 1
                self.seen.update(m.LookupKind(each.about).name for each in move.taken or ())
            assert self.moves.setdefault((recording, number), encoded) == encoded, "replicas record otherwise"
        for x in fx.touched:
            if x.recording:
                self._note_state(x)
        for ended in fx.finished:
            if ended.execution.recording:
                self.ends[ended.execution.recording] = encode_execution(ended.execution), ended.definition

    def _note_state(self, x):
        encoded = encode_execution(x)
        known = self.states.setdefault(x.recording, {}).setdefault((x.moves, x.journaled_reports), encoded)
        assert is_same_state(known, encoded), (
            f"{x.id} has changed without a move: {differing_fields(encoded, known)}"
        )

    async def check(self, name, stores):
        """Check one voter's recordings. All executions must have ended, and its history must be complete."""
        for recording, (record, definition) in self.ends.items():
            parts = await stores.recording(recording)
            timeline = Timeline(RecordingSource(record, encode(definition.plan), definition.payload, parts))
            assert timeline.advance(1_000_000)
            x = timeline.record
            assert (timeline.last, timeline.exact_until) == (len(timeline.events), None), f"{name} of {x.id}"
            check_states(timeline, self.states[recording])
            self.seen["states"] += len(self.states[recording])
