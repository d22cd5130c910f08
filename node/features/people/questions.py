"""What the leader is asked about a person's data. Each answer is bounded, and has values only as they are stored."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.caller import acting_as, current_caller, person_of
from node.cluster.payloads.opening import callers_tenant
from node.cluster.questions import Question
from node.coordinator.audit_log.wanted import Wanted
from node.coordinator.leader.unlocking import Read, reads_of
from node.coordinator.run.decisions import names_of_login
from node.coordinator.state.audit_records import record_of
from node.errors import Forbidden, NotFound, RequestInvalid
from node.features.people.holdings import Holding, Piece, has_item_subjects, kept_values, pieces_of
from node.features.people.traces import Trace, Whose, call_of, check_history, may_read, traces_of, whose
from node.rights.judge import TENANT, Thing
from node.rights.permissions import Permission
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator
    from node.coordinator.state.state import Execution
    from workflow.messages import ControlPlan

answer_bytes_max: Final = 4 * 1024 * 1024
"""Of values in one answer, which has one at least."""
reads_max: Final = 1000
"""That are told of one execution."""
_PIECE_BYTES: Final = 500  # counted for each, so that tiny ones are bounded too
_KEPT_AT_ONCE: Final = 100
_RECORDS_AT_ONCE: Final = 2000
_METHOD: Final = "engine.people"


class Traces(Struct, frozen=True, array_like=True):
    """`after` asks for what follows; None: nothing does. What several rows feed may be on several pages."""

    items: list[Trace]
    after: Plain | None


class GetTraces(Question[Traces], frozen=True, tag=1):
    """See `traces_of`."""

    method = _METHOD
    asked_by = "any node"
    digest: Plain
    after: Plain
    limit: int

    async def answer(self, leader: Coordinator) -> Traces:
        return Traces(*await traces_of(leader, callers_tenant(), self.digest, self.after, self.limit))


class GetWhose(Question[list[Whose]], frozen=True, tag=2):
    """Of each row."""

    method = _METHOD
    asked_by = "any node"
    digest: Plain
    rows: list[Plain]

    async def answer(self, leader: Coordinator) -> list[Whose]:
        return [whose(leader.state.key_rows, id, self.digest) for id in self.rows]


class Holdings(Struct, frozen=True, array_like=True):
    """Of the first executions that were asked for. `skip`: the last one has more pieces than so many; 0: it has not."""

    items: list[Holding]
    skip: int = 0


class GetHoldings(Question[Holdings], frozen=True, tag=3):
    """The values of these executions, but for the first `skip` pieces of the first one."""

    method = _METHOD
    asked_by = "any node"
    ids: list[str]
    skip: int = 0

    async def answer(self, leader: Coordinator) -> Holdings:
        found: list[Holding] = []
        size = 0
        for id in self.ids:
            if size >= answer_bytes_max // 4:  # so that few are cut in two
                break
            await asyncio.sleep(0)
            try:
                with acting_as(None):  # rules about `data:manage` say nothing of workflows
                    x, plan = await leader.live_or_ended(id)
            except NotFound:
                found.append(Holding(id))
                continue
            if x.tenant != callers_tenant() or not may_read(leader, x.workflow_id):
                found.append(Holding(id, is_hidden=x.tenant == callers_tenant()))
                continue
            skip = 0 if found else self.skip
            pieces: list[Piece] = []
            status, has_unnamed = x.status or "running", await _has_unnamed(leader, x, plan)
            if x.plan != plan.hash:  # it has migrated meanwhile
                plan = leader.state.definitions[x.plan].plan
            found.append(
                Holding(id, False, x.number, x.workflow_id, status, x.finished_at, pieces, has_unnamed)
            )
            for piece in islice(pieces_of(x, plan, leader.state.deadletters.of_execution(id)), skip, None):
                if size >= answer_bytes_max:
                    return Holdings(found, skip + len(pieces))
                pieces.append(piece)
                size += len(piece.value) + _PIECE_BYTES
        return Holdings(found)


async def _has_unnamed(leader: Coordinator, x: Execution, plan: ControlPlan) -> bool:
    row = leader.state.key_rows.get(x.key_rows[0]) if x.key_rows and "for_each" in plan.step_types else None
    return row is not None and not row.inner and has_item_subjects(await leader.fetch_plan(x.plan))


class ListIds(Question[tuple[list[tuple[str, str]], str | None]], frozen=True, tag=4):
    """(id, workflow) of the tenant's executions, newest first, hidden ones too; and where to go on."""

    method = _METHOD
    asked_by = "any node"
    workflow: str | None
    cursor: str | None
    limit: int

    async def answer(self, leader: Coordinator) -> tuple[list[tuple[str, str]], str | None]:
        check_history(leader)
        caller = current_caller()
        with acting_as(caller and replace(caller, asks="")):
            page = await leader.list(workflow=self.workflow, cursor=self.cursor, limit=self.limit)
        return [(each.id, each.workflow_id) for each in page.items], page.cursor


