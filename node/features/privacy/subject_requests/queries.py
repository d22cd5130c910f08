"""Leader queries about a person's data. Responses are limited in size, and never contain decrypted values."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import acting_as, current_caller, person_of
from node.authorization.evaluator import TENANT, PolicyResource
from node.authorization.permissions import Permission
from node.cluster.payloads.value_crypto import callers_tenant
from node.cluster.rpc.queries import Query
from node.coordinator.run.approvals.decisions import names_of_login
from node.coordinator.state.audit.audit_records import record_of
from node.errors import Forbidden, NotFound, RequestInvalid
from node.features.audit.moves.reader import MovedRecords
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.key_release import recorded_reads_of
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.state import ClassifiedDataRead
from node.features.privacy.subject_requests.execution_values import (
    ExecutionValues,
    LocatedValue,
    has_item_subjects,
    kv_table,
    located_values_of,
)
from node.features.privacy.subject_requests.locations import (
    DataLocation,
    Ownership,
    change_request_of,
    find_locations,
    may_read,
    ownership_of,
    require_complete_history,
)
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator
    from node.coordinator.state.executions.execution import Execution
    from node.language.messages import ControlPlan

answer_bytes_max: Final = 4 * 1024 * 1024
"""The size limit for the values in one response. A response always has at least one value."""
reads_max: Final = 1000
"""The maximum number of reads that are reported for one execution."""
_VALUE_OVERHEAD_BYTES: Final = 500  # added per value, which also limits the number of tiny ones
_KV_PAGE_SIZE: Final = 100
_RECORDS_PAGE_SIZE: Final = 2000
_METHOD: Final = "engine.people"


class DataLocationPage(Struct, frozen=True, array_like=True):
    """One page of data locations. `after` requests the next page, and is None at the end.

    A location that several key rows feed may appear on several pages.
    """

    items: list[DataLocation]
    after: Plain | None


class GetDataLocations(Query[DataLocationPage], frozen=True, tag=1):
    """Returns one page of the locations of a data subject's data. See `find_locations`."""

    method = _METHOD
    allowed_callers = "any node"
    digest: Plain
    after: Plain
    limit: int

    async def execute(self, leader: Coordinator) -> DataLocationPage:
        return DataLocationPage(
            *await find_locations(leader, callers_tenant(), self.digest, self.after, self.limit)
        )


class GetRowOwnership(Query[list[Ownership]], frozen=True, tag=2):
    """Returns, for each key row, whether it is about the data subject, about others, or both."""

    method = _METHOD
    allowed_callers = "any node"
    digest: Plain
    rows: list[Plain]

    async def execute(self, leader: Coordinator) -> list[Ownership]:
        return [ownership_of(key_rows_of(leader.state), id, self.digest) for id in self.rows]


class ExecutionValuesPage(Struct, frozen=True, array_like=True):
    """The values of the first few requested executions.

    If the last one is incomplete, `skip` is the number of its values returned so far. Otherwise it is 0.
    """

    items: list[ExecutionValues]
    skip: int = 0


class GetExecutionValues(Query[ExecutionValuesPage], frozen=True, tag=3):
    """Returns the values of these executions, except the first `skip` values of the first one."""

    method = _METHOD
    allowed_callers = "any node"
    ids: list[str]
    skip: int = 0

    async def execute(self, leader: Coordinator) -> ExecutionValuesPage:
        found: list[ExecutionValues] = []
        size = 0
        for id in self.ids:
            if size >= answer_bytes_max // 4:  # so that few executions span two pages
                break
            await asyncio.sleep(0)
            try:
                with acting_as(None):  # policies for `data:manage` do not refer to workflows
                    x, plan = await leader.executions.live_or_ended(id)
            except NotFound:
                found.append(ExecutionValues(id))
                continue
            if x.tenant != callers_tenant() or not may_read(leader, x.workflow_id):
                found.append(ExecutionValues(id, is_hidden=x.tenant == callers_tenant()))
                continue
            skip = 0 if found else self.skip
            pieces: list[LocatedValue] = []
            status, has_unnamed = x.status or "running", await _has_unrecorded_subjects(leader, x, plan)
            if x.plan != plan.hash:  # it was migrated meanwhile
                plan = leader.state.definitions[x.plan].plan
            found.append(
                ExecutionValues(
                    id, False, x.number, x.workflow_id, status, x.finished_at, pieces, has_unnamed
                )
            )
            for piece in islice(
                located_values_of(x, plan, leader.state.deadletters.of_execution(id)), skip, None
            ):
                if size >= answer_bytes_max:
                    return ExecutionValuesPage(found, skip + len(pieces))
                pieces.append(piece)
                size += len(piece.value) + _VALUE_OVERHEAD_BYTES
        return ExecutionValuesPage(found)


async def _has_unrecorded_subjects(leader: Coordinator, x: Execution, plan: ControlPlan) -> bool:
    row = (
        key_rows_of(leader.state).get(x.key_rows[0]) if x.key_rows and "for_each" in plan.step_types else None
    )
    return (
        row is not None and not row.inner and has_item_subjects(await leader.definitions.fetch_plan(x.plan))
    )


class ListExecutionIds(Query[tuple[list[tuple[str, str]], str | None]], frozen=True, tag=4):
    """Returns a page of (execution id, workflow) pairs and a cursor, newest first, including hidden executions."""

    method = _METHOD
    allowed_callers = "any node"
    workflow: str | None
    cursor: str | None
    limit: int

    async def execute(self, leader: Coordinator) -> tuple[list[tuple[str, str]], str | None]:
        require_complete_history(leader)
        caller = current_caller()
        with acting_as(caller and replace(caller, permission="")):
            page = await leader.executions.page(workflow=self.workflow, cursor=self.cursor, limit=self.limit)
        return [(each.id, each.workflow_id) for each in page.items], page.cursor


