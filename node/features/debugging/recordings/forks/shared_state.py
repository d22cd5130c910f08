"""Selects the variables, context, counter and accumulator for a fork.

A task reports them as a whole, and only if another task follows. They are therefore known only between tasks.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from node.coordinator.run.recordings.recorded_events import SharedStateUpdate
from node.features.debugging.recordings.forks.graph import DefinitionGraph
from node.features.debugging.recordings.forks.source_progress import SourceProgress
from node.language.analysis.state_uses import first_state_dependency


class UnreportedWrite(NamedTuple):
    """A step whose shared-state change is in no report, and a step still to run that reads it."""

    writer: str
    reader: str


def reusable_shared_states(
    flow: DefinitionGraph, past: SourceProgress, settled: Collection[str]
) -> list[SharedStateUpdate] | UnreportedWrite:
    """Return the reported states, up to the last one that is unaffected by steps that run again.

    `settled` lists the settled steps of the root scope. If a required change is in no report, an `UnreportedWrite` is
    returned.
    """
    remaining = [use for id, use in flow.state_uses if id not in settled]
    changes = {id: use for id, use in past.flow.state_uses if use.changes}
    read = {name for use in remaining for name in use.reads}
    states: list[SharedStateUpdate] = []
    for each in past.states:
        undone = [changes[id] for id in each.steps if id in changes and id not in settled]
        if undone and (
            flow.program.language_version == 1
            or first_state_dependency(undone, remaining)
            or read & undone[0].changes
        ):
            break
        states.append(SharedStateUpdate(each.value, [id for id in each.steps if id in settled]))
    reported = {id for each in states for id in each.steps}
    missing = [use for id, use in flow.state_uses if id in settled and id not in reported]
    carried = first_state_dependency(missing, remaining)
    ids = {use.step: id for id, use in flow.state_uses}
    return states if carried is None else UnreportedWrite(ids[carried.writer], ids[carried.reader])
