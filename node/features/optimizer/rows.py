"""The optimizer's replicated rows: one for each workflow, and one for each tenant.

Field order is the on-disk format. The limits here are used inside `apply`, so changing one changes the behaviour of the
state machine.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple, replace

from node.authorization.caller import Caller
from node.authorization.tenants import key_of, name_of
from node.coordinator.prediction.proportions import wilson
from node.coordinator.state.resources.releases import ReleaseTerms
from node.coordinator.state.tables import Rows
from node.features.optimizer.suggestion import HISTORY_DAYS, PredictedImprovement, RuleFinding

entries_of_workflow_max: Final = 50
"""The most suggestions, decisions and outcomes that one workflow stores, in total.

Above it, the oldest outcomes are dropped first, then the newest suggestions, then the oldest decisions. Ten outcomes
and ten suggestions always remain.
"""
entries_max: Final = 10_000
"""The most suggestions, decisions and outcomes that the cluster stores, in total.

Above it, the tenant with the most entries loses those of its least recently analyzed workflow. Decisions are dropped
last.
"""
suggestion_bytes_max: Final = 32 * 1024
"""The maximum size of one suggestion with its evidence. A larger one counts as a fault of its rule."""
suggested_bytes_of_workflow_max: Final = 256 * 1024
"""The maximum size of a workflow's open suggestions. Above it, the newest are dropped."""
suggested_bytes_max: Final = 32 * 1024 * 1024
"""The maximum size of all open suggestions in the cluster. Eviction works as for `entries_max`."""
tried_at_once_max: Final = 10
"""The most suggestions that one request may try, together or in sequence."""
EXPERIMENT_TIMEOUT_S: Final = HISTORY_DAYS * 86_400.0
TRACK_RECORD_S: Final = 90 * 86_400.0
"""The time for which a result counts in a rule's track record, so that a hidden rule gets another chance."""
_TRACK_RECORD_LENGTH: Final = 20  # Results for each rule.
_ENTRIES_MIN: Final = 10

KEPT: Final = "kept"
BROKEN: Final = "broken"  # It delivered less than half of the predicted gain.
WORSE: Final = "worse"
CANARY_FAILED: Final = "turned_back"  # Rolled back by canary analysis.
ROLLED_BACK: Final = "rolled_back"  # Rolled back by a user.
GAVE_UP: Final = "gave_up"
UNPROVEN: Final = "unproven"  # A user made it live before the prediction was verified.
STOPPED: Final = "stopped"  # Stopped for an unrelated reason, and open again.
DECLINED: Final = "declined"
EXPERIMENT_OUTCOMES: Final = (KEPT, BROKEN, WORSE, CANARY_FAILED, ROLLED_BACK, GAVE_UP, UNPROVEN, STOPPED)


class Suggestion(Struct, array_like=True, frozen=True):
    """An open suggestion.

    `number` identifies these edits and is never reused. The evidence comes from `executions` executions of `version`.
    `is_alone` means that it was rolled back together with others, and must now be tried separately.
    """

    number: int
    found: RuleFinding
    found_at: float
    version: int
    executions: int
    is_alone: bool = False


class SuggestionDecision(Struct, array_like=True, frozen=True):
    """A past decision, which suppresses a finding until its evidence reaches twice this `weight`.

    If `was_live` is set, the finding is still suggested. Only auto mode skips it, because a user may have reverted the
    change.
    """

    kind: str
    key: str
    weight: int
    was_live: bool = False


class ExperimentMeasurement(Struct, array_like=True, frozen=True):
    """One metric of both versions over the same period. New minus old lies between `low` and `high`."""

    old: float
    new: float
    low: float
    high: float
    old_executions: int
    new_executions: int


class SuggestionResult(Struct, array_like=True, frozen=True):
    """The result for one suggestion: one of the outcome constants above, and an explanation."""

    number: int
    outcome: str
    text: str
    measured: ExperimentMeasurement | None = None


class SuggestionOutcome(Struct, array_like=True, frozen=True):
    """A history entry for a suggestion that was tried or declined.

    `version` is 0 if no version tried it. `by` is empty if the cluster decided.
    """

    result: SuggestionResult
    kind: str
    title: str
    promise: PredictedImprovement
    version: int
    at: float
    by: str


class Experiment(Struct, array_like=True, frozen=True):
    """A set of suggestions that are being tried, with the permissions of `caller`.

    `rounds` has the suggestion numbers for each release, the current one first. `release` is the current release's
    number, or 0 before it starts. `proven` is set once the predictions are met and the last stage is running.
    """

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
        """The suggestion numbers of all rounds."""
        return {number for each in self.rounds for number in each}


class AutoMode(Struct, array_like=True, frozen=True):
    """Automatic optimization of a workflow. It always acts with the current permissions of `caller`."""

    caller: Caller
    since: float


