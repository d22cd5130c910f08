"""Handles in-doubt writes after a restore or a recovery, when attempts may have run on unknown nodes.

A write attempt that was granted may have run, or may still be running, on a node that this cluster will never hear
from. Each is therefore ended as lost before any task is dispatched, with `outcome_unknown` if its policy allows no
retry. Reads and pure steps simply run again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import State

_COMMANDS_PER_BATCH: Final = 1000  # about 200 bytes each, so they fit in one log entry


def lost_write_commands(state: State, reason: str) -> list[c.Command]:
    """Return a `Lost` command for every write attempt that may have been dispatched."""
    found: list[c.Command] = []
    for x in state.executions.awake.values():
        program = state.definitions[x.plan].program
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                if attempt.stage == Stage.ACTIVE and program.writes[attempt.segment]:
                    key = (x.id, attempt.segment, scope.path, attempt.number)
                    found.append(c.Lost(*key, "coordinator_changed", reason, False))
    return found


def encode_batches(now: float, commands: Sequence[c.Command]) -> Iterator[bytes]:
    """Yield the commands as encoded Raft entries with the cluster time `now`."""
    for at in range(0, len(commands), _COMMANDS_PER_BATCH):
        yield c.encode(c.Batch(now, 0.5, 0, [*commands[at : at + _COMMANDS_PER_BATCH]]))
