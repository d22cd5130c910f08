"""Steps that failed for good and wait to be looked at: the table of dead letters. Bounded, replicated.

A letter and its waiting attempt (`Stage.DEAD`, `Attempt.dead` is the letter's number) are one to one: both are made and
end in the same apply, whatever ends them. What the step got as its input is not copied: it is the execution's outputs.

Numbers count from 1 and are never used again, so a repeated operation finds its letter, or that it is gone, and never
another one. Two kinds: `dead_letter` ends by itself after `keep_s`, as purged; `pause` waits until somebody decides.

Act when full: with `count_max` letters a step fails as if its policy said `fail`, and its history says why.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, SingleRowTable, Table
from node.language.messages import StepError
from node.values.error_texts import normalize_error_text

DEAD_LETTER: Final = "dead_letter"
PAUSE: Final = "pause"
BY_POLICY: Final = "on_exhausted"
"""Who paused an execution whose step waits as `pause`."""

RECENT_ERRORS_MAX: Final = 5
"""Failures of a step that its letter shows: the last ones."""
MESSAGE_CHARS_MAX: Final = 1000
"""Of a message among the last errors; the error that ends the execution keeps its own whole."""


class DeadLetterLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds of dead letters; replicated, as they decide inside `apply`."""

    keep_s: float = 30 * 86_400.0
    """Time after which a dead letter is purged; 0 means never. A change applies only to new dead letters."""
    count_max: int = 100_000
    """Maximum dead letters in the cluster, including paused steps, about 1 KiB each. Further steps fail instead of
    entering the DLQ."""


class AttemptFailure(Struct, array_like=True, frozen=True, gc=False):
    """An attempt that failed, as a letter shows it."""

    at: float
    attempt: int
    code: str
    message: str


class DeadLetter(Struct, array_like=True, frozen=True):
    """A step that waits after its last attempt. `error` is what its execution ends with when the letter is purged."""

    number: int
    kind: str  # dead_letter | pause
    execution_id: str
    segment: int
    path: tuple[int, ...]
    step: str
    step_type: str
    queue: str
    workflow_id: str
    workflow_version: int | None
    tenant: str
    error: StepError
    errors: list[AttemptFailure]  # oldest first
    attempts: int  # since the start, or the last redrive
    generation: int  # of the idempotency key: how often the step was redriven
    at: float
    expires: float  # 0: never
    fingerprint: str


class DeadLetterTotals(Struct, array_like=True):
    """What has become of letters since the cluster began. `made` is also the last number given."""

    made: int = 0
    redriven: int = 0
    resolved: int = 0
    purged: int = 0
    expired: int = 0
    dropped: int = 0  # their execution ended otherwise
    refused: int = 0  # there were `count_max` already


def fingerprint_of(workflow: str, step: str, code: str, message: str) -> str:
    """16 hex digits, the same for failures that are alike. `workflow`: its id, or the hash of one without."""
    parts = "\0".join((workflow, step, code, normalize_error_text(message)))
    return hashlib.sha256(parts.encode("utf-8", "surrogatepass")).hexdigest()[:16]


def letter_id(number: int) -> str:
    """The public id."""
    return f"dl-{number}"


def number_of(id: str) -> int | None:
    """Of a public id; None for what is none."""
    digits = id[3:]
    if not id.startswith("dl-") or len(digits) > 18 or not (digits.isascii() and digits.isdigit()):
        return None
    return int(digits)


def failure_of(error: StepError, attempt: int, at: float) -> AttemptFailure:
    """An error as one of the last errors."""
    return AttemptFailure(at, attempt, error.code, error.message[:MESSAGE_CHARS_MAX])


