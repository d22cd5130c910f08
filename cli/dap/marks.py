"""The breakpoints of a replay, and the text in which each of its definitions is shown."""

from __future__ import annotations

import os
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import click

from cli.dap import documents
from cli.dap.arguments import SetBreakpoints, Wanted
from cli.dap.documents import Document
from cli.dap.editor import Editor, Refused, path_of
from cli.dap.framing import Message
from cli.dap.stops import Stop
from node.coordinator.replay.evaluating import compiled
from node.errors import ExpressionInvalid
from workflow.level2.grammar import Compiled

_Where = str | int
"""The real path of a file, or the reference of a served text."""


@dataclass(slots=True, eq=False)
class Mark:
    """A breakpoint. `problem`: why its click or its condition means nothing."""

    id: int
    wanted: Wanted
    step: str = ""
    condition: Compiled | None = None
    problem: str = ""
    has_told: bool = False  # that its condition could not be evaluated


@dataclass(frozen=True, slots=True)
class _Definition:
    workflow_id: str
    steps: frozenset[str]
    served: Document | None


class Marks:
    """A file stands for a definition if it is the configuration's `workflow`, says the same, or has its id. Steps are
    shown in it only in the first two cases: else it is not what runs."""

    def __init__(self, editor: Editor) -> None:
        self._editor = editor
        self._ids = count(1)
        self._documents: dict[_Where, Document] = {}
        self._marks: dict[_Where, list[Mark]] = {}
        self._definitions: dict[bytes, _Definition] = {}  # of the present replay, by payload
        self._references: dict[bytes, int] = {}
        self._given: tuple[str, bytes] | None = None  # the file of the configuration, and what it stands for
        self._shown: dict[bytes, Document | None] = {}
        self._by_step: dict[tuple[bytes, str], list[Mark]] = {}

    def use(
        self, ids: dict[bytes, tuple[str, tuple[str, ...]]], given: tuple[Path, Document, bytes] | None
    ) -> None:
        """Another replay. `ids`: for each payload the id of its workflow, and those of its steps."""
        before = {mark: self._told(where, mark) for where, marks in self._marks.items() for mark in marks}
        self._definitions, self._given = {}, None
        for payload, (workflow_id, steps) in ids.items():
            reference = self._references.setdefault(payload, len(self._references) + 1)
            if reference not in self._documents:
                served = documents.of_payload(payload, workflow_id or "workflow", reference)
                self._documents |= {} if served is None else {reference: served}
            self._definitions[payload] = _Definition(
                workflow_id, frozenset(steps), self._documents.get(reference)
            )
        if given is not None:
            self._given = os.path.realpath(given[0]), given[2]
            self._documents[self._given[0]] = given[1]
        self._bind()
        for where, marks in self._marks.items():
            for mark in marks:
                if (told := self._told(where, mark)) != before[mark]:
                    self._editor.event("breakpoint", reason="changed", breakpoint=told)

    def set(self, asked: SetBreakpoints) -> list[Message]:
        """Those of one source, in the place of what it had. A file is read anew: it may have been edited."""
        marks = [Mark(next(self._ids), wanted) for wanted in asked.wanted]
        where: _Where = asked.source.source_reference
        try:
            if not where:
                path = path_of(asked.source.path or "")
                where = os.path.realpath(path)
                if path.suffix in documents.PYTHON_ENDINGS:
                    raise Refused("it holds when you step into the function")
                if marks:
                    self._documents[where] = documents.of_file(self._editor, path)
            for mark in marks:
                self._resolve(mark, self.served(where) if isinstance(where, int) else self._documents[where])
        except (Refused, click.ClickException) as error:
            for mark in marks:
                mark.problem = str(error)
        self._marks[where] = marks
        self._bind()
        return [self._told(where, mark) for mark in marks]

    def at(self, stop: Stop) -> list[Mark]:
        """Whatever their conditions give."""
        return self._by_step.get((stop.definition.payload, stop.step), [])

    def where(self, payload: bytes, step: str) -> Message:
        """As `Document.where`."""
        document = self._shown.get(payload)
        found = documents.nowhere() if document is None else document.where(self._editor, step)
        served = self._definitions[payload].served
        return found if "source" in found or served is None else served.where(self._editor, step)

    def served(self, reference: int) -> Document:
        """Raises Refused."""
        if reference not in self._documents:
            raise Refused("this session has no such text")
        return self._documents[reference]

    def _resolve(self, mark: Mark, document: Document) -> None:
        try:
            mark.step = document.step_of(self._editor, mark.wanted)
            condition = (mark.wanted.condition or "").strip()
            mark.condition = compiled(condition) if condition else None
        except Refused as error:
            mark.problem = str(error)
        except ExpressionInvalid as error:
            mark.problem = f"its condition: {error.message}"

    def _bind(self) -> None:
        self._by_step = {}
        self._shown = {payload: definition.served for payload, definition in self._definitions.items()}
        self._stands_for: dict[_Where, list[bytes]] = {}
        for where, document in self._documents.items():
            for payload, definition in self._definitions.items():
                served = definition.served
                is_same = served is not None and document.source.value == served.source.value
                if isinstance(where, str) and is_same:
                    self._shown[payload] = document
                has_id = isinstance(where, str) and document.workflow_id == definition.workflow_id != ""
                if is_same or has_id or (where, payload) == self._given:
                    self._stands_for.setdefault(where, []).append(payload)
                    for mark in self._marks.get(where, ()):
                        if not mark.problem:
                            self._by_step.setdefault((payload, mark.step), []).append(mark)
        if self._given is not None:
            self._shown[self._given[1]] = self._documents[self._given[0]]

    def _told(self, where: _Where, mark: Mark) -> Message:
        problem, payloads = mark.problem, self._stands_for.get(where, ())
        if not problem and not payloads:
            problem = "this workflow is not in the replay"
        if not problem and not any(mark.step in self._definitions[each].steps for each in payloads):
            problem = f"what is replayed has no step {mark.step!r}: name this file as `workflow`, and restart"
        if problem:
            return {"id": mark.id, "verified": False, "message": problem, "line": mark.wanted.line}
        return {"id": mark.id, "verified": True, **self._documents[where].position(self._editor, mark.step)}
