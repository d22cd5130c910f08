"""The dead-letter queue: a bounded, replicated table of steps that failed permanently and await a decision.

Each dead letter matches exactly one attempt in `Stage.DEAD`, whose `Attempt.dead` is the letter's number. Both are
always created and removed in the same `apply`. The step's input is not copied, because it is in the execution's
outputs.

Numbers start at 1 and are never reused, so a repeated operation cannot affect a different dead letter. The kind
`dead_letter` is purged automatically after `keep_s`. The kind `pause` waits until someone decides.

A dead letter also keeps its number when its tenant moves, so each partition has its own series of numbers.

When the table has `count_max` rows, a step fails as if its policy were `fail`, and its history gives the reason.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, SingleRowTable, Table
from node.language.messages import StepError
from node.language.v2.steps.code import CODE, FUNCTION_BUG, NONDETERMINISTIC
from node.values.error_texts import normalize_error_text

DEAD_LETTER: Final = "dead_letter"
PAUSE: Final = "pause"
BY_POLICY: Final = "on_exhausted"
"""The actor that is recorded when the `pause` policy pauses an execution."""
BUG: Final = "function_bug"
FUNCTION_FAULTS: Final = (BUG, NONDETERMINISTIC)
"""The faults of a function that pause its execution, until a migration gives it other code."""

RECENT_ERRORS_MAX: Final = 5
"""The number of most recent failures that a dead letter shows."""
MESSAGE_CHARS_MAX: Final = 1000
"""The maximum message length of a recent failure. The error that ends the execution is not truncated."""
_SERIES_START: Final = 10**9
_SERIES_COUNT: Final = 1000
"""A number of at least `_SERIES_START` ends with the last three digits of its partition's number.

Only `default` assigns lower numbers.
"""


class DeadLetterLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits of the dead-letter queue. They are replicated because `apply` enforces them."""

    keep_s: float = 30 * 86_400.0
    """Time after which a dead letter is purged; 0 means never. A change applies only to new dead letters."""
    count_max: int = 100_000
    """Maximum dead letters in the cluster, including paused steps, about 1 KiB each. Further steps fail instead of
    entering the DLQ."""


class AttemptFailure(Struct, array_like=True, frozen=True, gc=False):
    """A failed attempt, as listed in a dead letter."""

    at: float
    attempt: int
    code: str
    message: str


class DeadLetter(Struct, array_like=True, frozen=True):
    """A step that waits after its last attempt failed. If it is purged, the execution fails with `error`."""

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
    generation: int  # number of redrives; part of the idempotency key
    at: float
    expires: float  # 0: never
    fingerprint: str

    @property
    def function_fault(self) -> str:
        """One of `FUNCTION_FAULTS`, or "" if the step has failed for another reason."""
        if self.step_type != CODE:
            return ""
        return (
            BUG
            if self.error.type == FUNCTION_BUG
            else NONDETERMINISTIC * (self.error.code == NONDETERMINISTIC)
        )


class DeadLetterTotals(Struct, array_like=True):
    """Lifetime counts of dead letters by outcome. `made + skipped` is the highest number in use so far."""

    made: int = 0
    redriven: int = 0
    resolved: int = 0
    purged: int = 0
    expired: int = 0
    dropped: int = 0  # their execution ended for another reason
    refused: int = 0  # there were `count_max` already
    moved: int = 0  # left with their tenant, minus those that arrived
    skipped: int = 0
    partition_number: int = 0  # set when the first tenant arrives


_REPORTED_TOTALS: Final = ("made", "redriven", "resolved", "purged", "expired", "dropped", "refused")


def fingerprint_of(workflow: str, step: str, code: str, message: str) -> str:
    """Return 16 hex digits that are equal for similar failures.

    `workflow` is the workflow's id, or its hash if it has no id.
    """
    parts = "\0".join((workflow, step, code, normalize_error_text(message)))
    return hashlib.sha256(parts.encode("utf-8", "surrogatepass")).hexdigest()[:16]


def letter_id(number: int) -> str:
    """Return the public id of a dead letter."""
    return f"dl-{number}"


def number_of(id: str) -> int | None:
    """Return the number in a dead letter's public id, or None if the id is malformed."""
    digits = id[3:]
    if not id.startswith("dl-") or len(digits) > 18 or not (digits.isascii() and digits.isdigit()):
        return None
    return int(digits)


def failure_of(error: StepError, attempt: int, at: float) -> AttemptFailure:
    """Convert an error to an entry of `DeadLetter.errors`."""
    return AttemptFailure(at, attempt, error.code, error.message[:MESSAGE_CHARS_MAX])


