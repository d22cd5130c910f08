"""The tables of default failure handlers and of failures whose handler has not started yet, and their commands."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.references import Reference
from node.coordinator.state.row_movers import RowMover
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.language.versions.calls import FAILURE_HANDLER_INPUTS, SubWorkflowCall
from thaiyyal.api.workflows.names import split_name

pending_failures_max: Final = 10_000
"""The maximum number of a tenant's failures that wait for their handler to start. Beyond it, the oldest is given up."""
handler_retry_s_max: Final = 86_400.0
"""The time for which the start of a failure handler is retried."""

SAMPLE_INPUTS: Final = {
    "execution_id": "0" * 26,
    "workflow": "orders",
    "version": 1.0,
    "business_key": None,
    "error": {"code": "step_failed", "message": "no data", "step": "load"},
    "compensation": "none",
    "what": "failed",
    "reason": "no data",
    "schedule": None,
    "time": "2027-01-01T00:00:00Z",
}
"""An example of the inputs that a failure handler receives."""


class PendingFailure(Struct, frozen=True, array_like=True):
    """A failure whose handler has not started yet. Its key is the tenant and the ID of the handler's execution."""

    handler: str  # a workflow, optionally with `@` and a version or label
    owner: str  # the user on whose behalf the handler starts
    at: float
    execution_id: str
    workflow: str
    inputs: bytes  # The error message has no classified data, but may be encrypted with the tenant's key.
    problem: str = ""  # why the last attempt to start the handler failed


class TenantHandler(Struct, frozen=True, array_like=True):
    """A tenant's default failure handler, and the count of its failures whose handler never started."""

    default: str = ""
    changed_by: str = ""
    given_up: int = 0
    given_up_at: float = 0.0
    last_given_up: str = ""  # the ID of the failed execution


class _SettingsRows(Rows[str, TenantHandler]):
    __slots__ = ()

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        if kind == "workflow" and (row := self.get(tenant)) is not None and row.default:
            call = SubWorkflowCall("", *split_name(row.default), FAILURE_HANDLER_INPUTS)
            yield Reference(
                call.workflow_id, "the default failure handler", "", call=call, is_active_trigger=True
            )


class _PendingRows(Rows[tuple[str, str], PendingFailure]):
    """The pending failures, with the keys of each tenant in `ids`."""

    __slots__ = ("ids",)

    def __init__(self) -> None:
        super().__init__()
        self.ids: dict[str, set[str]] = {}

    def load(self, rows: Iterable[tuple[tuple[str, str], PendingFailure]]) -> None:
        super().load(rows)
        for tenant, id in self:
            self.ids.setdefault(tenant, set()).add(id)

    def __setitem__(self, key: tuple[str, str], row: PendingFailure) -> None:
        super().__setitem__(key, row)
        self.ids.setdefault(key[0], set()).add(key[1])

    def __delitem__(self, key: tuple[str, str]) -> None:
        super().__delitem__(key)
        self.ids[key[0]].remove(key[1])

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        for id in self.ids.get(tenant, ()) if kind == "workflow" else ():
            row = self[tenant, id]
            yield Reference(split_name(row.handler)[0], "unhandled failure", row.execution_id, row.workflow)


HANDLER_SETTINGS: Final = Table("failure_handlers", "tenant TEXT, row BLOB", _SettingsRows, home="tenant")
PENDING_FAILURES: Final = Table(
    "pending_failures", "tenant TEXT, id TEXT, row BLOB", _PendingRows, home="slice", mover=RowMover("at")
)


def settings_of(state: State, tenant: str) -> TenantHandler:
    """Return a tenant's row, or the defaults."""
    return HANDLER_SETTINGS.of(state).get(tenant) or TenantHandler()


def give_up(context: ApplyContext, tenant: str, id: str) -> None:
    """Remove a pending failure without starting its handler, and count it."""
    rows, settings = PENDING_FAILURES.of(context.state), settings_of(context.state, tenant)
    HANDLER_SETTINGS.of(context.state)[tenant] = replace(
        settings,
        given_up=settings.given_up + 1,
        given_up_at=context.now,
        last_given_up=rows[tenant, id].execution_id,
    )
    del rows[tenant, id]


class SetDefaultFailureHandler(Command, frozen=True, tag=500):
    """Sets a tenant's default failure handler, or removes it if `workflow` is empty."""

    tenant: str
    workflow: str
    by: str

    def apply(self, context: ApplyContext) -> None:
        row = replace(settings_of(context.state, self.tenant), default=self.workflow, changed_by=self.by)
        HANDLER_SETTINGS.of(context.state)[self.tenant] = row

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "putFailureHandler" if self.workflow else "deleteFailureHandler", self.workflow
        )


class RecordHandlerStarts(InternalCommand, frozen=True, tag=501):
    """Records attempts to start failure handlers, as (tenant, ID, problem). A handler without a problem has started."""

    tenant_from = ("attempts", "tenant")
    attempts: list[tuple[str, str, str]]

    def apply(self, context: ApplyContext) -> None:
        rows = PENDING_FAILURES.of(context.state)
        for tenant, id, problem in self.attempts:
            if (row := rows.get((tenant, id))) is None:
                continue
            if not problem:
                del rows[tenant, id]
            elif context.now - row.at >= handler_retry_s_max:
                give_up(context, tenant, id)
            else:
                rows[tenant, id] = replace(row, problem=problem)
