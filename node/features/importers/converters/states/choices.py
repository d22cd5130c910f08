"""Converts a Choice state to a `switch`. A value of the wrong type does not match, and a missing value fails."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from node.features.importers.converters.jumps import StateExit
from node.features.importers.converters.report import Tree
from node.features.importers.converters.states import json_path
from node.features.importers.converters.states.chain import (
    BareExpression,
    ForeignCode,
    TemplatedExpression,
    literal,
)
from node.features.importers.converters.states.fields import (
    UnsupportedStatesSyntaxError,
    field,
    invalid,
    objects,
)
from node.features.importers.converters.states.values import StateDataFlow
from node.language.v2.expressions.numeric_strings import is_numeric
from node.language.v2.expressions.typed_strings import is_boolean_text

_COMPARISON: Final = re.compile(
    r"(String|Numeric|Timestamp|Boolean(?=Equals))(Equals|LessThan|GreaterThan|LessThanEquals|GreaterThanEquals)(Path)?"
)
_SIGNS: Final = {
    "Equals": "==",
    "LessThan": "<",
    "GreaterThan": ">",
    "LessThanEquals": "<=",
    "GreaterThanEquals": ">=",
}
_TYPES: Final = {"String": "text", "Numeric": "number", "Boolean": "boolean", "Null": "null"}
_CONSTANTS: Final = {"String": (str,), "Numeric": (int, float), "Boolean": (bool,), "Timestamp": (str,)}
_NON_COMPARISON_FIELDS: Final = frozenset({"Variable", "Next", "Comment", "Assign"})
_TIMESTAMP: Final = (
    "(?!0000)([0-9]{4}-((0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])|(0[13-9]|1[0-2])-(29|30)|(0[13578]|1[02])-31)"
    "|([0-9]{2}(0[48]|[2468][048]|[13579][26])|([02468][048]|[13579][26])00)-02-29)"
    "T([01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9]([.][0-9]+)?(Z|[+-]([01][0-9]|2[0-3]):[0-5][0-9])"
)
"""Matches an RFC 3339 timestamp with an uppercase T and Z and a valid calendar date."""


def choice(values: StateDataFlow, entries: Mapping[str, str]) -> list[StateExit]:
    """Add the steps of a Choice state, and return its exits. `entries` maps each state to its first step."""
    chain, state = values.chain, values.chain.state
    base = values.effective_input()
    rules = state["Choices"]
    taken: list[tuple[tuple[str, str], Tree]] = []
    # A JSONata rule can fail, so it is evaluated only if no earlier rule has matched.
    groups = [[rule] for rule in rules] if values.is_jsonata else [rules]
    for group in groups:
        ports = [f"rule_{len(taken) + at}" for at in range(1, len(group) + 1)]
        cases: list[Tree] = [
            {"when": BareExpression(_condition(values, rule, base)), "output_path": port}
            for rule, port in zip(group, ports, strict=True)
        ]
        if "Default" in state or group is not groups[-1]:
            cases.append({"is_default": True})
        switch = chain.add("choice", "switch", {"cases": cases}, keeps=".value")
        taken += [((switch, port), rule) for port, rule in zip(ports, group, strict=True)]
        chain.tail = (switch, "default")
    if "Default" in state:
        taken.append((chain.tail, state | {"Next": state["Default"]}))
    exits = []
    for chain.tail, rule in taken:
        own = {name: rule[name] for name in ("Assign", "Output") if name in rule}
        value = chain.exit_value(
            values.state_output(own | {"OutputPath": state.get("OutputPath", "$")}, base)
        )
        exits.append(StateExit(chain.tail[0], entries[rule["Next"]], chain.tail[1], value))
    return exits


def _condition(values: StateDataFlow, rule: Tree, base: str) -> str:
    where = values.chain.where
    if values.is_jsonata:
        if type(rule.get("Condition")) is not bool and not values.is_expression(rule.get("Condition")):
            raise invalid(where, "each rule must have a Condition: {% … %}, true or false")
        return literal(values.payload(rule["Condition"], base))
    names = [name for name in rule if name not in _NON_COMPARISON_FIELDS]
    if len(names) != 1:
        raise invalid(where, "each rule must have one comparison, or one of And, Or and Not")
    (name,) = names
    if name == "Not":
        return f"not ({_condition(values, field(where, rule, name, dict), base)})"
    if name in ("And", "Or"):
        if not objects(where, rule, name):
            raise invalid(where, f"{name} must have at least one rule")
        return f" {name.lower()} ".join(f"({_condition(values, each, base)})" for each in rule[name])
    try:
        return _comparison(values, name, rule, base)
    except UnsupportedStatesSyntaxError as error:
        return values.chain.add_placeholder(
            str(error),
            receives=("the state's input", base),
            returns="true if the comparison holds, or else false",
        )


def _comparison(values: StateDataFlow, name: str, rule: Tree, base: str) -> str:
    where = values.chain.where
    variable = _Variable(values, field(where, rule, "Variable", str), base)
    if name == "StringMatches":
        return variable.matches(field(where, rule, name, str))
    if name.startswith("Is") and name[2:] in (*_TYPES, "Present", "Timestamp"):
        if type(rule[name]) is not bool:
            raise invalid(where, f"{name} must be true or false")
        test = variable.is_present if name == "IsPresent" else variable.is_a(name[2:])
        return test if rule[name] else f"not ({test})"
    found = _COMPARISON.fullmatch(name)
    if found is None:
        raise invalid(where, f"{name[:80]} is not a comparison")
    kind, sign = found[1], _SIGNS[found[2]]
    if found[3]:
        other = _Variable(values, field(where, rule, name, str), base)
        tests, right = [variable.is_a(kind), other.is_a(kind)], other.value
    elif type(rule[name]) not in _CONSTANTS[kind] or (
        kind == "Timestamp" and not re.fullmatch(_TIMESTAMP, rule[name])
    ):
        raise invalid(where, f"{name} has a value of the wrong type")
    else:
        right = literal(rule[name])
        is_words = kind == "String" and not is_numeric(rule[name]) and not is_boolean_text(rule[name])
        never_fails = sign == "==" and is_words
        tests = [] if never_fails else [variable.is_a(kind)]
    left = f"string({variable.value})" if kind == "String" and sign != "==" else variable.value
    compared = (
        f"parseDate({left}) {sign} parseDate({right})" if kind == "Timestamp" else f"{left} {sign} {right}"
    )
    return " and ".join([*tests, compared])


class _Variable:
    """The value that a rule tests.

    The steps that it adds never fail, so a missing value causes a failure only if its rule is evaluated.
    """

    def __init__(self, values: StateDataFlow, text: str, base: str) -> None:
        path = json_path.parse(text)
        if not path.is_reference:
            raise UnsupportedStatesSyntaxError(f"A rule tests {text[:80]!r}, which selects several values.")
        self._chain = values.chain
        root, parts = values.resolve_root(path, base)
        self.value = json_path.select_expression(self._chain, root, parts)
        self.is_present = json_path.is_present(self._chain, root, parts)

    def is_a(self, kind: str) -> str:
        return (
            self._matches_regex(_TIMESTAMP)
            if kind == "Timestamp"
            else f'type({self.value}) == "{_TYPES[kind]}"'
        )

    def matches(self, pattern: str) -> str:
        pieces = [""]
        for written in re.findall(r"\\[*\\]|.", pattern, re.DOTALL):
            if written == "*":
                pieces.append("")
            else:
                pieces[-1] += written[-1]
        if len(pieces) == 1:
            return f"{self.is_a('String')} and {self.value} == {literal(pieces[0])}"
        first, *middle, last = pieces
        if middle:  # atomic groups prevent backtracking
            inner = "".join(f"(?>[\\s\\S]*?{_escape_regex(each)})" for each in middle)
            return self._matches_regex(f"{_escape_regex(first)}{inner}[\\s\\S]*{_escape_regex(last)}")
        tests = [self.is_a("String")]
        tests += [f"startsWith({self.value}, {literal(first)})"] if first else []
        tests += [f"endsWith({self.value}, {literal(last)})"] if last else []
        tests += [f"length({self.value}) >= {len(first) + len(last)}"] if first and last else []
        return " and ".join(tests)

    def _matches_regex(self, pattern: str) -> str:
        data = {
            "program": ForeignCode('type == "string" and test($pattern)'),
            "input": TemplatedExpression(f"{self.is_present} ? {self.value} : null"),
            "variables": {"pattern": f"\\A{pattern}\\z"},
        }
        return f"{self.is_a('String')} and node.{self._chain.add('pattern', 'jq.run', data)}"


def _escape_regex(text: str) -> str:
    return re.sub(r"[\\.^$*+?()\[\]{}|]", r"\\\g<0>", text)
