"""Tests that an execution that ran under faults replays the same way with placeholders for all its values."""

import os
import random

import pytest

from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.executions.recordings import RecordingPart
from node.coordinator.state.tables import encode
from node.features.debugging.bundles.format.builder import redact_sources
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.recordings.process.messages import LanguageEnvironment
from node.features.debugging.recordings.source import RecordingSource
from node.values.references import array_of
from tests.sim.coordinator.approval_world import ApprovalWorld
from tests.sim.coordinator.cluster_world import ClusterWorld, simulate
from tests.sim.coordinator.contention_world import ContentionWorld
from tests.sim.coordinator.priced_world import PricedWorld
from tests.sim.coordinator.scheduled_world import ScheduledWorld
from tests.unit.debugging.bundles.walkthrough import step_through

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))
KINDS = (ClusterWorld, ContentionWorld, ApprovalWorld, *((PricedWorld, ScheduledWorld) if IS_SOAK else ()))


def sources_of(recordings):
    sources = {}
    for number, (record, definition) in recordings.ends.items():
        x = decode_execution(record)
        part = RecordingPart(
            number, 0, x.moves, array_of([recordings.moves[number, at] for at in range(x.moves)])
        )
        sources[x.id] = RecordingSource(record, encode(definition.plan), definition.payload, [part])
    return sources


@pytest.mark.parametrize("seed", range(8 if IS_SOAK else 1))
@pytest.mark.parametrize("kind", KINDS)
def test_each_redacted_execution_replays_exactly_to_its_last_event_with_the_same_steps(kind, seed, tmp_path):
    sources = sources_of(
        simulate(seed, tmp_path, faults_s=None if IS_SOAK else 4.0, kind=kind).checks.recordings
    )
    if not sources and IS_SOAK:
        pytest.skip("this world has recorded no execution")
    first = next(iter(sources))
    hidden = redact_sources(sources, first, (), key=random.Random(seed).randbytes(32))
    assert hidden != sources
    real, made = [
        DebugBundle(id=first, sources=each, language=LanguageEnvironment({}, {}, []), version="", made_at=0.0)
        for each in (sources, hidden)
    ]
    every = 3 if IS_SOAK else 11
    assert step_through(made, every=every) == step_through(real, every=every)
