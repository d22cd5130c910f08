"""Sends updates to workflow functions on the leader, and finds their replies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.api.shared.function_waits import catch_up, wait_for
from node.authorization.caller import resolve_actor
from node.coordinator.run import commands as c
from node.coordinator.run.approvals.decisions import format_names
from node.coordinator.run.interventions.operation_rules import ended_text
from node.coordinator.run.lifecycle.idempotency_keys import first_receiver
from node.coordinator.state.executions import mailbox as m
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.scopes import decided_status, times_migrated
from node.errors import Conflict, NotFound, RequestInvalid, ThaiyyalError
from node.language import codec
from node.language.messages import ControlPlan
from node.language.v2.steps.code import UPDATE
from node.values.fields import BigValue
from node.values.references import fields_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

restarts_max: Final = 20
"""The number of restarts through which a request follows its execution."""
PENDING: Final = (m.WAITING, m.RUNNING)
_ITEM: Final = codec.encode("item")


class UpdateView(Struct, frozen=True, array_like=True):
    """The state of an update. `status` is one of those in mailbox.py. `note` says why it has no reply."""

    execution_id: str
    key: str
    status: str
    reply: BigValue | None = None
    note: str = ""

    @property
    def value(self) -> bytes:
        """The result, or the object with the error's `code` and `message`. Either can be a mask instead."""
        reply = self.reply or codec.encode(None)
        return dict(fields_of(reply) or ()).get(_ITEM, reply)


def check_handler(plan: ControlPlan, kind: str, name: str) -> None:
    """Raise RequestInvalid unless the workflow has a handler of this kind and name."""
    if (found := plan.message_handlers.get(name)) != kind:
        known = sorted(each for each, its in plan.message_handlers.items() if its == kind)
        hint = f"it has {format_names(known)}" if known else f"declare one with @ctx.{kind}"
        hint = hint if found is None else f"that is the name of its {found}"
        raise RequestInvalid(
            f"the execution's version has no {kind} {name[:200]}; {hint}", code="handler_unknown"
        )


async def send_update(
    leader: Coordinator,
    id: str,
    name: str,
    payload: bytes,
    key: str,
    digest: str,
    wait_s: float,
    *,
    follows: bool,
) -> UpdateView:
    """Queue an update unless its key is known, and wait for the reply. With `follows`, it goes to a successor."""
    leader.executions.live(id)  # A caller without access gets that error, even under overload.
    refusal: ThaiyyalError = Conflict(f"execution {id} keeps changing; send the update again")
    is_current = False
    for _ in range(restarts_max):
        try:
            x, update = await _find(leader, id, key, digest)
            if update is not None:
                return await _reply(leader, x, key, wait_s)
            if x.saga is not None and x.saga.restarted_as and follows:
                id = x.saga.restarted_as
                continue
            command = await _validate(leader, x, name, payload, key, digest)
        except NotFound, Conflict, RequestInvalid:
            if is_current:
                raise
            await leader.commands.read_barrier()  # This replica may lack an acknowledged write.
            is_current = True
            continue
        try:
            x = await leader.commands.propose(command, size=len(command.payload) + len(name) + len(key))
        except Conflict as error:
            refusal = error
            continue
        return await _reply(leader, x, key, wait_s)
    raise refusal


async def get_update(leader: Coordinator, id: str, name: str, key: str, wait_s: float) -> UpdateView:
    """Wait for the reply to an earlier update. Raises NotFound."""
    x, update = await _find(leader, id, key, "")
    if update is None or update.name != name:
        raise NotFound(f"execution {id} has no update {name[:200]} with this idempotency key; send it again")
    return await _reply(leader, x, key, wait_s)


def _update_of(x: Execution, key: str) -> m.Update | None:
    return None if x.mailbox is None else x.mailbox.updates.get(key)


async def _find(leader: Coordinator, id: str, key: str, digest: str) -> tuple[Execution, m.Update | None]:
    """Return the execution that has an update, or else the one with this ID. Raises RequestInvalid for a reused key."""
    x = named = await leader.executions.find(id)
    first, earlier = first_receiver(leader.state, business_key_of(x), key) if x.business_key else ("", "")
    first = first or (x.mailbox.earlier.get(key, "") if x.mailbox is not None else "")
    if first and first != x.id and _update_of(x, key) is None:
        x = await leader.executions.find(first)
    for _ in range(restarts_max):
        if _update_of(x, key) is not None or x.saga is None or not x.saga.restarted_as:
            break
        try:
            x = await leader.executions.find(x.saga.restarted_as)
        except NotFound:
            break
    update = _update_of(x, key)
    if update is not None or first:
        leader.signals.check_repetition(x, earlier if update is None else update.digest, digest)
    if update is None and first:
        raise Conflict(f"execution {first} has received this update, but no longer has its reply")
    return (named, None) if update is None else (x, update)


async def _validate(
    leader: Coordinator, x: Execution, name: str, payload: bytes, key: str, digest: str
) -> c.PostUpdate:
    if x.status:
        raise Conflict(f"{ended_text(x)}, and accepts no more updates")
    plan, migrations = leader.state.definitions[x.plan].plan, times_migrated(x)
    check_handler(plan, UPDATE, name)
    if decided_status(x) and not (x.saga is not None and x.saga.restart_step):
        raise Conflict(f"execution {x.id} is ending, and accepts no more updates")
    if (overloaded := leader.leader.admission.signal_refusal(leader.state)) is not None:
        raise overloaded
    await leader.type_checks.check_signal(x, name, payload)
    if x.key_rows:
        receivers = leader.signal_steps.receivers(x, plan, name)
        payload = await leader.signal_cipher.encrypt_for_steps(x, plan, receivers, payload)
    await catch_up(leader, x, only_signals=True)  # The update must not overtake an acknowledged signal.
    stored = leader.signal_cipher.stored_digest(x.tenant, digest, is_classified=bool(x.key_rows))
    return c.PostUpdate(x.id, name, payload, key, resolve_actor()[0], None, None, migrations, stored)


async def _reply(leader: Coordinator, x: Execution, key: str, wait_s: float) -> UpdateView:
    def has_reply(x: Execution) -> bool:
        return (update := _update_of(x, key)) is None or update.status not in PENDING

    for _ in range(restarts_max):
        is_done = await wait_for(leader, x.id, has_reply, wait_s)
        x, update = await _find(leader, x.id, key, "")
        if not is_done or x.status or has_reply(x):
            break
    if update is None:
        raise Conflict(f"execution {x.id} no longer has the reply to this update")
    status, note = update.status, ""
    if status == m.RUNNING and x.status:
        status, note = m.INTERRUPTED, f"{ended_text(x)}; it ended while update {update.name} was running"
    elif status == m.DROPPED:
        cause = ended_text(x) if x.status else f"execution {x.id} has moved to a version without its handler"
        note = f"update {update.name} did not run: {cause}"
    elif status in PENDING and x.paused is not None:
        note = f"execution {x.id} is paused, and the update continues when it is resumed"
    elif status in PENDING:
        note = "its handler is running" if status == m.RUNNING else "it waits for its handler to start"
    return UpdateView(x.id, key, status, update.reply or None, note)
