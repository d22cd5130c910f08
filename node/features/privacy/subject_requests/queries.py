"""What the leader is asked about a person's data. Each answer is bounded, and has values only as they are stored."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.evaluator import TENANT, PolicyResource
from node.authorization.permissions import Permission
from node.caller import acting_as, current_caller, person_of
from node.cluster.payloads.value_crypto import callers_tenant
from node.cluster.rpc.queries import Query
from node.coordinator.audit_log.record_filter import AuditRecordFilter
from node.coordinator.leader.security.key_release import ClassifiedDataRead, recorded_reads_of
from node.coordinator.run.approvals.decisions import names_of_login
from node.coordinator.state.audit.audit_records import record_of
from node.errors import Forbidden, NotFound, RequestInvalid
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
    from node.coordinator.state.state import Execution
    from node.language.messages import ControlPlan

answer_bytes_max: Final = 4 * 1024 * 1024
"""Of values in one answer, which has one at least."""
reads_max: Final = 1000
"""That are told of one execution."""
_VALUE_OVERHEAD_BYTES: Final = 500  # counted for each, so that tiny ones are bounded too
_KV_PAGE_SIZE: Final = 100
_RECORDS_PAGE_SIZE: Final = 2000
_METHOD: Final = "engine.people"


class DataLocationPage(Struct, frozen=True, array_like=True):
    """`after` asks for what follows; None: nothing does. What several rows feed may be on several pages."""

    items: list[DataLocation]
    after: Plain | None


class GetDataLocations(Query[DataLocationPage], frozen=True, tag=1):
    """See `traces_of`."""

    method = _METHOD
    asked_by = "any node"
    digest: Plain
    after: Plain
    limit: int

    async def execute(self, leader: Coordinator) -> DataLocationPage:
        return DataLocationPage(
            *await find_locations(leader, callers_tenant(), self.digest, self.after, self.limit)
        )


class GetRowOwnership(Query[list[Ownership]], frozen=True, tag=2):
    """Of each row."""

    method = _METHOD
    asked_by = "any node"
    digest: Plain
    rows: list[Plain]

    async def execute(self, leader: Coordinator) -> list[Ownership]:
        return [ownership_of(leader.state.key_rows, id, self.digest) for id in self.rows]


class ExecutionValuesPage(Struct, frozen=True, array_like=True):
    """Of the first executions that were asked for. `skip`: the last one has more pieces than so many; 0: it has not."""

    items: list[ExecutionValues]
    skip: int = 0


class GetExecutionValues(Query[ExecutionValuesPage], frozen=True, tag=3):
    """The values of these executions, but for the first `skip` pieces of the first one."""

    method = _METHOD
    asked_by = "any node"
    ids: list[str]
    skip: int = 0

    async def execute(self, leader: Coordinator) -> ExecutionValuesPage:
        found: list[ExecutionValues] = []
        size = 0
        for id in self.ids:
            if size >= answer_bytes_max // 4:  # so that few are cut in two
                break
            await asyncio.sleep(0)
            try:
                with acting_as(None):  # rules about `data:manage` say nothing of workflows
                    x, plan = await leader.live_or_ended(id)
            except NotFound:
                found.append(ExecutionValues(id))
                continue
            if x.tenant != callers_tenant() or not may_read(leader, x.workflow_id):
                found.append(ExecutionValues(id, is_hidden=x.tenant == callers_tenant()))
                continue
            skip = 0 if found else self.skip
            pieces: list[LocatedValue] = []
            status, has_unnamed = x.status or "running", await _has_unrecorded_subjects(leader, x, plan)
            if x.plan != plan.hash:  # it has migrated meanwhile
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
    row = leader.state.key_rows.get(x.key_rows[0]) if x.key_rows and "for_each" in plan.step_types else None
    return row is not None and not row.inner and has_item_subjects(await leader.fetch_plan(x.plan))


class ListExecutionIds(Query[tuple[list[tuple[str, str]], str | None]], frozen=True, tag=4):
    """(id, workflow) of the tenant's executions, newest first, hidden ones too; and where to go on."""

    method = _METHOD
    asked_by = "any node"
    workflow: str | None
    cursor: str | None
    limit: int

    async def execute(self, leader: Coordinator) -> tuple[list[tuple[str, str]], str | None]:
        require_complete_history(leader)
        caller = current_caller()
        with acting_as(caller and replace(caller, asks="")):
            page = await leader.list(workflow=self.workflow, cursor=self.cursor, limit=self.limit)
        return [(each.id, each.workflow_id) for each in page.items], page.cursor


class GetKvValues(Query[list[LocatedValue]], frozen=True, tag=5):
    """Some kept values behind a key. None for a caller who may read none."""

    method = _METHOD
    asked_by = "any node"
    after: str

    async def execute(self, leader: Coordinator) -> list[LocatedValue]:
        if not may_read(leader, None):
            return []
        values = kv_table(leader.state)
        found = values.page(callers_tenant(), prefix="", after=self.after, limit=_KV_PAGE_SIZE)
        return [LocatedValue("kept", key, entry.value, at=entry.changed_at) for key, entry in found]


