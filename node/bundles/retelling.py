"""The history of an execution whose values were opened or replaced, in the words of the run rule for these. Pure.

The rule puts texts together: of an error and the beginning of its item, of a reason, of sizes. A history that had other
words than it makes would end the moments there. Only words are taken over; what happened, and when, has to be the same.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.replay.source import Source
from node.coordinator.replay.timeline import Timeline
from node.coordinator.state.journal import Entry, Kind, operation_of
from node.coordinator.state.state import encode_execution
from workflow import codec
from workflow.level2.control import caught_error
from workflow.messages import ControlPlan


def retold(source: Source) -> Source:
    """As far as it is recorded."""
    timeline = _Retelling(source)
    while not timeline.advance(10_000):
        pass
    record = timeline.record
    ids = timeline.definition.plan.step_ids
    caught = {each.step: each.value for each in timeline.results if each.how == "caught" and not each.path}
    for step, value in record.outputs.items():
        if ids[step] in caught and value and caught_error(codec.decode(value)) is not None:
            record.outputs[step] = caught[ids[step]]
    if timeline.turns and timeline.turns[-1].entries == len(record.journal):
        last = timeline.after(len(timeline.turns) - 1)
        record.error, record.paused = last.error, last.paused
    return replace(source, record=encode_execution(record))


class _Retelling(Timeline):
    def first_wrong(self, journal: list[Entry], since: int, plan: ControlPlan) -> int | None:
        stored = self.record.journal
        for at in range(since, min(len(journal), len(stored))):
            made, told = journal[at], stored[at]
            if made != told and _gist(made) == _gist(told):
                number = made.number if made.kind == Kind.WAITING else told.number
                stored[at] = replace(told, error=made.error, text=made.text, usage=made.usage, number=number)
        return super().first_wrong(journal, since, plan)


def _gist(entry: Entry) -> tuple[object, ...]:
    what: object = None
    if entry.kind == Kind.OPERATION:
        what = [operation_of(entry).get(name) for name in ("event", "step")]
    elif entry.kind in (Kind.WAITING, Kind.FINISHED):
        what = (entry.text or "").partition(" ")[0]
    return entry.kind, entry.at, entry.path, entry.attempt, entry.error and entry.error.node, what
