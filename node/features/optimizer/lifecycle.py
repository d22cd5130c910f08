"""Updates a workflow's suggestions after an analysis, a decision, or the end of a release.

These functions are pure, and run inside `apply`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from hashlib import sha256
from typing import Final

from msgspec.structs import replace

from node.features.optimizer import rows
from node.features.optimizer.rows import (
    AnalysisSummary,
    Suggestion,
    SuggestionDecision,
    SuggestionOutcome,
    SuggestionResult,
    WorkflowSuggestions,
)
from node.features.optimizer.suggestion import RuleFinding, SetField

TEXT_CHARS: Final = 1000
_NAME_CHARS: Final = 300
_IDEMPOTENCY_KEYS_MAX: Final = 20
_ADOPTED_OUTCOMES: Final = (rows.KEPT, rows.UNPROVEN)


def apply_analysis(
    row: WorkflowSuggestions,
    summary: AnalysisSummary,
    found: Iterable[RuleFinding],
    incomplete_kinds: Collection[str],
    now: float,
) -> WorkflowSuggestions:
    """Return the row with the findings of a new analysis.

    `incomplete_kinds` lists the rules that did not finish. Their earlier suggestions are retained.
    """
    is_same = summary.version == row.seen.version
    before = {(each.found.kind, each.found.key): each for each in row.suggestions}
    retained = {name: each for name, each in before.items() if each.number in row.in_experiment}
    numbered = row.numbered
    for each in found:
        name = each.kind, each.key
        if name in retained or is_suppressed(row, each):
            continue
        retained[name] = Suggestion(numbered + 1, each, now, summary.version, summary.executions)
        old = before.get(name)
        if old is not None and old.found.edits == each.edits and (is_same or old.found.title == each.title):
            retained[name] = replace(old, found=each, version=summary.version, executions=summary.executions)
        else:
            numbered += 1
    for name, old in before.items() if is_same else ():
        # Another suggestion was adopted, and the new version has too little history to confirm or refute this one.
        is_early = old.version != summary.version and summary.executions < old.executions
        if old.found.kind in incomplete_kinds or (
            is_early and now < old.found_at + rows.EXPERIMENT_TIMEOUT_S
        ):
            retained.setdefault(name, old)
    suggestions = tuple(sorted(retained.values(), key=lambda each: each.number))
    return replace(row, seen=summary, looked_at=now, numbered=numbered, suggestions=suggestions)


def is_suppressed(row: WorkflowSuggestions, found: RuleFinding) -> bool:
    """Return whether the finding was declined or rolled back, and its evidence has not doubled since."""
    return any(
        not each.was_live and found.evidence.weight < 2 * each.weight for each in _decisions_for(row, found)
    )


def was_live(row: WorkflowSuggestions, found: RuleFinding) -> bool:
    """Return whether an adopted suggestion has changed the same setting before, to any value."""
    return any(each.was_live for each in _decisions_for(row, found))


def _decisions_for(row: WorkflowSuggestions, found: RuleFinding) -> list[SuggestionDecision]:
    return [each for each in row.answers if (each.kind, each.key) == (found.kind, _key(found))]


def _key(found: RuleFinding) -> str:
    return found.key if len(found.key) <= _NAME_CHARS else sha256(found.key.encode()).hexdigest()


def record_outcome(
    row: WorkflowSuggestions, result: SuggestionResult, version: int, by: str, now: float
) -> WorkflowSuggestions:
    """Return the row with the outcome of one suggestion. A suggestion that was only stopped stays open."""
    suggestion = row.suggestion(result.number)
    assert suggestion is not None, "whoever ends it has looked"
    found = suggestion.found
    promise = replace(
        found.promise, text=found.promise.text[:_NAME_CHARS], step=found.promise.step[:_NAME_CHARS]
    )
    result = replace(result, text=result.text[:TEXT_CHARS])
    outcome = SuggestionOutcome(result, found.kind, found.title[:_NAME_CHARS], promise, version, now, by)
    if result.outcome == rows.STOPPED:
        others = [each for each in row.outcomes if each.result.number != result.number]
        return replace(row, outcomes=(*others, outcome))
    row = replace(row, outcomes=(*row.outcomes, outcome))
    decision = SuggestionDecision(
        found.kind, _key(found), max(found.evidence.weight, 1), result.outcome in _ADOPTED_OUTCOMES
    )
    outdated = [each for each in _decisions_for(row, found) if each.was_live == decision.was_live]
    return replace(
        row,
        suggestions=tuple(each for each in row.suggestions if each is not suggestion),
        answers=(*(each for each in row.answers if each not in outdated), decision),
    )


def finish_round(
    row: WorkflowSuggestions,
    results: Sequence[SuggestionResult],
    by: str,
    now: float,
    *,
    live: int,
    continues: bool,
) -> WorkflowSuggestions:
    """Return the row after the experiment's current round has ended.

    `live` is the version that is now live. `continues` says whether the queued rounds should still run.
    """
    experiment = row.trying
    assert experiment is not None, "whoever settles it has looked"
    tried = [each.found for each in row.suggestions if each.number in experiment.rounds[0]]
    for result in results:
        row = record_outcome(row, result, experiment.new, by, now)
    waiting = (
        experiment.rounds[1:]
        if continues and live in (experiment.old, experiment.new, row.seen.version)
        else ()
    )
    if experiment.release and live == experiment.new:
        queued = {number for each in waiting for number in each}
        left = [
            each
            for each in row.suggestions
            if each.number not in experiment.rounds[0]
            and all(_still_applies(each.found, one, is_queued=each.number in queued) for one in tried)
        ]
        summary = replace(row.seen, version=live, executions=0, used=(0, 0))
        row = replace(row, suggestions=tuple(left), seen=summary)
    rounds = [tuple(number for number in each if row.suggestion(number)) for each in waiting]
    if not any(rounds):
        return replace(row, trying=None)
    following = tuple(filter(None, rounds))
    return replace(
        row, trying=replace(experiment, rounds=following, since=now, release=0, old=0, new=0, proven=())
    )


def _still_applies(found: RuleFinding, live: RuleFinding, *, is_queued: bool) -> bool:
    """Return whether the finding is still a valid patch after the finding `live` has been adopted.

    A finding for the same step survives only if it is queued for an experiment and edits other fields.
    """
    if not findings_overlap(found, live):
        return True
    ours, theirs = ([each for each in one.edits if isinstance(each, SetField)] for one in (found, live))
    return is_queued and not any(
        one.step == other.step and one.path[: len(other.path)] == other.path[: len(one.path)]
        for one in ours
        for other in theirs
    )


def findings_overlap(one: RuleFinding, other: RuleFinding) -> bool:
    """Return whether both findings change the same step, or both change workflow-level fields."""
    return not _touched_steps(one).isdisjoint(_touched_steps(other))


def _touched_steps(found: RuleFinding) -> set[str]:
    return {*found.steps, *(each.step for each in found.edits if isinstance(each, SetField))}


def group_into_rounds(suggestions: Iterable[Suggestion]) -> tuple[tuple[int, ...], ...]:
    """Group suggestions into rounds. Each joins the first round with which it does not overlap."""
    rounds: list[list[Suggestion]] = []
    for each in suggestions:
        for others in rounds:
            if not any(
                each.is_alone or other.is_alone or findings_overlap(each.found, other.found)
                for other in others
            ):
                others.append(each)
                break
        else:
            rounds.append([each])
    return tuple(tuple(each.number for each in others) for others in rounds)


def with_idempotency_key(row: WorkflowSuggestions, key: str) -> WorkflowSuggestions:
    """Return the row with the key recorded, so that a repeated request changes nothing."""
    return replace(row, keys=(*row.keys, key)[-_IDEMPOTENCY_KEYS_MAX:]) if key else row
