"""Locates validation errors at the exact field and character for editors, and finds as many as possible.

The loader names only a step's field, and does not check the graph if a step is invalid. Clients depend on its paths and
messages, so this module refines them afterwards.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from node.errors import Problem
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.templates import expression_spans
from node.language.versions.calls import find_handlers

_IN_DATA: Final = re.compile(r"nodes\[(\d+)\]\.data(?:\.(.+))?", re.DOTALL)
_ITEM: Final = re.compile(r"(nodes|edges)\[(\d+)\]")
_CASE: Final = re.compile(r"case (\d+)(?:, (\w+):?| needs an (output_path))")
_CHARACTER: Final = re.compile(r" \(at character (\d+) of: .*\)\Z", re.DOTALL)
_NAMED: Final = re.compile(r"(?:node|secrets)\.[^\s:,]+")


@dataclass(frozen=True, slots=True)
class ValidationFinding:
    """A validation problem and its location.

    `advice` is a sentence that says what to do. `position` is a zero-based code point offset in the string at `path`.
    """

    path: str
    message: str
    code: str
    advice: str = ""
    position: int | None = None


def texts_in(path: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield every string in a value, with its path."""
    if type(value) is str:
        yield path, value
    elif isinstance(value, list):
        for at, item in enumerate(value):
            yield from texts_in(f"{path}[{at}]", item)
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from texts_in(f"{path}.{key}", item)


def locate_name(finding: ValidationFinding, data: Any, name: str) -> ValidationFinding:
    """Return the finding, located at the first use of a name such as `secrets.TOKEN_PLACEHOLDER` in the
    step's data.
    """
    pattern = re.compile(rf"(?<![\w.]){re.escape(name)}(?!\w)")
    for path, text in texts_in(finding.path, data):
        if not path.endswith(".data.label") and (found := pattern.search(text)):
            return replace(finding, path=path, position=found.start())
    return finding


def locate_problem(problem: Problem, tree: Mapping[str, Any]) -> list[ValidationFinding]:
    """Return precise findings for a problem in a workflow of language version 2.

    There may be several, because the loader reports only the first error of a field.
    """
    finding = ValidationFinding(problem.path, problem.message, problem.code)
    if found := _IN_DATA.fullmatch(problem.path):
        data, field = tree["nodes"][int(found[1])].get("data"), found[2]
        if field is None and (named := _NAMED.match(problem.message)):
            return [locate_name(finding, data, named[0])]
        if problem.message.startswith("template: ") and isinstance(data, dict):
            texts = texts_in(problem.path, data.get(field))
            return [fault for path, text in texts for fault in _template_findings(finding, path, text)] or [
                finding
            ]
        if field == "cases" and (case := _CASE.match(problem.message)):
            message = problem.message[case.end() :].strip() if case[2] else "is missing"
            finding = ValidationFinding(
                f"{problem.path}[{case[1]}].{case[2] or case[3]}", message, problem.code
            )
    if character := _CHARACTER.search(finding.message):
        finding = replace(
            finding, message=finding.message[: character.start()], position=int(character[1]) - 1
        )
    return [finding]


def _template_findings(finding: ValidationFinding, path: str, text: str) -> Iterator[ValidationFinding]:
    offset = 0
    try:
        for start, stop in expression_spans(text):
            offset = stop - len(text[start:stop].lstrip())
            compile_expression(text[start:stop].strip())
            offset = 0
    except ExpressionError as error:
        yield ValidationFinding(path, error.reason, finding.code, position=offset + (error.position or 0))


class PartialWorkflow:
    """A language version 2 workflow with placeholders for its invalid steps, so that the rest can be checked."""

    def __init__(self, tree: Mapping[str, Any], problems: Sequence[Problem]) -> None:
        self._wrong = {found[0] for problem in problems if (found := _ITEM.match(problem.path))}
        nodes, self._edges, edges = [], [], []
        ids, undo = set(), dict(find_handlers(tree))
        for at, node in enumerate(_as_list(tree.get("nodes"))):
            if f"nodes[{at}]" in self._wrong and isinstance(node, dict) and type(node.get("id")) is str:
                ids.add(node["id"])
                node = {"id": node["id"], "type": "expression", "data": {"expression": "input"}}
                node |= {"policy": {"undo": undo[node["id"]]}} if undo.get(node["id"]) else {}
            nodes.append(node)
        self._has_lost_ports = False
        for at, edge in enumerate(_as_list(tree.get("edges"))):
            if f"edges[{at}]" in self._wrong:
                self._has_lost_ports = True
                continue
            with suppress(TypeError, KeyError):  # The loader may have stopped before this edge.
                if edge["source"] in ids:
                    self._has_lost_ports |= bool(edge.get("sourceHandle") or edge.get("condition"))
                    edge = {"source": edge["source"], "target": edge["target"]}
            self._edges.append(at)
            edges.append(edge)
        self.tree = {"language": 2, "nodes": nodes, "edges": edges}

    def original_problems(self, problems: Sequence[Problem]) -> Iterator[Problem]:
        """Yield the problems of `tree` that also apply to the original workflow, with the original paths."""
        for problem in problems:
            found = _ITEM.match(problem.path)
            if self._has_lost_ports and re.search(
                r"\bloop|\bbody\b|no step is connected to|that it wraps", problem.message
            ):
                continue  # Without the ports, loop membership is unknown.
            if found and found[1] == "edges":
                yield replace(
                    problem, path=f"edges[{self._edges[int(found[2])]}]{problem.path[found.end() :]}"
                )
            elif not found or found[0] not in self._wrong:
                yield problem


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []
