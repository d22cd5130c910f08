"""What becomes of a workflow's suggestions by a look, an answer and the end of a release. Pure, and part of `apply`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from hashlib import sha256
from typing import Final

from msgspec.structs import replace

from node.features.optimizing import rows
from node.features.optimizing.rows import Answer, Book, Outcome, Result, Seen, Suggestion
from node.features.optimizing.suggestion import Found, SetField

TEXT_CHARS: Final = 1000
_NAME_CHARS: Final = 300
_KEYS_KEPT: Final = 20
_LIVE: Final = (rows.KEPT, rows.UNPROVEN)


def looked(book: Book, seen: Seen, found: Iterable[Found], unseen: Collection[str], now: float) -> Book:
    """`unseen`: kinds whose rule has not come to its end; what they have found before stays."""
    is_same = seen.version == book.seen.version
    before = {(each.found.kind, each.found.key): each for each in book.suggestions}
    kept = {name: each for name, each in before.items() if each.number in book.wanted}
    numbered = book.numbered
    for each in found:
        name = each.kind, each.key
        if name in kept or is_answered(book, each):
            continue
        kept[name] = Suggestion(numbered + 1, each, now, seen.version, seen.executions)
        old = before.get(name)
        if old is not None and old.found.edits == each.edits and (is_same or old.found.title == each.title):
            kept[name] = replace(old, found=each, version=seen.version, executions=seen.executions)
        else:
            numbered += 1
    for name, old in before.items() if is_same else ():
        # Since another one was kept, the version is too young to speak for this one or against it.
        is_early = old.version != seen.version and seen.executions < old.executions
        if old.found.kind in unseen or (is_early and now < old.found_at + rows.TRYING_S):
            kept.setdefault(name, old)
    suggestions = tuple(sorted(kept.values(), key=lambda each: each.number))
    return replace(book, seen=seen, looked_at=now, numbered=numbered, suggestions=suggestions)


def is_answered(book: Book, found: Found) -> bool:
    """Was it declined or turned back, with more than half of this evidence?"""
    return any(
        not each.was_live and found.evidence.weight < 2 * each.weight for each in _answers_to(book, found)
    )


def was_live(book: Book, found: Found) -> bool:
    """Has a suggestion changed the same thing before, to whichever value?"""
    return any(each.was_live for each in _answers_to(book, found))


def _answers_to(book: Book, found: Found) -> list[Answer]:
    return [each for each in book.answers if (each.kind, each.key) == (found.kind, _key(found))]


def _key(found: Found) -> str:
    return found.key if len(found.key) <= _NAME_CHARS else sha256(found.key.encode()).hexdigest()


def ended(book: Book, result: Result, version: int, by: str, now: float) -> Book:
    """One suggestion has its outcome. One that was only stopped stays open."""
    suggestion = book.suggestion(result.number)
    assert suggestion is not None, "whoever ends it has looked"
    found = suggestion.found
    promise = replace(
        found.promise, text=found.promise.text[:_NAME_CHARS], step=found.promise.step[:_NAME_CHARS]
    )
    result = replace(result, text=result.text[:TEXT_CHARS])
    outcome = Outcome(result, found.kind, found.title[:_NAME_CHARS], promise, version, now, by)
    if result.outcome == rows.STOPPED:
        others = [each for each in book.outcomes if each.result.number != result.number]
        return replace(book, outcomes=(*others, outcome))
    book = replace(book, outcomes=(*book.outcomes, outcome))
    answer = Answer(found.kind, _key(found), max(found.evidence.weight, 1), result.outcome in _LIVE)
    outdated = [each for each in _answers_to(book, found) if each.was_live == answer.was_live]
    return replace(
        book,
        suggestions=tuple(each for each in book.suggestions if each is not suggestion),
        answers=(*(each for each in book.answers if each not in outdated), answer),
    )


def settled(book: Book, results: Sequence[Result], by: str, now: float, *, live: int, goes_on: bool) -> Book:
    """The present round is over, and `live` points to this version. `goes_on`: with those that wait."""
    trying = book.trying
    assert trying is not None, "whoever settles it has looked"
    tried = [each.found for each in book.suggestions if each.number in trying.rounds[0]]
    for result in results:
        book = ended(book, result, trying.new, by, now)
    waiting = trying.rounds[1:] if goes_on and live in (trying.old, trying.new, book.seen.version) else ()
    if trying.release and live == trying.new:
        wanted = {number for each in waiting for number in each}
        left = [
            each
            for each in book.suggestions
            if each.number not in trying.rounds[0]
            and all(_outlasts(each.found, one, is_wanted=each.number in wanted) for one in tried)
        ]
        seen = replace(book.seen, version=live, executions=0, used=(0, 0))
        book = replace(book, suggestions=tuple(left), seen=seen)
    rounds = [tuple(number for number in each if book.suggestion(number)) for each in waiting]
    if not any(rounds):
        return replace(book, trying=None)
    following = tuple(filter(None, rounds))
    return replace(
        book, trying=replace(trying, rounds=following, since=now, release=0, old=0, new=0, proven=())
    )


def _outlasts(found: Found, live: Found, *, is_wanted: bool) -> bool:
    """Is it still a patch, once the other one is live? One of the same step only if somebody waits for it."""
    if not meet(found, live):
        return True
    ours, theirs = ([each for each in one.edits if isinstance(each, SetField)] for one in (found, live))
    return is_wanted and not any(
        one.step == other.step and one.path[: len(other.path)] == other.path[: len(one.path)]
        for one in ours
        for other in theirs
    )


def meet(one: Found, other: Found) -> bool:
    """Do they touch the same step, or both the workflow itself?"""
    return not _touched(one).isdisjoint(_touched(other))


def _touched(found: Found) -> set[str]:
    return {*found.steps, *(each.step for each in found.edits if isinstance(each, SetField))}


def rounds_of(suggestions: Iterable[Suggestion]) -> tuple[tuple[int, ...], ...]:
    """Each goes with the first ones that it does not meet."""
    rounds: list[list[Suggestion]] = []
    for each in suggestions:
        for others in rounds:
            if not any(each.is_alone or other.is_alone or meet(each.found, other.found) for other in others):
                others.append(each)
                break
        else:
            rounds.append([each])
    return tuple(tuple(each.number for each in others) for others in rounds)


def with_call(book: Book, key: str) -> Book:
    """A repetition under this key changes nothing."""
    return replace(book, keys=(*book.keys, key)[-_KEYS_KEPT:]) if key else book