class GetKvValues(Query[list[LocatedValue]], frozen=True, tag=5):
    """Returns the key-value entries after a key, or an empty list if the caller may not read them."""

    method = _METHOD
    allowed_callers = "any node"
    after: str

    async def execute(self, leader: Coordinator) -> list[LocatedValue]:
        if not may_read(leader, None):
            return []
        values = kv_table(leader.state)
        found = values.page(callers_tenant(), prefix="", after=self.after, limit=_KV_PAGE_SIZE)
        return [LocatedValue("kept", key, entry.value, at=entry.changed_at) for key, entry in found]


class GetValueByKeyRow(Query[list[LocatedValue]], frozen=True, tag=9):
    """Returns the key-value entry or the change request body that belongs to a key row.

    The lookup uses the row, because the entry's key may hold another person's data by now.
    """

    method = _METHOD
    allowed_callers = "any node"
    row: Plain

    async def execute(self, leader: Coordinator) -> list[LocatedValue]:
        row = key_rows_of(leader.state).get(self.row)
        if row is None or row.tenant != callers_tenant():
            return []
        if (request := change_request_of(leader.state, self.row, row)) is not None:
            return [LocatedValue("call", request.target, request.encrypted_body, at=request.at)]
        entry = kv_table(leader.state).get((row.tenant, row.kept)) if row.users else None
        return [] if entry is None else [LocatedValue("kept", row.kept, entry.value, at=entry.changed_at)]


class RetentionPeriods(Struct, frozen=True, array_like=True):
    """The retention period of the history, and the retention period and description of each data class."""

    history_s: float
    classes: dict[str, tuple[float | None, str]]


class AuthorizeExport(Query[RetentionPeriods], frozen=True, tag=6):
    """Checks that the caller may read these data classes, and returns their retention periods.

    Raises Forbidden if any class, or data that only a legal hold retains, would be masked. Raises RequestInvalid if a
    required reason is missing.
    """

    method = _METHOD
    allowed_callers = "any node"
    classes: list[str]
    is_barred: bool = False

    async def execute(self, leader: Coordinator) -> RetentionPeriods:
        caller = current_caller()

        def may(permission: Permission, thing: PolicyResource) -> bool:
            # as in `release_keys`, an approval grants no access to a data class
            with acting_as(caller and replace(caller, agreed=())):
                return leader.authorizer.may(permission, thing)

        if forbidden := [
            name for name in self.classes if not may(Permission.DATA_READ, PolicyResource("Class", name))
        ]:
            raise Forbidden(
                f"the export would omit the class {', '.join(forbidden)}, which you may not read: you need "
                f'data:read on Class::"{forbidden[0]}"'
            )
        if self.is_barred and not may(Permission.DATA_HELD, TENANT):
            raise Forbidden(
                "the export would omit data that is retained only because of a legal hold: you need a rule "
                "that permits data:held"
            )
        named = {name: CLASSES.of(leader.state).named(callers_tenant(), name) for name in self.classes}
        known = {name: each for name, each in named.items() if each is not None}
        needing_reason = [name for name, each in known.items() if each.needs_reason]
        if needing_reason and caller is not None and not caller.reason:
            raise RequestInvalid(
                f"you must give a reason to read the class {', '.join(needing_reason)}",
                code="reason_needed",
                status=403,
            )
        times = {name: (each.keep_s, each.about) for name, each in known.items()}
        return RetentionPeriods(leader.settings.history_keep_s, times)


class GetDataReads(Query[list[list[ClassifiedDataRead]]], frozen=True, tag=8):
    """Returns who has read the values of the first few key rows (at least one), newest first.

    Each list has at most `reads_max` + 1 entries.
    """

    method = _METHOD
    allowed_callers = "any node"
    rows: list[Plain]

    async def execute(self, leader: Coordinator) -> list[list[ClassifiedDataRead]]:
        require_complete_history(leader)
        found: list[list[ClassifiedDataRead]] = []
        for id in self.rows:
            row = key_rows_of(leader.state).get(id)
            is_there = row is not None and row.tenant == callers_tenant()
            found.append(await recorded_reads_of(leader, id, reads_max + 1) if is_there else [])
            if sum(map(len, found)) >= reads_max:
                break
        return found


class LoginRecordPage(Struct, frozen=True, array_like=True):
    """Audit records in canonical form, newest first. `below` requests the next page, and is 0 at the end."""

    items: list[Plain]
    below: int


class GetLoginRecords(Query[LoginRecordPage], frozen=True, tag=7):
    """Returns the audit records of a login, under any of its names. An `of_tenant` of None means all tenants."""

    method = _METHOD
    allowed_callers = "any node"
    login: str
    of_tenant: str | None
    below: int = (1 << 63) - 1

    async def execute(self, leader: Coordinator) -> LoginRecordPage:
        require_complete_history(leader)
        await leader.singleton(AuditLog).head()
        # common to all its names
        audit_filter = AuditRecordFilter(tenant=self.of_tenant, who=self.login.rpartition(":")[2])
        texts, more = await leader.singleton(MovedRecords).newest(
            audit_filter, below=self.below, limit=_RECORDS_PAGE_SIZE
        )
        callers = [record_of(text).who for text in texts]
        matching = {
            who for who in set(callers) if self.login in names_of_login(who) | names_of_login(person_of(who))
        }
        return LoginRecordPage(
            [text for text, who in zip(texts, callers, strict=True) if who in matching], more or 0
        )