class DeadLetters:
    """Owner of the table."""

    __slots__ = ("_by_execution", "counts", "letters", "totals", "touched")

    def __init__(self) -> None:
        self.letters: Rows[int, DeadLetter] = Rows()  # numbers ascend
        self.totals = DeadLetterTotals()
        self.counts: dict[tuple[str, str], int] = {}  # (kind, queue) -> how many there are
        self._by_execution: dict[str, dict[int, None]] = {}
        self.touched: list[DeadLetter] = []  # by the batch under way; no part of the state

    def __len__(self) -> int:
        return len(self.letters)

    def next_number(self) -> int:
        """For the next letter; given once."""
        self.totals.made += 1
        return self.totals.made

    def add(self, letter: DeadLetter) -> None:
        """Keep a new letter."""
        self.letters[letter.number] = letter
        self.touched.append(letter)
        self._count(letter)

    def remove(self, number: int) -> DeadLetter:
        """Take a letter out; the caller counts why."""
        letter = self.letters[number]
        del self.letters[number]
        self.touched.append(letter)
        self._uncount(letter)
        numbers = self._by_execution[letter.execution_id]
        del numbers[number]
        if not numbers:
            del self._by_execution[letter.execution_id]
        return letter

    def renew(self, letter: DeadLetter) -> None:
        """In the place of the one with its number: its execution has migrated."""
        self._uncount(self.letters[letter.number])
        self.add(letter)

    def _uncount(self, letter: DeadLetter) -> None:
        key = (letter.kind, letter.queue)
        self.counts[key] -= 1
        if not self.counts[key]:
            del self.counts[key]

    def drop_execution(self, execution_id: str) -> None:
        """The execution is over; so are its letters."""
        for number in list(self._by_execution.get(execution_id, ())):
            self.remove(number)
            self.totals.dropped += 1

    def of_execution(self, execution_id: str) -> Iterator[DeadLetter]:
        """Oldest first. The table must not change meanwhile."""
        return (self.letters[number] for number in self._by_execution.get(execution_id, ()))

    def has_any(self, execution_id: str) -> bool:
        """Does a step of this execution wait as one?"""
        return execution_id in self._by_execution

    def newest(self) -> Iterator[DeadLetter]:
        """Newest first. The table must not change meanwhile."""
        return reversed(self.letters.values())

    def stats(self) -> dict[str, Any]:
        """For `/v1/status` and the metrics."""
        by_queue: dict[str, int] = {}
        paused = 0
        for (kind, queue), count in self.counts.items():
            if kind == PAUSE:
                paused += count
            else:
                by_queue[queue] = count
        totals = {f"{name}_total": getattr(self.totals, name) for name in self.totals.__struct_fields__}
        return {"waiting": len(self) - paused, "paused": paused, "by_queue": by_queue, **totals}

    # ---- the store -----------------------------------------------------------------------------------------

    def rebuild_indexes(self) -> None:
        """The rows are in."""
        for letter in self.letters.values():
            self._count(letter)

    def _count(self, letter: DeadLetter) -> None:
        key = (letter.kind, letter.queue)
        self.counts[key] = self.counts.get(key, 0) + 1
        self._by_execution.setdefault(letter.execution_id, {})[letter.number] = None

    def check_invariants(self) -> None:
        """Raise AssertionError where a derived number disagrees with what it is derived from."""
        numbers = list(self.letters)
        assert numbers == sorted(numbers), "numbers ascend"
        assert not numbers or numbers[-1] <= self.totals.made
        counts: dict[tuple[str, str], int] = {}
        by_execution: dict[str, list[int]] = {}
        for number, letter in self.letters.items():
            assert number == letter.number
            counts[(letter.kind, letter.queue)] = counts.get((letter.kind, letter.queue), 0) + 1
            by_execution.setdefault(letter.execution_id, []).append(number)
        assert counts == self.counts, f"dead letters: counted {counts}, kept {self.counts}"
        assert by_execution == {id: list(found) for id, found in self._by_execution.items()}
        totals = self.totals
        gone = totals.redriven + totals.resolved + totals.purged + totals.expired + totals.dropped
        assert totals.made == gone + len(self.letters), f"{totals}, {len(self.letters)} are there"


DEAD_LETTERS: Final = Table(
    "dead_letters", "number INTEGER, row BLOB", Rows[int, DeadLetter], home="slice", at="deadletters.letters"
)
TOTALS: Final = SingleRowTable(
    "dead_letter_totals", "row BLOB", DeadLetterTotals, home="cluster", at="deadletters.totals"
)
