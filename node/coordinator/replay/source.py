"""All that the moments of one execution are computed from: plain data, which crosses to another process."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec import Raw, Struct

from node.coordinator.run import commands as c
from node.coordinator.run.commands.approvals import PostApprovalMessage
from node.coordinator.run.recordings import recorded_events as m
from node.coordinator.state.executions.recordings import RecordingPart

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
    | c.Continue
    | c.RedriveDeadLettersCommand
    | c.PurgeDeadLettersCommand
    | c.ResolveDeadLetterCommand
    | c.ParkAttempts
    | PostApprovalMessage
)
"""The commands that are given to `touch`."""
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
    | m.RulesChanged
    | m.RecordSnapshot
    | m.PriorRecord
)

_split: Final = msgspec.msgpack.Decoder(list[Raw]).decode
_decode: Final = msgspec.msgpack.Decoder(AnyMove).decode


class RecordingSource(Struct, frozen=True, array_like=True):
    """Of one moment of the cluster, but for the parts: these may be later."""

    record: bytes  # the execution, encoded: live or ended
    control: bytes  # its plan, encoded
    payload: bytes  # its definition; b"": that is not kept any more
    parts: list[RecordingPart]


def decode_moves(parts: Iterable[RecordingPart], count_max: int) -> list[AnyMove]:
    """From the first one on, up to a gap or to what cannot be read."""
    moves: list[AnyMove] = []
    try:
        for part in sorted(parts, key=lambda part: part.first):
            if part.first > len(moves):
                break
            for encoded in _split(part.moves)[len(moves) - part.first : max(count_max - part.first, 0)]:
                moves.append(_decode(encoded))
    except (msgspec.MsgspecError, UnicodeDecodeError):
        pass  # damaged: the recording ends here
    return moves
