"""Finds the execution that a business key names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.authorization.caller import current_caller
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.run.lifecycle.keyed_signals import can_receive, readers_of
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.store.history import HistoryFilter
from node.errors import NotFound

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_COMPARED_MAX: Final = 100
"""The number of most recently accepted executions among which the latest to end is chosen."""


async def find_by_key(leader: Coordinator, tenant: str, workflow: str, key: str, signal: str = "") -> str:
    """Return the ID of the key's holder, else of its next holder, else of the latest one to end, or else "".

    With `signal`, the first live execution that can receive that signal is preferred.
    """
    if not _is_visible(leader, workflow):
        return ""
    if signal and (receiver := find_receiver(leader, tenant, workflow, key, signal)) is not None:
        return receiver.id
    if live := _live_executions(leader, tenant, workflow, key):
        return live[0].id
    state, keys = leader.state, leader.starts.options.stored_forms(tenant, key)
    wanted = {(tenant, workflow, form) for form in keys}
    recent = (each.execution for each in leader.stores.all_ended_in_memory())
    ended = [
        (x.finished_at, x.number, x.id) for x in recent if x.business_key and business_key_of(x) in wanted
    ]
    filters = HistoryFilter(workflow_id=workflow, tenant=tenant, business_keys=keys)
    rows, _ = await leader.stores.read_history(
        lambda history: history.search(filters, below=state.accepted + 1, limit=_COMPARED_MAX)
    )
    ended += [(finished_at, number, id) for number, id, _, _, _, _, finished_at, *_ in rows]
    return max(ended)[2] if ended else ""


def find_receiver(leader: Coordinator, tenant: str, workflow: str, key: str, signal: str) -> Execution | None:
    """Return the first live execution of a key that can receive a signal. Access is not checked."""
    for x in _live_executions(leader, tenant, workflow, key):
        if can_receive(
            leader.state, x, signal, readers_of(leader.signal_steps.awaited(x.plan) or (), signal)
        ):
            return x
    return None


def _live_executions(leader: Coordinator, tenant: str, workflow: str, key: str) -> list[Execution]:
    stored = leader.starts.options.stored_key(tenant, workflow, key)
    return leader.state.business_keys.in_order((tenant, workflow, stored))


def _is_visible(leader: Coordinator, workflow: str) -> bool:
    """Return whether the caller may read the workflow, or has the permission that its request needs on it."""
    caller, thing = current_caller(), workflow_of(workflow)
    if caller is None or leader.authorizer.may_read(thing):
        return True
    try:
        leader.authorizer.check(thing)
    except NotFound:
        return False
    return bool(caller.permission)
