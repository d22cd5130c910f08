"""Computes a version string for the target of a change request. This module is pure, and `apply` uses it.

An approval is valid only for the target as the approver saw it. Automatic changes do not count, such as an execution
making progress, a breaker opening, or a member going down.

Replicas of different releases must compute the same string. So it is built from named fields and never from a whole
row, which may gain fields.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from hashlib import sha256
from typing import ClassVar, Final

from msgspec.structs import asdict

from node.authorization.tenants import key_of
from node.coordinator.state.auth.change_requests import ChangeRequest
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.extensions import Extension
from node.coordinator.state.resources.workflows import LabelHistoryEntry, StoredWorkflow
from node.coordinator.state.state import State
from node.coordinator.state.tables import VersionedRows, encode

EXECUTIONS: Final = "executions"
RULES: Final = "rules"
CLUSTER_RULES: Final = "cluster_rules"
_EXECUTION_TABLES: Final = frozenset({EXECUTIONS, "dead_letters"})
"""Tables whose rows keep their original definition, so that changes to the workflow do not affect them."""


class CompositeTarget(Extension):
    """Computes the version of a target that spans several tables. For one table, use `VersionedRows`."""

    table: ClassVar[str]
    """The name that change requests store in place of a table's name."""

    def version(self, state: State, tenant: str, name: str) -> object:
        """Return a value that changes when a user changes the target, or None if nothing is stored about it."""
        raise NotImplementedError


def version_of(state: State, tenant: str, request: ChangeRequest) -> str:
    """Return the current version of the row that a request changes, and of the workflow that it concerns."""
    table, name = request.row or _ROWS_BY_OPERATION.get(request.operation, ("", ""))
    kind, _, workflow_id = request.thing.partition(" ")
    parts = []
    if kind == "workflow" and table not in _EXECUTION_TABLES:
        workflow = state.workflows.get(key_of(tenant, workflow_id))
        if workflow is not None:
            parts.append(_workflow(workflow))
    return " ".join(filter(None, [*parts, row_version(state, tenant, table, name)]))


def row_version(state: State, tenant: str, table: str, name: str) -> str:
    """Return the current version of a row, or "" if there is no such row or `table` is empty."""
    if table in (RULES, CLUSTER_RULES):
        rules = state.rights.texts.get(tenant if table == RULES else ALL)
        return str(rules.revision) if rules is not None else ""
    if table in _VERSION_READERS:
        row = _VERSION_READERS[table](state, tenant, name)
    else:
        row = _feature_row(state, tenant, table, name) if table else None
    return sha256(encode(row)).hexdigest() if row is not None else ""


def void_reason(state: State, tenant: str, request: ChangeRequest) -> str:
    """Return why the request is void if its target has changed, or "" if it has not."""
    if version_of(state, tenant, request) == request.version:
        return ""
    return changed_text(request)


def changed_text(request: ChangeRequest) -> str:
    """Return the message for a request whose target has changed."""
    return f"{request.thing} ({request.target}) has changed since this was asked for: ask for it again"


def moves_since(workflow: StoredWorkflow, request: ChangeRequest) -> list[LabelHistoryEntry]:
    """Return the workflow's label moves since the request was made, or none if the first is no longer retained."""
    number = "".join(request.version.split()[2:3])
    seen = int(number) if number.isdecimal() else 0
    if workflow.moves and workflow.moves[0].number > seen + 1:
        return []
    return [each for each in _moves(workflow) if each.number > seen]


def _workflow(workflow: StoredWorkflow) -> str:
    """Return a string that identifies the newest version and the last label move."""
    newest, last = workflow.versions[-1], [str(each.number) for each in _moves(workflow)[-1:]]
    return " ".join([str(newest.version), newest.plan.hex(), *last])


def _moves(workflow: StoredWorkflow) -> list[LabelHistoryEntry]:
    """Return the label moves, except those of a release that advanced or completed automatically."""
    return [each for each in workflow.moves if each.mover.by or each.action not in ("grow", "complete")]


