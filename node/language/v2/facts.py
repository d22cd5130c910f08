"""Parses the top-level `facts`: expressions for the business metrics that analytics stores per execution.

Facts do not affect how a workflow runs, and can be evaluated without step types. Unknown top-level keys belong to the
editor, so a stored workflow may contain `"facts": {"author": "Ann"}`. The key therefore counts only if
`looks_like_facts` accepts it. Invalid facts never prevent loading, but a new submission that has them is rejected
(`DeclaredClassification.problems`).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from itertools import islice
from typing import Any, Final, NamedTuple

from node.language.definition import FlowEdge, ValidationIssue
from node.language.steps.base import Step
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression, fields_read_in
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.step_types import SHAPES
from node.language.v2.steps.approval_forms import REMIND

KEY: Final = "facts"
facts_max: Final = 20
fact_bytes_max: Final = 200
"""The maximum size of a fact's value, in UTF-8 bytes."""
fact_chars_max: Final = 1000
"""The maximum length of a fact's expression."""
FACT_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,63}")

_NAMES: Final = frozenset({"inputs", "output"})
_VALUE_REFERENCE: Final = re.compile(
    r"(?<![\w./@-])(?:inputs|output|node(?!\.js\b)|secrets|connections)(?:\??\.[A-Za-z_$]|\[)"
    r"|\A\s*(?:\w+\()*(?:inputs|output)\)*\s*\Z"
)
_EXAMPLE: Final = 'such as "inputs.amount"'
_HINT_NAMES_MAX: Final = 1000


class FactDefinition(NamedTuple):
    """A valid fact and what it reads in addition to `expression.nodes`. `inputs` is None if it reads all inputs."""

    name: str
    expression: CompiledExpression
    inputs: frozenset[str] | None
    reads_output: bool


def looks_like_facts(given: Any) -> bool:
    """Return whether this is an object in which at least one string reads a value of the execution."""
    return isinstance(given, dict) and any(
        type(text) is str and _looks_like_expression(text) for text in given.values()
    )


def _looks_like_expression(text: str) -> bool:
    """Return whether a string is meant as an expression.

    Prose that mentions `output.csv` is not. An expression with a typo after its first value is.
    """
    found = _VALUE_REFERENCE.search(text)
    if found is None or re.fullmatch(r"[\s{]*(?:\w*\()*", text[: found.start()]):
        return found is not None
    try:
        compile_expression(text[:fact_chars_max])
    except ExpressionError:
        return False
    return True


def facts_in(given: Any) -> list[FactDefinition]:
    """Return the valid facts in a version 2 `facts` value. The steps that they read may not exist."""
    entries = islice(given.items(), facts_max) if looks_like_facts(given) else ()
    return [_fact(name, text) for name, text in entries if not _fact_problem(name, text)]


def validate_facts(
    given: Any, steps: Sequence[Step], edges: Sequence[FlowEdge], inputs: Collection[str]
) -> Iterator[ValidationIssue]:
    """Yield the problems in `facts` that reject a submission. `inputs` holds the declared input names."""
    if not looks_like_facts(given):
        return
    if len(given) > facts_max:
        yield ValidationIssue(
            KEY, f"has {len(given)} facts (limit: {facts_max}); remove those that you do not query"
        )
    ids, in_bodies = {step.id: None for step in steps}, _outermost_body_owners(steps, edges)
    for name, text in islice(given.items(), facts_max):
        path = f"{KEY}.{name[:100]}"
        if fault := _fact_problem(name, text):
            yield ValidationIssue(path, fault)
            continue
        fact = _fact(name, text)
        for step_id in sorted(fact.expression.nodes):
            if step_id not in ids:
                yield ValidationIssue(
                    path, f"node.{step_id}: there is no step with this id{_hint(step_id, ids, 'node')}"
                )
            elif step_id in in_bodies:
                why = f"it is in the body of {in_bodies[step_id]!r}, and may run many times or not at all"
                yield ValidationIssue(path, f"node.{step_id}: {why}; read node.{in_bodies[step_id]} instead")
        for field in sorted((fact.inputs or frozenset()).difference(inputs)) if inputs else ():
            hint = _hint(field, inputs, "inputs") or "; declare it under `inputs`"
            yield ValidationIssue(path, f"inputs.{field} is not declared{hint}")


def _fact(name: str, text: str) -> FactDefinition:
    expression = compile_expression(text)
    fields = [field for _, field in fields_read_in(text, ("inputs",))]
    inputs = None if None in fields else frozenset(field.step_id for field in fields if field is not None)
    return FactDefinition(name, expression, inputs, "output" in expression.names)


def _fact_problem(name: str, text: Any) -> str:
    """Return what is wrong with a fact regardless of the rest of the workflow, or ""."""
    if not FACT_NAME.fullmatch(name):
        return "a fact name must have up to 64 characters from A-Z, a-z, 0-9 and _, and must not start with a digit"
    if type(text) is not str or not 0 < len(text) <= fact_chars_max:
        return f"must be an expression of 1 to {fact_chars_max} characters, {_EXAMPLE}"
    if text.lstrip().startswith("{{"):
        return f"is an expression, {_EXAMPLE}: write it without {{{{ }}}}"
    try:
        expression = compile_expression(text)
    except ExpressionError as error:
        return f"must be an expression {_EXAMPLE}: {error}"
    others = (
        sorted((expression.names - _NAMES) | expression.unfilled) + ["input"] * expression.begins_with_sign
    )
    if expression.secrets or "connections" in others:
        what = f"secrets.{min(expression.secrets)}" if expression.secrets else "connections"
        return (
            f"{what}: facts are stored unencrypted, and are visible to everyone who may read executions; remove this "
            "one"
        )
    if others:
        return f"can read only inputs, node.ID and output, {_EXAMPLE}, and not {others[0]!r}"
    for call, has_zone in sorted((call.name, call.has_zone()) for call in expression.calls):
        if call in ("now", "link") or has_zone:
            what = f"{call}() with a time zone" if has_zone else f"{call}()"
            return (
                f"{what} is not allowed here, because every node must compute the same value; compute it in a step, "
                "and read that step's result"
            )
    return ""


def _outermost_body_owners(steps: Sequence[Step], edges: Sequence[FlowEdge]) -> Mapping[str, str]:
    """Map each step inside a body to the outermost loop or approval that contains it."""
    ports = {
        step.id: REMIND if step.type == "approval" else SHAPES[step.type].loop
        for step in steps
        if step.type in SHAPES
    }
    targets: dict[str, list[str]] = {}
    for edge in edges:
        targets.setdefault(edge.source, []).append(edge.target)

    def downstream(entries: Iterable[FlowEdge]) -> dict[str, str]:
        found = {edge.target: edge.source for edge in entries}
        queue = list(found)
        for step_id in queue:
            for target in targets.get(step_id, ()):
                if target not in found:
                    found[target] = found[step_id]
                    queue.append(target)
        return found

    entries = [edge for edge in edges if edge.handle is not None and edge.handle == ports.get(edge.source)]
    inside = downstream(entries)
    return downstream(edge for edge in entries if edge.source not in inside)


def _hint(wrong: str, known: Iterable[str], root: str) -> str:
    suggestions = get_close_matches(wrong[:200], list(islice(known, _HINT_NAMES_MAX)), n=1)
    if not suggestions:
        return ""
    return (
        f"; did you mean {root}.{suggestions[0]}?"
        if suggestions[0].isidentifier()
        else f'; did you mean {root}["{suggestions[0]}"]?'
    )
