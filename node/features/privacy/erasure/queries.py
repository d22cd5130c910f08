"""Leader queries and mutations for data classes, legal holds, erasures and scrubs.

A data subject is always a digest here.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.authorization.caller import RECOVERY, acting_as, current_caller, resolve_actor
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of
from node.cluster.rpc.queries import Mutation, OnceKey, Query
from node.errors import Conflict, NotFound, Overloaded
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.obstacles import ObstacleFinder
from node.features.privacy.erasure.responses import DataClasses, DataClassView, ViewObject, view_object
from node.features.privacy.erasure.retention import ROWS_PER_SLICE, would_expire
from node.features.privacy.erasure.rows import ERASURES, SCRUBS
from node.features.privacy.erasure.scrub_failures import ScrubFailure, scrub_failures_of
from node.features.privacy.erasure.survey import resolve_legal_holds, survey_subject
from node.features.privacy.erasure.views import (
    erasure_object,
    hold_object,
    preview_object,
    scrub_object,
)
from node.features.privacy.protection.data_classes import CLASSES, DataClass
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS, LegalHold
from node.language.messages import BUILT_IN_CLASSES
from node.schema.feature_levels import LEVEL_0_24
from node.schema.pages import Page
from node.values.classified_format import ROW_BYTES
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_METHOD: Final = "engine.erasure"
_SLICES_PER_QUERY: Final = 100
_TRIES_MAX: Final = 20


class ExpiringCounts(Struct, frozen=True, array_like=True):
    """A partial result of `CountExpiring`. `after` is where counting continues, or b"" at the end."""

    executions: int
    values: int
    after: Plain


# ---- data classes ------------------------------------------------------------------------------------------


class ListDataClasses(Query[ViewObject], frozen=True, tag=1):
    """Lists the data classes by name, each with whether the caller may read its values."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str

    async def execute(self, leader: Coordinator) -> ViewObject:
        items = [_class_view(leader, self.tenant, name) for name in c.class_names(leader.state, self.tenant)]
        return view_object(DataClasses(items=items, history_keep_s=leader.settings.history_keep_s))


class CountExpiring(Query[ExpiringCounts], frozen=True, tag=2):
    """Counts, for one range of key rows, how many would lose a data class at once with this retention period."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    name: str
    keep_s: float | None
    after: Plain

    async def execute(self, leader: Coordinator) -> ExpiringCounts:
        keep_s = leader.settings.history_keep_s if self.keep_s is None else self.keep_s
        ended_by, after = leader.cluster_clock.now() - keep_s, self.after
        found: dict[bytes, bool] = {}  # row id -> whether it is a key-value entry
        for _ in range(_SLICES_PER_QUERY):
            await resolve_legal_holds(leader)
            page, finder = (
                key_rows_of(leader.state).page(after, limit=ROWS_PER_SLICE),
                ObstacleFinder(leader.state),
            )
            for id, row in page:
                if row.tenant == self.tenant and would_expire(finder, id, row, self.name, ended_by=ended_by):
                    found[id[:ROW_BYTES]] = bool(row.kept)
            after = page[-1][0] if len(page) == ROWS_PER_SLICE else b""
            if not after:
                break
            await asyncio.sleep(0)
        values = sum(found.values())
        return ExpiringCounts(len(found) - values, values, after)


class PutDataClassMutation(Mutation[ViewObject], frozen=True, tag=180):
    """Creates or updates a data class. Raises Conflict if the tenant has too many."""

    allowed_callers = "any node"
    tenant: str
    name: str
    row: DataClass

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ViewObject:
        await leader.commands.propose(
            c.PutDataClass(self.tenant, self.name, self.row), size=len(self.row.about)
        )
        return view_object(_class_view(leader, self.tenant, self.name))


class DeleteDataClassMutation(Mutation[None], frozen=True, tag=181):
    """Deletes a data class. Raises NotFound or Conflict."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        if not in_doubt or (self.tenant, self.name) in CLASSES.of(leader.state):
            if self.name not in BUILT_IN_CLASSES and (self.tenant, self.name) in CLASSES.of(leader.state):
                await leader.dependents.check_unused(self.tenant, "data class", self.name)
            await leader.commands.propose(c.DeleteDataClass(self.tenant, self.name))


