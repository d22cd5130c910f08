"""How far a partition is, and the steps by which its holder moves that. Pure.

A holder opens a *reading*, which ends the one before, and numbers its steps from 0. A step counts only in the present
reading, and only as the next one; it is in one command with the start of its messages. Within a reading a number always
means the same messages. So a step may be sent any number of times and in any order: what counts is a prefix, once.

Where the server has no positions, messages are known by keys, each in one of four lists:

    started ─> unacked ─ acknowledged ─> acked (only ids; the key of a content is dropped)
                  │                        │ sweep
                  └── another reading ─> left ─ sweep ─> forgotten
                              └── ids ─> astray

The log and the server cannot learn of an acknowledgement at once. With the server first, a break leaves the key of a
message that never comes again, and an equal one is taken for it. With the log first, a break starts a message twice. So
the server is first while contents tell messages apart, and the log once a partition `has_equals`.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from msgspec import Struct, field

from node.language import codec
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.worker.hosts.interfaces import TriggerItem

KEY_BYTES: Final = 8
ACKED_IDS_MAX: Final = 32_768
"""Acknowledged messages of a partition that are still known by their ids: a broker that is killed delivers those of its
last seconds again."""
ORPHANED_IDS_MAX: Final = 4096
"""Ids that broken readings have left unacknowledged. They are kept for any time; the oldest are forgotten."""
RECENT_CONTENTS_MAX: Final = 1024
"""The last messages without ids among which a reading notices equal ones."""
LEFTOVER_KEYS_MAX: Final = ACKED_IDS_MAX + 10_000
"""Keys from before the last sweep and of earlier readings; the oldest are forgotten."""
BATCH_BYTES_MAX: Final = 8 * 1024 * 1024
"""A `batch` ends before the message that would make it bigger."""


class LedgerStep(Struct, array_like=True, gc=False):
    """What some events in a row change."""

    partition: str
    reading: int
    number: int
    released: int = 0  # see Ledger
    position: str | None = None  # None: it stays
    messages: int = 0  # that it starts
    repeated: int = 0  # that had started something before
    keys: Plain = b""  # of both
    used_up: Plain = b""  # of `left`: each stands for one delivery
    sweeps: bool = False
    finds_equals: bool = False


class PartitionLedger(Struct, array_like=True):
    """Changed in place, by `apply`; the holder has a copy, which is ahead by the steps that are on their way."""

    reading: int = 0
    steps: int = 0  # of this reading
    position: str | None = None
    released: int = 0  # messages of this reading that have left `unacked`
    unacked: bytearray = field(default_factory=bytearray)
    acked: bytearray = field(default_factory=bytearray)
    left: bytearray = field(default_factory=bytearray)
    astray: bytearray = field(default_factory=bytearray)
    has_equals: bool = False  # messages without ids

    def open(self, reading: int) -> None:
        """Nothing of the reading before counts any more. `reading`: its number at least."""
        self.reading, self.steps, self.released = max(reading, self.reading + 1), 0, 0
        keys = _split_keys(bytes(self.unacked))
        ids = dict.fromkeys(filter(_is_id_key, keys))
        older = [key for key in _split_keys(bytes(self.astray)) if key not in ids]
        self.astray = bytearray().join([*older, *ids][-ORPHANED_IDS_MAX:])
        self.left += b"".join([key for key in keys if key not in ids])
        del self.left[: -LEFTOVER_KEYS_MAX * KEY_BYTES]
        self.unacked.clear()

    def copy(self) -> PartitionLedger:
        """For its holder."""
        lists = self.unacked[:], self.acked[:], self.left[:], self.astray[:]
        return PartitionLedger(
            self.reading, self.steps, self.position, self.released, *lists, self.has_equals
        )

    def is_next(self, step: LedgerStep) -> bool:
        """Would it count?"""
        return step.number == self.steps and step.reading == self.reading

    def advance(self, step: LedgerStep) -> None:
        """By the next step."""
        self.steps += 1
        if step.position is not None:
            self.position = step.position
        if step.released > self.released:
            self.release(step.released)
        self.unacked += step.keys
        for key in _split_keys(step.used_up) if step.used_up else ():
            _remove_key(self.left, key)
        if step.finds_equals:
            self.record_equal_messages()
        if step.sweeps:
            self.left, self.acked = self.acked, bytearray()

    def record_equal_messages(self) -> None:
        """Contents of earlier readings are dropped: the server may have their acknowledgements."""
        self.has_equals = True
        self.left = bytearray().join([key for key in _split_keys(bytes(self.left)) if _is_id_key(key)])

    def release(self, released: int) -> None:
        """The server has, or is about to get, the acknowledgements of the first so many messages of this reading."""
        size = max(released - self.released, 0) * KEY_BYTES
        self.acked += b"".join([key for key in _split_keys(bytes(self.unacked[:size])) if _is_id_key(key)])
        del self.acked[: -ACKED_IDS_MAX * KEY_BYTES]
        del self.unacked[:size]
        self.released += size // KEY_BYTES


class PlannedLedgerStep(Struct):
    """A step with its messages, none if it starts nothing. It stands for so many `reads`."""

    step: LedgerStep
    messages: list[TriggerItem]
    reads: int = 0


class LedgerPlanner:
    """The holder's side: events become steps. Owner of its copy of the ledger."""

    def __init__(
        self,
        partition: str,
        ledger: PartitionLedger,
        *,
        has_positions: bool,
        batch: int,
        salt: str,
        equals: bool | None = None,
    ) -> None:
        """`batch`: messages of one step at most. `equals`: whether there are any; None: that is to be seen."""
        self.ledger = ledger
        self._partition = partition
        self._has_positions = has_positions
        self._batch = batch
        self._salt = salt.encode()
        self._equals = equals
        self._contents = bytearray()

    @property
    def releases_first(self) -> bool:
        """Must the log know of an acknowledgement before the server?"""
        return self.ledger.has_equals and self._equals is not False

    def plan(self, reads: Sequence[TriggerItem]) -> list[PlannedLedgerStep]:
        """Only the last step may be without messages. Events behind it change nothing."""
        found: list[PlannedLedgerStep] = []
        planned, size = PlannedLedgerStep(self._next_step(), []), 0
        for read in reads:
            message_size = len(codec.encode(read.value)) if self._batch > 1 else 0
            if planned.messages and (read.problem or size + message_size > BATCH_BYTES_MAX):
                planned, size = self._finish_step(planned, found), 0
            self._add(planned, read)
            size += message_size
            if len(planned.messages) == self._batch or (read.problem and planned.messages):
                planned, size = self._finish_step(planned, found), 0
        if planned.messages or planned.step.keys or planned.step.position is not None:
            self._finish_step(planned, found)
        return found

    def sweep(self) -> PlannedLedgerStep:
        """What has not come again by now will not."""
        step = self._next_step()
        step.sweeps = True
        self.ledger.advance(step)
        return PlannedLedgerStep(step, [])

    def acknowledged(self, steps: Sequence[PlannedLedgerStep]) -> None:
        """See `Ledger.release`; the next step says so."""
        if not self._has_positions:
            self.ledger.release(
                self.ledger.released + sum(len(each.step.keys) for each in steps) // KEY_BYTES
            )

    def _next_step(self) -> LedgerStep:
        return LedgerStep(self._partition, self.ledger.reading, self.ledger.steps, self.ledger.released)

    def _finish_step(self, planned: PlannedLedgerStep, found: list[PlannedLedgerStep]) -> PlannedLedgerStep:
        found.append(planned)
        self.ledger.steps += 1
        return PlannedLedgerStep(self._next_step(), [])

    def _add(self, planned: PlannedLedgerStep, read: TriggerItem) -> None:
        ledger, step = self.ledger, planned.step
        planned.reads += 1
        if self._has_positions and read.position not in (None, ledger.position):
            ledger.position = step.position = read.position
        if not read.is_message:
            return
        if not self._has_positions and self._is_duplicate(step, read):
            step.repeated += 1
        else:
            step.messages += 1
            planned.messages.append(read)

    def _is_duplicate(self, step: LedgerStep, read: TriggerItem) -> bool:
        """Either way it is unacknowledged from here on."""
        ledger, key, is_known = self.ledger, self._key_of(read), False
        if read.id is None and not ledger.has_equals and self._detect_equal_messages(read, key):
            step.finds_equals = True
            ledger.record_equal_messages()
        if read.redelivered and _remove_key(ledger.left, key):
            step.used_up += key
            is_known = True
        elif read.redelivered and read.id is not None:
            is_known = any(
                _find_key(keys, key) >= 0 for keys in (ledger.astray, ledger.unacked, ledger.acked)
            )
        ledger.unacked += key
        step.keys += key
        return is_known

    def _detect_equal_messages(self, read: TriggerItem, key: bytes) -> bool:
        if self._equals is not None or read.problem:
            return bool(self._equals)
        is_known = _find_key(self._contents, key) >= 0
        self._contents += key
        del self._contents[: -RECENT_CONTENTS_MAX * KEY_BYTES]
        return is_known or (not read.redelivered and _find_key(self.ledger.left, key) >= 0)

    def _key_of(self, read: TriggerItem) -> bytes:
        content = read.problem if read.problem and read.value is None else read.value
        identity = codec.encode(content if read.id is None else read.id)
        digest = blake2b(identity, digest_size=KEY_BYTES, key=self._salt).digest()
        return bytes([digest[0] & 0xFE | (read.id is not None)]) + digest[1:]


def _is_id_key(key: bytes) -> bool:
    return bool(key[0] & 1)


def _split_keys(keys: bytes) -> list[bytes]:
    return [keys[at : at + KEY_BYTES] for at in range(0, len(keys), KEY_BYTES)]


def _find_key(keys: bytearray, key: bytes) -> int:
    at = keys.find(key)
    while at > 0 and at % KEY_BYTES:
        at = keys.find(key, at + 1)
    return at


def _remove_key(keys: bytearray, key: bytes) -> bool:
    at = _find_key(keys, key)
    if at >= 0:
        del keys[at : at + KEY_BYTES]
    return at >= 0
