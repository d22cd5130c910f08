"""Builds the sequence of steps for one state, and its report entry."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from node.features.importers.converters.builder import FlowBuilder
from node.features.importers.converters.jumps import expression_literal
from node.features.importers.converters.report import NOT_CARRIED_OVER, Tree, escape_templates
from node.features.importers.converters.states.fields import describe_state
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError

STATE_INPUT: Final = "\0"
"""Stands for the state's input in an expression. It cannot occur in a literal.

It is rendered as `input` in the state's first step, and as `node.…` in the others.
"""
INLINE_CHARS_MAX: Final = 1000
"""A longer value gets its own step, so that expressions stay within their size limits."""

_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_REASONS_MAX: Final = 5


class TemplatedExpression(str):
    """A native expression in step data, rendered as a `{{ }}` template. Plain strings stay literal."""

    __slots__ = ()


class BareExpression(str):
    """A native expression for a field that takes one without braces."""

    __slots__ = ()


class ForeignCode(str):
    """Code in another language, for a field that does not support templates."""

    __slots__ = ()


def literal(value: Any) -> str:
    """Return the expression for a value, which may contain `TemplatedExpression` parts."""
    if isinstance(value, TemplatedExpression):
        return str(value)
    if isinstance(value, dict):
        return "{" + ", ".join(f"{literal(str(name))}: {literal(each)}" for name, each in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(literal, value)) + "]"
    if isinstance(value, str):
        return expression_literal(value)
    text = json.dumps(value)
    return f"({text})" if text.startswith("-") else text


def member(base: str, name: str) -> str:
    """Return an expression that reads a field, and fails unless `base` is an object with that field.

    `length` is read with brackets, because `.length` also works on arrays.
    """
    return f"{base}.{name}" if _NAME.fullmatch(name) and name != "length" else f"{base}[{literal(name)}]"


def as_array(value: str) -> str:
    """Return an expression that fails unless `value` is an array. Strings also support indexing and `length`."""
    return f"({value} + [])"


class StepChain:
    """Builds the steps of one state.

    `tail` is the step and port that the next step follows. `catchable` lists the steps whose failures Retry and Catch
    handle.
    """

    def __init__(self, flow: FlowBuilder, entry: str, name: str, state: Tree, source: Tree) -> None:
        self.flow = flow
        self.entry = entry
        self.name = name
        self.state = state
        self._source = source
        self.where = describe_state(name)
        self.tail = ("", "")
        self.catchable: list[str] = []
        self.steps: list[str] = []
        self._state_input = "input"
        self._differences: dict[str, None] = {}
        self._refusals: dict[str, None] = {}
        self._placeholders: list[str] = []

    def add(self, part: str, kind: str, data: Tree, *, keeps: str | None = None, **keys: Any) -> str:
        """Append a step at `tail`, advance `tail`, and return the step's id.

        `keeps` is where the step's result contains its input, which allows it to be the state's first step. Pass "" if
        the result is the input, or if nothing reads the input later.
        """
        if self.steps or keeps is None:
            self.ensure_entry()
        if not self._compiles(data):
            self.add_placeholder(
                "It needs an expression that exceeds the length or depth limit.",
                returns="the value that the next step reads as `input`",
            )
        step_id = self.flow.new_id(f"{self.entry[:40]}_{part}") if self.steps else self.entry
        if not self.steps:
            keys["label"] = self.name[:200]
        self.flow.put(step_id, kind, self._render(data), **keys)
        if self.steps:
            self.flow.edge(self.tail[0], step_id, self.tail[1])
        else:
            self._state_input = f"node.{step_id}{keeps}"
        self.steps.append(step_id)
        self.tail = (step_id, "")
        return step_id

    def ensure_entry(self) -> None:
        """Add a pass-through entry step if the chain is still empty."""
        if not self.steps:
            self.add("", "expression", {"expression": BareExpression(STATE_INPUT)}, keeps="")

    def materialize(self, part: str, value: str) -> str:
        """Add a step that evaluates `value` once, even if it is unused, and return the expression for its result."""
        return "node." + self.add(part, "expression", {"expression": BareExpression(value)})

    def value(self, part: str, tree: Any) -> str:
        """Return `literal(tree)`, or a reference to a new step if that would be too large."""
        text = literal(tree)
        if len(text) <= INLINE_CHARS_MAX and self._compiles(BareExpression(text)):
            return text
        return f"node.{self.add(part, 'set', {'values': {'value': tree}})}.value"

    def exit_value(self, value: str) -> str:
        """Convert an expression to the `value` of a `StateExit` from the step at `tail`."""
        if not self._compiles(BareExpression(f"{{next: 1, value: {value}}}")):
            return self.materialize("output", value)
        text = value.replace(STATE_INPUT, self._state_input)
        own = f"node.{self.tail[0]}"
        return "input" + text[len(own) :] if text in (own, f"{own}.value") else text

    def fail(self, part: str, source: tuple[str, str], code: str, message: str) -> None:
        """Add a catchable `fail` step after `source`, without moving `tail`. `code` is the States Language
        error name.
        """
        tail, self.tail = self.tail, source
        self.catchable.append(self.add(part, "fail", {"code": code, "message": message}))
        self.tail = tail

    def add_placeholder(
        self, why: str, *, receives: tuple[str, str] | None = None, returns: str = "", **keys: Any
    ) -> str:
        """Add a placeholder, and return the expression for the result of its replacement.

        `receives` is the description and the expression of the replacement's input. `returns` describes its result.
        """
        self.ensure_entry()
        if receives and receives[1].replace(STATE_INPUT, self._state_input) != f"node.{self.tail[0]}":
            self.materialize("arguments", receives[1])
        if receives:
            why += f" Its replacement receives {receives[0]} as `input`."
        why += f" The replacement must return {returns}." if returns else " Its result is not used."
        self._refusals[why] = None
        data = {"code": NOT_CARRIED_OVER, "message": f"{self.name[:200]} is not carried over. {why}"}
        self._placeholders.append(self.add("missing", "fail", data, _source=self._source, **keys))
        return f"node.{self._placeholders[-1]}"

    def report_difference(self, how: str) -> None:
        self._differences[how] = None

    def report(self) -> None:
        reasons = [*self._refusals, *self._differences]
        more = [f"There are {len(reasons) - _REASONS_MAX} more."] if len(reasons) > _REASONS_MAX else []
        how = " ".join(reasons[:_REASONS_MAX] + more)
        if self._refusals:
            # the report points users to the first step
            steps = dict.fromkeys([*self._placeholders, *self.steps])
            self.flow.report(self.name, self.state["Type"], "not_carried_over", how, steps)
        else:
            self.flow.report(self.name, self.state["Type"], "different" if how else "same", how, self.steps)

    def _compiles(self, value: Any) -> bool:
        if isinstance(value, (dict, list)):
            return all(map(self._compiles, value.values() if isinstance(value, dict) else value))
        if isinstance(value, (TemplatedExpression, BareExpression)):
            try:
                compile_expression(value.replace(STATE_INPUT, self._state_input))
            except ExpressionError:
                return False
        return True

    def _render(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self._render(each) for name, each in value.items()}
        if isinstance(value, list):
            return [self._render(each) for each in value]
        if isinstance(value, (TemplatedExpression, BareExpression)):
            # the fallback never runs
            text = value.replace(STATE_INPUT, self._state_input) if self._compiles(value) else "input"
            return f"{{{{ {text} }}}}" if isinstance(value, TemplatedExpression) else text
        return str(value) if isinstance(value, ForeignCode) else escape_templates(value)
