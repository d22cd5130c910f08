"""What begins again from a copy or from one voter's log does not know of the attempts that ran elsewhere.

A write attempt that was granted may have run, and may even run now, on a node that this cluster will never hear of
again. So each of them ends as lost (`outcome_unknown` where the policy allows no other attempt) before anything is
handed out. Reads and pure steps simply run again. What tables of features would do by themselves is in doubt as well.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from node.coordinator.run import commands as c
from node.coordinator.state.state import Stage, State, scopes_of
from node.features.backup.state import ResumeAfterRestore

_COMMANDS_PER_BATCH: Final = 1000  # some 200 bytes each: an entry holds them


def lost_write_commands(state: State, reason: str) -> list[c.Command]:
    """A Lost for every write attempt that may have been handed out."""
    found: list[c.Command] = []
    for x in state.executions.values():
        program = state.definitions[x.plan].program
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                if attempt.stage == Stage.ACTIVE and program.writes[attempt.segment]:
                    key = (x.id, attempt.segment, scope.path, attempt.number)
                    found.append(c.Lost(*key, "coordinator_changed", reason, False))
    return found


def restart_commands(state: State) -> list[c.Command]:
    """For the tables of features. None in a state that older releases may still open."""
    return [ResumeAfterRestore()] if state.level >= ResumeAfterRestore.feature_level else []


def encode_batches(now: float, commands: Sequence[c.Command]) -> Iterator[bytes]:
    """Raft commands that carry these, of cluster time `now`."""
    for at in range(0, len(commands), _COMMANDS_PER_BATCH):
        yield c.encode(c.Batch(now, 0.5, 0, [*commands[at : at + _COMMANDS_PER_BATCH]]))
