"""Finds the expressions that use a string as a number, and therefore fail or are always false.

Types are known for literals, arithmetic, some functions, declared inputs, and the results of some steps. An expression
whose types are unknown is checked when it runs, by `numeric_strings.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from node.language.definition import InputSpec, ValidationIssue
from node.language.plan import Plan, StepPlan
from node.language.v2.expressions.grammar import CompiledExpression, ExpressionParser
from node.language.v2.expressions.numeric_strings import (
    ADDS_NUMBER,
    ADDS_STRINGS,
    CONVERT,
    ORDERS,
    is_numeric,
)
from node.language.v2.expressions.scope import Closure
from node.language.v2.expressions.templates import StepData, split_template
from node.language.v2.expressions.tokens import ExpressionToken
from node.language.v2.step_types import OWN_ITEM_TYPES

parsed_chars_max: Final = 200_000
"""Expressions beyond this total length are not checked, which bounds the time for a very large workflow."""

_NUMBER_FUNCTIONS: Final = frozenset(
    {"number", "sum", "avg", "abs", "floor", "ceil", "round", "sqrt", "pow", "length", "size", "indexOf"}
)
_ARITHMETIC: Final = frozenset({"-", "*", "/", "%", "**"})


class _Type(NamedTuple):
    """The static type of a value. The kind is empty if the type is unknown."""

    kind: str = ""  # "number", "string" (may be numeric), "numeric string", "words" (never numeric) or ""
    fields: Mapping[str, _Type] = {}


_UNKNOWN: Final = _Type()
_NUMBER: Final = _Type("number")
_STRING: Final = _Type("string")
_NUMERIC_STRING: Final = _Type("numeric string")
_WORDS: Final = _Type("words")


def strings_used_as_numbers(plan: Plan) -> list[ValidationIssue]:
    """Return the errors of operators whose operands are known to be a string and a number, or numeric strings."""
    inputs = _Type(fields={name: _input_type(spec) for name, spec in plan.definition.inputs.items()})
    checker = _Checker(plan, inputs)
    found = [(step.step.index, text) for step in plan.steps for text in checker.check(step)]
    return [ValidationIssue(f"nodes[{index}].data", text) for index, text in sorted(found)]


class _Checker:
    """Checks the steps in execution order, and records the type of each result."""

    def __init__(self, plan: Plan, inputs: _Type) -> None:
        self._plan = plan
        self._inputs = inputs
        self._results: dict[str, _Type] = {}
        self._chars_left = parsed_chars_max

    def check(self, step: StepPlan) -> set[str]:
        """Return the errors of one step."""
        data = step.step.data
        names = {"inputs": self._inputs}
        if step.type not in OWN_ITEM_TYPES:
            names["input"] = self._input_type(step.sources)
            if self._plan.is_compensation_entry(step):
                given, result = self._input_type(step.sources[:-1]), self._input_type(step.sources[-1:])
                names["input"] = _Type(fields={"input": given, "result": result})
        problems: set[str] = set()
        types: dict[str, _Type] = {}
        for expression in data.expressions if isinstance(data, StepData) else ():
            self._chars_left -= len(expression.text)
            if self._chars_left >= 0:
                parser = _TypingParser(expression.text, names, self._results)
                types[expression.text] = parser.type_of(parser.parse())
                # An expression that tests a type may never reach the operator.
                if not any(call.name == "type" for call in expression.calls):
                    problems |= parser.problems
        self._results[step.id] = self._result_type(step, types)
        return problems

    def _input_type(self, sources: Sequence[tuple[str, str | None]]) -> _Type:
        is_known = len(sources) == 1 and sources[0][1] is None
        return self._results.get(sources[0][0], _UNKNOWN) if is_known else _UNKNOWN

    def _result_type(self, step: StepPlan, types: Mapping[str, _Type]) -> _Type:
        data = step.step.data or {}
        if (own := self._plan.definition.parameters_of(step.step)) is not None:
            return _schema_type(own[1].result)
        match step.type:
            case "number":
                return _NUMBER
            case "text_input":
                return _data_type(data.get("text"), types)
            case "set":
                return _data_type(data.get("values"), types)
            case "expression":
                return types.get(data.get("expression", ""), _UNKNOWN)
        return _UNKNOWN


def _input_type(spec: InputSpec) -> _Type:
    """Return the type of a declared input. Its choices can show that it is always numeric."""
    if spec.type != "string":
        return _NUMBER if spec.type == "number" else _UNKNOWN
    return _NUMERIC_STRING if spec.choices and all(map(is_numeric, spec.choices)) else _STRING


def _schema_type(schema: Any, depth_left: int = 5) -> _Type:
    """Return the type that the JSON Schema of a step's result describes."""
    if not isinstance(schema, dict) or depth_left == 0:
        return _UNKNOWN
    if schema.get("type") in ("number", "integer"):
        return _NUMBER
    if schema.get("type") == "string":
        return _UNKNOWN if "format" in schema else _STRING
    fields = schema.get("properties")
    if not isinstance(fields, dict):
        return _UNKNOWN
    return _Type(fields={name: _schema_type(field, depth_left - 1) for name, field in fields.items()})