def _execution(state: State, tenant: str, id: str) -> object:
    """Return the operator actions on a live execution."""
    x = state.executions.get(id)
    return (_since(x.paused), x.operations) if x is not None else None


def _secret(state: State, tenant: str, name: str) -> object:
    row = state.vault.rows.get(state.vault.secret_named(tenant, name))
    return row.changed_at if row is not None else None


def _connection(state: State, tenant: str, name: str) -> object:
    row = state.vault.rows.get((tenant, "connection", name))
    return row.changed_at if row is not None else None


def _packages(state: State, tenant: str, name: str) -> object:
    """Return all versions of a package, because removing one can change which version its name refers to."""
    begin = re.sub(r"[-_.]+", "-", name.partition("==")[0]).lower() + "=="
    return sorted((pin, row.revision) for pin, row in state.packages.items() if pin.startswith(begin))


def _breaker(state: State, tenant: str, id: str) -> object:
    row = state.breakers.rows.get(id)
    return (row.state, row.since) if row is not None and row.forced else None


def _members(state: State, tenant: str, name: str) -> object:
    """Return the drain and pause state of the members that match an id prefix or an address."""
    members = state.membership.members
    named = (
        id for id, row in members.items() if id.startswith(name) or name in (row.address, row.api_address)
    )
    return [(id, members[id].draining, _since(members[id].paused)) for id in sorted(named)]


def _feature_row(state: State, tenant: str, table: str, name: str) -> object:
    """Return a feature row's revision. A row without one changes automatically, so only its pause counts."""
    for target in state.extensions[CompositeTarget]:
        if target.table == table:
            return target.version(state, tenant, name)
    if isinstance(rows := state.more.get(table), VersionedRows):
        return rows.target_version(tenant, name)
    row = state.more[table].get((tenant, name)) if table in state.more else None
    if row is None:
        return None
    return (row.revision, row.changed_at) if hasattr(row, "revision") else _since(row.paused)


def _quota(state: State, tenant: str, name: str) -> object:
    row = state.access.quotas.get(name)
    return (
        {field: limit for field, limit in asdict(row).items() if limit is not None}
        if row is not None
        else None
    )


def _streams(state: State, tenant: str, name: str) -> object:
    """Return the settings revisions of the cluster's and the tenant's audit stream with this name, ignoring
    progress.
    """
    rows = [state.more["audit_streams"].get((owner, name)) for owner in ("", tenant)]
    return [row and (row.revision, row.changed_at, row.is_paused) for row in rows]


def _catalogues(state: State, tenant: str, name: str) -> object:
    """Return the revisions of the cluster's and the tenant's catalogue with this name, ignoring content updates."""
    rows = [state.more["catalogues"].get((owner, name)) for owner in ("", tenant)]
    return [row and row.revision for row in rows]


def _since(paused: PauseInfo | None) -> float | None:
    return paused.since if paused is not None else None


_VERSION_READERS: Final[Mapping[str, Callable[[State, str, str], object]]] = {
    EXECUTIONS: _execution,
    "dead_letters": lambda state, tenant, id: None,  # immutable: the next failure is a new dead letter
    "secrets": _secret,
    "connections": _connection,
    "packages": _packages,
    "breakers": _breaker,
    "members": _members,
    "marks": lambda state, tenant, name: _feature_row(state, tenant, "data_marks", name),  # a stored alias
    "queues": lambda state, tenant, name: _since(state.paused_queues.get(name)),
    "quotas": _quota,
    "audit_streams": _streams,
    "catalogues": _catalogues,
}
"""The version function of each table. Other tables belong to features, and are keyed by (tenant, name)."""
_ROWS_BY_OPERATION: Final = {"putRules": (RULES, ""), "putClusterRules": (CLUSTER_RULES, "")}
"""The target rows of change requests that were stored without a `row`."""
