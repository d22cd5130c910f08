"""What is kept of suggestions: one row for each workflow, and one for each tenant.

Field order is the format on disk. The bounds here decide inside `apply`: another number is another rule.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple, replace

from node.caller import Caller
from node.coordinator.prediction.proportions import wilson
from node.coordinator.state.resources.releases import ReleaseTerms
from node.coordinator.state.tables import Rows
from node.features.optimizer.suggestion import HISTORY_DAYS, PredictedImprovement, RuleFinding
from node.tenants import name_of

entries_of_workflow_max: Final = 50
"""Suggestions, answers and outcomes of a workflow. Above, the oldest outcomes go, then the newest suggestions, then
the oldest answers; ten outcomes and ten suggestions stay."""
entries_max: Final = 10_000
"""The same of the cluster. Above, the tenant with the most loses those of the workflow that was looked at longest ago;
its answers go last."""
suggestion_bytes_max: Final = 32 * 1024
"""Of one suggestion with its evidence. A larger one is a fault of its rule."""
suggested_bytes_of_workflow_max: Final = 256 * 1024
"""Of the open suggestions of a workflow. Above, the newest are left out."""
suggested_bytes_max: Final = 32 * 1024 * 1024
"""The same of the cluster. Above, as with `entries_max`."""
tried_at_once_max: Final = 10
"""Suggestions that one call tries, together or one after the other."""
EXPERIMENT_TIMEOUT_S: Final = HISTORY_DAYS * 86_400.0
TRACK_RECORD_S: Final = 90 * 86_400.0
"""So long it counts that a promise was kept or not: a kind that is hidden gets another chance."""
_TRACK_RECORD_LENGTH: Final = 20  # of each kind
_ENTRIES_MIN: Final = 10

KEPT: Final = "kept"
BROKEN: Final = "broken"  # it brings less than half of what it promised
WORSE: Final = "worse"
CANARY_FAILED: Final = "turned_back"  # by the judge of releases
ROLLED_BACK: Final = "rolled_back"  # by a person
GAVE_UP: Final = "gave_up"
UNPROVEN: Final = "unproven"  # a person has made it live before its promise was settled
STOPPED: Final = "stopped"  # for a reason that says nothing of it: it is open again
DECLINED: Final = "declined"
EXPERIMENT_OUTCOMES: Final = (KEPT, BROKEN, WORSE, CANARY_FAILED, ROLLED_BACK, GAVE_UP, UNPROVEN, STOPPED)


class Suggestion(Struct, array_like=True, frozen=True):
    """`number` stands for these edits, and is never given to others. `version`, `executions`: what its evidence is of.
    `is_alone`: it was turned back together with others, and is tried by itself."""

    number: int
    found: RuleFinding
    found_at: float
    version: int
    executions: int
    is_alone: bool = False


class SuggestionDecision(Struct, array_like=True, frozen=True):
    """It is not suggested until its evidence has twice this `weight`. `was_live`: it is suggested all the same,
    and only `auto` leaves it out: somebody may have taken the change back."""

    kind: str
    key: str
    weight: int
    was_live: bool = False


class ExperimentMeasurement(Struct, array_like=True, frozen=True):
    """A measure of both versions over the same hours. The difference, new less old, is from `low` to `high`."""

    old: float
    new: float
    low: float
    high: float
    old_executions: int
    new_executions: int


class SuggestionResult(Struct, array_like=True, frozen=True):
    """What has come of one suggestion: a word of those above, and a sentence."""

    number: int
    outcome: str
    text: str
    measured: ExperimentMeasurement | None = None


class SuggestionOutcome(Struct, array_like=True, frozen=True):
    """`version` 0: none has tried it. `by` "": the cluster itself."""

    result: SuggestionResult
    kind: str
    title: str
    promise: PredictedImprovement
    version: int
    at: float
    by: str


class Experiment(Struct, array_like=True, frozen=True):
    """What somebody wants tried, with whose rights. `rounds`: numbers for each release, the present one first.
    `release`: its number; 0: it has not begun. `proven`: its promises were kept, and its last step is under way."""

    rounds: tuple[tuple[int, ...], ...]
    terms: ReleaseTerms
    caller: Caller
    reason: str
    is_auto: bool
    asked_at: float
    since: float = 0.0
    release: int = 0
    old: int = 0
    new: int = 0
    proven: tuple[SuggestionResult, ...] = ()

    @property
    def numbers(self) -> set[int]:
        """Of all rounds."""
        return {number for each in self.rounds for number in each}


class AutoMode(Struct, array_like=True, frozen=True):
    """It acts with the rights that this caller has at each moment."""

    caller: Caller
    since: float


class AnalysisSummary(Struct, array_like=True, frozen=True):
    """What a look has seen of a version. `used`: (day, attempts on it) of the workflow's last use. `rate`: starts by
    `live` in a second."""

    version: int = 0
    used: tuple[int, int] = (0, 0)
    executions: int = 0
    rate: float = 0.0
    problems: tuple[str, ...] = ()


class WorkflowSuggestions(Struct, array_like=True, frozen=True):
    """All of one workflow; it belongs to the tenant. `suggestions` are patches of `seen.version`, by their numbers;
    answers and outcomes have the oldest first. `auto_ended`: why that has gone off by itself. `keys`: of the last
    calls."""

    seen: AnalysisSummary = AnalysisSummary()
    looked_at: float = 0.0
    numbered: int = 0
    suggestions: tuple[Suggestion, ...] = ()
    answers: tuple[SuggestionDecision, ...] = ()
    outcomes: tuple[SuggestionOutcome, ...] = ()
    trying: Experiment | None = None
    auto: AutoMode | None = None
    auto_ended: str = ""
    keys: tuple[str, ...] = ()

    @property
    def entries(self) -> int:
        """See `entries_max`."""
        return len(self.suggestions) + len(self.answers) + len(self.outcomes)

    @property
    def bytes(self) -> int:
        """Of its suggestions; the texts of the rest are short."""
        return sum(size_of(each.found) for each in self.suggestions)

    @property
    def in_experiment(self) -> set[int]:
        """Those that are tried, or wait for it."""
        return set() if self.trying is None else self.trying.numbers

    def suggestion(self, number: int) -> Suggestion | None:
        """None: it is not open."""
        return next((each for each in self.suggestions if each.number == number), None)


def size_of(finding: RuleFinding) -> int:
    """About its bytes, by named fields: replicas of two releases have to agree."""
    evidence = finding.evidence
    texts = [
        finding.kind,
        finding.key,
        finding.title,
        finding.needs_person,
        finding.promise.text,
        finding.promise.step,
    ]
    texts += [*finding.steps, *finding.assumes, *finding.could_differ, *finding.costs]
    texts += [evidence.text, evidence.sql, evidence.rows, *evidence.columns]
    texts += ["".join(part) for edit in finding.edits for part in astuple(edit)]  # a text, or a path
    return sum(len(text.encode(errors="replace")) + 4 for text in texts)


def trim_to_limits(row: WorkflowSuggestions) -> WorkflowSuggestions:
    """Within the bounds of a workflow."""
    outcomes, answers, suggestions = row.outcomes, row.answers, list(row.suggestions)
    outcomes = outcomes[-max(_ENTRIES_MIN, entries_of_workflow_max - len(answers) - len(suggestions)) :]
    capacity, size = max(_ENTRIES_MIN, entries_of_workflow_max - len(answers) - len(outcomes)), row.bytes
    for each in reversed(row.suggestions):
        is_over = len(suggestions) > capacity or size > suggested_bytes_of_workflow_max
        if is_over and each.number not in row.in_experiment:
            suggestions.remove(each)
            size -= size_of(each.found)
    answers = answers[-(entries_of_workflow_max - len(suggestions) - len(outcomes)) :]
    return replace(row, suggestions=tuple(suggestions), answers=answers, outcomes=outcomes)


class SuggestionRows(Rows[str, WorkflowSuggestions]):
    """By `tenants.key_of`. `trying`, `autos`: the keys of those that have such a thing."""

    __slots__ = ("_bytes", "_entries", "with_auto_mode", "with_experiment")

    def __init__(self) -> None:
        super().__init__()
        self.with_experiment: set[str] = set()
        self.with_auto_mode: set[str] = set()
        self._entries: Counter[str] = Counter()  # by tenant, as the next
        self._bytes: Counter[str] = Counter()

    def __setitem__(self, key: str, row: WorkflowSuggestions) -> None:
        self._uncount(key)
        super().__setitem__(key, row)
        self._entries[name_of(key)[0]] += row.entries
        self._bytes[name_of(key)[0]] += row.bytes
        if row.trying is not None:
            self.with_experiment.add(key)
        if row.auto is not None:
            self.with_auto_mode.add(key)

    def __delitem__(self, key: str) -> None:
        self._uncount(key)
        super().__delitem__(key)

    def _uncount(self, key: str) -> None:
        if (row := self.get(key)) is not None:
            self._entries[name_of(key)[0]] -= row.entries
            self._bytes[name_of(key)[0]] -= row.bytes
            self.with_experiment.discard(key)
            self.with_auto_mode.discard(key)

    def load(self, rows: Iterable[tuple[str, WorkflowSuggestions]]) -> None:
        """See Rows."""
        for key, row in rows:
            self[key] = row
        self.changed = {}

    def put(self, key: str, row: WorkflowSuggestions) -> None:
        """Within all bounds."""
        self[key] = trim_to_limits(row)
        for sums, limit in ((self._entries, entries_max), (self._bytes, suggested_bytes_max)):
            while sums.total() > limit and self._evict(max(sums, key=lambda each: (sums[each], each))):
                pass

    def _evict(self, tenant: str) -> bool:
        """False: all that it has is being tried."""
        own = [(row.looked_at, key, row) for key, row in self.items() if name_of(key)[0] == tenant]
        own.sort(key=lambda each: each[:2])
        for _, key, row in own:
            protected = tuple(each for each in row.suggestions if each.number in row.in_experiment)
            if row.outcomes or len(protected) < len(row.suggestions):
                self[key] = replace(row, looked_at=0.0, suggestions=protected, outcomes=())
                return True
        for _, key, row in own:
            if row.answers:
                self[key] = replace(row, answers=row.answers[1:])
                return True
        return False

    def workflow_deleted(self, key: str) -> None:
        """See Rows."""
        self.drop(key)

    def check_invariants(self) -> None:
        """See Rows."""
        assert self.with_experiment == {key for key, row in self.items() if row.trying is not None}
        assert self.with_auto_mode == {key for key, row in self.items() if row.auto is not None}
        assert self._entries.total() == sum(row.entries for row in self.values())
        for row in self.values():
            numbers = [each.number for each in row.suggestions]
            assert numbers == sorted(set(numbers))
            assert row.in_experiment.issubset(numbers)
            assert row.entries <= entries_of_workflow_max


class RuleTrackRecord(Struct, array_like=True, frozen=True):
    """The last promises of each kind, as (when, was it kept), oldest first; it belongs to the tenant."""

    kinds: dict[str, tuple[tuple[float, bool], ...]] = {}

    def with_result(self, kind: str, now: float, *, is_met: bool) -> RuleTrackRecord:
        """One more is settled."""
        return RuleTrackRecord(
            self.kinds | {kind: (*self.kinds.get(kind, ()), (now, is_met))[-_TRACK_RECORD_LENGTH:]}
        )

    def counts(self, kind: str, now: float) -> tuple[int, int]:
        """(kept, tried)"""
        counted = [is_met for at, is_met in self.kinds.get(kind, ()) if at > now - TRACK_RECORD_S]
        return sum(counted), len(counted)

    def hides(self, kind: str, now: float) -> bool:
        """Are surely fewer than half of its promises kept?"""
        return wilson(*self.counts(kind, now))[1] < 0.5
