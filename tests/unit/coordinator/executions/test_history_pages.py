"""A later page of a history passes over the earlier entries without building their events."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from node.coordinator.state.executions.journal import (
    EntryKind,
    JournalEntry,
    JournalExpander,
    encode_timings,
    expand,
    operation_entry,
)
from node.language.messages import StepError
from tests.unit.coordinator.plans import chain

PLAN = chain(1)
DONE = JournalEntry(
    EntryKind.DONE,
    1.0,
    steps=((0, "a"), (1, "skipped"), (2, "c")),
    timings=encode_timings({0: (0, 1), 2: (1, 1)}),
)


def skipped_to(entries: list[JournalEntry], after: int) -> JournalExpander:
    expander = JournalExpander(PLAN)
    assert len(list(expander.skip(entries, after, 3))) == expander.entries_read // 3
    return expander


def test_the_events_after_a_skip_are_those_of_the_whole_history() -> None:
    failed = replace(DONE, error=StepError("step_failed", "boom", "c", False))
    entries = [
        operation_entry(1.0, "execution_paused")
        if kind == EntryKind.OPERATION
        else replace(failed, kind=kind)
        for kind in EntryKind
    ] + [DONE, JournalEntry(EntryKind.DONE, 1.0, 0), JournalEntry(EntryKind.SCHEDULED, 1.0)]
    events = list(expand(entries, PLAN))
    for after in range(len(events) + 2):
        rest = skipped_to(entries, after).feed(entries)
        assert [event for event in rest if event.seq > after] == events[after:]


def test_skipping_completed_tasks_builds_no_events(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(JournalExpander, "_event")
    entries = [replace(DONE, kind=EntryKind.SCHEDULED), DONE] * 100
    assert skipped_to(entries, 6 * 99 + 2).entries_read == 199
