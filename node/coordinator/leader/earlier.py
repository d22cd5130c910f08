"""What the old version has done before a release: one that moves all starts at once compares with that."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from node.coordinator.leader.callers import live_of
from node.coordinator.run.judge import slow_after_s
from node.coordinator.state.journal import Kind
from node.coordinator.state.releases import Tally
from node.coordinator.state.state import Execution, decode_execution
from node.coordinator.state.store.history import HistoryReader
from node.coordinator.state.workflows import Version
from node.tenants import name_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

earlier_executions_max: Final = 1000
"""The newest of the old version that a release begins with."""
_WRITTEN_WITHIN_S: Final = 10.0
_BYTES_READ: Final = 32 * 1024 * 1024


class Seen(NamedTuple):
    """An execution, as far as the judge looks. `status` "": it is live."""

    number: int
    status: str
    took_s: float
    had_letter: bool


async def earlier_of(leader: Coordinator, key: str, version: Version) -> Tally:
    """Its newest executions, live and ended."""
    state, now = leader.state, leader.cluster_clock.now()
    live = [x for x in await live_of(state, *name_of(key)) if x.workflow_version == version.version]
    seen = {
        x.id: Seen(x.number, "", now - x.created_at, state.deadletters.has_any(x.id))
        for x in live[-earlier_executions_max:]
    }
    await leader.replica.wait_durable(_WRITTEN_WITHIN_S)

    def read(history: HistoryReader) -> dict[str, Seen]:
        plans = (version.plan, *version.drawings)
        records = history.records_of(key, plans, rows_max=earlier_executions_max, bytes_max=_BYTES_READ)
        return {
            x.id: _ended(x) for x in map(decode_execution, records) if x.workflow_version == version.version
        }

    seen |= await leader.stores.read_history(read)
    return tally_of(sorted(seen.values())[-earlier_executions_max:])


def tally_of(executions: Sequence[Seen]) -> Tally:
    """As a release would have counted them."""
    tally = Tally()
    for each in executions:
        if each.status == "completed" and not each.had_letter:
            tally.completed_in(each.took_s)
    slow_s = slow_after_s(tally)
    for each in executions:
        if each.had_letter:
            tally.dead_letters += 1
        elif each.status or 0 < slow_s < each.took_s:
            tally.ended(each.status, each.took_s, slow_s)
        else:
            tally.under_way += 1
    return tally


def _ended(x: Execution) -> Seen:
    status = "failed" if x.generation else x.status  # only what has failed is retried
    return Seen(
        x.number, status, x.finished_at - x.created_at, any(each.kind == Kind.DEAD for each in x.journal)
    )