class GetValueByKeyRow(Query[list[LocatedValue]], frozen=True, tag=9):
    """The kept value or waiting call that a trace has led to. By its row: the key may be another person's by now."""

    method = _METHOD
    asked_by = "any node"
    row: Plain

    async def execute(self, leader: Coordinator) -> list[LocatedValue]:
        row = leader.state.key_rows.get(self.row)
        if row is None or row.tenant != callers_tenant():
            return []
        if (request := change_request_of(leader.state, self.row, row)) is not None:
            return [LocatedValue("call", request.target, request.encrypted_body, at=request.at)]
        entry = kv_table(leader.state).get((row.tenant, row.kept)) if row.users else None
        return [] if entry is None else [LocatedValue("kept", row.kept, entry.value, at=entry.changed_at)]


class RetentionPeriods(Struct, frozen=True, array_like=True):
    """How long things are kept after the end of an execution: its history, and each class with what is said of it."""

    history_s: float
    classes: dict[str, tuple[float | None, str]]


class AuthorizeExport(Query[RetentionPeriods], frozen=True, tag=6):
    """Raises Forbidden where the caller would get masks for these classes, or for what is barred."""

    method = _METHOD
    asked_by = "any node"
    classes: list[str]
    is_barred: bool = False

    async def execute(self, leader: Coordinator) -> RetentionPeriods:
        caller = current_caller()

        def may(permission: Permission, thing: PolicyResource) -> bool:
            with acting_as(
                caller and replace(caller, agreed=())
            ):  # as `unlock` judges: no agreement opens a class
                return leader.authorizer.may(permission, thing)

        if forbidden := [
            name for name in self.classes if not may(Permission.DATA_READ, PolicyResource("Class", name))
        ]:
            raise Forbidden(
                f"the export would lack the class {', '.join(forbidden)}, which you may not see: that takes "
                f'data:read on Class::"{forbidden[0]}"'
            )
        if self.is_barred and not may(Permission.DATA_HELD, TENANT):
            raise Forbidden(
                "the export would lack data that is kept only because of a hold: a rule has to permit data:held"
            )
        named = {name: leader.state.classes.named(callers_tenant(), name) for name in self.classes}
        known = {name: each for name, each in named.items() if each is not None}
        needing_reason = [name for name, each in known.items() if each.needs_reason]
        if needing_reason and caller is not None and not caller.reason:
            raise RequestInvalid(
                f"the class {', '.join(needing_reason)} is shown only to who says why",
                code="reason_needed",
                status=403,
            )
        times = {name: (each.keep_s, each.about) for name, each in known.items()}
        return RetentionPeriods(leader.settings.history_keep_s, times)


class GetDataReads(Query[list[list[ClassifiedDataRead]]], frozen=True, tag=8):
    """For the first of these rows, one at least: who has seen their values, newest first; up to `reads_max` and one."""

    method = _METHOD
    asked_by = "any node"
    rows: list[Plain]

    async def execute(self, leader: Coordinator) -> list[list[ClassifiedDataRead]]:
        require_complete_history(leader)
        found: list[list[ClassifiedDataRead]] = []
        for id in self.rows:
            row = leader.state.key_rows.get(id)
            is_there = row is not None and row.tenant == callers_tenant()
            found.append(await recorded_reads_of(leader, id, reads_max + 1) if is_there else [])
            if sum(map(len, found)) >= reads_max:
                break
        return found


class LoginRecordPage(Struct, frozen=True, array_like=True):
    """Canonical texts, newest first. `below` asks for what follows; 0: nothing does."""

    items: list[Plain]
    below: int


class GetLoginRecords(Query[LoginRecordPage], frozen=True, tag=7):
    """What the audit log has of a login, by any of its names. `of_tenant` None: in all."""

    method = _METHOD
    asked_by = "any node"
    login: str
    of_tenant: str | None
    below: int = (1 << 63) - 1

    async def execute(self, leader: Coordinator) -> LoginRecordPage:
        require_complete_history(leader)
        await leader.audit_log.head()
        audit_filter = AuditRecordFilter(
            tenant=self.of_tenant, who=self.login.rpartition(":")[2]
        )  # in each of its names
        texts, more = await leader.audit_log.newest(audit_filter, below=self.below, limit=_RECORDS_PAGE_SIZE)
        callers = [record_of(text).who for text in texts]
        matching = {
            who for who in set(callers) if self.login in names_of_login(who) | names_of_login(person_of(who))
        }
        return LoginRecordPage(
            [text for text, who in zip(texts, callers, strict=True) if who in matching], more or 0
        )
