"""An expression at a moment of an execution: its value then, and the first event at which it holds. Pure."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from difflib import get_close_matches
from typing import Final

from node.coordinator.replay.answers import Evaluated
from node.coordinator.replay.jobs import Job, Reading
from node.coordinator.replay.sight import (
    OF_ROUND,
    OF_STATE,
    SHOWN_PARTS_MAX,
    Place,
    Sight,
    is_within,
    reads_input,
)
from node.errors import ExpressionInvalid, RequestInvalid, TooLarge
from workflow.codec import CodecError
from workflow.level2.grammar import Compiled, compile_expression, references_in
from workflow.level2.operators import kind_name
from workflow.level2.scope import ExpressionError, Missing, Scope
from workflow.values import Value

_PROBLEM_CHARS_MAX: Final = 500


class Evaluate(Job[Evaluated], frozen=True):
    """After event `at`, or the last; in the round and for the step of that event, unless others are given."""

    expression: str
    at: int | None = None
    path: tuple[int, ...] | None = None
    step: str | None = None

    def answer(self, reading: Reading) -> Evaluated:
        expression, sight = compiled(self.expression), Sight(reading, self.id)
        place = sight.place(self.at, self.path, self.step, expression.nodes)
        return _answer(sight, place, value_at(sight, place, expression))


class FindFirst(Job[Evaluated], frozen=True):
    """From event `at` on. Where a name has no value, or the expression none, it does not hold. What the rounds of a
    loop that is summed up have done is looked at with the next event."""

    expression: str
    at: int | None = None
    path: tuple[int, ...] | None = None
    step: str | None = None

    def answer(self, reading: Reading) -> Evaluated:
        expression, sight = compiled(self.expression), Sight(reading, self.id)
        timeline, first = sight.timeline, sight.checked(1 if self.at is None else self.at)
        known = {id for plan in _plans(sight) for id in plan}
        _check_steps(expression, known)
        if self.step is not None and self.step not in known:
            raise RequestInvalid(f"step: the workflow has no step {self.step!r}")
        tried: set[Hashable] = set()
        problem: ExpressionError | None = None
        has_had_value = False
        for place in self._places(sight, first, expression):
            read = _read_by(expression, sight, place)
            if read in tried:
                continue
            tried.add(read)
            try:
                value = expression.evaluate(sight.scope(place, expression))
            except ExpressionError as error:
                problem = error if problem is None or _rank(error) >= _rank(problem) else problem
                continue
            if value is True:
                return _answer(sight, place, value)
            if value is not False and value is not None:
                text = (
                    f"a condition must give true or false; at event {place.seq} this gives {kind_name(value)}"
                )
                raise ExpressionInvalid(text, position=0)
            has_had_value = True
        why = "" if has_had_value else "no such round has begun" if problem is None else problem.reason
        path, why = self.path or (), why[:_PROBLEM_CHARS_MAX]
        return Evaluated(None, path, None, None, timeline.last, timeline.exact_until, why)

    def _places(self, sight: Sight, first: int, expression: Compiled) -> Iterator[Place]:
        for seq in range(first, sight.timeline.last + 1):
            if self.path is not None:
                if (place := sight.find(seq, self.path, self.step, expression.nodes)) is not None:
                    yield place
                continue
            for round, result in sight.ledger.news.get(seq, ()):
                if round is not None and round.path != sight.timeline.events[seq - 1].path:
                    yield Place(seq, round, self.step or result.step)  # no event is of this round
            path = None if self.step is None else sight.timeline.events[seq - 1].path
            if (place := sight.find(seq, path, self.step)) is not None:
                yield place


def compiled(text: str) -> Compiled:
    """An expression of a request. Raises ExpressionInvalid."""
    try:
        expression = compile_expression(text)
    except ExpressionError as error:
        raise ExpressionInvalid(error.reason, position=error.position) from None
    if expression.secrets:
        why = "secrets are given to steps only, and no recording has them"
        raise ExpressionInvalid(why, position=max(text.find("secrets"), 0))
    return expression


def value_of(expression: Compiled, scope: Scope) -> Value:
    """Raises ExpressionInvalid."""
    try:
        return expression.evaluate(scope)
    except ExpressionError as error:
        raise ExpressionInvalid(error.reason, position=error.position) from None


def value_at(sight: Sight, place: Place, expression: Compiled) -> Value:
    """As `value_of`; of a step without a result the error says why it has none there."""
    loops = sight.loops(place.seq)
    try:
        return expression.evaluate(sight.scope(place, expression))
    except ExpressionError as error:
        why = error.reason
        lacking = next((id for id in sorted(expression.nodes) if why.startswith(_no_result(id))), None)
        if lacking is not None:
            _check_steps(expression, set(loops))
            why = f"{_no_result(lacking)} at event {place.seq}"
            if loops[lacking] and (place.round is None or place.round.loop != loops[lacking]):
                why += (
                    f" in this place: it stands in the loop {loops[lacking]}; name a round of that by `path`"
                )
        raise ExpressionInvalid(why, position=error.position) from None


def _no_result(step: str) -> str:
    return f"step {step!r} has no result"


def _rank(error: ExpressionError) -> int:
    """That a step has not run yet tells least."""
    return 2 if not isinstance(error, Missing) else 0 if " has no result" in error.reason else 1


def _check_steps(expression: Compiled, known: set[str]) -> None:
    for step in sorted(expression.nodes - known):
        words = [word for root, word in sorted(expression.words) if root == "node" and word in known]
        near = words or get_close_matches(step, sorted(known), n=1)
        hint = f'; did you mean node["{near[0]}"]?' if near else ""
        starts = [each[1] for each in references_in(expression.text) if each[0] == step]
        raise ExpressionInvalid(f"the workflow has no step {step!r}{hint}", position=min(starts, default=0))


def _plans(sight: Sight) -> Iterator[tuple[str, ...]]:
    """The steps of each definition that the execution has had."""
    plans = {turn.base.definition.plan.hash: turn.base.definition.plan for turn in sight.timeline.turns}
    return (plan.step_ids for plan in plans.values())


def _read_by(expression: Compiled, sight: Sight, place: Place) -> Hashable:
    """Equal for two places at which the expression reads the same; nothing is opened for it."""
    names = expression.names
    read: list[Hashable] = [sight.base(place.seq).record.plan]
    read += [sight.encoded(place, step) for step in expression.nodes]
    has_input = reads_input(expression, place)
    if has_input or not OF_ROUND.isdisjoint(names):
        read += place.round, sight.edit(place)
    if has_input and (step := sight.step(place)) is not None:
        read += [step.id, *[sight.encoded(place, source) for source, _ in step.sources]]
    if not OF_STATE.isdisjoint(names):
        read.append(id(sight.write(place)))
    if any(call.name == "now" for call in expression.calls):
        read.append(sight.timeline.events[place.seq - 1].time)
    return tuple(read)


def _answer(sight: Sight, place: Place, value: Value) -> Evaluated:
    timeline = sight.timeline
    if not is_within(value, SHOWN_PARTS_MAX):
        raise TooLarge(f"its value has {SHOWN_PARTS_MAX} fields and elements or more; ask for a part of it")
    try:
        sealed = sight.reading.sealed(value)
    except CodecError as error:
        raise ExpressionInvalid(f"its value cannot be passed on: {error}") from None
    event = timeline.events[place.seq - 1]
    return Evaluated(place.seq, place.path, event, sealed, timeline.last, timeline.exact_until)
