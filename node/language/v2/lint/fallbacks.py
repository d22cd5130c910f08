"""Finds misspelled names that a fallback would hide, as in `inptu.total ?? 0` or `node.boss.coment ?? ''`.

Without `??`, `?.`, `default`, `coalesce` or `get`, a missing name fails the step. With them, the step silently takes
the fallback. A name is reported only if it is a slip away from one that exists.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from typing import Any, Final

from node.language.definition import ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.spelling import NAMES_MAX, likely_spelling
from node.language.v2.expressions.grammar import ExpressionParser
from node.language.v2.expressions.scope import Closure
from node.language.v2.expressions.templates import StepData
from node.language.v2.expressions.tokens import ExpressionToken
from node.language.v2.lint.type_checks import parsed_chars_max
from node.language.v2.step_types import OWN_ITEM_TYPES
from node.language.v2.steps.control import RESPONSE_FIELDS

type _Fields = Mapping[str, _Fields] | None
"""All fields that an object can have, each with its own fields. None means that they are not known."""

_NAMES: Final = (
    "input", "inputs", "item", "items", "index", "accumulator", "node", "loop", "variables", "context", "execution",
)  # fmt: skip
_LENIENT_FUNCTIONS: Final = ("default", "coalesce", "get")
_FALLBACKS: Final = ("??", "?.", *_LENIENT_FUNCTIONS)
_FAILURE: Final[Mapping[str, _Fields]] = {
    "error": dict.fromkeys(
        ("code", "message", "step", "type", "attempts", "item", "place", *RESPONSE_FIELDS)
    ),
    "failed_step": None,
}
_RESULT_FIELDS: Final = {
    "approval": "approved choice by claimed_by comment decisions value timed_out path",
    "cache": "operation key found value ttl deleted",
    "condition": "value condition_met condition path true_path false_path",
    "delay": "value duration until delayed",
    "for_each": "results input_count successful failed last_error",
    "race": "winner value",
    "retry": "value success",
    "sub_workflow": "execution_id status value",
    "switch": "value matched case output_path case_index",
    "timeout": "value timeout_duration timed_out timeout_exceeded",
    "try_catch": "value error_caught error_message error error_output_path path",
    "wait_signal": "signal payload value timed_out path",
    "while_loop": "final_value iterations condition",
}


def check_fallbacks(plan: Plan) -> Iterator[ValidationIssue]:
    """Report a misspelled built-in name or function parameter, or field of a result whose fields are all known.

    The check ends when its budget is used up. Each parsed character, merged field and compared name costs one unit.
    """
    results = {step.id: _result_fields(plan, step) for step in plan.steps}
    budget = parsed_chars_max
    for step in sorted(plan.steps, key=lambda step: step.step.index):
        data = step.step.data
        expressions = data.expressions if isinstance(data, StepData) else ()
        if not (
            texts := [each.text for each in expressions if any(sign in each.text for sign in _FALLBACKS)]
        ):
            continue
        given = None
        if step.type not in OWN_ITEM_TYPES and not plan.is_compensation_entry(step):
            sources = [_FAILURE if port == "error" else results.get(source) for source, port in step.sources]
            budget -= sum(len(each or ()) for each in sources)
            given = _union(sources) if budget >= 0 else None
        for text in dict.fromkeys(texts):
            budget -= len(text)
            if budget < 0:
                return
            parser = _FallbackParser(text, given, results, plan.definition.inputs, budget)
            parser.parse()
            budget = parser.budget
            for problem in dict.fromkeys(parser.hidden):
                yield ValidationIssue(f"nodes[{step.step.index}].data", problem)


def _result_fields(plan: Plan, step: StepPlan) -> _Fields:
    """Return the fields of a step's result, including those of its failure."""
    data: Mapping[str, Any] = step.step.data or {}
    if plan.definition.parameters_of(step.step) is not None:
        return None  # `unknown_results` checks the results of custom steps.
    if step.type == "set":
        return _union([_FAILURE, _literal_fields(data.get("values"))])
    if step.type not in _RESULT_FIELDS:
        return None
    return {**_FAILURE, **dict.fromkeys([*_RESULT_FIELDS[step.type].split(), *(data.get("form") or ())])}


