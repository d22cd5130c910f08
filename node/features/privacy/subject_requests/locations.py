"""Finds where a data subject's data is, from the subject's digest and the key rows. Nothing is decrypted."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct

from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.state.auth.change_requests import ChangeRequest
from node.coordinator.state.state import State
from node.errors import Unavailable
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.key_rows import LAST, KeyRows, execution_of, key_rows_of
from node.features.privacy.subject_requests.execution_values import has_item_subjects, kv_table
from node.values.classified_format import ROW_BYTES, key_scope_of
from node.values.data_subjects import split_digests
from node.values.fields import Plain
from node.values.key_row_format import KeyRow

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

rows_per_query_max: Final = 250
"""The maximum number of key rows in one query, which takes about 5 ms of the leader's event loop."""

Ownership = Literal["own", "shared", "other"]
LocationKind = Literal["execution", "kept_value", "call"]
Presence = Literal["live", "ended", "in_backups"]


class DataLocation(Struct, array_like=True, gc=False):
    """An execution, key-value entry or change request that has data about the person.

    If it is hidden from the caller, only `row` and `is_hidden` are set.
    """

    row: Plain
    is_hidden: bool = False
    execution: str = ""
    kept: str = ""
    workflow: str = ""
    presence: Presence = "in_backups"
    since: float = 0.0  # the start time, or the end time if it is only in backups
    # data class -> expiry time; 0 if no retention period is set or has started
    classes: dict[str, float] = {}
    erased: dict[str, int] = {}
    hosts: tuple[str, ...] = ()
    letters: int = 0
    is_shared: bool = False
    is_barred: bool = False
    is_call: bool = False  # `kept` is the id of a change request

    @property
    def kind(self) -> LocationKind:
        """The kind of location, as the API names it."""
        return "execution" if self.execution else "call" if self.is_call else "kept_value"


def ownership_of(rows: KeyRows, id: bytes, digest: bytes) -> Ownership:
    """Return whether a key row is about the person with this digest, about others, or shared.

    An execution that only contains the person's loop item or sub-workflow may contain anyone else's data too. Items and
    sub-workflows also inherit the subjects of their enclosing execution, so the items of a batch do not count as its
    sender's own data.
    """
    row = rows.get(id)
    if row is None:
        return "other"
    if digest not in split_digests(row.subjects):
        is_batch = len(id) == ROW_BYTES and bool(row.inner)  # a batch lists only some of its people
        return "shared" if is_batch or digest in split_digests(row.inner) else "other"
    enclosing = [(id, row)]
    for each_id, each in enclosing:
        if digest in split_digests(each.subjects):
            if each.is_shared or _has_items_about_others(rows, each_id, each):
                return "shared"
            outer = each.feeds + each.former_feeds
            enclosing += [(fed, found) for fed in outer if (found := rows.get(fed)) is not None]
        elif each.erased and not each.subjects and row.subjects != digest:
            return "shared"  # it is no longer known which subjects came from the erased row
    return "own"


def _has_items_about_others(rows: KeyRows, id: bytes, row: KeyRow) -> bool:
    """Return whether an execution has loop items whose data subjects differ from its own.

    One such item is enough: a batch with a single recipient is still not the sender's own data. The row is not shared,
    so it has few item rows.
    """
    return len(id) == ROW_BYTES and any(item.subjects != row.subjects for _, item in rows.items(id))


def change_request_of(state: State, id: bytes, row: KeyRow) -> ChangeRequest | None:
    """Return the change request whose body is encrypted under this key row, or None."""
    number = row.kept.removeprefix("rq-")
    is_number = number.isascii() and number.isdigit()
    request = state.requests.get((row.tenant, int(number))) if is_number else None
    key_scope = key_scope_of(request.encrypted_body) if request is not None else None
    return request if key_scope is not None and key_scope.row == id else None


def _workflow_of_request(request: ChangeRequest) -> str:
    kind, _, name = request.thing.partition(" ")
    return name if kind == "workflow" else ""


def _may_have_others(state: State, tenant: str, request: ChangeRequest) -> bool:
    """Return whether a change request may contain data about other people.

    It records the subjects of its inputs, but not those of loop items. Events and inline workflows may contain
    anything.
    """
    if request.operation == "putValue":
        return False
    workflow = state.workflows.get(key_of(tenant, _workflow_of_request(request)))
    if workflow is None:
        return True
    known = [state.definitions[each.plan] for each in workflow.versions]
    return any("for_each" in each.plan.step_types and has_item_subjects(each.payload) for each in known)


