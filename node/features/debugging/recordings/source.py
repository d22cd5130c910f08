"""The plain data from which an execution's timeline is computed. It can be sent to another process."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec import Raw, Struct

from node.coordinator.run import commands as c
from node.coordinator.run.commands.approvals import PostApprovalMessage
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.state.executions.recordings import RecordingPart
from node.features.debugging.breakpoints.state import Continue

RecordedCommand = (
    c.Completed
    | c.Lost
    | c.Withdrawn
    | c.AttemptWithheld
    | c.TimerFired
    | c.Cancel
    | c.Signal
    | c.Pause
    | c.Resume
    | c.Terminate
    | c.SkipStep
    | c.ResolveWrite
    | Continue
    | c.RedriveDeadLettersCommand
    | c.PurgeDeadLettersCommand
    | c.ResolveDeadLetterCommand
    | c.ParkAttempts
    | PostApprovalMessage
)
"""The commands that are passed to `touch`."""
AnyMove = (
    m.PlainStart
    | m.SegmentDone
    | m.JournaledReports
    | m.WritesGranted
    | m.CommandApplied[RecordedCommand]
    | m.SlotAcquired
    | m.LimitRejected
    | m.BreakerReleased
    | m.BreakpointEnded
    | m.ChildEnded
    | m.ChildSettled
    | m.RulesChanged
    | m.RecordSnapshot
    | m.PriorRecord
)

_split: Final = msgspec.msgpack.Decoder(list[Raw]).decode
_decode: Final = msgspec.msgpack.Decoder(AnyMove).decode


class RecordingSource(Struct, frozen=True, array_like=True):
    """A consistent snapshot of an execution and its definition. Only `parts` may be more recent."""

    record: bytes  # the encoded execution, running or ended
    control: bytes  # its plan, encoded
    payload: bytes  # its definition; empty if no longer stored
    parts: list[RecordingPart]


def decode_moves(parts: Iterable[RecordingPart], count_max: int) -> list[AnyMove]:
    """Decode moves from the start of the recording, stopping at a gap or at unreadable data."""
    moves: list[AnyMove] = []
    try:
        for part in sorted(parts, key=lambda part: part.first):
            if part.first > len(moves):
                break
            for encoded in _split(part.moves)[len(moves) - part.first : max(count_max - part.first, 0)]:
                moves.append(_decode(encoded))
    except msgspec.MsgspecError, UnicodeDecodeError:
        pass  # damaged: the recording ends here
    return moves
