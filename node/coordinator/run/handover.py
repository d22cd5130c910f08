"""Changes the phase of a moving tenant, and passes on the outcomes of the attempts that ran when it was closed.

Those attempts stay with the source's workers. The source stores their outcomes instead of applying them, and the target
applies each one once.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from node.coordinator.run.commands.executions import AttemptWithheld, Completed, Lost, Withdrawn
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.handed_attempts import HandedAttempt
from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.coordinator.state.executions.execution import Attempt, AttemptKey, Execution, Scope, Stage
from node.coordinator.state.executions.scopes import scope_at
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State

AttemptOutcome = Completed | Lost | Withdrawn | AttemptWithheld
decode_outcome: Final = msgspec.msgpack.Decoder(AttemptOutcome).decode


def change_home(t: Transition, tenant: str, home: TenantHome, running: Iterable[AttemptKey] = ()) -> None:
    """Store a tenant's row, and have the leader stop or start the tenant's work.

    `running` lists the attempts that may be at the source's workers. Pass it when the source closes the tenant, and
    when the target opens it, after all rows have arrived. Raises `Refusal` if the attempts of an earlier move are not
    settled yet.
    """
    state = t.state
    before = state.tenant_homes.get(tenant, TenantHome(0, "open"))
    change = before.phase, home.phase
    if change == ("open", "closed") and tenant in state.handed.by_tenant:
        raise Refusal("conflict", f"steps of the tenant {tenant} still run in the partition {before.other}")
    arrived_in = home.epoch if change == ("incoming", "open") else before.arrived_in
    state.tenant_homes[tenant] = replace(home, arrived_in=arrived_in)
    if change in (("open", "closed"), ("incoming", "open")):
        for key in running:
            if (found := active_attempt(state, key)) is not None and found[0].tenant == tenant:
                state.handed.put(HandedAttempt(tenant, key))
    elif change == ("closed", "open") or home.is_purged:
        settle_attempts(t, tenant, is_served=home.is_served)
    if (before.is_served, before.is_unconfirmed) != (home.is_served, home.is_unconfirmed):
        t.fx.homes += (tenant,)


def settle_attempts(t: Transition, tenant: str, *, is_served: bool, are_lost: bool = False) -> None:
    """Delete a tenant's handed attempts, and apply their stored outcomes if the tenant is served here.

    Pass `are_lost` if no worker of this partition can report the others. They may have run, so a write is in doubt.
    """
    for row in sorted(t.state.handed.by_tenant.get(tenant, {}).values(), key=lambda row: row.key):
        t.state.handed.remove(row)
        if is_served and row.outcome:
            apply_outcome(t, decode_outcome(row.outcome))
        elif is_served and are_lost:
            reason = "a partition was restored or recovered while the step may have been running"
            apply_outcome(t, Lost(*row.key, "coordinator_changed", reason, False))


def handed_keys(state: State, tenant: str) -> list[AttemptKey]:
    """Return the unsettled attempts of a move. At the source, this is the `running` list for the target."""
    return sorted(state.handed.by_tenant.get(tenant, ()))


def active_attempt(state: State, key: AttemptKey) -> tuple[Execution, Scope, Attempt] | None:
    """Return an attempt with its execution and scope, if the state waits for its outcome."""
    x = state.executions.get(key[0])
    scope = None if x is None else scope_at(x, state.definitions[x.plan].program, key[1], key[2])
    attempt = None if scope is None else scope.attempts.get(key[1])
    if x is None or scope is None or attempt is None:
        return None
    return (x, scope, attempt) if (attempt.number, attempt.stage) == (key[3], Stage.ACTIVE) else None


def apply_outcome(t: Transition, outcome: AttemptOutcome) -> None:
    """Apply an outcome from inside another command, as if it were a command of the batch."""
    caller, t.caller = t.caller, None
    outcome.apply(t)
    t.caller = caller
    if t.recorder.images:
        t.recorder.take_images()
