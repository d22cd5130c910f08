"""The ledger that tracks a partition's progress and deduplicates its messages. This module does no I/O.

The node that holds a partition opens a *read session* (the field `reading`), which ends the previous one, and numbers
its steps from 0. A step is applied only if it is the next one of the current session. It is in the same command as the
start of its messages. Within a session, a step number always refers to the same messages. Steps can therefore be sent
any number of times and in any order: a prefix of them is applied, exactly once.

If the server has no positions, each message is identified by a key, which is a hash of its ID or else of its content.
Keys move through four lists:

    started ─> unacked ─ acknowledged ─> acked (ID keys only; content keys are dropped)
                  │                        │ sweep
                  └──── new session ───> left ─ sweep ─> forgotten
                              └── ID keys ─> astray

An acknowledgement cannot reach the Raft log and the server atomically. If the server is first, an interruption leaves
the key of a message that is never redelivered, and an equal message is mistaken for it. If the log is first, an
interruption starts a message twice. The log is therefore first once the partition `has_equals`, which is from its first
message without an ID on, unless the user has declared that contents are unique.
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
"""The number of acknowledged IDs that a partition remembers. A killed broker redelivers its last few seconds."""
ORPHANED_IDS_MAX: Final = 4096
"""The most unacknowledged IDs retained from interrupted sessions. They never expire; the oldest are evicted."""
LEFTOVER_KEYS_MAX: Final = ACKED_IDS_MAX + 10_000
"""The most keys retained from earlier sessions and from before the last sweep. The oldest are evicted."""
BATCH_BYTES_MAX: Final = 8 * 1024 * 1024
"""The size limit of a `batch`. A batch ends before the message that would exceed it."""


class LedgerStep(Struct, array_like=True, gc=False):
    """The change to a ledger that a sequence of consecutive events causes."""

    partition: str
    reading: int
    number: int
    released: int = 0  # See `PartitionLedger`.
    position: str | None = None  # None leaves the position unchanged.
    messages: int = 0  # The number of new messages that the step starts.
    repeated: int = 0  # The number of duplicates.
    keys: Plain = b""  # The keys of the new messages and the duplicates.
    used_up: Plain = b""  # The keys to remove from `left`. Each matches one redelivery.
    sweeps: bool = False
    finds_equals: bool = False


class PartitionLedger(Struct, array_like=True):
    """The progress and the deduplication keys of one partition.

    `apply` mutates it in place. The holder has a copy that also includes its uncommitted steps.
    """

    reading: int = 0
    steps: int = 0  # The number of steps applied in this session.
    position: str | None = None
    released: int = 0  # The number of this session's messages that have left `unacked`.
    unacked: bytearray = field(default_factory=bytearray)
    acked: bytearray = field(default_factory=bytearray)
    left: bytearray = field(default_factory=bytearray)
    astray: bytearray = field(default_factory=bytearray)
    has_equals: bool = False  # Whether distinct messages without IDs can have equal content.

    def open(self, reading: int) -> None:
        """Start a session whose number is at least `reading`. Steps of earlier sessions are no longer accepted."""
        self.reading, self.steps, self.released = max(reading, self.reading + 1), 0, 0
        keys = _split_keys(bytes(self.unacked))
        ids = dict.fromkeys(filter(_is_id_key, keys))
        older = [key for key in _split_keys(bytes(self.astray)) if key not in ids]
        self.astray = bytearray().join([*older, *ids][-ORPHANED_IDS_MAX:])
        self.left += b"".join([key for key in keys if key not in ids])
        del self.left[: -LEFTOVER_KEYS_MAX * KEY_BYTES]
        self.unacked.clear()

    def copy(self) -> PartitionLedger:
        """Return an independent copy for the partition's holder."""
        lists = self.unacked[:], self.acked[:], self.left[:], self.astray[:]
        return PartitionLedger(
            self.reading, self.steps, self.position, self.released, *lists, self.has_equals
        )

    def is_next(self, step: LedgerStep) -> bool:
        """Return whether the step is the next one of the current session."""
        return step.number == self.steps and step.reading == self.reading

    def advance(self, step: LedgerStep) -> None:
        """Apply the next step."""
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
        """Set `has_equals`, and drop the content keys of earlier sessions, which may already be acknowledged."""
        self.has_equals = True
        self.left = bytearray().join([key for key in _split_keys(bytes(self.left)) if _is_id_key(key)])

    def release(self, released: int) -> None:
        """Record that the session's first `released` messages are acknowledged to the server, or are about to be."""
        size = max(released - self.released, 0) * KEY_BYTES
        self.acked += b"".join([key for key in _split_keys(bytes(self.unacked[:size])) if _is_id_key(key)])
        del self.acked[: -ACKED_IDS_MAX * KEY_BYTES]
        del self.unacked[:size]
        self.released += size // KEY_BYTES


class PlannedLedgerStep(Struct):
    """A step with the messages that it starts, if any. `reads` is the number of events that it covers."""

    step: LedgerStep
    messages: list[TriggerItem]
    reads: int = 0


class LedgerPlanner:
    """Turns the events that a holder reads into steps, and maintains the holder's copy of the ledger."""

    def __init__(
        self,
        partition: str,
        ledger: PartitionLedger,
        *,
        has_positions: bool,
        batch: int,
        salt: str,
        equals: bool = True,
    ) -> None:
        """Create a planner whose steps have at most `batch` messages.

        `equals` says whether distinct messages can have equal content.
        """
        self.ledger = ledger
        self._partition = partition
        self._has_positions = has_positions
        self._batch = batch
        self._salt = salt.encode()
        self._equals = equals

    @property
    def releases_first(self) -> bool:
        """Whether an acknowledgement must be in the Raft log before it is sent to the server."""
        return self.ledger.has_equals and self._equals

    def plan(self, reads: Sequence[TriggerItem]) -> list[PlannedLedgerStep]:
        """Group events into steps. Only the last step can have no messages, and events after it change nothing."""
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
        """Return a step that forgets the keys in `left`, whose messages will no longer be redelivered."""
        step = self._next_step()
        step.sweeps = True
        self.ledger.advance(step)
        return PlannedLedgerStep(step, [])

    def acknowledged(self, steps: Sequence[PlannedLedgerStep]) -> None:
        """Release the keys of these steps in the local ledger. The next step carries the release to the log."""
        if not self._has_positions:
            self.ledger.release(
                self.ledger.released + sum(len(each.step.keys) for each in steps) // KEY_BYTES
            )

    def restore(self, steps: Sequence[PlannedLedgerStep]) -> LedgerStep:
        """Return a step that makes the ledger expect these released messages again. The session must then end.

        It follows `steps`, the last committed ones. If the step that was planned with its number is applied instead,
        the messages start twice.
        """
        keys = b"".join([each.step.keys for each in steps])
        return LedgerStep(self._partition, self.ledger.reading, steps[-1].step.number + 1, keys=keys)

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
        """Return whether the message is a duplicate. In both cases, add its key to `unacked`."""
        ledger, key, is_known = self.ledger, self._key_of(read), False
        if read.id is None and self._equals and not ledger.has_equals:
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