def _data_type(data: Any, types: Mapping[str, _Type]) -> _Type:
    """Return the type of a step's data after its templates are filled in."""
    if isinstance(data, dict):
        return _Type(fields={name: _data_type(field, types) for name, field in data.items()})
    if type(data) is str and "{{" in data:
        first, *others = split_template(data)
        return (
            types.get(first.text, _UNKNOWN)
            if isinstance(first, CompiledExpression) and not others
            else _STRING
        )
    if type(data) in (int, float):
        return _NUMBER
    if type(data) is str:
        return _NUMERIC_STRING if is_numeric(data) else _WORDS
    return _UNKNOWN


class _TypingParser(ExpressionParser):
    """Parses a valid expression, infers the types of its parts, and collects errors."""

    def __init__(self, text: str, names: Mapping[str, _Type], results: Mapping[str, _Type]) -> None:
        super().__init__(text)
        self.problems: set[str] = set()
        self._names = names
        self._results = results
        self._types: dict[Closure, _Type] = {}

    def type_of(self, run: Closure) -> _Type:
        return self._types.get(run, _UNKNOWN)

    def _typed(self, run: Closure, found: _Type) -> Closure:
        self._types[run] = found
        return run

    def primary(self) -> Closure:
        token, start = self.tokens[self.at], self.at
        run = super().primary()
        if token.kind == "number":
            return self._typed(run, _NUMBER)
        if token.kind == "text":
            return self._typed(run, _NUMERIC_STRING if is_numeric(self.text_at(start, self.at)) else _WORDS)
        if self.free_at[-1:] == [start] and self.at == start + 1:
            return self._typed(run, self._name_type(token.value))
        return run

    def _name_type(self, name: str) -> _Type:
        if name in ("input", "inputs", "item", "index", "loop", "context", "variables", "execution"):
            return self._names.get(name, _UNKNOWN)
        return self._names.get("input", _UNKNOWN).fields.get(name, _UNKNOWN)

    def node_reference(self) -> Closure | None:
        run = super().node_reference()
        if run is None or not self.references:
            return run
        return self._typed(run, self._results.get(self.references[-1].step_id, _UNKNOWN))

    def part(self, run: Closure, start: int, field: str | None, target: Closure) -> Closure:
        if field is None and self.tokens[self.at - 3].value == "[":
            field = self.text_at(self.at - 2, self.at - 1)
        return self._typed(run, self.type_of(target).fields.get(field or "", _UNKNOWN))

    def call(
        self, name: ExpressionToken, receiver: Closure | None, receiver_text: str | None = None
    ) -> Closure:
        run = super().call(name, receiver, receiver_text)
        return self._typed(run, _NUMBER if name.value in _NUMBER_FUNCTIONS else _UNKNOWN)

    def join(self, run: Closure, sign: str, *parts: Closure) -> Closure:
        if sign in ("?", "??"):
            first, second = map(self.type_of, parts[-2:])
            if first == second:
                self._typed(run, first)
            elif not {first.kind, second.kind} & {"", "number"}:
                self._typed(run, _STRING)
        return super().join(run, sign, *parts)

    def unary(self) -> Closure:
        has_sign = self.peek("-", "+")
        run = super().unary()
        return self._typed(run, _NUMBER) if has_sign else run

    def binary(self, sign: str, left: Closure, right: Closure, position: int) -> Closure:
        kinds = {self.type_of(left).kind, self.type_of(right).kind}
        if problem := self._problem(sign, kinds, left, right):
            shown = self.text if len(self.text) <= 120 else self.text[:117] + "..."
            self.problems.add(f"{problem} (at character {position + 1} of: {shown})")
        is_number = sign in _ARITHMETIC or (sign == "+" and kinds == {"number"})
        return self._typed(super().binary(sign, left, right, position), _NUMBER if is_number else _UNKNOWN)

    def _problem(self, sign: str, kinds: set[str], left: Closure, right: Closure) -> str:
        """Return why an operator cannot be right for operands of these kinds, or ""."""
        has_string = bool(kinds - {"", "number"})
        is_mixed, are_numeric = has_string and "number" in kinds, kinds == {"numeric string"}
        if sign in _ARITHMETIC:
            return f"{sign} needs a number, got a string; {CONVERT}" if has_string else ""
        if sign == "+":
            if left in self.texts or right in self.texts:
                return ""
            return ADDS_NUMBER if is_mixed else ADDS_STRINGS if are_numeric else ""
        if sign == "in" or (sign in ("==", "!=") and (not is_mixed or "words" in kinds)):
            return ""
        if is_mixed:
            return f"{sign} cannot compare a number with a string; {CONVERT}"
        return ORDERS if are_numeric and not (self.orders_as_text(left) or self.orders_as_text(right)) else ""
