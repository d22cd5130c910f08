"""Maintains the queue of messages for a function's handlers, and the records of its updates.

A message becomes an event only when a turn has taken it, so a rejected one leaves no history, and a restart can pass
the others on. Changing a limit changes a rule of `apply`.
"""

from __future__ import annotations

from collections import Counter
from itertools import pairwise
from typing import Final

from node.authorization.caller import EXECUTION
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions import mailbox as m
from node.coordinator.state.executions.active_time import update_stopwatch
from node.coordinator.state.executions.call_history import NEVER, CallEvent, CallHistory, EventKind
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import State
from node.language.messages import Spawn, Turn
from node.language.v2.steps.code import QUERY, SIGNAL, UPDATE
from node.language.v2.steps.execution_requests import BLOCKING
from node.values.references import full_size

refused_updates_max: Final = 1000
"""The number of rejected updates whose errors an execution retains."""
earlier_updates_max: Final = 10_000
"""The number of idempotency keys that a restart without a business key passes on."""
_ERROR_BYTES_MAX: Final = 256 * 1024  # of all those errors
_CYCLE_MAX: Final = 1000
DEADLOCK: Final = "deadlock"
_REPLIES: Final = (m.COMPLETED, m.FAILED, m.REJECTED, m.INTERRUPTED)


def add_message(
    t: Transition, x: Execution, message: m.Message, payload: bytes, *, is_oldest: bool = False
) -> None:
    """Queue an update or a signal."""
    x.mailbox, x.signals = x.mailbox or m.Mailbox(), x.signals or {}
    queue = x.signals.setdefault(message.name, [])
    queue.insert(0 if is_oldest else len(queue), payload)
    x.mailbox.waiting.insert(0 if is_oldest else len(x.mailbox.waiting), message)
    t.count_bytes(x, len(payload))
    t.retain_payloads(x, payload)


def align_mailbox(t: Transition, x: Execution, program: Program) -> None:
    """Make the messages fit the handlers of a function that starts, or that continues on other code.

    A buffered signal that now has a handler becomes a message, and an update without a handler is dropped.
    """
    kinds = program.plan.message_handlers
    if x.mailbox is None and all(kind == QUERY for kind in kinds.values()):
        return
    box = x.mailbox = x.mailbox or m.Mailbox()
    for name in dict.fromkeys(
        each.name for each in box.waiting if each.key and kinds.get(each.name) != UPDATE
    ):
        _drop_updates(t, x, box, name)
    box.waiting = [each for each in box.waiting if each.key or kinds.get(each.name) == SIGNAL]
    box.blocked, queued = [], Counter(each.name for each in box.waiting)
    for name, queue in list((x.signals or {}).items()):
        if kinds.get(name) == SIGNAL:
            box.waiting += [m.Message(name, t.now)] * (len(queue) - queued[name])
        elif kinds.get(name) == UPDATE and not queued[name]:  # A fork does not inherit waiting updates.
            _drop_updates(t, x, box, name)


def drop_waiting_updates(t: Transition, x: Execution, box: m.Mailbox) -> None:
    """Drop the updates of an ending execution that have not started, so that no retry runs them after their error."""
    for name in dict.fromkeys(each.name for each in box.waiting if each.key):
        _drop_updates(t, x, box, name)


def _drop_updates(t: Transition, x: Execution, box: m.Mailbox, name: str) -> None:
    t.count_bytes(x, -sum(map(len, (x.signals or {}).pop(name, ()))))
    for message in box.waiting:
        if message.name == name and message.key:
            box.updates[message.key].status = m.DROPPED
    box.waiting = [each for each in box.waiting if each.name != name]


def passed_on(x: Execution) -> m.Mailbox | None:
    """Move the waiting messages to a new mailbox, for the successor of an execution that restarts."""
    if (box := x.mailbox) is None:
        return None
    waiting, box.waiting = box.waiting, []
    updates = {each.key: box.updates.pop(each.key) for each in waiting if each.key}
    # With a business key, the table of idempotency keys leads to the predecessors.
    earlier = [] if x.business_key else [*box.earlier.items(), *[(key, x.id) for key in box.updates]]
    return m.Mailbox(waiting, [], updates, earlier=dict(earlier[-earlier_updates_max:]))


