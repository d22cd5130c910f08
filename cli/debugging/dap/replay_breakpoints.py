"""Tracks the breakpoints of a replay, and the document in which each of its definitions is shown."""

from __future__ import annotations

import os
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import click

from cli.debugging.dap import documents
from cli.debugging.dap.arguments import SetBreakpointsArguments, SourceBreakpoint
from cli.debugging.dap.documents import WorkflowDocument
from cli.debugging.dap.editor import DapRequestError, EditorConnection, path_of
from cli.debugging.dap.framing import Message
from cli.debugging.dap.stops import DebugStop
from node.errors import ExpressionInvalid
from node.features.debugging.recordings.evaluation import compile_request_expression
from node.language.v2.expressions.grammar import CompiledExpression

_SourceKey = str | int
"""The real path of a file, or the reference of a served document."""


@dataclass(slots=True, eq=False)
class ReplayBreakpoint:
    """A breakpoint in a replay. `problem` explains why its position or condition is invalid."""

    id: int
    requested: SourceBreakpoint
    step: str = ""
    condition: CompiledExpression | None = None
    problem: str = ""
    has_reported_error: bool = False  # its condition could not be evaluated


@dataclass(frozen=True, slots=True)
class _Definition:
    workflow_id: str
    steps: frozenset[str]
    served: WorkflowDocument | None


class ReplayBreakpoints:
    """Binds the breakpoints in documents to the definitions of a replay.

    A file represents a definition if it is the configuration's `workflow`, has the same content, or has the same
    workflow ID. Steps are shown in the file only in the first two cases, because otherwise it differs from what runs.
    """

    def __init__(self, editor: EditorConnection) -> None:
        self._editor = editor
        self._ids = count(1)
        self._documents: dict[_SourceKey, WorkflowDocument] = {}
        self._breakpoints: dict[_SourceKey, list[ReplayBreakpoint]] = {}
        self._definitions: dict[bytes, _Definition] = {}  # the current replay's, by payload
        self._references: dict[bytes, int] = {}
        self._configured: tuple[str, bytes] | None = None  # the configured file and the payload it represents
        self._shown: dict[bytes, WorkflowDocument | None] = {}
        self._by_step: dict[tuple[bytes, str], list[ReplayBreakpoint]] = {}

    def use_replay(
        self,
        ids: dict[bytes, tuple[str, tuple[str, ...]]],
        configured: tuple[Path, WorkflowDocument, bytes] | None,
    ) -> None:
        """Rebind the breakpoints to a new replay. `ids` maps each payload to its workflow ID and step IDs."""
        before = {
            entry: self._describe(source_key, entry)
            for source_key, entries in self._breakpoints.items()
            for entry in entries
        }
        self._definitions, self._configured = {}, None
        for payload, (workflow_id, steps) in ids.items():
            reference = self._references.setdefault(payload, len(self._references) + 1)
            if reference not in self._documents:
                served = documents.from_payload(payload, workflow_id or "workflow", reference)
                self._documents |= {} if served is None else {reference: served}
            self._definitions[payload] = _Definition(
                workflow_id, frozenset(steps), self._documents.get(reference)
            )
        if configured is not None:
            self._configured = os.path.realpath(configured[0]), configured[2]
            self._documents[self._configured[0]] = configured[1]
        self._bind()
        for source_key, entries in self._breakpoints.items():
            for entry in entries:
                if (description := self._describe(source_key, entry)) != before[entry]:
                    self._editor.event("breakpoint", reason="changed", breakpoint=description)

    def set(self, arguments: SetBreakpointsArguments) -> list[Message]:
        """Replace the breakpoints of one source. A file is read again, because it may have been edited."""
        entries = [ReplayBreakpoint(next(self._ids), requested) for requested in arguments.requested]
        source_key: _SourceKey = arguments.source.source_reference
        try:
            if not source_key:
                path = path_of(arguments.source.path or "")
                source_key = os.path.realpath(path)
                if path.suffix in documents.PYTHON_SUFFIXES:
                    raise DapRequestError("this breakpoint applies when you step into the function")
                if entries:
                    self._documents[source_key] = documents.from_file(self._editor, path)
            for entry in entries:
                self._resolve(
                    entry,
                    self.served(source_key) if isinstance(source_key, int) else self._documents[source_key],
                )
        except (DapRequestError, click.ClickException) as error:
            for entry in entries:
                entry.problem = str(error)
        self._breakpoints[source_key] = entries
        self._bind()
        return [self._describe(source_key, entry) for entry in entries]

    def at(self, stop: DebugStop) -> list[ReplayBreakpoint]:
        """Return the breakpoints at a stop, without evaluating their conditions."""
        return self._by_step.get((stop.definition.payload, stop.step), [])

    def location(self, payload: bytes, step: str) -> Message:
        """Return a step's location, like `WorkflowDocument.location`."""
        document = self._shown.get(payload)
        found = documents.no_location() if document is None else document.location(self._editor, step)
        served = self._definitions[payload].served
        return found if "source" in found or served is None else served.location(self._editor, step)

    def served(self, reference: int) -> WorkflowDocument:
        """Return a served document. Raises `DapRequestError`."""
        if reference not in self._documents:
            raise DapRequestError("this session has no such source")
        return self._documents[reference]

    def _resolve(self, entry: ReplayBreakpoint, document: WorkflowDocument) -> None:
        try:
            entry.step = document.step_of(self._editor, entry.requested)
            condition = (entry.requested.condition or "").strip()
            entry.condition = compile_request_expression(condition) if condition else None
        except DapRequestError as error:
            entry.problem = str(error)
        except ExpressionInvalid as error:
            entry.problem = f"its condition: {error.message}"

    def _bind(self) -> None:
        self._by_step = {}
        self._shown = {payload: definition.served for payload, definition in self._definitions.items()}
        self._payloads_by_source: dict[_SourceKey, list[bytes]] = {}
        for source_key, document in self._documents.items():
            for payload, definition in self._definitions.items():
                served = definition.served
                is_same = served is not None and document.source.value == served.source.value
                if isinstance(source_key, str) and is_same:
                    self._shown[payload] = document
                has_id = isinstance(source_key, str) and document.workflow_id == definition.workflow_id != ""
                if is_same or has_id or (source_key, payload) == self._configured:
                    self._payloads_by_source.setdefault(source_key, []).append(payload)
                    for entry in self._breakpoints.get(source_key, ()):
                        if not entry.problem:
                            self._by_step.setdefault((payload, entry.step), []).append(entry)
        if self._configured is not None:
            self._shown[self._configured[1]] = self._documents[self._configured[0]]

    def _describe(self, source_key: _SourceKey, entry: ReplayBreakpoint) -> Message:
        problem, payloads = entry.problem, self._payloads_by_source.get(source_key, ())
        if not problem and not payloads:
            problem = "this workflow is not in the replay"
        if not problem and not any(entry.step in self._definitions[each].steps for each in payloads):
            problem = (
                f"the replayed workflow has no step {entry.step!r}: set `workflow` to this file, and restart"
            )
        if problem:
            return {"id": entry.id, "verified": False, "message": problem, "line": entry.requested.line}
        return {
            "id": entry.id,
            "verified": True,
            **self._documents[source_key].position(self._editor, entry.step),
        }
