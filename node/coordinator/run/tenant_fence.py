"""Keeps commands from changing a tenant that the partition does not serve, because the tenant is moving.

A command belongs to the tenant in its field `tenant`, or to that of the workflow key in `workflow` or `workflow_id`.
Any other command that concerns a tenant says so in `Command.tenant_from`.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from functools import cache
from typing import Any, Final

from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.run.commands.change_requests import ClaimChangeRequest
from node.coordinator.run.commands.executions import TimerFired
from node.coordinator.run.commands.interventions import Intervene
from node.coordinator.run.commands.payloads import PayloadStored, PinPayload
from node.coordinator.run.extension_points import TimerOwner
from node.coordinator.run.handover import AttemptOutcome
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.tenant_homes import moved_text
from node.coordinator.state.commands import Command, TenantSource
from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import WrongPartition


def _of_execution(state: State, id: str) -> str | None:
    x = state.executions.get(id)
    return None if x is None else x.tenant


def _of_dead_letter(state: State, number: int) -> str | None:
    letter = state.deadletters.letters.get(number)
    return None if letter is None else _of_execution(state, letter.execution_id)


def _of_breaker(state: State, id: str) -> str | None:
    parked = state.breakers.parked.get(id)
    return _of_execution(state, parked[0][3]) if parked else None


def _of_payload(state: State, name: bytes) -> str | None:
    row = state.payloads.rows.get(name)
    return None if row is None else row.tenant


_LOOKUPS: Final[dict[str, Callable[[State, Any], str | None]]] = {
    "tenant": lambda state, tenant: tenant,
    "workflow": lambda state, key: name_of(key)[0],
    "record": lambda state, record: decode_execution(record).tenant,
    "execution": _of_execution,
    "dead_letter": _of_dead_letter,
    "breaker": _of_breaker,
    "payload": _of_payload,
}
_USUAL_FIELDS: Final[tuple[TenantSource, ...]] = (
    ("tenant", "tenant"),
    ("workflow", "workflow"),
    ("workflow_id", "workflow"),
)


@cache
def tenant_source(kind: type[Command]) -> TenantSource | None:
    """Return how to find the tenant of such a command, or None if the fence does not apply to it."""
    if kind.is_part_of_move:
        return None
    usual = (each for each in _USUAL_FIELDS if each[0] in kind.__struct_fields__)
    return kind.tenant_from or next(usual, None)


def apply_fenced(t: Transition, command: Command) -> object:
    """Apply the part of a command that concerns served tenants. Raises `Refusal` if there is no such part."""
    state = t.state
    tenant, rest = _split(state, command, state.tenant_homes.fenced, t.caller.tenant if t.caller else None)
    if rest is not None:
        return rest.apply(t)
    if isinstance(command, AttemptOutcome):
        row = state.handed.find(tenant, (command.id, command.segment, command.path, command.attempt))
        if row is not None and not row.outcome:
            state.handed.put(replace(row, outcome=encode(command)))
        return None
    if t.caller is None and _stores_a_result(state, command, tenant):
        return command.apply(t)
    raise Refusal(WrongPartition.code, moved_text(tenant), refuses_next=type(command) is ClaimChangeRequest)


def served_part(state: State, command: Command, caller_tenant: str | None) -> Command:
    """Return the part of a command that may be proposed, or raise `WrongPartition`. This covers purged tenants too."""
    tenant, rest = _split(state, command, state.tenant_homes.unserved, caller_tenant)
    if rest is None and not (caller_tenant is None and _stores_a_result(state, command, tenant)):
        raise WrongPartition(moved_text(tenant))
    return command if rest is None else rest


def _stores_a_result(state: State, command: Command, tenant: str) -> bool:
    """Return whether the command may come from an attempt that still runs here, and has a large result."""
    return isinstance(command, PinPayload | PayloadStored) and tenant in state.handed.by_tenant


def _split(
    state: State, command: Command, excluded: Container[str | None], caller_tenant: str | None
) -> tuple[str, Command | None]:
    """Return an excluded tenant that the command concerns, or "", and the command without such tenants."""
    if type(command) is Intervene:
        tenant, _ = _split(state, command.command, excluded, caller_tenant)
        return tenant, None if tenant else command
    source = tenant_source(type(command))
    if source is None:
        return "", command
    (field, _, attribute), kind = source[0].partition("."), source[1]
    value = getattr(command, field) if field else caller_tenant
    if type(command) is TimerFired:
        for owner in state.extensions[TimerOwner]:
            if owner.segment == command.segment:
                value, kind = owner.tenant_of(command.id), "tenant"
    lookup = _LOOKUPS[kind] if isinstance(kind, str) else kind

    def tenant_of(item: Any) -> str | None:
        item = getattr(item, attribute) if attribute else item
        return lookup(state, item[0] if type(item) is tuple else item)

    items = value if type(value) is list else [value]
    tenants = list(map(tenant_of, items))
    found = next((each for each in tenants if each is not None and each in excluded), None)
    if found is None:
        return "", command
    kept = [item for item, tenant in zip(items, tenants, strict=True) if tenant not in excluded]
    return found, replace(command, **{field: kept}) if kept else None
