"""From the digest of a subject to where its data is, by the rows of keys alone. Nothing is opened."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct

from node.coordinator.leader.rights import workflow_of
from node.coordinator.state.key_rows import LAST, KeyRow, KeyRows, execution_of
from node.coordinator.state.requests import Request
from node.coordinator.state.state import State
from node.errors import Unavailable
from node.features.people.holdings import has_item_subjects, kept_values
from node.rights.judge import TENANT
from node.rights.permissions import Permission
from node.tenants import key_of
from node.values.fields import Plain
from node.values.marked import ROW_BYTES, lock_of
from node.values.subjects import digests_in

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

rows_at_once_max: Final = 250
"""Of one question: some 5 ms of the leader's loop."""

Whose = Literal["own", "shared", "other"]
Presence = Literal["live", "ended", "in_backups"]


class Trace(Struct, array_like=True, gc=False):
    """An execution, a kept value or a waiting call with data of the person. Of a hidden one only the row is told."""

    row: Plain
    is_hidden: bool = False
    execution: str = ""
    kept: str = ""
    workflow: str = ""
    presence: Presence = "in_backups"
    since: float = 0.0  # of what is in backups only: its end
    classes: dict[str, float] = {}  # -> until when it is kept; 0: no time is set, or none runs yet
    erased: dict[str, int] = {}
    hosts: tuple[str, ...] = ()
    letters: int = 0
    is_shared: bool = False
    is_barred: bool = False
    is_call: bool = False  # `kept` is the id of a call that waits for an agreement

    @property
    def kind(self) -> str:
        """As the API tells it."""
        return "execution" if self.execution else "call" if self.is_call else "kept_value"


def whose(rows: KeyRows, id: bytes, digest: bytes) -> Whose:
    """To the person with this digest.

    What only has the person's item or sub-workflow in it may have anybody else too. And items and sub-workflows have
    the subjects of what is around them: those of a batch are not its sender's own.
    """
    row = rows.get(id)
    if row is None:
        return "other"
    if digest not in digests_in(row.subjects):
        is_batch = len(id) == ROW_BYTES and bool(row.inner)  # which names only some of its people
        return "shared" if is_batch or digest in digests_in(row.inner) else "other"
    around = [(id, row)]
    for each_id, each in around:
        if digest in digests_in(each.subjects):
            if each.is_shared or _names_others(rows, each_id, each):
                return "shared"
            around += [(fed, found) for fed in each.feeds if (found := rows.get(fed)) is not None]
        elif each.erased and not each.subjects and row.subjects != digest:
            return "shared"  # nobody can tell any more which of its subjects came from there
    return "own"


def _names_others(rows: KeyRows, id: bytes, row: KeyRow) -> bool:
    """Has an execution items with subjects that it has not? One recipient is no more the sender than two are. The row
    is not shared, so it has few rows of items."""
    return len(id) == ROW_BYTES and any(item.subjects != row.subjects for _, item in rows.items(id))


def call_of(state: State, id: bytes, row: KeyRow) -> Request | None:
    """The call whose body is sealed under this row."""
    number = row.kept.removeprefix("rq-")
    is_number = number.isascii() and number.isdigit()
    request = state.requests.get((row.tenant, int(number))) if is_number else None
    lock = lock_of(request.sealed) if request is not None else None
    return request if lock is not None and lock.row == id else None


def _workflow_of_call(request: Request) -> str:
    kind, _, name = request.thing.partition(" ")
    return name if kind == "workflow" else ""


def _may_have_others(state: State, tenant: str, request: Request) -> bool:
    """A call has the subjects of its inputs, and none of their items. Events and what is sent along may be anything."""
    if request.operation == "putValue":
        return False
    workflow = state.workflows.get(key_of(tenant, _workflow_of_call(request)))
    if workflow is None:
        return True
    known = [state.definitions[each.plan] for each in workflow.versions]
    return any("for_each" in each.plan.step_types and has_item_subjects(each.payload) for each in known)


def may_read(leader: Coordinator, workflow_id: str | None) -> bool:
    """May the caller read the executions of a workflow? None: kept values."""
    return leader.rights.may(Permission.READ, TENANT if workflow_id is None else workflow_of(workflow_id))


