"""What a call that waits is about, as a text that changes when that does. Pure; `apply` asks it, too.

Whoever agrees has seen things as they were. What goes on by itself is no change: an execution that runs, a breaker that
opens, a member that comes and goes. Replicas of two releases have to find the same text, so it is made of named fields,
and never of a whole row, which may grow.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from hashlib import sha256
from typing import Final

from msgspec.structs import asdict

from node.coordinator.state.auth.change_requests import ChangeRequest
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.cluster.members import PauseInfo
from node.coordinator.state.cost.budgets import budget_key
from node.coordinator.state.resources.workflows import LabelHistoryEntry, StoredWorkflow
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.tenants import key_of

EXECUTIONS: Final = "executions"
RULES: Final = "rules"
CLUSTER_RULES: Final = "cluster_rules"
_EXECUTION_TABLES: Final = frozenset({EXECUTIONS, "dead_letters"})
"""They keep the definition that they began with, whatever becomes of their workflow."""


def version_of(state: State, tenant: str, request: ChangeRequest) -> str:
    """Of the row that it changes, and of the workflow that it is done to."""
    table, name = request.row or _ROWS_BY_OPERATION.get(request.operation, ("", ""))
    kind, _, workflow_id = request.thing.partition(" ")
    parts = []
    if kind == "workflow" and table not in _EXECUTION_TABLES:
        workflow = state.workflows.get(key_of(tenant, workflow_id))
        if workflow is not None:
            parts.append(_workflow(workflow))
    if table in (RULES, CLUSTER_RULES):
        rules = state.rights.texts.get(tenant if table == RULES else ALL)
        parts += [str(rules.revision)] if rules is not None else []
    elif table:
        row = (
            _VERSION_READERS[table](state, tenant, name)
            if table in _VERSION_READERS
            else _feature_row(state, tenant, table, name)
        )
        parts += [sha256(encode(row)).hexdigest()] if row is not None else []
    return " ".join(parts)


def void_reason(state: State, tenant: str, request: ChangeRequest) -> str:
    """Why it is void; "": it is not."""
    if version_of(state, tenant, request) == request.version:
        return ""
    return f"{request.thing} ({request.target}) has changed since this was asked for: ask for it again"


def moves_since(workflow: StoredWorkflow, request: ChangeRequest) -> list[LabelHistoryEntry]:
    """Of its labels, since this was asked for; none where the first of them is forgotten."""
    number = "".join(request.version.split()[2:3])
    seen = int(number) if number.isdecimal() else 0
    if workflow.moves and workflow.moves[0].number > seen + 1:
        return []
    return [each for each in _moves(workflow) if each.number > seen]


def _workflow(workflow: StoredWorkflow) -> str:
    """Its newest version, and the last move of a label."""
    newest, last = workflow.versions[-1], [str(each.number) for each in _moves(workflow)[-1:]]
    return " ".join([str(newest.version), newest.plan.hex(), *last])


def _moves(workflow: StoredWorkflow) -> list[LabelHistoryEntry]:
    """A release that grows or completes by itself makes none."""
    return [each for each in workflow.moves if each.mover.by or each.action not in ("grow", "complete")]


def _execution(state: State, tenant: str, id: str) -> object:
    """What operators have done to it, while it lives."""
    x = state.executions.get(id)
    return (_since(x.paused), x.operations) if x is not None else None


def _secret(state: State, tenant: str, name: str) -> object:
    row = state.vault.rows.get(state.vault.secret_named(tenant, name))
    return row.changed_at if row is not None else None


def _connection(state: State, tenant: str, name: str) -> object:
    row = state.vault.rows.get((tenant, "connection", name))
    return row.changed_at if row is not None else None


def _packages(state: State, tenant: str, name: str) -> object:
    """All versions of the name: without one of them it may come to mean another."""
    begin = re.sub(r"[-_.]+", "-", name.partition("==")[0]).lower() + "=="
    return sorted((pin, row.revision) for pin, row in state.packages.items() if pin.startswith(begin))


def _breaker(state: State, tenant: str, id: str) -> object:
    row = state.breakers.rows.get(id)
    return (row.state, row.since) if row is not None and row.forced else None


def _classification(state: State, tenant: str, workflow: str) -> object:
    row = state.marks.get((tenant, workflow))
    return (row.subjects, row.inputs, row.steps) if row is not None else None


def _members(state: State, tenant: str, name: str) -> object:
    """One may be called by the beginning of its id, or by an address."""
    members = state.membership.members
    named = (
        id for id, row in members.items() if id.startswith(name) or name in (row.address, row.api_address)
    )
    return [(id, members[id].draining, _since(members[id].paused)) for id in sorted(named)]


def _region(state: State, tenant: str, name: str) -> object:
    """Its drain, and the last drill if that is its own. None without both, as a release that has no regions finds."""
    drained, drill = state.regions.drained.get(name), state.regions.last_drill
    found = drained and drained.since, drill.number if drill is not None and drill.region == name else None
    return None if found == (None, None) else found


def _feature_row(state: State, tenant: str, table: str, name: str) -> object:
    """A row has a revision, or it changes by itself, and people only pause it."""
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


def _budget(state: State, tenant: str, id: str) -> object:
    row = state.budgets.get(budget_key(id))
    return (row.revision, row.changed_at) if row is not None else None


def _legal_hold(state: State, tenant: str, name: str) -> object:
    row = state.holds.get((tenant, name))
    return (row.at, row.why) if row is not None else None


def _streams(state: State, tenant: str, name: str) -> object:
    """The cluster's and the tenant's of this name; how far they have come is no change."""
    rows = [state.more["audit_streams"].get((owner, name)) for owner in ("", tenant)]
    return [row and (row.revision, row.changed_at, row.is_paused) for row in rows]


def _catalogues(state: State, tenant: str, name: str) -> object:
    """The cluster's and the tenant's of this name; a newer state is no change."""
    rows = [state.more["catalogues"].get((owner, name)) for owner in ("", tenant)]
    return [row and row.revision for row in rows]


def _since(paused: PauseInfo | None) -> float | None:
    return paused.since if paused is not None else None


_VERSION_READERS: Final[Mapping[str, Callable[[State, str, str], object]]] = {
    EXECUTIONS: _execution,
    "dead_letters": lambda state, tenant, id: None,  # one is never changed: the next failure is another one
    "secrets": _secret,
    "connections": _connection,
    "packages": _packages,
    "breakers": _breaker,
    "members": _members,
    "regions": _region,
    "marks": _classification,
    "queues": lambda state, tenant, name: _since(state.paused_queues.get(name)),
    "quotas": _quota,
    "budgets": _budget,
    "data_classes": lambda state, tenant, name: state.classes.get((tenant, name)),
    "data_holds": _legal_hold,
    "audit_streams": _streams,
    "catalogues": _catalogues,
    "erasures": lambda state, tenant, id: None,  # one that has begun refuses by itself
}
"""Beside the tables of features, whose rows stand under (tenant, name)."""
_ROWS_BY_OPERATION: Final = {"putRules": (RULES, ""), "putClusterRules": (CLUSTER_RULES, "")}
"""For calls that were kept without their row."""
