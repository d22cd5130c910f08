"""The format in which `apply` emits recordings and the store saves them: numbered events, grouped into parts.

The events are defined in node/coordinator/run/recordings/recorded_events.py. They are not part of the replicated state:
an execution stores only its recording's number and event count. Field order is the on-disk format.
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
"""(recording, event number, event). Numbers start at 0, have no gaps, and are identical on every replica."""

NEEDS_IMAGE: Final = -1
"""The value of `Execution.rules` after a move to another partition, whose conversions no event describes."""

encode_recorded_events: Final = msgspec.msgpack.Encoder().encode


class RecordingPart(Struct, frozen=True, array_like=True, gc=False):
    """Consecutive events of one execution's recording. Parts may overlap, because voters split at different points."""

    recording: int
    first: int
    count: int
    moves: bytes  # an encoded list


class RecordedRules(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """The feature level and the limits that affect how an execution runs.

    These defaults are part of the storage format. Do not change them when the defaults of `Limits` change.
    """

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
        """Return a `Limits` with the recorded values, and defaults for all others."""
        limits = Limits(**{name: getattr(self, name) for name in _LIMIT_FIELDS})
        return replace(limits, dead_letters=replace(limits.dead_letters, keep_s=self.letters_keep_s))

    @property
    def checksum(self) -> int:
        """The checksum with which an execution detects whether its recording already has these rules."""
        return crc32(encode_recorded_events(msgspec.structs.astuple(self)))


_LIMIT_FIELDS: Final = RecordedRules.__struct_fields__[1:-1]


class RulesInForce(Struct, frozen=True):
    """The cached `RecordedRules` and checksum for one feature level and set of limits."""

    level: int
    limits: Limits
    rules: RecordedRules
    mark: int


def rules_in_force(level: int, limits: Limits) -> RulesInForce:
    """Compute the rules to record for a cluster's feature level and limits."""
    taken = {name: getattr(limits, name) for name in _LIMIT_FIELDS}
    rules = RecordedRules(level, **taken, letters_keep_s=float(limits.dead_letters.keep_s))
    return RulesInForce(level, limits, rules, rules.checksum)


def parts_of(numbered_events: Iterable[NumberedEvent]) -> list[RecordingPart]:
    """Group events into one part per recording, starting another part after each gap."""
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