async def traces_of(
    leader: Coordinator, tenant: str, digest: bytes, after: bytes, limit: int
) -> tuple[list[Trace], bytes | None]:
    """What up to `limit` rows behind `after` lead to, oldest first, and where to go on. Raises Unavailable."""
    rows, limit = leader.state.key_rows, min(limit, rows_at_once_max)
    ids = rows.about(digest, after=after, limit=limit)
    named = {id[:ROW_BYTES] for id in ids}
    traces: dict[bytes, Trace] = {}
    left, seen = ids[::-1], set[bytes]()
    while left:  # as `KeyRows.reached`, in turns: a batch may feed any number of sub-workflows
        id = left.pop()
        row = rows.get(id) if id not in seen else None
        owner = row if row is None or len(id) == ROW_BYTES else rows.owner(id)
        if row is None or owner is None or row.tenant != tenant:
            continue
        base, is_named = id[:ROW_BYTES], digest in digests_in(row.subjects)
        if is_named and base not in named:  # it is on another page
            continue
        seen.add(id)
        left += rows.fed_by(id, row)
        trace = traces[base] = traces.get(base) or _trace(leader, base, owner, digest)
        if is_named and not trace.is_hidden:
            trace.is_barred |= row.is_barred
            trace.classes |= _times(leader, owner, tuple(row.parts))
        if len(seen) % rows_at_once_max == 0:
            await asyncio.sleep(0)
    await _look_in_history(leader, [each for each in traces.values() if each.execution])
    return [traces[id] for id in sorted(traces)], _behind(ids[-1]) if len(ids) == limit else None


def _behind(id: bytes) -> bytes:
    """Where the rows of its execution end."""
    return id[:ROW_BYTES] + LAST[ROW_BYTES:]


def _trace(leader: Coordinator, id: bytes, row: KeyRow, digest: bytes) -> Trace:
    state = leader.state
    request = call_of(state, id, row)
    workflow = row.workflow if request is None else _workflow_of_call(request)
    if not may_read(leader, None if row.kept and not workflow else workflow):
        return Trace(id, is_hidden=True)
    trace = Trace(
        id,
        execution=execution_of(id, row),
        kept=row.kept,
        workflow=workflow,
        since=row.ended,
        classes=_times(leader, row, row.classes),
        erased=row.erased,
        hosts=row.hosts,
        is_shared=whose(state.key_rows, id, digest) != "own",
    )
    if request is not None:
        trace.is_call, trace.presence, trace.since = True, "live", request.at
        trace.classes = dict.fromkeys(row.classes, 0.0)
        trace.is_shared |= _may_have_others(state, row.tenant, request)
    elif row.kept:
        if row.users and (entry := kept_values(state).get((row.tenant, row.kept))) is not None:
            trace.presence, trace.since = "live", entry.changed_at
    elif (x := state.executions.get(trace.execution)) is not None:
        trace.presence, trace.since = "live", x.created_at
        trace.letters = sum(1 for _ in state.deadletters.of_execution(x.id))
    elif (ended := leader.stores.ended_in_memory(trace.execution)) is not None:
        trace.presence, trace.since = "ended", ended.execution.created_at
    return trace


def _times(leader: Coordinator, row: KeyRow, names: tuple[str, ...]) -> dict[str, float]:
    times = dict.fromkeys(names, 0.0)
    for name in () if row.users else names:
        known = leader.state.classes.named(row.tenant, name)
        if known is not None and known.keep_s is not None:
            times[name] = row.ended + known.keep_s
    return times


async def _look_in_history(leader: Coordinator, traces: list[Trace]) -> None:
    missing = [each for each in traces if each.presence == "in_backups"]
    if not missing:
        return
    ids = [each.execution for each in missing]
    found = await leader.stores.read_history(lambda history: history.accepted_at(ids))
    for trace in missing:
        if trace.execution in found:
            trace.presence, trace.since = "ended", found[trace.execution]
        else:
            check_history(leader)


def check_history(leader: Coordinator) -> None:
    """Raises Unavailable where an answer would lack executions without saying so."""
    if not leader.history_complete:
        raise Unavailable("the leader copies the history from another node; ask again in a moment")
