"""Computes the baseline of a release: how the old version performed before the release started.

A release that moves all starts at once compares the new version with this baseline.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from node.authorization.tenants import name_of
from node.coordinator.leader.chunked_scan import scan_lazily
from node.coordinator.leader.versions.callers import belongs_to_workflow
from node.coordinator.state.executions.active_time import active_s
from node.coordinator.state.executions.execution import Execution, decode_execution
from node.coordinator.state.executions.journal import MIGRATED, EntryKind
from node.coordinator.state.executions.migration_history import migrations_of
from node.coordinator.state.resources.releases import OutcomeTally
from node.coordinator.state.resources.workflows import StoredVersion
from node.coordinator.state.state import State
from node.coordinator.state.store.history import HistoryReader
from node.features.workflows.releases.canary_analysis import slow_after_s

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

baseline_executions_max: Final = 1000
"""The number of the old version's most recent executions that form the baseline."""
_WRITTEN_WITHIN_S: Final = 10.0
_BYTES_READ: Final = 32 * 1024 * 1024
_DEAD_LETTER: Final = "dead_letter"


class BaselineOutcome(NamedTuple):
    """The outcome of an execution. `status` is empty while it runs, and `active_s` is None if it is unknown."""

    number: int
    status: str
    active_s: float | None


async def read_baseline(leader: Coordinator, key: str, version: StoredVersion) -> OutcomeTally:
    """Count the newest running and ended executions that started on this version."""
    state, now = leader.state, leader.cluster_clock.now()
    outcomes: dict[str, BaselineOutcome] = {}
    live = state.executions.select(
        lambda group: group.workflow_version == version.version and belongs_to_workflow(group, *name_of(key)),
        newest_first=True,
    )
    async for x in scan_lazily(live):
        if (
            belongs_to_workflow(x, *name_of(key))
            and (found := baseline_outcome(state, x, version.version, now)) is not None
        ):
            # The journal of a long loop may omit the dead letter's entry.
            has_dead_letter = x.migrated is None and state.deadletters.has_any(x.id)
            outcomes[x.id] = found._replace(status=_DEAD_LETTER) if has_dead_letter else found
            if len(outcomes) == baseline_executions_max:
                break
    await leader.replica.wait_durable(_WRITTEN_WITHIN_S)

    def read(history: HistoryReader) -> dict[str, BaselineOutcome]:
        plans = (version.plan, *version.earlier_plans)
        records = history.records_of(key, plans, marker=MIGRATED.encode(), bytes_max=_BYTES_READ)
        ended = (
            (x.id, baseline_outcome(state, x, version.version, now)) for x in map(decode_execution, records)
        )
        return dict(islice(((id, each) for id, each in ended if each is not None), baseline_executions_max))

    outcomes |= await leader.stores.read_history(read)
    return tally_of(sorted(outcomes.values(), key=lambda each: each.number)[-baseline_executions_max:])


def baseline_outcome(state: State, x: Execution, version: int, now: float) -> BaselineOutcome | None:
    """Return what the execution shows about this version, or None if it shows nothing.

    Only the first outcome counts, and only for the version on which the execution started. A later retry, redrive or
    migration does not change it. A fork runs only a part of its version, and so does an execution that was migrated.
    """
    migrations = migrations_of(x)
    if x.origin is not None or (migrations[0].from_version if migrations else x.workflow_version) != version:
        return None
    for entry in islice(x.journal, migrations[0].place if migrations else None):
        if entry.kind == EntryKind.DEAD:
            return BaselineOutcome(x.number, _DEAD_LETTER, None)
        if entry.kind == EntryKind.FINISHED:
            return BaselineOutcome(
                x.number, entry.text or "", None if x.generation else active_s(state, x, now)
            )
    return None if migrations else BaselineOutcome(x.number, x.status, active_s(state, x, now))


def tally_of(executions: Sequence[BaselineOutcome]) -> OutcomeTally:
    """Count the outcomes the way a release would have counted them."""
    tally = OutcomeTally()
    for each in executions:
        if each.status == "completed" and each.active_s is not None:
            tally.add_duration(each.active_s)
    slow_s = slow_after_s(tally)
    for each in executions:
        if each.status == _DEAD_LETTER:
            tally.dead_letters += 1
        elif each.status or 0 < slow_s < (each.active_s or 0.0):
            tally.add_outcome(each.status, each.active_s or 0.0, slow_s)
        else:
            tally.under_way += 1
    return tally
