"""Handles the editor's requests about a stopped replay: threads, frames, variables, expressions and sources."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from cli.debugging.dap import arguments as a
from cli.debugging.dap.editor import DapRequest, DapRequestError, EditorConnection
from cli.debugging.dap.replay_breakpoints import ReplayBreakpoints
from cli.debugging.dap.replay_launcher import DebuggedReplay
from cli.debugging.dap.stop_inspector import StopInspector
from cli.debugging.dap.stops import REPLAY_ENDS, DebugStop, Lane, StopKey
from cli.debugging.dap.variables import (
    RESULT_SCOPE,
    STEP_SCOPE,
    IdRegistry,
    VariablePath,
    VariablePresenter,
    value_at_path,
)
from cli.debugging.time_travel.formatting import escape_unprintable, format_step
from node.features.debugging.recordings.evaluation import compile_request_expression
from node.language.values import Value


class ReplayFrame(NamedTuple):
    """A stack frame: its stop, and the innermost stop of its thread."""

    stop: StopKey
    top: StopKey


class ReplayInspection:
    """Owns the current stop and the IDs given to the editor. The IDs stay valid when a variable is changed."""

    def __init__(
        self, editor: EditorConnection, breakpoints: ReplayBreakpoints, replay: DebuggedReplay
    ) -> None:
        self.replay = replay
        self.current = replay.navigator.stops[0]
        self.presenter = VariablePresenter()
        self._editor, self._breakpoints = editor, breakpoints
        self._lanes, self._frames = IdRegistry[Lane]("thread"), IdRegistry[ReplayFrame]("frame")
        self._reported_threads: set[int] = {self._lanes.id_for(())}

    def move_to(self, stop: DebugStop) -> int:
        """Move to a stop, report the threads that started or ended, and return the stop's thread ID."""
        self.current = stop
        now = {self._lanes.id_for(lane) for lane in self.replay.navigator.threads(stop)}
        for reason, ids in (
            ("exited", self._reported_threads - now),
            ("started", now - self._reported_threads),
        ):
            for id in sorted(ids):
                self._editor.event("thread", reason=reason, threadId=id)
        self._reported_threads = now
        return self._lanes.id_for(stop.lane)

    def invalidate_references(self) -> None:
        """Invalidate the frame and variable IDs of the current stop."""
        self._frames.clear()
        self.presenter.paths.clear()

    def stop_of(self, thread: int) -> DebugStop:
        """Return the next stop of a thread. Raises `DapRequestError`."""
        found = self.replay.navigator.threads(self.current).get(self._lanes.lookup(thread))
        if found is None:
            raise DapRequestError(f"thread {thread} does not exist at this point")
        return found

    def frame(self, id: int) -> tuple[DebugStop, DebugStop]:
        """Return a frame's stop and the innermost stop of its thread. Raises `DapRequestError`."""
        stop, top = map(self.replay.navigator.find, self._frames.lookup(id))
        if stop is None or top is None:
            raise DapRequestError("the replay no longer reaches this step")
        return stop, top

    def inspector(self, frame: int) -> StopInspector:
        """Return a frame's inspector. Other threads do not see results from after the current stop."""
        stop = self.frame(frame)[0]
        is_later = stop.index > self.current.index and stop.execution == self.current.execution
        is_in_step = is_later and stop.position.round is self.current.position.round
        return self.replay.inspector(stop, self.current.order if is_in_step else None)

    def value(self, variable: VariablePath) -> Value:
        """Return a variable's value. Raises `DapRequestError` or `ExpressionInvalid`."""
        inspector = self.inspector(variable.frame)
        if variable.scope == RESULT_SCOPE:
            return value_at_path(
                inspector.value(compile_request_expression(str(variable.parts[0]))), variable.parts[1:]
            )
        return value_at_path(_scopes(inspector).get(variable.scope, {}), variable.parts)

    async def threads(self, request: DapRequest) -> None:
        """List the threads. A branch is named after its first step."""
        main = self.replay.workflow_of(self.replay.reader.bundle.id) or "workflow"
        request.succeed(
            threads=[
                {
                    "id": self._lanes.id_for(lane),
                    "name": escape_unprintable(f"branch {lane[-1][1]}" if lane else main),
                }
                for lane in self.replay.navigator.threads(self.current)
            ]
        )

    async def stack_trace(self, request: DapRequest) -> None:
        """List the frames of a step, its enclosing loops and its parents."""
        arguments = request.arguments(a.StackTraceArguments)
        stops = self.stop_of(arguments.thread_id).frames()
        frames = [
            {
                "id": self._frames.id_for(ReplayFrame(stop.key, stops[0].key)),
                "name": escape_unprintable(self._name(stop, stops[number - 1] if number else None)),
                **self._breakpoints.location(stop.definition.payload, stop.step),
            }
            for number, stop in enumerate(stops)
        ]
        request.succeed(
            stackFrames=frames[arguments.start_frame :][: arguments.levels or None], totalFrames=len(frames)
        )

    async def scopes(self, request: DapRequest) -> None:
        """List the scopes: the step's own values, results, inputs and variables."""
        frame = request.arguments(a.FrameArguments).frame_id
        request.succeed(scopes=self.presenter.scopes(frame, _scopes(self.inspector(frame))))

    async def variables(self, request: DapRequest) -> None:
        """List one page of variables."""
        arguments = request.arguments(a.VariablesArguments)
        variable = self.presenter.paths.lookup(arguments.variables_reference)
        request.succeed(variables=self.presenter.page(variable, self.value(variable), arguments))

    async def evaluate(self, request: DapRequest) -> None:
        """Evaluate a workflow expression as the frame's step would."""
        arguments = request.arguments(a.EvaluateArguments)
        frame = arguments.frame_id or self._frames.id_for(ReplayFrame(self.current.key, self.current.key))
        value = self.value(VariablePath(frame, RESULT_SCOPE, (arguments.expression,)))
        request.succeed(
            **self.presenter.evaluation_body(frame, arguments.expression, value, arguments.context)
        )

    async def source(self, request: DapRequest) -> None:
        """Send the text of a recorded definition."""
        arguments = request.arguments(a.SourceArguments)
        reference = (
            arguments.source.source_reference if arguments.source else 0
        ) or arguments.source_reference
        request.succeed(content=self._breakpoints.served(reference).source.text, mimeType="application/json")

    async def exception_info(self, request: DapRequest) -> None:
        """Describe the error of a failed step."""
        stop = self.stop_of(request.arguments(a.ThreadArguments).thread_id)
        if stop.kind != "failed":
            raise DapRequestError("no step has failed here")
        request.succeed(
            exceptionId=escape_unprintable(failure_text(stop)),
            description=escape_unprintable(stop.error),
            breakMode="always",
        )

    def _name(self, stop: DebugStop, inner: DebugStop | None) -> str:
        if stop.kind == "end":
            return "the end"
        name = format_step(stop.step, stop.position.path) + (f" (attempt {stop.nth})" if stop.nth > 1 else "")
        if inner is None:
            return name
        if inner.execution == stop.execution:
            return f"{name}: round {inner.position.path[-1]}"
        return f"{name}: {self.replay.workflow_of(inner.execution) or 'child'} {inner.execution}"


def failure_text(stop: DebugStop) -> str:
    """Return a summary of a failure, without its error message."""
    if stop.ends_replay:
        return f"the branch ends at {format_step(stop.step, stop.position.path)}"
    return f"{format_step(stop.step, stop.position.path)} has failed{'' if stop.is_final else ', and is retried'}"


def _scopes(inspector: StopInspector) -> dict[str, Mapping[str, Value]]:
    own = inspector.step_scope() | (
        {"error": inspector.stop.error} if inspector.stop.kind == "failed" else {}
    )
    if inspector.stop.kind == "end":
        record = inspector.timeline.record
        is_cut = record.error is not None and record.error.code == REPLAY_ENDS
        own = {"status": "not ended" if is_cut else record.status or "not ended"}
        own |= {} if record.error is None else {"error": record.error.message}
    return {STEP_SCOPE: own, **inspector.named_scopes()}
