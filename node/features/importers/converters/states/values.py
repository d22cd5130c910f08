"""Converts a state's input and output processing, in JSONPath or JSONata, including its variables."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from node.features.importers.converters.report import Tree
from node.features.importers.converters.states import intrinsics, json_path
from node.features.importers.converters.states.chain import (
    ForeignCode,
    StepChain,
    TemplatedExpression,
    literal,
    member,
)
from node.features.importers.converters.states.fields import UnsupportedStatesSyntaxError, invalid
from node.features.importers.converters.states.fields import field as checked

START: Final = "start"
"""The id of the step that returns the state machine's input."""
STARTED: Final = "started"
"""The id of the step that returns the execution's start time."""
QUERY_FAILED: Final = "States.QueryEvaluationError"

_NOW: Final = 'formatDate(now(), "%Y-%m-%dT%H:%M:%S.%f").substring(0, 23) + "Z"'
_ADDED_FUNCTIONS: Final = {
    "uuid": f"function() {{ {intrinsics.UUID} }}",
    "partition": "function($all, $size) { [$reduce([0..$ceil($count($all) / $size) - 1], function($parts, $at) { "
    "$append($parts, [[$filter($all, function($each, $place) { $floor($place / $size) = $at })]]) }, [])] }",
    "range": "function($from, $to, $step) { [0..$floor(($to - $from) / $step)].($from + $ * $step) }",
}
"""Functions that Step Functions adds to JSONata. `_MISSING_FUNCTIONS` matches the unsupported ones."""
_MISSING_FUNCTIONS: Final = re.compile(r"\$(hash|parse)\b|\$(random)\s*\(\s*[^\s)]")
_STATES_REFERENCE: Final = re.compile(r"\$states\b(?:\.(\w+)(?:\.(\w+)(?:\.(\w+))?)?)?")