def may_read(leader: Coordinator, workflow_id: str | None) -> bool:
    """Return whether the caller may read the executions of a workflow, or the key-value store if it is None."""
    return leader.authorizer.may(Permission.READ, TENANT if workflow_id is None else workflow_of(workflow_id))


async def find_locations(
    leader: Coordinator, tenant: str, digest: bytes, after: bytes, limit: int
) -> tuple[list[DataLocation], bytes | None]:
    """Return the locations for up to `limit` key rows after `after`, oldest first, and the next cursor.

    Raises Unavailable.
    """
    rows, limit = key_rows_of(leader.state), min(limit, rows_per_query_max)
    ids = rows.ids_for_subject(digest, after=after, limit=limit)
    named = {id[:ROW_BYTES] for id in ids}
    locations: dict[bytes, DataLocation] = {}
    pending, seen = ids[::-1], set[bytes]()
    # Like `KeyRows.reachable_from`, but yields to the event loop: a batch may feed any number of sub-workflows.
    while pending:
        id = pending.pop()
        row = rows.get(id) if id not in seen else None
        owner = row if row is None or len(id) == ROW_BYTES else rows.owner(id)
        if row is None or owner is None or row.tenant != tenant:
            continue
        base, is_named = id[:ROW_BYTES], digest in split_digests(row.subjects)
        if is_named and base not in named:  # it is on another page
            continue
        seen.add(id)
        pending += rows.fed_by(id, row)
        location = locations[base] = locations.get(base) or _location_of(leader, base, owner, digest)
        if is_named and not location.is_hidden:
            location.is_barred |= row.is_barred
            location.classes |= _expiry_times(leader, owner, tuple(row.parts))
        if len(seen) % rows_per_query_max == 0:
            await asyncio.sleep(0)
    await _look_in_history(leader, [each for each in locations.values() if each.execution])
    return [locations[id] for id in sorted(locations)], _last_row_id(ids[-1]) if len(ids) == limit else None


def _last_row_id(id: bytes) -> bytes:
    """Return the highest row id that can belong to the same execution."""
    return id[:ROW_BYTES] + LAST[ROW_BYTES:]


def _location_of(leader: Coordinator, id: bytes, row: KeyRow, digest: bytes) -> DataLocation:
    state = leader.state
    request = change_request_of(state, id, row)
    workflow = row.workflow if request is None else _workflow_of_request(request)
    if not may_read(leader, None if row.kept and not workflow else workflow):
        return DataLocation(id, is_hidden=True)
    location = DataLocation(
        id,
        execution=execution_of(id, row),
        kept=row.kept,
        workflow=workflow,
        since=row.ended,
        classes=_expiry_times(leader, row, row.classes),
        erased=row.erased,
        hosts=row.hosts,
        is_shared=ownership_of(key_rows_of(state), id, digest) != "own",
    )
    if request is not None:
        location.is_call, location.presence, location.since = True, "live", request.at
        location.classes = dict.fromkeys(row.classes, 0.0)
        location.is_shared |= _may_have_others(state, row.tenant, request)
    elif row.kept:
        if row.users and (entry := kv_table(state).get((row.tenant, row.kept))) is not None:
            location.presence, location.since = "live", entry.changed_at
    elif (x := state.executions.get(location.execution)) is not None:
        location.presence, location.since = "live", x.created_at
        location.letters = sum(1 for _ in state.deadletters.of_execution(x.id))
    elif (ended := leader.stores.ended_in_memory(location.execution)) is not None:
        location.presence, location.since = "ended", ended.execution.created_at
    return location


def _expiry_times(leader: Coordinator, row: KeyRow, names: tuple[str, ...]) -> dict[str, float]:
    times = dict.fromkeys(names, 0.0)
    for name in () if row.users else names:
        known = CLASSES.of(leader.state).named(row.tenant, name)
        if known is not None and known.keep_s is not None:
            times[name] = row.ended + known.keep_s
    return times


async def _look_in_history(leader: Coordinator, locations: list[DataLocation]) -> None:
    missing = [each for each in locations if each.presence == "in_backups"]
    if not missing:
        return
    ids = [each.execution for each in missing]
    found = await leader.stores.read_history(lambda history: history.accepted_at(ids))
    for location in missing:
        if location.execution in found:
            location.presence, location.since = "ended", found[location.execution]
        else:
            require_complete_history(leader)


def require_complete_history(leader: Coordinator) -> None:
    """Raise Unavailable while the leader's history is incomplete, so that no response silently omits executions."""
    if not leader.history_complete:
        raise Unavailable("the leader is still copying the history from another node; try again in a moment")