def _literal_fields(value: Any) -> _Fields:
    return {name: _literal_fields(each) for name, each in value.items()} if isinstance(value, dict) else None


def _union(alternatives: Iterable[_Fields]) -> _Fields:
    found: dict[str, _Fields] = {}
    for fields in alternatives:
        if fields is None:
            return None
        found |= {name: None if found.get(name, each) != each else each for name, each in fields.items()}
    return found or None


class _FallbackParser(ExpressionParser):
    """Parses a valid expression, and collects in `hidden` the misspellings that have a fallback."""

    def __init__(
        self, text: str, given: _Fields, results: Mapping[str, _Fields], inputs: Container[str], budget: int
    ) -> None:
        super().__init__(text)
        self.hidden: list[str] = []
        self.budget = budget
        self._given = given
        self._results = results
        self._inputs = inputs
        self._fields: dict[Closure, _Fields] = {}
        self._misspelled: list[tuple[int, str]] = []  # Each with the index of its token.

    def _hide_from(self, start: int) -> None:
        while self._misspelled and self._misspelled[-1][0] >= start:
            self.hidden.append(self._misspelled.pop()[1])

    def _likely_spelling(self, name: str, names: Collection[str], chars_min: int) -> str | None:
        self.budget -= min(len(names), NAMES_MAX)
        return likely_spelling(name, names, chars_min) if self.budget >= 0 else None

    def _read(self, fields: _Fields, name: str) -> _Fields:
        if fields is None or name in fields:
            return None if fields is None else fields[name]
        is_input = fields is self._given and name in self._inputs
        is_wrapped = "value" in fields and not fields.keys().isdisjoint(("condition_met", "matched"))
        meant = self._likely_spelling(name, fields, 2) or (is_input and f"inputs.{name}")
        if meant := meant or (is_wrapped and f"value.{name}"):
            text = f"there is no field {name!r} here, so the fallback would always be used; did you mean {meant!r}?"
            self._misspelled.append((self.at - 1, text))
        return None

    def any_of(self) -> Closure:
        start, run = self.at, super().any_of()
        if self.peek("??"):
            self._hide_from(start)
        return run

    def call(
        self, name: ExpressionToken, receiver: Closure | None, receiver_text: str | None = None
    ) -> Closure:
        start, run = self.at, super().call(name, receiver, receiver_text)
        if name.value in _LENIENT_FUNCTIONS:
            self._hide_from(start)
        return run

    def node_reference(self) -> Closure | None:
        run = super().node_reference()
        if run is not None and self.references:
            self._fields[run] = self._results.get(self.references[-1].step_id)
        return run

    def primary(self) -> Closure:
        start, run = self.at, super().primary()
        name = self.tokens[start].value
        if self.free_at[-1:] != [start] or self.at != start + 1:
            return run
        if name in _NAMES or name in (self._given or ()):
            self._fields[run] = self._given if name == "input" else (self._given or {}).get(name)
        elif meant := self._likely_spelling(name, (*self.bound, *_NAMES), 3):
            text = f"the fallback would hide the unknown name {name!r}; did you mean {meant!r}?"
            self._misspelled.append((start, f"{text} To read a field of the input, write input.{name}"))
        else:
            self._read(self._given, name)
        return run

    def part(self, run: Closure, start: int, field: str | None, target: Closure) -> Closure:
        if field is None and self.tokens[self.at - 3].value == "[":
            field = self.text_at(self.at - 2, self.at - 1)
        if field is not None:
            self._fields[run] = self._read(self._fields.get(target), field)
        if self.tokens[self.at - 2].value == "?.":
            self._hide_from(start)
        return run
