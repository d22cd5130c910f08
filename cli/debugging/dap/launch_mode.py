"""The `launch` mode: steps forwards and backwards through a replay.

The replay runs to its end before the first stop, so stepping runs no code. Changing a variable replays it again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import msgspec

from cli.debugging.dap import arguments as a
from cli.debugging.dap import console_messages
from cli.debugging.dap.adapter_defaults import AdapterDefaults
from cli.debugging.dap.editor import (
    DapRequest,
    DapRequestError,
    EditorConnection,
    Handler,
    stopped_event_body,
)
from cli.debugging.dap.failures import describe_error
from cli.debugging.dap.framing import Message
from cli.debugging.dap.inspection import ReplayInspection, failure_text
from cli.debugging.dap.navigation import StopNavigator
from cli.debugging.dap.replay_breakpoints import ReplayBreakpoint, ReplayBreakpoints
from cli.debugging.dap.replay_launcher import DebuggedReplay, ReplayLauncher, load_bundle
from cli.debugging.dap.stops import DebugStop
from cli.debugging.dap.variable_overrides import override_of
from cli.debugging.dap.variables import RESULT_SCOPE, parse_literal, part_named, preview
from cli.debugging.time_travel.formatting import format_step
from node.features.debugging.recordings.evaluation import compile_request_expression
from node.features.debugging.replay.change import ValueOverride
from node.features.debugging.replay.verdicts import ReplayDifference
from node.language import codec

overrides_max: Final = 1000
"""The most variables that can be changed in one replay."""
_STOPS_PER_BATCH: Final = 200
_YIELD_S: Final = 0.001  # after each batch, so the reader thread can deliver a pause or disconnect


class LaunchMode:
    """A `DebugMode` that steps through a replay."""

    def __init__(self, editor: EditorConnection, defaults: AdapterDefaults) -> None:
        self._editor, self._defaults = editor, defaults
        self._breakpoints = ReplayBreakpoints(editor)
        self._filters: set[str] = set()
        self._launcher: ReplayLauncher | None = None
        self._differences: dict[DebugStop, str] = {}
        self._function_task: asyncio.Task[None] | None = None  # a function being debugged in a child session
        self._is_paused = self._has_started = False

    async def start(self, request: DapRequest) -> None:
        """Load the bundle and replay it."""
        replay = await self._open(self._defaults.configuration(request, a.LaunchArguments))
        self._inspection = ReplayInspection(self._editor, self._breakpoints, replay)
        self._show_replay(replay)
        request.succeed()
        self._editor.event("initialized")

    def handler(self, command: str) -> Handler | None:
        handlers: dict[str, Handler] = {
            "setBreakpoints": self._set_breakpoints,
            "setExceptionBreakpoints": self._set_filters,
            "configurationDone": self._configured,
            "threads": self._inspection.threads,
            "stackTrace": self._inspection.stack_trace,
            "scopes": self._inspection.scopes,
            "variables": self._inspection.variables,
            "evaluate": self._inspection.evaluate,
            "source": self._inspection.source,
            "exceptionInfo": self._inspection.exception_info,
            "setVariable": self._set_variable,
            "continue": self._continue,
            "reverseContinue": self._reverse,
            "next": lambda request: self._step(request, StopNavigator.over),
            "stepOut": lambda request: self._step(request, StopNavigator.out),
            "stepBack": lambda request: self._step(request, StopNavigator.back),
            "stepIn": self._step_in,
            "pause": self._pause,
            "restart": self._restart,
        }
        return handlers.get(command)

    def interrupt(self) -> None:
        """Make the current run stop after its next batch of stops."""
        self._is_paused = True

    async def close(self) -> None:
        """Stop the debugged function and the replay process."""
        await self._end_function()
        if self._launcher is not None:
            self._launcher.close()

    # ---- replays

    async def _open(self, config: a.LaunchArguments) -> DebuggedReplay:
        """Replay a configuration. If this fails, the previous replay stays open."""
        packed, bundle = await load_bundle(config, lambda: self._defaults.client(config))
        launcher = ReplayLauncher(self._editor, config, packed, bundle)
        try:
            replay = await launcher.replay()
        except BaseException:
            launcher.close()
            raise
        await self.close()
        self._launcher, self._config = launcher, config
        console_messages.report_start(self._editor, launcher, replay)
        return replay

    def _show_replay(self, replay: DebuggedReplay) -> None:
        assert self._launcher is not None
        self._inspection.replay = replay
        stops, file = replay.navigator.stops, self._launcher.file
        firsts = {stop.definition.payload: stop for stop in reversed(stops)}
        self._breakpoints.use_replay(
            {
                each: (replay.workflow_of(at.execution), at.definition.plan.step_ids)
                for each, at in firsts.items()
            },
            None if file is None else (*file, stops[-1].definition.payload),
        )
        self._differences = {}
        for each in reversed(replay.verdict.differences if replay.verdict else ()):
            if (stop := replay.navigator.first_attempt(each.execution, each.step, each.path)) is not None:
                self._differences[stop] = console_messages.difference_text(each, replay)
        console_messages.report_verdict(self._editor, replay, self._where)

    def _where(self, difference: ReplayDifference) -> Message:
        stops = self._inspection.replay.navigator.stops
        of_it = next((stop for stop in reversed(stops) if stop.execution == difference.execution), None)
        found = {} if of_it is None else self._breakpoints.location(of_it.definition.payload, difference.step)
        return found if "source" in found else {}

    async def _restart(self, request: DapRequest) -> None:
        request.raw_arguments = request.arguments(a.RestartArguments).arguments or msgspec.to_builtins(
            self._config
        )
        replay = await self._open(self._defaults.configuration(request, a.LaunchArguments))
        self._inspection.current = replay.navigator.stops[0]
        self._show_replay(replay)
        request.succeed()
        await self._run_from_entry()

    async def _set_variable(self, request: DapRequest) -> None:
        arguments, inspection = request.arguments(a.SetVariableArguments), self._inspection
        await self._end_function()
        parent = inspection.presenter.paths.lookup(arguments.variables_reference)
        variable, (stop, top) = (
            parent.child(part_named(inspection.value(parent), arguments.name)),
            inspection.frame(parent.frame),
        )
        if variable.scope == RESULT_SCOPE:
            raise DapRequestError(
                "the value of an expression cannot be changed: change the variables that it reads"
            )
        if stop is not top:
            raise DapRequestError(
                f"{stop.step} has already started: change it in the innermost frame, or step back to {stop.step}"
            )
        inspector = inspection.replay.inspector(stop)
        [value] = parse_literal(arguments.value) or [
            inspector.value(compile_request_expression(arguments.value))
        ]
        replay = await self._replay_with(override_of(inspector, variable, value))
        request.succeed(**inspection.presenter.describe(variable, value))
        self._editor.write_console(
            f"{variable.expression} is {preview(value)} from {format_step(stop.step, stop.position.path)} on"
        )
        self._show_replay(replay)
        same = replay.navigator.find(inspection.current.key)
        if same is None:  # for example, a retry that is no longer needed
            found = replay.navigator.first_attempt(
                *inspection.current.key[:3]
            ) or replay.navigator.first_attempt(*stop.key[:3])
            self._stop(
                found or replay.navigator.stops[-1], "step", "the replay takes a different path from here"
            )
            return
        inspection.move_to(same)
        if self._editor.capabilities.supports_invalidated_event:
            self._editor.event("invalidated", areas=["variables"])

    async def _replay_with(self, override: ValueOverride) -> DebuggedReplay:
        assert self._launcher is not None
        replay = self._inspection.replay
        if replay.verdict is None:
            raise DapRequestError(
                "a bundle with placeholders is not replayed, so nothing can be changed: export it with values"
            )
        # Drop any result that the function returned under the debugger, because it is based on the old values.
        others = [
            each
            for each in replay.overlay.overrides
            if (each.execution, each.step, each.path) != (override.execution, override.step, override.path)
            or (each.what != "result" and (each.what, each.name) != (override.what, override.name))
        ]
        if len(others) >= overrides_max:
            raise DapRequestError(
                f"at most {overrides_max} variables can be changed (overrides_max): restart"
            )
        return await self._launcher.replay([*others, override])

    # ---- where to stop

    async def _set_breakpoints(self, request: DapRequest) -> None:
        request.succeed(breakpoints=self._breakpoints.set(request.arguments(a.SetBreakpointsArguments)))

    async def _set_filters(self, request: DapRequest) -> None:
        self._filters = set(request.arguments(a.SetFiltersArguments).filters)
        request.succeed()

    def _stops_at(self, stop: DebugStop) -> bool:
        """Stop here if a breakpoint or filter matches, and return whether it did."""
        if stop.kind == "failed":
            if not self._filters.isdisjoint(("failed", "tries") if stop.is_final else ("tries",)):
                self._stop(stop, "exception", failure_text(stop), text=stop.error)
                return True
        elif hit := [
            entry.id for entry in self._breakpoints.at(stop) if self._condition_is_true(entry, stop)
        ]:
            self._stop(stop, "breakpoint", hitBreakpointIds=hit)
            return True
        elif "differences" in self._filters and stop in self._differences:
            self._stop(
                stop, "difference", f"the replay differs from the recording at {self._differences[stop]}"
            )
            return True
        return False

    def _condition_is_true(self, entry: ReplayBreakpoint, stop: DebugStop) -> bool:
        """Evaluate a breakpoint's condition. As in a cluster, an error or a non-boolean value counts as false."""
        if entry.condition is None:
            return True
        try:
            value = self._inspection.replay.inspector(stop).value(entry.condition)
            problem = "" if type(value) is bool else f"it returns {preview(value)}, not true or false"
        except Exception as error:  # a bad expression or an inconsistent recording
            value, problem = False, describe_error(error)
        if problem and not entry.has_reported_error:
            entry.has_reported_error = True
            where = self._breakpoints.location(stop.definition.payload, stop.step)
            self._editor.write_console(
                f"the condition at {format_step(stop.step, stop.position.path)} failed, "
                f"so it does not pause: {problem}",
                **where,
            )
        return value is True

    def _stop(self, stop: DebugStop, reason: str, description: str = "", **more: object) -> None:
        self._inspection.invalidate_references()
        usual = "at the end" if stop.kind == "end" else f"before {format_step(stop.step, stop.position.path)}"
        body = stopped_event_body(
            reason, self._inspection.move_to(stop), description or usual, allThreadsStopped=True, **more
        )
        self._editor.event("stopped", **body)

    # ---- stepping

    async def _configured(self, request: DapRequest) -> None:
        request.succeed()
        if not self._has_started:
            self._has_started = True
            await self._run_from_entry()

    async def _run_from_entry(self) -> None:
        stops = self._inspection.replay.navigator.stops
        if self._config.no_debug:
            self._finish()
        elif self._config.stop_on_entry:
            self._stop(stops[0], "entry")
        else:
            await self._run_from(0)

    async def _run_through(self, indexes: range, ignored: DebugStop | None = None) -> bool:
        """Run through these stops. Return False if a breakpoint, filter or pause stopped the run."""
        stops = self._inspection.replay.navigator.stops
        for count, index in enumerate(indexes, 1):
            if stops[index] is not ignored and self._stops_at(stops[index]):
                return False
            if count % _STOPS_PER_BATCH == 0:
                await asyncio.sleep(_YIELD_S)
                if self._is_paused:
                    self._stop(stops[index], "pause")
                    return False
        return True

    async def _run_from(self, index: int) -> None:
        stops = self._inspection.replay.navigator.stops
        if not await self._run_through(range(index, len(stops))):
            return
        if "end" in self._filters and index < len(stops):
            self._stop(stops[-1], "end")
        else:
            self._finish()

    def _finish(self) -> None:
        replay = self._inspection.replay
        self._inspection.move_to(replay.navigator.stops[-1])
        self._editor.event(
            "exited", exitCode=int(replay.verdict is not None and replay.verdict.outcome != "same")
        )
        self._editor.event("terminated")

    async def _continue(self, request: DapRequest) -> None:
        await self._end_function()
        request.succeed(allThreadsContinued=True)
        await self._run_from(self._inspection.current.index + 1)

    async def _reverse(self, request: DapRequest) -> None:
        await self._end_function()
        request.succeed()
        if await self._run_through(range(self._inspection.current.index - 1, -1, -1)):
            self._stop(self._inspection.replay.navigator.stops[0], "entry")

    async def _step(self, request: DapRequest, move: Callable[[StopNavigator, DebugStop], DebugStop]) -> None:
        await self._end_function()
        stop = self._inspection.stop_of(request.arguments(a.ThreadArguments).thread_id)
        request.succeed()
        if move is StopNavigator.back:
            self._stop(move(self._inspection.replay.navigator, stop), "step")
        elif self._inspection.current.kind == "end":
            self._finish()
        else:
            await self._run_to(stop, move(self._inspection.replay.navigator, stop))

    async def _run_to(self, stop: DebugStop, to: DebugStop) -> None:
        if await self._run_through(range(self._inspection.current.index + 1, to.index), ignored=stop):
            self._stop(to, "step")

    async def _pause(self, request: DapRequest) -> None:
        self._is_paused = False
        request.succeed()
        if await self._end_function():
            self._stop(self._inspection.current, "pause")

    # ---- Python functions

    async def _step_in(self, request: DapRequest) -> None:
        await self._end_function()
        stop = self._inspection.stop_of(request.arguments(a.ThreadArguments).thread_id)
        enters_function = stop.is_function and bool(self._config.load)
        if stop.kind != "before" or (stop.after > stop.index + 1 and not enters_function):
            await self._step(request, StopNavigator.into)
            return
        request.succeed()
        self._function_task = asyncio.create_task(self._debug_function(stop), name="dap-step-in")

    async def _debug_function(self, stop: DebugStop) -> None:
        """Debug the step's function, then move past the step. Without a debuggable function, this acts like `next`."""
        from cli.debugging.dap.step_in import function_of, step_into

        replay, step = self._inspection.replay, format_step(stop.step, stop.position.path)
        try:
            if (name := function_of(replay, stop)) is not None:
                modules, is_mine = a.as_list(self._config.load), self._config.just_my_code
                outcome = await step_into(self._editor, replay, stop, name, modules, just_my_code=is_mine)
                if outcome.value is None:
                    self._editor.write_console(f"{step} {outcome.problem}")
                else:
                    stop = await self._take_result(stop, outcome.value)
        except Exception as error:
            self._editor.write_console(f"cannot step into {step}: {describe_error(error)}", "important")
        move = StopNavigator.into if stop.is_function else StopNavigator.over
        await self._run_to(stop, move(self._inspection.replay.navigator, stop))

    async def _take_result(self, stop: DebugStop, value: bytes) -> DebugStop:
        """Adopt the result that the function returned under the debugger, where the user may have changed a variable.

        Return the corresponding stop in the replay that is now current.
        """
        replay, step = self._inspection.replay, format_step(stop.step, stop.position.path)
        self._editor.write_console(f"{step} returns {preview(codec.decode(value))}")
        outputs = {} if stop.position.run is None else stop.position.run.result.outputs
        known = outputs.get(stop.order[1])
        if known is not None and codec.decode(known) == codec.decode(value):
            return stop
        if replay.verdict is None:
            self._editor.write_console(
                "the recording has a different result, and the debugger follows the recording"
            )
            return stop
        changed = await self._replay_with(
            ValueOverride(stop.execution, stop.step, stop.position.path, "result", "", value)
        )
        self._editor.write_console("this differs from the replayed result, and is used from here on")
        self._show_replay(changed)
        same = (
            changed.navigator.find(stop.key)
            or changed.navigator.first_attempt(*stop.key[:3])
            or changed.navigator.stops[0]
        )
        self._inspection.current = changed.navigator.find(self._inspection.current.key) or same
        return same

    async def _end_function(self) -> bool:
        """Cancel the function that is being debugged, and return whether one was running."""
        function, self._function_task = self._function_task, None
        if function is None or function.done():
            return False
        function.cancel()
        await asyncio.wait([function])
        return True
