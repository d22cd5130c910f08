"""Steps through a debug bundle as a user of `debug` would, and records the facts that redaction must preserve."""

from __future__ import annotations

from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.recordings.inspector import ExecutionInspector
from node.features.debugging.recordings.lineage.job import LineageJob
from node.features.debugging.recordings.state_at_event import StateAtEventJob


def step_through(bundle, *, every=1, reading=None):
    """Assert that each timeline is exact up to its last event, and return the observations.

    The state is inspected at intervals of `every` events.
    """
    reading, seen = reading or BundleRecordingReader(bundle), []
    for id in bundle.sources:
        timeline = reading.timeline(id)
        assert (timeline.exact_until, timeline.last) == (None, len(timeline.events)), id
        seen.append([(each.type, each.step, each.path, each.time, each.attempt) for each in timeline.events])
        seen.append([(each.seq, each.step, each.path, each.how) for each in timeline.results])
        for event in timeline.events[::-every]:
            seen.append(_shown(reading, id, event))
    return seen


def _shown(reading, id, event):
    moment, sight = StateAtEventJob(id, event.seq).execute(reading), ExecutionInspector(reading, id)
    steps = [(each.id, each.path, each.status) for each in moment.view.steps]
    seen = [event.seq, moment.view.status, steps, [*moment.view.node_results], moment.rounds, moment.unknown]
    place = sight.position(event.seq, None, None)
    if event.type == "step_completed" and place.step and sight.plan(place) is not None:
        values = StateAtEventJob(id, event.seq, None, place.step).execute(reading).step_values
        seen += [sight.sources(place), values.gave is None, len(sight.shared(place).state.variables)]
        if values.gave is not None:
            [first, *_] = LineageJob(id, f'node["{place.step}"]', event.seq).execute(reading).lines
            assert first.value is None or reading.decrypt(first.value) == reading.decrypt(values.gave)
    return seen