class GetKept(Question[list[Piece]], frozen=True, tag=5):
    """Some kept values behind a key. None for a caller who may read none."""

    method = _METHOD
    asked_by = "any node"
    after: str

    async def answer(self, leader: Coordinator) -> list[Piece]:
        if not may_read(leader, None):
            return []
        values = kept_values(leader.state)
        found = values.page(callers_tenant(), prefix="", after=self.after, limit=_KEPT_AT_ONCE)
        return [Piece("kept", key, entry.value, at=entry.changed_at) for key, entry in found]


class GetOfRow(Question[list[Piece]], frozen=True, tag=9):
    """The kept value or waiting call that a trace has led to. By its row: the key may be another person's by now."""

    method = _METHOD
    asked_by = "any node"
    row: Plain

    async def answer(self, leader: Coordinator) -> list[Piece]:
        row = leader.state.key_rows.get(self.row)
        if row is None or row.tenant != callers_tenant():
            return []
        if (request := call_of(leader.state, self.row, row)) is not None:
            return [Piece("call", request.target, request.sealed, at=request.at)]
        entry = kept_values(leader.state).get((row.tenant, row.kept)) if row.users else None
        return [] if entry is None else [Piece("kept", row.kept, entry.value, at=entry.changed_at)]


class Keeping(Struct, frozen=True, array_like=True):
    """How long things are kept after the end of an execution: its history, and each class with what is said of it."""

    history_s: float
    classes: dict[str, tuple[float | None, str]]


class MayExport(Question[Keeping], frozen=True, tag=6):
    """Raises Forbidden where the caller would get masks for these classes, or for what is barred."""

    method = _METHOD
    asked_by = "any node"
    classes: list[str]
    is_barred: bool = False

    async def answer(self, leader: Coordinator) -> Keeping:
        caller = current_caller()

        def may(permission: Permission, thing: Thing) -> bool:
            with acting_as(
                caller and replace(caller, agreed=())
            ):  # as `unlock` judges: no agreement opens a class
                return leader.rights.may(permission, thing)

        if closed := [name for name in self.classes if not may(Permission.DATA_READ, Thing("Class", name))]:
            raise Forbidden(
                f"the export would lack the class {', '.join(closed)}, which you may not see: that takes "
                f'data:read on Class::"{closed[0]}"'
            )
        if self.is_barred and not may(Permission.DATA_HELD, TENANT):
            raise Forbidden(
                "the export would lack data that is kept only because of a hold: a rule has to permit data:held"
            )
        named = {name: leader.state.classes.named(callers_tenant(), name) for name in self.classes}
        known = {name: each for name, each in named.items() if each is not None}
        owed = [name for name, each in known.items() if each.needs_reason]
        if owed and caller is not None and not caller.reason:
            raise RequestInvalid(
                f"the class {', '.join(owed)} is shown only to who says why", code="reason_needed", status=403
            )
        times = {name: (each.keep_s, each.about) for name, each in known.items()}
        return Keeping(leader.settings.history_keep_s, times)


class GetReads(Question[list[list[Read]]], frozen=True, tag=8):
    """For the first of these rows, one at least: who has seen their values, newest first; up to `reads_max` and one."""

    method = _METHOD
    asked_by = "any node"
    rows: list[Plain]

    async def answer(self, leader: Coordinator) -> list[list[Read]]:
        check_history(leader)
        found: list[list[Read]] = []
        for id in self.rows:
            row = leader.state.key_rows.get(id)
            is_there = row is not None and row.tenant == callers_tenant()
            found.append(await reads_of(leader, id, reads_max + 1) if is_there else [])
            if sum(map(len, found)) >= reads_max:
                break
        return found


class Records(Struct, frozen=True, array_like=True):
    """Canonical texts, newest first. `below` asks for what follows; 0: nothing does."""

    items: list[Plain]
    below: int


class GetRecords(Question[Records], frozen=True, tag=7):
    """What the audit log has of a login, by any of its names. `of_tenant` None: in all."""

    method = _METHOD
    asked_by = "any node"
    login: str
    of_tenant: str | None
    below: int = (1 << 63) - 1

    async def answer(self, leader: Coordinator) -> Records:
        check_history(leader)
        await leader.audit_log.head()
        wanted = Wanted(tenant=self.of_tenant, who=self.login.rpartition(":")[2])  # in each of its names
        texts, more = await leader.audit_log.newest(wanted, below=self.below, limit=_RECORDS_AT_ONCE)
        callers = [record_of(text).who for text in texts]
        meant = {
            who for who in set(callers) if self.login in names_of_login(who) | names_of_login(person_of(who))
        }
        return Records([text for text, who in zip(texts, callers, strict=True) if who in meant], more or 0)