def _class_view(leader: Coordinator, tenant: str, name: str) -> DataClassView:
    row, caller = CLASSES.of(leader.state).named(tenant, name) or DataClass(), current_caller()
    may_read = (
        caller is None
        or caller.method == RECOVERY
        or leader.authorizer.verdict(caller, Permission.DATA_READ, PolicyResource("Class", name)).answer
        == "yes"
    )
    return DataClassView(
        name=name,
        about=row.about,
        keep_s=row.keep_s,
        needs_reason=row.needs_reason,
        built_in=name in BUILT_IN_CLASSES,
        may_read=may_read,
    )


# ---- legal holds -------------------------------------------------------------------------------------------


class ListLegalHolds(Query[Page[ViewObject]], frozen=True, tag=3):
    """Lists the legal holds, sorted by name."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    limit: int
    after: str

    async def execute(self, leader: Coordinator) -> Page[ViewObject]:
        holds = HOLDS.of(leader.state)
        names = sorted(name for tenant, name in holds if tenant == self.tenant and name > self.after)
        items = [hold_object(name, holds[self.tenant, name]) for name in names[: self.limit]]
        return Page(items, names[self.limit - 1] if len(names) > self.limit else None)


class PutLegalHoldMutation(Mutation[ViewObject], frozen=True, tag=183):
    """Places a legal hold on a data subject, a workflow or an execution.

    Raises NotFound for an unknown workflow or execution, because a hold with a typo would protect nothing. May also
    raise Conflict.
    """

    allowed_callers = "any node"
    tenant: str
    name: str
    why: str
    subject: Plain
    workflow: str
    execution: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ViewObject:
        if self.workflow and key_of(self.tenant, self.workflow) not in leader.state.workflows:
            page = await leader.executions.page(workflow=self.workflow, limit=1)
            if not page.items and page.cursor is None:
                raise NotFound(f"workflow {self.workflow!r} is not registered and has no executions")
        rows = await self._rows(leader) if self.execution else ()
        hold = LegalHold(self.why, resolve_actor()[0], 0.0, self.subject, self.workflow, self.execution, rows)
        stored = await leader.commands.propose(
            c.PutLegalHold(self.tenant, self.name, hold), size=len(self.why)
        )
        return hold_object(self.name, stored)

    async def _rows(self, leader: Coordinator) -> tuple[bytes, ...]:
        with acting_as(None):  # `data:manage` covers the whole tenant
            x = await leader.executions.find(self.execution)
        if x.tenant != self.tenant:
            raise NotFound(f"there is no execution {self.execution!r}")
        return tuple(x.key_rows or ())


class ReleaseLegalHoldMutation(Mutation[None], frozen=True, tag=184):
    """Releases a legal hold. Raises NotFound."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        if not in_doubt or (self.tenant, self.name) in HOLDS.of(leader.state):
            await leader.commands.propose(c.ReleaseLegalHold(self.tenant, self.name))


# ---- erasures -------------------------------------------------------------------------------------------------


class PreviewErasure(Query[ViewObject], frozen=True, tag=4):
    """Reports what an erasure would erase."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    subject: Plain

    async def execute(self, leader: Coordinator) -> ViewObject:
        return preview_object(await survey_subject(leader, self.subject, takes_shared=True))


class ListErasures(Query[Page[ViewObject]], frozen=True, tag=5):
    """Lists erasures without their receipts, newest first. A nonzero `below` selects only lower numbers."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    limit: int
    below: int
    only_open: bool

    async def execute(self, leader: Coordinator) -> Page[ViewObject]:
        erasures = ERASURES.of(leader.state)
        numbers = [
            number
            for number in reversed(erasures.numbers(self.tenant))
            if not 0 < self.below <= number
            and not (self.only_open and erasures[self.tenant, number].ended_at)
        ]
        items = [_erasure(leader, self.tenant, number, whole=False) for number in numbers[: self.limit]]
        return Page(items, str(numbers[self.limit - 1]) if len(numbers) > self.limit else None)


