"""Variables, context, counter and accumulator for a fork. Tasks report them whole, and only where something follows: so
they are known between tasks, and nowhere else."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from node.coordinator.replay.forking.flows import Flow
from node.coordinator.replay.forking.past import Past
from node.coordinator.run.moves import Shared
from workflow.state_uses import first_carried


class Unkept(NamedTuple):
    """A change that is in none of the reports, and a step that is to run and reads it."""

    writer: str
    reader: str


def states_for(flow: Flow, past: Past, settled: Collection[str]) -> list[Shared] | Unkept:
    """The reports up to the last one that has nothing in it of steps that run again. `settled`: steps of the root."""
    ahead = [use for id, use in flow.state_uses if id not in settled]
    changes = {id: use for id, use in past.flow.state_uses if use.changes}
    read = {name for use in ahead for name in use.reads}
    states: list[Shared] = []
    for each in past.states:
        undone = [changes[id] for id in each.steps if id in changes and id not in settled]
        if undone and (flow.program.level == 1 or first_carried(undone, ahead) or read & undone[0].changes):
            break
        states.append(Shared(each.value, [id for id in each.steps if id in settled]))
    reported = {id for each in states for id in each.steps}
    missing = [use for id, use in flow.state_uses if id in settled and id not in reported]
    carried = first_carried(missing, ahead)
    ids = {use.step: id for id, use in flow.state_uses}
    return states if carried is None else Unkept(ids[carried.writer], ids[carried.reader])
