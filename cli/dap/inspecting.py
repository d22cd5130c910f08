"""What an editor asks of a replay that stands still: threads, frames, variables, expressions, texts."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from cli.dap import arguments as a
from cli.dap.editor import Editor, Refused, Request
from cli.dap.looking import Look
from cli.dap.marks import Marks
from cli.dap.replays import Replay
from cli.dap.stops import REPLAY_ENDS, Key, Lane, Stop
from cli.dap.variables import RESULT, STEP, Numbers, Shelf, Way, at
from cli.debug.wording import escaped, named
from node.coordinator.replay.evaluating import compiled
from workflow.values import Value


class Frame(NamedTuple):
    """A stop, and the innermost one of its thread."""

    stop: Key
    top: Key


class Inspection:
    """Owns the place, and the ids that the editor has been given. These outlast a change of a variable."""

    def __init__(self, editor: Editor, marks: Marks, replay: Replay) -> None:
        self.replay = replay
        self.here = replay.tour.stops[0]
        self.shelf = Shelf()
        self._editor, self._marks = editor, marks
        self._lanes, self._frames = Numbers[Lane]("thread"), Numbers[Frame]("frame")
        self._told: set[int] = {self._lanes.of(())}

    def arrive(self, stop: Stop) -> int:
        """Tells of the threads that have begun and ended. Returns that of the stop."""
        self.here = stop
        now = {self._lanes.of(lane) for lane in self.replay.tour.threads(stop)}
        for reason, ids in (("exited", self._told - now), ("started", now - self._told)):
            for id in sorted(ids):
                self._editor.event("thread", reason=reason, threadId=id)
        self._told = now
        return self._lanes.of(stop.lane)

    def leave(self) -> None:
        """Frames and variables of the place mean nothing any more."""
        self._frames.forget()
        self.shelf.ways.forget()

    def stop_of(self, thread: int) -> Stop:
        """That which a thread has before it. Raises Refused."""
        found = self.replay.tour.threads(self.here).get(self._lanes.thing(thread))
        if found is None:
            raise Refused(f"thread {thread} is not there at this place")
        return found

    def frame(self, id: int) -> tuple[Stop, Stop]:
        """As a `Frame` has them. Raises Refused."""
        stop, top = map(self.replay.tour.find, self._frames.thing(id))
        if stop is None or top is None:
            raise Refused("the replay does not come to this step any more")
        return stop, top

    def look(self, frame: int) -> Look:
        """Another thread sees nothing that is yet to come."""
        stop = self.frame(frame)[0]
        is_beside = stop.index > self.here.index and stop.execution == self.here.execution
        is_in_step = is_beside and stop.place.round is self.here.place.round
        return self.replay.look(stop, self.here.order if is_in_step else None)

    def value(self, way: Way) -> Value:
        """Raises Refused, ExpressionInvalid."""
        look = self.look(way.frame)
        if way.scope == RESULT:
            return at(look.value(compiled(str(way.parts[0]))), way.parts[1:])
        return at(_scopes(look).get(way.scope, {}), way.parts)

    async def threads(self, request: Request) -> None:
        """A branch is called after its first step."""
        main = self.replay.workflow_of(self.replay.reading.bundle.id) or "workflow"
        request.answer(
            threads=[
                {"id": self._lanes.of(lane), "name": escaped(f"branch {lane[-1][1]}" if lane else main)}
                for lane in self.replay.tour.threads(self.here)
            ]
        )

    async def stack_trace(self, request: Request) -> None:
        """The step, and the loops and parents around it."""
        asked = request.arguments(a.StackTrace)
        stops = self.stop_of(asked.thread_id).frames()
        frames = [
            {
                "id": self._frames.of(Frame(stop.key, stops[0].key)),
                "name": escaped(self._name(stop, stops[number - 1] if number else None)),
                **self._marks.where(stop.definition.payload, stop.step),
            }
            for number, stop in enumerate(stops)
        ]
        request.answer(
            stackFrames=frames[asked.start_frame :][: asked.levels or None], totalFrames=len(frames)
        )

    async def scopes(self, request: Request) -> None:
        """What the step gets; results; inputs; variables."""
        frame = request.arguments(a.OfFrame).frame_id
        request.answer(scopes=self.shelf.scopes(frame, _scopes(self.look(frame))))

    async def variables(self, request: Request) -> None:
        """One page."""
        asked = request.arguments(a.Variables)
        way = self.shelf.ways.thing(asked.variables_reference)
        request.answer(variables=self.shelf.page(way, self.value(way), asked))

    async def evaluate(self, request: Request) -> None:
        """An expression of the language, as the step of the frame would."""
        asked = request.arguments(a.Evaluate)
        frame = asked.frame_id or self._frames.of(Frame(self.here.key, self.here.key))
        value = self.value(Way(frame, RESULT, (asked.expression,)))
        request.answer(**self.shelf.evaluated(frame, asked.expression, value, asked.context))

    async def source(self, request: Request) -> None:
        """A recorded definition."""
        asked = request.arguments(a.GetSource)
        reference = (asked.source.source_reference if asked.source else 0) or asked.source_reference
        request.answer(content=self._marks.served(reference).source.text, mimeType="application/json")

    async def exception_info(self, request: Request) -> None:
        """Of a step that has failed."""
        stop = self.stop_of(request.arguments(a.OfThread).thread_id)
        if stop.kind != "failed":
            raise Refused("no step has failed here")
        request.answer(
            exceptionId=escaped(failure_text(stop)), description=escaped(stop.error), breakMode="always"
        )

    def _name(self, stop: Stop, inner: Stop | None) -> str:
        if stop.kind == "end":
            return "the end"
        name = named(stop.step, stop.place.path) + (f" (try {stop.nth})" if stop.nth > 1 else "")
        if inner is None:
            return name
        if inner.execution == stop.execution:
            return f"{name}: round {inner.place.path[-1]}"
        return f"{name}: {self.replay.workflow_of(inner.execution) or 'child'} {inner.execution}"


def failure_text(stop: Stop) -> str:
    """Without the error."""
    if stop.ends_replay:
        return f"the branch ends at {named(stop.step, stop.place.path)}"
    return f"{named(stop.step, stop.place.path)} has failed{'' if stop.is_final else ', and is tried again'}"


def _scopes(look: Look) -> dict[str, Mapping[str, Value]]:
    own = look.own() | ({"error": look.stop.error} if look.stop.kind == "failed" else {})
    if look.stop.kind == "end":
        record = look.timeline.record
        is_cut = record.error is not None and record.error.code == REPLAY_ENDS
        own = {"status": "not ended" if is_cut else record.status or "not ended"}
        own |= {} if record.error is None else {"error": record.error.message}
    return {STEP: own, **look.names()}