def would_deadlock(state: State, x: Execution, name: str, key: str, by: str) -> bool:
    """Return whether an update would wait for a handler that waits for its sender, perhaps through others."""
    if not key.endswith(BLOCKING) or x.mailbox is None or name not in x.mailbox.blocked:
        return False
    pending = [by]
    for sender in pending:
        if sender == f"{EXECUTION}:{x.id}":
            return True
        found = state.executions.get(sender.removeprefix(f"{EXECUTION}:"))
        if found is not None and (box := found.mailbox) is not None and len(pending) < _CYCLE_MAX:
            waiting = [
                each.by for each in box.waiting if each.key.endswith(BLOCKING) and each.name in box.blocked
            ]
            pending += [each for each in (*box.served.values(), *waiting) if each not in pending]
    return False


def mailbox_problem(x: Execution, program: Program, history: CallHistory, turn: Turn) -> bool:
    """Return whether the messages and replies of a turn do not match the mailbox."""
    box = x.mailbox
    if box is None:
        return bool(turn.messages or turn.replies)
    places = [at for _, at in turn.messages if at != NEVER]
    bounds = [max(history.received, 0) - 1, *places, turn.received]
    return bool(
        (
            turn.messages
            and Counter(name for name, _ in turn.messages) - Counter(each.name for each in box.waiting)
        )
        or any(first >= second for first, second in pairwise(bounds))
        or any(status not in _REPLIES for _, status in turn.replies)
        or not program.plan.message_handlers.keys() >= set(turn.blocked)
        or len(turn.blocked) > len(program.plan.message_handlers)
    )


def apply_messages(t: Transition, x: Execution, history: CallHistory, spawn: Spawn, turn: Turn) -> None:
    """Move the messages that a valid turn has taken into the history, and store its replies."""
    box = x.mailbox
    assert box is not None
    box.blocked = turn.blocked
    update_stopwatch(x, t.now)  # Waiting for a message is a declared wait.
    for name, place in turn.messages:
        assert x.signals is not None
        message = box.waiting.pop(next(at for at, each in enumerate(box.waiting) if each.name == name))
        payload = x.signals[name].pop(0)
        if not x.signals[name]:
            del x.signals[name]
        if place == NEVER:
            t.count_bytes(x, -len(payload))
            continue
        history.events.insert(
            place, CallEvent(int(EventKind.MESSAGE), NEVER, message.at, payload, (name, message.key))
        )
        history.size += full_size((payload,))
        box.taken += 1
        x.has_written = True
        if message.key.endswith(BLOCKING) and name in turn.blocked:
            box.served[message.key] = message.by
        if message.key:
            box.updates[message.key].status = m.RUNNING
            x.journal.append(operation_entry(t.now, "update_accepted", name=name, by=message.by))
    for (key, status), item in zip(
        turn.replies, spawn.items[len(spawn.items) - len(turn.replies) :], strict=True
    ):
        update = box.updates.get(key)
        if update is None or update.status in (m.COMPLETED, m.FAILED):  # A fork or a retry has run it again.
            continue
        t.count_bytes(x, len(item) - len(update.reply))
        t.retain_payloads(x, item)
        update.status, update.reply = status, item
        box.served.pop(key, None)
        if status == m.REJECTED:
            _remember_refusal(t, x, box, key)
        else:
            box.reply_bytes += len(item)


def _remember_refusal(t: Transition, x: Execution, box: m.Mailbox, key: str) -> None:
    box.refused.append(key)
    size = sum([len(box.updates[each].reply) for each in box.refused])
    while len(box.refused) > refused_updates_max or (size > _ERROR_BYTES_MAX and len(box.refused) > 1):
        freed = len(box.updates.pop(box.refused.pop(0)).reply)
        t.count_bytes(x, -freed)
        size -= freed