class GetErasure(Query[ViewObject], frozen=True, tag=6):
    """Returns an erasure. Raises NotFound."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    number: int

    async def execute(self, leader: Coordinator) -> ViewObject:
        return _erasure(leader, self.tenant, self.number)


class RequestErasureMutation(Mutation[ViewObject], frozen=True, tag=186):
    """Requests the erasure of a data subject. Raises Conflict if too many erasures are open."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    subject: Plain
    why: str
    is_now: bool
    takes_shared: bool
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ViewObject:
        arguments = self.subject, self.why, resolve_actor()[0], self.key, self.is_now, self.takes_shared
        for _ in range(_TRIES_MAX):
            number = c.erasure_number_for(leader.state, self.tenant, self.subject, self.key)
            known = ERASURES.of(leader.state).get((self.tenant, number))
            # a retry must not log the digest, which could outlive the scrub
            if known is not None and known.key == self.key:
                return _erasure(leader, self.tenant, number)
            with suppress(NotFound):  # another request took that number
                await leader.commands.propose(
                    c.RequestErasure(self.tenant, number, *arguments), size=len(self.why)
                )
                return _erasure(leader, self.tenant, number)
        raise Overloaded(
            "too many erasures were requested at the same time; try again", limit="erasures_at_once_max"
        )


class WithdrawErasureMutation(Mutation[ViewObject], frozen=True, tag=187):
    """Withdraws an erasure. Raises NotFound, or Conflict if it has already started to erase."""

    allowed_callers = "any node"
    tenant: str
    number: int

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ViewObject:
        await leader.commands.propose(c.WithdrawErasure(self.tenant, self.number))
        return _erasure(leader, self.tenant, self.number)


class ExpediteErasureMutation(Mutation[ViewObject], frozen=True, tag=730):
    """Stops an erasure from waiting for live executions. Raises NotFound, or Conflict if it is no longer open."""

    feature_level = LEVEL_0_24
    allowed_callers = "any node"
    tenant: str
    number: int

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ViewObject:
        try:
            await leader.commands.propose(c.ExpediteErasure(self.tenant, self.number))
        except Conflict:
            if not in_doubt:
                raise
        return _erasure(leader, self.tenant, self.number)


def _erasure(leader: Coordinator, tenant: str, number: int, *, whole: bool = True) -> ViewObject:
    erasure = ERASURES.of(leader.state).get((tenant, number))
    if erasure is None:
        raise NotFound(f"there is no erasure er-{number}; the receipts of old erasures are in the audit log")
    now = leader.cluster_clock.now()
    return erasure_object(
        leader.state, (tenant, number), erasure, now, scrub_failures_of(leader), whole=whole
    )


# ---- scrubs ---------------------------------------------------------------------------------------------------


def _scrub(leader: Coordinator) -> ViewObject:
    tenant = caller.tenant if (caller := current_caller()) is not None else ""
    return scrub_object(leader.state, tenant, leader.cluster_clock.now(), scrub_failures_of(leader))


class GetScrub(Query[ViewObject], frozen=True, tag=7):
    """Returns the latest scrub."""

    method = _METHOD
    allowed_callers = "any node"

    async def execute(self, leader: Coordinator) -> ViewObject:
        return _scrub(leader)


class StartScrubMutation(Mutation[ViewObject], frozen=True, tag=193):
    """Starts a new scrub."""

    allowed_callers = "any node"

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ViewObject:
        await leader.commands.propose(c.StartScrub())
        return _scrub(leader)


class ReportScrubFailure(Query[None], frozen=True, tag=1):
    """Reports that the scrub failed on the calling node."""

    method = "engine.scrub_trouble"
    node: str
    trouble: ScrubFailure

    async def execute(self, leader: Coordinator) -> None:
        if self.node in leader.state.membership.members:
            scrub_failures_of(leader)[self.node] = self.trouble


class ConfirmScrubMutation(Mutation[None], frozen=True, tag=194):
    """Confirms that the calling node has completed a scrub."""

    node: str
    number: int

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        if not SCRUBS.of(leader.state).last.has_confirmed(self.node, self.number):
            await leader.commands.propose(c.ConfirmScrub(self.node, self.number))