class DeadLetters:
    """The table of dead letters, with its indexes and totals."""

    __slots__ = ("_by_execution", "counts", "faults", "letters", "totals", "touched")

    def __init__(self) -> None:
        self.letters: Rows[int, DeadLetter] = Rows()
        self.totals = DeadLetterTotals()
        self.counts: dict[tuple[str, str], int] = {}  # (kind, queue) -> how many there are
        self.faults: Counter[str] = Counter()  # by `function_fault`
        self._by_execution: dict[str, dict[int, None]] = {}
        self.touched: list[DeadLetter] = []  # changed by the current batch; not replicated

    def __len__(self) -> int:
        return len(self.letters)

    def next_number(self) -> int:
        """Allocate the number for a new dead letter."""
        totals = self.totals
        totals.made += 1
        number = totals.made + totals.skipped
        if totals.partition_number or number >= _SERIES_START:
            number = max(number, _SERIES_START)
            number += (totals.partition_number - number) % _SERIES_COUNT
            totals.skipped = number - totals.made
        return number

    def add(self, dead_letter: DeadLetter) -> None:
        """Store a new dead letter."""
        self.letters[dead_letter.number] = dead_letter
        self.touched.append(dead_letter)
        self._count(dead_letter)

    def remove(self, number: int) -> DeadLetter:
        """Remove and return a dead letter. The caller updates `totals`."""
        dead_letter = self.letters[number]
        del self.letters[number]
        self.touched.append(dead_letter)
        self._uncount(dead_letter)
        numbers = self._by_execution[dead_letter.execution_id]
        del numbers[number]
        if not numbers:
            del self._by_execution[dead_letter.execution_id]
        return dead_letter

    def renew(self, dead_letter: DeadLetter) -> None:
        """Replace the dead letter with the same number, after its execution has migrated."""
        self._uncount(self.letters[dead_letter.number])
        self.add(dead_letter)

    def _uncount(self, dead_letter: DeadLetter) -> None:
        key = (dead_letter.kind, dead_letter.queue)
        self.counts[key] -= 1
        self.faults[dead_letter.function_fault] -= 1
        if not self.counts[key]:
            del self.counts[key]

    def drop_execution(self, execution_id: str) -> None:
        """Remove the dead letters of an execution that has ended."""
        for number in sorted(self._by_execution.get(execution_id, ())):
            self.remove(number)
            self.totals.dropped += 1

    def of_execution(self, execution_id: str) -> Iterator[DeadLetter]:
        """Iterate over an execution's dead letters, oldest first. The table must not change meanwhile."""
        return (self.letters[number] for number in sorted(self._by_execution.get(execution_id, ())))

    def function_fault(self, execution_id: str) -> DeadLetter | None:
        """Return the dead letter of an execution's function, if a bug or a differing replay has paused it."""
        return next((each for each in self.of_execution(execution_id) if each.function_fault), None)

    def has_any(self, execution_id: str) -> bool:
        """Return whether the execution has a dead letter."""
        return execution_id in self._by_execution

    def stats(self) -> dict[str, Any]:
        """Return the counts for `/v1/status` and the metrics."""
        by_queue: dict[str, int] = {}
        paused = 0
        for (kind, queue), count in self.counts.items():
            if kind == PAUSE:
                paused += count
            else:
                by_queue[queue] = count
        totals = {f"{name}_total": getattr(self.totals, name) for name in _REPORTED_TOTALS}
        return {"waiting": len(self) - paused, "paused": paused, "by_queue": by_queue, **totals}

    # ---- loading and indexes -------------------------------------------------------------------------------

    def rebuild_indexes(self) -> None:
        """Build the indexes after the rows have been loaded."""
        for dead_letter in self.letters.values():
            self._count(dead_letter)

    def _count(self, dead_letter: DeadLetter) -> None:
        key = (dead_letter.kind, dead_letter.queue)
        self.counts[key] = self.counts.get(key, 0) + 1
        self.faults[dead_letter.function_fault] += 1
        self._by_execution.setdefault(dead_letter.execution_id, {})[dead_letter.number] = None

    def check_invariants(self) -> None:
        """Raise `AssertionError` if an index or a count disagrees with the rows."""
        assert max(self.letters, default=0) <= self.totals.made + self.totals.skipped
        counts: dict[tuple[str, str], int] = {}
        by_execution: dict[str, list[int]] = {}
        for number, dead_letter in self.letters.items():
            assert number == dead_letter.number
            counts[(dead_letter.kind, dead_letter.queue)] = (
                counts.get((dead_letter.kind, dead_letter.queue), 0) + 1
            )
            by_execution.setdefault(dead_letter.execution_id, []).append(number)
        assert counts == self.counts, f"dead letters: counted {counts}, kept {self.counts}"
        assert by_execution == {id: list(found) for id, found in self._by_execution.items()}
        totals = self.totals
        gone = totals.redriven + totals.resolved + totals.purged + totals.expired + totals.dropped
        assert totals.made == gone + totals.moved + len(self.letters), (
            f"{totals}, {len(self.letters)} are there"
        )


DEAD_LETTERS: Final = Table(
    "dead_letters",
    "number INTEGER, row BLOB",
    Rows[int, DeadLetter],
    home="slice",
    at="deadletters.letters",
)
TOTALS: Final = SingleRowTable(
    "dead_letter_totals", "row BLOB", DeadLetterTotals, home="cluster", shared=False, at="deadletters.totals"
)
