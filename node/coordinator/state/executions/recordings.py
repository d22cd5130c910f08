"""Recordings of executions as they leave `apply` and as they are kept: numbered moves, in parts.

What a move is, `run/moves.py` says. They are no part of the replicated state: an execution only knows under which
number its recording is kept, and how many moves that has. Field order is the format on disk.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final
from zlib import crc32

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.limits import Limits

NumberedEvent = tuple[int, int, Struct]
"""(recording, number of the move in it, the move). Numbers count from 0 without gaps, alike on every replica."""

encode_recorded_events: Final = msgspec.msgpack.Encoder().encode


class RecordingPart(Struct, frozen=True, array_like=True, gc=False):
    """Moves of one recording that follow each other; it belongs to that execution. Voters cut at other places, and so
    parts may overlap."""

    recording: int
    first: int
    count: int
    moves: bytes  # an encoded list


class RecordedRules(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """What the run rule asks of the cluster's level and limits. These defaults are of the format: they stay when those
    of the limits change."""

    level: int
    journal_max: int = 200_000
    runner_kills_max: int = 3
    losses_max: int = 100
    loop_items_max: int = 1_000_000
    loop_results_bytes_max: int = 28 * 1024 * 1024
    signals_max: int = 10_000
    signal_bytes_max: int = 8 * 1024 * 1024
    letters_keep_s: float = 30 * 86_400.0

    def limits(self) -> Limits:
        """Those that it was made of, as far as they count."""
        limits = Limits(**{name: getattr(self, name) for name in _LIMIT_FIELDS})
        return replace(limits, dead_letters=replace(limits.dead_letters, keep_s=self.letters_keep_s))

    @property
    def checksum(self) -> int:
        """By which an execution knows whether its recording has these."""
        return crc32(encode_recorded_events(msgspec.structs.astuple(self)))


_LIMIT_FIELDS: Final = RecordedRules.__struct_fields__[1:-1]


class RulesInForce(Struct, frozen=True):
    """Computed once for each level and limits."""

    level: int
    limits: Limits
    rules: RecordedRules
    mark: int


def rules_in_force(level: int, limits: Limits) -> RulesInForce:
    """Of a cluster."""
    taken = {name: getattr(limits, name) for name in _LIMIT_FIELDS}
    rules = RecordedRules(level, **taken, letters_keep_s=float(limits.dead_letters.keep_s))
    return RulesInForce(level, limits, rules, rules.checksum)


def parts_of(numbered_events: Iterable[NumberedEvent]) -> list[RecordingPart]:
    """One for each recording, and one more behind each gap."""
    runs: list[tuple[int, int, list[Struct]]] = []
    following: dict[int, tuple[int, list[Struct]]] = {}
    for recording, number, event in numbered_events:
        if recording in following and following[recording][0] == number:
            events = following[recording][1]
            events += (event,)
        else:
            events = [event]
            runs += ((recording, number, events),)
        following[recording] = (number + 1, events)
    return [
        RecordingPart(recording, first, len(events), encode_recorded_events(events))
        for recording, first, events in runs
    ]
