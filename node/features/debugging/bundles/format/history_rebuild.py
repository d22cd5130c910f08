"""Regenerates the messages in an execution's history after its values were decrypted or redacted. Pure.

The run rule composes messages from errors, item previews, reasons and sizes. If the stored text differed from the
generated text, playback would stop there. Only such details are replaced. The events and their times must still match.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_of
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.recordings.timeline import Timeline
from node.language import codec
from node.language.messages import ControlPlan
from node.language.v2.steps.control import caught_error


def rebuild_history(source: RecordingSource) -> RecordingSource:
    """Return the source with its history regenerated, as far as the recording reaches."""
    timeline = _RebuildingTimeline(source)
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


class _RebuildingTimeline(Timeline):
    def first_divergent_event(self, journal: list[JournalEntry], since: int, plan: ControlPlan) -> int | None:
        stored = self.record.journal
        for at in range(since, min(len(journal), len(stored))):
            made, original = journal[at], stored[at]
            if made != original and _entry_key(made) == _entry_key(original):
                number = made.number if made.kind == EntryKind.WAITING else original.number
                stored[at] = replace(
                    original, error=made.error, text=made.text, usage=made.usage, number=number
                )
        return super().first_divergent_event(journal, since, plan)


def _entry_key(entry: JournalEntry) -> tuple[object, ...]:
    what: object = None
    if entry.kind == EntryKind.OPERATION:
        what = [operation_of(entry).get(name) for name in ("event", "step")]
    elif entry.kind in (EntryKind.WAITING, EntryKind.FINISHED):
        what = (entry.text or "").partition(" ")[0]
    return entry.kind, entry.at, entry.path, entry.attempt, entry.error and entry.error.node, what