class AnalysisSummary(Struct, array_like=True, frozen=True):
    """The data that the last analysis of a version was based on.

    `used` is the last day on which the workflow ran, and that day's attempt count. `rate` is the starts per second
    through the `live` label.
    """

    version: int = 0
    used: tuple[int, int] = (0, 0)
    executions: int = 0
    rate: float = 0.0
    problems: tuple[str, ...] = ()


class WorkflowSuggestions(Struct, array_like=True, frozen=True):
    """All optimizer state of one workflow. The row belongs to the tenant.

    `suggestions` patch `seen.version`, and are sorted by number. `answers` (decisions) and `outcomes` are oldest first.
    `auto_ended` says why auto mode was turned off automatically. `keys` holds recent idempotency keys.
    """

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
        """The number of entries that count towards `entries_max`."""
        return len(self.suggestions) + len(self.answers) + len(self.outcomes)

    @property
    def bytes(self) -> int:
        """The size of the suggestions. The other fields hold only short texts."""
        return sum(size_of(each.found) for each in self.suggestions)

    @property
    def in_experiment(self) -> set[int]:
        """The numbers of the suggestions that are being tried, or are queued for it."""
        return set() if self.trying is None else self.trying.numbers

    def suggestion(self, number: int) -> Suggestion | None:
        """Return the suggestion with this number, or None if it is not open."""
        return next((each for each in self.suggestions if each.number == number), None)


def size_of(finding: RuleFinding) -> int:
    """Return the approximate size of a finding in bytes.

    The fields are listed explicitly, because replicas on different releases must compute the same size.
    """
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
    # Each part is a string or a path.
    texts += ["".join(part) for edit in finding.edits for part in astuple(edit)]
    return sum(len(text.encode(errors="replace")) + 4 for text in texts)


def trim_to_limits(row: WorkflowSuggestions) -> WorkflowSuggestions:
    """Return the row, reduced to the per-workflow limits."""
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
    """The optimizer rows of all workflows, keyed by `tenants.key_of`.

    `with_experiment` and `with_auto_mode` are indexes that hold the keys of the matching rows.
    """

    __slots__ = ("_bytes", "_entries", "with_auto_mode", "with_experiment")

    def __init__(self) -> None:
        super().__init__()
        self.with_experiment: set[str] = set()
        self.with_auto_mode: set[str] = set()
        self._entries: Counter[str] = Counter()  # Both counters are keyed by tenant.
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
        """Load stored rows, and rebuild the indexes."""
        for key, row in rows:
            self[key] = row
        self.changed = {}

    def put(self, key: str, row: WorkflowSuggestions) -> None:
        """Store a row, and enforce the per-workflow and cluster-wide limits."""
        self[key] = trim_to_limits(row)
        for sums, limit in ((self._entries, entries_max), (self._bytes, suggested_bytes_max)):
            while sums.total() > limit and self._evict(max(sums, key=lambda each: (sums[each], each))):
                pass

    def _evict(self, tenant: str) -> bool:
        """Drop some of the tenant's entries. Return False if all that remain are in experiments."""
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

    def resource_deleted(self, tenant: str, kind: str, name: str) -> None:
        """Drop the row of a deleted workflow."""
        if kind == "workflow":
            self.drop(key_of(tenant, name))

    def check_invariants(self) -> None:
        """Assert that the indexes match the rows, and that each row is consistent."""
        assert self.with_experiment == {key for key, row in self.items() if row.trying is not None}
        assert self.with_auto_mode == {key for key, row in self.items() if row.auto is not None}
        assert self._entries.total() == sum(row.entries for row in self.values())
        for row in self.values():
            numbers = [each.number for each in row.suggestions]
            assert numbers == sorted(set(numbers))
            assert row.in_experiment.issubset(numbers)
            assert row.entries <= entries_of_workflow_max


class RuleTrackRecord(Struct, array_like=True, frozen=True):
    """A tenant's recent results for each rule, as (time, whether the prediction was met), oldest first."""

    kinds: dict[str, tuple[tuple[float, bool], ...]] = {}

    def with_result(self, kind: str, now: float, *, is_met: bool) -> RuleTrackRecord:
        """Return the track record with one more result."""
        return RuleTrackRecord(
            self.kinds | {kind: (*self.kinds.get(kind, ()), (now, is_met))[-_TRACK_RECORD_LENGTH:]}
        )

    def counts(self, kind: str, now: float) -> tuple[int, int]:
        """Return how many recent predictions of the rule were met, and how many were tested."""
        counted = [is_met for at, is_met in self.kinds.get(kind, ()) if at > now - TRACK_RECORD_S]
        return sum(counted), len(counted)

    def hides(self, kind: str, now: float) -> bool:
        """Return whether, with statistical confidence, fewer than half of the rule's predictions are met."""
        return wilson(*self.counts(kind, now))[1] < 0.5