@dataclass(frozen=True)
class StateDataFlow:
    """Builds the expressions for the data that flows through one state.

    All fields except `chain` and the flags hold expressions.
    - `raw`: the state's input.
    - `variables`: the variables, or None if the state machine assigns none.
    - `context`: the entries of the context object, keyed by their first two path segments.
    - `results`: `result` or `errorOutput`, where JSONata may read them.
    - `has_error_handler`: a Retry or Catch of this or an enclosing state needs error names.
    """

    chain: StepChain
    is_jsonata: bool
    has_error_handler: bool
    raw: str
    variables: str | None
    context: Mapping[tuple[str, str], str]
    results: Mapping[str, str] = field(default_factory=dict)

    def pack(self, data: str, variables: str | None = None) -> str:
        """Return the value that passes between states: the data, together with the variables if there are any."""
        return (
            data if self.variables is None else f"{{data: {data}, variables: {variables or self.variables}}}"
        )

    def effective_input(self) -> str:
        """Return the state's input after InputPath is applied."""
        path = self.chain.state.get("InputPath", "$")
        if path == "$" or path is None:
            return self.raw if path else "{}"
        return self.chain.materialize(
            "input", self.read(checked(self.chain.where, self.chain.state, "InputPath", str), self.raw)
        )

    def state_output(self, tree: Tree, result: str, *, assigned_from: str = "", as_name: str = "") -> str:
        """Return the value for the next state, after applying ResultPath, OutputPath, Output and Assign.

        `tree` is the state, rule or catcher that has these fields. `assigned_from` is the `$` of Assign, if that is not
        `result`. `as_name` is the name of `result` in `$states`.
        """
        own = replace(self, results={as_name: result}) if as_name else self
        variables = None
        if "Assign" in tree:
            assigned = own.payload(checked(self.chain.where, tree, "Assign", dict), assigned_from or result)
            variables = f"merge({self.variables}, {self.chain.value('assign', assigned)})"
        if self.is_jsonata:
            output = (
                self.chain.value("output", own.payload(tree["Output"], "")) if "Output" in tree else result
            )
        else:
            output = self._apply_output_paths(tree, result)
        return self.pack(output, variables)

    def payload(self, tree: Any, base: str) -> Any:
        """Convert a payload template, in which `$` is `base`. Paths, calls and JSONata become
        `TemplatedExpression`.
        """
        if isinstance(tree, list):
            return [self.payload(each, base) for each in tree]
        if not isinstance(tree, dict):
            return TemplatedExpression(self._jsonata(tree[2:-2])) if self.is_expression(tree) else tree
        found: Tree = {}
        for key, each in tree.items():
            is_computed = not self.is_jsonata and key.endswith(".$")
            name = key[:-2] if is_computed else key
            if name in found:
                raise invalid(self.chain.where, f"the field {name[:80]!r} appears twice")
            found[name] = (
                TemplatedExpression(self.read(checked(self.chain.where, tree, key, str), base))
                if is_computed
                else self.payload(each, base)
            )
        return found

    def arguments(self, base: str) -> Any:
        """Return the converted Parameters or Arguments, or `base` if the state has none."""
        name = "Arguments" if self.is_jsonata else "Parameters"
        return (
            self.payload(self.chain.state[name], base)
            if name in self.chain.state
            else TemplatedExpression(base)
        )

    def setting(self, tree: Tree, name: str, kind: type, base: str) -> Any:
        """Return a field that may be a literal, a `…Path` or JSONata, or None if it is absent."""
        if f"{name}Path" in tree:
            if name in tree:
                raise invalid(self.chain.where, f"it has both {name} and {name}Path")
            value = self.read(checked(self.chain.where, tree, f"{name}Path", str), base)
        elif self.is_expression(tree.get(name)):
            value = self.payload(tree[name], base)
        else:
            return checked(self.chain.where, tree, name, kind, None)
        return TemplatedExpression(f"substring({value}, 0)" if kind is str else f"({value} * 1)")

    def is_expression(self, value: Any) -> bool:
        return self.is_jsonata and isinstance(value, str) and value.startswith("{%") and value.endswith("%}")

    def read(self, text: str, base: str) -> str:
        """Return the expression for a path or for a call of an intrinsic function."""
        try:
            if not text.startswith("$"):
                return intrinsics.convert_intrinsic(self.chain, text, lambda path: self.read(path, base))
            return json_path.select_expression(self.chain, *self.resolve_root(json_path.parse(text), base))
        except UnsupportedStatesSyntaxError as error:
            return self.chain.add_placeholder(
                str(error), receives=("the value of `$`", base), returns=f"the value of `{text[:100]}`"
            )

    def resolve_root(
        self, path: json_path.JsonPath, base: str
    ) -> tuple[str, Sequence[json_path.JsonPathSegment]]:
        """Return the expression for a path's root, and the remaining segments. Raises
        `UnsupportedStatesSyntaxError`.
        """
        if path.root != "$":
            return (self.variables or "{}", (path.root, *path.parts)) if path.root else (base, path.parts)
        names = tuple(each if isinstance(each, str) else "" for each in path.parts[:2])
        known = self._context(names)
        if len(names) == 2 and known:
            return f"({known[names[0]][names[1]]})", path.parts[2:]
        return literal(known), path.parts

    def _context(self, names: Sequence[str]) -> Tree:
        """Return the entries of the context object whose paths start with `names`."""
        if names and names[0] == "Task":
            raise UnsupportedStatesSyntaxError(
                "There is no task token: use a `wait_signal` step and its signed link instead."
            )
        if tuple(names) == ("Execution", "RoleArn"):
            raise UnsupportedStatesSyntaxError("An execution has no AWS role.")
        found: Tree = {}
        for key, value in self.context.items():
            if key[: len(names)] == tuple(names):
                found.setdefault(key[0], {})[key[1]] = TemplatedExpression(value)
                if key[1] == "Id" or key == ("Execution", "Name"):
                    self.chain.report_difference(
                        "The context object contains the execution and workflow ids instead of ARNs."
                    )
                if key == ("State", "EnteredTime"):
                    self.chain.report_difference("State.EnteredTime is the time at which it is read.")
                if key == ("Execution", "StartTime") and STARTED not in self.chain.flow.steps:
                    self.chain.flow.put(STARTED, "expression", {"expression": _NOW})
        return found

    def _apply_output_paths(self, tree: Tree, result: str) -> str:
        """Apply ResultPath, and then OutputPath."""
        chain = self.chain
        result_path, output_path = (
            tree[name] and checked(chain.where, tree, name, str) if name in tree else "$"
            for name in ("ResultPath", "OutputPath")
        )
        output = result
        if not result_path:
            output = self.raw
        elif result_path != "$":
            try:
                path = json_path.parse(result_path)
                if path.root or not path.is_reference:
                    raise invalid(
                        chain.where, "ResultPath must refer to a single location in the state's input"
                    )
                output = json_path.insert_expression(chain, self.raw, path.parts, result)
            except UnsupportedStatesSyntaxError as error:
                both = ("`{input, result}`", f"{{input: {self.raw}, result: {result}}}")
                output = chain.add_placeholder(
                    str(error), receives=both, returns="the input with the result at ResultPath"
                )
        if not output_path:
            return "{}"
        return output if output_path == "$" else self.read(output_path, output)

    def _jsonata(self, source: str) -> str:
        chain = self.chain
        try:
            if missing := _MISSING_FUNCTIONS.search(source):
                raise UnsupportedStatesSyntaxError(
                    f"${missing[1] or missing[2]}, which Step Functions adds to JSONata, is not available."
                )
            states = self._states(source)
        except UnsupportedStatesSyntaxError as error:
            offered = literal(
                {
                    name: TemplatedExpression(each)
                    for name, each in {"input": self.raw, **self.results}.items()
                }
            )
            return chain.add_placeholder(
                str(error),
                receives=("`$states` without its context", offered),
                returns=f"the value of `{source.strip()[:100]}`",
            )
        added = "".join(
            f"${name} := {function}; "
            for name, function in _ADDED_FUNCTIONS.items()
            if re.search(rf"\${name}\s*\(", source)
        )
        expression = (
            f'({added}$it_gives := ({source.strip()}); $exists($it_gives) ? $it_gives : $error("no value"))'
        )
        variables = {"states": states}
        data = {
            "expression": ForeignCode(expression),
            "input": {},
            "variables": TemplatedExpression(f"merge({self.variables}, {literal(variables)})")
            if self.variables
            else variables,
        }
        step = chain.add("jsonata", "jsonata.run", data)
        if self.has_error_handler:
            chain.fail(
                "jsonata_failed", (step, "error"), QUERY_FAILED, TemplatedExpression("input.error.message")
            )
        return f"node.{step}"

    def _states(self, source: str) -> Tree:
        """Return the parts of `$states` that the expression may read."""
        offered = {"input": self.raw, **self.results}
        states: Tree = {}
        for name, *inner in dict.fromkeys(_STATES_REFERENCE.findall(source)):
            states |= {key: TemplatedExpression(value) for key, value in offered.items() if name in (key, "")}
            if name in ("context", ""):
                for key, part in self._context([each for each in inner if each]).items():
                    states.setdefault("context", {}).setdefault(key, {}).update(part)
        return states


def context_of(workflow_id: str, state_name: str, retries: str) -> dict[tuple[str, str], str]:
    return {
        ("Execution", "Id"): "execution.id",
        ("Execution", "Name"): "execution.id",
        ("Execution", "Input"): member("node", START),
        ("Execution", "StartTime"): member("node", STARTED),
        ("Execution", "RedriveCount"): "0",
        ("State", "Name"): literal(state_name),
        ("State", "EnteredTime"): _NOW,
        ("State", "RetryCount"): retries,
        ("StateMachine", "Id"): literal(workflow_id),
        ("StateMachine", "Name"): literal(workflow_id),
    }
