"""A session of `launch`: a replay, gone through forwards and backwards.

The replay has run to its end before the first stop, so moving runs nothing. A changed variable replays it again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import msgspec

from cli.dap import arguments as a
from cli.dap import telling
from cli.dap.changing import override_of
from cli.dap.editor import Editor, Handler, Refused, Request, stopped
from cli.dap.failures import text_of
from cli.dap.framing import Message
from cli.dap.inspecting import Inspection, failure_text
from cli.dap.marks import Mark, Marks
from cli.dap.moving import Tour
from cli.dap.replays import Replay, Replays, taken
from cli.dap.stops import Stop
from cli.dap.surroundings import Surroundings
from cli.dap.variables import RESULT, literal, part_named, preview
from cli.debug.wording import named
from node.coordinator.replay.evaluating import compiled
from node.replaying.change import Override
from node.replaying.verdicts import Difference
from workflow import codec

overrides_max: Final = 1000
"""Variables that are changed in one replay."""
_STOPS_AT_ONCE: Final = 200
_GLANCE_S: Final = 0.001  # after these, for the thread that reads a `pause` or the editor's end


class Launching:
    """A `Mode`."""

    def __init__(self, editor: Editor, surroundings: Surroundings) -> None:
        self._editor, self._surroundings = editor, surroundings
        self._marks = Marks(editor)
        self._filters: set[str] = set()
        self._replays: Replays | None = None
        self._differences: dict[Stop, str] = {}
        self._function: asyncio.Task[None] | None = None  # that is stepped through in a session of its own
        self._is_paused = self._has_begun = False

    async def begin(self, request: Request) -> None:
        """See Mode."""
        replay = await self._open(self._surroundings.configuration(request, a.Launch))
        self._seen = Inspection(self._editor, self._marks, replay)
        self._show_anew(replay)
        request.answer()
        self._editor.event("initialized")

    def handler(self, command: str) -> Handler | None:
        """See Mode."""
        handlers: dict[str, Handler] = {
            "setBreakpoints": self._set_breakpoints,
            "setExceptionBreakpoints": self._set_filters,
            "configurationDone": self._configured,
            "threads": self._seen.threads,
            "stackTrace": self._seen.stack_trace,
            "scopes": self._seen.scopes,
            "variables": self._seen.variables,
            "evaluate": self._seen.evaluate,
            "source": self._seen.source,
            "exceptionInfo": self._seen.exception_info,
            "setVariable": self._set_variable,
            "continue": self._continue,
            "reverseContinue": self._reverse,
            "next": lambda request: self._step(request, Tour.over),
            "stepOut": lambda request: self._step(request, Tour.out),
            "stepBack": lambda request: self._step(request, Tour.back),
            "stepIn": self._step_in,
            "pause": self._pause,
            "restart": self._restart,
        }
        return handlers.get(command)

    def interrupt(self) -> None:
        """See Mode."""
        self._is_paused = True

    async def close(self) -> None:
        """See Mode."""
        await self._end_function()
        if self._replays is not None:
            self._replays.close()

    # ---- replays

    async def _open(self, config: a.Launch) -> Replay:
        """What was open stays so if this fails."""
        packed, bundle = await taken(config, lambda: self._surroundings.client(config))
        replays = Replays(self._editor, config, packed, bundle)
        try:
            replay = await replays.replay()
        except BaseException:
            replays.close()
            raise
        await self.close()
        self._replays, self._config = replays, config
        telling.tell_beginning(self._editor, replays, replay)
        return replay

    def _show_anew(self, replay: Replay) -> None:
        assert self._replays is not None
        self._seen.replay = replay
        stops, file = replay.tour.stops, self._replays.file
        firsts = {stop.definition.payload: stop for stop in reversed(stops)}
        self._marks.use(
            {
                each: (replay.workflow_of(at.execution), at.definition.plan.step_ids)
                for each, at in firsts.items()
            },
            None if file is None else (*file, stops[-1].definition.payload),
        )
        self._differences = {}
        for each in reversed(replay.verdict.differences if replay.verdict else ()):
            if (stop := replay.tour.first_try(each.execution, each.step, each.path)) is not None:
                self._differences[stop] = telling.difference_text(each, replay)
        telling.tell_verdict(self._editor, replay, self._where)

    def _where(self, difference: Difference) -> Message:
        stops = self._seen.replay.tour.stops
        of_it = next((stop for stop in reversed(stops) if stop.execution == difference.execution), None)
        found = {} if of_it is None else self._marks.where(of_it.definition.payload, difference.step)
        return found if "source" in found else {}

    async def _restart(self, request: Request) -> None:
        request.given = request.arguments(a.Restart).arguments or msgspec.to_builtins(self._config)
        replay = await self._open(self._surroundings.configuration(request, a.Launch))
        self._seen.here = replay.tour.stops[0]
        self._show_anew(replay)
        request.answer()
        await self._start()

    async def _set_variable(self, request: Request) -> None:
        asked, seen = request.arguments(a.SetVariable), self._seen
        await self._end_function()
        around = seen.shelf.ways.thing(asked.variables_reference)
        way, (stop, top) = around.to(part_named(seen.value(around), asked.name)), seen.frame(around.frame)
        if way.scope == RESULT:
            raise Refused("the value of an expression cannot be changed: change what it reads")
        if stop is not top:
            raise Refused(
                f"{stop.step} has begun: change it in the innermost frame, or step back to {stop.step}"
            )
        look = seen.replay.look(stop)
        [value] = literal(asked.value) or [look.value(compiled(asked.value))]
        replay = await self._changed(override_of(look, way, value))
        request.answer(**seen.shelf.described(way, value))
        self._editor.say(f"{way.expression} is {preview(value)} from {named(stop.step, stop.place.path)} on")
        self._show_anew(replay)
        same = replay.tour.find(seen.here.key)
        if same is None:  # as a try that is not needed any more
            found = replay.tour.first_try(*seen.here.key[:3]) or replay.tour.first_try(*stop.key[:3])
            self._stop(found or replay.tour.stops[-1], "step", "the replay goes otherwise from here")
            return
        seen.arrive(same)
        if self._editor.said.supports_invalidated_event:
            self._editor.event("invalidated", areas=["variables"])

    async def _changed(self, override: Override) -> Replay:
        assert self._replays is not None
        replay = self._seen.replay
        if replay.verdict is None:
            raise Refused(
                "a bundle with stand-ins is not replayed, so nothing can be changed: export it with values"
            )
        # A result that the function has given under the debugger is of the values before this change.
        others = [
            each
            for each in replay.overlay.overrides
            if (each.execution, each.step, each.path) != (override.execution, override.step, override.path)
            or (each.what != "result" and (each.what, each.name) != (override.what, override.name))
        ]
        if len(others) >= overrides_max:
            raise Refused(f"at most {overrides_max} variables are changed (overrides_max): restart")
        return await self._replays.replay([*others, override])

    # ---- where to stop

    async def _set_breakpoints(self, request: Request) -> None:
        request.answer(breakpoints=self._marks.set(request.arguments(a.SetBreakpoints)))

    async def _set_filters(self, request: Request) -> None:
        self._filters = set(request.arguments(a.SetFilters).filters)
        request.answer()

    def _stops_at(self, stop: Stop) -> bool:
        """If a breakpoint or a filter says so, it has stopped there."""
        if stop.kind == "failed":
            if not self._filters.isdisjoint(("failed", "tries") if stop.is_final else ("tries",)):
                self._stop(stop, "exception", failure_text(stop), text=stop.error)
                return True
        elif hit := [mark.id for mark in self._marks.at(stop) if self._holds(mark, stop)]:
            self._stop(stop, "breakpoint", hitBreakpointIds=hit)
            return True
        elif "differences" in self._filters and stop in self._differences:
            self._stop(stop, "difference", f"the replay leaves the record at {self._differences[stop]}")
            return True
        return False

    def _holds(self, mark: Mark, stop: Stop) -> bool:
        """As in a cluster, a condition that gives neither true nor false holds nothing."""
        if mark.condition is None:
            return True
        try:
            value = self._seen.replay.look(stop).value(mark.condition)
            problem = "" if type(value) is bool else f"it gives {preview(value)}, not true or false"
        except Exception as error:  # of the expression, or of a recording that makes no sense
            value, problem = False, text_of(error)
        if problem and not mark.has_told:
            mark.has_told = True
            where = self._marks.where(stop.definition.payload, stop.step)
            self._editor.say(
                f"the condition at {named(stop.step, stop.place.path)} holds nothing: {problem}", **where
            )
        return value is True

    def _stop(self, stop: Stop, reason: str, description: str = "", **more: object) -> None:
        self._seen.leave()
        usual = "at the end" if stop.kind == "end" else f"before {named(stop.step, stop.place.path)}"
        body = stopped(reason, self._seen.arrive(stop), description or usual, allThreadsStopped=True, **more)
        self._editor.event("stopped", **body)

    # ---- moving

    async def _configured(self, request: Request) -> None:
        request.answer()
        if not self._has_begun:
            self._has_begun = True
            await self._start()

    async def _start(self) -> None:
        stops = self._seen.replay.tour.stops
        if self._config.no_debug:
            self._finish()
        elif self._config.stop_on_entry:
            self._stop(stops[0], "entry")
        else:
            await self._run_from(0)

    async def _passes(self, indexes: range, but: Stop | None = None) -> bool:
        """False: it has stopped on the way."""
        stops = self._seen.replay.tour.stops
        for count, index in enumerate(indexes, 1):
            if stops[index] is not but and self._stops_at(stops[index]):
                return False
            if count % _STOPS_AT_ONCE == 0:
                await asyncio.sleep(_GLANCE_S)
                if self._is_paused:
                    self._stop(stops[index], "pause")
                    return False
        return True

    async def _run_from(self, index: int) -> None:
        stops = self._seen.replay.tour.stops
        if not await self._passes(range(index, len(stops))):
            return
        if "end" in self._filters and index < len(stops):
            self._stop(stops[-1], "end")
        else:
            self._finish()

    def _finish(self) -> None:
        replay = self._seen.replay
        self._seen.arrive(replay.tour.stops[-1])
        self._editor.event(
            "exited", exitCode=int(replay.verdict is not None and replay.verdict.outcome != "same")
        )
        self._editor.event("terminated")

    async def _continue(self, request: Request) -> None:
        await self._end_function()
        request.answer(allThreadsContinued=True)
        await self._run_from(self._seen.here.index + 1)

    async def _reverse(self, request: Request) -> None:
        await self._end_function()
        request.answer()
        if await self._passes(range(self._seen.here.index - 1, -1, -1)):
            self._stop(self._seen.replay.tour.stops[0], "entry")

    async def _step(self, request: Request, move: Callable[[Tour, Stop], Stop]) -> None:
        await self._end_function()
        stop = self._seen.stop_of(request.arguments(a.OfThread).thread_id)
        request.answer()
        if move is Tour.back:
            self._stop(move(self._seen.replay.tour, stop), "step")
        elif self._seen.here.kind == "end":
            self._finish()
        else:
            await self._go(stop, move(self._seen.replay.tour, stop))

    async def _go(self, stop: Stop, to: Stop) -> None:
        if await self._passes(range(self._seen.here.index + 1, to.index), but=stop):
            self._stop(to, "step")

    async def _pause(self, request: Request) -> None:
        self._is_paused = False
        request.answer()
        if await self._end_function():
            self._stop(self._seen.here, "pause")

    # ---- Python functions

    async def _step_in(self, request: Request) -> None:
        await self._end_function()
        stop = self._seen.stop_of(request.arguments(a.OfThread).thread_id)
        if stop.kind != "before" or stop.after > stop.index + 1:
            await self._step(request, Tour.into)
            return
        request.answer()
        self._function = asyncio.create_task(self._through_function(stop), name="dap-step-in")

    async def _through_function(self, stop: Stop) -> None:
        """Behind a step that is no function, or into whose function nobody can step, as `next` would be."""
        from cli.dap.stepping_in import function_of, step_into

        replay, step = self._seen.replay, named(stop.step, stop.place.path)
        try:
            if (name := function_of(replay, stop)) is not None:
                modules, is_mine = a.listed(self._config.load), self._config.just_my_code
                outcome = await step_into(self._editor, replay, stop, name, modules, just_my_code=is_mine)
                if outcome.value is None:
                    self._editor.say(f"{step} {outcome.problem}")
                else:
                    stop = await self._take_result(stop, outcome.value)
        except Exception as error:
            self._editor.say(f"cannot step into {step}: {text_of(error)}", "important")
        await self._go(stop, self._seen.replay.tour.over(stop))

    async def _take_result(self, stop: Stop, value: bytes) -> Stop:
        """What the function has given under the debugger holds, as a variable may have been changed there. Returns
        the same stop in the replay that counts from here on."""
        replay, step = self._seen.replay, named(stop.step, stop.place.path)
        self._editor.say(f"{step} gives {preview(codec.decode(value))}")
        outputs = {} if stop.place.run is None else stop.place.run.result.outputs
        known = outputs.get(stop.order[1])
        if known is not None and codec.decode(known) == codec.decode(value):
            return stop
        if replay.verdict is None:
            self._editor.say("the recording has another result, and is what is stepped along")
            return stop
        changed = await self._changed(
            Override(stop.execution, stop.step, stop.place.path, "result", "", value)
        )
        self._editor.say("that is not what it gave in the replay: it holds from here on")
        self._show_anew(changed)
        same = changed.tour.find(stop.key) or changed.tour.first_try(*stop.key[:3]) or changed.tour.stops[0]
        self._seen.here = changed.tour.find(self._seen.here.key) or same
        return same

    async def _end_function(self) -> bool:
        """Whether one was under way."""
        function, self._function = self._function, None
        if function is None or function.done():
            return False
        function.cancel()
        await asyncio.wait([function])
        return True
