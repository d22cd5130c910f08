"""Protects the messages of sources that drop unread ones, and records the losses that may still have happened.

A possible loss is part of the trigger's replicated row, and stays there until a user clears it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.coordinator.state.state import State
from node.features.triggers.message_triggers.rows import PARTITIONS, TRIGGERS, PossibleLoss
from node.features.triggers.message_triggers.wire import WARNINGS_MAX
from node.features.triggers.rows import Key
from node.schema.feature_levels import LEVEL_0_24

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

DROPS_UNREAD: Final = {"mqtt.messages", "redis.stream"}
"""The triggers whose server often stores only a few messages. They read on beyond `schedules.waiting_max`.

`apply` reads this set and the next one, so a change needs a new feature level.
"""
DROPS_SILENTLY: Final = {"mqtt.messages"}
"""The triggers that cannot find out later whether messages were dropped while they did not read."""

SHORT_CAPACITY: Final = 1000
"""The capacity below which a reader checks it before every batch, instead of once a second."""
_BACKLOG_SHARE: Final = 0.9
"""The share of the cluster's limits that a backlog can fill, so that other workflows can still start."""
_REPEAT_S: Final = 60.0
"""A reason that is reported continuously is written to the log only this often."""
_PAUSED: Final = "The trigger was paused, and its broker stores only a limited number of messages."


def queues_everything(state: State, key: Key) -> bool:
    """Return whether only the cluster's limits bound the trigger's queued runs."""
    return TRIGGERS.of(state)[key].type in DROPS_UNREAD and state.level >= LEVEL_0_24


def backlog_capacity(leader: Coordinator) -> int:
    """Return the number of runs that triggers can still queue beyond `schedules.waiting_max`."""
    executions, settings = leader.state.executions, leader.settings
    if leader.state.held - executions.sleeping.held >= _BACKLOG_SHARE * settings.state_bytes_max:
        return 0
    return max(int(_BACKLOG_SHARE * settings.executions_in_memory_max) - len(executions.awake), 0)


def record_loss(state: State, key: Key, reason: str, now: float) -> None:
    """Record that a trigger may have lost messages. This runs inside `apply`."""
    triggers = TRIGGERS.of(state)
    if (trigger := triggers.get(key)) is not None:
        known = trigger.possible_loss or PossibleLoss(now, now, ())
        reasons = tuple(dict.fromkeys((reason, *known.reasons)))[:WARNINGS_MAX]
        triggers[key] = replace(trigger, possible_loss=PossibleLoss(known.first_at, now, reasons))


def record_pause(state: State, key: Key, now: float) -> None:
    """Record the start or end of a pause as a possible loss, if the trigger's server drops messages silently."""
    trigger, row = TRIGGERS.of(state)[key], PARTITIONS.of(state).get((*key, ""))
    if state.level >= LEVEL_0_24 and trigger.type in DROPS_SILENTLY and row is not None and row.holder:
        record_loss(state, key, _PAUSED, now)


def is_recorded(state: State, key: Key, reason: str, now: float) -> bool:
    """Return whether recording this reason again would add nothing."""
    trigger = TRIGGERS.of(state).get(key)
    known = None if trigger is None else trigger.possible_loss
    return known is not None and reason in known.reasons and now - known.last_at < _REPEAT_S
