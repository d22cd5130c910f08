"""One flush: all changes since the previous flush, as of one applied index.

Creating the job fixes the index and takes the lists of changes. `encode_some` then encodes rows in slices, and log
entries are applied in between. An execution that is about to change is encoded first (`State.before_change`), so all
rows reflect the same index. The completed job is plain data, which a thread writes, retrying until it succeeds.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import msgspec

from node.authorization.tenants import key_of
from node.coordinator.state.audit.audit_chain import AuditRow
from node.coordinator.state.effects import FeatureRecord, FinishedExecution
from node.coordinator.state.executions.execution import Execution, encode_execution
from node.coordinator.state.executions.journal import format_step_error
from node.coordinator.state.executions.recordings import NumberedEvent
from node.coordinator.state.executions.scopes import step_counts
from node.coordinator.state.executions.sleep import (
    BUSINESS_KEY_TAG,
    first_due,
    group_of,
    is_only_waiting,
    timers_of,
)
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State
from node.coordinator.state.store.history_pages import ImportedPage
from node.coordinator.state.store.retention_exemptions import NO_EXEMPTIONS, RetentionExemptions
from node.coordinator.state.tables import encode
from node.language.messages import ControlPlan

ShouldSleep = Callable[[float], bool]
"""Decides whether a waiting execution leaves memory, given the seconds until its first timer, which may be `inf`."""


class FinishedRow(msgspec.Struct, gc=False):
    """A history row, with searchable columns and the whole encoded execution."""

    number: int
    id: str
    status: str
    workflow_id: str  # from `tenants.key_of`, so it includes the tenant
    created_at: float
    started_at: float
    finished_at: float
    tags: dict[str, str]
    error: str | None
    steps_total: int
    steps_done: int
    plan: bytes
    record: bytes


def finished_row(x: Execution, plan: ControlPlan) -> FinishedRow:
    """Return the history row of an ended execution."""
    return FinishedRow(
        x.number,
        x.id,
        x.status,
        key_of(x.tenant, x.workflow_id),
        x.created_at,
        x.started_at,
        x.finished_at,
        {**x.tags, BUSINESS_KEY_TAG: x.business_key}
        if x.business_key or BUSINESS_KEY_TAG in x.tags
        else x.tags,
        format_step_error(x.error)[:500] if x.error is not None else None,
        *step_counts(x, plan),
        x.plan,
        encode_execution(x),
    )


def due_if_asleep(state: State, x: Execution, should_sleep: ShouldSleep) -> list[float] | None:
    """Return the `first_due` of an execution that should sleep, or None if it should stay in memory."""
    if level_19.applies(state) or not is_only_waiting(x, state.executions) or state.slots.involves(x.id):
        return None
    due = first_due(timers_of(x))
    wait_s = min(due[0] or math.inf, due[1] or math.inf) - state.now
    return due if wait_s > 0 and should_sleep(wait_s) else None


class FlushJob:
    """The data of one flush. It is built on the event loop, and is immutable once the store's thread receives it."""

    __slots__ = (
        "_accepted_before",
        "_should_sleep",
        "accepted",
        "audited",
        "ended",
        "exemptions",
        "finished",
        "imported",
        "index",
        "is_written",
        "limits",
        "now",
        "plans",
        "recorded",
        "recorded_events",
        "removed",
        "rows",
        "sleeping",
        "tables",
        "term",
    )

    def __init__(
        self,
        state: State,
        *,
        index: int,
        term: int,
        ended: list[FinishedExecution],
        accepted_before: int,
        audited: list[AuditRow] | None = None,
        recorded: list[FeatureRecord] | None = None,
        recorded_events: list[NumberedEvent] | None = None,
        imported: list[ImportedPage] | None = None,
        exemptions: RetentionExemptions = NO_EXEMPTIONS,
        should_sleep: ShouldSleep | None = None,
    ) -> None:
        """Capture the changes up to `index`.

        `accepted_before` is the number of executions accepted as of the previous flush. Later ones have no row yet.
        Without `should_sleep`, no execution falls asleep.
        """
        assert not state.frozen, "one flush at a time"
        assert not state.images, "one flush at a time"
        self._accepted_before = accepted_before
        self._should_sleep = should_sleep if not level_19.applies(state) else None
        self.index = index
        self.term = term
        self.now = state.now
        self.accepted = state.accepted
        self.limits = encode(state.limits)
        self.rows: list[tuple[int, bytes]] = []
        self.removed: list[int] = []
        self.sleeping = state.executions.sleeping.begin_flush()
        self.ended = ended
        self.exemptions = exemptions.with_execution_ids(state.executions.awake.values())
        self.is_written = False
        self.audited = audited or []
        self.recorded = recorded or []
        self.recorded_events = recorded_events or []
        self.imported = imported or []
        self.finished: list[FinishedRow] = []
        self.plans: dict[
            bytes, tuple[bytes, bytes]
        ] = {}  # of finished executions: hash -> (control, payload)
        for number, execution in state.changed.items():
            if not execution.status:
                state.frozen[number] = execution
            elif number <= accepted_before:
                self.removed.append(number)
        state.changed.clear()  # A move may be watching this object.
        taken = [(table, *table.take(state)) for table in state.tables]
        self.tables = [each for each in taken if each[1] or each[2]]
        """(table, rows to put, keys to delete)"""

    def encode_some(self, state: State, *, count_max: int) -> bool:
        """Encode up to `count_max` rows, and return whether the job is complete."""
        frozen = state.frozen
        while frozen and count_max > 0:
            number, execution = frozen.popitem()
            if execution.active or not self._add_sleeping(state, execution):
                self.rows.append((number, encode_execution(execution)))
            count_max -= 1
        while len(self.finished) < len(self.ended) and count_max > 0:
            ended = self.ended[len(self.finished)]
            self.finished.append(finished_row(ended.execution, ended.definition.plan))
            count_max -= 1
        if frozen or len(self.finished) < len(self.ended):
            return False
        self.rows.extend(state.images)
        state.images = []
        return True

    def _add_sleeping(self, state: State, x: Execution) -> bool:
        """Add the execution as a sleeping one, and return True, if it should sleep."""
        due = self._should_sleep and due_if_asleep(state, x, self._should_sleep)
        if due is None:
            return False
        group = group_of(x, state.definitions[x.plan].program, has_timer=any(due))
        state.executions.sleeping.add_row(self.sleeping, x, group, due, encode_execution(x))
        if x.number <= self._accepted_before:
            self.removed.append(x.number)
        return True
